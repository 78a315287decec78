//! `quoin backup unpin`.

use super::jobs::Job;
use super::movers;
use crate::client::{Client, Cluster};
use crate::command::confirm::insist;
use crate::failure::Failure;
use crate::view::Report;
use clap::Args;
use quoin_api::v1::{BackupRef, UnpinBackupRequest};
use quoin_backup::{PinId, Series};

const HINT: &str = "`quoin backup list` shows the pins";

#[derive(Debug, Args)]
pub(crate) struct UnpinArgs {
    /// The pin, as `quoin backup list` shows it
    #[arg(value_name = "SERIES/ID")]
    pin: String,
    /// The repository [default: the movers' only one]
    #[arg(long, value_name = "NAME")]
    repository: Option<String>,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

fn parse(text: &str) -> Option<(Series, PinId)> {
    let (series, id) = text.split_once('/')?;
    Some((series.parse().ok()?, id.parse().ok()?))
}

pub(super) async fn run(client: &Client, args: &UnpinArgs) -> Result<Report, Failure> {
    let (series, id) = parse(&args.pin).ok_or_else(|| Failure::bad_usage("that is not a pin").hint(HINT))?;
    let (repository, listed) = movers::list(client, args.repository.as_deref(), Some(series), None).await?;
    let found = listed.iter().flat_map(|one| &one.pins).find(|(other, _)| *other == id);
    let (_, pin) = found.ok_or_else(|| Failure::not_found("the repository has no such pin").hint(HINT))?;
    let [volume, name, owner] = match pin {
        Some(pin) => [&pin.backup.about.volume.name, &pin.backup.about.name, &pin.owner].map(String::clone),
        None => ["unknown", "unknown", "an unknown volume"].map(str::to_owned),
    };
    if !args.yes {
        let risk = format!(
            "backup {volume}@{name} is pinned by {owner}\n\
             if that is still being restored, it loses data when the backup is deleted\n"
        );
        insist(&risk, "Remove the pin?").await?;
    }
    let (cluster_id, volume_id) = (series.cluster.0.to_vec(), series.volume.0);
    let backup = BackupRef { repository, cluster_id, volume_id, volume, name, ..Default::default() };
    let request = UnpinBackupRequest { backup: Some(backup), pin: id.random.to_vec() };
    let job = Job::from(client.ask(Cluster::unpin_backup, request).await?).wait(client).await?;
    Ok(Report::new(format!("removed the pin of {owner} on backup {}\n", job.backup()), job.json()))
}
