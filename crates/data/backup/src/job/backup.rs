//! A job that backs up a snapshot: packs first, then the usage and the manifest, and last the head.

use super::Order;
use super::changes::Cursor;
use super::packer::Packer;
use super::update::{Halt, Update};
use super::vacate::Sparse;
use crate::error::{Error, unless_lost};
use crate::format::head::{BACKUPS_MAX, Backup, Description, Head};
use crate::format::manifest::{self, Manifest};
use crate::format::usage::Usage;
use crate::format::{Kind, PACK_BYTES_MAX};
use crate::repository::Repository;
use crate::source::Source;
use quoin_types::{EXTENT_BYTES, SnapshotId};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

const LINEAGE_BYTES_MAX: usize = 4096;
/// What a head keeps free, for the numbers of the new backup and for notes of damage.
const HEAD_RESERVE_BYTES: usize = 2 << 20;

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

    /// Asks the job to begin no further segment, and to leave a partial manifest. It completes at least one segment, and
    /// all of them if it has to mend damage.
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
    let mut packer = Packer::new(repository, order, tuning);
    let mut is_unsound = false;
    let (mut manifest, usage, is_complete, is_base_damaged) = loop {
        let Base { manifest, usage, sparse, is_thorough, is_damaged } =
            Base::load(repository, order, &head, &empty, is_unsound).await?;
        let mut cursor =
            Cursor::new(source, subject, manifest.segments.clone(), (!is_thorough).then_some(progress));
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
            manifest,
            usage,
        };
        match update.run(&mut cursor).await {
            Ok(()) => {
                let manifest = Manifest { segments: cursor.segments, ..update.manifest };
                break (manifest, update.usage, cursor.end == subject.size_bytes, update.has_met_damage);
            }
            Err(Halt::Failed(error)) => return Err(error),
            // Parts of the index that this job has no reason to read may be lost too, so it begins again.
            Err(Halt::Unsound(pack)) => {
                packer.discard();
                head.note_damage(pack, order.job);
                is_unsound = true;
            }
        }
    };
    if let Some(base) = head.backups.last_mut().filter(|_| head.partial.is_none()) {
        base.is_damaged |= is_base_damaged;
    }
    packer.flush().await?;
    progress.set_uploaded(packer.uploaded_bytes);
    manifest.backup = is_complete.then(|| Backup {
        id: order.job,
        snapshot: subject.snapshot.0,
        size_bytes: subject.size_bytes,
        data_bytes: subject.size_bytes.min(manifest.extents * EXTENT_BYTES),
        uploaded_bytes: packer.uploaded_bytes,
        is_damaged: false,
        about: subject.about.clone(),
    });
    repository.put(order.series, Kind::Usage, order.job, &usage.encode()).await?;
    repository.put(order.series, Kind::Manifest, order.job, &manifest.encode()).await?;
    head.backups.extend(manifest.backup.clone());
    head.partial = (!is_complete).then_some(order.job);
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

/// What an [`Update`] starts from.
struct Base {
    manifest: Manifest,
    usage: Usage,
    sparse: Sparse,
    is_thorough: bool,
    is_damaged: bool,
}

impl Base {
    async fn load(
        repository: &Repository,
        order: Order,
        head: &Head,
        empty: &Manifest,
        is_unsound: bool,
    ) -> Result<Self, Error> {
        let (usage, sparse) = Default::default();
        let mut base = Self { manifest: empty.clone(), usage, sparse, is_thorough: false, is_damaged: false };
        let Some(id) = head.manifests().last() else { return Ok(base) };
        let old = unless_lost(repository.manifest(order.series, id).await)?;
        base.is_damaged = old.is_none();
        // A volume never shrinks, so the old one is larger only if this snapshot is older. That is too rare to optimize.
        let Some(old) = old.filter(|old| old.size_bytes <= empty.size_bytes) else { return Ok(base) };
        let usage = unless_lost(repository.usage(order.series, id).await)?;
        base.is_damaged = is_unsound || usage.is_none();
        base.is_thorough = base.is_damaged || head.has_damage_since(id);
        base.usage = usage.unwrap_or_default();
        base.manifest.directories[..old.directories.len()].copy_from_slice(&old.directories);
        if old.lineage == empty.lineage && old.segment_bytes == empty.segment_bytes {
            base.manifest.segments[..old.segments.len()].copy_from_slice(&old.segments);
        }
        if base.is_thorough {
            base.usage.reset();
        } else {
            (base.manifest.extents, base.sparse) =
                (old.extents, Sparse::choose(&base.usage, old.changed_bytes));
        }
        Ok(base)
    }
}
