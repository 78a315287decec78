//! Combines the jobs in repositories of backups with what movers report: orders for movers, and progress for people.

use super::{View, cluster_id};
use crate::live::{MoverReport, Reach};
use crate::refused::Refused;
use crate::remark::Remark;
use quoin_api::v1;
use quoin_cluster::backups::{Job, JobStage, RepositoryId};
use quoin_cluster::codec::Codec;
use quoin_cluster::standbys::EVERY_SECONDS_KEY;
use quoin_cluster::{Snapshot, SnapshotState, State, Volume};
use quoin_types::InstanceId;
use quoin_types::units::duration::human;
use std::collections::{BTreeMap, BTreeSet};

/// The snapshot of a job, unless it has none or that is lost.
pub(crate) fn subject<'a>(state: &'a State, job: &Job) -> Option<(&'a Volume, &'a Snapshot)> {
    let volume = state.volumes().get(&job.volume_id)?;
    let snapshot = volume.snapshot(job.task.snapshot()?)?;
    state.is_complete(snapshot).then_some((volume, snapshot))
}

/// Whether a job's snapshot is still being taken.
pub(crate) fn awaits_snapshot(state: &State, job: &Job) -> bool {
    subject(state, job).is_some_and(|(_, snapshot)| snapshot.state != SnapshotState::Ready)
}

/// All the attempts that a mover is to make.
pub(crate) fn orders(state: &State, mover: InstanceId) -> Vec<v1::BackupOrder> {
    let order = |job: &Job| {
        let attempt = job.attempt.as_ref().filter(|attempt| attempt.instance == mover)?;
        Some(v1::BackupOrder {
            number: attempt.number,
            repository_id: job.repository_id.0.to_vec(),
            cluster_id: cluster_id(state),
            volume_id: job.volume_id.0,
            volume: job.volume.clone(),
            accepted: state.backups().accepted(job.series()).map(|head| head.to_message()),
            task: job.task.to_message(),
            subject: subject(state, job).map(|(volume, snapshot)| describe(state, job, volume, snapshot)),
        })
    };
    state.backups().pending().filter_map(order).collect()
}

fn describe(state: &State, job: &Job, volume: &Volume, snapshot: &Snapshot) -> v1::BackupSubject {
    let own = &volume.settings;
    let policies = state.policies().values().filter(|policy| {
        policy.repository.as_ref() == Some(&job.repository) && policy.applies_to(&volume.name, &own.labels)
    });
    // That is how a standby knows when it is late.
    let every = policies.map(|policy| policy.every_seconds).min();
    let mut settings = crate::recorded::record(own);
    settings.extend(every.map(|seconds| (EVERY_SECONDS_KEY.to_owned(), seconds.to_string())));
    // B10: a standby has not taken over yet, and an earlier snapshot has none of that data.
    let is_continued =
        |one: &&v1::Ancestor| volume.standby.is_none() && one.until_unix_ms <= snapshot.created_unix_ms;
    settings.extend(volume.ancestors.iter().filter(is_continued).map(v1::Ancestor::to_setting));
    v1::BackupSubject {
        history: state.history().map(|history| history.0.to_vec()).unwrap_or_default(),
        created_unix_ms: snapshot.created_unix_ms,
        settings,
        labels: own.labels.clone(),
    }
}

impl View<'_> {
    pub(crate) fn backup_job(&self, job: &Job) -> v1::BackupJobStatus {
        let done_bytes = job.attempt.as_ref().and_then(|attempt| {
            self.live.movers().get(&attempt.instance)?.done_bytes.get(&attempt.number).copied()
        });
        v1::BackupJobStatus {
            job: Some(job.to_message()),
            detail: self.activity(job).text,
            done_bytes: done_bytes.unwrap_or(0),
            total_bytes: subject(self.state, job).map_or(0, |(_, snapshot)| snapshot.size_bytes),
        }
    }

    /// What a job does now, in words that follow its title.
    pub(crate) fn activity(&self, job: &Job) -> Remark {
        match &job.attempt {
            _ if job.stage != JobStage::Pending => Remark::default(),
            Some(attempt) => {
                let mover = self.live.movers().get(&attempt.instance);
                match mover.and_then(|mover| mover.stalled.get(&attempt.number)) {
                    Some(time) => {
                        format!("has made no progress on mover {} for {}", attempt.mover, human(*time)).into()
                    }
                    None if job.failures > 0 => {
                        format!("is being tried again on mover {}", attempt.mover).into()
                    }
                    None => format!("runs on mover {}", attempt.mover).into(),
                }
            }
            None if awaits_snapshot(self.state, job) => "waits for its snapshot".into(),
            None if !self.live.online_movers().any(|(_, mover)| mover.can_do(job)) => {
                if self.is_replaced(&job.repository, job.repository_id) {
                    let id = job.id;
                    Remark::suggest(
                        "waits for an earlier repository of that name; ",
                        &format!("quoin backup cancel {id}"),
                        " gives it up",
                    )
                } else {
                    "waits for a mover that can reach the repository".into()
                }
            }
            None if job.failures > 0 => "waits to be tried again".into(),
            None => "waits for its turn".into(),
        }
    }

    /// What the movers that are online say about the repositories with this name, or about all if it is empty.
    fn reaches<'a>(
        &'a self,
        name: &'a str,
    ) -> impl Iterator<Item = (&'a MoverReport, &'a String, &'a Reach)> {
        let all = self
            .live
            .online_movers()
            .flat_map(|(_, mover)| mover.repositories.iter().map(move |(own, reach)| (mover, own, reach)));
        all.filter(move |(_, own, _)| name.is_empty() || own.as_str() == name)
    }

    /// Whether no mover has this repository any more, and its name now stands for another one.
    pub(crate) fn is_replaced(&self, name: &str, id: RepositoryId) -> bool {
        let movers = || self.live.online_movers().map(|(_, mover)| mover);
        !movers().any(|mover| mover.has_open(id))
            && movers().any(|mover| matches!(mover.repositories.get(name), Some(Reach::Open(_))))
    }

    /// Whether [`View::repository`] may soon know more.
    pub(crate) fn is_opening(&self, name: &str) -> bool {
        self.live.is_leader_new() || self.reaches(name).any(|(.., reach)| *reach == Reach::Opening)
    }

    /// The repository with this name, or the only one if that is empty.
    pub(crate) fn repository(&self, name: &str) -> Result<(RepositoryId, v1::FindRepositoryReply), Refused> {
        let known: BTreeSet<&str> = self.reaches("").map(|(_, own, _)| own.as_str()).collect();
        let listed = Vec::from_iter(known.iter().copied()).join(", ");
        let name = match known.first() {
            None => {
                let hint = "start `quoin mover` with the repository's settings";
                return Err(Refused::precondition("no_mover", "no mover is online", hint));
            }
            Some(only) if name.is_empty() && known.len() == 1 => *only,
            Some(_) if name.is_empty() => {
                let (message, hint) =
                    ("the movers have several repositories", format!("choose one: {listed}"));
                return Err(Refused::precondition("repository_ambiguous", message, &hint));
            }
            Some(_) if known.contains(name) => name,
            Some(_) => {
                let message = format!("no mover that is online has a repository `{}`", name.escape_debug());
                return Err(Refused::not_found(
                    "repository_unknown",
                    message,
                    &format!("they have {listed}"),
                ));
            }
        };
        let mut open = BTreeMap::<RepositoryId, Vec<String>>::new();
        let mut trouble = "it is still being opened";
        let mut reaches = Vec::from_iter(self.reaches(name));
        // Callers try them in this order, and lose seconds on one that hangs.
        reaches.sort_by_key(|(mover, ..)| self.live.is_mover_overdue(mover));
        for (mover, _, reach) in reaches {
            match reach {
                Reach::Open(id) => open.entry(*id).or_default().push(mover.address.clone()),
                Reach::Failed(why) => trouble = why.as_str(),
                Reach::Opening => {}
            }
        }
        let Some((id, addresses)) = open.pop_first() else {
            let hint = "`quoin backup init --config FILE` tries a mover's settings, and creates a repository";
            let message = format!("no mover can use repository {name}: {trouble}");
            return Err(Refused::precondition("repository_unusable", message, hint));
        };
        if !open.is_empty() {
            let message = format!("the movers have different repositories under the name {name}");
            return Err(Refused::precondition("repository_ambiguous", message, "give them the same `url`"));
        }
        Ok((id, v1::FindRepositoryReply { name: name.to_owned(), id: id.0.to_vec(), addresses }))
    }
}
