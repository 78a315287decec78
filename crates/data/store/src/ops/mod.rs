//! The operations on replicas. Those that change something prepare all that could fail, and then append a record.

pub(crate) mod block_status;
pub(crate) mod extents;
pub(crate) mod losses;
pub(crate) mod peer_extent;
pub(crate) mod placement;
pub(crate) mod read;
pub(crate) mod scrub;
pub(crate) mod snapshot;
pub(crate) mod write;
pub(crate) mod zero;
