//! A job that backs up a snapshot: packs first, then the usage and the manifest, and last the head.

use super::Order;
use super::base::Base;
use super::changes::Cursor;
use super::packer::Packer;
use super::update::{Halt, Update};
use crate::error::Error;
use crate::format::head::{BACKUPS_MAX, Backup, Description, Head};
use crate::format::manifest::{self, Bookmark, Manifest};
use crate::format::usage::ROW_BYTES;
use crate::format::{Kind, PACK_BYTES_MAX};
use crate::repository::Repository;
use crate::source::Source;
use quoin_types::{EXTENT_BYTES, SnapshotId};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

const LINEAGE_BYTES_MAX: usize = 4096;
/// What a head keeps free, for the numbers of the new backup and for notes of damage.
const HEAD_RESERVE_BYTES: usize = 2 << 20;
/// Each part of a backup writes the whole usage, so it first reads at least so many times its size.
const READ_PER_USAGE: usize = 4;
/// A paced job makes about so many packs between two saves. The five that are under way then delay a save by a quarter.
const PACKS_PER_SAVE: u128 = 20;
/// The size of its first pack. A backup of few changes should not be split into many objects.
const FIRST_PACK_BYTES: u32 = 4 << 20;
/// The size of its next packs until one has arrived, and their least size afterwards.
const EARLY_PACK_BYTES: u32 = 1 << 20;
const PACK_BYTES_MIN: u64 = 256 << 10;

/// The snapshot to back up.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Subject {
    /// Its id.
    pub snapshot: SnapshotId,
    /// Its size.
    pub size_bytes: u64,
    /// The size of its volume's segments.
    pub segment_bytes: u64,
    /// Any text that changes whenever data may have changed without its versions, or ids may have been used again. The
    /// job then compares with nothing that an earlier job has seen, but reads all data and compares hashes.
    pub lineage: String,
    /// What to record about it.
    pub about: Description,
}

/// What decides a job's memory: `reads` MiB, and `uploads` + 3 packs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Tuning {
    /// The size of a pack, up to [`PACK_BYTES_MAX`].
    pub pack_bytes: u32,
    /// How many packs are uploaded at once.
    pub uploads: usize,
    /// How many reads of the source are in flight.
    pub reads: usize,
}

impl Default for Tuning {
    fn default() -> Self {
        Self { pack_bytes: PACK_BYTES_MAX, uploads: 4, reads: 32 }
    }
}

/// How far a job is, for whoever watches it, on any thread.
#[derive(Default, Debug)]
pub struct Progress {
    offset: AtomicU64,
    read_bytes: AtomicU64,
    uploaded_bytes: AtomicU64,
    requests: Arc<AtomicU64>,
    is_wrapping_up: AtomicBool,
    /// The size of a pack in thousandths of what was uploaded so far; 0 unless the job is paced.
    pack_permille: AtomicU64,
}

impl Progress {
    /// The byte of the volume that it has reached.
    pub fn offset(&self) -> u64 {
        self.offset.load(Relaxed)
    }

    /// What it has read of the snapshot.
    pub fn read_bytes(&self) -> u64 {
        self.read_bytes.load(Relaxed)
    }

    /// The size of the packs that it has written.
    pub fn uploaded_bytes(&self) -> u64 {
        self.uploaded_bytes.load(Relaxed)
    }

    /// The same repository, but its calls count for [`Self::requests`].
    pub fn watch(&self, mut repository: Repository) -> Repository {
        repository.bucket.answers = self.requests.clone();
        repository
    }

    /// How many calls to the store were answered.
    pub fn requests(&self) -> u64 {
        self.requests.load(Relaxed)
    }

    /// A number that keeps changing while a job of any kind gets on.
    pub fn pulse(&self) -> u64 {
        self.offset() + self.read_bytes() + self.requests()
    }

    /// Tells the job for how long it has run, and after how long it will be asked to wrap up. On a slow link it then
    /// makes smaller packs, because it cannot end before they have arrived. Call this at first, and then now and again.
    pub fn pace(&self, elapsed: Duration, wrap_up_after: Duration) {
        // Saving more often than that is not worth tiny packs.
        let period_ms = wrap_up_after.as_millis().max(60_000);
        let permille = 1000 * period_ms / (PACKS_PER_SAVE * elapsed.as_millis().max(1000));
        self.pack_permille.store((permille as u64).max(1), Relaxed);
    }

    pub(super) fn pack_bytes_max(&self, uploaded_bytes: u64, under_way: usize) -> u32 {
        match self.pack_permille.load(Relaxed) {
            0 => PACK_BYTES_MAX,
            _ if uploaded_bytes == 0 && under_way == 0 => FIRST_PACK_BYTES,
            _ if uploaded_bytes == 0 => EARLY_PACK_BYTES,
            permille => {
                let bytes = uploaded_bytes.saturating_mul(permille) / 1000;
                bytes.clamp(PACK_BYTES_MIN, u64::from(PACK_BYTES_MAX)) as u32
            }
        }
    }

    /// Asks the job to read no further, and to leave a partial manifest. It always makes some progress first.
    pub fn wrap_up(&self) {
        self.is_wrapping_up.store(true, Relaxed);
    }

    pub(super) fn is_wrapping_up(&self) -> bool {
        self.is_wrapping_up.load(Relaxed)
    }

    pub(super) fn reach(&self, offset: u64) {
        self.offset.store(offset, Relaxed);
    }

    pub(super) fn add_read(&self, bytes: u64) {
        self.read_bytes.fetch_add(bytes, Relaxed);
    }

    pub(super) fn set_uploaded(&self, bytes: u64) {
        self.uploaded_bytes.store(bytes, Relaxed);
    }
}

/// What the job's head says. Neither counts until that head is accepted.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// It lists this backup. That has an earlier job's id if one had already completed it.
    Complete(Box<Backup>),
    /// It names a partial manifest. A job for the same snapshot continues where this one has stopped.
    Partial,
}

/// Backs up a snapshot, building on the newest manifest of the highest head.
///
/// # Errors
/// B1 forbids it, a limit is reached, or the store or the source fails. The head may have been written all the same.
pub async fn back_up(
    repository: &Repository,
    order: Order,
    subject: &Subject,
    source: &Source,
    tuning: Tuning,
    progress: &Progress,
) -> Result<Outcome, Error> {
    let empty = subject.empty_manifest()?;
    let mut head = order.begin(repository).await?;
    if let Some(done) = subject.admit(&head)? {
        order.finish(repository, &mut head).await?;
        return Ok(Outcome::Complete(Box::new(done)));
    }
    let mut packer = Packer::new(repository, order, tuning, progress);
    let mut is_unsound = false;
    let (mut manifest, usage, stop, resumed, is_base_damaged) = loop {
        let Base { manifest, usage, sparse, is_thorough, is_damaged, resumed } =
            Base::load(repository, order, &head, &empty, subject.snapshot, is_unsound).await?;
        let first_extent = resumed.map_or(0, |bookmark| bookmark.extent);
        progress.reach(u64::from(first_extent) * EXTENT_BYTES);
        let mut cursor = Cursor::new(source, subject, manifest.segments.clone(), first_extent);
        let (series, packer) = (order.series, &mut packer);
        let mut update = Update {
            repository,
            series,
            source,
            tuning,
            progress,
            packer,
            head: &head,
            sparse,
            is_thorough,
            has_met_damage: is_damaged,
            first_extent,
            owed_bytes: (1 + READ_PER_USAGE * ROW_BYTES * usage.rows().count()) as u64,
            stop: None,
            manifest,
            usage,
        };
        match update.run(&mut cursor).await {
            Ok(()) => break (update.manifest, update.usage, update.stop, resumed, update.has_met_damage),
            Err(Halt::Failed(error)) => return Err(packer.fail(error).await),
            // Parts of the index that this job has no reason to read may be lost too, so it begins again.
            Err(Halt::Unsound(pack)) => {
                packer.discard();
                head.note_damage(pack, order.job);
                // Earlier parts have inherited so old a pack from the last backup.
                if let Some(last) = head.backups.last_mut() {
                    last.is_damaged |= pack.job.number <= last.id.number;
                }
                is_unsound = true;
            }
        }
    };
    if let Some(base) = head.backups.last_mut().filter(|_| head.partial.is_none()) {
        base.is_damaged |= is_base_damaged;
    }
    if let Err(error) = packer.flush().await {
        return Err(packer.fail(error).await);
    }
    progress.set_uploaded(packer.uploaded_bytes);
    let uploaded_bytes =
        packer.uploaded_bytes.saturating_add(resumed.map_or(0, |bookmark| bookmark.uploaded_bytes));
    if let Some(extent) = stop {
        manifest.put_bookmark(Bookmark {
            snapshot: subject.snapshot.0,
            extent,
            uploaded_bytes,
            replaces: head.partial,
        });
    }
    manifest.backup = stop.is_none().then(|| Backup {
        id: order.job,
        snapshot: subject.snapshot.0,
        size_bytes: subject.size_bytes,
        data_bytes: subject.size_bytes.min(manifest.extents * EXTENT_BYTES),
        uploaded_bytes,
        is_damaged: false,
        about: subject.about.clone(),
    });
    if let Err(error) = repository.put(order.series, Kind::Usage, order.job, &usage.encode()).await {
        return Err(packer.fail(error).await);
    }
    repository.put(order.series, Kind::Manifest, order.job, &manifest.encode()).await?;
    head.backups.extend(manifest.backup.clone());
    head.partial = stop.is_some().then_some(order.job);
    order.finish(repository, &mut head).await?;
    Ok(manifest.backup.map_or(Outcome::Partial, |backup| Outcome::Complete(Box::new(backup))))
}

impl Subject {
    /// The manifest of a first job before it has begun.
    fn empty_manifest(&self) -> Result<Manifest, Error> {
        let Self { size_bytes, segment_bytes, .. } = *self;
        self.about.check().map_err(Error::Refused)?;
        if self.lineage.len() > LINEAGE_BYTES_MAX {
            return Err(Error::Refused(format!("a lineage has at most {LINEAGE_BYTES_MAX} bytes")));
        }
        let (segments, directories) = manifest::shape(size_bytes, segment_bytes).ok_or_else(|| {
            Error::Refused(format!("no volume has {size_bytes} bytes in segments of {segment_bytes}"))
        })?;
        let (lineage, segments, directories) =
            (self.lineage.clone(), vec![None; segments], vec![None; directories]);
        Ok(Manifest { size_bytes, segment_bytes, lineage, segments, directories, ..Manifest::default() })
    }

    /// Refuses, before anything is uploaded, what the head cannot take. Returns the backup if the head has it already.
    fn admit(&self, head: &Head) -> Result<Option<Backup>, Error> {
        let name = &self.about.name;
        match head.backups.iter().find(|backup| backup.about.name == *name) {
            Some(done) if done.is_damaged => Err(Error::Refused(format!(
                "the volume already has a backup named {name}, which is damaged; choose another name, or delete it"
            ))),
            Some(done)
                if done.snapshot == self.snapshot.0
                    && done.about.created_unix_ms == self.about.created_unix_ms =>
            {
                Ok(Some(done.clone()))
            }
            Some(_) => Err(Error::Refused(format!("the volume already has a backup named {name}"))),
            None if head.backups.len() >= BACKUPS_MAX
                || head.encode().len() + HEAD_RESERVE_BYTES > Kind::Head.content_bytes_max() =>
            {
                let count = head.backups.len();
                Err(Error::Refused(format!(
                    "the volume has {count} backups, and no room for more; delete some"
                )))
            }
            None => Ok(None),
        }
    }
}
