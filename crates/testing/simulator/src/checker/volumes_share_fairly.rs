//! Volumes share slow disks fairly (E5). One that asks for little is answered about as soon as the device can, whatever its
//! neighbours write, and also after a pause. Two that ask for too much get about the same, however many requests each has open.

use super::overload_only_slows_down;
use crate::queue::{MILLISECOND, Nanos};
use crate::setup::Setup;
use crate::world::{Habit, World};

/// The longest wait of the modest volume: two syncs, each behind one budget of write-back and one of large writes, with some
/// room for a disk's bad moments. Behind all open requests of a neighbour, it would wait twice as long.
const WAIT_MAX: Nanos = 30 * MILLISECOND;
/// By which factor the rates of two greedy volumes may differ.
const UNEVEN_MAX: f64 = 1.5;

/// Checks how long a client waited for an answer.
pub(crate) fn answered(setup: &Setup, habit: Option<Habit>, waited: Nanos) -> Result<(), String> {
    let wait_max =
        setup.link_bytes_per_second.map_or(WAIT_MAX, |rate| overload_only_slows_down::wait_max(setup, rate));
    if habit == Some(Habit::Modest) && waited > wait_max {
        return Err(format!("a modest volume waited for {waited} ns beside its neighbours"));
    }
    Ok(())
}

/// Checks what the volumes with small writes have got.
pub(crate) fn shares_are_even(world: &World) -> Result<(), String> {
    // Disks that take any number of requests at once have nothing to share out.
    if world.setup.disk_writes_per_second.is_none() {
        return Ok(());
    }
    let greedy =
        world.clients.iter().filter(|client| matches!(client.habit, Some(Habit::SmallWrites { .. })));
    let writes: Vec<u64> = greedy.map(|client| client.answers).collect();
    match writes.iter().min().zip(writes.iter().max()) {
        Some((least, most)) if *most as f64 > *least as f64 * UNEVEN_MAX => {
            Err(format!("volumes that want more than the disks can do have got {writes:?} writes"))
        }
        _ => Ok(()),
    }
}
