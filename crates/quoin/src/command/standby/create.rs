//! `quoin standby create`.

use super::Results;
use super::notices::{own_series, summary};
use crate::client::{Client, Cluster};
use crate::command::backup::movers;
use crate::command::terminal::Terminal;
use crate::command::volume::create::SettingFlags;
use crate::command::volume::lookup;
use crate::command::wait::{Progress, while_pending};
use crate::failure::Failure;
use crate::view::Report;
use clap::{ArgGroup, Args};
use quoin_api::v1;
use quoin_backup::Series;
use quoin_restore::follow::{self, Plan, Wish};
use quoin_restore::listing::reference;
use quoin_types::ClusterId;
use serde_json::json;

#[derive(Debug, Args)]
#[command(
    group = ArgGroup::new("which").required(true).args(["volume", "all"]),
    group = ArgGroup::new("for_new").multiple(true).arg("anywhere").args(SettingFlags::IDS).conflicts_with("in_place"),
    after_help = "A new volume has the backup's settings and labels, unless flags say otherwise."
)]
pub(crate) struct CreateArgs {
    /// The name of the volume at the other site
    volume: Option<String>,
    /// Follow all volumes of other clusters that have backups in the repository, and no standby here yet
    #[arg(long)]
    all: bool,
    /// With --all: only those whose names begin with this
    #[arg(long, conflicts_with = "volume")]
    prefix: Option<String>,
    /// Only consider the backups of this cluster
    #[arg(long, value_name = "ID")]
    from_cluster: Option<ClusterId>,
    /// The standby's name [default: VOLUME]
    #[arg(long, value_name = "NAME", conflicts_with = "all")]
    to: Option<String>,
    /// The series, if several volumes have had that name
    #[arg(long, value_name = "ID", conflicts_with = "all")]
    series: Option<Series>,
    /// The repository [default: the movers' only one]
    #[arg(long, value_name = "NAME")]
    repository: Option<String>,
    /// Make a standby of an existing volume, to fail back. Only what differs is downloaded
    #[arg(long)]
    in_place: bool,
    /// With --in-place: do not ask for confirmation
    #[arg(long, short, requires = "in_place")]
    yes: bool,
    /// Ignore the placement that the backup has recorded
    #[arg(long, help_heading = "New volume", conflicts_with_all = ["on", "local"])]
    anywhere: bool,
    #[command(flatten, next_help_heading = "New volume")]
    settings: SettingFlags,
}

pub(super) async fn run(client: &Client, args: &CreateArgs) -> Result<Report, Failure> {
    let wish = Wish {
        volume: args.volume.as_deref(),
        prefix: args.prefix.as_deref(),
        from_cluster: args.from_cluster,
        to: args.to.as_deref(),
        series: args.series,
        in_place: args.in_place,
    };
    let (repository, listed) =
        movers::list(client, args.repository.as_deref(), wish.series, wish.volume).await?;
    let volumes = lookup::without_segments(client).await?;
    let trial = async |plan: &Plan<'_>| {
        let checking = rehearse(client, args, &repository, plan);
        Progress::spinner(client.output).during("checking the backups".to_owned(), checking).await.map(drop)
    };
    let mut results = Results::default();
    let attempt = async |plan: &Plan<'_>| {
        let creating = create(client, args, &repository, plan);
        let title = format!("creating standby {}", plan.name);
        let volume = Progress::spinner(client.output).during(title, creating).await?;
        note(&mut results, &repository, plan, &volume);
        Ok(())
    };
    let terminal = Terminal { yes: args.yes };
    results.failures = follow::carry_out(&terminal, listed, &volumes, &wish, trial, attempt).await?;
    if results.done.is_empty() && results.failures.is_empty() {
        results.text = format!("repository {repository} has no further volume to follow\n");
    }
    results.report(client)
}

async fn rehearse(
    client: &Client,
    args: &CreateArgs,
    repository: &str,
    plan: &Plan<'_>,
) -> Result<v1::RestorePlan, Failure> {
    let request = v1::PlanRestoreRequest { restore: Some(restoring(args, repository, plan)?) };
    Ok(while_pending(async || client.ask(Cluster::plan_restore, request.clone()).await).await?)
}

fn restoring(
    args: &CreateArgs,
    repository: &str,
    plan: &Plan<'_>,
) -> Result<v1::RestoreVolumeRequest, Failure> {
    let mut wanted = args.settings.request(&plan.name, None, None)?;
    wanted.placement = wanted.placement.or(args.anywhere.then(v1::Placement::default));
    let backup = Some(reference(repository, plan.series, &plan.backup));
    Ok(v1::RestoreVolumeRequest { volume: Some(wanted), backup, ..Default::default() })
}

async fn create(
    client: &Client,
    args: &CreateArgs,
    repository: &str,
    plan: &Plan<'_>,
) -> Result<v1::Volume, Failure> {
    let Some(existing) = plan.existing else {
        let restore = Some(restoring(args, repository, plan)?);
        let request = v1::CreateStandbyRequest { restore };
        let volume =
            while_pending(async || client.ask(Cluster::create_standby, request.clone()).await).await?;
        crate::command::volume::create::warn_of_missing_copies(&volume);
        return Ok(volume);
    };
    let name = &plan.name;
    let backup = Some(reference(repository, plan.series, &plan.backup));
    let notices = own_series(client, Some(repository), existing).await?.as_ref().map_or(0, summary);
    let request = v1::ConvertToStandbyRequest { volume: name.to_owned(), backup, notices };
    let volume =
        while_pending(async || client.ask(Cluster::convert_to_standby, request.clone()).await).await?;
    if let Err(failure) = super::notices::dismiss_inherited(client, Some(repository), existing).await {
        eprintln!(
            "warning: {name} may need `quoin standby dismiss` once it is promoted: {}",
            failure.message
        );
    }
    Ok(volume)
}

fn note(results: &mut Results, repository: &str, plan: &Plan<'_>, volume: &v1::Volume) {
    let (name, series, backup) = (&plan.name, plan.series, &plan.backup.about.name);
    let mark = volume.rollback.as_ref().map(|rollback| &rollback.mark_name).filter(|name| !name.is_empty());
    results.text += &format!(
        "standby {name} follows series {series} in repository {repository}, from backup {backup} on\n"
    );
    if let Some(mark) = mark {
        results.text += &format!("Snapshot {name}@{mark} keeps what it contained.\n");
    }
    results.done.push(json!({
        "volume": name,
        "repository": repository,
        "series": series.to_string(),
        "backup": backup,
        "undo_snapshot": mark,
    }));
}
