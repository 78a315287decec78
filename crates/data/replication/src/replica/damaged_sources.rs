//! The sources that could not supply a resync because of damage (rule L2). The replica remembers them, because trying
//! them all can take longer than an attachment lasts. They are not stored: after a restart, they are tried again.

use quoin_types::limits::MEMBERS_MAX;
use quoin_types::{Moment, ReplicaId};
use quoin_wire::DamagedSources;
use std::time::Duration;

/// After this time without a failure, the sources may have been repaired.
const FORGET_AFTER: Duration = Duration::from_secs(30);

#[derive(Clone, Debug, Default)]
pub(super) struct Failures {
    sources: Vec<ReplicaId>,
    first: Moment,
    last: Moment,
}

impl Failures {
    pub(super) fn note(&mut self, source: ReplicaId, now: Moment) {
        if self.sources.is_empty() {
            self.first = now;
        }
        self.last = now;
        self.sources.retain(|known| *known != source);
        if self.sources.len() == MEMBERS_MAX {
            self.sources.remove(0);
        }
        self.sources.push(source);
    }

    pub(super) fn forget_if_old(&mut self, now: Moment) {
        if now.since(self.last) >= FORGET_AFTER {
            self.sources.clear();
        }
    }

    pub(super) fn report(&self, now: Moment) -> Option<DamagedSources> {
        let report = || DamagedSources { replicas: self.sources.clone(), tried_for: now.since(self.first) };
        (!self.sources.is_empty()).then(report)
    }
}
