//! `quoin init`, `join`, `disk add`, `backup setup` and `leave`: the commands that set up this machine for the packaged
//! systemd units.
//!
//! They write the files and start the units that an operator would, and no role depends on them afterwards. Each step
//! first looks at what is there, so a command that was interrupted continues when it is repeated. What cannot be seen
//! later is noted in the [`record`] before the step. All changes go through [`host::Host`], which `--dry-run` only lists.

mod address;
pub(crate) mod backups;
pub(crate) mod disk;
mod edits;
mod firewalld;
mod host;
pub(crate) mod init;
pub(crate) mod join;
pub(crate) mod leave;
mod membership;
mod memory;
mod mover;
mod paste;
mod ports;
mod record;
#[cfg(test)]
mod released;
mod renumber;
mod roles;
mod service;
mod settings;

pub(crate) use host::output_of;

use crate::options::value::{MemberName, Name, Value};
use crate::units::duration::Period;
use clap::Args;

/// Where the units expect their files, whatever `QUOIN_CONFIG_DIR` says.
const CONFIG_DIR: &str = crate::installed::DIR;
/// Where the units may write.
const STATE_DIR: &str = "/var/lib/quoin";

#[derive(Debug, Args)]
struct StepArgs {
    /// Only show the steps
    #[arg(long)]
    dry_run: bool,
    /// How long to wait for a role or the managers. After a timeout, run the command again to resume
    #[arg(long, value_name = "DURATION", num_args = 0..=1, default_value = "2m", default_missing_value = "2m")]
    wait: Period,
}

#[derive(Debug, Args)]
struct MachineArgs {
    /// This machine's name in the cluster [default: its host name, or the name in the token]
    #[arg(long, value_parser = MemberName::read)]
    name: Option<MemberName>,
    /// The IP address or DNS name at which the other machines reach this one; `quoin join` also changes it [default: its only address, or ask]
    #[arg(long, value_name = "HOST", value_parser = address::read)]
    address: Option<String>,
    /// This machine's address on a separate network for the volumes' data; `quoin join` also changes it, or removes it with `none`
    #[arg(long, value_name = "HOST", value_parser = address::read)]
    data_address: Option<String>,
    /// The rack or room of this machine; copies are spread over zones, and reads prefer their own
    #[arg(long, value_name = "NAME", value_parser = <Name as Value>::read)]
    zone: Option<Name>,
    /// Also set up a mover, whose repositories you write into its file. `quoin backup setup` does all of that
    #[arg(long)]
    mover: bool,
}
