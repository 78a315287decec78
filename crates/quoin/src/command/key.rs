//! `quoin key`. It works on files, and needs no cluster.

use crate::common_args::WithClient;
use crate::failure::Failure;
use crate::view::Report;
use clap::Subcommand;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Write a new key file, for encrypted volumes or for a repository of backups
    Generate {
        /// The file to create
        #[arg(long, value_name = "FILE")]
        to: PathBuf,
    },
}

pub(crate) fn run(WithClient { client, command }: WithClient<Command>) -> Result<(), Failure> {
    match command {
        Command::Generate { to } => generate(&to)?.print(client.output),
    }
}

fn generate(path: &Path) -> Result<Report, Failure> {
    let file = path.display().to_string();
    quoin_keys::generate(path).map_err(|error| match error.kind() {
        ErrorKind::AlreadyExists => Failure::failed(format!("{file} already exists"))
            .hint("choose another name; what was encrypted with the key in that file still needs it"),
        _ => Failure::io(format_args!("write {file}"), &error),
    })?;
    let text = format!(
        "wrote a key to {file}\nKeep a copy outside the cluster: without it, nobody can read what it encrypts.\n"
    );
    Ok(Report::new(text, serde_json::json!({ "file": file })))
}
