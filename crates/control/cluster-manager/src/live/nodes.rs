//! What storage nodes reported recently. Reports are kept by start, so that nothing is concluded from an earlier one.

use super::{Live, Presence};
use quoin_api::v1::{DiskErrors, DiskRecord, FilesystemRoom, LackingBlocks, ReplicaLimit};
use quoin_cluster::planner::sizes::{CopySize, Sizes};
use quoin_cluster::space::Space;
use quoin_cluster::{Cause, ClusterTime, Node};
use quoin_types::{DiskId, InstanceId, VolumeId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A storage node's last heartbeat.
#[derive(Clone, Default, Debug)]
pub(crate) struct NodeReport {
    /// The host name of its machine.
    pub(crate) host: String,
    pub(crate) used_bytes: u64,
    pub(crate) capacity_bytes: u64,
    /// The part of the free space that is not for new writes.
    pub(crate) reserve_bytes: u64,
    /// Damaged extents that are not repaired yet.
    pub(crate) damaged_extents: u64,
    /// The same by the id of the volume.
    pub(crate) damaged_volumes: BTreeMap<u64, u64>,
    /// Its disk's errors since it was formatted.
    pub(crate) disk_errors: DiskErrors,
    /// The blocks that its replicas lack.
    pub(crate) lacking: Vec<LackingBlocks>,
    /// Whether that list is not complete.
    pub(crate) lacks_more: bool,
    /// H2: the volumes whose copies there may lack writes.
    pub(crate) unchecked: BTreeSet<VolumeId>,
    /// Whether any other volume may be among them.
    pub(crate) more_unchecked: bool,
    /// The least time between two laps of its scrub; `None` if it does not scrub.
    pub(crate) scrub_interval: Option<Duration>,
    /// Others use the filesystem, too, and have left no room for the rest of the capacity.
    pub(crate) filesystem_full: bool,
    /// What is left of that filesystem; `None` if that cannot be measured.
    pub(crate) filesystem: Option<FilesystemRoom>,
    /// By how much its share of that falls short of its capacity. The leader works this out.
    pub(crate) unbacked_bytes: u64,
    /// The disk cannot keep up with what is written to it.
    pub(crate) disk_is_slow: bool,
    /// Its data is in a place that a reboot may erase.
    pub(crate) is_trial: bool,
    /// Its filesystem, if that needs new space to overwrite its data.
    pub(crate) copying_filesystem: Option<String>,
    /// What has happened to its disk, if it ends for that reason.
    pub(crate) disk_failure: Option<String>,
    /// How many replicas it can hold.
    pub(crate) replica_limit: Option<ReplicaLimit>,
    /// How long its oldest request to the disk has gone unanswered.
    pub(crate) disk_stuck: Duration,
    /// For how long its disk has been failing its reads, if it does.
    pub(crate) reads_fail: Option<Duration>,
    /// The sizes of some of its copies, sorted.
    pub(crate) copy_sizes: Vec<CopySize>,
    /// This is the last heartbeat: the node is stopping.
    pub(crate) leaving: bool,
    /// Silent gateway processes that hold no lease on this node.
    pub(crate) without_lease: Vec<InstanceId>,
}

impl NodeReport {
    /// What its capacity leaves for new writes.
    pub(crate) fn room_bytes(&self) -> u64 {
        self.capacity_bytes.saturating_sub(self.used_bytes).saturating_sub(self.reserve_bytes)
    }

    /// The part of that which its filesystem really has for it. These figures can be added up.
    pub(crate) fn free_bytes(&self) -> u64 {
        if self.filesystem_full { 0 } else { self.room_bytes().saturating_sub(self.unbacked_bytes) }
    }

    /// The disk, as far as its filesystem has room for it.
    pub(crate) fn space(&self) -> Space {
        Space {
            capacity_bytes: self.capacity_bytes.saturating_sub(self.unbacked_bytes),
            free_bytes: self.free_bytes(),
        }
    }

    /// Whether the disk or its filesystem is full.
    pub(crate) fn has_no_room(&self) -> bool {
        self.is_full() || self.filesystem_full
    }

    /// Whether the node tells gateways that its disk is full. Without a reserve, the report is only a registration.
    pub(crate) fn is_full(&self) -> bool {
        self.reserve_bytes > 0 && Space { free_bytes: self.room_bytes(), ..self.space() }.is_full()
    }
}

/// This leader's contact with one start of a node.
#[derive(Debug)]
pub(super) struct Contact {
    disk: DiskId,
    start_count: u64,
    /// The time of the last report; without one, the time since which one is expected.
    at: ClusterTime,
    pub(super) report: Option<NodeReport>,
    /// The same as `at`, for the first report.
    since: ClusterTime,
    /// The most that this or an earlier start of the disk has reported.
    disk_errors: DiskErrors,
}

impl Contact {
    fn is_of(&self, node: &Node) -> bool {
        (self.disk, self.start_count) == (node.disk, node.start_count)
    }
}

/// What the reports alone say about a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Liveness {
    Reporting,
    /// It has not reported, and is not overdue yet.
    Unknown,
    /// A node that says that it is stopping counts as gone at once.
    Gone(Cause),
}

impl Live {
    /// Records a heartbeat or registration of the start that the state knows. Once a start has said that it is
    /// stopping, anything else from it was sent earlier, and is ignored.
    pub(crate) fn record_node_report(&mut self, node: &Node, report: NodeReport) {
        let has_left =
            node.health.cause() == Some(Cause::Left) || self.liveness(node) == Liveness::Gone(Cause::Left);
        if report.leaving || !has_left {
            self.update_contact(node, Some(report));
        }
    }

    /// Begins to wait for a node, unless its current start is known.
    pub(super) fn expect_report(&mut self, node: &Node) {
        if self.contact(node).is_none() {
            self.update_contact(node, None);
        }
    }

    fn update_contact(&mut self, node: &Node, mut report: Option<NodeReport>) {
        let (at, mut since) = (self.now(), self.now());
        let reported = report.as_ref().map(|report| report.disk_errors);
        let disk_errors = self.disk_errors(node).at_least(reported.unwrap_or_default());
        match self.nodes.remove(&node.id) {
            Some(before) if !before.is_of(node) => {
                let last = before.report.filter(|_| before.disk == node.disk);
                self.record_restart(node.id, last.as_ref().is_some_and(|last| !last.leaving));
                // A registration does not say how full the disk is, which must not make it look empty.
                if let (Some(last), Some(report)) = (last, &mut report) {
                    report.used_bytes = report.used_bytes.max(last.used_bytes);
                    report.filesystem = report.filesystem.take().or(last.filesystem);
                }
            }
            Some(before) if before.report.is_some() => since = before.since,
            _ => {}
        }
        self.nodes.insert(
            node.id,
            Contact { disk: node.disk, start_count: node.start_count, at, report, since, disk_errors },
        );
        self.share_filesystem(node.id);
    }

    fn contact(&self, node: &Node) -> Option<&Contact> {
        self.nodes.get(&node.id).filter(|contact| contact.is_of(node))
    }

    /// What a node's current start last reported to this leader.
    pub(crate) fn node_report(&self, node: &Node) -> Option<&NodeReport> {
        self.contact(node)?.report.as_ref()
    }

    /// The errors of a node's disk since it was formatted, with those that the state does not have yet.
    pub(crate) fn disk_errors(&self, node: &Node) -> DiskErrors {
        let contact = self.nodes.get(&node.id).filter(|contact| contact.disk == node.disk);
        node.disk_record.lifetime.at_least(contact.map(|contact| contact.disk_errors).unwrap_or_default())
    }

    /// The record of a node's disk, with the same errors.
    pub(crate) fn disk_record(&self, node: &Node) -> DiskRecord {
        let lifetime = self.disk_errors(node);
        DiskRecord {
            errors: Some(lifetime.since(node.disk_record.cleared)),
            lifetime: Some(lifetime),
            last_unix_ms: node.disk_record.last_unix_ms,
            failing: node.disk_record.is_failing,
        }
    }

    /// The sizes of copies in each node's last heartbeat.
    pub(crate) fn copy_sizes(&self) -> Sizes<'_> {
        let reports = self.nodes.iter().filter_map(|(id, contact)| Some((*id, contact.report.as_ref()?)));
        Sizes(reports.map(|(id, report)| (id, report.copy_sizes.as_slice())).collect())
    }

    /// For how long this leader has known of a node's current start.
    pub(crate) fn node_known_for(&self, node: &Node) -> Option<Duration> {
        Some(self.now().since(self.contact(node)?.since))
    }

    /// Whether a node has only just begun to report, so that gateways have not checked its replicas yet.
    pub(crate) fn is_node_new(&self, node: &Node) -> bool {
        self.node_known_for(node).is_some_and(|time| time < self.interval)
    }

    /// Whether a node's current start has reported after this time.
    pub(crate) fn has_reported_since(&self, node: &Node, since: ClusterTime) -> bool {
        self.contact(node).is_some_and(|contact| contact.report.is_some() && contact.at > since)
    }

    pub(crate) fn liveness(&self, node: &Node) -> Liveness {
        let Some(contact) = self.contact(node) else { return Liveness::Unknown };
        match &contact.report {
            Some(report) if report.leaving => Liveness::Gone(Cause::Left),
            _ if !self.is_recent(contact.at) => Liveness::Gone(Cause::Silent),
            Some(_) => Liveness::Reporting,
            None => Liveness::Unknown,
        }
    }

    /// Whether a node is online, by the state and the reports. Everything that is shown or decided follows this.
    pub(crate) fn node_presence(&self, node: &Node) -> Presence {
        match self.liveness(node) {
            _ if !node.health.is_online() => Presence::Unreachable,
            Liveness::Reporting => Presence::Online,
            Liveness::Unknown | Liveness::Gone(_) => Presence::Unknown,
        }
    }

    /// How long a node has been silent, as far as this leader and those before it can tell.
    pub(crate) fn node_silence(&self, node: &Node) -> Duration {
        let here = self.contact(node).map_or(self.since, |contact| contact.at);
        self.now().since(node.health.absence().map_or(here, |absence| absence.since.min(here)))
    }
}
