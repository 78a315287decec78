//! A directory as a store. `object_store` writes each file under another name, syncs it, renames it and syncs its
//! directory. This module adds what else a repository relies on.

use super::lane::Lane;
use super::reserve::{Claim, Reserve};
use super::{Limit, push_listed, trouble};
use bytes::Bytes;
use futures_util::FutureExt;
use object_store::local::LocalFileSystem;
use object_store::{ObjectStore, PutOptions};
use quoin_backup::{Cause, Listed, Trouble};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// How deep a listing goes: a kind's folder has those of the series.
const DEPTH_MAX: usize = 2;

/// The directory of a repository. A mount point is a directory even while its disk is away, so the path is not enough.
#[derive(Clone, Debug)]
pub(super) struct Directory {
    path: PathBuf,
    /// Its device and inode when the store was created.
    identity: (u64, u64),
    files: Arc<LocalFileSystem>,
    reserve: Arc<Reserve>,
    lane: Arc<Lane>,
    patience: Duration,
}

impl Directory {
    pub(super) fn open(path: &Path, patience: Duration) -> Result<Self, Trouble> {
        let identity = identity(path)?;
        let files = LocalFileSystem::new_with_prefix(path).map_err(|error| trouble::of_file(&error))?;
        let files = Arc::new(files.with_fsync(true));
        let reserve = Arc::new(Reserve::of(path));
        Ok(Self { path: path.to_owned(), identity, files, reserve, lane: Lane::of(path), patience })
    }

    pub(super) async fn get(
        &self,
        name: String,
        range: Range<u64>,
        limit: Option<&Limit>,
    ) -> Result<Bytes, Trouble> {
        let work =
            move |own: &Self| read(&own.path.join(name), range).map_err(|error| trouble::of_io(&error));
        let data = self.guarded(self.patience, work).await?;
        if let Some(limit) = limit {
            limit.wait_for(data.clone()).await;
        }
        Ok(data)
    }

    pub(super) async fn put(&self, name: String, data: Bytes, limit: Option<&Limit>) -> Result<(), Trouble> {
        if let Some(limit) = limit {
            limit.wait_for(data.clone()).await;
        }
        // A slow share gives no sign of life until a whole pack is synced.
        self.guarded(self.patience.saturating_mul(2), move |own: &Self| own.write(&name, &data)).await
    }

    pub(super) async fn delete(&self, name: String) -> Result<(), Trouble> {
        let work = move |own: &Self| {
            remove(&own.path.join(&name)).map_err(|error| trouble::of_io(&error))?;
            if Claim::of(&name).is_some() {
                // If this has not freed enough, the next deletion may.
                let _ = own.reserve.refill();
            }
            Ok(())
        };
        self.guarded(self.patience, work).await
    }

    /// `object_store` leaves out a file that it cannot examine. If that were a pin, a collection would ignore it.
    pub(super) async fn list(&self, folder: String) -> Result<Vec<Listed>, Trouble> {
        let work = move |own: &Self| {
            let mut listed = Vec::new();
            own.list_into(&folder, DEPTH_MAX, &mut listed).map(|()| listed)
        };
        self.guarded(self.patience, work).await
    }

    /// While a disk is not mounted, writes would succeed in the directory below it, and all objects would seem missing.
    async fn guarded<T: Send + 'static>(
        &self,
        patience: Duration,
        work: impl FnOnce(&Self) -> Result<T, Trouble> + Send + 'static,
    ) -> Result<T, Trouble> {
        let own = self.clone();
        let confirmed = move || -> Result<T, Trouble> {
            own.confirm()?;
            let result = work(&own);
            own.confirm().and(result)
        };
        self.lane.clone().run(patience, confirmed).await?
    }

    /// Fails unless the directory is still the same one.
    fn confirm(&self) -> Result<(), Trouble> {
        if identity(&self.path)? == self.identity {
            return Ok(());
        }
        Err(Trouble { cause: Cause::NoBucket, detail: "it was unmounted or replaced".to_owned() })
    }

    fn write(&self, name: &str, data: &Bytes) -> Result<(), Trouble> {
        let plainly = || self.write_new(name, data.clone());
        match Claim::of(name) {
            None => plainly(),
            Some(Claim::Nothing) => self.reserve.refill().and_then(|()| plainly()),
            Some(claim) => match plainly() {
                Err(trouble) if trouble.cause == Cause::Full => {
                    self.reserve.spend(claim, &self.path.join(name), data, || self.prepare(name), plainly)
                }
                written => written,
            },
        }
    }

    fn write_new(&self, name: &str, data: Bytes) -> Result<(), Trouble> {
        self.prepare(name).map_err(|error| trouble::of_io(&error))?;
        let path = super::parse_path(name)?;
        let put = self.files.put_opts(&path, data.into(), PutOptions::default()).now_or_never();
        put.expect("without a runtime, it works on this thread")
            .map(drop)
            .map_err(|error| trouble::of_file(&error))
    }

    /// Creates the folders of an object, and makes them durable. `object_store` syncs only those that it creates itself,
    /// but another write may just have created one and not synced it yet. It would also create a root that has vanished.
    fn prepare(&self, name: &str) -> io::Result<()> {
        let mut dir = self.path.clone();
        for folder in Path::new(name).parent().into_iter().flatten() {
            let parent = File::open(&dir)?;
            dir.push(folder);
            fs::create_dir(&dir).or_else(|error| unless(ErrorKind::AlreadyExists, error))?;
            parent.sync_all()?;
        }
        Ok(())
    }

    fn list_into(&self, folder: &str, depth: usize, listed: &mut Vec<Listed>) -> Result<(), Trouble> {
        let failed = |error| trouble::of_io(&error);
        let entries = match fs::read_dir(self.path.join(folder)) {
            Ok(entries) => entries,
            Err(error) => return unless(ErrorKind::NotFound, error).map_err(failed),
        };
        for entry in entries {
            let entry = entry.map_err(failed)?;
            let name = format!("{folder}/{}", entry.file_name().display());
            match fs::metadata(entry.path()) {
                Ok(found) if found.is_dir() && depth > 1 => self.list_into(&name, depth - 1, listed)?,
                Ok(found) if found.is_dir() => {}
                Ok(found) => push_listed(listed, Listed { name, bytes: found.len() })?,
                Err(error) => unless(ErrorKind::NotFound, error).map_err(failed)?,
            }
            self.lane.beat();
        }
        Ok(())
    }
}

fn identity(path: &Path) -> Result<(u64, u64), Trouble> {
    fs::metadata(path).map(|found| (found.dev(), found.ino())).map_err(|error| match trouble::of_io(&error) {
        Trouble { cause: Cause::Missing, detail } => Trouble { cause: Cause::NoBucket, detail },
        other => other,
    })
}

fn read(path: &Path, Range { start, end }: Range<u64>) -> io::Result<Bytes> {
    let file = File::open(path)?;
    let mut data = vec![0; end.min(file.metadata()?.len()).saturating_sub(start) as usize];
    file.read_exact_at(&mut data, start)?;
    Ok(data.into())
}

/// Removes a file durably. Nothing would remove a pin that a power cut has brought back. A file that is already missing
/// may have been removed by a mover that crashed before its sync.
fn remove(path: &Path) -> io::Result<()> {
    let removed = fs::remove_file(path);
    File::open(path.parent().expect("it is in the repository"))?.sync_all()?;
    removed
}

fn unless(harmless: ErrorKind, error: io::Error) -> io::Result<()> {
    if error.kind() == harmless { Ok(()) } else { Err(error) }
}
