//! Reads and replaces files of this machine, with errors for its operator.

use crate::failure::Failure;
use quoin_disk::draft::{Draft, Options};
use std::fs;
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Path, PathBuf};

pub(crate) fn cannot(action: &str, path: &Path) -> impl Fn(io::Error) -> Failure + use<> {
    let action = format!("{action} {}", path.display());
    move |error| Failure::io(&action, &error)
}

/// The text of a file, if it exists.
pub(crate) fn read(path: &Path) -> Result<Option<String>, Failure> {
    match quoin_input::read_text(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        text => text.map(|text| Some(text.to_string())).map_err(cannot("read", path)),
    }
}

/// What a directory has, apart from what comes with an empty filesystem. One that does not exist has nothing.
pub(crate) fn entries(dir: &Path) -> Result<Vec<PathBuf>, Failure> {
    let listed: io::Result<Vec<PathBuf>> =
        fs::read_dir(dir).and_then(|all| all.map(|entry| entry.map(|entry| entry.path())).collect());
    match listed {
        Ok(paths) => Ok(paths.into_iter().filter(|path| !path.ends_with("lost+found")).collect()),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(cannot("read", dir)(error)),
    }
}

/// Replaces a file durably, or the one that it links to. It keeps its owner and permissions.
pub(crate) fn replace(path: &Path, text: &str) -> Result<(), Failure> {
    let write = || {
        let path = path.canonicalize().unwrap_or_else(|_| path.to_owned());
        let draft =
            Draft::create(&path, ".quoin-", Options { mode: 0o644, may_replace: true, is_durable: true })?;
        if let Ok(former) = path.metadata() {
            fchown(draft.as_file(), Some(former.uid()), Some(former.gid()))?;
            draft.as_file().set_permissions(former.permissions())?;
        }
        draft.as_file().write_all(text.as_bytes())?;
        draft.finish()
    };
    write().map_err(cannot("write", path))
}
