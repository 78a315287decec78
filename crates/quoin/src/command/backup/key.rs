//! `quoin backup key`. A change takes two commands, so that all movers and sites can get the new key in between.

use super::RepositoryArgs;
use crate::failure::Failure;
use crate::secrets::refuse_exposed;
use crate::view::Report;
use crate::view::table::table;
use clap::Subcommand;
use quoin_backup::{KeyState, Repository};
use quoin_types::hex;
use serde_json::json;
use std::path::{Path, PathBuf};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Let another key file open the repository too
    Add {
        /// The file from `quoin key generate`
        file: PathBuf,
        #[command(flatten)]
        location: RepositoryArgs,
    },
    /// List the keys that open the repository, and those that were removed
    List(RepositoryArgs),
    /// Keep a key from opening the repository, for good. This does not encrypt the backups anew
    Remove {
        /// The key's id, as `quoin backup key list` shows it
        id: String,
        #[command(flatten)]
        location: RepositoryArgs,
    },
}

pub(super) async fn run(command: &Command) -> Result<Report, Failure> {
    match command {
        Command::Add { file, location } => add(&location.open().await?, file).await,
        Command::List(location) => list(&location.open().await?).await,
        Command::Remove { id, location } => remove(location, id).await,
    }
}

async fn add(repository: &Repository, file: &Path) -> Result<Report, Failure> {
    refuse_exposed(&[file.to_owned()])?;
    let added = hex::encode(&quoin_backup_shell::add_key_file(repository, file).await?);
    let current = hex::encode(&repository.key_file_id());
    let mut text = format!("key {added} opens the repository\n");
    if added != current {
        text += &format!(
            "Keep a copy outside the cluster, and give it to the movers of all sites. Then remove the old key, {current}.\n"
        );
    }
    Ok(Report::new(text, json!({ "added": added, "current": current })))
}

async fn list(repository: &Repository) -> Result<Report, Failure> {
    let (mut rows, mut keys) = (Vec::new(), Vec::new());
    for (id, state) in repository.key_files().await? {
        let is_current = id == repository.key_file_id();
        let (word, words) = match state {
            KeyState::Active => ("active", "active"),
            KeyState::Removed => ("removed", "removed"),
            KeyState::Lingering => ("lingering", "removed, but it still opens the repository"),
        };
        let note = if is_current { " (in key_file)" } else { "" };
        rows.push(vec![hex::encode(&id), format!("{words}{note}")]);
        keys.push(json!({ "id": hex::encode(&id), "state": word, "current": is_current }));
    }
    Ok(Report::new(table(&["KEY", "STATE"], rows, 0, "no keys"), json!({ "keys": keys })))
}

async fn remove(location: &RepositoryArgs, digits: &str) -> Result<Report, Failure> {
    const HINT: &str =
        "give the new key to all movers and to `key_file` first; `quoin backup key list` shows the ids";
    let id = hex::decode_16(digits).map_err(|_| {
        Failure::bad_usage("a key's id has 32 hexadecimal digits")
            .hint("`quoin backup key list` shows the ids")
    })?;
    location.open().await?.remove_key_file(id).await.map_err(|error| {
        let hint = error.hint().unwrap_or(HINT);
        Failure::from(error).hint(hint)
    })?;
    let text = format!(
        "removed key {digits}\nIt still works with any copy or old version of its objects in keys/, also for future backups.\n"
    );
    Ok(Report::new(text, json!({ "removed": digits })))
}
