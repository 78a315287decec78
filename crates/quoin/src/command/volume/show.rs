//! `quoin volume show`.

use super::lookup;
use crate::client::Client;
use crate::command::node;
use crate::failure::Failure;
use crate::units::duration::human;
use crate::units::size::Size;
use crate::view::{Report, damage, iscsi, json, lineage, lists, placement, status, table, words};
use clap::Args;
use quoin_api::v1::Volume;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

#[derive(Debug, Args)]
pub(crate) struct ShowArgs {
    /// The volume's name
    name: String,
}

pub(crate) async fn run(client: &Client, args: ShowArgs) -> Result<Report, Failure> {
    let mut volume = lookup::get(client, &args.name).await?;
    // Here, unlike in lists, a missing table is an empty one.
    volume.reservations.get_or_insert_default();
    let target = iscsi::Target::of(&volume);
    let nodes = node::lookup::all(client).await?;
    let names: BTreeMap<u64, String> = nodes.iter().map(|node| (node.id, node.name.clone())).collect();
    let paint = client.paint;
    let mut fields = vec![
        ("name", volume.name.clone()),
        ("id", volume.id.to_string()),
        ("size", Size(volume.size_bytes).to_string()),
        ("segments", format!("{}, of up to {} each", volume.segments.len(), Size(volume.segment_bytes))),
        ("copies", copies(&volume)),
        ("used", lists::space(&volume)),
        ("durability", volume.durability().or_default().to_string()),
        ("state", lists::volume_state(&volume, paint)),
        ("epoch", volume.epoch.to_string()),
        ("attached to", lists::attachment(&volume, paint)),
    ];
    fields.extend(encryption(&volume).map(|words| ("encrypted", words)));
    fields.extend(lineage::fields(&volume));
    fields.extend(limits(&volume).map(|words| ("limits", words)));
    fields.extend(volume.shared.then(|| ("shared", "yes: its gateways take turns".to_owned())));
    fields.extend(volume.guarded.then(|| ("published to", words::publications(&volume))));
    fields.extend(target.iter().flat_map(iscsi::Target::fields));
    fields.extend(words::time(volume.created_unix_ms).map(|time| ("created", time)));
    let salvaged = volume.salvaged.and_then(|salvaged| words::time(salvaged.unix_ms));
    fields.extend(salvaged.map(|time| ("salvaged", format!("{time}, lossy: earlier writes may be missing"))));
    fields.extend(damage::compared(&volume).map(|words| ("compared", words)));
    fields.extend((!volume.labels.is_empty()).then(|| ("labels", placement::labels(&volume.labels))));
    fields.extend(placement::constraints(&volume, &nodes));
    fields.extend(status::change(&volume).map(|words| ("changing", words)));
    let mut text = table::fields(&fields);
    if let Some(attachment) =
        volume.attachment.as_ref().filter(|attachment| !attachment.client_list.is_empty())
    {
        text.push_str("clients\n");
        text.push_str(&lists::clients(&attachment.client_list, 2));
    }
    text.push_str("health\n");
    for line in status::copies(&volume, &names, paint) {
        writeln!(text, "  {line}").expect("writing to a String cannot fail");
    }
    text.push_str(&damage::sections(&volume));
    text.push_str("placement\n");
    text.push_str(&placement::explain(&volume, &nodes));
    if let Some(registrations) = target.and_then(|target| target.registrations()) {
        text.push_str("registrations\n");
        text.push_str(&registrations);
    }
    if !volume.snapshots.is_empty() {
        text.push_str("snapshots\n");
        text.push_str(&lists::snapshots(std::slice::from_ref(&volume), paint, 2));
    }
    Ok(Report::new(text, json::Volume::from(&volume)))
}

fn copies(volume: &Volume) -> String {
    match volume.min_replicas {
        0 => volume.replicas.to_string(),
        min => format!("{} (minimum {min})", volume.replicas),
    }
}

fn encryption(volume: &Volume) -> Option<String> {
    let json::Encryption { key, key_id, source_key, .. } = json::Encryption::of(volume)?;
    let also = source_key.map(|key| format!("; until it is copied, it also needs key {key}"));
    Some(format!("with key {key} (id {key_id}){}", also.unwrap_or_default()))
}

fn limits(volume: &Volume) -> Option<String> {
    let limits = Some(volume.io_limits()).filter(|limits| limits.any())?;
    Some(match &volume.attachment {
        Some(at) if at.held_back_ms > 0 => {
            let time = human(Duration::from_millis(at.held_back_ms));
            format!("{limits}; held back for {time} since it was attached")
        }
        _ => limits.to_string(),
    })
}
