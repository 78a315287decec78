//! What one run of the alerts leaves for the next.
//!
//! It is kept in `/run`, so that a full or broken disk silences nothing. A copy on disk, which is only written when
//! something was sent, lets a recovery be reported after a reboot.

use crate::check;
use crate::failure::Failure;
use quoin_alerts::{Ledger, Watch};
use quoin_disk::draft::{self, Options};
use quoin_disk::{LockedFile, lock_file};
use quoin_os::clock;
use serde::{Deserialize, Serialize};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

const RUN_DIR: &str = "/run/quoin-alerts";
const LASTING_DIR: &str = "/var/lib/quoin-alerts";

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Book {
    pub(super) ledger: Ledger,
    pub(super) watch: Watch,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Memory {
    boot: String,
    destination: String,
    /// About the cluster. Its ledger is shared with the other machines.
    pub(super) cluster: Book,
    /// About this machine's disks, and whether it reaches the managers.
    pub(super) own: Book,
    /// Whether this machine has failed to deliver an alert, and nobody has delivered it since.
    pub(super) has_failed: bool,
}

impl Memory {
    fn read(path: &Path) -> Option<Self> {
        serde_json::from_slice(&fs::read(path).ok()?).ok()
    }

    fn write(&self, path: &Path) -> io::Result<()> {
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        draft::write(path, &serde_json::to_vec(self)?, Options { may_replace: true, ..Options::PRIVATE })
    }

    fn lasting_part(&self) -> (&str, &Ledger, &Ledger) {
        (&self.destination, &self.cluster.ledger, &self.own.ledger)
    }
}

/// The files, for one run at a time.
pub(super) struct Files {
    current: PathBuf,
    lasting: PathBuf,
    _lock: LockedFile,
}

impl Files {
    pub(super) fn open(given: Option<&Path>) -> Result<Self, Failure> {
        let dir = given.unwrap_or(Path::new(RUN_DIR));
        // Whoever can open the lock can hold it, and so stop all alerts.
        let lock = fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(dir)
            .and_then(|()| lock_file(&dir.join("lock")));
        let lock = lock.map_err(|error| match error.kind() {
            io::ErrorKind::WouldBlock => Failure::unavailable("another `quoin alerts run` has not ended yet"),
            _ => Failure::io(format!("use {}", dir.display()), &error)
                .hint("run it as root, or give --state-dir"),
        })?;
        let lasting = given.unwrap_or(Path::new(LASTING_DIR)).join("sent.json");
        Ok(Self { current: dir.join("seen.json"), lasting, _lock: lock })
    }

    /// Nothing has been told to a new destination. A damaged file only costs a repeated alert.
    pub(super) fn load(&self, destination: String) -> Memory {
        let found = Memory::read(&self.current).or_else(|| Memory::read(&self.lasting));
        let mut memory = found.filter(|memory| memory.destination == destination).unwrap_or_default();
        let boot = clock::machine(None);
        if memory.boot != boot {
            memory.cluster.watch = Watch::default();
            memory.own.watch = Watch::default();
        }
        Memory { boot, destination, ..memory }
    }

    pub(super) fn save(&self, memory: &Memory) -> Result<(), Failure> {
        memory
            .write(&self.current)
            .map_err(|error| Failure::io(format!("write {}", self.current.display()), &error))?;
        if Memory::read(&self.lasting).is_none_or(|saved| saved.lasting_part() != memory.lasting_part())
            && let Err(error) = memory.write(&self.lasting)
        {
            check::warn(format_args!("cannot write {}: {error}", self.lasting.display()));
        }
        Ok(())
    }

    /// For a machine that has left its cluster, and may join another.
    pub(super) fn clear(self) {
        for path in [self.current, self.lasting] {
            let _ = fs::remove_file(path);
        }
    }
}
