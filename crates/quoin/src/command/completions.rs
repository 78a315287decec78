//! `quoin completions`.

use crate::failure::Failure;
use crate::view;
use clap::Args;
use clap_complete::Shell;

#[derive(Debug, Args)]
pub(crate) struct CompletionsArgs {
    /// The shell to print the script for
    shell: Shell,
}

pub(crate) fn run(args: &CompletionsArgs, mut program: clap::Command) -> Result<(), Failure> {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut program, "quoin", &mut script);
    view::print(&String::from_utf8_lossy(&script)).map(drop)
}
