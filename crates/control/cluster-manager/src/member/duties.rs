//! What a leader does by itself. Pure: the commands depend only on what it knows.

use crate::live::Live;
use quoin_cluster::commands::{BeginChange, ChangeHealth, InitCluster};
use quoin_cluster::{Cause, Command, State};
use quoin_types::Moment;
use std::time::Duration;

/// How often the leader checks for work during one heartbeat interval.
pub(super) const CHECKS_PER_HEARTBEAT: u32 = 4;

/// The commands that the leader should propose now. The next check is made when all of them are answered, so that
/// nothing is proposed twice. If the outcome of one is unknown, that check settles it: work that is done is not found
/// again, and a command that is carried out twice changes nothing more.
pub(super) fn due(state: &State, live: &mut Live, now: Moment, replace_after: Duration) -> Vec<Command> {
    let mut due: Vec<Command> = live.conclude(state, now).into_iter().collect();
    // Each of these names what it was based on, so one that comes too late is refused, and the next check decides
    // again.
    due.extend(live.next_steps(state, now));
    due.extend(live.end_needless_copies(state, now, replace_after));
    due.extend(live.repair(state, now, replace_after));
    due
}

/// Logs what was done.
pub(super) fn log_done(command: &Command, state: &State) {
    match command {
        Command::InitCluster(InitCluster { cluster_id, .. }) => {
            tracing::info!(%cluster_id, "the cluster is initialised");
        }
        Command::ChangeHealth(ChangeHealth { changes, .. }) => {
            for change in changes {
                let node = state.nodes().get(&change.node).map_or("", |node| node.name.as_str());
                match change.absent {
                    None => tracing::info!(node, "a storage node is online again"),
                    Some(Cause::Left) => tracing::info!(node, "a storage node was stopped"),
                    Some(Cause::Silent) => tracing::warn!(node, "a storage node is unreachable"),
                }
            }
        }
        Command::BeginChange(BeginChange { volume, segments, .. }) => {
            let volume = state.volumes().get(volume).map_or("", |volume| volume.name.as_str());
            let copies: usize = segments.iter().map(|change| change.add.len()).sum();
            tracing::info!(volume, copies, "new copies are being made");
        }
        _ => {}
    }
}
