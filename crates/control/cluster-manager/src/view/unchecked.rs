//! H2: which detached volumes have copies that may lack writes. Either the last attachment has not confirmed them, or a
//! storage node has found a reason for doubt at its start.

use super::View;
use crate::live::NodeReport;
use quoin_cluster::Volume;
use quoin_types::random::Random;
use quoin_types::{Epoch, NodeId, VolumeId};

/// About how many volumes are offered to stewards at a time.
const OFFERED_MAX: usize = 1024;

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

    /// Some of the volumes for which nodes have asked for a check. They change with time, so that those which cannot be
    /// checked keep no others waiting.
    pub(crate) fn some_to_check(&self) -> impl Iterator<Item = VolumeId> {
        let lists: Vec<_> =
            self.online_reports().map(|report| &report.unchecked).filter(|list| !list.is_empty()).collect();
        let share = OFFERED_MAX.div_ceil(lists.len().max(1));
        let mut random = Random::new(self.now().as_millis());
        lists.into_iter().flat_map(move |list| {
            list.iter().cycle().skip(random.index(list.len())).take(share.min(list.len())).copied()
        })
    }

    /// Whether a node has asked for a check of a volume.
    pub(crate) fn is_to_be_checked(&self, volume: &Volume) -> bool {
        let mut reports =
            self.state.outline(volume).nodes.iter().filter_map(|node| self.report_if_online(*node));
        reports.any(|report| report.unchecked.contains(&volume.id))
    }

    /// Whether some node has started so recently that what it says about its copies, or what gateways say about its
    /// address, is still to come.
    pub(crate) fn awaits_first_checks(&self) -> bool {
        self.state.nodes().values().any(|node| {
            self.report_if_online(node.id).is_some_and(|report| {
                (report.more_unchecked && report.unchecked.is_empty())
                    || (self.duties.links.is_unreached(self.live, node) && !self.has_cut_link(node.id))
            })
        })
    }

    fn online_reports(&self) -> impl Iterator<Item = &NodeReport> {
        self.state.nodes().keys().filter_map(|node| self.report_if_online(*node))
    }

    fn report_if_online(&self, node: NodeId) -> Option<&NodeReport> {
        self.live.node_report(self.state.nodes().get(&node).filter(|node| node.health.is_online())?)
    }
}
