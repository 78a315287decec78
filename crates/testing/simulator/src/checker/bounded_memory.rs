//! Processes hold a limited amount of data, whatever happens to the others:
//!
//! - What waits to be sent to a storage node fits the segments' windows, and the session's credit. A replica that is too slow leaves the stream.
//! - The writes that a gateway keeps, for all its volumes and shards, stay within its budget and one write for each volume
//!   (rule W2).
//! - Data that a storage node has not applied in place yet fits its journal, and a batch that waits for room in it.

use crate::world::{World, options};

/// The writer's window: the most bytes of a segment that are on their way to one voter without an answer.
const WINDOW_BYTES: usize = 16 << 20;
/// The most that a storage node allows a session to send ahead (rule W5).
const CREDIT_BYTES: usize = 64 << 20;
/// What may wait beyond the window: the write that exceeds it, reads, orders and heartbeats.
const SLACK_BYTES: usize = 2 << 20;
/// The write that may exceed the bound on kept writes: clients write 40 blocks at most.
const LARGEST_WRITE_BYTES: usize = 256 << 10;
/// The same where volumes are filled from their sources, or clients write in bulk: a write of 1 MiB with its checksums.
const LARGEST_FILL_BYTES: usize = 1025 << 10;

/// The most that any process has held so far.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct MemoryPeak {
    /// By a gateway, less the one write by which each volume may exceed the budget.
    retained_bytes: usize,
    /// By a storage node.
    unapplied_bytes: u64,
}

impl MemoryPeak {
    /// Updates the maxima from all processes.
    pub(crate) fn updated(self, world: &World) -> Self {
        let running = world.gateways.iter().filter_map(|process| process.running.as_ref());
        let is_large = world.setup.has_sources || world.setup.link_bytes_per_second.is_some();
        let largest = if is_large { LARGEST_FILL_BYTES } else { LARGEST_WRITE_BYTES };
        let retained = running.map(|running| {
            running.reports().map(|report| report.retained_bytes.saturating_sub(largest)).sum::<usize>()
        });
        let nodes = world.nodes.iter().filter_map(|process| process.node.as_ref());
        let unapplied = nodes.map(|node| node.engine().unapplied_bytes());
        Self {
            retained_bytes: retained.max().unwrap_or_default().max(self.retained_bytes),
            unapplied_bytes: unapplied.max().unwrap_or_default().max(self.unapplied_bytes),
        }
    }
}

/// Checks the maxima of the whole run.
pub(crate) fn check(world: &World) -> Result<(), String> {
    let segments = || world.managers.volumes().map(|volume| volume.segments.len());
    let below = |what: &str, most: usize, bound: usize| {
        if most <= bound {
            Ok(())
        } else {
            Err(format!("{most} bytes {what}, and at most {bound} are allowed"))
        }
    };
    let queued = world.network.queued_bytes_max;
    below(
        "waited to be sent to one storage node",
        queued,
        ((WINDOW_BYTES + SLACK_BYTES) * segments().sum::<usize>()).min(CREDIT_BYTES + SLACK_BYTES),
    )?;
    let kept = world.setup.retained_total_bytes_max();
    below("of writes were kept by a gateway", world.memory_peak.retained_bytes, kept)?;
    let options = options(&world.setup);
    let journal = (options.journal_file_bytes * u64::from(options.journal_files)) as usize;
    let bound = journal + journal / 2;
    below("were not applied yet on a storage node", world.memory_peak.unapplied_bytes as usize, bound)
}
