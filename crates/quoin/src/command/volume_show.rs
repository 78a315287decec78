//! `quoin volume show`.

use crate::client::Client;
use crate::command::node_list;
use crate::failure::Failure;
use crate::units::size::Size;
use crate::view::{Report, iscsi, json, placement, status, table, words};
use clap::Args;
use quoin_api::v1::{GetVolumeRequest, ListVolumesRequest, Volume};
use quoin_rpc::Refusal;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use tonic::{Code, Status};

#[derive(Debug, Args)]
pub(crate) struct ShowArgs {
    /// The volume's name
    name: String,
}

pub(crate) async fn run(client: &Client, args: ShowArgs) -> Result<Report, Failure> {
    let mut volume = get(client, &args.name).await?;
    // Here, unlike in lists, a missing table is an empty one.
    volume.reservations.get_or_insert_default();
    let target = iscsi::Target::of(&volume);
    let nodes = node_list::all(client).await?;
    let names: BTreeMap<u64, String> = nodes.iter().map(|node| (node.id, node.name.clone())).collect();
    let paint = client.paint;
    let mut fields = vec![
        ("name", volume.name.clone()),
        ("id", volume.id.to_string()),
        ("size", Size(volume.size_bytes).to_string()),
        ("segments", format!("{} of {} at most", volume.segments.len(), Size(volume.segment_bytes))),
        ("replicas", volume.replicas.to_string()),
        ("durability", volume.durability().or_default().to_string()),
        ("state", table::volume_state(&volume, paint)),
        ("epoch", volume.epoch.to_string()),
        ("attached to", table::attachment(&volume, paint)),
    ];
    fields.extend(volume.guarded.then(|| ("published to", publication(&volume))));
    fields.extend(target.iter().flat_map(iscsi::Target::fields));
    fields.extend(words::time(volume.created_unix_ms).map(|time| ("created", time)));
    let salvaged = volume.salvaged.and_then(|salvaged| words::time(salvaged.unix_ms));
    fields.extend(salvaged.map(|time| ("salvaged", format!("{time}, lossy: earlier writes may be missing"))));
    fields.extend((!volume.labels.is_empty()).then(|| ("labels", placement::labels(&volume.labels))));
    fields.extend(placement::wishes(&volume, &nodes));
    fields.extend(status::change(&volume).map(|words| ("changing", words)));
    let mut text = table::fields(&fields);
    text.push_str("copies\n");
    for line in status::copies(&volume, &names, paint) {
        writeln!(text, "  {line}").expect("writing to a String cannot fail");
    }
    text.push_str("placement\n");
    text.push_str(&placement::explain(&volume, &nodes));
    if let Some(registrations) = target.and_then(|target| target.registrations()) {
        text.push_str("registrations\n");
        text.push_str(&registrations);
    }
    if !volume.snapshots.is_empty() {
        text.push_str("snapshots\n");
        text.push_str(&table::snapshots(std::slice::from_ref(&volume), paint, 2));
    }
    Ok(Report::new(text, json::Volume::from(&volume)))
}

fn publication(volume: &Volume) -> String {
    match &volume.publication {
        None => "no gateway, so none may open it".to_owned(),
        Some(known) if known.withdrawn => format!("{}, which is being shut out", known.gateway),
        Some(known) if known.read_only => format!("{}, read-only", known.gateway),
        Some(known) => known.gateway.clone(),
    }
}

/// The volume with this name.
pub(crate) async fn get(client: &Client, name: &str) -> Result<Volume, Failure> {
    let request = || GetVolumeRequest { name: name.to_owned(), volume: None };
    let answer =
        client.ask_raw(async |mut cluster| Ok(cluster.get_volume(request()).await?.into_inner())).await;
    match answer {
        Ok(volume) => Ok(volume),
        Err(status) if status.code() == Code::NotFound => Err(not_found(client, name).await),
        Err(status) => Err(client.failure(&status)),
    }
}

/// What a refusal means, if the volume's name may be misspelt.
pub(crate) async fn refused(client: &Client, name: &str, status: &Status) -> Failure {
    let is_unknown = Refusal::from(status).code == "volume_unknown";
    if is_unknown { not_found(client, name).await } else { client.failure(status) }
}

/// Says that there is no such volume, and lists existing ones, because the name is usually misspelt.
pub(crate) async fn not_found(client: &Client, name: &str) -> Failure {
    let failure = Failure::not_found(format!("volume {name} does not exist"));
    let first = ListVolumesRequest { page_size: 8, without_segments: true, ..Default::default() };
    let names: Vec<String> =
        match client.ask_raw(async |mut cluster| cluster.list_volumes(first.clone()).await).await {
            Ok(page) => page.into_inner().volumes.into_iter().map(|volume| volume.name).take(8).collect(),
            Err(_) => Vec::new(),
        };
    match names.is_empty() {
        true => failure.hint("`quoin volume list` shows the volumes that exist"),
        false => failure.hint(format!("the volumes include {}; see `quoin volume list`", names.join(", "))),
    }
}
