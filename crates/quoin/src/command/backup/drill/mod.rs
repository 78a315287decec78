//! `quoin backup drill`: which backups to drill, and what to say about them.

pub(crate) mod check;
mod one;
mod sample;

use super::lookup::warn_of;
use super::movers;
use crate::client::{Client, Cluster};
use crate::command::attach::{GatewayFlag, GatewayName};
use crate::command::terminal::Terminal;
use crate::failure::Failure;
use crate::options::policy::per_million;
use crate::view::{self, Report};
use clap::{ArgGroup, Args};
use one::{Chosen, Drill, Ended};
use quoin_api::v1;
use quoin_backup::{Description, Series};
use quoin_mover::current::IfDamaged;
use quoin_mover::{Listed, latest};
use quoin_restore::one::choose;
use quoin_types::units::duration::Period;
use quoin_types::{ClusterId, VolumeId};
use serde_json::json;

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("which").required(true).args(["backup", "policy"]))]
pub(crate) struct DrillArgs {
    /// VOLUME for its newest backup, or VOLUME@BACKUP
    backup: Option<String>,
    /// Instead, make all the drills of this policy that are due
    #[arg(long, value_name = "NAME", conflicts_with_all = ["series", "repository"])]
    policy: Option<String>,
    /// The series, if several volumes have had that name
    #[arg(long, value_name = "ID")]
    series: Option<Series>,
    /// The repository [default: the movers' only one]
    #[arg(long, value_name = "NAME")]
    repository: Option<String>,
    /// How much of the data to read through the gateway, chosen at random
    #[arg(long, value_name = "PERCENT", default_value = "5%", value_parser = per_million)]
    sample: u32,
    /// Write nothing to the repository. The drill then fails if the backup is deleted meanwhile
    #[arg(long)]
    no_pin: bool,
    /// Your own check, for `sh -eu`. It gets $NBD_URI, $VOLUME and $BACKUP, and $DEVICE if this machine can attach a disk
    #[arg(long, value_name = "COMMAND", value_parser = command)]
    run: Option<String>,
    /// How long your check may take
    #[arg(long, value_name = "TIME", default_value = "1h", requires = "run")]
    check_timeout: Period,
    #[command(flatten)]
    gateway: GatewayFlag,
    #[command(flatten)]
    gateway_name: GatewayName,
}

/// An empty one, as from a variable that is not set, would pass.
pub(crate) fn command(text: &str) -> Result<String, &'static str> {
    if text.trim().is_empty() { Err("the command is empty") } else { Ok(text.to_owned()) }
}

pub(super) async fn run(client: &Client, args: &DrillArgs) -> Result<(), Failure> {
    let gateway = args.gateway.address()?;
    let (named, due) = match (&args.backup, args.policy.clone()) {
        (Some(text), _) => (Some(named(client, args, text).await?), Vec::new()),
        (None, policy) => {
            let request = v1::ListDueDrillsRequest { policy: policy.unwrap_or_default() };
            (None, client.ask(Cluster::list_due_drills, request).await?.series)
        }
    };
    let stop = quoin_service::shutdown::on_signal();
    let (command, check_timeout) = (args.run.as_deref(), args.check_timeout.0);
    let drill = Drill {
        client,
        gateway: &gateway,
        gateway_name: args.gateway_name.find(client, &gateway).await?,
        sample: args.sample,
        no_pin: args.no_pin,
        command,
        check_timeout,
        stop,
    };
    let mut all = Vec::new();
    let mut note = |ended: Ended| {
        let text = if client.is_json() { String::new() } else { ended.text() };
        all.push(ended);
        view::print(&text)
    };
    if let Some((series, chosen)) = named {
        note(drill.make(series, Ok(chosen)).await?)?;
    }
    for series in due {
        let chosen = drill.unless_stopped(newest(client, &series)).await;
        note(drill.make(series, chosen).await?)?;
    }
    let text = if all.is_empty() { "no drill is due\n" } else { "" };
    Report::new(text, json!({ "drills": all.iter().map(Ended::json).collect::<Vec<_>>() }))
        .print(client.output)?;
    let failures: Vec<Failure> = all.iter().filter_map(Ended::failure).collect();
    match failures.as_slice() {
        [] => Ok(()),
        [only] => Err(only.clone()),
        several => Err(Failure::failed(format!("{} of {} drills have failed", several.len(), all.len()))
            .hint("`quoin status` shows each reason until that volume passes a drill")),
    }
}

async fn named(client: &Client, args: &DrillArgs, text: &str) -> Result<(v1::SeriesRef, Chosen), Failure> {
    let (volume, name) = text.split_once('@').unwrap_or((text, Description::LATEST));
    if volume.is_empty() || name.is_empty() {
        return Err(Failure::bad_usage("a name is missing").hint("write VOLUME, or VOLUME@BACKUP"));
    }
    let (repository, listed) =
        movers::list(client, args.repository.as_deref(), args.series, Some(volume)).await?;
    let chosen = among(&listed, volume, name)?;
    let (cluster_id, volume_id) = (chosen.series.cluster.0.to_vec(), chosen.series.volume.0);
    Ok((v1::SeriesRef { repository, cluster_id, volume_id, volume: volume.to_owned() }, chosen))
}

/// The volume may have been renamed since its last backup, so its name is not looked for.
async fn newest(client: &Client, due: &v1::SeriesRef) -> Result<Chosen, Failure> {
    let cluster = ClusterId::from_slice(&due.cluster_id)
        .ok_or_else(|| Failure::failed("a cluster manager has named an impossible series"))?;
    let series = Series { cluster, volume: VolumeId(due.volume_id) };
    let (_, listed) = movers::list(client, Some(&due.repository), Some(series), None).await?;
    latest_of(&listed, &due.volume)
}

/// The latest backup of the only series, under whatever name. `volume` is for the error if there is none.
fn latest_of(listed: &[Listed], volume: &str) -> Result<Chosen, Failure> {
    let last = listed.first().and_then(|one| latest(&one.backups));
    among(listed, last.map_or(volume, |one| &one.about.volume.name), Description::LATEST)
}

fn among(listed: &[Listed], volume: &str, name: &str) -> Result<Chosen, Failure> {
    listed.iter().filter_map(|one| one.damage.as_ref()).for_each(warn_of);
    let (series, backup) = choose(&Terminal::ASKING, listed, volume, name, IfDamaged::Take)?;
    // Later backups may have another name for the volume.
    let all = listed.iter().filter(|one| one.series == series).flat_map(|one| &one.backups);
    let is_newest = latest(all).is_some_and(|newest| newest.id == backup.id);
    Ok(Chosen { series, backup: backup.clone(), is_newest })
}

#[cfg(test)]
mod tests {
    use super::super::lookup::tests::{SERIES, backups};
    use super::*;

    fn listed(series: &[(&str, u64)]) -> [Listed; 1] {
        let (damage, pins, stray_pin, notices) = Default::default();
        [Listed {
            series: SERIES,
            backups: backups(series),
            unconfirmed: Vec::new(),
            damage,
            pins,
            stray_pin,
            notices,
        }]
    }

    #[test]
    fn a_policy_drills_the_latest_backup_of_a_volume_that_was_renamed() {
        let chosen = latest_of(&listed(&[("db", 10), ("orders", 20)]), "renamed-again").unwrap();
        assert_eq!((chosen.backup.snapshot, chosen.is_newest), (2, true));
    }

    #[test]
    fn the_latest_backup_under_an_old_name_is_not_the_newest_of_its_volume() {
        let chosen = among(&listed(&[("db", 10), ("orders", 20)]), "db", Description::LATEST).unwrap();
        assert_eq!((chosen.backup.snapshot, chosen.is_newest), (1, false));
    }
}
