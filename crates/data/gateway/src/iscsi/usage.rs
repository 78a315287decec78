//! Who uses a target, for the cluster managers. They give a volume without clients to any gateway that asks.

use quoin_types::{IscsiUsage, Moment};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// How long a session that broke still counts. Otherwise a stray login elsewhere would take the volume in the pause.
const LINGER: Duration = Duration::from_secs(30);
/// How long a login without a session still counts after it has attached the volume, or has last waited for storage.
pub(crate) const ARRIVAL: Duration = Duration::from_secs(2);
/// The most initiators that are remembered. Two would be enough to keep the volume.
const ABSENT_MAX: usize = 64;
/// The most silent initiators that are named.
const SILENT_NAMED_MAX: usize = 16;

/// An initiator's session, or its expected return.
#[derive(Clone, Copy)]
pub(super) struct Presence<'a> {
    pub(super) initiator: &'a str,
    /// Whether its machine has stopped answering.
    pub(super) is_silent: bool,
}

#[derive(Debug)]
struct Expected {
    initiator: String,
    until: Moment,
    is_silent: bool,
}

/// The initiators that are expected to log in.
#[derive(Default, Debug)]
pub(super) struct Absent(VecDeque<Expected>);

impl Absent {
    pub(super) fn left(&mut self, initiator: String, is_silent: bool, now: Moment) {
        self.expect(Expected { initiator, until: now + LINGER, is_silent });
    }

    pub(super) fn arrives(&mut self, initiator: String, now: Moment) {
        self.expect(Expected { initiator, until: now + ARRIVAL, is_silent: false });
    }

    fn expect(&mut self, mut new: Expected) {
        if let Some(known) = self.0.iter().find(|known| known.initiator == new.initiator) {
            new.until = new.until.max(known.until);
        }
        self.returned(&new.initiator);
        if self.0.len() == ABSENT_MAX {
            self.0.pop_front();
        }
        self.0.push_back(new);
    }

    pub(super) fn returned(&mut self, initiator: &str) {
        self.0.retain(|known| known.initiator != initiator);
    }

    /// `present` has one entry for each session.
    pub(super) fn usage<'a>(
        &'a self,
        present: impl Iterator<Item = Presence<'a>>,
        logins: u64,
        now: Moment,
    ) -> IscsiUsage {
        let expected = self.0.iter().filter(|known| now < known.until);
        let expected =
            expected.map(|known| Presence { initiator: &known.initiator, is_silent: known.is_silent });
        let (mut clients, mut are_silent) = (0, BTreeMap::new());
        for Presence { initiator, is_silent } in present.chain(expected) {
            clients += 1;
            *are_silent.entry(initiator).or_insert(true) &= is_silent;
        }
        let silent =
            are_silent.iter().filter(|(_, is_silent)| **is_silent).map(|(name, _)| (*name).to_owned());
        IscsiUsage {
            clients,
            sole_initiator: are_silent
                .keys()
                .next()
                .filter(|_| are_silent.len() == 1)
                .map(|name| (*name).to_owned()),
            logins,
            silent: silent.take(SILENT_NAMED_MAX).collect(),
            is_cut_off: clients > 0 && are_silent.values().all(|is_silent| *is_silent),
        }
    }
}
