//! The part of an [`crate::ApplyJob`] that gets blocks from the filesystem and gives them back.

use super::slots::SlotRun;
use quoin_disk::File;

#[derive(Default)]
pub(crate) struct SpaceWork {
    pub(super) allocate: Option<SlotRun>,
    /// E2: free slots, which give their blocks back. No checkpoint and no read needs their content.
    pub(super) punch: Vec<SlotRun>,
}

pub(crate) struct SpaceDone {
    pub(super) allocated: Option<Allocated>,
    /// Each run, and whether it has given its blocks back.
    pub(super) punched: Vec<(SlotRun, bool)>,
}

/// The result of allocating blocks for slots.
pub(super) struct Allocated {
    /// The slots that have blocks now.
    pub(super) run: SlotRun,
    /// Whether the filesystem had no blocks for the rest.
    pub(super) lacks_space: bool,
}

impl SpaceWork {
    pub(crate) fn is_empty(&self) -> bool {
        self.allocate.is_none() && self.punch.is_empty()
    }

    /// A failure does not matter: a write that needs a slot tries again, and reports a lack of space.
    pub(crate) fn run(self, data: &dyn File) -> SpaceDone {
        let punch = |run: SlotRun| {
            let punched = data.punch(run.byte_offset(), run.bytes());
            if let Err(error) = &punched {
                tracing::warn!(%error, "cannot give the space of free slots back to the filesystem");
            }
            (run, punched.is_ok())
        };
        let allocated = self.allocate.map(|run| allocate_some(data, run));
        SpaceDone { allocated, punched: self.punch.into_iter().map(punch).collect() }
    }
}

/// Allocates blocks for slots: for all of them, or for as many of the first ones as the filesystem has blocks for.
pub(super) fn allocate_some(data: &dyn File, mut run: SlotRun) -> Allocated {
    let mut lacks_space = false;
    while run.count > 0 {
        match data.allocate(run.byte_offset(), run.bytes()) {
            Ok(()) => break,
            Err(error) if quoin_disk::is_lack_of_space(&error) => {
                lacks_space = true;
                run.count /= 2;
            }
            // Writes to these slots will report the problem.
            Err(_) => run.count = 0,
        }
    }
    Allocated { run, lacks_space }
}
