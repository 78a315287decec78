//! `quoin man-pages`, for those who build packages.

use crate::failure::Failure;
use clap::Args;
use std::path::PathBuf;

#[derive(Debug, Args)]
pub(crate) struct ManPagesArgs {
    /// An existing directory
    #[arg(value_name = "DIR")]
    directory: PathBuf,
}

pub(crate) fn run(args: &ManPagesArgs, program: clap::Command) -> Result<(), Failure> {
    let directory = &args.directory;
    clap_mangen::generate_to(program, directory)
        .map_err(|error| Failure::io(format_args!("write manual pages into {}", directory.display()), &error))
}
