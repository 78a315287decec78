//! The record of this start, from which the next one learns how it ended (rules A2, C2).

use crate::Error;
use crate::format::Salt;
use crate::format::starts::{self, Starts};
use quoin_disk::{Dir, File, OpenMode};
use quoin_types::{BLOCK_BYTES, BootId, StartMark};
use std::sync::Arc;

/// Tells the next start that the device may have lost unsynced writes, by making the file longer. That needs neither a
/// free block nor the device. It fails only if the filesystem has shut down, and the next start then finds another mount.
pub(crate) fn mark_failure(dir: &dyn Dir) {
    let _ =
        dir.open(starts::NAME, OpenMode::Existing).and_then(|file| file.set_len(starts::BYTES + BLOCK_BYTES));
}

pub(crate) struct StartLog {
    file: Arc<dyn File>,
    salt: Salt,
    /// The boot of the running kernel.
    boot: BootId,
    /// The newer record in the file.
    last: Starts,
    /// Whether the start before this one ended with a failure of the device.
    pub(super) had_failed: bool,
}

impl StartLog {
    /// Records start number `count`, durably. `last` is the record of the one before.
    pub(super) fn begin(
        dir: &dyn Dir,
        salt: Salt,
        last: Starts,
        count: u64,
        boot: BootId,
        mark: StartMark,
    ) -> Result<Self, Error> {
        let file = dir.open(starts::NAME, OpenMode::Existing).map_err(Error::io(starts::NAME))?;
        let has_failed = file.len().map_err(Error::io(starts::NAME))? > starts::BYTES;
        let mount = dir.mount_id();
        let is_remounted = mount.zip(last.mount).is_some_and(|(now, then)| now != then);
        let is_record_lost = last.count + 1 < count;
        let has_lost_cache =
            is_record_lost || (!last.clean && (last.boot != boot || is_remounted || has_failed));
        let mut this = Self { file, salt, boot, last, had_failed: has_failed };
        // A2: another boot stays on record until the caller has noted what the loss means.
        let boot = if has_lost_cache { BootId(boot.0.map(|byte| !byte)) } else { boot };
        this.write(Starts { count, boot, mount, clean: false, mark, ..last })?;
        if has_failed {
            quoin_types::mark!("recovery.after_disk_failure");
            this.file.set_len(starts::BYTES).map_err(Error::io("writing starts"))?;
        }
        Ok(this)
    }

    pub(crate) fn count(&self) -> u64 {
        self.last.count
    }

    /// Whether there was a loss of power, or of the page cache, that is not noted yet.
    pub(super) fn power_was_lost(&self) -> bool {
        self.last.boot != self.boot
    }

    pub(super) fn power_loss_noted(&mut self) -> Result<(), Error> {
        self.write(Starts { boot: self.boot, ..self.last })
    }

    /// Records a clean shutdown, unless that would hide a loss of power from the next start.
    pub(super) fn shut_down(&mut self) -> Result<(), Error> {
        self.write(Starts { clean: !self.power_was_lost(), ..self.last })
    }

    /// Overwrites the older record.
    fn write(&mut self, starts: Starts) -> Result<(), Error> {
        let next = Starts { sequence: self.last.sequence + 1, ..starts };
        let written = self.file.write_at(&next.encode(self.salt), next.offset());
        written.and_then(|()| self.file.sync()).map_err(Error::io("writing starts"))?;
        self.last = next;
        Ok(())
    }
}
