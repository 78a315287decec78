//! How many map entries may be [deferred](crate::write_back), and the room for them in the checkpoint files.
//!
//! The room comes first, so that deferring never makes a checkpoint fail on a full filesystem. Without it, entries go
//! straight to their maps.

use crate::format::checkpoint::{Checkpoint, LISTED_ENTRY_BYTES};
use crate::{Engine, Error};

/// The most deferred entries: 12.5 MiB in a checkpoint. That is what scattered writes to 1 TiB gather.
const DEFERRED_MAX: u64 = 128 << 10;
/// They take at most this part of the journal's size, because a smaller journal needs checkpoints more often.
const JOURNAL_PARTS: u64 = 32;

impl Engine {
    /// Lets entries be deferred, if the checkpoint files have room for them or, with `may_grow`, can get it.
    pub(crate) fn allow_deferring(&self, may_grow: bool) {
        let wanted = DEFERRED_MAX.min(self.journal.ring().bytes() / JOURNAL_PARTS / LISTED_ENTRY_BYTES);
        if self.write_back.entries.limit() as u64 == wanted {
            return;
        }
        let bytes = self.checkpoints.bytes_without_entries() + wanted * LISTED_ENTRY_BYTES;
        let grows = || may_grow && !self.space().filesystem_full && self.checkpoints.make_fit(bytes).is_ok();
        if self.checkpoints.fits(bytes) || grows() {
            self.write_back.entries.set_limit(wanted as usize);
        }
    }

    /// Makes room for this checkpoint, and for as many entries as the next one may list. If the filesystem has no
    /// room for those, deferring stops.
    pub(super) fn make_checkpoint_fit(&mut self, checkpoint: &Checkpoint) -> Result<(), Error> {
        let bytes = |entries: usize| checkpoint.bytes_without_entries() + entries as u64 * LISTED_ENTRY_BYTES;
        self.with_blocks(|engine| engine.checkpoints.make_fit(bytes(checkpoint.entry_count())))?;
        if self.checkpoints.make_fit(bytes(self.write_back.entries.limit())).is_err() {
            self.write_back.entries.set_limit(0);
        }
        Ok(())
    }
}
