//! A commit waits for the disks once, up to 256 KiB and whoever else writes. Every sync takes the same time here, and
//! everything else very little, so the time of a commit counts its waits.

use crate::queue::Nanos;
use crate::world::{Habit, World};

const WAITS_MAX: f64 = 1.3;
/// For the time of how many syncs the gateway may learn what its clients do, and for how many they are then watched.
const SYNCS_TO_LEARN: u64 = 20;
const SYNCS_WATCHED: u64 = 60;

/// The habit of each volume, and its number of clients.
pub(crate) fn load(seed: u64) -> Vec<(Habit, usize)> {
    let commits = |kib: u64| Habit::Commits { bytes: kib << 10 };
    let writes = Habit::SmallWrites { depth: 1 };
    match seed % 6 {
        0 => vec![(commits(64), 1)],
        1 => vec![(commits(256), 1)],
        2 => vec![(commits(8), 1); 3],
        3 => vec![(commits(8), 1), (writes, 1)],
        4 => vec![(commits(8), 1), (commits(152), 1), (writes, 1)],
        _ => vec![(commits(8), 3)],
    }
}

/// Lets the clients work, and checks each one that commits.
pub(crate) fn run(
    world: &mut World,
    step: fn(&mut World, Nanos) -> Result<(), String>,
) -> Result<(), String> {
    step(world, SYNCS_TO_LEARN * world.setup.disk_latency)?;
    match watch(world, step)? {
        // Beside other writers, the gateway needs several commits in a row that those do not outrun. That is chance.
        Some(_) if world.setup.volumes.iter().any(|volume| volume.clients > 1) => {
            quoin_types::mark!("habits.learned_late");
            watch(world, step)?.map_or(Ok(()), Err)
        }
        problem => problem.map_or(Ok(()), Err),
    }
}

/// Returns what is wrong if a client's commits wait too often.
fn watch(
    world: &mut World,
    step: fn(&mut World, Nanos) -> Result<(), String>,
) -> Result<Option<String>, String> {
    let before: Vec<u64> = world.clients.iter().map(|client| client.answers).collect();
    step(world, SYNCS_WATCHED * world.setup.disk_latency)?;
    for (index, before) in before.into_iter().enumerate() {
        let client = &world.clients[index];
        let commits = (client.answers - before) / 2;
        let waits = SYNCS_WATCHED as f64 / commits as f64;
        if matches!(client.habit, Some(Habit::Commits { .. })) && waits > WAITS_MAX {
            return Ok(Some(format!("a commit of client {index} waits {waits:.1} times for the disks")));
        }
    }
    Ok(None)
}
