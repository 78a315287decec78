//! `cargo xtask endurance`: starts the long test with real processes, `tests/endurance`, in a network of its own.

use crate::workspace::{self, at};
use crate::{checks, tools};
use std::fs;
use std::process::Command;

/// About one round, which has every operation and fault.
pub(crate) const MINUTES_MIN: u64 = 4;
pub(super) const NEEDS: &str = "it needs root, /dev/fuse and loop devices";

pub(crate) fn run(seed: Option<u64>, minutes: u64) -> Result<(), String> {
    if !tools::may_mount() {
        return Err(NEEDS.to_owned());
    }
    checks::build()?;
    start(seed.unwrap_or_else(super::fresh_seed), minutes)
}

/// Keeps the logs only after a failure. The error has the command that repeats the run.
pub(super) fn start(seed: u64, minutes: u64) -> Result<(), String> {
    let line = format!("cargo xtask endurance --seed {seed} --minutes {minutes}");
    println!("{line}");
    // A repetition may pass, and must not delete the evidence.
    let logs = workspace::target().join(format!("endurance/{seed}-{}", std::process::id()));
    workspace::empty_dir(&logs)?;
    let binary = std::env::var_os("QUOIN_BINARY").unwrap_or_else(|| workspace::built("quoin").into());
    let mut command = Command::new(workspace::root().join("xtask/scripts/own-network.sh"));
    command.arg(workspace::built("endurance")).env("QUOIN_BINARY", binary);
    command.arg(format!("--seed={seed}")).arg(format!("--minutes={minutes}")).arg("--logs").arg(&logs);
    workspace::run(&mut command)
        .map_err(|reason| format!("{line}\n  {reason}; the logs are in {}", logs.display()))?;
    fs::remove_dir_all(&logs).map_err(at(&logs))
}
