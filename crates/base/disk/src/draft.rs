//! Writes a file completely or not at all: under a temporary name, which is changed at the end.

use std::fs::{File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use tempfile::NamedTempFile;

/// How a file is written.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Its permissions, before the umask is applied.
    pub mode: u32,
    /// Whether an existing file is replaced. Otherwise the error is `AlreadyExists`.
    pub may_replace: bool,
    /// Whether the file and its directory are synced, so that it survives a loss of power.
    pub is_durable: bool,
}

impl Options {
    /// A new, durable file that only its owner can read.
    pub const PRIVATE: Self = Self { mode: 0o600, may_replace: false, is_durable: true };
}

/// Writes a whole file. Readers see the former file or this one, even after an error.
pub fn write(path: &Path, bytes: &[u8], options: Options) -> io::Result<()> {
    let draft = Draft::create(path, ".quoin-", options)?;
    draft.as_file().write_all(bytes)?;
    draft.finish()
}

/// A file that does not have its final name yet. Dropping it removes the file.
#[derive(Debug)]
pub struct Draft {
    file: NamedTempFile,
    dir: PathBuf,
    path: PathBuf,
    options: Options,
}

impl Draft {
    /// Creates the empty file `{prefix}*.partial` in the directory of `path`.
    pub fn create(path: &Path, prefix: &str, options: Options) -> io::Result<Self> {
        let path = std::path::absolute(path)?;
        let dir = path.parent().ok_or(io::ErrorKind::IsADirectory)?.to_owned();
        let mode = Permissions::from_mode(options.mode);
        let file =
            tempfile::Builder::new().prefix(prefix).suffix(".partial").permissions(mode).tempfile_in(&dir)?;
        Ok(Self { file, dir, path, options })
    }

    /// The file, for writing.
    pub fn as_file(&self) -> &File {
        self.file.as_file()
    }

    /// Gives the file its final name.
    pub fn finish(self) -> io::Result<()> {
        let Self { file, dir, path, options } = self;
        if options.is_durable {
            file.as_file().sync_all()?;
        }
        if options.may_replace { file.persist(path) } else { file.persist_noclobber(path) }?;
        if options.is_durable { File::open(dir)?.sync_all() } else { Ok(()) }
    }
}
