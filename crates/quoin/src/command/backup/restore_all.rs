//! `quoin backup restore --all`. Each volume gets a label that names its backup, so that the command can be repeated.

use super::movers;
use super::restore::{RestoreArgs, create, rehearse, until_created};
use crate::client::Client;
use crate::command::csi::objects;
use crate::command::results::Results;
use crate::command::terminal::Terminal;
use crate::command::volume::flatten::filled_within;
use crate::command::volume::lookup;
use crate::command::wait::{Deadline, Progress};
use crate::failure::Failure;
use crate::view::{Report, words};
use clap::Args;
use futures_util::{StreamExt, stream};
use quoin_api::v1::{BackupRef, CreateVolumeRequest, Volume};
use quoin_backup::{Backup, Series};
use quoin_restore::all::{self, AT_ONCE, Choice, Step, Wish};
use quoin_restore::listing::reference;
use quoin_restore::returning::Unbound;
use quoin_types::ClusterId;
use serde_json::json;

#[derive(Clone, Debug, Args)]
pub(crate) struct AllArgs {
    /// The cluster that made the backups [default: the only one whose volumes are missing here]
    #[arg(long, value_name = "ID", conflicts_with = "backup")]
    from_cluster: Option<ClusterId>,
    /// Only the volumes of the claims in this Kubernetes namespace
    #[arg(long, value_name = "NAME", conflicts_with = "backup")]
    namespace: Option<String>,
    /// Only the volumes whose names begin with this
    #[arg(long, conflicts_with = "backup")]
    prefix: Option<String>,
    /// The series to restore, where several volumes have had a name or claim; can be repeated
    #[arg(long, value_name = "SERIES", conflicts_with = "backup")]
    choose: Vec<Series>,
    /// Wherever that is not clear, use the volume that had the name or claim last, even if it is empty
    #[arg(long, conflicts_with = "backup")]
    prefer_last: bool,
    /// Only use backups from before this time, such as 2027-01-05T14:30:00Z
    #[arg(long, value_name = "TIME", conflicts_with = "backup")]
    before: Option<jiff::Timestamp>,
    /// Use each volume's newest backup, even if the others of its group lack that one
    #[arg(long, conflicts_with = "backup")]
    ignore_groups: bool,
    /// Use the backups of a group, even if some of its volumes have much newer ones
    #[arg(long, conflicts_with_all = ["backup", "ignore_groups"])]
    keep_groups: bool,
    /// Print PersistentVolumes for the original claims, for `kubectl apply -f -`
    #[arg(long, conflicts_with_all = ["backup", "dry_run", "wait"])]
    manifests: bool,
}

pub(super) async fn run(client: &Client, args: &RestoreArgs) -> Result<Report, Failure> {
    let AllArgs { from_cluster, namespace, prefix, choose, prefer_last, before, .. } = args.which.clone();
    let AllArgs { ignore_groups, keep_groups, .. } = args.which;
    let wish =
        Wish { from_cluster, namespace, prefix, choose, prefer_last, before, ignore_groups, keep_groups };
    let (repository, mut listed) = movers::list(client, args.repository.as_deref(), None, None).await?;
    let volumes = lookup::without_segments(client).await?;
    let planning = all::rehearse(&Terminal::ASKING, &mut listed, &volumes, &wish, async |choice, backup| {
        let (wanted, backup) = request(args, &repository, choice, backup)?;
        Ok(rehearse(client, args, wanted, backup).await?)
    });
    let plan = Progress::spinner(client.output).during("checking the backups".to_owned(), planning).await?;
    plan.warnings.iter().for_each(|warning| eprintln!("warning: {warning}"));
    let room = if args.rollback.ignore_space { Ok(()) } else { plan.room.map_err(Failure::from) };
    if !args.rollback.dry_run {
        room.clone()?;
    }

    let (mut bar, mut ended) = (Progress::new(client.output, "{bar:30} {pos}/{len} {msg}"), Vec::new());
    let each = stream::iter(&plan.choices)
        .map(|(choice, in_trial)| carry_out(client, args, &repository, choice, in_trial.clone()));
    let mut each = std::pin::pin!(each.buffered(AT_ONCE));
    while let Some(volume) = each.next().await {
        ended.push(volume);
        bar.show(ended.len() as u64, plan.choices.len() as u64, "volumes".to_owned());
    }
    drop(bar);

    let mut results = Results { objects: args.which.manifests.then(Vec::new), ..Results::default() };
    let deadline = args.wait.deadline();
    for ((choice, _), ended) in plan.choices.iter().zip(ended) {
        let noted = match ended {
            Ok(volume) => finish(client, args, choice, volume, deadline, &mut results).await,
            Err(failure) => Err(failure),
        };
        results.failures.extend(noted.err().map(|failure| (choice.name().to_owned(), failure)));
    }
    results.failures.extend(room.err().map(|failure| ("all volumes".to_owned(), failure)));
    results.failures.extend(plan.unreadable);
    results.report(client)
}

/// The restored volume. `None` in a dry run, and if the original is still there.
async fn carry_out(
    client: &Client,
    args: &RestoreArgs,
    repository: &str,
    choice: &Choice<'_>,
    in_trial: Option<Failure>,
) -> Result<Option<Volume>, Failure> {
    let name = choice.name();
    match choice.step.as_ref().map_err(Clone::clone)? {
        Step::Keep(_) if args.rollback.dry_run => Ok(None),
        Step::Leave => Ok(None),
        Step::Keep(_) => until_created(client, name).await.map(Some),
        Step::Restore(_) if args.rollback.dry_run => in_trial.map_or(Ok(None), Err),
        // Whatever has failed in the rehearsal is tried all the same, because the cause may have passed.
        // The objects are looked for again, because no pin has kept them since.
        Step::Restore(backup) => {
            let (wanted, backup) = request(args, repository, choice, backup)?;
            create(client, args, wanted, backup).await.map(Some)
        }
    }
}

fn request(
    args: &RestoreArgs,
    repository: &str,
    choice: &Choice<'_>,
    backup: &Backup,
) -> Result<(CreateVolumeRequest, BackupRef), Failure> {
    let mut wanted = args.request(choice.name())?;
    wanted.labels.extend([choice.label_for(backup)]);
    wanted.labels.extend(Unbound::Awaited.label(&backup.about.volume.labels));
    // Like a provisioned volume, it is only for the node that Kubernetes publishes it to.
    wanted.guarded |= args.which.manifests && choice.claim().is_some();
    Ok((wanted, reference(repository, choice.series, backup)))
}

async fn finish(
    client: &Client,
    args: &RestoreArgs,
    choice: &Choice<'_>,
    volume: Option<Volume>,
    deadline: Option<Deadline>,
    results: &mut Results,
) -> Result<(), Failure> {
    note(choice, args.rollback.dry_run, results)?;
    let Some(volume) = volume else { return Ok(()) };
    if let Some(all) = &mut results.objects {
        all.extend(objects::claim(choice.labels())?.map(|claim| objects::persistent_volume(&volume, &claim)));
    }
    if let Some(deadline) = deadline {
        filled_within(client, &volume, true, deadline).await?;
    }
    Ok(())
}

fn note(choice: &Choice<'_>, is_dry_run: bool, results: &mut Results) -> Result<(), Failure> {
    let (name, claim) = (choice.name(), choice.claim());
    let title = claim.as_ref().map_or_else(|| name.to_owned(), |claim| format!("{name} (claim {claim})"));
    let (state, backup, text) = match choice.step.as_ref().map_err(Clone::clone)? {
        Step::Leave => ("exists", None, format!("{title} still exists, and is left as it is")),
        Step::Keep(backup) => {
            ("kept", Some(*backup), format!("{title} was already restored from backup {backup}"))
        }
        Step::Restore(backup) => {
            let (state, verb) =
                if is_dry_run { ("planned", "would restore") } else { ("restored", "restoring") };
            let (backup, time) = (backup.about.name.as_str(), words::time(backup.about.created_unix_ms));
            let time = time.as_deref().unwrap_or("an unknown time");
            (state, Some(backup), format!("{verb} {title} from backup {backup} of {time}"))
        }
    };
    results.text += &format!("{text}\n");
    let series = choice.series.to_string();
    results
        .done
        .push(json!({ "volume": name, "claim": claim, "series": series, "backup": backup, "state": state }));
    Ok(())
}
