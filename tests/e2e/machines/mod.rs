//! The package and its units, on machines with real systemd.

mod alerts;
mod backups;
mod by_hand;
mod cable;
mod check_config;
mod disks;
pub(crate) mod drill;
mod install;
mod networks;
mod private;
mod released;
