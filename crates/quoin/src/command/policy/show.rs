//! `quoin policy show`.

use super::{get, snapshots_of, terms};
use crate::client::Client;
use crate::failure::Failure;
use crate::view::table::table;
use crate::view::{Report, words};
use clap::Args;
use quoin_api::v1::{ListVolumesRequest, Volume, VolumeState};
use quoin_cluster::claims::born_unix_ms;
use quoin_cluster::planner::policies::next_run_by_age;
use quoin_cluster::policy::Policy;
use quoin_os::clock;
use serde::Serialize;

#[derive(Debug, Args)]
pub(crate) struct ShowArgs {
    /// The policy's name
    name: String,
}

/// A volume that is under the policy, or has snapshots from the time when it was.
#[derive(Serialize)]
struct Row<'a> {
    name: &'a str,
    snapshots: usize,
    newest: Option<&'a str>,
    /// `None` if the policy no longer applies.
    next_run: Option<String>,
    /// Why it is late.
    late: Option<&'a str>,
}

pub(crate) async fn run(client: &Client, args: ShowArgs) -> Result<Report, Failure> {
    let listed = get(client, &args.name).await?;
    let policy = &listed.policy;
    let request = ListVolumesRequest { without_segments: true, ..Default::default() };
    let matters =
        |volume: &Volume| is_under(policy, volume) || snapshots_of(&policy.name, volume).next().is_some();
    let mut volumes = client.volumes(request, matters).await?;
    volumes.sort_by(|one, other| one.name.cmp(&other.name));
    let (late, now) = (listed.status.as_ref().map_or(&[][..], |status| &status.first_late), clock::unix_ms());
    let members = volumes.iter().filter(|volume| policy.group && is_under(policy, volume));
    let born = |volume: &Volume| born_unix_ms(volume.created_unix_ms, &volume.labels);
    let oldest = members.map(born).min();
    let next_run = |volume: &Volume| next_run_by_age(policy, volume.id, oldest.unwrap_or(born(volume)), now);
    let rows: Vec<_> = volumes
        .iter()
        .map(|volume| Row {
            name: &volume.name,
            snapshots: snapshots_of(&policy.name, volume).count(),
            newest: snapshots_of(&policy.name, volume).last().map(|snapshot| snapshot.name.as_str()),
            next_run: words::time(next_run(volume)).filter(|_| is_under(policy, volume)),
            late: late.iter().find(|late| late.name == volume.name).map(|late| late.detail.as_str()),
        })
        .collect();

    let mut text = format!("policy {}: {}\n", policy.name, terms::summary(policy));
    if let Some(status) = listed.status.as_ref().filter(|status| status.volumes > 0) {
        let volumes = words::count(status.volumes as usize, "volume", "volumes");
        text += &match policy.repository {
            Some(_) => format!("{volumes}: {} late; `quoin backup list` shows their backups\n", status.late),
            None => format!("{volumes}: {} late, {} skipped while unused\n", status.late, status.unused),
        };
    }
    let empty = format!("no volumes: `quoin volume set VOLUME --policy {}` adds one", policy.name);
    text += "\n";
    text += &match policy.repository {
        Some(_) => {
            let cells = |row: &Row<'_>| vec![row.name.to_owned(), next(row)];
            table(&["VOLUME", "NEXT RUN"], rows.iter().map(cells).collect(), 0, &empty)
        }
        None => {
            table(&["VOLUME", "SNAPSHOTS", "NEWEST", "NEXT RUN"], rows.iter().map(cells).collect(), 0, &empty)
        }
    };
    let mut json = listed.json();
    json["volumes"] = serde_json::json!(rows);
    Ok(Report::new(text, json))
}

/// Whether the policy takes and deletes snapshots of this volume.
pub(super) fn is_under(policy: &Policy, volume: &Volume) -> bool {
    volume.state() != VolumeState::Deleting
        && !volume.retained
        && volume.standby.is_none()
        && volume.demotion.is_none()
        && policy.applies_to(&volume.name, &volume.labels)
}

fn next(row: &Row<'_>) -> String {
    match (row.late, &row.next_run) {
        (_, None) => "none: it has left the policy".to_owned(),
        (Some(why), _) => format!("late: {why}"),
        (None, Some(time)) => time.clone(),
    }
}

fn cells(row: &Row<'_>) -> Vec<String> {
    vec![row.name.to_owned(), row.snapshots.to_string(), row.newest.unwrap_or("-").to_owned(), next(row)]
}
