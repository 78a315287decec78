//! What is wrong with movers and their repositories, and which backups are under way or have failed. None of it
//! endangers a client.

use super::{Finding, Problem, Rank, Subject};
use crate::live::{MoverReport, Reach};
use crate::remark::Remark;
use crate::view::View;
use quoin_cluster::backups::{Job, JobStage, Task};
use std::collections::BTreeSet;

pub(super) fn find(view: &View<'_>) -> Vec<Problem> {
    // Standbys pin and unpin all the time, which takes a moment if a mover can do it.
    let is_brief = |job: &Job| {
        matches!(job.task, Task::Pin(_) | Task::Unpin(_))
            && view.live.online_movers().any(|(_, mover)| mover.has_open(job.repository_id))
    };
    let is_notable = |job: &&Job| job.failures > 0 || !(job.task.is_routine() || is_brief(job));
    let pending = view.state.backups().pending().filter(is_notable);
    let troubles = movers(view).into_iter().chain(failed(view)).chain(view.series_problems());
    troubles.chain(pending.map(|job| progress(view, job))).map(|remark| (Rank::Notable, remark)).collect()
}

pub(super) fn silent_movers(view: &View<'_>) -> Vec<Finding> {
    let shown = view.live.movers().values().filter(|mover| view.live.is_mover_shown(mover));
    let silent: BTreeSet<&str> =
        shown.filter(|mover| !view.live.is_mover_online(mover)).map(|mover| mover.name.as_str()).collect();
    let problem = |name: &str| (Rank::Notable, format!("mover {name} no longer reports").into());
    silent.into_iter().map(|name| Subject::Mover(name.to_owned()).has_while_absent(problem(name))).collect()
}

fn movers(view: &View<'_>) -> BTreeSet<Remark> {
    let mut found = BTreeSet::new();
    for mover in view.live.movers().values() {
        let name = &mover.name;
        if view.live.is_mover_online(mover) {
            found.extend(lingering_keys(mover));
            for (repository, reach) in &mover.repositories {
                if let Reach::Failed(why) = reach {
                    found.insert(format!("mover {name} cannot use repository {repository}: {why}").into());
                }
            }
        }
    }
    found
}

/// The key files that were removed from a mover's repositories, but still open them.
fn lingering_keys(mover: &MoverReport) -> Vec<Remark> {
    let mut found = Vec::new();
    for ((id, ..), sighting) in &mover.sightings {
        for key in &sighting.lingering_keys {
            let named = mover.repositories.iter().find(|(_, reach)| **reach == Reach::Open(*id));
            found.extend(named.map(|(repository, _)| {
                let text = format!(
                    "key {key} was removed from repository {repository}, but still opens it: give the new key to the \
                     movers of all sites, and repeat "
                );
                Remark::suggest(&text, "quoin backup key remove", "")
            }));
        }
    }
    found
}

/// The volumes whose last backup has failed.
fn failed(view: &View<'_>) -> Vec<Remark> {
    let mut seen = BTreeSet::new();
    let backups = view.state.backups().ended().rev().filter(|job| matches!(job.task, Task::BackUp { .. }));
    let last = backups.filter(|job| job.stage != JobStage::Cancelled && seen.insert(job.series()));
    // A backup to a repository that has taken over the name counts, too.
    let mut named = BTreeSet::new();
    let last = last.filter(|job| named.insert((job.volume_id, job.repository.clone())));
    last.filter(|job| {
        job.stage == JobStage::Failed
            && view.state.living(job.volume_id).is_ok_and(|volume| view.state.is_wanted(volume))
    })
    .map(|job| {
        let hint = if job.hint.is_empty() { String::new() } else { format!("; {}", job.hint) };
        Remark::from_stored_hint(&hint).prefixed(&format!("{} has failed: {}", job.title(), job.trouble))
    })
    .collect()
}

fn progress(view: &View<'_>, job: &Job) -> Remark {
    let status = view.backup_job(job);
    let Remark { mut text, command, advice } = view.activity(job).prefixed(&format!("{} ", job.title()));
    let percent = (u128::from(status.done_bytes) * 100).checked_div(u128::from(status.total_bytes));
    if let Some(percent) = percent.filter(|_| job.attempt.is_some()) {
        text += &format!(", {percent} % done");
    }
    if job.failures > 0 {
        text += &format!("; the last attempt has failed: {}", job.trouble);
    }
    Remark { text, advice, command }
}
