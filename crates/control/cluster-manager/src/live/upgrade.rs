//! Whether the upgrade of the cluster is over, so that disks may get a format that older versions refuse (rule E8).

use super::Live;
use quoin_cluster::{Feature, State};

/// The format that disks get when all roles run at least version 0.3.0.
const BORROWING_FORMAT: u32 = 3;
/// The same for version 0.5.0.
pub(crate) const LOSSES_FORMAT: u32 = 5;

impl Live {
    /// The format that a disk with this one is to get, if any.
    pub(crate) fn next_disk_format(&self, state: &State, current: u32, knows_losses: bool) -> Option<u32> {
        if knows_losses && current < LOSSES_FORMAT && self.may_record_losses(state) {
            return Some(LOSSES_FORMAT);
        }
        ((1..BORROWING_FORMAT).contains(&current) && self.are_all_upgraded(state)).then_some(BORROWING_FORMAT)
    }

    /// Once one disk has the format, the upgrade was over. A new disk then does not wait for nodes that are silent, because
    /// it may have to replace their copies.
    fn may_record_losses(&self, state: &State) -> bool {
        let reports = || state.nodes().values().map(|node| self.node_report(node));
        let is_upgraded = || {
            self.are_all_upgraded(state)
                && self.gateways().values().all(|gateway| gateway.knows_comparisons)
                && reports().all(|report| report.is_some_and(|it| it.knows_losses))
        };
        state.supports(Feature::LostBlocks)
            && (reports().flatten().any(|it| it.disk_format >= LOSSES_FORMAT) || is_upgraded())
    }

    /// Gateways and movers have no limit on snapshots, so those of version 0.3.0 will do.
    pub(crate) fn do_all_know_snapshot_reserve(&self, state: &State) -> bool {
        let mut reports = state.nodes().values().map(|node| self.node_report(node));
        state.supports(Feature::SnapshotReserve)
            && self.are_all_upgraded(state)
            && reports.all(|report| report.is_some_and(|it| it.knows_snapshot_reserve))
    }

    /// A storage node that has not reported to this leader may be an old one. Gateways are not in the state, so a new
    /// leader gives them time to report. They have known sources for as long as storage nodes have known this format.
    fn are_all_upgraded(&self, state: &State) -> bool {
        state.supports(Feature::DiskFormat3)
            && !self.is_leader_new()
            && self.gateways().values().all(|gateway| gateway.knows_sources)
            && state.nodes().values().all(|node| self.node_report(node).is_some_and(|it| it.disk_format != 0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::live::NodeReport;
    use quoin_api::v1::GatewayHeartbeatRequest;
    use quoin_cluster::commands::{InitCluster, RaiseFormat, RegisterNode, Upgrade};
    use quoin_cluster::{ClusterTime, Format, apply};
    use quoin_types::{ClusterId, DirectoryId, DiskId, HistoryId, InstanceId, Moment};
    use std::time::Duration;

    /// What a disk of format 2 is told after so many seconds, in a cluster with these managers, node and gateway.
    fn order(seconds: u32, format: Format, node: Option<u32>, knows_sources: bool) -> Option<u32> {
        let (mut state, cluster_id) = (State::default(), ClusterId([9; 16]));
        let managers = [(1, "host-1:7400".to_owned())].into();
        apply(&mut state, &InitCluster { cluster_id, managers }.into()).unwrap();
        let directories = [(1, DirectoryId([1; 16]))].into();
        apply(&mut state, &Upgrade { history: HistoryId([1; 16]), directories }.into()).unwrap();
        apply(&mut state, &RaiseFormat { format, members: [1].into() }.into()).unwrap();
        let (name, disk, data_address) = ("node-1".to_owned(), DiskId([1; 16]), "host-1:7410".to_owned());
        let register =
            RegisterNode { cluster_id, name, disk, start_count: 1, data_address, ..Default::default() };
        apply(&mut state, &register.into()).unwrap();
        let second = Duration::from_secs(1);
        let mut live = Live::new(second, Moment::ZERO, ClusterTime::ZERO);
        (0..=seconds).for_each(|passed| live.advance(Moment::ZERO + second * passed));
        if let Some(disk_format) = node {
            let report = NodeReport { disk_format, ..NodeReport::default() };
            live.record_node_report(state.node_named("node-1").unwrap(), report);
        }
        let heartbeat = GatewayHeartbeatRequest { knows_sources, ..Default::default() };
        live.record_gateway_report(InstanceId([1; 16]), &heartbeat);
        assert_eq!([0, 3].map(|current| live.next_disk_format(&state, current, false)), [None; 2]);
        live.next_disk_format(&state, 2, false)
    }

    #[test]
    fn disks_keep_their_format_until_every_role_is_known_to_be_upgraded() {
        assert_eq!(order(10, Format::V6, Some(2), true), Some(3));
        assert_eq!(order(10, Format::V6, Some(3), true), Some(3));
        assert_eq!(order(1, Format::V6, Some(2), true), None, "a new leader");
        assert_eq!(order(10, Format::V5, Some(2), true), None, "an old manager");
        assert_eq!(order(10, Format::V6, Some(0), true), None, "an old node");
        assert_eq!(order(10, Format::V6, None, true), None, "a silent node");
        assert_eq!(order(10, Format::V6, Some(2), false), None, "an old gateway");
    }
}
