//! U1, U2: a write that a client has left in a named connection never undoes one that it makes on a later connection.
//! The history's checker cannot tell, because it lets a write without an answer happen at any time.
//!
//! A later write counts only within its epoch, because a loss or a rollback may undo it. It does not count if the client
//! has gone back to an earlier attachment, at another gateway.

use crate::queue::Nanos;
use quoin_history::{History, Operation, What};
use quoin_types::collections::HashMap;

/// Who has left a write, and when.
#[derive(Clone, Copy)]
pub(crate) struct Left {
    pub(crate) client: u64,
    pub(crate) epoch: u64,
    pub(crate) at: Nanos,
}

/// Such writes, by their values.
#[derive(Default)]
pub(crate) struct ReplacedWrites(HashMap<u64, Left>);

impl ReplacedWrites {
    pub(crate) fn push(&mut self, value: u64, left: Left) {
        self.0.insert(value, left);
    }

    pub(super) fn check(&self, history: &History) -> Result<(), String> {
        for read in history.operations() {
            let What::Read { block, value } = read.what else { continue };
            let Some(left) = self.0.get(&value).filter(|left| left.epoch <= read.epoch) else { continue };
            let is_undone = |write: &Operation| {
                matches!(write.what, What::Write { block: written, .. } if written == block)
                    && write.client == left.client
                    && write.epoch == read.epoch
                    && write.start_ns > left.at
                    && write.end_ns.is_some_and(|end_ns| end_ns < read.start_ns)
            };
            if history.operations().iter().any(is_undone) {
                return Err(format!("a replaced connection has undone a newer write: {read:?}"));
            }
        }
        Ok(())
    }
}
