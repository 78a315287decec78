//! H2: which detached volumes have copies that may lack writes. Either the last attachment has not confirmed them, or a
//! storage node has found a reason for doubt at its start.

use super::View;
use crate::live::NodeReport;
use quoin_cluster::Volume;
use quoin_types::{Epoch, NodeId, VolumeId};

impl View<'_> {
    /// Whether a volume is detached, and its copies may differ.
    pub(crate) fn is_unchecked(&self, volume: &Volume) -> bool {
        let mut nodes = self.state.outline(volume).nodes.iter();
        volume.attachment.is_none() && (volume.dirty || nodes.any(|node| self.is_doubted_by(volume, *node)))
    }

    /// Whether a node does not vouch for its copies of a volume. One that was never attached has no writes to lack.
    pub(crate) fn is_doubted_by(&self, volume: &Volume, node: NodeId) -> bool {
        self.report_if_online(node).is_some_and(|report| {
            report.unchecked.contains(&volume.id) || (report.more_unchecked && volume.epoch != Epoch::ZERO)
        })
    }

    /// Whether any node doubts any copy.
    pub(crate) fn has_doubts(&self) -> bool {
        self.online_reports().any(|report| report.more_unchecked || !report.unchecked.is_empty())
    }

    /// The volumes for which a node has asked for a check. One may come several times.
    pub(crate) fn volumes_to_check(&self) -> impl Iterator<Item = VolumeId> {
        self.online_reports().flat_map(|report| report.unchecked.iter().copied())
    }

    /// Whether a volume is among those.
    pub(crate) fn is_to_be_checked(&self, volume: &Volume) -> bool {
        let mut reports =
            self.state.outline(volume).nodes.iter().filter_map(|node| self.report_if_online(*node));
        reports.any(|report| report.unchecked.contains(&volume.id))
    }

    fn online_reports(&self) -> impl Iterator<Item = &NodeReport> {
        self.state.nodes().keys().filter_map(|node| self.report_if_online(*node))
    }

    fn report_if_online(&self, node: NodeId) -> Option<&NodeReport> {
        self.live.node_report(self.state.nodes().get(&node).filter(|node| node.health.is_online())?)
    }
}
