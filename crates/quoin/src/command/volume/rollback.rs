//! `quoin volume rollback`.

use super::flatten::{FillWait, filled_within};
use crate::client::{Client, Cluster};
use crate::command::confirm::insist;
use crate::command::snapshot::names::Names;
use crate::command::wait::{Progress, wait_until, while_pending};
use crate::common_args::Output;
use crate::failure::Failure;
use crate::units::size::Size;
use crate::view::Report;
use clap::{ArgAction, Args};
use quoin_api::v1::{RollBackReply, RollBackRequest, RollbackPlan, Snapshot, SnapshotRef, Volume, VolumeRef};
use quoin_cluster::commands::MARK_PREFIX;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::Instant;

/// How long to wait until the volumes admit clients again.
const USABLE_WITHIN: Duration = Duration::from_secs(60);

#[derive(Debug, Args)]
// No flag may come between the names, or the time in `db monday --wait 30s` would be taken for the snapshot.
#[command(mut_arg(Names::ID, |names| names.action(ArgAction::Set)))]
pub(crate) struct RollbackArgs {
    #[command(flatten)]
    names: Names,
    #[command(flatten)]
    flags: RollbackFlags,
    /// With --dry-run: check as if the volumes had no clients and were not published
    #[arg(long, requires = "dry_run", conflicts_with_all = ["yes", "wait"])]
    ignore_clients: bool,
    #[command(flatten)]
    wait: FillWait,
}

/// What a rollback shares with a restore in place. The command must also have `--wait`.
#[derive(Debug, Args)]
pub(crate) struct RollbackFlags {
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    /// With --yes: continue even if what a volume contains now cannot be kept, so that there is no way back
    #[arg(long, requires = "yes")]
    allow_data_loss: bool,
    /// Only check, and show what would happen
    #[arg(long, conflicts_with_all = ["yes", "wait"])]
    pub(crate) dry_run: bool,
    /// Continue even if the most space that it may need is not free
    #[arg(long)]
    pub(crate) ignore_space: bool,
}

pub(crate) async fn run(client: &Client, args: RollbackArgs) -> Result<Report, Failure> {
    let Names { volumes, name } = args.names;
    let named = |volume_name| SnapshotRef { volume_name, name: name.clone(), ..Default::default() };
    let request = RollBackRequest {
        to: volumes.into_iter().map(named).collect(),
        despite_clients: args.ignore_clients,
        ..Default::default()
    };
    roll_back(client, request, &name, &args.flags, args.wait).await
}

/// Shows the plan, and carries it out once it is confirmed. `target` is the snapshot or the backup, for people.
pub(crate) async fn roll_back(
    client: &Client,
    request: RollBackRequest,
    target: &str,
    flags: &RollbackFlags,
    wait: FillWait,
) -> Result<Report, Failure> {
    let request = RollBackRequest {
        plan_only: true,
        is_dry_run: flags.dry_run,
        despite_space: flags.ignore_space,
        ..request
    };
    let planning = Progress::spinner(client.output).during("checking".to_owned(), ask(client, &request));
    let mut plans = planning.await?.volumes;
    let summary = in_words(&plans, target);
    if flags.dry_run {
        return Ok(Report::new(format!("{summary}nothing was changed\n"), to_json(&plans, target, false)));
    }
    let names = Vec::from_iter(plans.iter().map(|plan| plan.volume_name.as_str())).join(", ");
    if !flags.yes {
        insist(&summary, &format!("Roll back {names}?")).await?;
    } else if client.output == Output::Table {
        eprint!("{summary}");
    }
    let is_restore = request.backup.is_some();
    let depends = match is_restore && wait.deadline().is_none() {
        true => format!(
            "It can be used now, and needs the repository until it is filled: see `quoin volume show {names}`\n"
        ),
        false => String::new(),
    };
    let request =
        RollBackRequest { backup: request.backup, risks: request.risks, ..confirmed(&plans, flags) };
    Progress::spinner(client.output)
        .during("rolling back".to_owned(), carry_out(client, &mut plans, request))
        .await?;
    let text = format!("rolled back {names} to {target}\n{depends}{}", undo(&plans));
    if let Some(deadline) = wait.deadline() {
        for plan in &plans {
            let VolumeRef { cluster_id, id } = plan.volume.clone().unwrap_or_default();
            let volume = Volume { cluster_id, id, name: plan.volume_name.clone(), ..Default::default() };
            // Whoever took this error for a failed rollback would repeat it, and lose sight of the way back.
            filled_within(client, &volume, is_restore, deadline).await.map_err(|failure| Failure {
                message: format!(
                    "rolled back {names} to {target}, but {}\n{}",
                    failure.message,
                    undo(&plans)
                ),
                ..failure
            })?;
        }
    }
    Ok(Report::new(text, to_json(&plans, target, true)))
}

async fn ask(client: &Client, request: &RollBackRequest) -> Result<RollBackReply, Failure> {
    Ok(while_pending(async || client.ask(Cluster::roll_back, request.clone()).await).await?)
}

/// Asks for exactly what was confirmed, even if names have changed since. `--yes` is given before the plan is known, so
/// it accepts no loss.
fn confirmed(plans: &[RollbackPlan], args: &RollbackFlags) -> RollBackRequest {
    let by_ids = |plan: &RollbackPlan| SnapshotRef {
        volume: plan.volume.clone(),
        id: plan.to.as_ref().map_or(0, |to| to.id),
        ..Default::default()
    };
    let lossy = plans.iter().filter(|plan| !plan.undoable && (!args.yes || args.allow_data_loss));
    RollBackRequest {
        to: plans.iter().map(by_ids).collect(),
        despite_space: args.ignore_space,
        accept_loss: lossy.filter_map(|plan| Some(plan.volume.as_ref()?.id)).collect(),
        ..Default::default()
    }
}

/// Rolls back, waits until that has taken effect, and adds the marks to the plans.
async fn carry_out(
    client: &Client,
    plans: &mut [RollbackPlan],
    request: RollBackRequest,
) -> Result<(), Failure> {
    let (mut reply, start) = (ask(client, &request).await?, Instant::now());
    if !reply.done {
        let request = RollBackRequest { wait_for: reply.id, ..request };
        reply = wait_until(async || match client.ask(Cluster::roll_back, request.clone()).await? {
            reply if reply.done => Ok(Some(reply)),
            _ if start.elapsed() < USABLE_WITHIN => Ok(None),
            _ => Err(Failure::unavailable("the rollback has begun, but has not taken effect yet").hint(
                "it continues by itself when a gateway reaches a majority of the copies: see `quoin status`",
            )),
        })
        .await?;
    }
    for (plan, done) in plans.iter_mut().zip(reply.volumes) {
        (plan.undoable, plan.mark_name) = (done.undoable, done.mark_name);
    }
    Ok(())
}

fn in_words(plans: &[RollbackPlan], snapshot: &str) -> String {
    let mut text = String::new();
    for RollbackPlan { volume_name: name, space_bytes, undoable, why_not_undoable, .. } in plans {
        let kept = match undoable {
            true => "a new snapshot keeps what it contains now".to_owned(),
            false => format!("WHAT IT CONTAINS NOW IS LOST, because {why_not_undoable}"),
        };
        // This is no measure of what is undone: it comes from the nodes' last reports, and is only about space.
        let space = Size(*space_bytes);
        text += &format!("{name} goes back to {snapshot}; {kept}\n");
        text += &format!(
            "  every write since then is undone; each copy grows by up to {space}, plus the writes of the last 30 seconds\n"
        );
    }
    if let Some(warning) = misfit(plans) {
        text += &format!("{warning}\n");
    }
    text + "stop any virtual machine or iSCSI host that is only disconnected: it would write its old caches back\n"
}

/// Why the snapshots may not be of one instant (rule N8). Marks are, because their volumes had no clients.
fn misfit(plans: &[RollbackPlan]) -> Option<String> {
    let snapshots: Vec<&Snapshot> = plans.iter().filter_map(|plan| plan.to.as_ref()).collect();
    let first = snapshots.first()?;
    let group = |snapshot: &Snapshot| snapshot.group.map(|group| group.id);
    let why = match first.group {
        _ if first.name.starts_with(MARK_PREFIX) => None,
        None if snapshots.len() == 1 => None,
        Some(known) if snapshots.iter().all(|snapshot| group(snapshot) == Some(known.id)) => {
            (known.members as usize > snapshots.len())
                .then_some("the snapshot was taken of other volumes too")
        }
        _ => Some("these snapshots were not taken together"),
    };
    why.map(|why| format!("{why}, so the volumes may not fit together afterwards"))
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
    let loss = |plan: &RollbackPlan| format!("the rollback of {} cannot be undone", plan.volume_name);
    let losses = plans.iter().filter(|plan| !plan.undoable).map(loss);
    let warnings: Vec<String> = losses.chain(misfit(plans)).collect();
    let volumes: Vec<Value> = plans.iter().map(volume).collect();
    json!({ "snapshot": snapshot, "rolled_back": is_done, "warnings": warnings, "volumes": volumes })
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_api::v1::SnapshotGroup;

    /// Volumes 1 and 2, of which the second loses what it contains. Their snapshots were not taken together.
    fn one_of_two_loses() -> [RollbackPlan; 2] {
        [1, 2].map(|id| RollbackPlan {
            volume: Some(VolumeRef { id, ..Default::default() }),
            volume_name: format!("v{id}"),
            to: Some(Snapshot::default()),
            undoable: id == 1,
            ..Default::default()
        })
    }

    #[test]
    fn only_a_loss_that_the_plan_names_is_accepted_and_not_by_yes_alone() {
        let accepted = |yes, allow_data_loss| {
            let args = RollbackFlags { yes, allow_data_loss, dry_run: false, ignore_space: false };
            confirmed(&one_of_two_loses(), &args).accept_loss
        };
        assert_eq!(
            [accepted(false, false), accepted(true, false), accepted(true, true)],
            [vec![2], vec![], vec![2]]
        );
    }

    #[test]
    fn json_has_both_warnings() {
        let misfit =
            "these snapshots were not taken together, so the volumes may not fit together afterwards";
        let warnings = to_json(&one_of_two_loses(), "s", true)["warnings"].take();
        assert_eq!(warnings, json!(["the rollback of v2 cannot be undone", misfit]));
    }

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

    #[test]
    fn the_space_that_is_needed_is_not_given_as_the_amount_that_is_undone() {
        let text = in_words(&one_of_two_loses(), "s");
        assert!(text.contains("every write since then is undone"), "{text}");
        assert!(text.contains("0 B, plus the writes of the last 30 seconds"), "{text}");
    }
}
