//! The disk engine: one directory is one disk, with a journal, extent maps and data slots.
//!
//! [`Engine`] is a synchronous state machine with one owner. It has no clock, no thread and no random source, and
//! reaches the disk only through the traits of `quoin_disk`. Work that has to wait for the device (data of whole
//! extents, syncs, checkpoints, uncached reads) is handed out as jobs, which may run on any thread. The owner calls
//! everything else. The engine knows nothing of epochs, sessions or peers: a replica's replication state is opaque to
//! it (`meta`).
//!
//! The rules E1–E4 of `docs/internals/replication.md` are cited at the fields and the code that keep them. `docs/internals/disk-format.md`
//! describes the bytes on the disk.

mod apply;
mod blocks;
mod checkpoint;
mod contents;
mod dump;
mod engine;
mod error;
mod extents;
mod format;
mod journal;
mod layer;
mod layer_index;
mod map;
mod offline;
mod open;
mod options;
mod overlay;
mod place;
mod pool;
mod put;
mod read;
mod reader;
mod recover;
mod redo;
mod replayed;
mod replica;
mod report;
mod resize;
mod room;
mod scrub;
mod slot_data;
mod slots;
mod snapshot;
mod sync;
mod tail;
mod task;
mod uncached;
mod unopened;
mod validate;
mod view;
mod write;
mod write_back;
mod write_through;
mod zero;

pub use apply::{ApplyDone, ApplyJob};
pub use checkpoint::{CheckpointDone, CheckpointJob};
pub use contents::{Contents, StoredReplica, contents};
pub use dump::dump;
pub use engine::{Engine, ReplicaView};
pub use error::Error;
pub use extents::{ExtentContent, ExtentOutcome, ExtentPlan};
pub use offline::check;
pub use options::{Identity, Lsn, Opened, Options, Space, Statistics};
pub use place::{PlaceDone, PlaceId, PlaceJob};
pub use read::{ReadOutcome, ReadPlan};
pub use report::{Part, Problem, Progress, Report};
pub use scrub::{Damage, Harm, Scrub, ScrubJob, ScrubReport};
pub use snapshot::Snapshot;
pub use sync::{SyncDone, SyncJob};
pub use uncached::MapRead;
pub use unopened::{LastStart, Unopened};
pub use view::View;
