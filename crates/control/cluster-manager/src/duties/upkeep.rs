//! Begins the collections, checks and expiries that series of backups are due for.

use super::Duty;
use crate::view::View;
use quoin_cluster::Command;
use quoin_cluster::backups::{JOBS_MAX, Lane, RepositoryId, Task};
use quoin_cluster::commands::BeginBackupJob;
use quoin_cluster::planner::{expiry, upkeep};
use quoin_types::VolumeId;
use std::collections::{BTreeMap, BTreeSet};

/// About how many series one run examines.
const EXAMINED_MAX: usize = 1024;

#[derive(Debug, Default)]
pub(crate) struct Upkeep {
    /// The volume with which the next run continues.
    next: VolumeId,
}

impl Duty for Upkeep {
    fn run(&mut self, view: View<'_>) -> Vec<Command> {
        let (state, unix_ms) = (view.state, view.live.surroundings().unix_ms);
        if state.backups().pending().len() >= JOBS_MAX || view.live.surroundings().are_managers_full {
            return Vec::new();
        }
        let (mut busy, mut counts) = (BTreeSet::new(), BTreeMap::<RepositoryId, usize>::new());
        let mut running = BTreeSet::new();
        for job in state.backups().pending() {
            if matches!(job.task, Task::Collect | Task::Check { .. } | Task::Expire { .. }) {
                busy.insert(job.series());
                // One that waits behind a backup, which may take days, must not hold up those of the other series.
                *counts.entry(job.repository_id).or_default() +=
                    usize::from(!running.contains(&job.series()));
            } else if job.attempt.is_some() && job.task.lane() == Lane::Heads {
                running.insert(job.series());
            }
        }
        let elapsed_ms = view.live.elapsed_ms(state);
        let (first, mut commands) = (std::mem::take(&mut self.next), Vec::new());
        for (examined, record) in state.backups().records_from(first).enumerate() {
            if examined >= EXAMINED_MAX && record.volume_id > first {
                self.next = record.volume_id;
                break;
            }
            let expiry = || expiry::due(state, record, unix_ms, elapsed_ms);
            let task = upkeep::due(state, record, unix_ms).or_else(expiry);
            let Some(task) = task else { continue };
            // One for each mover leaves room for backups, and none piles up while a repository is away.
            let (repository_id, volume_id) = record.series();
            let movers = view.live.online_movers().filter(|(_, mover)| mover.has_open(repository_id));
            let count = counts.entry(repository_id).or_default();
            if !busy.contains(&record.series()) && *count < movers.count() {
                *count += 1;
                let (repository, volume) = (record.repository.clone(), view.volume_of(record).to_owned());
                commands.push(BeginBackupJob { repository_id, repository, volume_id, volume, task }.into());
            }
        }
        commands
    }
}
