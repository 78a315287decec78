//! S6: a new copy is completed although no attachment lasts long enough for that. Checked after the other faults.
//!
//! Meanwhile the copy gets writes that the next attachment discards, and its node is restarted. The comparison of the
//! replicas shows whether it has kept too much.

use crate::queue::{MILLISECOND, Nanos};
use crate::world::{Process, World};
use quoin_cluster::Volume;
use quoin_types::VolumeId;

/// At the scenario's rate, this is enough for a quarter of a segment.
const ATTACHED_FOR: Nanos = 500 * MILLISECOND;
const ATTACHMENTS_MAX: u32 = 240;
/// Clients work only now and then in the first attachments, or later writes would hide what the copy has missed.
const ATTACHMENTS_WITH_WORK: u32 = 12;
const WORK_FOR: Nanos = 50 * MILLISECOND;

type Step = fn(&mut World, Nanos) -> Result<(), String>;

/// Gives a volume another copy. If every node has one, it loses one first.
pub(crate) fn run(world: &mut World, step: Step) -> Result<(), String> {
    let Some(volume) = world.volumes.keys().find_map(|id| world.managers.volume(*id)) else { return Ok(()) };
    let id = volume.id;
    counts(world, volume).into_iter().try_for_each(|replicas| change(world, id, replicas, step))
}

/// The numbers of copies that a volume goes through to get a new one.
pub(super) fn counts(world: &World, volume: &Volume) -> [u32; 2] {
    let fewer = volume.settings.replicas.min(world.setup.nodes as u32 - 1);
    [fewer, fewer + 1]
}

/// Asks for this number of copies, unless a change is in progress; `true` once the volume has them.
pub(super) fn reach_count(world: &mut World, id: VolumeId, replicas: u32) -> bool {
    let Some(volume) = world.managers.volume(id) else { return true };
    if !volume.is_changing() {
        if volume.segments.iter().all(|segment| segment.voters().count() == replicas as usize) {
            return true;
        }
        world.set_replicas(id, replicas);
    }
    false
}

fn change(world: &mut World, id: VolumeId, replicas: u32, step: Step) -> Result<(), String> {
    let restart_at = world.fault_random.between(2, 8) as u32;
    world.workload.active = false;
    for attachment in 0..ATTACHMENTS_MAX {
        if reach_count(world, id, replicas) {
            return Ok(());
        }
        if attachment == restart_at {
            restart_learners(world, id);
        }
        let cut =
            if attachment < ATTACHMENTS_WITH_WORK { write_to_learners(world, id, step)? } else { Vec::new() };
        let away = world.fault_random.below(ATTACHED_FOR / 4);
        world.leave_volume(id, away);
        for (gateway, node) in cut {
            world.break_connections(gateway, node);
            world.unblock(gateway, node);
        }
        step(world, ATTACHED_FOR)?;
    }
    Err(format!("volume {id} does not get {replicas} copies in {ATTACHMENTS_MAX} short attachments"))
}

/// The indices of the nodes with the voters of a volume's first segment, or else with its learners.
fn nodes_of(world: &World, id: VolumeId, votes: bool) -> Vec<usize> {
    let members = world.managers.volume(id).into_iter().flat_map(|volume| volume.segments[0].members());
    members
        .filter(|(_, role)| role.votes() == votes)
        .filter_map(|(copy, _)| world.node_index(copy.node))
        .collect()
}

fn restart_learners(world: &mut World, id: VolumeId) {
    for node in nodes_of(world, id, false) {
        match world.fault_random.one_in(2) {
            true => world.kill(Process::Node(node), MILLISECOND),
            false => world.lose_power(world.nodes[node].machine, MILLISECOND),
        }
    }
}

/// Lets clients work, in the end without a way to the voters. Returns the links that are still cut.
fn write_to_learners(world: &mut World, id: VolumeId, step: Step) -> Result<Vec<(usize, usize)>, String> {
    let gateway = world.gateways[world.wanted_gateway(id)].machine;
    let cut: Vec<_> =
        nodes_of(world, id, true).into_iter().map(|node| (gateway, world.nodes[node].machine)).collect();
    world.workload.active = true;
    let undisturbed = world.fault_random.below(WORK_FOR);
    step(world, undisturbed)?;
    cut.iter().for_each(|(from, to)| world.block(*from, *to));
    step(world, WORK_FOR)?;
    world.workload.active = false;
    Ok(cut)
}
