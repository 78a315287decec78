//! COMPARE AND WRITE is atomic, through whichever gateways it comes: of all that expect the same value, at most one
//! succeeds. And none fails while that value is certainly there. Zeroes prove nothing, because they come back.
//!
//! One that succeeds is also a read and a write in the history.

use quoin_history::{History, Operation, What};

/// A COMPARE AND WRITE that was answered.
pub(crate) struct Swap {
    /// A read of the value that it expected.
    pub(crate) comparison: Operation,
    pub(crate) has_matched: bool,
}

/// A rollback brings values back too, so only operations between the same two are compared.
pub(super) fn check(swaps: &[Swap], history: &History, era_of: impl Fn(u64) -> usize) -> Result<(), String> {
    for (index, Swap { comparison, has_matched }) in swaps.iter().enumerate() {
        if matches!(comparison.what, What::Read { value: 0, .. }) {
            continue;
        }
        let is_same = |other: &Operation| {
            other.what == comparison.what && era_of(other.epoch) == era_of(comparison.epoch)
        };
        let rival = swaps[..index].iter().find(|other| other.has_matched && is_same(&other.comparison));
        if let Some(rival) = rival.filter(|_| *has_matched) {
            return Err(format!("two swaps replace one value:\n  {}\n  {comparison}", rival.comparison));
        }
        // A client only expects what was there before it asked. A lossy attachment may bring that back.
        let shows_it_later = |read: &&Operation| {
            is_same(read) && Some(read.start_ns) > comparison.end_ns && history.lossy().is_empty()
        };
        if !has_matched && let Some(read) = history.operations().iter().find(shows_it_later) {
            return Err(format!(
                "a swap does not find a value that is still there:\n  {comparison}\n  {read}"
            ));
        }
    }
    Ok(())
}
