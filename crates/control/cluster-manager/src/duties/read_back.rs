//! Chooses the series that is read back next (rule B15). Each repository has one such job at a time, so its rate holds for
//! the whole cluster.

use super::Duty;
use crate::view::View;
use quoin_api::v1;
use quoin_cluster::Command;
use quoin_cluster::backups::{JOBS_MAX, Lane, RepositoryId, Series, Task};
use quoin_cluster::commands::BeginBackupJob;
use quoin_cluster::read_back::Urgency;
use quoin_cluster::series::Record;
use quoin_types::VolumeId;
use std::collections::{BTreeMap, BTreeSet};

/// About how many series one run examines.
const EXAMINED_MAX: usize = 8192;

/// It goes round all series, a bounded number in each run, and reads by what the last round has found.
#[derive(Debug, Default)]
pub(crate) struct ReadBack {
    /// The volume with which the present round continues.
    next: VolumeId,
    /// The series that are due in each repository, as far as the present round has come.
    found: BTreeMap<RepositoryId, BTreeSet<(Urgency, VolumeId)>>,
    /// The same of the last round.
    due: BTreeMap<RepositoryId, BTreeSet<(Urgency, VolumeId)>>,
}

impl Duty for ReadBack {
    fn run(&mut self, view: View<'_>) -> Vec<Command> {
        let (state, offers) = (view.state, view.read_back_offers());
        // A new leader may not have heard the mover with the strictest terms yet.
        let Some(elapsed_ms) = view.live.elapsed_ms(state).filter(|_| !view.live.is_leader_new()) else {
            return Vec::new();
        };
        if offers.is_empty() || state.backups().pending().len() >= JOBS_MAX {
            return Vec::new();
        }
        let urgency =
            |record: &Record| record.reading_due(offers.get(&record.repository_id)?.1.every_ms, elapsed_ms);
        self.continue_round(view, urgency);
        let (mut busy, mut marking) = (BTreeSet::new(), BTreeSet::<Series>::new());
        for job in state.backups().pending() {
            busy.extend((job.task.lane() == Lane::Reading).then_some(job.repository_id));
            // Until its damage is noted, the next part would find the same.
            marking.extend(matches!(job.task, Task::Mark(_)).then(|| job.series()));
        }
        let mut commands = Vec::new();
        for (&repository_id, (name, _)) in offers.iter().filter(|(id, _)| !busy.contains(id)) {
            let job = |volume_id, volume: &str, task| {
                let (repository, volume) = ((*name).to_owned(), volume.to_owned());
                Command::from(BeginBackupJob { repository_id, repository, volume_id, volume, task })
            };
            if state.needs_search(repository_id) {
                commands.push(job(VolumeId(0), "", Task::Search));
                continue;
            }
            let due = self.due.entry(repository_id).or_default();
            let next = std::iter::from_fn(|| due.pop_first()).find_map(|(_, volume)| {
                let record =
                    state.backups().records_of(volume).find(|one| one.repository_id == repository_id)?;
                (urgency(record).is_some() && !marking.contains(&record.series())).then_some(record)
            });
            commands
                .extend(next.map(|record| job(record.volume_id, view.volume_of(record), next_part(record))));
        }
        commands
    }
}

impl ReadBack {
    fn continue_round(&mut self, view: View<'_>, urgency: impl Fn(&Record) -> Option<Urgency>) {
        let first = std::mem::take(&mut self.next);
        for (examined, record) in view.state.backups().records_from(first).enumerate() {
            if examined >= EXAMINED_MAX && record.volume_id > first {
                self.next = record.volume_id;
                return;
            }
            if let Some(urgency) = urgency(record) {
                self.found.entry(record.repository_id).or_default().insert((urgency, record.volume_id));
            }
        }
        self.due = std::mem::take(&mut self.found);
    }
}

fn next_part(record: &Record) -> Task {
    let after = record.read_back.pass.as_ref().map(|pass| pass.after.clone()).unwrap_or_default();
    Task::ReadBack(v1::ReadBackTask { after, is_thorough: record.read_back.is_thorough() })
}
