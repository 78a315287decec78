//! When the faults end, every request that waits for a turn is served. While all gateways compete for a volume, a new
//! copy is completed (rule S6), and a holder that freezes loses its turn (rule T3).

use super::copies_outlast_attachments::{counts, reach_count};
use crate::queue::{MILLISECOND, Nanos, SECOND};
use crate::run::{HEALING_MAX, step, until};
use crate::world::{Process, World};
use quoin_types::{VolumeId, mark};

/// The time between a competing client's requests. A shorter one would only make the run longer.
const REQUEST_GAP: Nanos = 100 * MILLISECOND;
const COPY_MAX: Nanos = 120 * SECOND;
/// Time enough to miss a gateway, and for a successor that has given up to lose its place.
const FROZEN_FOR: Nanos = 6 * SECOND;

/// Clients neither give up nor move meanwhile. Afterwards, those of each volume use one gateway.
pub(crate) fn serve_waiting(world: &mut World) -> Result<(), String> {
    world.workload.active = false;
    until(world, HEALING_MAX, "waiting requests are not served", |world| {
        world.clients.iter().all(|client| client.is_idle())
    })?;
    world.volume_ids().into_iter().for_each(|id| world.gather_clients(id));
    world.workload.active = true;
    Ok(())
}

/// Lets the clients of one volume work at different gateways for a while.
pub(crate) fn contend(world: &mut World) -> Result<(), String> {
    let Some(volume) = world.volumes.keys().find_map(|id| world.managers.volume(*id)) else { return Ok(()) };
    let id = volume.id;
    let wanted = counts(world, volume);
    world.setup.request_gap = REQUEST_GAP;
    world.send_clients_away(id, world.now);
    world.spread_clients(id);
    until(world, HEALING_MAX, "not every gateway gets a turn", |world| {
        world.clients_of(id).all(|client| world.clients[client].is_connected())
    })?;
    wanted.into_iter().try_for_each(|replicas| change(world, id, replicas))?;
    if world.fault_random.one_in(3) {
        freeze_holder(world, id)?;
    }
    world.gather_clients(id);
    Ok(())
}

fn change(world: &mut World, id: VolumeId, replicas: u32) -> Result<(), String> {
    let end = world.now + COPY_MAX;
    let first = world.holder(id);
    while !reach_count(world, id, replicas) {
        if world.now >= end {
            return Err(format!("volume {id} does not get {replicas} copies while gateways take turns"));
        }
        if world.holder(id) != first && world.managers.volume(id).is_some_and(|volume| volume.is_changing()) {
            mark!("turns.change_outlasts_turn");
        }
        step(world, 200 * MILLISECOND)?;
    }
    Ok(())
}

fn freeze_holder(world: &mut World, id: VolumeId) -> Result<(), String> {
    let Some(frozen) = world.holder(id) else { return Ok(()) };
    world.pause(Process::Gateway(frozen), FROZEN_FOR);
    let thaw = world.now + FROZEN_FOR;
    until(world, FROZEN_FOR, "a frozen gateway keeps its turn, and no other gets one", |world| {
        world.holder(id).is_some_and(|holder| holder != frozen)
    })?;
    mark!("turns.taken_from_frozen");
    let rest = thaw.saturating_sub(world.now);
    step(world, rest)
}
