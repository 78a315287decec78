//! The directory of a dev cluster: where its files are, who may use it, and how it is reset.

use super::member::Member;
use crate::failure::Failure;
use quoin_disk::{LockedFile, draft, lock_file};
use quoin_gateway_shell::ListenAddress;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// What `--reset` removes. The state file goes last: while it exists, the directory is known to be a dev cluster's.
const RESET: [&str; 5] = ["data", "config", "log", "run/local", "cluster.json"];

/// The gateway's `keys_dir`. The user fills it, so `--reset` leaves it alone.
pub(crate) const KEYS_DIR: &str = "keys";

/// Filesystems allocate at least this much at once.
const BLOCK_BYTES: usize = 4096;

/// Where the files of a dev cluster are. Paths are absolute, so that a process can be recognised by its command line.
#[derive(Clone, Debug)]
pub(crate) struct Layout {
    dir: PathBuf,
}

impl Layout {
    /// The directory as it is. It must exist.
    pub(crate) fn existing(dir: &Path) -> Result<Self, Failure> {
        let dir = fs::canonicalize(dir).map_err(|error| {
            let failure = match error.kind() {
                io::ErrorKind::NotFound => {
                    Failure::unavailable(format!("there is no dev cluster in {}", dir.display()))
                }
                _ => Failure::io(format_args!("open {}", dir.display()), &error),
            };
            failure.hint("start one with `quoin dev`, or name its directory with --dir")
        })?;
        Ok(Self { dir })
    }

    /// The directory, created if necessary. Refused if it holds anything but a dev cluster.
    pub(crate) fn prepare(dir: &Path) -> Result<Self, Failure> {
        make_dir(dir)?;
        let layout = Self::existing(dir)?;
        let is_ours = layout.state().exists() || layout.lock().exists();
        if !is_ours && !is_empty(&layout.dir)? {
            return Err(Failure::failed(format!("{} is not empty and holds no dev cluster", dir.display()))
                .hint("choose another directory with --dir; this one is left as it is"));
        }
        make_dir(&layout.dir.join("run"))?;
        Ok(layout)
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    pub(crate) fn state(&self) -> PathBuf {
        self.dir.join("cluster.json")
    }

    pub(crate) fn run_dir(&self) -> PathBuf {
        self.dir.join("run")
    }

    pub(crate) fn data_dir(&self) -> PathBuf {
        self.dir.join("data")
    }

    pub(crate) fn lock(&self) -> PathBuf {
        self.dir.join("run/dev.lock")
    }

    /// The Unix socket of gateway `n`; `None` if the directory's path is too long for one.
    pub(crate) fn nbd_socket(&self, n: u32) -> Option<PathBuf> {
        let name = if n == 1 { "nbd.sock".to_owned() } else { format!("nbd-{n}.sock") };
        let path = self.run_dir().join(name);
        let address: Result<ListenAddress, _> = format!("unix://{}", path.display()).parse();
        // Lists of options are split at commas.
        (address.is_ok() && !path.as_os_str().as_encoded_bytes().contains(&b',')).then_some(path)
    }

    /// Where storage nodes put sockets for the gateway and each other.
    pub(crate) fn local_sockets(&self) -> PathBuf {
        self.dir.join("run/local")
    }

    pub(crate) fn config(&self, member: Member) -> PathBuf {
        self.dir.join(format!("config/{member}.toml"))
    }

    pub(crate) fn ca(&self) -> PathBuf {
        self.dir.join("config/ca.pem")
    }

    pub(crate) fn join_token(&self, member: Member) -> PathBuf {
        self.dir.join(format!("config/{member}.token"))
    }

    pub(crate) fn identity(&self, member: Member) -> PathBuf {
        self.dir.join(format!("config/{member}.pem"))
    }

    pub(crate) fn keys(&self) -> PathBuf {
        self.dir.join(KEYS_DIR)
    }

    /// The mover's repository. Backups outlive their cluster, so `--reset` leaves it and its key alone.
    pub(crate) fn repository(&self) -> PathBuf {
        self.dir.join("backups")
    }

    pub(crate) fn repository_key(&self) -> PathBuf {
        self.dir.join("backups.key")
    }

    pub(crate) fn iscsi_access(&self) -> PathBuf {
        self.dir.join("config/iscsi-access.toml")
    }

    pub(crate) fn pid(&self, member: Member) -> PathBuf {
        self.dir.join(format!("run/{member}.pid"))
    }

    pub(crate) fn log(&self, member: Member) -> PathBuf {
        self.dir.join(format!("log/{member}.log"))
    }

    pub(crate) fn data(&self, member: Member) -> PathBuf {
        self.dir.join(format!("data/{member}"))
    }

    /// Creates the directories for configuration, data and logs.
    pub(crate) fn make_dirs(&self) -> Result<(), Failure> {
        ["config", "data", "log", KEYS_DIR].iter().try_for_each(|name| make_dir(&self.dir.join(name)))
    }

    /// Locks the directory for this process, for as long as the file is held.
    pub(crate) fn take(&self) -> Result<LockedFile, Failure> {
        let path = self.lock();
        match lock_file(&path) {
            Ok(lock) => Ok(lock),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                let dir = self.dir.display();
                Err(Failure::failed(format!("another `quoin dev` is running in {dir}"))
                    .hint("stop it with Ctrl-C, or choose another directory with --dir"))
            }
            Err(error) => Err(Failure::io(format_args!("lock {}", path.display()), &error)),
        }
    }

    /// Removes the cluster's data. The lock must be held, and its file stays: removing it would let a second supervisor
    /// in.
    pub(crate) fn reset(&self) -> Result<(), Failure> {
        for name in RESET {
            let path = self.dir.join(name);
            let removed = if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
            match removed {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    return Err(Failure::io(format_args!("remove {}", path.display()), &error));
                }
                _ => {}
            }
        }
        Ok(())
    }
}

/// Writes a file completely or not at all, so that a reader never sees half of it. If there is no room for a new file,
/// the existing one is overwritten.
pub(crate) fn write_atomically(path: &Path, text: &str) -> Result<(), Failure> {
    // Syncs would hold up the supervisor each time that a process starts or ends.
    let options = draft::Options { mode: 0o666, may_replace: true, is_durable: false };
    let written = draft::write(path, text.as_bytes(), options).or_else(|error| {
        if !quoin_disk::is_lack_of_space(&error) {
            return Err(error);
        }
        if overwrite(path, text)? { Ok(()) } else { Err(error) }
    });
    written.map_err(|error| Failure::io(format_args!("write {}", path.display()), &error))
}

/// Overwrites a file in its own blocks, at once. A text that is shorter than the former one is followed by empty lines.
/// `false` if there is no such file, or if the text does not fit.
fn overwrite(path: &Path, text: &str) -> io::Result<bool> {
    let Ok(file) = File::options().write(true).open(path) else { return Ok(false) };
    let length = usize::try_from(file.metadata()?.len()).unwrap_or(usize::MAX);
    if text.len() > length.next_multiple_of(BLOCK_BYTES) {
        return Ok(false);
    }
    let mut bytes = text.as_bytes().to_vec();
    bytes.resize(length.max(text.len()), b'\n');
    file.write_all_at(&bytes, 0)?;
    Ok(true)
}

pub(crate) fn is_empty(dir: &Path) -> Result<bool, Failure> {
    match fs::read_dir(dir) {
        Ok(mut entries) => Ok(entries.next().is_none()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(true),
        Err(error) => Err(Failure::io(format_args!("read {}", dir.display()), &error)),
    }
}

fn make_dir(dir: &Path) -> Result<(), Failure> {
    fs::create_dir_all(dir).map_err(|error| Failure::io(format_args!("make {}", dir.display()), &error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_overwritten_only_if_the_text_fits_into_its_blocks() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        assert!(!overwrite(&path, "text").unwrap());
        fs::write(&path, "longer text").unwrap();
        assert!(overwrite(&path, "text").unwrap());
        assert_eq!(fs::read_to_string(&path).unwrap(), "text\n\n\n\n\n\n\n");
        assert!(!overwrite(&path, &"x".repeat(BLOCK_BYTES + 1)).unwrap());
        assert!(overwrite(&path, &"x".repeat(BLOCK_BYTES)).unwrap());
    }

    #[test]
    fn only_a_dev_directory_is_used_and_reset() {
        let parent = tempfile::tempdir().unwrap();
        let foreign = parent.path().join("foreign");
        fs::create_dir(&foreign).unwrap();
        fs::write(foreign.join("thesis.txt"), "years of work").unwrap();
        assert!(Layout::prepare(&foreign).is_err());
        assert!(foreign.join("thesis.txt").exists());

        let layout = Layout::prepare(&parent.path().join("a/b")).unwrap();
        let _lock = layout.take().unwrap();
        layout.make_dirs().unwrap();
        fs::write(layout.state(), "{}").unwrap();
        fs::write(layout.dir().join("notes.txt"), "mine").unwrap();
        let layout = Layout::prepare(&parent.path().join("a/b")).unwrap();
        layout.reset().unwrap();
        assert!(!layout.state().exists() && !layout.data_dir().exists());
        assert!(layout.dir().join("notes.txt").exists() && layout.lock().exists());
        layout.reset().unwrap();
    }

    #[test]
    fn one_supervisor_to_a_directory() {
        let directory = tempfile::tempdir().unwrap();
        let layout = Layout::prepare(directory.path()).unwrap();
        let lock = layout.take().unwrap();
        let refusal = layout.take().unwrap_err();
        assert!(refusal.message.contains("another `quoin dev`"), "{}", refusal.message);
        drop(lock);
        layout.take().unwrap();
    }
}
