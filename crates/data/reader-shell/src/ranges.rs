//! Turns the answer to a status request into ranges of bytes.

use quoin_types::BLOCK_BYTES;
use quoin_types::block::{BlockRun, BlockState};
use std::ops::Range;

/// The ranges whose state is wanted, with neighbours joined, and the offset at which the runs end.
pub fn ranges(
    offset: u64,
    runs: &[BlockRun],
    is_wanted: impl Fn(BlockState) -> bool,
) -> (Vec<Range<u64>>, u64) {
    let (mut found, mut at) = (Vec::<Range<u64>>::new(), offset);
    for run in runs {
        let end = at + u64::from(run.blocks) * BLOCK_BYTES;
        match found.last_mut() {
            _ if !is_wanted(run.state) => {}
            Some(last) if last.end == at => last.end = end,
            _ => found.push(at..end),
        }
        at = end;
    }
    (found, at)
}

#[cfg(test)]
mod tests {
    use super::*;
    use BlockState::{Data, Hole, Unchanged, Zero};

    #[test]
    fn neighbours_are_joined_and_unwanted_runs_count_towards_the_end() {
        let runs = [Data, Hole, Unchanged, Zero, Unchanged].map(|state| BlockRun { blocks: 2, state });
        let found = ranges(4096, &runs, |state| state != Unchanged);
        assert_eq!(found, (vec![4096..5 * 4096, 7 * 4096..9 * 4096], 11 * 4096));
    }
}
