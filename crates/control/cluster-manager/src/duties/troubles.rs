//! Judges copies by what their gateways report: a copy is of use while it is in sync or catching up.
//!
//! All other time adds up until the copy has been in sync for a while, so a copy that works only for moments is found,
//! too. Time only counts while the copy's node is online and a majority of its segment is in sync: otherwise the fault
//! lies elsewhere, and no new copy could be made. A new leader counts from zero, which can delay a repair but never
//! hastens one.

use super::Duty;
use crate::findings::troubles::{Trouble, Troubles};
use crate::live::AttachmentReport;
use crate::view::View;
use quoin_api::v1::{ReplicaHealth, ReplicaReport};
use quoin_cluster::planner::repair::patience_with;
use quoin_cluster::{ClusterTime, Command, Replica, Segment, SegmentAt, Volume, VolumeStage};
use quoin_types::{Epoch, NodeId, ReplicaId, SegmentId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A copy has at least this many heartbeats to show progress, however short `replace_after` is.
const PATIENCE_MIN: u32 = 10;
/// A copy's trouble is over when it has been in sync for `replace_after` divided by this.
const STEADY_PARTS: u32 = 10;
/// The most segments that are examined in one run. The next run continues.
const SEGMENTS_MAX: usize = 16_384;

/// The time after which a copy that is in sync counts as steady, and a node without progress as stalled.
pub(super) fn steady_after(view: View<'_>) -> Duration {
    (view.duties.replace_after / STEADY_PARTS).max(least_patience(view))
}

fn least_patience(view: View<'_>) -> Duration {
    view.live.interval() * PATIENCE_MIN
}

impl Duty for Troubles {
    fn run(&mut self, view: View<'_>) -> Vec<Command> {
        for id in view.live.volumes_with_copies_behind() {
            self.volumes.entry(id).or_default();
        }
        self.progress_at.retain(|_, at| view.now().since(*at) < steady_after(view));
        self.newly_overdue.clear();
        let (first, mut segments) = (std::mem::take(&mut self.next), 0);
        let ids = self.volumes.range(first..).chain(self.volumes.range(..first)).map(|(id, _)| *id);
        for id in ids.take(SEGMENTS_MAX + 1).collect::<Vec<_>>() {
            if segments >= SEGMENTS_MAX {
                self.next = id;
                break;
            }
            let before = self.volumes.remove(&id).unwrap_or_default();
            let volume = view.state.volumes().get(&id);
            let Some(volume) = volume.filter(|volume| volume.stage() == VolumeStage::Ready) else { continue };
            segments += volume.segments.len();
            let was_overdue: BTreeSet<ReplicaId> = overdue(&before).collect();
            let troubles = self.examine(view, volume, before);
            let new = overdue(&troubles).filter(|replica| !was_overdue.contains(replica));
            self.newly_overdue.extend(new.map(|replica| (id, replica)));
            if !troubles.is_empty() {
                self.volumes.insert(id, troubles);
            }
        }
        Vec::new()
    }
}

impl Troubles {
    /// The copies that people should hear about: they have been of no use for a while, and are either not in sync now or
    /// will be replaced all the same.
    pub(crate) fn notable(&self, view: View<'_>) -> impl Iterator<Item = &Trouble> {
        let least = least_patience(view);
        let troubles = self.volumes.values().flat_map(BTreeMap::values);
        troubles.filter(move |it| it.is_overdue() || (it.in_sync_since.is_none() && it.idle >= least))
    }

    /// Brings the troubles of a volume's copies up to date.
    fn examine(
        &mut self,
        view: View<'_>,
        volume: &Volume,
        mut before: BTreeMap<ReplicaId, Trouble>,
    ) -> BTreeMap<ReplicaId, Trouble> {
        let (state, now, replace_after) = (view.state, view.now(), view.duties.replace_after);
        let (report, mut troubles) = (view.live.current_report(volume), BTreeMap::new());
        for (at, segment) in volume.segments_at() {
            let report = report.filter(|report| is_serving(report, volume, at, segment));
            for (replica, role) in segment.members().filter(|(replica, _)| state.is_there(replica)) {
                let known = before.remove(&replica.id);
                let Some(report) = report else {
                    // A trouble that nobody confirms expires, so that a steward examines the copy again.
                    let kept_for = replace_after.max(steady_after(view));
                    let known = known.filter(|known| now.since(known.examined_at) < kept_for);
                    troubles.extend(known.map(|known| (replica.id, known)));
                    continue;
                };
                let is_new = !role.votes() && !replica.is_outdated();
                let is_well = known.is_none() && report.in_sync(replica);
                // Failed voters are replaced at once.
                if is_well
                    || (!is_new && report.has_failed(replica))
                    || view.maintenance(&state.nodes()[&replica.node]).is_some()
                {
                    continue;
                }
                let limit = if is_new { patience_with(replica, replace_after) } else { replace_after };
                let id = SegmentId { volume: volume.id, index: at.index };
                let known = known.unwrap_or_else(|| Trouble::new(id, replica.node, now));
                let trouble = Trouble { is_new, limit: limit.max(least_patience(view)), ..known };
                troubles.extend(self.update(view, trouble, replica, report).map(|it| (replica.id, it)));
            }
        }
        troubles
    }

    /// A copy's trouble after another report; `None` if it is over.
    fn update(
        &mut self,
        view: View<'_>,
        mut trouble: Trouble,
        replica: &Replica,
        report: &AttachmentReport,
    ) -> Option<Trouble> {
        let (now, steady_after) = (view.now(), steady_after(view));
        // A gap in the reports says nothing about the copy.
        let passed = now.since(std::mem::replace(&mut trouble.examined_at, now)).min(steady_after);
        if report.in_sync(replica) {
            if trouble.in_sync_since.is_none() && !trouble.is_overdue() {
                self.progress_at.insert(trouble.node, now);
            }
            let is_steady = now.since(*trouble.in_sync_since.get_or_insert(now)) >= steady_after;
            return (!trouble.is_new && !is_steady && !trouble.idle.is_zero()).then_some(trouble);
        }
        trouble.in_sync_since = None;
        let reported = report.replica(replica.id);
        let catching_up = reported.filter(|reported| reported.health() == ReplicaHealth::CatchingUp);
        if catching_up.is_some_and(|reported| trouble.advances(report.epoch, reported)) {
            // A new copy is judged by its progress alone: it may take hours, and a slow one is cut off now and then.
            trouble.idle = if trouble.is_new { Duration::ZERO } else { trouble.missed };
            self.progress_at.insert(trouble.node, now);
        } else if report.has_failed(replica) {
            trouble.idle = trouble.limit;
        } else if catching_up.is_none() {
            trouble.idle += passed;
            trouble.missed += passed;
        } else if !self.progress_at.contains_key(&trouble.node) {
            // A node fills few copies at once. While others make progress, this one may only be waiting for its turn.
            trouble.idle += passed;
        }
        let detail = reported.map(|reported| reported.detail.as_str()).filter(|detail| !detail.is_empty());
        let otherwise =
            if catching_up.is_some() { "it is not catching up" } else { "its gateway cannot reach it" };
        detail.unwrap_or(otherwise).clone_into(&mut trouble.cause);
        Some(trouble)
    }
}

impl Trouble {
    fn new(segment: SegmentId, node: NodeId, now: ClusterTime) -> Self {
        Self {
            segment,
            node,
            is_new: false,
            idle: Duration::ZERO,
            limit: Duration::ZERO,
            cause: String::new(),
            missed: Duration::ZERO,
            examined_at: now,
            in_sync_since: None,
            best: None,
        }
    }

    /// Whether the copy is closer to being in sync than ever before. A resync that starts over is not, but in a new
    /// attachment it is measured afresh, because a node may have kept nothing from the one before (rule S6).
    fn advances(&mut self, epoch: Epoch, report: &ReplicaReport) -> bool {
        let done = report.resync_done_bytes;
        let left = report.resync_total_bytes.saturating_sub(done);
        if report.resync_total_bytes == 0 && self.best.is_some_and(|best| best.0 != epoch) {
            // The new gateway has not heard from the copy yet.
            return false;
        }
        let best = self.best.filter(|best| best.0 == epoch || done >= best.1);
        let (most, fewest) = best.map_or((done, left), |best| (best.1, best.2));
        self.best = Some((epoch, most.max(done), fewest.min(left)));
        done > most || left < fewest
    }
}

fn overdue(troubles: &BTreeMap<ReplicaId, Trouble>) -> impl Iterator<Item = ReplicaId> {
    troubles.iter().filter(|(_, trouble)| trouble.is_overdue()).map(|(id, _)| *id)
}

/// Whether the gateway uses a segment's current configuration, and has enough good copies to continue.
fn is_serving(report: &AttachmentReport, volume: &Volume, at: SegmentAt, segment: &Segment) -> bool {
    let can_shrink = || {
        volume.may_shrink()
            && segment.voters().count() == 2
            && segment.voters().any(|one| report.is_whole(one))
    };
    report.is_current(at) && (segment.is_majority(|voter| report.in_sync(voter)) || can_shrink())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_is_compared_across_attachments() {
        let mut trouble = Trouble::new(SegmentId::default(), NodeId(1), ClusterTime::default());
        let mut advances = |(epoch, resync_done_bytes, resync_total_bytes)| {
            let report = ReplicaReport { resync_done_bytes, resync_total_bytes, ..Default::default() };
            trouble.advances(Epoch(epoch), &report)
        };
        assert_eq!([(1, 3, 9), (2, 5, 9)].map(&mut advances), [false, true], "one report in each");
        assert_eq!([(3, 0, 0), (3, 5, 9)].map(&mut advances), [false, false], "it is stuck");
        assert_eq!([(4, 1, 9), (4, 2, 9)].map(&mut advances), [false, true], "the node starts over");
    }
}
