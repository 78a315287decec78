//! The jobs that movers do in repositories of backups, and the heads that were accepted (rules B1, B5).
//!
//! The repository is the only record of which backups exist. Nothing here is needed to find them, or is in the catalogs.

use crate::codec::{Codec, CodecError, codec};
use crate::policy::Keep;
use crate::recovery::JUMP;
use crate::restores::{PinTask, UnclaimedPin, UnpinTask};
use crate::series::{Origin, Record};
use crate::standbys::{AnnounceTask, Withdrawal};
use crate::state::State;
use quoin_api::v1;
use quoin_types::{ClusterId, InstanceId, SnapshotId, VolumeId};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The most jobs that may be pending.
pub const JOBS_MAX: usize = 4096;
/// A job fails when so many attempts in a row have.
pub const FAILURES_MAX: u32 = 8;
/// How many jobs are remembered after their end, for those who wait for them.
const ENDED_MAX: usize = 512;
/// Numbers never jump beyond this, so that a stray object in a repository cannot use them up.
const JUMP_TO_MAX: u64 = 1 << 62;

/// Identifies a repository under any name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub struct RepositoryId(pub [u8; 16]);

/// The backups of one volume in one repository.
pub type Series = (RepositoryId, VolumeId);

/// What a job does.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Task {
    /// It pins a backup.
    Pin(Box<PinTask>),
    /// It removes a pin.
    Unpin(Box<UnpinTask>),
    /// It writes the notice that a standby was promoted.
    Announce(Box<AnnounceTask>),
    /// It backs up a snapshot.
    BackUp {
        /// The backup's name.
        name: String,
        /// The snapshot, which is needed until the job ends.
        snapshot: SnapshotId,
        /// The policy that makes it.
        origin: Option<Origin>,
        /// Whether the volume admits no more clients.
        is_final: bool,
        /// Set if it undoes a demotion. Since format 8.
        withdrawal: Option<Withdrawal>,
    },
    /// It writes a head without a backup.
    Delete {
        /// The backup's name.
        name: String,
    },
    /// It writes a head without the oldest few backups that a policy no longer keeps.
    Prune {
        /// The policy's name.
        policy: String,
        /// Its rules.
        keep: Keep,
    },
    /// It writes a head without any of a policy's backups, because their volume was deleted long enough ago. If the series
    /// has a pin, it leaves them, and says so as the job's trouble. Since format 7.
    Expire {
        /// The policy's name.
        policy: String,
    },
    /// It deletes the objects that neither the accepted head nor a pin needs (B2, B3).
    Collect,
    /// It verifies the newest backup, and the objects of all. Damage is noted in a head, and becomes the job's trouble.
    Check {
        /// How many extents of a million it reads.
        per_million: u32,
    },
    /// It writes a head without any backups.
    DeleteSeries {
        /// The dead cluster whose series it is. The job's volume is then not this cluster's, and no head is accepted.
        other_cluster: Option<ClusterId>,
    },
    /// It replaces a head that is lost or damaged, or verifies the backups that are marked as damaged.
    Repair,
    /// It reads the next part of the series' objects (B15). Since format 9, like the rest.
    ReadBack(v1::ReadBackTask),
    /// It writes a head that notes damage.
    Mark(Box<v1::BackupDamage>),
    /// It finds this cluster's series in the repository.
    Search,
}

/// The kinds of jobs that never wait for each other.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Lane {
    /// Those that may write a head. A series has one at a time (B1).
    Heads,
    /// Those about pins and notices.
    Pins,
    /// Those that only read.
    Reading,
}

impl Task {
    /// Its lane.
    pub fn lane(&self) -> Lane {
        match self {
            Self::ReadBack(_) | Self::Search => Lane::Reading,
            _ if self.is_about_pin() => Lane::Pins,
            _ => Lane::Heads,
        }
    }

    /// Whether only the managers and movers of format 9 know it.
    pub fn is_about_read_back(&self) -> bool {
        matches!(self, Self::ReadBack(_) | Self::Mark(_) | Self::Search)
    }

    /// Whether it only writes or removes a pin or a notice. That leaves the heads alone, so it waits for no other job.
    pub fn is_about_pin(&self) -> bool {
        matches!(self, Self::Pin(_) | Self::Unpin(_) | Self::Announce(_))
    }

    /// Whether it is a backup that undoes a demotion.
    pub fn is_withdrawal(&self) -> bool {
        matches!(self, Self::BackUp { withdrawal: Some(_), .. })
    }

    /// The snapshot that it needs.
    pub fn snapshot(&self) -> Option<SnapshotId> {
        match self {
            Self::Pin(_) | Self::Unpin(_) => None,
            Self::BackUp { snapshot, .. } => Some(*snapshot),
            _ => None,
        }
    }

    /// Whether the managers begin it by themselves, so often that only its troubles are news.
    pub fn is_routine(&self) -> bool {
        matches!(self, Self::Prune { .. } | Self::Expire { .. } | Self::Collect | Self::Check { .. })
            || self.is_about_read_back()
    }
}

/// How far a job has come.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum JobStage {
    /// It runs, or waits for its turn.
    Pending,
    /// Its last head was accepted.
    Done,
    /// It was given up. A head that it has written is not accepted, but may be listed and built upon.
    Failed,
    /// Likewise, because somebody asked for that.
    Cancelled,
}

/// One try of one process to do a job.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Attempt {
    /// B1: higher than that of every attempt before it.
    pub number: u64,
    /// The mover's name.
    pub mover: String,
    /// Its process.
    pub instance: InstanceId,
}

/// The name of a head.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Head {
    /// That of the attempt which wrote it.
    pub number: u64,
    /// What its mover has added.
    pub random: [u8; 16],
}

/// Something to do to a series.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Job {
    /// Rises with every job. Those of one series run in this order.
    pub id: u64,
    /// The repository.
    pub repository_id: RepositoryId,
    /// Its name when the job began.
    pub repository: String,
    /// The volume, which may be gone.
    pub volume_id: VolumeId,
    /// Its name when the job began.
    pub volume: String,
    /// What it does.
    pub task: Task,
    /// How far it has come.
    pub stage: JobStage,
    /// The current attempt. Only one job of a series has one (B1).
    pub attempt: Option<Attempt>,
    /// How many attempts in a row have failed.
    pub failures: u32,
    /// Why the last of them did, or the job.
    pub trouble: String,
    /// What to do about that.
    pub hint: String,
    /// What the attempts whose heads were accepted have uploaded.
    pub uploaded_bytes: u64,
}

impl Job {
    /// Its series.
    pub fn series(&self) -> Series {
        (self.repository_id, self.volume_id)
    }

    /// What it does, as the subject of a sentence.
    pub fn title(&self) -> String {
        let Self { volume, repository, .. } = self;
        let all = || format!("the backups of {volume} in repository {repository}");
        match &self.task {
            Task::Pin(task) => format!("the pinning of {} in repository {repository}", task.backup),
            Task::Announce(task) => {
                format!("the notice of the promotion of {} in repository {repository}", task.volume)
            }
            Task::Unpin(task) => format!("the unpinning of {} in repository {repository}", task.backup),
            Task::BackUp { name, .. } => format!("backup {volume}@{name} to repository {repository}"),
            Task::Delete { name } => {
                format!("the deletion of backup {volume}@{name} from repository {repository}")
            }
            Task::Prune { policy, .. } => format!("the pruning of {} for policy {policy}", all()),
            Task::Expire { policy } => format!("the expiry of {} for policy {policy}", all()),
            Task::Collect => format!("the collection of unused data in {}", all()),
            Task::Check { .. } => format!("the check of {}", all()),
            Task::DeleteSeries { .. } => format!("the deletion of {}", all()),
            Task::Repair => format!("the repair of {}", all()),
            Task::ReadBack(_) => format!("the reading of {}", all()),
            Task::Mark(_) => format!("the marking of damage in {}", all()),
            Task::Search => format!("the search for this cluster's backups in repository {repository}"),
        }
    }
}

/// All that the managers know about backups.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Backups {
    pub(crate) last_job: u64,
    pub(crate) last_number: u64,
    pending: BTreeMap<u64, Job>,
    /// In the order of their ends.
    ended: VecDeque<Job>,
    pub(crate) accepted: BTreeMap<Series, Head>,
    /// By volume first, because a policy only knows the name of its repository.
    pub(crate) records: BTreeMap<(VolumeId, RepositoryId), Record>,
    /// By their jobs.
    pub(crate) unclaimed: BTreeMap<u64, UnclaimedPin>,
    /// The repositories whose series have all had records again since the last recovery.
    pub(crate) searched: BTreeSet<RepositoryId>,
    /// The snapshots of the pending jobs, each with its job. Derived, and not stored.
    needs: BTreeSet<(SnapshotId, u64)>,
}

impl Backups {
    /// The jobs that have not ended, oldest first.
    pub fn pending(&self) -> impl ExactSizeIterator<Item = &Job> {
        self.pending.values()
    }

    /// The jobs that have ended lately, in that order.
    pub fn ended(&self) -> impl DoubleEndedIterator<Item = &Job> {
        self.ended.iter()
    }

    /// A job that is pending, or has ended lately.
    pub fn job(&self, id: u64) -> Option<&Job> {
        self.pending.get(&id).or_else(|| self.ended.iter().rfind(|job| job.id == id))
    }

    /// The last head of a series that was accepted.
    pub fn accepted(&self, series: Series) -> Option<Head> {
        self.accepted.get(&series).copied()
    }

    /// The pins that wait for their restores.
    pub fn unclaimed(&self) -> impl Iterator<Item = &UnclaimedPin> {
        self.unclaimed.values()
    }

    pub(crate) fn needs(&self, snapshot: SnapshotId) -> bool {
        self.needs.range((snapshot, 0)..=(snapshot, u64::MAX)).next().is_some()
    }

    pub(crate) fn pending_job(&self, id: u64) -> Option<&Job> {
        self.pending.get(&id)
    }

    pub(crate) fn pending_mut(&mut self, id: u64) -> Option<&mut Job> {
        self.pending.get_mut(&id)
    }

    pub(crate) fn insert(&mut self, job: Job) {
        self.needs.extend(job.task.snapshot().map(|snapshot| (snapshot, job.id)));
        self.pending.insert(job.id, job);
    }

    /// Gives the jobs that wait for a snapshot the one that is taken in its place.
    pub(crate) fn replace_snapshot(&mut self, former: SnapshotId, new: SnapshotId) {
        let jobs: Vec<u64> =
            self.needs.range((former, 0)..=(former, u64::MAX)).map(|(_, job)| *job).collect();
        for id in jobs {
            if let Some(Job { task: Task::BackUp { snapshot, .. }, .. }) = self.pending.get_mut(&id) {
                *snapshot = new;
                self.needs.remove(&(former, id));
                self.needs.insert((new, id));
            }
        }
    }

    /// Ends a pending job, and returns it.
    pub(crate) fn end(&mut self, id: u64, stage: JobStage) -> Option<Job> {
        let job = Job { stage, attempt: None, ..self.pending.remove(&id)? };
        if let Some(snapshot) = job.task.snapshot() {
            self.needs.remove(&(snapshot, id));
        }
        // Nobody waits for these, and they would crowd out the others.
        if job.task.lane() == Lane::Reading && stage == JobStage::Done {
            return Some(job);
        }
        if self.ended.len() >= ENDED_MAX {
            self.ended.pop_front();
        }
        self.ended.push_back(job.clone());
        Some(job)
    }

    /// B5: continues far above a number that somebody else may have given out.
    pub(crate) fn jump_above(&mut self, number: u64) {
        if number < JUMP_TO_MAX {
            self.last_number = self.last_number.max(number + JUMP);
        }
    }

    /// B5: the lost managers may have given out any number, and a rebuilt state knows none. The clock usually leads
    /// above them all. If it is wrong, the first attempt finds a higher head, and reports that.
    pub(crate) fn recover(&mut self, unix_ms: u64, elapsed_ms: u64) {
        self.jump_above(self.last_number);
        self.jump_above(unix_ms.saturating_mul(1000));
        self.last_job += JUMP;
        self.searched.clear();
        for job in self.pending.values_mut() {
            job.attempt = None;
            // B8: they may have demoted its volume again, so this backup must not reopen it.
            if let Task::BackUp { withdrawal, .. } = &mut job.task {
                *withdrawal = None;
            }
        }
        // The lost managers may have been told to keep these backups for longer.
        for deletion in self.records.values_mut().filter_map(|record| record.deletion.as_mut()) {
            (deletion.counted_ms, deletion.since_ms) = (0, elapsed_ms);
        }
    }
}

impl State {
    /// The jobs in repositories of backups.
    pub fn backups(&self) -> &Backups {
        &self.backups
    }
}

codec!(Attempt <=> v1::BackupAttempt { number, mover, instance });
codec!(Head <=> v1::BackupHead { number, random });
codec!(Job <=> v1::BackupJob {
    id, repository_id, repository, volume_id, volume, task, stage, attempt, failures, trouble, hint, uploaded_bytes
});

impl Codec<Option<v1::BackupTask>> for Task {
    fn to_message(&self) -> Option<v1::BackupTask> {
        use v1::backup_task::Kind;
        let kind = match self.clone() {
            Self::Pin(task) => Kind::Pin(task.to_message()),
            Self::Unpin(task) => Kind::Unpin(task.to_message()),
            Self::Announce(task) => Kind::Announce(task.to_message()),
            Self::BackUp { name, snapshot, origin, is_final, withdrawal } => Kind::BackUp(v1::BackUpTask {
                name,
                snapshot: snapshot.0,
                origin: origin.to_message(),
                is_final,
                withdrawal: withdrawal.to_message(),
            }),
            Self::Delete { name } => Kind::Delete(v1::DeleteBackupTask { name }),
            Self::Prune { policy, keep } => Kind::Prune(v1::PruneTask { policy, keep: keep.to_message() }),
            Self::Expire { policy } => Kind::Expire(v1::ExpireTask { policy }),
            Self::Collect => Kind::Collect(v1::CollectTask {}),
            Self::Check { per_million } => Kind::Check(v1::CheckTask { per_million }),
            Self::DeleteSeries { other_cluster } => {
                Kind::DeleteSeries(v1::DeleteSeriesTask { other_cluster: other_cluster.to_message() })
            }
            Self::Repair => Kind::Repair(v1::RepairTask {}),
            Self::ReadBack(task) => Kind::ReadBack(task),
            Self::Mark(damage) => Kind::Mark(*damage),
            Self::Search => Kind::Search(v1::SearchTask {}),
        };
        Some(v1::BackupTask { kind: Some(kind) })
    }

    fn from_message(message: Option<v1::BackupTask>) -> Result<Self, CodecError> {
        use v1::backup_task::Kind;
        Ok(match message.and_then(|task| task.kind).ok_or(CodecError::Unknown("task of a backup job"))? {
            Kind::Pin(task) => Self::Pin(Box::new(Codec::from_message(task)?)),
            Kind::Announce(task) => Self::Announce(Box::new(Codec::from_message(task)?)),
            Kind::Unpin(task) => Self::Unpin(Box::new(Codec::from_message(task)?)),
            Kind::BackUp(task) => Self::BackUp {
                name: task.name,
                snapshot: SnapshotId(task.snapshot),
                origin: Codec::from_message(task.origin)?,
                is_final: task.is_final,
                withdrawal: Codec::from_message(task.withdrawal)?,
            },
            Kind::Delete(task) => Self::Delete { name: task.name },
            Kind::Prune(task) => Self::Prune { policy: task.policy, keep: Codec::from_message(task.keep)? },
            Kind::Expire(task) => Self::Expire { policy: task.policy },
            Kind::Collect(_) => Self::Collect,
            Kind::Check(task) => Self::Check { per_million: task.per_million },
            Kind::DeleteSeries(task) => {
                Self::DeleteSeries { other_cluster: Codec::from_message(task.other_cluster)? }
            }
            Kind::Repair(_) => Self::Repair,
            Kind::ReadBack(task) => Self::ReadBack(task),
            Kind::Mark(damage) => Self::Mark(Box::new(damage)),
            Kind::Search(_) => Self::Search,
        })
    }
}

/// Absent until it is used, so that the state of an older format stays as it was.
impl Codec<Option<v1::StateBackups>> for Backups {
    fn to_message(&self) -> Option<v1::StateBackups> {
        let accepted = self.accepted.iter().map(|((repository, volume), head)| v1::StateAcceptedHead {
            repository_id: repository.to_message(),
            volume_id: volume.0,
            head: Some(head.to_message()),
        });
        (*self != Self::default()).then(|| v1::StateBackups {
            last_job: self.last_job,
            last_number: self.last_number,
            jobs: self.pending().chain(self.ended()).map(Codec::to_message).collect(),
            accepted: accepted.collect(),
            records: self.records.values().map(Codec::to_message).collect(),
            unclaimed: self.unclaimed().map(Codec::to_message).collect(),
            searched: self.searched.iter().map(Codec::to_message).collect(),
        })
    }

    fn from_message(message: Option<v1::StateBackups>) -> Result<Self, CodecError> {
        let v1::StateBackups { last_job, last_number, jobs, accepted, records, unclaimed, searched } =
            message.unwrap_or_default();
        let searched = searched.into_iter().map(RepositoryId::from_message).collect::<Result<_, _>>()?;
        let mut backups = Self { last_job, last_number, searched, ..Self::default() };
        for job in jobs {
            match Job::from_message(job)? {
                job if job.stage == JobStage::Pending => backups.insert(job),
                job => backups.ended.push_back(job),
            }
        }
        for stored in unclaimed {
            backups.unclaimed.insert(stored.job, UnclaimedPin::from_message(stored)?);
        }
        for stored in accepted {
            let series = (RepositoryId::from_message(stored.repository_id)?, VolumeId(stored.volume_id));
            let head = Head::from_message(stored.head.ok_or(CodecError::Field("an accepted head"))?)?;
            backups.accepted.insert(series, head);
        }
        for stored in records {
            let record = Record::from_message(stored)?;
            backups.records.insert((record.volume_id, record.repository_id), record);
        }
        Ok(backups)
    }
}
