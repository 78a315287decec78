//! Election timeouts that depend on a seed. raft-rs draws them from the thread's generator, which tests and simulators
//! cannot repeat, so they are replaced with these.

use quoin_types::random::mix;

/// A number from `low` up to, but not including, `high`, which depends only on the other arguments.
pub(crate) fn drawn(seed: u64, term: u64, role: u64, low: usize, high: usize) -> usize {
    let span = high.saturating_sub(low).max(1) as u64;
    let number = mix(mix(mix(seed).wrapping_add(term)).wrapping_add(role));
    low + usize::try_from(number % span).unwrap_or(0)
}
