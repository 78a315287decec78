//! Hash tables whose order depends only on the operations on them, so that a run can be repeated exactly.
//!
//! Use them only for keys that Quoin itself assigns. For keys that others choose, use the standard library's tables,
//! which resist deliberate collisions.

use foldhash::fast::FixedState;

/// A hash map with a fixed seed.
pub type HashMap<K, V> = std::collections::HashMap<K, V, FixedState>;
/// A hash set with a fixed seed.
pub type HashSet<T> = std::collections::HashSet<T, FixedState>;
