//! Clients see what a single disk would show them, across takeovers and losses of power.

use crate::world::World;

/// Checks the whole history.
pub(crate) fn check(world: &World) -> Result<(), String> {
    quoin_history::check(&world.observer.history).map_err(|violation| violation.to_string())
}
