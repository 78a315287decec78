//! Records in the state which storage nodes are unreachable, so that the next leader knows it too.

use super::Duty;
use crate::live::{Live, Liveness};
use crate::view::View;
use quoin_cluster::commands::ChangeHealth;
use quoin_cluster::{Cause, Command, HealthChange, Node};
use std::time::Duration;

/// How often cluster time is recorded while a node is unreachable or in maintenance. A change of leaders makes an absence
/// look shorter by at most this much.
const RECORD_TIME_EVERY: Duration = Duration::from_secs(60);
/// The same for elapsed time, which always matters. Any other command records it, too.
const RECORD_ELAPSED_EVERY_MS: u64 = 10 * 60 * 1000;

#[derive(Debug, Default)]
pub(crate) struct NodeHealth;

impl Duty for NodeHealth {
    fn run(&mut self, View { state, live, .. }: View<'_>) -> Vec<Command> {
        let (nodes, at) = (state.nodes(), live.now());
        let changes: Vec<HealthChange> = nodes.values().filter_map(|node| change_of(live, node)).collect();
        let needs_time = |node: &Node| !node.health.is_online() || node.maintenance_until > at;
        let unrecorded_ms =
            live.elapsed_ms(state).zip(state.elapsed_ms()).map_or(0, |(now, then)| now - then);
        let is_time_due = unrecorded_ms >= RECORD_ELAPSED_EVERY_MS
            || (at.since(state.time()) >= RECORD_TIME_EVERY && nodes.values().any(needs_time));
        Vec::from_iter((is_time_due || !changes.is_empty()).then_some(ChangeHealth { at, changes }.into()))
    }
}

fn change_of(live: &Live, node: &Node) -> Option<HealthChange> {
    let known = node.health.cause();
    let absent = match (live.liveness(node), known) {
        (Liveness::Reporting, Some(_)) => None,
        (Liveness::Gone(cause), None) => Some(cause),
        // It was declared silent too early: it has now said that it is stopping.
        (Liveness::Gone(Cause::Left), Some(Cause::Silent)) => Some(Cause::Left),
        _ => return None,
    };
    let (disk, start_count) = (node.disk, node.start_count);
    Some(HealthChange { node: node.id, disk, start_count, known, absent })
}
