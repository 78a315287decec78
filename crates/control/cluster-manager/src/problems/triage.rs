//! Tells from outlines and reports which volumes may have a problem, without examining their segments. It may suspect a
//! volume that is well, but never misses one that is not.

use super::{Rank, sources};
use crate::live::GatewayReport;
use crate::machines::Machines;
use crate::view::View;
use quoin_cluster::{Outline, Process, Volume, VolumeStage};
use quoin_types::collections::HashSet;
use quoin_types::{GatewayId, NodeId, VolumeId};
use std::cell::OnceCell;
use std::collections::HashMap;

/// What is the same for all volumes.
pub(crate) struct Triage<'a> {
    absent: HashSet<NodeId>,
    /// Whether a volume that was detached cleanly may have a problem with a node that reports.
    has_doubts: bool,
    /// The volumes in which nodes report damage that is not repaired yet.
    damaged: HashSet<VolumeId>,
    machines: OnceCell<Machines>,
    online: HashMap<&'a GatewayId, &'a GatewayReport>,
    view: View<'a>,
}

impl<'a> Triage<'a> {
    pub(crate) fn new(view: &View<'a>) -> Self {
        let absent = view.state.nodes().values().filter(|node| view.has_failed(node));
        let reports = view.state.nodes().values().filter_map(|node| view.live.node_report(node));
        Self {
            damaged: reports
                .flat_map(|report| report.damaged_volumes.keys())
                .map(|id| VolumeId(*id))
                .collect(),
            machines: OnceCell::new(),
            has_doubts: view.has_doubts() || !view.duties.links.cuts().is_empty(),
            absent: absent.map(|node| node.id).collect(),
            online: view.live.online_gateways().collect(),
            view: *view,
        }
    }

    /// Whether all of a volume's copies are in sync, undamaged and on different machines.
    pub(crate) fn is_well(&self, volume: &Volume) -> bool {
        self.suspect(volume, self.view.state.outline(volume)).is_none() && !self.damaged.contains(&volume.id)
    }

    /// The volumes that may have a problem, with the rank that it probably has, worst first.
    pub(super) fn suspects(&self) -> Vec<(Rank, &'a Volume)> {
        let living = self.view.state.outlines().filter(|(volume, _)| self.view.state.is_wanted(volume));
        let mut suspects: Vec<_> =
            living.filter_map(|(volume, outline)| Some((self.rank(volume, outline)?, volume))).collect();
        suspects.sort_by_key(|(rank, _)| *rank);
        suspects
    }

    /// Whether a volume may have a problem that is more than notable.
    pub(crate) fn may_endanger(&self, volume: &Volume) -> bool {
        self.rank(volume, self.view.state.outline(volume)).is_some_and(|rank| rank < Rank::Notable)
    }

    /// Whether two processes share a machine.
    pub(super) fn stop_together(&self, one: &Process, other: &Process) -> bool {
        if let (Process::Node(one), Process::Node(other)) = (one, other) {
            return self.view.state.stop_together(*one, *other);
        }
        let machines = self.machines.get_or_init(|| Machines::from_reports(self.view.state, self.view.live));
        machines.name_of(one) == machines.name_of(other)
    }

    fn rank(&self, volume: &Volume, outline: &Outline) -> Option<Rank> {
        let has_weak_source =
            self.view.ancestors(volume).any(|(_, from)| self.lacks_copies(self.view.state.outline(from)));
        let needs_mover = volume.restoring().is_some() && volume.standby.is_none();
        let exposed =
            (has_weak_source || needs_mover || self.damaged.contains(&volume.id)).then_some(Rank::Endangered);
        [self.suspect(volume, outline), sources::suspect(&self.view, volume), exposed]
            .into_iter()
            .flatten()
            .min()
    }

    fn lacks_copies(&self, outline: &Outline) -> bool {
        outline.is_weak
            || !self.absent.is_empty() && outline.nodes.iter().any(|node| self.absent.contains(node))
    }

    fn suspect(&self, volume: &Volume, outline: &Outline) -> Option<Rank> {
        if volume.has_been_set_back() {
            return Some(Rank::Stalled);
        }
        let differs = volume.comparison.as_ref().is_some_and(|last| !last.undecided.is_empty());
        let may_be_behind = match &volume.attachment {
            None => {
                let is_in_doubt =
                    |node: &NodeId| self.view.is_doubted_by(volume, *node) || self.view.has_cut_link(*node);
                volume.dirty || (self.has_doubts && outline.nodes.iter().any(is_in_doubt))
            }
            Some(attachment) => {
                let Some(gateway) = self.online.get(&attachment.gateway) else { return Some(Rank::Stalled) };
                match gateway.attachments.get(&volume.id).filter(|report| report.epoch == attachment.epoch) {
                    Some(report)
                        if (!report.available || self.view.hangs(report))
                            && !attachment.purpose.is_steward() =>
                    {
                        return Some(Rank::Stalled);
                    }
                    report => !report.is_some_and(|report| report.has_all_in_sync(outline)),
                }
            }
        };
        if may_be_behind || differs || outline.stage != VolumeStage::Ready || self.lacks_copies(outline) {
            return Some(Rank::Endangered);
        }
        let is_lossy = volume.is_newly_salvaged()
            || volume.attachment.as_ref().is_some_and(|attachment| attachment.lossy);
        (is_lossy || outline.is_creating || volume.access.fencing().is_some()).then_some(Rank::Notable)
    }
}
