//! One attempt: what its order means, and what the managers are told about its end.

use crate::upkeep::{Upkeep, done};
use crate::{pins, read_back, standbys};
use futures_util::future::{Either, select};
use quoin_api::v1::{self, AttemptEnd, backup_task::Kind};
use quoin_backup::{
    Accepted, Damage, Description, Error, Group, JobId, Order, Outcome, Progress, Repository, Series, Volume,
};
use quoin_types::{ClusterId, SnapshotId, VolumeId, hex};
use std::pin::pin;

/// The tasks that this version can do.
pub(crate) const KINDS: [v1::BackupTaskKind; 16] = [
    v1::BackupTaskKind::BackUp,
    v1::BackupTaskKind::Delete,
    v1::BackupTaskKind::Prune,
    v1::BackupTaskKind::Expire,
    v1::BackupTaskKind::Collect,
    v1::BackupTaskKind::Check,
    v1::BackupTaskKind::DeleteSeries,
    v1::BackupTaskKind::Repair,
    v1::BackupTaskKind::Pin,
    v1::BackupTaskKind::WithoutPin,
    v1::BackupTaskKind::Unpin,
    v1::BackupTaskKind::Announce,
    v1::BackupTaskKind::Withdrawal,
    v1::BackupTaskKind::ReadBack,
    v1::BackupTaskKind::Mark,
    v1::BackupTaskKind::Search,
];

const HEAD_HINT: &str = "check that `url` has not changed; then restore that object from the bucket's versions, or run \
                         `quoin backup repair`";

/// An order that makes sense.
#[derive(Clone, Debug)]
pub struct Work {
    order: Order,
    task: Task,
}

#[derive(Clone, Debug)]
enum Task {
    Pin(Box<v1::PinTask>),
    Unpin(Box<v1::UnpinTask>),
    Announce(Box<v1::AnnounceTask>),
    BackUp(Box<BackUp>, Option<v1::Withdrawal>),
    Delete(String),
    Upkeep(Upkeep),
    ReadBack(v1::ReadBackTask),
    Search,
}

/// A snapshot of the order's volume, to be backed up.
#[derive(Clone, Debug)]
pub struct BackUp {
    /// The snapshot.
    pub snapshot: SnapshotId,
    /// Changes whenever the ids of snapshots may have been used again.
    pub history: String,
    /// What to record, apart from the data key.
    pub about: Description,
}

impl Work {
    /// Reads an order. `random` must be fresh, and from a secure source. `None` if it makes no sense.
    pub fn of(message: v1::BackupOrder, random: [u8; 16]) -> Option<Self> {
        let cluster = ClusterId::from_slice(&message.cluster_id)?;
        let mut accepted = match message.accepted {
            Some(head) => Some(Accepted(JobId { number: head.number, random: head.random.try_into().ok()? })),
            None => None,
        };
        let mut series = Series { cluster, volume: VolumeId(message.volume_id) };
        let task = match message.task?.kind? {
            Kind::Pin(task) => Task::Pin(Box::new(task)),
            Kind::Unpin(task) => Task::Unpin(Box::new(task)),
            Kind::Announce(task) => Task::Announce(Box::new(task)),
            Kind::BackUp(v1::BackUpTask { name, snapshot, origin, is_final, withdrawal }) => {
                let v1::BackupSubject { history, created_unix_ms, settings, labels } = message.subject?;
                let volume = Volume { name: message.volume, settings, labels, data_key: None };
                let policy = origin.as_ref().map(|origin| origin.policy.clone());
                let group = origin
                    .filter(|origin| origin.group != 0)
                    .map(|origin| Group { id: origin.group, volumes: origin.volumes });
                let about = Description { name, created_unix_ms, policy, group, is_final, volume };
                let (snapshot, history) = (SnapshotId(snapshot), hex::encode(&history));
                Task::BackUp(Box::new(BackUp { snapshot, history, about }), withdrawal)
            }
            Kind::Delete(task) => Task::Delete(task.name),
            Kind::Prune(task) => Task::Upkeep(Upkeep::prune(task)?),
            Kind::Expire(v1::ExpireTask { policy }) => Task::Upkeep(Upkeep::Expire { policy }),
            Kind::Collect(_) => Task::Upkeep(Upkeep::Collect),
            Kind::Check(v1::CheckTask { per_million }) => Task::Upkeep(Upkeep::Check { per_million }),
            Kind::DeleteSeries(v1::DeleteSeriesTask { other_cluster }) => {
                let is_own = other_cluster.is_empty();
                if !is_own {
                    (series.cluster, accepted) = (ClusterId::from_slice(&other_cluster)?, None);
                }
                Task::Upkeep(Upkeep::DeleteSeries { is_own })
            }
            Kind::Repair(_) => Task::Upkeep(Upkeep::Repair),
            Kind::ReadBack(task) => Task::ReadBack(task),
            Kind::Mark(damage) => Task::Upkeep(Upkeep::Mark(read_back::damage_in(damage)?)),
            Kind::Search(_) => Task::Search,
        };
        Some(Self { order: Order { series, job: JobId { number: message.number, random }, accepted }, task })
    }

    /// Makes the attempt. `back_up` finds a snapshot, and passes it to [`quoin_backup::back_up`] with `progress`.
    pub async fn run(
        self,
        repository: &Repository,
        progress: &Progress,
        back_up: impl AsyncFnOnce(Order, BackUp) -> Result<Outcome, Error>,
    ) -> v1::AttemptResult {
        let (order, mut damage) = (self.order, None);
        let attempt = self.attempt(repository, progress, async |order, what| {
            with_spot_check(repository, order, back_up(order, what), &mut damage).await
        });
        let mut result = attempt.await;
        if !result.head.is_empty() && (result.end() == AttemptEnd::Done || damage.is_some()) {
            result.findings = Some(read_back::after_head(repository, order, damage).await);
        }
        result
    }

    async fn attempt(
        self,
        repository: &Repository,
        progress: &Progress,
        back_up: impl AsyncFnOnce(Order, BackUp) -> Result<Outcome, Error>,
    ) -> v1::AttemptResult {
        let Self { order, task } = self;
        let ended = match task {
            Task::ReadBack(task) => return found(read_back::read_back(repository, order, &task).await),
            Task::Search => return found(read_back::search(repository, order).await),
            Task::Pin(task) => {
                return without_head(pins::pin(repository, *task, order.job.random).await.map(Some));
            }
            Task::Announce(task) => {
                let written = standbys::announce(repository, order.series.cluster, *task, order.job.random);
                return without_head(written.await.map(|()| None));
            }
            Task::Unpin(task) => return without_head(pins::unpin(repository, *task).await.map(|()| None)),
            Task::BackUp(what, withdrawal) => match withdrawal {
                Some(terms) => {
                    standbys::withdraw(repository, order.series, &terms, back_up(order, *what)).await
                }
                None => back_up(order, *what).await,
            }
            .map(|outcome| match outcome {
                Outcome::Complete(_) => AttemptEnd::Done,
                Outcome::Partial => AttemptEnd::Partial,
            }),
            Task::Upkeep(upkeep) => match upkeep.run(repository, order).await {
                Ok(result) => return result,
                Err(error) => Err(error),
            },
            // If the backup is not listed, an earlier attempt may have deleted it.
            Task::Delete(name) => {
                let edited =
                    quoin_backup::edit(repository, order, |draft| draft.retain(|one| one.about.name != name));
                edited.await.map(|_| AttemptEnd::Done)
            }
        };
        // B2: this makes room for the next attempt. The collection that would do so may be waiting behind this job.
        if let Some(accepted) = order.accepted.filter(|_| ended.as_ref().is_err_and(Error::is_full)) {
            // The job's own trouble matters more than whether this works.
            let _ = quoin_backup::collect(repository, order.series, accepted).await;
        }
        match ended {
            Ok(end) => v1::AttemptResult {
                end: end.into(),
                head: order.job.random.to_vec(),
                uploaded_bytes: progress.uploaded_bytes(),
                ..v1::AttemptResult::default()
            },
            Err(error) => result_of(&error),
        }
    }
}

/// B15: the backup does not wait for the check, which is given up if it takes longer.
async fn with_spot_check<T>(
    repository: &Repository,
    order: Order,
    backup: impl Future<Output = T>,
    damage: &mut Option<Damage>,
) -> T {
    match select(pin!(backup), pin!(quoin_backup::spot_check(repository, order))).await {
        Either::Left((ended, _)) => ended,
        Either::Right((found, backup)) => {
            *damage = found;
            backup.await
        }
    }
}

fn found(findings: Result<v1::SeriesFindings, Error>) -> v1::AttemptResult {
    findings.map_or_else(
        |error| result_of(&error),
        |findings| v1::AttemptResult { findings: Some(findings), ..done() },
    )
}

/// The result of an attempt that may be repeated.
pub fn failed(trouble: &str, hint: &str) -> v1::AttemptResult {
    let (end, trouble, hint) = (AttemptEnd::Failed.into(), trouble.to_owned(), hint.to_owned());
    v1::AttemptResult { end, trouble, hint, ..v1::AttemptResult::default() }
}

fn without_head(pinned: Result<Option<v1::PinnedBackup>, Error>) -> v1::AttemptResult {
    match pinned {
        Ok(pinned) => v1::AttemptResult { pinned, ..done() },
        Err(error) => result_of(&error),
    }
}

fn result_of(error: &Error) -> v1::AttemptResult {
    let hint = if error.is_about_head() { HEAD_HINT } else { error.hint().unwrap_or_default() };
    let result = failed(&error.to_string(), hint);
    match error {
        // B5
        Error::Superseded { by } => v1::AttemptResult { highest_number: by.number, ..result },
        // Time or another mover may help.
        Error::Bucket { .. }
        | Error::Source(_)
        | Error::NoRepository
        | Error::WrongKey
        | Error::Newer { .. } => result,
        Error::Missing { .. }
        | Error::Damaged { .. }
        | Error::Occupied(_)
        | Error::HeadLost { .. }
        | Error::LostBlocks(_)
        | Error::NotListed
        | Error::StrangePin { .. }
        | Error::Refused(_) => v1::AttemptResult { end: AttemptEnd::Refused.into(), ..result },
    }
}
