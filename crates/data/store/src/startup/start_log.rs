//! The record of this start, from which the next one learns how it ended (rules A2, C2).

use crate::Error;
use crate::format::Salt;
use crate::format::starts::{self, Starts};
use quoin_disk::{Dir, File, OpenMode};
use quoin_types::{BootId, StartMark};
use std::sync::Arc;

pub(crate) struct StartLog {
    file: Arc<dyn File>,
    salt: Salt,
    /// The boot of the running kernel.
    boot: BootId,
    /// The newer record in the file.
    last: Starts,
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
        let mut this = Self { file, salt, boot, last };
        // A2: the former boot stays on record until the caller has noted what the loss of power means.
        let boot = if last.clean { boot } else { last.boot };
        this.write(Starts { count, boot, clean: false, mark, ..last })?;
        Ok(this)
    }

    pub(crate) fn count(&self) -> u64 {
        self.last.count
    }

    /// Whether there was a loss of power that is not noted yet.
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
