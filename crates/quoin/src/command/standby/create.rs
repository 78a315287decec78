//! `quoin standby create`.

use super::groups::first_backup;
use super::notices::{last_promotion, own_series, summary};
use super::{Results, followed, standbys};
use crate::client::{Client, Cluster};
use crate::command::backup::lookup::{choose, unreadable_series, warn_of};
use crate::command::backup::passes::Passes;
use crate::command::backup::{movers, restore::reference};
use crate::command::confirm::insist;
use crate::command::volume::create::SettingFlags;
use crate::command::volume::lookup;
use crate::command::wait::{Progress, while_pending};
use crate::failure::Failure;
use crate::view::Report;
use clap::{ArgGroup, Args};
use quoin_api::v1;
use quoin_backup::{Backup, Description, Series};
use quoin_mover::current::{Contender, IfDamaged, current, is_unreadable};
use quoin_mover::{Listed, newest};
use quoin_types::ClusterId;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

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

/// A standby to be made.
struct Plan<'a> {
    name: &'a str,
    listed: &'a Listed,
    backup: &'a Backup,
    /// The volume that becomes it.
    existing: Option<&'a v1::Volume>,
}

impl Plan<'_> {
    fn is_new_in_group(&self) -> bool {
        self.existing.is_none() && self.backup.about.group.is_some()
    }

    fn reference(&self, repository: &str) -> v1::BackupRef {
        reference(repository.to_owned(), self.listed.series, &self.backup.about.volume.name, self.backup)
    }
}

pub(super) async fn run(client: &Client, args: &CreateArgs) -> Result<Report, Failure> {
    let (repository, mut listed) =
        movers::list(client, args.repository.as_deref(), args.series, args.volume.as_deref()).await?;
    listed.iter().filter_map(|one| one.damage.as_ref()).for_each(warn_of);
    let volumes = lookup::without_segments(client).await?;
    // After a move, both sites have backups under the same name.
    let is_local = |one: &Listed| volumes.iter().any(|volume| volume.cluster_id == one.series.cluster.0);
    listed.retain(|one| args.series.is_some() || !is_local(one));
    listed.retain(|one| args.from_cluster.is_none_or(|cluster| cluster == one.series.cluster));
    let names: BTreeSet<&str> = match &args.volume {
        Some(name) => [name.as_str()].into(),
        None => {
            let followed: BTreeSet<Series> = standbys(client).await?.iter().filter_map(followed).collect();
            let mut by_name = BTreeMap::<&str, Vec<Contender<'_>>>::new();
            for one in listed.iter().filter_map(Contender::of) {
                by_name.entry(one.name()).or_default().push(one);
            }
            by_name.retain(|_, all| current(all).iter().all(|one| !followed.contains(&one.series())));
            by_name
                .into_keys()
                .filter(|name| name.starts_with(args.prefix.as_deref().unwrap_or("")))
                .collect()
        }
    };
    let (mut plans, mut results) = (Vec::new(), Results::default());
    let unreadable = listed.iter().filter(|one| args.all && is_unreadable(one));
    results.failures.extend(unreadable.map(|one| unreadable_series(one.series)));
    if names.is_empty() && results.failures.is_empty() {
        results.text = format!("repository {repository} has no further volume to follow\n");
    }
    for name in names {
        match plan(args, name, &listed, &volumes) {
            Ok(plan) if plan.existing.is_none() => {
                plans.push(Plan { backup: first_backup(&listed, plan.listed, plan.backup), ..plan });
            }
            Ok(plan) => plans.push(plan),
            Err(failure) => results.failures.push((name.to_owned(), failure)),
        }
    }
    let consequences: String = plans.iter().filter(|plan| plan.existing.is_some()).map(consequence).collect();
    if !consequences.is_empty() && !args.yes {
        insist(&consequences, "Continue?")?;
    }
    if plans.len() > 1 {
        let checking = rehearse_groups(client, args, &repository, listed.clone(), &mut plans);
        Progress::spinner(client.output).during("checking the backups".to_owned(), checking).await;
    }
    for mut plan in plans {
        let name = plan.name;
        let creating = create_from_whole(client, args, &repository, &mut plan);
        let created =
            Progress::spinner(client.output).during(format!("creating standby {name}"), creating).await;
        match created {
            Ok(volume) => note(&mut results, &repository, &plan, &volume),
            Err(failure) => results.failures.push((name.to_owned(), failure)),
        }
    }
    results.report(client)
}

/// The name that a series' volume had last.
fn name_of(listed: &Listed) -> Option<&str> {
    Some(&listed.backups.last()?.about.volume.name)
}

fn plan<'a>(
    args: &'a CreateArgs,
    volume: &'a str,
    listed: &'a [Listed],
    volumes: &'a [v1::Volume],
) -> Result<Plan<'a>, Failure> {
    let named = listed.iter().filter(|one| !args.all || name_of(one).is_none_or(|name| name == volume));
    if listed.iter().all(|one| one.backups.iter().all(|backup| backup.about.volume.name != volume)) {
        return Err(Failure::not_found(format!(
            "the repository has no backup of {volume} from the other site"
        ))
        .hint(format!(
            "run `quoin backup create {volume}` there first; `quoin backup list` shows what exists"
        )));
    }
    let named = Vec::from_iter(named.cloned());
    let (chosen, _) = choose(&named, volume, Description::LATEST, IfDamaged::PassOver)?;
    let listed = listed.iter().find(|one| one.series == chosen).expect("it was chosen from these");
    if let Some(now) = name_of(listed).filter(|now| *now != volume) {
        eprintln!("warning: {volume} was renamed to {now}, and the standby follows that");
    }
    let backup = newest(&listed.backups).ok_or_else(|| {
        Failure::failed(format!("all backups of {volume} are damaged"))
            .hint("make a new one at the other site")
    })?;
    let name = args.to.as_deref().unwrap_or(volume);
    let existing = volumes.iter().find(|one| one.name == name);
    match (existing, args.in_place) {
        (Some(_), false) => Err(Failure::failed(format!("volume {name} already exists"))
            .hint("choose another name with --to, or make that volume a standby with --in-place")),
        (None, true) if !args.all => Err(Failure::not_found(format!("volume {name} does not exist"))
            .hint("leave out --in-place to create it")),
        (Some(_), true) => match last_promotion(listed, |id| id.backup >= backup.id) {
            Some(promotion) => {
                Err(Failure::failed(format!("the other site has not backed up {volume} since {promotion}"))
                    .hint(format!(
                        "run `quoin backup create {volume}` there first, or {name} would go back to old data"
                    )))
            }
            None => Ok(Plan { name, listed, backup, existing }),
        },
        _ => Ok(Plan { name, listed, backup, existing }),
    }
}

fn consequence(Plan { name, listed, backup, .. }: &Plan<'_>) -> String {
    format!(
        "{name} will admit no clients, and get the contents of backup {} of series {}. A snapshot keeps what it has now.\n",
        backup.about.name, listed.series
    )
}

/// Tries the backups of groups before any standby is created, because an incomplete one takes its whole group back to an
/// earlier instant. Other failures are left for the creation to report.
async fn rehearse_groups(
    client: &Client,
    args: &CreateArgs,
    repository: &str,
    mut left: Vec<Listed>,
    plans: &mut [Plan<'_>],
) {
    let mut passes = Passes::allowed_if(true);
    let mut tried = BTreeSet::new();
    loop {
        let mut has_passed = false;
        for plan in plans.iter().filter(|plan| plan.is_new_in_group()) {
            let backup = (plan.listed.series, plan.backup.id);
            if tried.insert(backup)
                && let Err(failure) = rehearse(client, args, repository, plan).await
            {
                has_passed |= passes.pass_over(left.iter_mut(), &[backup], failure).is_ok();
            }
        }
        if !has_passed {
            return;
        }
        for plan in plans.iter_mut().filter(|plan| plan.is_new_in_group()) {
            let listed = plan.listed;
            let own = left.iter().find(|one| one.series == listed.series).expect("it was chosen from these");
            let next = newest(&own.backups).map(|last| first_backup(&left, own, last).id);
            plan.backup = listed.backups.iter().find(|one| Some(one.id) == next).unwrap_or(plan.backup);
        }
    }
}

async fn rehearse(
    client: &Client,
    args: &CreateArgs,
    repository: &str,
    plan: &Plan<'_>,
) -> Result<v1::RestorePlan, Failure> {
    let request = v1::PlanRestoreRequest { restore: Some(restoring(client, args, repository, plan).await?) };
    Ok(while_pending(async || client.ask(Cluster::plan_restore, request.clone()).await).await?)
}

async fn restoring(
    client: &Client,
    args: &CreateArgs,
    repository: &str,
    plan: &Plan<'_>,
) -> Result<v1::RestoreVolumeRequest, Failure> {
    let mut wanted = args.settings.request(client, plan.name, None, None).await?;
    wanted.placement = wanted.placement.or(args.anywhere.then(v1::Placement::default));
    let backup = Some(plan.reference(repository));
    Ok(v1::RestoreVolumeRequest { volume: Some(wanted), backup, ..Default::default() })
}

/// Passes over backups that lack objects. An existing volume only goes to the backup that was confirmed.
async fn create_from_whole(
    client: &Client,
    args: &CreateArgs,
    repository: &str,
    plan: &mut Plan<'_>,
) -> Result<v1::Volume, Failure> {
    let listed = plan.listed;
    let mut left = listed.clone();
    // Its group may lack the later ones.
    left.backups.retain(|one| one.id <= plan.backup.id);
    let mut passes = Passes::allowed_if(plan.existing.is_none());
    loop {
        let ended = create(client, args, repository, plan).await;
        let Err(failure) = ended else { return ended };
        passes.pass_over(std::iter::once(&mut left), &[(listed.series, plan.backup.id)], failure.clone())?;
        let next = newest(&left.backups).map(|one| one.id);
        plan.backup = listed.backups.iter().find(|one| Some(one.id) == next).ok_or(failure)?;
    }
}

async fn create(
    client: &Client,
    args: &CreateArgs,
    repository: &str,
    plan: &Plan<'_>,
) -> Result<v1::Volume, Failure> {
    let Some(existing) = plan.existing else {
        let restore = Some(restoring(client, args, repository, plan).await?);
        let request = v1::CreateStandbyRequest { restore };
        let volume =
            while_pending(async || client.ask(Cluster::create_standby, request.clone()).await).await?;
        crate::command::volume::create::warn_of_missing_copies(&volume);
        return Ok(volume);
    };
    let name = plan.name;
    let backup = Some(plan.reference(repository));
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
    let (name, series, backup) = (plan.name, plan.listed.series, &plan.backup.about.name);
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
