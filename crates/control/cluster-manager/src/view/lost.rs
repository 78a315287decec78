//! Which blocks are lost: those that all copies in reach lack, as their storage nodes report (rules L5, D1).

use super::View;
use crate::live::NodeReport;
use quoin_api::v1::{LackingBlocks, LostRange};
use quoin_cluster::{Node, Replica, Segment, Volume};
use quoin_types::BLOCK_BYTES;

/// The most ranges that are named for a volume.
const RANGES_MAX: usize = 64;
/// The most that are worked out for a segment.
const COMMON_MAX: usize = 256;

impl View<'_> {
    /// The first lost ranges of a volume and its snapshots, in the order of its segments.
    pub(crate) fn lost_ranges(&self, volume: &Volume) -> Vec<LostRange> {
        let of_segment = |(index, segment): (u64, &Segment)| {
            let mut lost = self.lacked_by_all(self.current_copies(volume, segment));
            lost.sort_by_key(|blocks| (blocks.first_block, !blocks.live));
            lost.into_iter().filter_map(move |blocks| range_of(volume, index, &blocks))
        };
        (0..).zip(volume.served_segments()).flat_map(of_segment).take(RANGES_MAX).collect()
    }

    /// Whether a node reports damage in a volume that is not repaired yet.
    pub(crate) fn has_damage(&self, volume: &Volume) -> bool {
        let nodes = self.state.outline(volume).nodes.iter().filter_map(|id| self.state.nodes().get(id));
        let mut reports = nodes.filter_map(|node| self.live.node_report(node));
        reports.any(|report| report.damaged_volumes.contains_key(&volume.id.0))
    }

    /// Whether all copies in reach of some segment have more damage than their nodes can list, so that lost blocks may be
    /// among it.
    pub(crate) fn may_hide_lost_blocks(&self, volume: &Volume) -> bool {
        volume.served_segments().iter().any(|segment| {
            let mut copies = self.current_copies(volume, segment).peekable();
            copies.peek().is_some() && copies.all(|copy| self.may_lack_more(volume, copy))
        })
    }

    /// The copies that are out of reach or behind, in segments that have lost blocks. They may have those.
    pub(crate) fn copies_that_may_help<'v>(&self, volume: &'v Volume) -> Vec<&'v Replica> {
        let of_segment = |segment: &'v Segment| {
            let current: Vec<&Replica> = self.current_copies(volume, segment).collect();
            let has_lost = !self.lacked_by_all(current.iter().copied()).is_empty();
            segment.voters().chain(segment.outdated()).filter(move |copy| has_lost && !current.contains(copy))
        };
        volume.served_segments().iter().flat_map(of_segment).collect()
    }

    /// D1: whether some of the `leaving` copies may have a block that a `staying` one lacks. The other staying ones may lack it,
    /// too, without having said so yet, because they are new or have just started. If they have it, it is soon repaired.
    pub(crate) fn may_have_the_only_blocks<'r>(
        &self,
        volume: &Volume,
        mut staying: impl Iterator<Item = &'r Replica>,
        leaving: impl Iterator<Item = &'r Replica>,
    ) -> bool {
        let leaving: Vec<&Replica> = leaving.filter(|copy| !self.state.is_wiped(copy)).collect();
        let may_help = |lacking: &Vec<LackingBlocks>| {
            leaving.iter().any(|copy| size(&common(lacking, &self.lacked_by(copy))) < size(lacking))
        };
        !leaving.is_empty()
            && staying.any(|copy| self.may_lack_more(volume, copy) || may_help(&self.lacked_by(copy)))
    }

    /// The volume of each outdated copy on a node that is kept because it may have lost blocks.
    pub(crate) fn kept_for_blocks_on(&self, node: &Node) -> impl Iterator<Item = &Volume> {
        let kept = self.state.outdated_on(node.id).filter(|(volume, segment, copy)| {
            self.may_have_the_only_blocks(volume, segment.voters(), std::iter::once(*copy))
        });
        kept.map(|(volume, ..)| volume)
    }

    /// Whether a copy's node has cut its list, and may have left out some of this volume's blocks.
    fn may_lack_more(&self, volume: &Volume, copy: &Replica) -> bool {
        self.report_on(copy).is_some_and(|report| {
            let are_all_named = report.damaged_volumes.values().sum::<u64>() >= report.damaged_extents;
            report.lacks_more && (!are_all_named || report.damaged_volumes.contains_key(&volume.id.0))
        })
    }

    fn report_on(&self, copy: &Replica) -> Option<&NodeReport> {
        self.live.node_report(self.state.nodes().get(&copy.node).filter(|_| self.state.is_there(copy))?)
    }

    /// Whether the voters that are online have told this leader what they lack.
    pub(crate) fn knows_damage_of(&self, segment: &Segment) -> bool {
        let mut nodes = segment
            .voters()
            .filter(|copy| self.state.is_there(copy))
            .filter_map(|copy| self.state.nodes().get(&copy.node));
        nodes.all(|node| self.live.node_report(node).is_some())
    }

    /// The members whose blocks count: they are in reach, and not known to be behind.
    fn current_copies<'v>(&self, volume: &Volume, segment: &'v Segment) -> impl Iterator<Item = &'v Replica> {
        let report = self.live.current_report(volume).filter(|report| report.available);
        let members =
            segment.members().filter(move |(copy, role)| report.map_or(role.votes(), |it| it.in_sync(copy)));
        members.map(|(copy, _)| copy).filter(|copy| self.state.is_there(copy))
    }

    fn lacked_by_all<'r>(&self, mut copies: impl Iterator<Item = &'r Replica>) -> Vec<LackingBlocks> {
        let first = copies.next().map(|copy| self.lacked_by(copy)).unwrap_or_default();
        if first.is_empty() {
            first
        } else {
            copies.fold(first, |all, copy| common(&all, &self.lacked_by(copy)))
        }
    }

    fn lacked_by(&self, copy: &Replica) -> Vec<LackingBlocks> {
        let lacking = self.report_on(copy).map(|report| report.lacking.as_slice());
        lacking.unwrap_or_default().iter().filter(|blocks| blocks.replica == copy.id.0).copied().collect()
    }
}

/// The blocks that are in both lists, in the same views.
fn common(ours: &[LackingBlocks], theirs: &[LackingBlocks]) -> Vec<LackingBlocks> {
    let both = |a: &LackingBlocks, b: &LackingBlocks| {
        let end = |it: &LackingBlocks| it.first_block.saturating_add(it.blocks);
        let first_block = a.first_block.max(b.first_block);
        let blocks = end(a).min(end(b)).checked_sub(first_block).filter(|blocks| *blocks > 0)?;
        let snapshots = (a.first_snapshot.max(b.first_snapshot), a.last_snapshot.min(b.last_snapshot));
        let (first_snapshot, last_snapshot) = if snapshots.0 <= snapshots.1 { snapshots } else { (0, 0) };
        let live = a.live && b.live;
        (live || last_snapshot > 0).then_some(LackingBlocks {
            replica: 0,
            first_block,
            blocks,
            live,
            first_snapshot,
            last_snapshot,
        })
    };
    ours.iter().flat_map(|a| theirs.iter().filter_map(move |b| both(a, b))).take(COMMON_MAX).collect()
}

/// A measure that is equal for a list and a part of it only if that is all of it.
fn size(lacking: &[LackingBlocks]) -> u128 {
    let views = |it: &LackingBlocks| {
        u128::from(it.live)
            + u128::from(it.last_snapshot > 0)
            + u128::from(it.last_snapshot.saturating_sub(it.first_snapshot))
    };
    lacking.iter().map(|it| u128::from(it.blocks) * views(it)).sum()
}

/// `None` if the blocks lie beyond the end of the volume, or only in snapshots that are gone.
fn range_of(volume: &Volume, segment: u64, lost: &LackingBlocks) -> Option<LostRange> {
    let offset = segment * volume.segment_bytes + u64::from(lost.first_block) * BLOCK_BYTES;
    let length = (u64::from(lost.blocks) * BLOCK_BYTES).min(volume.size_bytes.saturating_sub(offset));
    let ids = lost.first_snapshot..=lost.last_snapshot;
    let snapshots = volume.snapshots.iter().filter(|it| ids.contains(&it.id.0) && offset < it.size_bytes);
    let snapshots: Vec<String> = snapshots.map(|it| it.name.clone()).collect();
    (length > 0 && (lost.live || !snapshots.is_empty())).then_some(LostRange {
        offset,
        length,
        live: lost.live,
        snapshots,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lacks(
        first_block: u32,
        blocks: u32,
        live: bool,
        (first_snapshot, last_snapshot): (u64, u64),
    ) -> LackingBlocks {
        LackingBlocks { replica: 0, first_block, blocks, live, first_snapshot, last_snapshot }
    }

    #[test]
    fn a_block_is_lost_only_in_the_views_in_which_both_lack_it() {
        let ours = [lacks(4, 4, true, (2, 5))];
        assert_eq!(common(&ours, &[lacks(6, 9, false, (1, 3))]), [lacks(6, 2, false, (2, 3))]);
        assert_eq!(common(&ours, &[lacks(0, 16, true, (0, 0))]), [lacks(4, 4, true, (0, 0))]);
        assert_eq!(common(&ours, &[lacks(8, 1, true, (2, 5)), lacks(4, 4, false, (6, 7))]), []);
        assert_eq!(size(&common(&ours, &[lacks(0, 16, true, (1, 9))])), size(&ours));
        assert!(size(&common(&ours, &[lacks(0, 16, true, (3, 9))])) < size(&ours));
    }
}
