//! Where copies go. Plans depend only on their arguments.

pub mod capacity;
pub mod changes;
pub mod placement;
pub mod repair;
pub mod sizes;
