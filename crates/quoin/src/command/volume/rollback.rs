//! `quoin volume rollback`.

use super::{flatten, lookup};
use crate::client::{Client, Cluster};
use crate::command::confirm::insist;
use crate::command::wait::{Progress, wait_until};
use crate::failure::Failure;
use crate::units::size::Size;
use crate::view::Report;
use clap::Args;
use quoin_api::v1::{RollBackRequest, RollbackPlan, Snapshot, SnapshotRef, Volume};
use quoin_cluster::commands::MARK_PREFIX;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::Instant;

/// How long to wait until the volumes admit clients again.
const USABLE_WITHIN: Duration = Duration::from_secs(60);

#[derive(Debug, Args)]
pub(crate) struct RollbackArgs {
    /// The volumes' names. If one cannot be rolled back, none is
    #[arg(value_name = "VOLUME", required = true)]
    volumes: Vec<String>,
    /// The snapshot's name, which each of them must have
    snapshot: String,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    /// Only check, and show what would happen
    #[arg(long, conflicts_with_all = ["yes", "wait"])]
    dry_run: bool,
    /// Continue even if the most space that it may need is not free
    #[arg(long)]
    ignore_space: bool,
    /// Also wait for the copying that follows in the background, and show its progress
    #[arg(long)]
    wait: bool,
}

pub(crate) async fn run(client: &Client, args: RollbackArgs) -> Result<Report, Failure> {
    let named = |volume: &String| SnapshotRef {
        volume_name: volume.clone(),
        name: args.snapshot.clone(),
        ..Default::default()
    };
    let (to, despite_space) = (args.volumes.iter().map(named).collect(), args.ignore_space);
    let mut plans =
        client.ask(Cluster::roll_back, RollBackRequest { to, plan_only: true, despite_space }).await?.volumes;
    let summary = in_words(&plans, &args.snapshot);
    if args.dry_run {
        return Ok(Report::new(
            format!("{summary}nothing was changed\n"),
            to_json(&plans, &args.snapshot, false),
        ));
    }
    if !args.yes {
        insist(&summary, &format!("Roll back {}?", args.volumes.join(", ")))?;
    }
    let volumes = Progress::spinner(client.output)
        .during("rolling back".to_owned(), carry_out(client, &mut plans, despite_space));
    let volumes = volumes.await?;
    let mut text = format!("rolled back {} to {}\n", args.volumes.join(", "), args.snapshot);
    text += &undo(&plans);
    if args.wait {
        for volume in &volumes {
            flatten::until_filled(client, volume).await?;
        }
    }
    Ok(Report::new(text, to_json(&plans, &args.snapshot, true)))
}

/// Rolls back exactly what was confirmed, even if names have changed since, and adds the marks to the plans.
async fn carry_out(
    client: &Client,
    plans: &mut [RollbackPlan],
    despite_space: bool,
) -> Result<Vec<Volume>, Failure> {
    let by_ids = |plan: &RollbackPlan| SnapshotRef {
        volume: plan.volume.clone(),
        id: plan.to.as_ref().map_or(0, |to| to.id),
        ..Default::default()
    };
    let request = RollBackRequest { to: plans.iter().map(by_ids).collect(), plan_only: false, despite_space };
    let (reply, start) = (client.ask(Cluster::roll_back, request).await?, Instant::now());
    let mut volumes = Vec::new();
    for (plan, done) in plans.iter_mut().zip(reply.volumes) {
        plan.mark_name = done.mark_name;
        let reference = plan.volume.clone().unwrap_or_default();
        let name = &plan.volume_name;
        let known = Volume {
            cluster_id: reference.cluster_id,
            id: reference.id,
            name: name.clone(),
            ..Default::default()
        };
        let usable = wait_until(async || match lookup::get_again(client, &known).await? {
            volume if volume.rollback.is_none() => Ok(Some(volume)),
            _ if start.elapsed() < USABLE_WITHIN => Ok(None),
            _ => Err(Failure::unavailable(format!(
                "the rollback of {name} has begun, but the volume admits no clients yet"
            ))
            .hint(
                "it continues by itself when a gateway reaches a majority of the copies: see `quoin status`",
            )),
        });
        volumes.push(usable.await?);
    }
    Ok(volumes)
}

fn in_words(plans: &[RollbackPlan], snapshot: &str) -> String {
    let mut text = String::new();
    for RollbackPlan { volume_name: name, space_bytes, undoable, .. } in plans {
        let kept = match undoable {
            true => "a new snapshot keeps what it contains now",
            false => "WHAT IT CONTAINS NOW IS LOST, because its last rollback is still being copied",
        };
        let space = Size(*space_bytes);
        text += &format!("{name} goes back to {snapshot}; {kept}\n");
        text += &format!("  each copy grows by what has changed since then, which is at most {space}\n");
    }
    if let Some(warning) = misfit(plans) {
        text += &format!("{warning}, so the volumes may not fit together afterwards\n");
    }
    text + "stop any virtual machine or iSCSI host that is only disconnected: it would write its old caches back\n"
}

/// Why the snapshots may not be of one instant (rule N8). Marks are, because their volumes had no clients.
fn misfit(plans: &[RollbackPlan]) -> Option<&'static str> {
    let snapshots: Vec<&Snapshot> = plans.iter().filter_map(|plan| plan.to.as_ref()).collect();
    let first = snapshots.first()?;
    let group = |snapshot: &Snapshot| snapshot.group.map(|group| group.id);
    match first.group {
        _ if first.name.starts_with(MARK_PREFIX) => None,
        None if snapshots.len() == 1 => None,
        Some(known) if snapshots.iter().all(|snapshot| group(snapshot) == Some(known.id)) => {
            (known.members as usize > snapshots.len())
                .then_some("the snapshot was taken of other volumes too")
        }
        _ => Some("these snapshots were not taken together"),
    }
}

/// The command that undoes the rollback, as far as there is one.
fn undo(plans: &[RollbackPlan]) -> String {
    let marked: Vec<&RollbackPlan> = plans.iter().filter(|plan| !plan.mark_name.is_empty()).collect();
    let Some(first) = marked.first() else { return String::new() };
    let names: Vec<&str> = marked.iter().map(|plan| plan.volume_name.as_str()).collect();
    format!("to undo this: quoin volume rollback {} {}\n", names.join(" "), first.mark_name)
}

fn to_json(plans: &[RollbackPlan], snapshot: &str, is_done: bool) -> Value {
    let volume = |plan: &RollbackPlan| {
        json!({
            "volume": plan.volume_name,
            "space_bytes_max": plan.space_bytes,
            "undoable": plan.undoable,
            "undo_snapshot": Some(&plan.mark_name).filter(|name| !name.is_empty()),
        })
    };
    json!({ "snapshot": snapshot, "rolled_back": is_done, "volumes": plans.iter().map(volume).collect::<Vec<_>>() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_api::v1::SnapshotGroup;

    #[test]
    fn snapshots_of_different_instants_and_parts_of_a_group_get_a_warning() {
        let warns = |name: &str, groups: &[Option<u64>]| {
            let plan = |id: &Option<u64>| {
                let group = id.map(|id| SnapshotGroup { id, members: 2, ..Default::default() });
                RollbackPlan {
                    to: Some(Snapshot { name: name.to_owned(), group, ..Default::default() }),
                    ..Default::default()
                }
            };
            misfit(&Vec::from_iter(groups.iter().map(plan))).is_some()
        };
        assert!(
            !warns("a", &[None]) && !warns("a", &[Some(1), Some(1)]) && !warns(MARK_PREFIX, &[None, None])
        );
        assert!(warns("a", &[Some(1)]) && warns("a", &[None, None]) && warns("a", &[Some(1), Some(2)]));
    }
}
