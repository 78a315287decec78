//! Backups of snapshots in a repository: the format, and everything that writes, reads, checks and deletes them.
//! `docs/internals/backup-format.md` describes the format, and `docs/internals/backups.md` the rules.
//!
//! This crate uses no socket, clock, thread, runtime or random source. Each operation is an `async` function, which
//! here is only a way to write a state machine: it puts calls into a queue ([`Calls`]), and continues when they are
//! answered. A [`Bucket`] has the calls for objects, and a [`Source`] those for the snapshot that is backed up. A shell
//! awaits the operation while it answers them. An event loop, such as the simulator's, wraps it in a [`Task`].
//!
//! Operations do not retry and have no timeouts; that is up to whoever answers. Dropping one at any moment is harmless.
//!
//! | to | use |
//! |---|---|
//! | create or open a repository, and list its backups | [`Repository`] |
//! | make a backup | [`back_up`] |
//! | delete backups, or note damage | [`edit`] |
//! | do without a head that is lost or damaged | [`repair`], [`clear`] |
//! | delete the objects that nothing needs | [`collect`] |
//! | keep a backup from being collected | [`pin`], [`unpin`], [`pins`] |
//! | say that a standby has taken over | [`announce`], [`notices`] |
//! | read a backup anywhere, or compare two | [`Image`] |
//! | read or verify all of a backup | [`Scan`], [`check`] |
//! | read all that a series needs, and note what is damaged | [`read_back`], [`spot_check`], [`mark`] |
//! | find the backups that need a lost object | [`check_objects`] |
//! | see before a restore that its objects exist | [`lacking()`] |
//!
//! ```
//! use quoin_backup::{Bucket, Key, MemoryBucket, Repository, Task};
//!
//! let (bucket, mut calls) = Bucket::new();
//! let (key_file, random) = (Key::new([1; 32]), Key::new([2; 32]));
//! let mut task = Task::new(async move { Repository::init(bucket, &key_file, random, [3; 16]).await });
//! let mut objects = MemoryBucket::default();
//! while task.poll().is_none() {
//!     objects.carry_out(calls.take().unwrap());
//! }
//! assert!(objects.objects.contains_key("format"));
//! ```

mod bucket;
mod calls;
mod check;
mod collect;
mod error;
mod format;
mod heads;
mod image;
mod job;
mod lacking;
mod memory;
mod notice;
mod objects;
mod pieces;
mod pin;
mod read_back;
mod repository;
mod scan;
mod source;

pub use bucket::{Action, Bucket, BucketCall, Cause, Listed, Trouble};
pub use calls::{Calls, Reply, Task};
pub use check::{Findings, check};
pub use collect::{Collected, collect};
pub use error::Error;
pub use format::head::{BACKUPS_MAX, Backup, Description, Group, Head, Volume, WrappedKey};
pub use format::keys::{Hash, Key};
pub use format::manifest::Basis;
pub use format::names::{BadName, JobId, PackId, PinId, Series};
pub use format::{PACK_BYTES_MAX, VERSION};
pub use image::{Fetched, Image, READ_AHEAD_BYTES};
pub use job::{Accepted, Draft, Order, Outcome, Progress, Subject, Tuning, back_up, clear, edit, repair};
pub use lacking::lacking;
pub use memory::MemoryBucket;
pub use notice::{Notice, NoticeId, announce, notices, read_notice};
pub use objects::check_objects;
pub use pin::{Pin, pin, pins, read_pin, unpin};
pub use read_back::{Damage, Part, mark, read_back, spot_check};
pub use repository::{KeyState, Listing, Repository, SERIES_AT_ONCE};
pub use scan::{Content, Sample, Scan, Scanned};
pub use source::{Changes, Source, SourceCall};
