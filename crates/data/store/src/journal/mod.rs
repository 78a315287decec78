//! The journal: a ring of pre-written files, appended to in batches by one writer.
//!
//! A position counts the bytes since the ring was made, and only rises. Its place in the files is the remainder by the
//! ring's size. The engine ensures that the head is never further than that ahead of the tail.

pub(crate) mod append;
pub(crate) mod durability;
pub(crate) mod reader;
pub(crate) mod ring;
pub(crate) mod sync;
mod write_through;
pub(crate) mod writer;
