//! `quoin backup generate-key` and `init`.

use super::RepositoryArgs;
use crate::failure::Failure;
use crate::view::Report;
use clap::Args;
use std::io::ErrorKind;
use std::path::PathBuf;

#[derive(Debug, Args)]
pub(crate) struct KeyArgs {
    /// The file to create
    #[arg(long, value_name = "FILE")]
    to: PathBuf,
}

pub(super) fn generate_key(args: &KeyArgs) -> Result<Report, Failure> {
    let file = args.to.display().to_string();
    quoin_backup_shell::generate_key(&args.to).map_err(|error| match error.kind() {
        ErrorKind::AlreadyExists => Failure::failed(format!("{file} already exists"))
            .hint("choose another name; without the key in that file, its backups could not be read"),
        _ => Failure::io(format_args!("write {file}"), &error),
    })?;
    let text = format!(
        "wrote a key to {file}\nKeep a copy outside the cluster: without it, nobody can read the backups.\n"
    );
    Ok(Report::new(text, serde_json::json!({ "file": file })))
}

pub(super) async fn init(args: &RepositoryArgs) -> Result<Report, Failure> {
    let (name, settings) = args.settings()?;
    let (repository, is_new) = settings.init(args.patience()).await?;
    let (url, id) = (settings.url, quoin_types::hex::encode(&repository.id()));
    let text = match is_new {
        true => format!("created repository {name} at {url}\n"),
        false => format!("repository {name} at {url} exists, and its key and permissions work\n"),
    };
    Ok(Report::new(text, serde_json::json!({ "repository": name, "url": url, "id": id, "created": is_new })))
}
