//! Where copies go, and when snapshots are due. Plans depend only on their arguments.

pub mod away;
pub mod capacity;
pub mod changes;
pub mod drills;
pub mod expiry;
pub mod filesystems;
pub mod placement;
pub mod policies;
pub mod repair;
pub mod sizes;
pub mod upkeep;
