//! `quoin key`. It works on files, and needs no cluster.

use super::repeat::{RepeatFlag, with_changed};
use crate::common_args::WithClient;
use crate::failure::Failure;
use crate::runtime::block_on;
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
        #[command(flatten)]
        repeat: RepeatFlag,
    },
}

pub(crate) fn run(WithClient { client, command }: WithClient<Command>) -> Result<(), Failure> {
    match command {
        Command::Generate { to, repeat } => block_on(async {
            let (report, is_new) = repeat.find_or_create(async || find(&to), async { generate(&to) }).await?;
            with_changed(report, is_new).print(client.output)
        }),
    }
}

fn find(path: &Path) -> Result<Option<Report>, Failure> {
    let file = path.display().to_string();
    match quoin_keys::is_key_file(path) {
        Ok(true) => {
            Ok(Some(Report::new(format!("{file} already has a key\n"), serde_json::json!({ "file": file }))))
        }
        Ok(false) => Err(Failure::failed(format!("{file} already exists, but is not a key file"))
            .hint("a key file has 64 hexadecimal digits and nothing else")),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(Failure::io(format_args!("read {file}"), &error)),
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
