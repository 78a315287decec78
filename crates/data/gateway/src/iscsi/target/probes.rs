//! Which sessions are in doubt, and which new ones wait for them.
//!
//! A session has one probe at a time, so that a burst of logins does not cost one for each pair. An answer only counts
//! for the logins that came before its question.

use crate::iscsi::action::{Probe, SessionId};
use quoin_types::Moment;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

/// How long a peer's TCP may take to answer a probe: enough for three retransmissions. A session that is ended by
/// mistake only has to log in again.
const PROBE_MAX: Duration = Duration::from_secs(2);

#[derive(Default, Debug)]
pub(super) struct Probes {
    doubts: BTreeMap<SessionId, Doubt>,
    /// For how many others each new session waits.
    held: BTreeMap<SessionId, usize>,
}

#[derive(Debug)]
struct Doubt {
    probe: Probe,
    until: Moment,
    /// The new sessions that wait for this one, in ascending order.
    waiting: Vec<SessionId>,
}

impl Probes {
    /// Makes a new session wait for another one. Returns the probe to send, unless one is in flight.
    pub(super) fn doubt(&mut self, session: SessionId, newcomer: SessionId, now: Moment) -> Option<Probe> {
        *self.held.entry(newcomer).or_default() += 1;
        let probe = Probe { session, newcomer };
        let doubt = self.doubts.entry(session).or_insert(Doubt {
            probe,
            until: now + PROBE_MAX,
            waiting: Vec::new(),
        });
        doubt.waiting.push(newcomer);
        (doubt.probe == probe).then_some(probe)
    }

    /// Takes the answer to a probe. Returns the next one, if there were logins in the meantime.
    pub(super) fn acknowledged(&mut self, probe: Probe, now: Moment) -> Option<Probe> {
        let doubt = self.doubts.get_mut(&probe.session).filter(|doubt| doubt.probe == probe)?;
        let later = doubt.waiting.split_off(doubt.waiting.partition_point(|id| *id <= probe.newcomer));
        self.resolve(probe.session);
        let next = Probe { newcomer: *later.last()?, ..probe };
        self.doubts.insert(probe.session, Doubt { probe: next, until: now + PROBE_MAX, waiting: later });
        Some(next)
    }

    /// Nobody needs to wait for this session any longer. Returns whether it was in doubt.
    pub(super) fn resolve(&mut self, session: SessionId) -> bool {
        let Some(doubt) = self.doubts.remove(&session) else { return false };
        for newcomer in doubt.waiting {
            if let Entry::Occupied(count) = self.held.entry(newcomer).and_modify(|count| *count -= 1)
                && *count.get() == 0
            {
                count.remove();
            }
        }
        true
    }

    pub(super) fn holds_back(&self, session: SessionId) -> bool {
        self.held.contains_key(&session)
    }

    pub(super) fn awaits(&self, probe: Probe) -> bool {
        self.doubts.get(&probe.session).is_some_and(|doubt| doubt.probe == probe)
    }

    /// The next deadline, and the session that must have answered by then.
    pub(super) fn next_due(&self) -> Option<(Moment, SessionId)> {
        self.doubts.iter().map(|(session, doubt)| (doubt.until, *session)).min()
    }
}
