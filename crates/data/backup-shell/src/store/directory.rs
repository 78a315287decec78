//! A directory as a store. `object_store` writes each file under another name, syncs it, renames it and syncs its
//! directory. This module adds what else a repository relies on.

use super::{Store, push_listed, trouble};
use crate::Error;
use object_store::local::LocalFileSystem;
use quoin_backup::{Action, Cause, Listed, Trouble};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// How deep a listing goes: a kind's folder has those of the series.
const DEPTH_MAX: usize = 2;

pub(super) fn store(root: &Path) -> Result<Store, Error> {
    let open = || match LocalFileSystem::new_with_prefix(root) {
        Ok(files) => Ok(Box::new(files.with_fsync(true))),
        Err(error) => {
            let (object, trouble) = (root.display().to_string(), trouble(root, trouble::of_file(&error)));
            Err(quoin_backup::Error::Bucket { action: Action::List, object, trouble })
        }
    };
    let prefix = object_store::path::Path::default();
    Ok(Store { objects: open()?, uploads: open()?, prefix, directory: Some(root.to_owned()), limit: None })
}

/// No file counts as missing while the whole directory is.
pub(super) fn trouble(root: &Path, found: Trouble) -> Trouble {
    match found.cause {
        Cause::Missing if !root.is_dir() => Trouble { cause: Cause::NoBucket, ..found },
        _ => found,
    }
}

/// Creates the folders of an object, and makes them durable. `object_store` syncs only those that it creates itself,
/// but another write may just have created one and not synced it yet. It would also create a root that has vanished.
pub(super) async fn prepare(root: PathBuf, name: String) -> Result<(), Trouble> {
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
pub(super) async fn list(root: PathBuf, folder: String) -> Result<Vec<Listed>, Trouble> {
    blocking(root, move |root| {
        let mut listed = Vec::new();
        list_into(root, &folder, DEPTH_MAX, &mut listed)?;
        fs::metadata(root).map(|_| listed).map_err(|error| trouble::of_io(&error))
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
            // A file with `#` in its name is still being written.
            Ok(found) if found.is_dir() || name.contains('#') => {}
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
    root: PathBuf,
    work: impl FnOnce(&Path) -> Result<T, Trouble> + Send + 'static,
) -> Result<T, Trouble> {
    let done = tokio::task::spawn_blocking(move || work(&root).map_err(|found| trouble(&root, found))).await;
    done.unwrap_or_else(|error| Err(Trouble { cause: Cause::Other, detail: error.to_string() }))
}
