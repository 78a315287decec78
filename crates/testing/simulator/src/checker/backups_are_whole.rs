//! B1–B5: a backup that was reported as complete stays listed until somebody deletes it, and a deleted one never returns.
//! Whatever is listed or pinned can be read, and equals its snapshot. `snapshot_is_a_cut.rs` checks that snapshot.
//!
//! A backup is read whole when it is first seen. Objects never change, so after that it is enough that those exist which
//! were read. The checker has its own way to the bucket, without faults.

use super::{restores_are_pinned, standbys_follow};
use crate::world::{World, is_head, key_file, series_of, unwrap_key};
use quoin_backup::{
    Backup, Bucket, BucketCall, Calls, Content, Error, Head, JobId, Key, MemoryBucket, PinId, Repository,
    Sample, Scan, Series, Task,
};
use quoin_cluster::backups::{JobStage, Task as JobTask};
use quoin_types::{SnapshotId, mark};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// A backup that was found to be right.
struct Verified {
    backup: Backup,
    /// As they are stored, which may be encrypted.
    bytes: Vec<u8>,
    needs: BTreeSet<String>,
}

/// Decrypts a backup. A restore has only the key that this carries.
fn plain(backup: &Backup, bytes: &[u8]) -> Vec<u8> {
    let mut plain = bytes.to_vec();
    if let Some(key) = backup.about.volume.data_key.as_ref().and_then(|key| key.parse()) {
        unwrap_key(&key).cipher().decrypt(0, bytes, &mut plain);
    }
    plain
}

/// What is known about one series.
#[derive(Default)]
struct Known {
    /// The name of the highest head, and its content.
    head: (String, Head),
    verified: BTreeMap<JobId, Verified>,
    /// The snapshot of each backup that was reported as complete.
    promised: BTreeMap<String, SnapshotId>,
    /// The backups that the operator has wanted to delete, and those whose deletion was reported.
    given_up: BTreeSet<String>,
    deleted: BTreeSet<JobId>,
    /// Whether the operator has wanted to delete all of them.
    is_given_up: bool,
    newest_of_policy: Option<String>,
    pins: BTreeMap<PinId, Backup>,
}

/// What the observer knows about the repository.
#[derive(Default)]
pub(crate) struct Backups {
    series: BTreeMap<Series, Known>,
    access: Option<(Repository, Calls<BucketCall>)>,
    /// The jobs whose ends were seen, the current attempts, and the highest number so far.
    ended: BTreeSet<u64>,
    attempts: BTreeSet<u64>,
    last_number: u64,
    /// Whether objects have been damaged on purpose. From then on, `damage_is_named.rs` checks the backups.
    pub(super) is_spoiled: bool,
}

impl Backups {
    fn of(&mut self, series: Series) -> &mut Known {
        self.series.entry(series).or_default()
    }

    pub(crate) fn listed(&mut self, series: Series) -> &[Backup] {
        &self.of(series).head.1.backups
    }

    /// The objects that the listed backups of a series need.
    pub(super) fn needs(&mut self, series: Series) -> BTreeSet<String> {
        let Known { head: (_, head), verified, .. } = self.of(series);
        head.backups.iter().flat_map(|backup| verified[&backup.id].needs.iter().cloned()).collect()
    }

    pub(crate) fn ever_listed(&mut self, series: Series) -> Vec<Backup> {
        self.of(series).verified.values().map(|verified| verified.backup.clone()).collect()
    }

    /// What a backup reads as, if it has ever been listed.
    pub(super) fn plain(&mut self, series: Series, id: JobId) -> Option<Vec<u8>> {
        self.of(series).verified.get(&id).map(|one| plain(&one.backup, &one.bytes))
    }

    pub(crate) fn given_up(&mut self, series: Series, name: &str) {
        self.of(series).given_up.insert(name.to_owned());
    }

    pub(super) fn is_given_up(&mut self, series: Series, name: &str) -> bool {
        self.of(series).given_up.contains(name)
    }

    pub(crate) fn all_given_up(&mut self, series: Series) {
        self.of(series).is_given_up = true;
    }

    pub(crate) fn pinned(&mut self, series: Series, id: PinId, backup: Backup) {
        self.of(series).pins.insert(id, backup);
    }

    pub(crate) fn unpinned(&mut self, series: Series, id: PinId) {
        self.of(series).pins.remove(&id);
    }

    /// The managers are rebuilt. Only if they know the time do their numbers continue to rise.
    pub(crate) fn forget_jobs(&mut self, has_clock: bool) {
        self.ended.clear();
        self.attempts.clear();
        if !has_clock {
            self.last_number = 0;
        }
    }

    /// Somebody has read a part of a pinned backup.
    pub(crate) fn was_read(
        &mut self,
        series: Series,
        id: JobId,
        range: Range<u64>,
        data: &[u8],
    ) -> Result<(), String> {
        let known = self.of(series);
        if known.head.1.backup(id).is_none() {
            mark!("backups.deleted_but_pinned_is_read");
        }
        let is_same = known.verified[&id].bytes[range.start as usize..range.end as usize] == *data;
        is_same.then_some(()).ok_or_else(|| format!("the backup {id} differs from its snapshot in {range:?}"))
    }
}

/// Runs an operation without faults. Also returns the objects that it has read.
fn finish<T>(
    objects: &mut MemoryBucket,
    calls: &mut Calls<BucketCall>,
    operation: impl Future<Output = T>,
) -> (T, BTreeSet<String>) {
    let (mut task, mut read) = (Task::new(operation), BTreeSet::new());
    loop {
        if let Some(result) = task.poll() {
            while calls.take().is_some() {}
            return (result, read);
        }
        let call = calls.take().expect("it waits for a call");
        if let BucketCall::Get { name, .. } = &call {
            read.insert(name.clone());
        }
        objects.carry_out(call);
    }
}

/// Opens the repository, and creates it first if there is none.
pub(crate) fn open(objects: &mut MemoryBucket) -> (Repository, Calls<BucketCall>) {
    let (bucket, mut calls) = Bucket::new();
    let (opened, _) =
        finish(objects, &mut calls, Repository::init(bucket, &key_file(), Key::new([2; 32]), [3; 16]));
    (opened.expect("nothing damages the repository").0, calls)
}

pub(crate) fn inspect<T>(
    world: &mut World,
    operation: impl AsyncFnOnce(&Repository) -> T,
) -> (T, BTreeSet<String>) {
    let objects = &mut world.bucket.objects;
    let (repository, calls) = world.observer.backups.access.get_or_insert_with(|| open(objects));
    finish(objects, calls, operation(repository))
}

/// Reads all of a backup, and checks that its usage says what it needs.
pub(super) async fn read(repository: &Repository, series: Series, backup: &Backup) -> Result<Vec<u8>, Error> {
    let (mut scan, mut bytes) =
        (Scan::open(repository, series, backup.id, Sample::ALL).await?, vec![0; backup.size_bytes as usize]);
    while let Some(scanned) = scan.next().await? {
        match scanned.content {
            Content::Data(data) => bytes[scanned.range.start as usize..][..data.len()].copy_from_slice(&data),
            Content::Lost(error) => return Err(error),
            Content::Index | Content::Skipped => {}
        }
    }
    let no_data = Sample { per_million: 0, seed: 0 };
    quoin_backup::check(repository, series, backup.id, no_data, |_| {})
        .await?
        .problems
        .pop()
        .map_or(Ok(bytes), Err)
}

fn verify(world: &mut World, series: Series, backup: Backup) -> Result<Verified, String> {
    let (id, snapshot) = (backup.id, SnapshotId(backup.snapshot));
    let (bytes, mut needs) = inspect(world, async |repository| read(repository, series, &backup).await);
    let bytes = bytes.map_err(|error| format!("the backup {id} is not whole: {error}"))?;
    needs.retain(|name| series_of(name).is_some() && !is_head(name));
    if needs.iter().any(|name| name.starts_with("data/") && !name.contains(&id.to_string())) {
        mark!("backups.increment_checked");
    }
    let plain = plain(&backup, &bytes);
    let on_disks = world.observer.contents.of(series.volume, snapshot);
    let is_same = on_disks.is_none_or(|on_disks| super::sources_are_inherited::agree(on_disks, &plain));
    if !is_same || !world.observer.of(series.volume).readings.note_whole(snapshot, plain) {
        return Err(format!(
            "the backup {id} differs from its snapshot {snapshot} of volume {}",
            series.volume
        ));
    }
    Ok(Verified { backup, bytes, needs })
}

/// A listing has shown a backup that the highest head may not have. Nothing was promised about it, so it need not be whole.
pub(crate) fn note_listed(world: &mut World, series: Series, backup: &Backup) -> Result<(), String> {
    let is_new = !world.observer.backups.of(series).verified.contains_key(&backup.id);
    if is_new && inspect(world, async |repository| read(repository, series, backup).await).0.is_ok() {
        mark!("backups.listed_without_head");
        let verified = verify(world, series, backup.clone())?;
        world.observer.backups.of(series).verified.insert(backup.id, verified);
    }
    Ok(())
}

fn follow_head(world: &mut World, series: Series) -> Result<(), String> {
    let folder = format!("heads/{series}/");
    let names = world.bucket.objects.objects.range(folder.clone()..).map(|(name, _)| name);
    let highest = names.take_while(|name| name.starts_with(&folder)).last().cloned().unwrap_or_default();
    if highest != world.observer.backups.of(series).head.0 {
        let (head, _) = inspect(world, async |repository| repository.head(series).await);
        let head = head.map_err(|error| format!("the head {highest} cannot be read: {error}"))?;
        world.observer.backups.of(series).head = (highest, head.map(|(_, head)| head).unwrap_or_default());
    }
    Ok(())
}

/// Checks a series after a new head, a deletion, a pin, or the end of a job.
pub(crate) fn check(world: &mut World, series: Series) -> Result<(), String> {
    follow_head(world, series)?;
    if world.observer.backups.is_spoiled {
        return Ok(());
    }
    let restored = restores_are_pinned::check(world, series)?;
    let known = world.observer.backups.of(series);
    let (name, head) = &known.head;
    for (promised, snapshot) in
        known.promised.iter().filter(|(name, _)| !known.is_given_up && !known.given_up.contains(*name))
    {
        if !head.backups.iter().any(|one| one.about.name == *promised && one.snapshot == snapshot.0) {
            return Err(format!("{promised} was reported as complete, but is not listed in {name}"));
        }
    }
    if let Some(back) = known.deleted.iter().find(|id| head.backup(**id).is_some()) {
        return Err(format!("the backup {back} was reported as deleted, but is listed in {name}"));
    }
    if restored.iter().any(|id| head.backup(*id).is_none()) {
        mark!("restores.backup_deleted_meanwhile");
    }
    let restored = restored.iter().map(|id| &known.verified[id].backup);
    for backup in head.backups.iter().chain(known.pins.values()).chain(restored).cloned().collect::<Vec<_>>()
    {
        let id = backup.id;
        if !world.observer.backups.of(series).verified.contains_key(&id) {
            let verified = verify(world, series, backup)?;
            world.observer.backups.of(series).verified.insert(id, verified);
        }
        let (objects, known) = (&world.bucket.objects.objects, world.observer.backups.of(series));
        if let Some(lost) = known.verified[&id].needs.iter().find(|name| !objects.contains_key(*name)) {
            return Err(format!("the backup {id} is not whole: it is listed or pinned, and needs {lost}"));
        }
    }
    Ok(())
}

/// The managers' state has changed.
pub(crate) fn follow_jobs(world: &mut World) -> Result<(), String> {
    let (jobs, seen) = (&world.managers.backups, &mut world.observer.backups);
    let attempts: BTreeSet<u64> =
        jobs.pending().filter_map(|job| Some(job.attempt.as_ref()?.number)).collect();
    for number in attempts.difference(&seen.attempts) {
        if *number <= seen.last_number {
            return Err(format!(
                "the numbers of attempts do not rise: {number} follows {}",
                seen.last_number
            ));
        }
        seen.last_number = *number;
    }
    seen.attempts = attempts;
    // B15: neither a refusal nor a collection may pass for damage.
    if let Some(job) = jobs.pending().find(|job| !seen.is_spoiled && matches!(job.task, JobTask::Mark(_))) {
        return Err(format!("nothing is damaged, but there is {}: {:?}", job.title(), job.task));
    }
    let Some(cluster) = world.managers.cluster else { return Ok(()) };
    let done = jobs.ended().filter(|job| seen.ended.insert(job.id) && job.stage == JobStage::Done);
    for job in done.cloned().collect::<Vec<_>>() {
        standbys_follow::one_site_writes(world, &job)?;
        let series = Series { cluster, volume: job.volume_id };
        let known = world.observer.backups.of(series);
        match &job.task {
            JobTask::Pin(_) | JobTask::Unpin(_) | JobTask::Announce(_) => continue,
            JobTask::BackUp { name, snapshot, origin, .. } => {
                known.promised.insert(name.clone(), *snapshot);
                // A policy may prune all its backups but the newest.
                if origin.is_some() {
                    known.given_up.extend(known.newest_of_policy.replace(name.clone()));
                }
            }
            JobTask::Check { .. } if !job.trouble.is_empty() => {
                return Err(format!("{} finds that it is not whole: {}", job.title(), job.trouble));
            }
            JobTask::Check { .. } => mark!("backups.checked_by_mover"),
            JobTask::Collect => mark!("backups.collected_by_mover"),
            JobTask::Prune { .. } => mark!("backups.pruned"),
            JobTask::DeleteSeries { .. } => known.deleted.extend(known.verified.keys()),
            JobTask::Delete { name } => {
                let named = known.verified.iter().filter(|(_, one)| one.backup.about.name == *name);
                known.deleted.extend(named.map(|(id, _)| *id));
            }
            _ => {}
        }
        check(world, series).map_err(|problem| format!("after {}, {problem}", job.title()))?;
    }
    Ok(())
}

/// After a collection from the highest head, and without pins, nothing is left but what that head needs.
pub(crate) fn nothing_is_unneeded(world: &mut World, series: Series) -> Result<(), String> {
    check(world, series)?;
    let Known { head: (head_name, head), verified, .. } = &*world.observer.backups.of(series);
    // A partial manifest cannot be read from outside, so it may need any pack.
    let is_pack = |name: &str| name.starts_with("data/") || name.starts_with("index/");
    let is_needed = |name: &String| {
        name == head_name
            || name.starts_with("promotions/")
            || head.backups.iter().any(|backup| verified[&backup.id].needs.contains(name))
            || head.partial.is_some_and(|partial| is_pack(name) || name.ends_with(&partial.to_string()))
    };
    let mut own = world.bucket.objects.objects.keys().filter(|name| series_of(name) == Some(series));
    own.find(|name| !is_needed(name))
        .map_or(Ok(()), |name| Err(format!("a collection leaves {name}, which no backup needs")))
}
