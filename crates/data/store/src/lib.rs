//! The disk engine: one directory is one disk, with a journal, extent maps and data slots.
//!
//! [`Engine`] is a synchronous state machine with one owner. It has no clock, no thread and no random source, and
//! reaches the disk only through the traits of `quoin_disk`. Work that has to wait for the device (data of whole
//! extents, syncs, checkpoints, uncached reads) is handed out as jobs, which may run on any thread. The owner calls
//! everything else. The engine knows nothing of epochs, sessions or peers: a replica's replication state is opaque to
//! it (`meta`).
//!
//! A change begins in `ops`, which prepares it in `maps` and `space`. It then passes through `journal`, `apply`,
//! `write_back` and `checkpoint`. `startup` opens and recovers a disk. It reads the `summary` instead of the maps, and leaves
//! those to the `survey`. `offline` reads a disk without changing it, and `format` has the bytes, which
//! `docs/internals/disk-format.md` describes, too.
//!
//! The rules E1–E11 of `docs/internals/replication-disk.md` are cited at the fields and the code that keep them.

mod apply;
mod bitmap;
mod checkpoint;
mod device;
mod engine;
mod error;
mod format;
mod journal;
mod maps;
mod offline;
mod ops;
mod options;
mod shared_sync;
mod space;
mod speed;
mod startup;
mod summary;
mod survey;
mod task;
mod write_back;

pub use apply::queue::{ApplyDone, ApplyJob};
pub use checkpoint::state::{CheckpointDone, CheckpointJob};
pub use engine::{Engine, ReplicaView};
pub use error::Error;
pub use format::DiskFormat;
pub use journal::sync::{SyncDone, SyncJob};
pub use maps::layer_space::{ReplicaSpace, SnapshotSpace};
pub use maps::uncached::MapRead;
pub use maps::view::View;
pub use offline::check;
pub use offline::contents::{Contents, StoredReplica, contents};
pub use offline::dump::dump;
pub use offline::report::{Part, Problem, Progress, Report};
pub use offline::stopped::{StoppedDisk, StoredExtent, StoredMap};
pub use ops::placement::{PlaceDone, PlaceId, PlaceJob};
pub use ops::read::{ExtentContent, ExtentOutcome, ExtentPlan, ReadAhead, ReadOutcome, ReadPlan, ReadWindow};
pub use ops::scrub::{Damage, Harm, Scrub, ScrubJob, ScrubReport};
pub use ops::snapshot::Snapshot;
pub use options::{Identity, Lsn, Opened, Options, Space, Statistics};
pub use speed::{Average, Latency, Speed};
pub use startup::open::DATA as DATA_FILE;
pub use startup::unopened::{LastStart, Unopened};
