//! Backups: those of one volume, and all of them, including those of volumes that are gone.

use super::{FEW_ROWS, ROWS_MAX, Visit, sentence, to, volume, when};
use crate::cache::Known;
use crate::source::{Backup, Backups};
use crate::view::{Cell, Page, Part, Prose, Section, Table};
use quoin_api::v1::{BackupJob, BackupJobStage, BackupJobStatus, ClusterStatus, Volume, backup_task};
use quoin_backup::Series;
use quoin_diagnosis::states::{Mood, is_failing};
use quoin_diagnosis::words::percent;
use quoin_types::units::size::Size;
use std::collections::BTreeMap;

const NO_MOVER: &str = "No mover is running. Backups need `quoin mover` and a repository.";

pub(super) async fn show(visit: &Visit<'_>, status: &ClusterStatus) -> Page {
    let known = visit.source.jobs().await;
    let jobs = visit.last(&known, "The list of backup jobs").map_or(&[][..], Vec::as_slice);
    let mut sections =
        Vec::from_iter(unfinished(jobs, None).map(|table| Section::new("Not finished", [table])));
    let parts = match status.movers.is_empty() {
        true => vec![Part::empty(NO_MOVER)],
        false => {
            let (backups, index) =
                tokio::join!(visit.source.backups(None, &status.movers, jobs), visit.source.index(status));
            let volumes = visit.last(&index, "The list of volumes").map_or(&[][..], |index| &index.volumes);
            let names = volumes.iter().filter(|volume| !volume.retained);
            let names = names
                .filter_map(|volume| Some((Series::from_ids(&status.cluster_id, volume.id)?, &*volume.name)));
            list(visit, &backups, None, &names.collect())
        }
    };
    sections.push(
        Section::new("All backups", parts)
            .note("The newest first, including those of deleted volumes and of other clusters."),
    );
    Page { sections, ..Page::new("Backups", "Backups") }
}

pub(super) async fn of_volume(visit: &Visit<'_>, status: &ClusterStatus, volume: &Volume) -> Section {
    if status.movers.is_empty() {
        return Section::new("Backups", [Part::empty(NO_MOVER)]);
    }
    let known = visit.source.jobs().await;
    let jobs = visit.last(&known, "The list of backup jobs").map_or(&[][..], Vec::as_slice);
    let backups = visit.source.backups(Some(volume), &status.movers, jobs).await;
    let open = status
        .movers
        .iter()
        .flat_map(|mover| &mover.repositories)
        .find(|repository| !repository.id.is_empty());
    let back_up = volume::action(
        visit,
        volume,
        "Back up",
        "back-up",
        &[("repository", open.map_or("", |open| &open.name))],
    );
    Section::new(
        "Backups",
        unfinished(jobs, Some(volume.id)).into_iter().chain(list(
            visit,
            &backups,
            Some(volume),
            &BTreeMap::new(),
        )),
    )
    .links(back_up)
}

/// `names` are those that the volumes have now.
fn list(
    visit: &Visit<'_>,
    known: &Known<Backups>,
    volume: Option<&Volume>,
    names: &BTreeMap<Series, &str>,
) -> Vec<Part> {
    if known.last().is_none() && known.trouble.is_none() {
        return vec![Part::empty("The repositories are being listed.")];
    }
    let Some(backups) = visit.last(known, "The list of backups") else { return vec![Part::unknown()] };
    let troubles = backups.troubles.iter().take(FEW_ROWS);
    let mut parts: Vec<Part> =
        troubles.map(|trouble| Part::Text(Prose::new(Mood::Watch, sentence(trouble)))).collect();
    let finds = visit.finds();
    let renamed = |backup: &Backup| names.get(&backup.series).copied().filter(|name| *name != backup.volume);
    let is_found = |backup: &&Backup| {
        let [then, now] =
            [&backup.volume, renamed(backup).unwrap_or_default()].map(|it| format!("{it}@{}", backup.name));
        finds(&[&then, &now, &backup.claim, &backup.repository])
    };
    let found: Vec<&Backup> = backups.all.iter().filter(is_found).collect();
    let (shown, pager) = match volume {
        Some(_) => visit.paged("volume", "backups", &found, FEW_ROWS),
        None => visit.paged("backups", "page", &found, ROWS_MAX),
    };
    parts.extend(
        (volume.is_none() && !backups.all.is_empty())
            .then(|| visit.search("backups", "Volume, claim, backup or repository")),
    );
    let row = |backup: &&Backup| {
        let name = format!("{}@{}", backup.volume, backup.name);
        let series = backup.series.to_string();
        let mut subject =
            vec![("backup", name.as_str()), ("repository", &backup.repository), ("series", &series)];
        subject.extend(backup.is_damaged.then_some(("caution", "damaged")));
        let restore = visit.action("Restore", "restore", &subject);
        let notes = [
            backup.is_damaged.then(|| "damaged".to_owned()),
            (!backup.claim.is_empty()).then(|| format!("claim {}", backup.claim)),
            renamed(backup).map(|name| format!("the volume is now called {name}")),
        ];
        let title = if backup.is_damaged { Cell::state((Mood::Bad, name)) } else { Cell::new(name) };
        vec![
            title.note(Vec::from_iter(notes.into_iter().flatten()).join(", ")),
            // Volumes with the same name can only be told apart by their series.
            Cell::new(&backup.repository).note(if volume.is_none() { &series } else { "" }),
            when(backup.created_unix_ms),
            Cell::new(Size(backup.data_bytes)),
            Cell::actions(restore),
        ]
    };
    let empty = match (backups.all.is_empty() && backups.troubles.is_empty(), volume) {
        (true, Some(_)) => "This volume has no backups.",
        (true, None) => "There are no backups yet. You can make one on the screen of a volume.",
        (false, _) => "No backup was found.",
    };
    let titles = ["Backup", "Repository", "Taken", "#Data", if visit.is_admin { "#Actions" } else { "" }];
    parts.push(Table::new(&titles, shown.iter().map(row)).or(empty));
    parts.extend(pager);
    parts
}

/// The backups that are being made, and those that have failed since the last one of their volume was begun.
pub(super) fn unfinished(all: &[BackupJobStatus], volume: Option<u64>) -> Option<Part> {
    let is_backup = |job: &BackupJob| {
        matches!(job.task.as_ref().and_then(|task| task.kind.as_ref()), Some(backup_task::Kind::BackUp(_)))
    };
    let all = all.iter().filter_map(|status| Some((status, status.job.as_ref()?)));
    let mut all: Vec<_> =
        all.filter(|(_, job)| is_backup(job) && volume.is_none_or(|id| id == job.volume_id)).collect();
    all.sort_by_key(|(_, job)| (job.volume_id, job.stage() == BackupJobStage::Pending, !job.id));
    all.dedup_by_key(|(_, job)| (job.volume_id, (job.stage() == BackupJobStage::Pending).then_some(job.id)));
    all.sort_by_key(|(_, job)| (job.trouble.is_empty(), job.id));
    let row = |(status, job): (&BackupJobStatus, &BackupJob)| {
        let state = match job.stage() {
            BackupJobStage::Failed => {
                Cell::state((Mood::Bad, format!("failed: {}", job.trouble))).note(&job.hint)
            }
            BackupJobStage::Pending if is_failing(job) => {
                Cell::state((Mood::Bad, format!("failing: {}", job.trouble)))
                    .note(format!("It {}.", status.detail))
            }
            BackupJobStage::Pending => {
                let mood = if job.trouble.is_empty() { Mood::Plain } else { Mood::Watch };
                Cell::state((mood, &status.detail))
                    .note(&job.trouble)
                    .meter((status.total_bytes > 0).then(|| percent(status.done_bytes, status.total_bytes)))
            }
            _ => return None,
        };
        Some(vec![Cell::new(&job.volume).to(to("volume", job.volume_id)), Cell::new(&job.repository), state])
    };
    Table::new(&["Backup of", "Repository", "State"], all.into_iter().filter_map(row).take(FEW_ROWS)).part()
}
