//! Overload slows clients down, and nothing else (rules O1 to O3). While greedy volumes fill the links and nothing is
//! broken, no copy falls out of sync, no node or client is disconnected, and a modest volume waits only for what is on the
//! links.
//!
//! Afterwards one node's link turns slow by itself. Clients must not wait for that one.

use crate::queue::{MILLISECOND, Nanos, SECOND};
use crate::run::is_in_sync;
use crate::setup::Setup;
use crate::world::{Habit, World};
use quoin_types::EXTENT_BYTES;

/// The load lasts until a link could have carried this much, within these times.
const LOAD_BYTES: u64 = 150 << 20;
const LOAD_TIME: (Nanos, Nanos) = (3 * SECOND, 20 * SECOND);
/// Each link aims at a queue of 50 ms, for volumes and in each direction. Those that start together overshoot that.
const QUEUES_MAX: Nanos = 400 * MILLISECOND;
/// Each window also has a minimum, and its last piece may exceed it.
const EXTRA_BYTES_MAX: u64 = 3 * EXTENT_BYTES;
/// How much slower the slow link is. The gateway's link may be shared by five copies, so it is far slower than those.
const SLOWER: u64 = 40;

/// The longest wait of the modest volume.
pub(crate) fn wait_max(setup: &Setup, bytes_per_second: u64) -> Nanos {
    let sessions = setup.replicas * setup.volumes.len().min(setup.gateways * setup.shards_max);
    QUEUES_MAX + sessions as u64 * EXTRA_BYTES_MAX * SECOND / bytes_per_second
}

/// Lets the clients work, first on equal links and then beside a slow one.
pub(crate) fn run(
    world: &mut World,
    bytes_per_second: u64,
    step: fn(&mut World, Nanos) -> Result<(), String>,
) -> Result<(), String> {
    let time = (LOAD_BYTES * SECOND / bytes_per_second).clamp(LOAD_TIME.0, LOAD_TIME.1);
    let sessions: Vec<_> = world.clients.iter().map(|client| client.connection()).collect();
    let work = |world: &mut World, keeps_copies: bool| {
        let (end, before) = (world.now + time, world.workload.answered_bytes);
        while world.now < end {
            step(world, 10 * MILLISECOND)?;
            if world.clients.iter().zip(&sessions).any(|(client, former)| client.connection() != *former) {
                return Err("load has disconnected a client".to_owned());
            }
            if let Some(id) = world.volumes.keys().find(|id| keeps_copies && !is_in_sync(world, **id)) {
                return Err(format!("load has taken a copy of volume {id} out of sync"));
            }
        }
        Ok(world.workload.answered_bytes - before)
    };
    let equal_bytes = work(world, true)?;
    let is_large =
        |habit: Option<Habit>| matches!(habit, Some(Habit::Bulk { bytes, .. }) if bytes >= EXTENT_BYTES);
    let least_bytes = bytes_per_second * time / SECOND / world.setup.replicas as u64 / 2;
    if world.clients.iter().any(|client| is_large(client.habit)) && equal_bytes < least_bytes {
        return Err(format!(
            "clients have moved {equal_bytes} bytes, and the links could carry twice {least_bytes}"
        ));
    }
    // Its machine has no gateway that is in use, and a majority can do without it.
    let is_used =
        |machine| world.clients.iter().any(|client| world.gateways[client.target].machine == machine);
    let spare = world.nodes.iter().map(|node| node.machine).find(|machine| !is_used(*machine));
    if let Some(machine) = spare.filter(|_| world.setup.replicas >= 3) {
        world.has_slow_link = true;
        world.slow_down_link(machine, SLOWER);
        let bytes = work(world, false)?;
        world.slow_down_link(machine, 1);
        if bytes < equal_bytes / 2 {
            return Err(format!(
                "beside a slow copy, clients have moved {bytes} bytes instead of {equal_bytes}"
            ));
        }
    }
    Ok(())
}
