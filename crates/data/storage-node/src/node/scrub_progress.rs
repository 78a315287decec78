//! What the scrub keeps across restarts, because a lap of a large disk takes weeks. The shell stores it now and then. If
//! it is old or lost, some data is only verified twice.

use super::Node;
use super::damage::Site;
use quoin_api::v1::DiskErrors;
use quoin_store::Scrub;
use quoin_types::{ExtentIndex, Moment, ReplicaId, SnapshotId, mark};

/// How far the scrub has come, and what it has found.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ScrubProgress {
    /// These three are its position.
    #[prost(uint64, tag = "1")]
    replica: u64,
    #[prost(uint32, tag = "2")]
    layer: u32,
    #[prost(uint32, tag = "3")]
    extent: u32,
    /// Whether a lap was ever completed.
    #[prost(bool, tag = "4")]
    pub(super) has_lap: bool,
    /// When the last lap ended, or else when the first began.
    #[prost(uint64, tag = "5")]
    pub(super) since_unix_ms: u64,
    /// Damage that is not repaired. Behind the position, only the next lap would find it again.
    #[prost(message, repeated, tag = "6")]
    damaged: Vec<DamagedExtent>,
    /// The disk's errors since it was formatted, in case the managers have not heard of all.
    #[prost(message, optional, tag = "7")]
    errors: Option<DiskErrors>,
}

#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
struct DamagedExtent {
    #[prost(uint64, tag = "1")]
    replica: u64,
    #[prost(uint64, optional, tag = "2")]
    snapshot: Option<u64>,
    #[prost(uint32, tag = "3")]
    extent: u32,
}

impl ScrubProgress {
    pub(super) fn after_lap(unix_ms: u64) -> Self {
        Self { has_lap: true, since_unix_ms: unix_ms, ..Self::default() }
    }

    pub(super) fn scrub(&self) -> Scrub {
        Scrub::at(ReplicaId(self.replica), self.layer, ExtentIndex(self.extent))
    }

    pub(super) fn reach(&mut self, scrub: &Scrub) {
        (ReplicaId(self.replica), self.layer, ExtentIndex(self.extent)) = scrub.position();
    }
}

impl Node {
    /// What to pass to [`Node::resume_scrub`] after a restart. It stays the same between laps.
    pub fn scrub_progress(&self) -> ScrubProgress {
        let damaged = self.damages.certain().map(|(site, _)| DamagedExtent {
            replica: site.replica.0,
            snapshot: site.snapshot.map(|id| id.0),
            extent: site.extent.0,
        });
        let errors = Some(self.disk_errors()).filter(|errors| errors.count() > 0);
        ScrubProgress { damaged: damaged.collect(), errors, ..self.scrubber.progress.clone() }
    }

    /// Continues the scrub of an earlier process, if anything is known about it. Call it before the first tick.
    pub fn resume_scrub(&mut self, saved: Option<ScrubProgress>, now: Moment, unix_ms: u64) {
        // The clock may have been set back.
        let since_unix_ms = saved.as_ref().map_or(unix_ms, |saved| saved.since_unix_ms.min(unix_ms));
        let mut progress = ScrubProgress { since_unix_ms, ..saved.unwrap_or_default() };
        self.errors.resume(progress.errors.take().unwrap_or_default());
        for DamagedExtent { replica, snapshot, extent } in std::mem::take(&mut progress.damaged) {
            let site = Site {
                replica: ReplicaId(replica),
                snapshot: snapshot.map(SnapshotId),
                extent: ExtentIndex(extent),
            };
            if self.replicas.contains_key(&site.replica) {
                self.recall_damage(site);
            }
        }
        if progress.scrub() != Scrub::default() {
            mark!("scrub.resumed");
        }
        self.scrubber.resume(progress, now, unix_ms);
    }
}
