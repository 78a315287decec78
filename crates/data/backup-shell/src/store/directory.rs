//! A directory as a store. `object_store` writes each file under another name, syncs it, renames it and syncs its
//! directory. This module adds what else a repository relies on.

use super::{Store, push_listed, trouble};
use crate::Error;
use object_store::local::LocalFileSystem;
use quoin_backup::{Action, Cause, Listed, Trouble};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// How deep a listing goes: a kind's folder has those of the series.
const DEPTH_MAX: usize = 2;

/// The directory of a repository. A mount point is a directory even while its disk is away, so the path is not enough.
#[derive(Clone, Debug)]
pub(super) struct Root {
    path: PathBuf,
    /// Its device and inode when the store was created.
    identity: (u64, u64),
}

pub(super) fn store(path: &Path) -> Result<Store, Error> {
    let failed = |trouble| quoin_backup::Error::Bucket {
        action: Action::List,
        object: path.display().to_string(),
        trouble,
    };
    let root = Root { path: path.to_owned(), identity: identity(path).map_err(failed)? };
    let open = || match LocalFileSystem::new_with_prefix(path) {
        Ok(files) => Ok(Box::new(files.with_fsync(true))),
        Err(error) => Err(failed(trouble::of_file(&error))),
    };
    let prefix = object_store::path::Path::default();
    Ok(Store { objects: open()?, uploads: open()?, prefix, directory: Some(root), limit: None })
}

fn identity(path: &Path) -> Result<(u64, u64), Trouble> {
    fs::metadata(path).map(|found| (found.dev(), found.ino())).map_err(|error| match trouble::of_io(&error) {
        Trouble { cause: Cause::Missing, detail } => Trouble { cause: Cause::NoBucket, detail },
        other => other,
    })
}

/// Fails unless the directory is still the same one.
pub(super) async fn confirm(root: Root) -> Result<(), Trouble> {
    let expected = root.identity;
    if blocking(root, identity).await? == expected {
        return Ok(());
    }
    Err(Trouble { cause: Cause::NoBucket, detail: "it was unmounted or replaced".to_owned() })
}

/// `object_store` refuses to touch the files of its own unfinished writes.
pub(super) async fn delete_unfinished(root: Root, name: String) -> Result<(), Trouble> {
    blocking(root, move |root| fs::remove_file(root.join(name)).map_err(|error| trouble::of_io(&error))).await
}

/// Creates the folders of an object, and makes them durable. `object_store` syncs only those that it creates itself,
/// but another write may just have created one and not synced it yet. It would also create a root that has vanished.
pub(super) async fn prepare(root: Root, name: String) -> Result<(), Trouble> {
    blocking(root, move |root| {
        let mut dir = root.to_owned();
        for folder in Path::new(&name).parent().into_iter().flatten() {
            let parent = File::open(&dir).map_err(|error| trouble::of_io(&error))?;
            dir.push(folder);
            let created = fs::create_dir(&dir).or_else(|error| unless(ErrorKind::AlreadyExists, error));
            created.and_then(|()| parent.sync_all()).map_err(|error| trouble::of_io(&error))?;
        }
        Ok(())
    })
    .await
}

/// `object_store` leaves out a file that it cannot examine. If that were a pin, a collection would ignore it.
pub(super) async fn list(root: Root, folder: String) -> Result<Vec<Listed>, Trouble> {
    blocking(root, move |root| {
        let mut listed = Vec::new();
        list_into(root, &folder, DEPTH_MAX, &mut listed).map(|()| listed)
    })
    .await
}

fn list_into(root: &Path, folder: &str, depth: usize, listed: &mut Vec<Listed>) -> Result<(), Trouble> {
    let failed = |error| trouble::of_io(&error);
    let entries = match fs::read_dir(root.join(folder)) {
        Ok(entries) => entries,
        Err(error) => return unless(ErrorKind::NotFound, error).map_err(failed),
    };
    for entry in entries {
        let entry = entry.map_err(failed)?;
        let name = format!("{folder}/{}", entry.file_name().display());
        match fs::metadata(entry.path()) {
            Ok(found) if found.is_dir() && depth > 1 => list_into(root, &name, depth - 1, listed)?,
            Ok(found) if found.is_dir() => {}
            Ok(found) => push_listed(listed, Listed { name, bytes: found.len() })?,
            Err(error) => unless(ErrorKind::NotFound, error).map_err(failed)?,
        }
    }
    Ok(())
}

fn unless(harmless: ErrorKind, error: io::Error) -> io::Result<()> {
    if error.kind() == harmless { Ok(()) } else { Err(error) }
}

async fn blocking<T: Send + 'static>(
    root: Root,
    work: impl FnOnce(&Path) -> Result<T, Trouble> + Send + 'static,
) -> Result<T, Trouble> {
    let done = tokio::task::spawn_blocking(move || work(&root.path)).await;
    done.unwrap_or_else(|error| Err(Trouble { cause: Cause::Other, detail: error.to_string() }))
}
