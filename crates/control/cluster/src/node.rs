//! Storage nodes as the managers know them.

use crate::DiskRecord;
use crate::health::{Absence, Cause, ClusterTime, Health};
use crate::labels::Labels;
use quoin_types::{DiskId, InstanceId, NodeId};
use std::time::Duration;

/// Once a node has been online for so long, its earlier absences no longer count.
const STEADY_AFTER: Duration = Duration::from_secs(600);

/// What an operator wants of a storage node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Mode {
    /// It gets new copies.
    #[default]
    Open,
    /// It keeps its copies, and gets no new ones.
    Cordoned,
    /// Its copies move to other nodes, and it gets no new ones.
    Draining,
}

/// Absences that followed each other so closely that they count as one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Absences {
    /// How many there were.
    pub count: u32,
    /// How long they took together.
    pub total: Duration,
    /// When the last one ended.
    pub ended: ClusterTime,
}

/// A storage node: one process on one disk.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Node {
    /// Never reused.
    pub id: NodeId,
    /// Chosen by its operator; unique.
    pub name: String,
    /// The disk it was last accepted with.
    pub disk: DiskId,
    /// How often that disk has been started. Only rises (rule C2).
    pub start_count: u64,
    /// The process that made the last start, if it said so. It may register again under the same count.
    pub instance: Option<InstanceId>,
    /// `host:port` of the data plane.
    pub data_address: String,
    /// `host:port` of health and metrics.
    pub admin_address: String,
    /// The failure domain: nodes of the same zone fail together.
    pub zone: String,
    /// The disk's size at the last registration.
    pub capacity_bytes: u64,
    /// The software's version, shown to people.
    pub version: String,
    /// Whether the node is online.
    pub health: Health,
    /// The machine that the node reports. [`Node::machine`] falls back on its address.
    pub machine: String,
    /// What its operator wants of it.
    pub mode: Mode,
    /// Its labels, which volumes may ask for.
    pub labels: Labels,
    /// Empty for the default pool. It is not among the labels, because older managers let operators set any of those.
    pub pool: String,
    /// The pool in its settings, likewise. The two differ if it had copies when it started with another one.
    pub configured_pool: String,
    /// The device of its filesystem at its last start. It is stored, because people need it when the disk has failed.
    pub device: String,
    /// The serial numbers of the drives below that.
    pub serial: String,
    /// Until then, its absence is expected and does not count.
    pub maintenance_until: ClusterTime,
    /// Who has announced that; empty if they have not said.
    pub maintenance_owner: String,
    /// What its disk has got wrong.
    pub disk_record: DiskRecord,
    /// Its last absences that are over. Only what leaders plan depends on them.
    pub absences: Absences,
}

impl Node {
    /// Whether its copies move to other nodes because its operator wishes it.
    pub fn is_drained(&self) -> bool {
        self.mode == Mode::Draining
    }

    /// Records that the node is gone, or has another reason to be.
    pub(crate) fn go(&mut self, cause: Cause, at: ClusterTime) {
        if self.health.is_online() && at.since(self.absences.ended) >= STEADY_AFTER {
            self.absences = Absences::default();
        }
        self.health = Health::Unreachable(Absence { cause, since: at });
    }

    /// Records that the node is back.
    pub(crate) fn come_back(&mut self, at: ClusterTime) {
        if let Some(absence) = self.health.absence() {
            let Absences { count, total, .. } = self.absences;
            let total = total + at.since(self.counts_from(absence));
            self.absences = Absences { count: count + 1, total, ended: at };
        }
        self.health = Health::Online;
    }

    fn counts_from(&self, absence: Absence) -> ClusterTime {
        absence.since.max(self.maintenance_until)
    }

    /// In what time the node counts as lost: it has been absent for `limit`, together with earlier absences from which it
    /// hardly recovered. Zero if it is lost; `None` if it is online.
    pub fn lost_in(&self, limit: Duration, now: ClusterTime) -> Option<Duration> {
        let counts_from = self.counts_from(self.health.absence()?);
        Some(counts_from.after(limit.saturating_sub(self.absences.total)).since(now))
    }

    /// Whether the node has been absent again and again, for `limit` in all, and has not been online for so long since.
    pub fn is_flapping(&self, limit: Duration, now: ClusterTime) -> bool {
        let Absences { count, total, ended } = self.absences;
        count > 1 && total >= limit && now.since(ended) < limit
    }
}
