//! Where each extent is: a replica's live map, the layers that its snapshots keep, and lookups through them.

pub(crate) mod borrowing;
pub(crate) mod digests;
pub(crate) mod entry_file;
pub(crate) mod layer;
pub(crate) mod layer_index;
pub(crate) mod layer_space;
pub(crate) mod live_map;
pub(crate) mod map_file;
pub(crate) mod overlay;
pub(crate) mod pool;
pub(crate) mod replica;
pub(crate) mod replicas;
pub(crate) mod uncached;
pub(crate) mod view;
