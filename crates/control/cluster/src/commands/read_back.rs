//! What the end of a job means for the reading of its series, and for what is known about damage (rule B15).

use super::backups::begin;
use super::series::record;
use crate::backups::{FAILURES_MAX, Job, JobStage, Series, Task};
use crate::read_back::{Pass, ReadBack};
use crate::series::Record;
use crate::{Feature, State, ancestors};
use quoin_api::v1;
use quoin_types::VolumeId;

fn known(state: &mut State, (repository, volume): Series) -> Option<&mut Record> {
    state.backups.records.get_mut(&(volume, repository))
}

pub(super) fn note_end(state: &mut State, job: &Job) {
    if !state.supports(Feature::ReadBack) {
        return;
    }
    if job.task == Task::Search && job.stage != JobStage::Failed {
        state.backups.searched.insert(job.repository_id);
    }
    let now = state.elapsed_ms;
    let Some(record) = known(state, job.series()) else { return };
    let (is_done, reading) = (job.stage == JobStage::Done, &mut record.read_back);
    record.dismissed.absence &= !is_done;
    match &job.task {
        Task::BackUp { .. } if reading.bytes > 0 => {
            reading.bytes = reading.bytes.saturating_add(job.uploaded_bytes);
        }
        Task::ReadBack(_) if !is_done => {
            reading.stopped_ms = Some(now);
            if job.stage == JobStage::Failed {
                let hint = if job.hint.is_empty() { String::new() } else { format!("; {}", job.hint) };
                reading.trouble = format!("{}{hint}", job.trouble);
            }
            // The healing backup must not wait for a pass that may never end.
            record.needs_backup |= record.damage.has_newest();
        }
        Task::Mark(damage) if is_done => record.damage.unmarked.retain(|one| !damage.backups.contains(one)),
        // No later pass would find this damage again, if reading back is turned off.
        Task::Mark(_) if job.failures >= FAILURES_MAX => {
            begin(state, job.series(), &job.repository, &job.volume, job.task.clone());
        }
        Task::DeleteSeries { other_cluster: None } if is_done => {
            (record.read_back, record.damage) = Default::default();
            stop_reading(state, job.series());
        }
        // Whoever has mended something wants to see that it has helped.
        Task::Repair if is_done && !(reading.trouble.is_empty() && record.damage.unmarked.is_empty()) => {
            record.damage.unmarked.clear();
            read_thoroughly(state, job.series());
        }
        _ => {}
    }
}

/// Takes what an attempt has learned, after its job has ended if it has.
pub(super) fn note_findings(state: &mut State, job: &Job, findings: &v1::SeriesFindings) {
    if job.task == Task::Search {
        return note_found(state, job, &findings.volumes);
    }
    let (now, is_gone) = (state.elapsed_ms, state.living(job.volume_id).is_err());
    let Some(record) = known(state, job.series()) else { return };
    let mut is_news = findings.marks.as_ref().is_some_and(|marks| note_marks(record, job, marks));
    if let Some(part) = &findings.part {
        note_part(&mut record.read_back, part, now);
        // A record that a search has made knows nothing else.
        if record.backed_up_unix_ms == 0 && !part.volume.is_empty() {
            record.backed_up_unix_ms = part.backed_up_unix_ms.max(1);
            if is_gone {
                record.volume.clone_from(&part.volume);
            }
        }
    }
    if let Some(damage) = &findings.damage {
        record.damage.unmarked.extend(&damage.backups);
        record.damage.cause.clone_from(&damage.cause);
        is_news = true;
        let Record { volume, repository, .. } = record.clone();
        let text =
            format!("the backups of {volume} in repository {repository} have damage: {}", damage.cause);
        state.record("series_damaged", &volume, text);
        begin(state, job.series(), &repository, &volume, Task::Mark(Box::new(damage.clone())));
    }
    let is_under_way = matches!(&job.task, Task::ReadBack(task) if task.is_thorough)
        || known(state, job.series()).is_some_and(|record| record.read_back.is_thorough());
    if is_news && !is_under_way {
        read_thoroughly(state, job.series());
    }
    // One backup heals all that the pass finds.
    if let Some(record) = known(state, job.series()).filter(|record| !record.read_back.is_thorough()) {
        record.needs_backup |= findings.marks.is_some() && record.damage.has_newest();
    }
}

/// Returns whether the job itself has marked a backup that was not known to be damaged.
fn note_marks(record: &mut Record, job: &Job, marks: &v1::SeriesMarks) -> bool {
    let damage = &mut record.damage;
    if damage.marks.as_ref().is_some_and(|later| later.head > marks.head) {
        return false;
    }
    let before = damage.backups();
    damage.marks = Some(marks.clone());
    let present = damage.backups();
    record.dismissed.backups.retain(|one| present.contains(one));
    let has_more = !present.is_subset(&before);
    if matches!(job.task, Task::Check { .. }) {
        // From here on, the marks say for how long that is a problem.
        record.check_trouble.clear();
        if has_more {
            damage.cause.clone_from(&job.trouble);
        }
    }
    if present.is_empty() {
        damage.cause.clear();
    }
    has_more && matches!(job.task, Task::Check { .. } | Task::BackUp { .. })
}

fn note_part(reading: &mut ReadBack, part: &v1::ReadBackPart, now: u64) {
    let mut pass = reading.pass.take().unwrap_or_else(|| Pass { begun_ms: now, ..Pass::default() });
    pass.after.clone_from(&part.last);
    pass.read_bytes = pass.read_bytes.saturating_add(part.read_bytes);
    pass.refused = pass.refused.saturating_add(part.refused);
    if pass.refusal.is_empty() {
        pass.refusal.clone_from(&part.refusal);
    }
    let (has_failed, is_last) = (reading.stopped_ms.take().is_some(), part.last.is_empty());
    // The refusals of the last pass stand until this one has tried the same objects.
    if pass.refused > 0 || has_failed || is_last {
        reading.trouble = match pass.refused {
            0 => String::new(),
            1 => pass.refusal.clone(),
            all => format!("{}, and {} more objects are refused", pass.refusal, all - 1),
        };
    }
    reading.bytes = part.total_bytes.max(1);
    if is_last {
        (reading.since_ms, reading.is_read) = (pass.begun_ms, true);
    } else {
        reading.pass = Some(pass);
    }
}

/// Begins the pass again, ahead of all other series.
fn read_thoroughly(state: &mut State, series: Series) {
    stop_reading(state, series);
    let begun_ms = state.elapsed_ms;
    if let Some(record) = known(state, series) {
        record.read_back.pass = Some(Pass { begun_ms, is_thorough: true, ..Pass::default() });
        record.read_back.stopped_ms = None;
    }
}

/// Drops the part that is being read, whose result would be outdated.
pub(super) fn stop_reading(state: &mut State, series: Series) {
    let is_own = |job: &&Job| job.series() == series && matches!(job.task, Task::ReadBack(_));
    for id in Vec::from_iter(state.backups.pending().filter(is_own).map(|job| job.id)) {
        state.backups.end(id, JobStage::Cancelled);
    }
}

/// Gives each series a record, and so its reading and its upkeep.
fn note_found(state: &mut State, job: &Job, volumes: &[u64]) {
    let (Some(cluster), begun_ms) = (state.cluster_id(), state.elapsed_ms) else { return };
    for volume in volumes.iter().copied().filter(|volume| *volume != 0).map(VolumeId) {
        if known(state, (job.repository_id, volume)).is_none() {
            let name = state.living(volume).map(|volume| volume.former_name().to_owned());
            let name = name.unwrap_or_else(|_| ancestors::series_name(cluster, volume));
            let record = record(state, (job.repository_id, volume), &job.repository, &name);
            record.read_back.pass = Some(Pass { begun_ms, ..Pass::default() });
        }
    }
}
