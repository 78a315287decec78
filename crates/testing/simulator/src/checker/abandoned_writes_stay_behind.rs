//! A write that an initiator has aborted, or left in a former session, never happens after what that initiator does
//! next with the block. The history's checker decides that: such a write gets the end of the next access as its own.
//!
//! A read through an earlier attachment does not count. That one may still read under its leases, but the initiator
//! cannot repeat the write there.

use crate::queue::Nanos;
use quoin_history::{History, Operation, What};
use quoin_types::collections::HashMap;

/// Writes without an answer, each with the time at which it was abandoned.
#[derive(Default)]
pub(crate) struct AbandonedWrites(Vec<(Operation, Nanos)>);

impl AbandonedWrites {
    pub(crate) fn push(&mut self, write: Operation, now: Nanos) {
        self.0.push((write, now));
    }

    /// Moves them into a history that is otherwise complete. One whose value nobody has read may not have happened, so
    /// its outcome stays unknown.
    pub(super) fn add_to(&mut self, history: &mut History) {
        if self.0.is_empty() {
            return;
        }
        let mut by_block: HashMap<u64, Vec<Operation>> = HashMap::default();
        for operation in history.operations() {
            if let What::Read { block, .. } | What::Write { block, .. } = operation.what {
                by_block.entry(block).or_default().push(*operation);
            }
        }
        for (write, abandoned_at) in self.0.drain(..) {
            let What::Write { block, value, .. } = write.what else { continue };
            let others = by_block.entry(block).or_default();
            let has_happened = others.iter().any(|other| other.what == What::Read { block, value });
            let later =
                others.iter().filter(|other| other.client == write.client && other.start_ns >= abandoned_at);
            let later =
                later.filter(|other| other.epoch >= write.epoch || matches!(other.what, What::Write { .. }));
            let end_ns = later.filter_map(|other| other.end_ns).min().filter(|_| has_happened);
            history.push(Operation { end_ns, ..write });
        }
    }
}
