//! All tests of the crate that use it from outside, as one program: a program for each file takes far longer to build.

mod compare_and_write;
mod control;
mod encryption;
mod exports;
mod iscsi;
mod limits;
mod long_requests;
mod many_volumes;
mod sectors;
mod shards;
mod snapshots;
mod sources;
mod turns;
mod volume;
mod withdrawals;
mod world;
mod write_cache;
