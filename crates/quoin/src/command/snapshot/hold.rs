//! `quoin snapshot hold` and `release`.

use super::names;
use crate::client::{Client, Cluster};
use crate::command::volume::lookup;
use crate::failure::Failure;
use crate::view::{Report, lineage};
use clap::Args;
use quoin_api::v1::{HoldSnapshotRequest, SnapshotRef};

#[derive(Debug, Args)]
pub(crate) struct HoldArgs {
    /// The snapshot. `VOLUME SNAPSHOT` means the same
    #[arg(value_name = "VOLUME@SNAPSHOT")]
    first: String,
    /// The hold's name, for example that of a backup job
    #[arg(value_name = "HOLD")]
    second: String,
    /// The hold's name, if the snapshot takes two words
    #[arg(value_name = "HOLD", hide = true)]
    third: Option<String>,
}

pub(crate) async fn run(client: &Client, args: HoldArgs, release: bool) -> Result<Report, Failure> {
    let (snapshot, hold) = match args.third {
        Some(hold) => (Some(args.second), hold),
        None => (None, args.second),
    };
    let (volume_name, name) = names::one(&args.first, snapshot.as_deref())
        .map_err(|failure| failure.hint("the hold's name follows, as in `db@monday audit`"))?;
    let volume = lookup::get(client, volume_name).await?;
    let mut wanted =
        SnapshotRef { volume: Some(volume.reference()), name: name.to_owned(), ..Default::default() };
    if release {
        // The snapshot may have been deleted since it was held, and so have another name.
        let is_meant =
            |known: &str| known == name || known.split_once('~').is_some_and(|(former, _)| former == name);
        let held = volume.snapshots.iter().find(|one| is_meant(&one.name) && one.holds.contains(&hold));
        wanted.id = held.map(|one| one.id).ok_or_else(|| {
            Failure::not_found(format!("volume {volume_name} has no snapshot {name} with the hold {hold}"))
                .hint(format!("`quoin snapshot list {volume_name} --all` shows the holds"))
        })?;
    }
    let request = HoldSnapshotRequest { snapshot: Some(wanted), hold: hold.clone(), release };
    client.ask(Cluster::hold_snapshot, request).await?;
    let text = format!(
        "{} hold {hold} on snapshot {name} of {volume_name}\n",
        if release { "released" } else { "placed" }
    );
    let json = serde_json::json!({ "volume": volume_name, "snapshot": name, "hold": hold, "held": !release });
    Ok(Report::new(text, json))
}

/// A line that says why a snapshot that was just deleted is still there; empty if it is not, or nobody answers.
pub(super) async fn still_needed(client: &Client, volume: &str, name: &str) -> String {
    let Ok(volume) = lookup::get(client, volume).await else { return String::new() };
    let is_meant = |known: &str, id: u64| known == name || known == format!("{name}~{id}");
    let kept = volume.snapshots.iter().rfind(|one| one.hidden && is_meant(&one.name, one.id));
    let line = |kept: &quoin_api::v1::Snapshot| {
        let named = lineage::needed_by(&volume, kept);
        // A job is the only reason that the volume's description leaves out.
        let needed_by = if named.is_empty() { "a backup; see `quoin backup jobs`" } else { &named };
        format!("{}@{} keeps its space while it is needed by {needed_by}\n", volume.name, kept.name)
    };
    kept.map(line).unwrap_or_default()
}
