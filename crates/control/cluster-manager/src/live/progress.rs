//! Judges copies by what their gateways report: a copy is of use while it is in sync, or gets closer to that.
//!
//! The time without either adds up until the copy has been in sync for a while, so one that works for moments is found,
//! too. It only counts while the copy's node is there and a majority of its segment is in sync: otherwise the fault lies
//! elsewhere, and no new copy could be made. A new leader counts from zero, which can delay a repair but never hastens
//! one.

use super::report::{Health, ReplicaReport};
use super::{AttachmentReport, Live};
use quoin_cluster::planner::repair::{Replicas, patience_with};
use quoin_cluster::{Replica, State, Volume, VolumeStage};
use quoin_types::{Epoch, Moment, NodeId, ReplicaId, SegmentId, VolumeId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A copy has at least so many heartbeats to show progress, however short `replace_after` is.
const PATIENCE_MIN: u32 = 10;
/// A copy's troubles are over when it has been in sync for `replace_after` divided by this.
const STEADY_PARTS: u32 = 10;
/// The most segments that are looked at in one turn. The next turn continues.
const SEGMENTS_MAX: usize = 16_384;
/// The pause after a setback doubles at most so many times.
const DOUBLINGS_MAX: u32 = 6;
/// A setback is remembered for so many times `replace_after`: a day, by default.
const DOUBTED_FOR: u32 = 144;

/// The copies that are not well, and the nodes on which copies have not worked.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// The volumes with such copies, in the last report or shortly before.
    volumes: BTreeMap<VolumeId, BTreeMap<ReplicaId, Trouble>>,
    /// The volume with which the next turn begins.
    next: VolumeId,
    /// When a copy on each node last got closer.
    advanced: BTreeMap<NodeId, Moment>,
    setbacks: BTreeMap<NodeId, Setback>,
}

/// A copy that is not in sync, or has not been for long.
#[derive(Debug)]
pub(crate) struct Trouble {
    pub(crate) segment: SegmentId,
    pub(crate) node: NodeId,
    /// Whether a change is filling it. Other copies have voted, and are worth more patience.
    pub(crate) is_new: bool,
    /// For how long it has been of no use, and how long that may last.
    pub(crate) idle: Duration,
    pub(crate) limit: Duration,
    /// Why, in the gateway's words if it has any.
    pub(crate) cause: String,
    /// The part of that time in which it did not even catch up. Progress does not make up for that.
    missed: Duration,
    looked: Moment,
    in_sync_since: Option<Moment>,
    /// In which attachment it was caught up how far: the most bytes done, and the fewest left.
    best: Option<(Epoch, u64, u64)>,
}

/// A copy on a node was given up, so others are tried first.
#[derive(Debug)]
pub(crate) struct Setback {
    pub(crate) volume: VolumeId,
    pub(crate) cause: String,
    /// For each volume that had one there: how often, and until when it is not tried there again. Other volumes are not
    /// kept away, because the cause may be this one's gateway or data.
    pauses: BTreeMap<VolumeId, (u32, Moment)>,
}

impl Trouble {
    pub(crate) fn is_overdue(&self) -> bool {
        self.idle >= self.limit
    }

    /// Whether the copy is closer to being in sync than ever before in this attachment. A resync that starts over is not.
    fn advances(&mut self, epoch: Epoch, report: &ReplicaReport) -> bool {
        let (done, left) =
            (report.resync_done_bytes, report.resync_total_bytes.saturating_sub(report.resync_done_bytes));
        let (most, fewest) =
            self.best.filter(|best| best.0 == epoch).map_or((done, left), |best| (best.1, best.2));
        self.best = Some((epoch, most.max(done), fewest.min(left)));
        done > most || left < fewest
    }
}

impl Progress {
    /// A gateway has reported on a volume.
    pub(super) fn heard(&mut self, volume: VolumeId, report: &AttachmentReport) {
        if report.has_any_behind() {
            self.volumes.entry(volume).or_default();
        }
    }

    /// An operator has restarted a node, and may have mended it.
    pub(super) fn forgive(&mut self, node: NodeId) {
        self.setbacks.remove(&node);
    }

    /// The volumes with copies that are not well.
    pub(super) fn volumes(&self) -> impl Iterator<Item = VolumeId> {
        self.volumes.iter().filter(|(_, troubles)| !troubles.is_empty()).map(|(id, _)| *id)
    }

    fn troubles(&self) -> impl Iterator<Item = (ReplicaId, &Trouble)> {
        self.volumes.values().flatten().map(|(id, trouble)| (*id, trouble))
    }

    /// The copies that have been of no use for too long.
    pub(super) fn useless(&self) -> Replicas {
        let mut useless = Replicas::new();
        for (id, trouble) in self.troubles().filter(|(_, trouble)| trouble.is_overdue()) {
            useless.entry(trouble.segment).or_default().insert(id);
        }
        useless
    }

    pub(super) fn is_useless(&self, volume: VolumeId, replica: ReplicaId) -> bool {
        self.volumes.get(&volume).and_then(|troubles| troubles.get(&replica)).is_some_and(Trouble::is_overdue)
    }

    /// The nodes that have had a setback.
    pub(super) fn doubted(&self) -> BTreeSet<NodeId> {
        self.setbacks.keys().copied().collect()
    }

    /// The volumes that are not tried on a node for now.
    pub(super) fn paused(&self, now: Moment) -> BTreeSet<(VolumeId, NodeId)> {
        let pauses =
            self.setbacks.iter().flat_map(|(node, it)| it.pauses.iter().map(move |pause| (node, pause)));
        pauses
            .filter(|(_, (_, (_, until)))| now < *until)
            .map(|(node, (volume, _))| (*volume, *node))
            .collect()
    }

    pub(super) fn is_suspect(&self, node: NodeId, now: Moment) -> bool {
        self.setbacks.get(&node).is_some_and(|setback| setback.pauses.values().any(|(_, until)| now < *until))
    }

    /// Returns whether the setback is news: other copies of the volume that fail in the same pause are not.
    fn set_back(&mut self, trouble: &Trouble, pause: Duration, now: Moment) -> bool {
        let (volume, cause) = (trouble.segment.volume, trouble.cause.clone());
        let mut pauses = self.setbacks.remove(&trouble.node).map(|it| it.pauses).unwrap_or_default();
        let (times, until) = pauses.entry(volume).or_insert((0, now));
        let is_news = now >= *until;
        if is_news {
            *times = DOUBLINGS_MAX.min(*times + 1);
            *until = now + pause * (1 << *times);
        }
        self.setbacks.insert(trouble.node, Setback { volume, cause, pauses });
        is_news
    }
}

/// What one turn works with.
#[derive(Clone, Copy)]
struct Turn<'a> {
    state: &'a State,
    now: Moment,
    replace_after: Duration,
    /// The time after which a copy counts as steady, or a node's copies as standing still.
    a_while: Duration,
}

impl Live {
    /// The copies that people should hear about: they have been of no use for a while, and are not in sync now or will be
    /// replaced all the same.
    pub(crate) fn troubled_copies(&self) -> impl Iterator<Item = &Trouble> {
        let troubles = self.progress.troubles().map(|(_, trouble)| trouble);
        troubles.filter(|trouble| {
            trouble.is_overdue()
                || (trouble.in_sync_since.is_none() && trouble.idle >= self.interval * PATIENCE_MIN)
        })
    }

    /// Whether a copy's gateway has missed it for a while, although its node reports.
    pub(super) fn is_missed(&self, volume: VolumeId, replica: ReplicaId) -> bool {
        let trouble = self.progress.volumes.get(&volume).and_then(|troubles| troubles.get(&replica));
        trouble.is_some_and(|trouble| trouble.idle >= self.interval * PATIENCE_MIN)
    }

    /// The last copy that was given up on a node, unless that was long ago.
    pub(crate) fn setback_of(&self, node: NodeId) -> Option<&Setback> {
        self.progress.setbacks.get(&node)
    }

    /// Looks at the next volumes. Returns the nodes that have had a new setback.
    pub(super) fn judge_progress(
        &mut self,
        state: &State,
        now: Moment,
        replace_after: Duration,
    ) -> Vec<NodeId> {
        let a_while = (replace_after / STEADY_PARTS).max(self.interval * PATIENCE_MIN);
        let turn = Turn { state, now, replace_after, a_while };
        let mut progress = std::mem::take(&mut self.progress);
        progress.setbacks.retain(|node, setback| {
            setback.pauses.retain(|_, (_, until)| now.since(*until) < replace_after * DOUBTED_FOR);
            state.nodes().contains_key(node) && !setback.pauses.is_empty()
        });
        progress.advanced.retain(|_, at| now.since(*at) < a_while);
        let first = std::mem::take(&mut progress.next);
        let ids = progress.volumes.range(first..).chain(progress.volumes.range(..first)).map(|(id, _)| *id);
        let (mut segments, mut set_back) = (0, Vec::new());
        for id in ids.take(SEGMENTS_MAX + 1).collect::<Vec<_>>() {
            if segments >= SEGMENTS_MAX {
                progress.next = id;
                break;
            }
            let mut troubles = progress.volumes.remove(&id).unwrap_or_default();
            let Some(volume) = state.volumes().get(&id).filter(|volume| volume.stage() == VolumeStage::Ready)
            else {
                continue;
            };
            segments += volume.segments.len();
            let was_overdue: BTreeSet<ReplicaId> =
                troubles.iter().filter(|(_, trouble)| trouble.is_overdue()).map(|(id, _)| *id).collect();
            troubles = self.look_at(volume, troubles, &mut progress.advanced, turn);
            for (_, trouble) in
                troubles.iter().filter(|(id, it)| it.is_overdue() && !was_overdue.contains(id))
            {
                set_back.extend(progress.set_back(trouble, a_while, now).then_some(trouble.node));
            }
            if !troubles.is_empty() {
                progress.volumes.insert(id, troubles);
            }
        }
        self.progress = progress;
        set_back.sort_unstable();
        set_back.dedup();
        set_back
    }

    /// Brings the troubles of a volume's copies up to date.
    fn look_at(
        &self,
        volume: &Volume,
        mut before: BTreeMap<ReplicaId, Trouble>,
        advanced: &mut BTreeMap<NodeId, Moment>,
        turn: Turn<'_>,
    ) -> BTreeMap<ReplicaId, Trouble> {
        let Turn { state, now, replace_after, .. } = turn;
        let report = volume.attachment.as_ref().and_then(|attachment| self.word_of(volume, attachment, now));
        let mut troubles = BTreeMap::new();
        for (at, segment) in volume.segments_at() {
            let report = report.filter(|report| {
                let goes_on_alone = || {
                    volume.may_shrink()
                        && segment.voters().count() == 2
                        && segment.voters().any(|voter| report.is_whole(voter))
                };
                report.is_current(at)
                    && (segment.is_majority(|voter| report.in_sync(voter)) || goes_on_alone())
            });
            for (replica, role) in segment.members().filter(|(replica, _)| state.is_there(replica)) {
                let known = before.remove(&replica.id);
                let is_new = !role.votes() && !replica.is_outdated();
                let Some(report) = report else {
                    // What nobody confirms is forgotten in the end, so that a steward looks at the copy again.
                    let known =
                        known.filter(|known| now.since(known.looked) < replace_after.max(turn.a_while));
                    troubles.extend(known.map(|known| (replica.id, known)));
                    continue;
                };
                let is_excused =
                    || !self.excused_for(&state.nodes()[&replica.node], now, Duration::ZERO).is_zero();
                // Failed voters are replaced at once.
                if (known.is_none() && report.in_sync(replica))
                    || (!is_new && report.has_failed(replica))
                    || is_excused()
                {
                    continue;
                }
                let limit = if is_new { patience_with(replica, replace_after) } else { replace_after };
                let new = || Trouble {
                    segment: SegmentId { volume: volume.id, index: at.index },
                    node: replica.node,
                    is_new,
                    idle: Duration::ZERO,
                    missed: Duration::ZERO,
                    limit,
                    cause: String::new(),
                    looked: now,
                    in_sync_since: None,
                    best: None,
                };
                let limit = limit.max(self.interval * PATIENCE_MIN);
                let trouble = Trouble { is_new, limit, ..known.unwrap_or_else(new) };
                troubles.extend(update(trouble, replica, report, advanced, turn).map(|it| (replica.id, it)));
            }
        }
        troubles
    }
}

/// A copy's trouble after another report; `None` if it is over.
fn update(
    mut trouble: Trouble,
    replica: &Replica,
    report: &AttachmentReport,
    advanced: &mut BTreeMap<NodeId, Moment>,
    Turn { now, a_while, .. }: Turn<'_>,
) -> Option<Trouble> {
    // A gap in the reports says nothing about the copy.
    let passed = now.since(std::mem::replace(&mut trouble.looked, now)).min(a_while);
    if report.in_sync(replica) {
        if trouble.in_sync_since.is_none() && !trouble.is_overdue() {
            advanced.insert(trouble.node, now);
        }
        let is_steady = now.since(*trouble.in_sync_since.get_or_insert(now)) >= a_while;
        return (!trouble.is_new && !is_steady && !trouble.idle.is_zero()).then_some(trouble);
    }
    trouble.in_sync_since = None;
    let reported = report.replica(replica.id);
    let catching_up = reported.filter(|reported| reported.health == Health::CatchingUp);
    if catching_up.is_some_and(|reported| trouble.advances(report.epoch, reported)) {
        // A new copy is judged by its progress alone: it may take hours, and a slow one is cut off now and then.
        trouble.idle = if trouble.is_new { Duration::ZERO } else { trouble.missed };
        advanced.insert(trouble.node, now);
    } else if report.has_failed(replica) {
        trouble.idle = trouble.limit;
    } else if catching_up.is_none() {
        trouble.idle += passed;
        trouble.missed += passed;
    } else if !advanced.contains_key(&trouble.node) {
        // A node fills few copies at once. While others get on, this one may only wait for its turn.
        trouble.idle += passed;
    }
    let detail = reported.map(|reported| reported.detail.as_str()).filter(|detail| !detail.is_empty());
    let otherwise = if catching_up.is_some() {
        "it does not get any closer to the others"
    } else {
        "its gateway cannot reach it"
    };
    detail.unwrap_or(otherwise).clone_into(&mut trouble.cause);
    Some(trouble)
}
