//! A disk that is locked and read, but not changed yet. This is when the managers are asked whether it may start (rule
//! C2). `open.rs` shows what a start writes, and when.

use super::start_log::mark_failure;
use crate::format::Salt;
use crate::format::checkpoint::Checkpoint;
use crate::format::starts::Starts;
use crate::{Engine, Error, Identity, Opened, Options};
use quoin_disk::{Dir, Lock};
use quoin_types::{BootId, StartMark};
use std::sync::Arc;

/// The last start of a disk, according to the disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LastStart {
    /// Its number; 0 if there was none.
    pub count: u64,
    /// The mark of the process that made it. Not set if the record of the last start is damaged, and an older one had
    /// to be used.
    pub mark: StartMark,
}

/// A disk that is locked and read. Dropping this leaves the disk unchanged.
pub struct Unopened {
    pub(crate) lock: Lock,
    pub(crate) dir: Arc<dyn Dir>,
    pub(crate) identity: Identity,
    pub(crate) salt: Salt,
    pub(crate) checkpoint: Checkpoint,
    pub(crate) starts: Starts,
    /// The capacity requested for the next start, if any.
    pub(crate) capacity_bytes: Option<u64>,
    /// Whether the start may leave the maps to the survey.
    pub(crate) uses_summary: bool,
}

impl Unopened {
    /// The disk's identity.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// The last start, whose number tells how often the disk was started.
    pub fn last_start(&self) -> LastStart {
        // Not below the checkpoint's number. So no incarnation is used twice, even if the later record of starts is
        // lost (E4).
        let count = self.starts.count.max(self.checkpoint.incarnation);
        let mark = if count == self.starts.count { self.starts.mark } else { StartMark::default() };
        LastStart { count, mark }
    }

    /// Whether the process of the last start has recorded its own end.
    pub fn was_stopped(&self) -> bool {
        self.starts.clean && self.starts.count == self.last_start().count
    }

    /// Whether the last start was under this boot of the kernel.
    pub fn was_started_under(&self, boot: BootId) -> bool {
        self.starts.boot == boot
    }

    /// The number of the start that [`Unopened::open`] makes.
    pub fn next_start_count(&self) -> u64 {
        self.last_start().count + 1
    }

    /// Gives the disk this capacity with the next start. If data lies beyond it, the former capacity stays
    /// ([`Opened::capacity_bytes_min`]).
    #[must_use]
    pub fn with_capacity(self, capacity_bytes: u64) -> Self {
        Self { capacity_bytes: Some(capacity_bytes), ..self }
    }

    /// Starts the disk: raises the start counter and an old format (E8), and replays the journal. The maps are usually left
    /// to [`Engine::survey`]. `boot` is the id of the running kernel's boot, and `mark` identifies this process.
    pub fn open(self, boot: BootId, options: Options, mark: StartMark) -> Result<(Engine, Opened), Error> {
        let dir = self.dir.clone();
        Engine::start(self, boot, options, mark).inspect_err(|error| {
            // This may have been the only report of a write that the last process has lost.
            if matches!(error, Error::Io { source, .. } if quoin_disk::is_device_error(source)) {
                mark_failure(&*dir);
            }
        })
    }
}
