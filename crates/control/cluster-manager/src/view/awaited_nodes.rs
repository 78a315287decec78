//! Whether a node that is back has yet to get the copies that were made or continued without it (rules C3, C9). Until it
//! has them, a rolling update must not go on to the next machine.

use super::View;
use quoin_cluster::{Mode, Node, Replica, Segment, Volume, VolumeStage};

impl<'a> View<'a> {
    /// A volume that is on too few machines, and is going to get a copy on this node's.
    pub(super) fn volume_awaiting(&self, node: &Node) -> Option<&'a Volume> {
        let state = self.state;
        let is_here = |copy: &Replica| state.stop_together(copy.node, node.id);
        let awaits = |volume: &Volume, segment: &Segment| {
            let voters: Vec<&Replica> =
                segment.members().filter(|(_, role)| role.votes_before()).map(|(voter, _)| voter).collect();
            let shares = |one: &&Replica| {
                voters.iter().any(|other| other.id != one.id && state.stop_together(one.node, other.node))
            };
            let is_weak = voters.len() < volume.settings.replicas as usize || voters.iter().any(shares);
            let has_begun = segment.members().any(|(copy, _)| is_here(copy) && state.is_there(copy));
            let may_begin = node.mode == Mode::Open
                && volume.settings.placement.allows(node)
                && self.duties.repair.may_complete(volume.id, node.id);
            is_weak
                && !voters.iter().copied().any(is_here)
                && state.has_majority(segment)
                && (has_begun || may_begin)
        };
        let suspects = state
            .outlines()
            .filter(|(_, it)| it.stage == VolumeStage::Ready && (it.is_weak || it.is_changing));
        suspects
            .map(|(volume, _)| volume)
            .filter(|volume| state.is_wanted(volume))
            .find(|volume| volume.served_segments().iter().any(|it| awaits(volume, it)))
    }
}
