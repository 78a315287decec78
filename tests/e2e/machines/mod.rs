//! The package and its units, on machines with real systemd.

mod alerts;
mod by_hand;
mod check_config;
pub(crate) mod drill;
mod install;
mod released;
