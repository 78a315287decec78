//! All tests of the crate that use it from outside, as one program: a program for each file takes far longer to build.

mod blocks;
mod borrowing;
mod common;
mod deferred;
mod failing_devices;
mod faults;
mod in_flight;
mod kill;
mod large_reads;
mod layer_rules;
mod layers;
mod limits;
mod offline;
mod placed;
mod room;
mod scrub;
mod shared_syncs;
mod snapshot_space;
mod twin;
mod upgrade;
mod write_back;
mod write_through;
mod zeroes;
