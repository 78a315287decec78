//! End-to-end tests of everything that users rely on, with real processes and clients.
//!
//! They run side by side on a busy machine, so they check the order of events or count them, and never measure. How
//! long something takes is a question for `cargo xtask bench`.
//!
//! `cargo xtask test` builds what they need and runs them. To run them by hand, use `cargo build` and then
//! `cargo test -p quoin-e2e NAME -- --nocapture`. `E2E_KEEP=1` keeps the directory of a failed test.

mod admission;
mod api;
mod attach;
mod backups;
mod bin;
mod block_status;
mod checked_load;
mod clients;
mod command_line;
mod console;
mod copies;
mod crashes;
mod csi_controller;
mod csi_node;
mod csi_pools;
mod csi_sources;
mod csi_zones;
mod dev_cluster;
mod direct_io;
mod disk_export;
mod drain;
mod drill;
mod encryption;
mod fencing;
mod filesystems;
mod full_disk;
mod gateways;
mod groups;
mod guest;
mod healthy;
mod identity;
mod import;
mod io_limits;
mod iscsi;
mod kubectl;
mod lifecycle;
mod limits;
mod lineage;
mod long_requests;
mod lost_blocks;
mod machines;
mod majority;
mod managers;
mod manual;
mod migration;
mod names;
mod nbd_access;
mod network;
mod outages;
mod overload;
mod pacemaker;
mod packages;
mod partitions;
mod placement;
mod policies;
mod postgres;
mod proxmox;
mod questions;
mod real_image;
mod rebuild;
mod recoveries;
mod reference;
mod release;
mod released;
mod repair;
mod restart;
mod roles;
mod rot;
mod rotation;
mod salvage;
mod scripts;
mod segments;
mod shared_memory;
mod shared_volumes;
mod shares;
mod shutdown;
mod slow;
mod snapshot_reads;
mod sources;
mod space;
mod support_bundle;
mod takeover;
mod thin;
mod threads;
mod tls;
mod units;
mod upgrade;
mod why_slow;

use std::time::Duration;

/// How long any step may take. Only something that hangs should reach this.
const PATIENCE: Duration = Duration::from_secs(60);
/// How long a lease lasts (rule R2).
const LEASE: Duration = Duration::from_secs(2);
