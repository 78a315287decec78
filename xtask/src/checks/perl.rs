//! Checks the plugin for Proxmox VE and its tests, with the rules in `.perlcriticrc`.

use crate::{tools, workspace};
use std::process::Command;

pub(crate) fn run() -> Result<(), String> {
    tools::for_perl()?;
    let mut critic = workspace::in_root(Command::new("perlcritic"));
    workspace::run(critic.args([
        "--profile=.perlcriticrc",
        "--quiet",
        "deploy/proxmox/perl",
        "tests/proxmox",
    ]))
}
