//! One run: sets up a cluster from a seed, causes faults, heals everything, and checks what must hold then.

use crate::checker::{
    self, backups_are_whole, damage_is_named, repairs_end, slowness_is_explained, turns_go_on,
};
use crate::queue::{MILLISECOND, Nanos, SECOND};
use crate::scenario::Scenario;
use crate::setup::Setup;
use crate::trace::Trace;
use crate::world::{HEARTBEAT, Spread, World};
use quoin_cluster::series::Record;
use quoin_cluster::{Reason, Replica, ReplicaState, Segment, Volume};
use quoin_gateway::core::VolumeReport;
use quoin_history::History;
use quoin_replication::writer::VoterHealth;
use quoin_types::mark::{self, Marks};
use quoin_types::{EXTENT_BYTES, VolumeId, invariant};
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a cluster without faults may take to create its volumes, and then to answer a request.
const SETUP_MAX: Nanos = 20 * SECOND;
/// A leader is new for six heartbeats.
const NEW_LEADER_MAX: Nanos = 7 * HEARTBEAT.as_nanos() as Nanos;
/// Faults end after this time, even if clients have made fewer requests than planned.
const FAULTS_MAX: Nanos = 60 * SECOND;
/// The longest pause between two rounds of faults.
const RECOVERY_MAX: Nanos = 3 * SECOND;
/// Liveness: how long it may take until everything works again after the last fault.
pub(crate) const HEALING_MAX: Nanos = 60 * SECOND;
/// How long the cluster may take to get around lasting defects, and how long it must then leave all copies where they are.
const REPAIRS_MAX: Nanos = 120 * SECOND;
const REST_MIN: Nanos = 20 * SECOND;
/// How often a request may be repeated because an attachment that began before the healing disconnected the client.
const ATTEMPTS_MAX: u32 = 5;
/// How long each step of the last round may take.
const LAST_ROUND_MAX: Nanos = 10 * SECOND;
/// The bytes that a greedy client writes in a second while a slow copy catches up. That still outruns the slowest resync.
/// At the rate of the fastest links, that resync would have to be simulated beside a hundred gigabytes of writes.
const BULK_AFTER_OVERLOAD: u64 = 5_000_000;

/// The result of a run.
pub struct Run {
    /// What went wrong, if anything.
    pub problem: Option<String>,
    /// A number that differs when anything in two runs differs.
    pub digest: u64,
    /// How many events there were.
    pub events: u64,
    /// How many requests clients made.
    pub requests: u64,
    /// How many requests succeeded.
    pub answered: u64,
    /// How many requests failed for lack of space.
    pub refused_for_space: u64,
    /// The virtual time at which faults ended.
    pub healed_ns: u64,
    /// The virtual time at which the run ended.
    pub ended_ns: u64,
    /// What the clients saw, by the id of their volume.
    pub histories: BTreeMap<u64, History>,
    /// The rare paths that the run reached.
    pub marks: Marks,
    /// The set-up that was drawn from the seed.
    pub setup: String,
}

/// Runs a seed.
pub fn run(scenario: &Scenario, seed: u64, trace: Trace) -> Run {
    let setup = Setup::draw(scenario, seed);
    let description = format!("{setup:?}");
    let mut world = World::new(setup, seed, trace);
    world.trace.line(0, || description.clone());
    let mut healed_ns = 0;
    let result = play(&mut world, &mut healed_ns);
    let marks = mark::take();
    let is_broken = marks.contains_key(invariant::BROKEN);
    let problem =
        world.problem.take().or(result.err()).or(is_broken.then(|| "an invariant is broken".to_owned()));
    Run {
        problem,
        digest: world.trace.digest(),
        events: world.trace.events(),
        requests: world.workload.requests,
        answered: world.workload.answered,
        refused_for_space: world.workload.refused_for_space,
        healed_ns,
        ended_ns: world.now,
        histories: world.observer.volumes.into_iter().map(|(id, volume)| (id.0, volume.history)).collect(),
        marks,
        setup: description,
    }
}

fn play(world: &mut World, healed_ns: &mut Nanos) -> Result<(), String> {
    start_volumes(world)?;
    if let Some(episode) = world.setup.episode {
        world.play_episode(episode)?;
    }
    world.steady_since = Some(world.now);
    world.arm_fault();
    if world.setup.has_sources {
        world.act_on_sources();
    }
    if world.setup.has_policy {
        world.set_policy();
    }
    if world.setup.has_keys {
        world.rewrap();
    }
    if world.setup.has_backups() {
        world.act_on_backups();
    }
    if world.setup.shared {
        world.act_on_guests();
    }
    if world.setup.has_standbys {
        world.act_on_standbys();
    }
    if let Some(culprit) = world.setup.culprit {
        slowness_is_explained::run(world, culprit, step)?;
    }
    if world.setup.counts_waits {
        checker::commits_wait_once::run(world, step)?;
    }
    if let Some(rate) = world.setup.link_bytes_per_second {
        checker::overload_only_slows_down::run(world, rate, step)?;
        // The last round has only a few seconds for all data.
        world.lift_link_rates();
        world.workload.bulk_bytes_per_second_max = BULK_AFTER_OVERLOAD;
    }
    cause_faults(world)?;
    checker::never_stalled::nodes_kept_answering(world)?;
    checker::volumes_share_fairly::shares_are_even(world)?;
    if world.setup.has_defects {
        begin_defects(world)?;
    }
    if world.setup.may_rest() {
        rest_under_faults(world)?;
    }
    world.heal();
    *healed_ns = world.now;
    if world.setup.has_defects {
        outlive_defects(world)?;
    }
    rebuild(world)?;
    world.start_lost_nodes();
    if world.setup.has_policy {
        until(world, HEALING_MAX, "the policy is not deleted", World::delete_policy)?;
    }
    if world.setup.fills {
        make_room(world)?;
    }
    if world.setup.shared {
        turns_go_on::serve_waiting(world)?;
    }
    if world.observer.harm.is_any() {
        outlive_rot(world)?;
    }
    if world.setup.tests_promises {
        world.test_first_promise()?;
    }
    until(world, HEALING_MAX, "not everything works again", |world| {
        world.open_closed_volumes();
        is_well(world)
    })?;
    if world.setup.shared && !world.setup.only_migrates {
        turns_go_on::contend(world)?;
    }
    if world.setup.has_short_attachments {
        checker::copies_outlast_attachments::run(world, step)?;
    }
    world.workload.active = false;
    if world.setup.has_backups() {
        finish_backups(world)?;
    }
    until(world, HEALING_MAX, "not everything is quiet", |world| {
        let is_quiet = is_quiet(world);
        if is_quiet && world.operator_waits() {
            quoin_types::mark!("operator.request_outlasts_the_faults");
            return false;
        }
        is_quiet
    })?;
    until(world, HEALING_MAX, "snapshots cannot be read", |world| snapshot_clients(world).is_empty())
        .map_err(|problem| format!("{problem}, clients of snapshots {:?}", snapshot_clients(world)))?;
    await_laps(world)?;
    until(world, HEALING_MAX, "damage is not repaired", |world| {
        world.setup.scrub_bytes_per_second.is_none() || world.damaged_extents() == 0
    })?;
    last_round(world)
}

/// Creates the volumes, and waits until each has answered a request. The late ones are only scheduled.
fn start_volumes(world: &mut World) -> Result<(), String> {
    until(world, SETUP_MAX, "the storage nodes do not register", |world| world.nodes_have_registered())?;
    // In the other runs, the first faults meet a new leader, which puts off some of its duties.
    if world.fault_random.permille(600) || world.setup.episode.is_some() {
        step(world, NEW_LEADER_MAX)?;
    }
    let (late, early): (Vec<_>, Vec<_>) =
        world.setup.volumes.iter().cloned().partition(|volume| volume.is_late);
    early.into_iter().for_each(|volume| world.create_volume(volume, 0));
    until(world, SETUP_MAX, "a volume is not created", |world| world.awaited_volumes.is_empty())?;
    until(world, SETUP_MAX, "nobody can use a volume", |world| {
        world.volumes.values().all(|volume| volume.has_answered)
    })?;
    for volume in late {
        let wait = world.fault_random.below(100 * world.setup.request_gap);
        world.create_volume(volume, wait);
    }
    Ok(())
}

/// Lets the clients work under faults. Between two rounds the cluster may recover, so that the next faults meet it whole.
fn cause_faults(world: &mut World) -> Result<(), String> {
    let before = if world.setup.episode.is_some() { world.workload.requests } else { 0 };
    for round in 1..=world.setup.rounds {
        if round > 1 {
            (world.is_between_rounds, world.workload.active) = (true, false);
            let end = world.now + RECOVERY_MAX;
            until(world, FAULTS_MAX, "time does not pass", |world| world.now >= end || is_in_order(world))?;
            (world.is_between_rounds, world.workload.active) = (false, true);
        }
        let (end, enough) = (world.now + FAULTS_MAX, before + round * world.setup.operations);
        while world.now < end && world.workload.requests < enough {
            step(world, 20 * MILLISECOND)?;
        }
    }
    Ok(())
}

/// Detaches some volumes, so that the last faults meet copies that nobody uses.
fn rest_under_faults(world: &mut World) -> Result<(), String> {
    for id in world.volume_ids() {
        if world.fault_random.permille(600) {
            world.rest_volume(id);
        }
    }
    let time = world.fault_random.below(SECOND);
    step(world, time)
}

/// Lets the scrub find all damage, and the operator give up what is lost.
fn outlive_rot(world: &mut World) -> Result<(), String> {
    world.workload.active = false;
    until(world, HEALING_MAX, "the storage nodes do not start", |world| {
        world.nodes.iter().all(|process| process.node.is_some())
    })?;
    // Chance seldom leaves a loss that only the operator can end.
    let destroys = world.setup.has_sources && world.setup.rot == Some(Spread::Anywhere);
    let hit = if destroys { world.destroy_a_block() } else { None };
    await_laps(world)?;
    world.give_up_losses()?;
    if hit.and_then(|id| world.closed_volume(id)).is_some_and(|volume| volume.standby.is_some()) {
        quoin_types::mark!("standbys.lost_blocks_are_restored");
    }
    world.workload.active = true;
    Ok(())
}

/// Nodes get their defects once the volumes have data, and the other faults continue for a while.
fn begin_defects(world: &mut World) -> Result<(), String> {
    world.begin_defects();
    let end = world.now + world.fault_random.below(6 * SECOND);
    until(world, FAULTS_MAX, "time does not pass", |world| world.now >= end)
}

/// Waits until the cluster has repaired itself and stays as it is, and only then ends the defects. In some runs the
/// clients are idle meanwhile.
fn outlive_defects(world: &mut World) -> Result<(), String> {
    world.workload.active = world.fault_random.permille(700);
    let mut unchanged = (Vec::new(), world.now);
    until(world, REPAIRS_MAX + REST_MIN, "repairs do not end", |world| {
        let generations = repairs_end::generations(world);
        let is_repaired = repairs_end::is_repaired(world);
        if generations != unchanged.0 || !is_repaired {
            unchanged = (generations, world.now);
        }
        // Further requests would only make the run longer.
        world.workload.active &= world.now < unchanged.1 + REST_MIN / 10;
        // A standby or a demoted volume has no clients' gateway to ask. It is opened and checked later.
        world.now >= unchanged.1 + REST_MIN
            && world.volumes.keys().all(|id| world.closed_volume(*id).is_some() || is_in_sync(world, *id))
    })?;
    if world.managers.volumes().any(|volume| volume.standby.is_some()) {
        quoin_types::mark!("standbys.outlived_defects");
    }
    world.end_defects();
    Ok(())
}

/// Waits until the managers have rebuilt the copies of a lost node by themselves, if they do that soon.
fn rebuild(world: &mut World) -> Result<(), String> {
    let is_awaited = world.setup.replace_after.as_nanos() < HEALING_MAX.into();
    if is_awaited && world.nodes.iter().any(|process| process.is_kept_down) {
        until(world, HEALING_MAX, "the copies of a lost node are not rebuilt", |world| {
            let is_lost = |replica: &Replica| {
                world.nodes.iter().any(|process| process.is_kept_down && process.id() == replica.node)
            };
            !world.managers.segments().flat_map(Segment::voters).any(is_lost)
        })?;
    }
    Ok(())
}

/// All jobs end, and every volume can be backed up. A collection then keeps what is pinned, and without the pins it leaves
/// nothing that is not needed.
fn finish_backups(world: &mut World) -> Result<(), String> {
    world.setup.backups.read_back_every = Duration::ZERO;
    rest_backups(world)?;
    back_up_all(world)?;
    // A deletion gives a series an accepted head above all its other objects, and a collection follows it.
    for action in [World::delete_backup, World::remove_pins, World::delete_backup] {
        world.all_series().into_iter().for_each(|series| action(world, series));
        rest_backups(world)?;
    }
    world
        .all_series()
        .into_iter()
        .try_for_each(|series| backups_are_whole::nothing_is_unneeded(world, series))?;
    // The checks of restores and standbys count on sound backups.
    if checker::exempt!("no_damaged_backups_with_restores", world.setup.has_restores) {
        Ok(())
    } else {
        damage_is_named::run(world)
    }
}

pub(crate) fn rest_backups(world: &mut World) -> Result<(), String> {
    let is_at_rest = |world: &mut World| {
        let is_examined = |record: &Record| !record.read_back.is_thorough();
        world.backups_are_at_rest() && world.managers.backups.records_from(VolumeId(0)).all(is_examined)
    };
    until(world, HEALING_MAX, "the jobs of movers do not end", is_at_rest)
        .map_err(|problem| format!("{problem}, {:?}", world.managers.backups))
}

pub(crate) fn back_up_all(world: &mut World) -> Result<(), String> {
    // An attachment that was requested before the healing may still end that of a snapshot.
    let mut lacking = world.volume_ids();
    for _ in 0..ATTEMPTS_MAX {
        let asked: Vec<_> = lacking.iter().map(|volume| (*volume, world.back_up(*volume, false))).collect();
        rest_backups(world)?;
        lacking = asked.into_iter().filter(|(_, name)| !world.is_backed_up(name)).map(|(id, _)| id).collect();
    }
    if !lacking.is_empty() {
        return Err(format!("the volumes {lacking:?} cannot be backed up: {:?}", world.managers.backups));
    }
    Ok(())
}

pub(crate) fn step(world: &mut World, time: Nanos) -> Result<(), String> {
    world.run_until(world.now + time);
    world.memory_peak = world.memory_peak.updated(world);
    let problem = world.observer.problem();
    world.problem.take().or(problem).map_or(Ok(()), Err)
}

/// Runs the world until a condition holds.
pub(crate) fn until(
    world: &mut World,
    at_most: Nanos,
    otherwise: &str,
    mut is_so: impl FnMut(&mut World) -> bool,
) -> Result<(), String> {
    let end = world.now + at_most;
    while !is_so(world) {
        if world.now >= end {
            return Err(format!("{otherwise} within {} s: {}", at_most / SECOND, describe(world)));
        }
        step(world, 10 * MILLISECOND)?;
    }
    Ok(())
}

/// Whether all clients are connected, all replicas are in sync, and all managers are members.
fn is_well(world: &mut World) -> bool {
    world.clients.iter().all(|client| client.is_connected() || client.is_retired)
        && (!world.setup.has_sources || world.sources_are_settled())
        && is_in_order(world)
        && world.managers.are_complete()
}

/// Whether all storage nodes run, all replicas are in sync, and no change is in progress.
pub(crate) fn is_in_order(world: &World) -> bool {
    world.nodes.iter().all(|node| node.node.is_some())
        && world.volumes.keys().all(|volume| is_in_sync(world, *volume))
        && nothing_is_pending(world)
}

/// Whether no replica is being moved, created or dropped, no snapshot taken, and no volume is being compared, grown or created.
fn nothing_is_pending(world: &World) -> bool {
    let is_unchanging = |volume: &Volume| {
        let ready = |replica: &Replica| replica.state == ReplicaState::Ready;
        let all_ready = volume.replicas().all(|(.., replica)| ready(replica));
        !volume.is_changing()
            && !volume.relocating
            && !volume.has_outdated()
            && !volume.is_taking()
            && !volume.is_being_compared()
            && all_ready
            && volume.growing_to_bytes.is_none()
    };
    world.awaited_volumes.is_empty() && world.managers.volumes().all(is_unchanging)
}

/// The report on a volume from the gateway that should serve it.
pub(crate) fn report(world: &World, volume: VolumeId) -> Option<VolumeReport> {
    let running = world.gateways[world.wanted_gateway(volume)].running.as_ref()?;
    running.home(volume).core.report(volume)
}

pub(crate) fn is_in_sync(world: &World, volume: VolumeId) -> bool {
    report(world, volume).is_some_and(|report| report.is_in_sync())
}

fn is_quiet(world: &mut World) -> bool {
    is_well(world) && world.clients.iter().all(|client| client.is_idle())
}

/// The clients of snapshots that have not finished.
fn snapshot_clients(world: &World) -> Vec<String> {
    let running = world.gateways.iter().filter_map(|process| process.running.as_ref());
    running.flat_map(|running| running.snapshot_clients()).map(|client| format!("{client:?}")).collect()
}

/// Waits until every disk has been scrubbed completely, if the run has a scrub.
fn await_laps(world: &mut World) -> Result<(), String> {
    let Some(bytes_per_second) = world.setup.scrub_bytes_per_second else { return Ok(()) };
    let nodes = world.nodes.iter().filter_map(|process| process.node.as_ref());
    let fullest_bytes = nodes.map(|node| node.engine().space().used_bytes).max().unwrap_or(0);
    // Clones and their snapshots can make a lap take longer than any repair.
    let lap = if world.setup.has_sources { fullest_bytes * SECOND / bytes_per_second } else { 0 };
    let laps = |world: &World| -> Vec<u64> {
        world.nodes.iter().map(|node| node.node.as_ref().map_or(0, |node| node.scrub_laps().0)).collect()
    };
    let before = laps(world);
    until(world, HEALING_MAX + 2 * lap, "the scrub does not finish", |world| {
        laps(world).iter().zip(&before).all(|(now, then)| *now >= then + 2)
    })
}

/// Whether all disks are idle and all replicas of each segment are at the same position.
pub(crate) fn at_rest(world: &mut World) -> bool {
    let position = |replica: &Replica| {
        let process = world.nodes.iter().find(|process| process.id() == replica.node)?;
        Some(process.node.as_ref()?.engine().replica(replica.id)?.position)
    };
    let agree = world.managers.segments().all(|segment| {
        let positions: Vec<_> = segment.members().map(|(replica, _)| position(replica)).collect();
        // The segments of a volume that is being deleted may have no members left.
        positions.first().is_some_and(|first| first.is_some() && positions.iter().all(|other| other == first))
    });
    // A retained volume has no clients that would have waited for its copies. One that joins has the position at once.
    // It is still to be repaired if its last steward had to leave early.
    let is_repaired =
        |volume: &Volume| volume.retained.is_none() || (volume.attachment.is_none() && !volume.dirty);
    agree && world.managers.volumes().all(is_repaired) && world.nodes.iter().all(|node| node.is_quiet())
}

/// A volume that was made without a node gets its last copy only when that node no longer counts as one that keeps
/// crashing. That can be long after the faults.
fn only_repairs_are_left(world: &World) -> bool {
    world.clients.iter().all(|client| (client.is_connected() || client.is_retired) && client.is_idle())
        && world.managers.segments().any(|segment| segment.automatic_change() == Some(Reason::Repair))
}

/// Repeats requests until all are answered: an attachment that was requested before the healing may still disconnect
/// the client.
fn repeat_until_answered(
    world: &mut World,
    what: &str,
    send: impl Fn(&mut World),
    is_over: impl Fn(&mut World) -> bool,
) -> Result<(), String> {
    for _ in 0..ATTEMPTS_MAX {
        world.workload.last_open = 0;
        let before = world.workload.requests;
        send(world);
        until(world, LAST_ROUND_MAX, what, |world| is_over(world) || only_repairs_are_left(world))?;
        until(world, HEALING_MAX, "a late repair does not end", &is_over)?;
        if world.workload.requests > before && world.workload.last_open == 0 {
            return Ok(());
        }
    }
    Err(what.into())
}

/// How long a volume's limits hold back the last of the reads of all its extents.
fn held_back(volume: &Volume) -> Nanos {
    let limits = volume.settings.limits;
    let time = |amount: u64, rate: u64| (amount * SECOND).checked_div(rate).unwrap_or(0);
    time(volume.size_bytes.div_ceil(EXTENT_BYTES), limits.iops.into())
        .max(time(volume.size_bytes, limits.bytes_per_second))
}

/// Reads everything, compares the replicas, and frees all space.
fn last_round(world: &mut World) -> Result<(), String> {
    world.setup.client_timeout += world.managers.volumes().map(held_back).max().unwrap_or(0);
    repeat_until_answered(world, "the last reads are not answered", World::read_everything, is_quiet)?;
    // No steward repairs a retained volume's copy while its node counts as one that keeps crashing.
    let patience = if world.setup.has_sources { HEALING_MAX } else { LAST_ROUND_MAX };
    until(world, patience, "the storage nodes do not come to rest", at_rest).or_else(|problem| {
        // If a steward had to leave a failed copy behind, the next one comes only after `replace_after`.
        let is_left =
            |volume: &Volume| volume.retained.is_some() && volume.attachment.is_none() && volume.dirty;
        if !(world.observer.harm.may_be_set_back && world.managers.volumes().any(is_left)) {
            return Err(problem);
        }
        let pause = world.setup.replace_after.as_nanos() as Nanos;
        until(world, pause + patience, "a retained volume is not repaired", at_rest)
    })?;
    check_volumes(world)?;
    checker::bounded_memory(world)?;
    if world.setup.has_sources {
        until(world, HEALING_MAX, "not everything is deleted", World::delete_everything)?;
    }
    until(world, LAST_ROUND_MAX, "the snapshots are not deleted", World::delete_snapshots)?;
    if world.entries_rotted > 0 {
        // The slot that a damaged map entry named is freed at the next start.
        world.restart_nodes();
        until(world, HEALING_MAX, "not everything works again after a restart", is_quiet)?;
    }
    if !world.volumes.is_empty() {
        repeat_until_answered(world, "the trims are not answered", World::trim_everything, is_quiet)?;
    }
    // A checkpoint frees the space: the second one from now, if one has just begun.
    let is_freed = |world: &mut World| checker::no_space_leak(world).is_ok();
    until(world, World::TWO_CHECKPOINTS, "", is_freed).or_else(|_| checker::no_space_leak(world))?;
    if world.setup.fills && !world.volumes.is_empty() {
        repeat_until_answered(
            world,
            "writes are not answered although there is room",
            World::write_again,
            is_quiet,
        )?;
    }
    Ok(())
}

/// The check sees the disks as after a crash. A block that a node has copied to another slot is only in its memory until the
/// next checkpoint, so replay would copy it again, from a slot that may have rotted since. That is damage like any other
/// (rule E6), but the running node cannot know of it.
fn check_volumes(world: &mut World) -> Result<(), String> {
    if world.observer.harm.is_any() {
        let checkpointed_at = world.observer.harm.last_at + World::TWO_CHECKPOINTS;
        step(world, checkpointed_at.saturating_sub(world.now))?;
    }
    // A late repair can begin at any time, and its new copy has the position before it has the snapshots.
    until(world, HEALING_MAX, "a late repair does not end", |world| {
        nothing_is_pending(world) && at_rest(world)
    })?;
    checker::check_volumes(world)
}

/// Trims half of each volume: on full disks, lagging copies may have no room to catch up, and trims must work all the
/// same. Trims free nothing that snapshots keep, so with clones the filesystems grow instead, and fills must continue.
fn make_room(world: &mut World) -> Result<(), String> {
    if world.setup.has_sources {
        world.nodes.iter().for_each(|node| node.disk.grow_filesystem());
        return Ok(());
    }
    world.workload.active = false;
    until(world, HEALING_MAX, "the clients' requests are not answered", World::clients_are_idle)?;
    repeat_until_answered(world, "full disks cannot be trimmed", World::trim_half, World::clients_are_idle)
}

fn describe(world: &World) -> String {
    let reports: Vec<_> = world.volumes.keys().filter_map(|volume| report(world, *volume)).collect();
    let replicas: Vec<String> = reports
        .iter()
        .flat_map(|report| &report.replicas)
        .filter(|replica| replica.health != VoterHealth::InSync || replica.shaken)
        .map(|replica| {
            format!("{} on {}: {:?} shaken {}", replica.replica, replica.node, replica.health, replica.shaken)
        })
        .collect();
    let nodes: Vec<String> = world
        .nodes
        .iter()
        .map(|node| {
            let space = node.node.as_ref().map(|node| node.engine().space());
            format!(
                "{} up {} refused {} damaged {:?} {:?} {space:?}",
                node.index,
                node.node.is_some(),
                node.refused,
                node.node.as_ref().map(|node| node.lacking_blocks()),
                node.defect
            )
        })
        .collect();
    let clients: Vec<String> = world
        .clients
        .iter()
        .map(|client| {
            format!(
                "volume {} at gateway {} connected {} idle {}",
                client.volume,
                client.target,
                client.is_connected(),
                client.is_idle()
            )
        })
        .collect();
    let availability: Vec<String> = reports
        .iter()
        .map(|report| {
            format!(
                "volume {} epoch {} available {} {:?}",
                report.volume, report.epoch, report.available, report.segments
            )
        })
        .collect();
    let positions: Vec<String> = world
        .nodes
        .iter()
        .filter_map(|process| process.node.as_ref().map(|node| (process, node)))
        .flat_map(|(process, node)| {
            node.engine().replicas().map(move |(id, view)| {
                let durable = node.engine().durable();
                format!(
                    "{id} on {} at {} durable {durable} quiet {}",
                    process.index,
                    view.position,
                    process.is_quiet()
                )
            })
        })
        .collect();
    format!(
        "replicas {replicas:?}, attachments {availability:?}, clients {clients:?}, nodes {nodes:?}, positions {positions:?}"
    )
}
