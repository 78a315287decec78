//! Who uses a target, for the cluster managers. They give a volume without clients to any gateway that asks.

use quoin_types::{IscsiUsage, Moment};
use std::collections::VecDeque;
use std::time::Duration;

/// How long a session that broke still counts. Otherwise a stray login elsewhere would take the volume in the pause.
const LINGER: Duration = Duration::from_secs(30);
/// How long a login without a session still counts after it has attached the volume, or has last waited for storage.
pub(crate) const ARRIVAL: Duration = Duration::from_secs(2);
/// The most initiators that are remembered. Two would be enough to keep the volume.
const ABSENT_MAX: usize = 64;

/// The initiators that are expected to log in, and until when.
#[derive(Default, Debug)]
pub(super) struct Absent(VecDeque<(String, Moment)>);

impl Absent {
    pub(super) fn left(&mut self, initiator: String, now: Moment) {
        self.expect(initiator, now + LINGER);
    }

    pub(super) fn arrives(&mut self, initiator: String, now: Moment) {
        self.expect(initiator, now + ARRIVAL);
    }

    fn expect(&mut self, initiator: String, until: Moment) {
        let known = self.0.iter().find(|(name, _)| *name == initiator);
        let until = known.map_or(until, |(_, former)| until.max(*former));
        self.returned(&initiator);
        if self.0.len() == ABSENT_MAX {
            self.0.pop_front();
        }
        self.0.push_back((initiator, until));
    }

    pub(super) fn returned(&mut self, initiator: &str) {
        self.0.retain(|(name, _)| name != initiator);
    }

    /// `present` names the initiator of each session.
    pub(super) fn usage<'a>(
        &'a self,
        present: impl Iterator<Item = &'a str>,
        logins: u64,
        now: Moment,
    ) -> IscsiUsage {
        let expected = self.0.iter().filter(|(_, until)| now < *until).map(|(name, _)| name.as_str());
        let names: Vec<&str> = present.chain(expected).collect();
        let sole = names.first().filter(|first| names.iter().all(|name| name == *first));
        IscsiUsage {
            clients: names.len() as u32,
            sole_initiator: sole.map(|name| (*name).to_owned()),
            logins,
        }
    }
}
