//! Pools of storage nodes, which messages show as a label.

use crate::v1::{Node, Volume};
use std::collections::BTreeMap;

/// The label that shows the pool of a node, or the one that a volume asks for. A node in the default pool may have it as
/// a plain label.
pub const LABEL: &str = "quoin.io/pool";
/// The pool of the nodes and volumes without that label.
pub const DEFAULT: &str = "default";
/// The chart makes the names of pods and classes from a pool's.
const NAME_BYTES_MAX: usize = 20;

/// The pool that these labels name.
pub fn of(labels: &BTreeMap<String, String>) -> &str {
    labels.get(LABEL).map_or(DEFAULT, String::as_str)
}

/// Checks the name of a pool.
///
/// # Errors
/// What a name looks like.
pub fn check_name(name: &str) -> Result<(), String> {
    let is_valid = (1..=NAME_BYTES_MAX).contains(&name.len())
        && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
        && name.trim_matches('-') == name;
    is_valid.then_some(()).ok_or_else(|| {
        format!("a pool's name has 1 to {NAME_BYTES_MAX} lowercase letters or digits, and may have `-` between them")
    })
}

impl Node {
    /// The pool that it is in.
    pub fn pool(&self) -> &str {
        if self.pool.is_empty() { DEFAULT } else { &self.pool }
    }

    /// Whether it is in this pool, or was given the label by which volumes ask for that.
    pub fn serves(&self, pool: &str) -> bool {
        self.pool() == pool || of(&self.labels) == pool
    }
}

impl Volume {
    /// The pool that it is in, or is moving to.
    pub fn pool(&self) -> &str {
        self.placement.as_ref().map_or(DEFAULT, |placement| of(&placement.on))
    }
}
