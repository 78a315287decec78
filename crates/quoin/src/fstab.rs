//! Reads `/etc/fstab`, and adds and removes single lines. All other lines stay as they are.

use crate::failure::Failure;
use crate::files::{self, cannot};
use quoin_input::fstab::{Entry, parse, with, without};
use std::fs::File;
use std::path::Path;

pub(crate) const PATH: &str = "/etc/fstab";

pub(crate) fn entries() -> Result<Vec<Entry>, Failure> {
    Ok(parse(&text()?))
}

/// What is mounted on a directory.
pub(crate) fn at(point: &Path) -> Result<Option<Entry>, Failure> {
    Ok(entries()?.into_iter().find(|entry| entry.point == point))
}

/// Adds an entry, in place of any other for its directory.
pub(crate) fn add(entry: &Entry) -> Result<(), Failure> {
    edit(|text| with(text, entry))
}

pub(crate) fn remove(point: &Path) -> Result<(), Failure> {
    edit(|text| without(text, point))
}

fn text() -> Result<String, Failure> {
    Ok(files::read(Path::new(PATH))?.unwrap_or_default())
}

fn edit(change: impl FnOnce(&str) -> String) -> Result<(), Failure> {
    // Two commands at once must not lose a line. The file itself is replaced, so its directory has the lock.
    let directory = Path::new("/etc");
    let _lock = File::open(directory)
        .and_then(|file| file.lock().map(|()| file))
        .map_err(cannot("lock", directory))?;
    files::replace(Path::new(PATH), &change(&text()?))
}
