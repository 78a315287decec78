//! Discards the volumes in the bin: when their time is up, or early if they are in the way (rule D4).

use super::Duty;
use crate::view::View;
use quoin_cluster::commands::Discard;
use quoin_cluster::planner::capacity::snapshots_on;
use quoin_cluster::{Bin, ClusterTime, Command, Node, Retained, Snapshot, Source, State, Volume};
use quoin_types::{NodeId, VolumeId};
use std::collections::{BTreeMap, BTreeSet};

/// The most volumes that one run discards.
const AT_ONCE: usize = 256;
/// For how many heartbeats a disk must lack space. Its figures need that long to show what has just been deleted.
const SHORT_FOR: u32 = 2;
/// Each node's limits are checked once in so many runs, because counting its snapshots visits all its volumes.
const LIMITS_EVERY: u64 = 16;
/// The most volumes that the managers are designed for.
const VOLUMES_MAX: u64 = 100_000;

#[derive(Debug, Default)]
pub(crate) struct BinKeeper {
    /// Since when each node has lacked space, without anything having been discarded for it.
    short_since: BTreeMap<NodeId, ClusterTime>,
    runs: u64,
}

/// The volumes to discard, each with the reason if it goes early.
type Doomed = BTreeMap<VolumeId, String>;

impl Duty for BinKeeper {
    fn run(&mut self, view: View<'_>) -> Vec<Command> {
        let state = view.state;
        let elapsed_ms = view.live.elapsed_ms(state).unwrap_or(0);
        let expired = state
            .bin()
            .filter(|(volume, bin)| bin.left_ms(elapsed_ms) == 0 && !state.owes_last_backup(volume));
        let mut doomed: Doomed = expired.map(|(volume, _)| (volume.id, String::new())).collect();
        // What expires may be enough, and a new leader has too few reports.
        if doomed.is_empty() && !view.live.is_leader_new() {
            self.make_room(view, &mut doomed);
        }
        let discard = |(volume, early): (VolumeId, String)| {
            Some(Discard { volume, since_ms: state.volumes()[&volume].bin()?.since_ms, early }.into())
        };
        doomed.into_iter().take(AT_ONCE).filter_map(discard).collect()
    }
}

impl BinKeeper {
    fn make_room(&mut self, view: View<'_>, doomed: &mut Doomed) {
        let (state, now) = (view.state, view.now());
        self.runs += 1;
        let short_before = std::mem::take(&mut self.short_since);
        // Those that lived only briefly go first, so that passing claims do not push out the volume that matters.
        let mut bin: Vec<_> = state.bin().filter(|(_, bin)| !bin.in_doubt).collect();
        if bin.is_empty() {
            return;
        }
        // A claim that still lacks its last backup goes last.
        bin.sort_by_cached_key(|(volume, bin)| (state.owes_last_backup(volume), lifetime_ms(volume, *bin)));
        let bin: Vec<&Volume> = bin.into_iter().map(|(volume, _)| volume).collect();

        let volumes = (state.volumes().len() - state.deleted_volumes().count()) as u64;
        let why = "the cluster is near its limit of volumes";
        take(&bin, excess(volumes, VOLUMES_MAX), |volume| state.is_expendable(volume).into(), why, doomed);
        for node in state.nodes().values() {
            if node.is_drained() {
                let why = format!("it held up the drain of storage node {}", node.name);
                doomed.extend(holding_up(view, node).into_iter().map(|volume| (volume, why.clone())));
            }
            if node.id.0 % LIMITS_EVERY == self.runs % LIMITS_EVERY {
                relieve_limits(view, node, &bin, doomed);
            }
            let lacking_bytes = lacking_bytes(view, node);
            if lacking_bytes == 0 {
                continue;
            }
            let since = short_before.get(&node.id).copied().unwrap_or(now);
            if now.since(since) < view.live.interval() * SHORT_FOR {
                self.short_since.insert(node.id, since);
            } else {
                let why = format!("the disk of storage node {} is filling up", node.name);
                take(&bin, lacking_bytes, |volume| freed_bytes(view, node.id, volume), &why, doomed);
            }
        }
    }
}

/// One whose times are unknown, or come from a wrong clock, counts as old.
fn lifetime_ms(volume: &Volume, bin: Bin) -> u64 {
    let known =
        bin.deleted_unix_ms.checked_sub(volume.created_unix_ms).filter(|_| volume.created_unix_ms > 0);
    known.unwrap_or(u64::MAX)
}

/// By how much a count is above 80 % of its limit.
fn excess(count: u64, limit: u64) -> u64 {
    count.saturating_sub(limit - limit / 5)
}

/// Dooms the first volumes that free something, until that is enough. Those that are doomed already count first.
fn take(bin: &[&Volume], lacking: u64, frees: impl Fn(&Volume) -> u64, why: &str, doomed: &mut Doomed) {
    if lacking == 0 {
        return;
    }
    let (taken, others): (Vec<&Volume>, _) = bin.iter().partition(|volume| doomed.contains_key(&volume.id));
    let mut lacking = taken.into_iter().map(&frees).fold(lacking, u64::saturating_sub);
    for (volume, freed) in others.into_iter().map(|volume| (volume, frees(volume))) {
        if lacking == 0 {
            break;
        }
        if freed > 0 {
            lacking = lacking.saturating_sub(freed);
            doomed.insert(volume.id, why.to_owned());
        }
    }
}

/// Keeps a node below 80 % of the copies and snapshots that it can hold.
fn relieve_limits(view: View<'_>, node: &Node, bin: &[&Volume], doomed: &mut Doomed) {
    let state = view.state;
    let Some(limit) = view.live.node_report(node).and_then(|report| report.replica_limit.as_ref()) else {
        return;
    };
    let copies = |volume: &Volume| match state.is_expendable(volume) {
        true => state.replicas_of(volume.id, node.id).count() as u64,
        false => 0,
    };
    let why = format!("storage node {} is near its limit of copies", node.name);
    take(bin, excess(state.needed_count_on(node.id) as u64, limit.max.into()), copies, &why, doomed);
    let snapshots = |volume: &Volume| copies(volume) * volume.snapshots.len() as u64;
    let why = format!("storage node {} is near its limit of snapshots", node.name);
    take(bin, excess(snapshots_on(state, node.id), limit.snapshots_max), snapshots, &why, doomed);
}

/// How much a node has to free, beyond what it is freeing already.
fn lacking_bytes(view: View<'_>, node: &Node) -> u64 {
    let report = view.live.node_report(node).filter(|_| node.health.is_online());
    let excess_bytes = report.map_or(0, |report| report.space().excess_bytes());
    if excess_bytes == 0 {
        return 0;
    }
    let volumes = view.state.volumes_on(node.id).map(|(id, _)| &view.state.volumes()[&id]);
    let is_being_trimmed =
        |volume: &Volume| volume.retained == Some(Retained::Untrimmed) && volume.attachment.is_some();
    let leaving = volumes.filter(|volume| volume.deleting || is_being_trimmed(volume));
    let spaces = leaving.filter_map(|volume| view.live.space_on(view.state, node.id, volume.id));
    spaces.map(|space| space.used_bytes).fold(excess_bytes, u64::saturating_sub)
}

/// The most that a node gets back if a volume is discarded. That includes its share of the deleted snapshots that only
/// clones in the bin still need.
fn freed_bytes(view: View<'_>, node: NodeId, volume: &Volume) -> u64 {
    let state = view.state;
    let share = |source: Source| {
        let (from, snapshot) = state.snapshot_of(&source).filter(|(from, _)| from.id != volume.id)?;
        let space =
            view.live.space_on(state, node, from.id).filter(|_| goes_with_bin(state, from, snapshot))?;
        let bytes = match state.is_expendable(from) && !from.is_in_bin() {
            true => space.used_bytes,
            false => space.snapshots.iter().find(|known| known.id == snapshot.id.0)?.freed_bytes,
        };
        Some(bytes.div_ceil(state.dependents(snapshot.id).count().max(1) as u64))
    };
    let is_here = state.outline(volume).nodes.contains(&node);
    let own = view.live.space_on(state, node, volume.id).filter(|_| is_here).map(|space| space.used_bytes);
    state.sources(volume.source).filter_map(share).chain(own).fold(0, u64::saturating_add)
}

fn goes_with_bin(state: &State, volume: &Volume, snapshot: &Snapshot) -> bool {
    snapshot.hidden && !state.is_needed_beyond_bin(volume, snapshot)
}

/// The volumes in the bin for which a drain would wait in vain.
fn holding_up(view: View<'_>, node: &Node) -> BTreeSet<VolumeId> {
    let state = view.state;
    let volumes = state.volumes_on(node.id).map(|(id, _)| &state.volumes()[&id]);
    let (expendable, others): (Vec<&Volume>, _) = volumes.partition(|volume| state.is_expendable(volume));
    let is_needed = |volume: &&Volume| !volume.deleting && state.outline(volume).nodes.contains(&node.id);
    let blocked = view.duties.repair.blocked(node.id).into_iter().flatten().map(|(_, (copies, _))| copies);
    // As long as other copies are left, or some still move, it is not the bin that the drain waits for.
    let is_stuck = !others.iter().any(is_needed) && blocked.sum::<usize>() >= state.needed_count_on(node.id);
    let is_lost = |volume: &Volume| {
        let mut here =
            state.replicas_of(volume.id, node.id).map(|(_, id, ..)| &volume.segments[id.index as usize]);
        !node.health.is_online() && here.any(|segment| !state.has_majority(segment))
    };
    let in_the_way =
        expendable.into_iter().filter(|volume| (is_stuck && is_needed(volume)) || is_lost(volume));
    in_the_way.flat_map(|volume| state.bin_behind(volume)).collect()
}
