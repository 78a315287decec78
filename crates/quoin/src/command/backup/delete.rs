//! `quoin backup delete`.

use super::jobs::Job;
use super::lookup::{split, warn_of};
use super::{movers, series};
use crate::client::{Client, Cluster};
use crate::command::terminal::Terminal;
use crate::command::wait::NoWaitArgs;
use crate::failure::Failure;
use crate::view::Report;
use clap::Args;
use quoin_api::v1::{DeleteBackupRequest, DeleteBackupTask};
use quoin_backup::{Description, Series};
use quoin_mover::current::IfDamaged;
use quoin_restore::one::choose;

#[derive(Debug, Args)]
pub(crate) struct DeleteArgs {
    /// VOLUME@BACKUP
    #[arg(required_unless_present = "series")]
    backup: Option<String>,
    /// The series, if several volumes have had that name. Without a backup, all its backups are deleted
    #[arg(long, value_name = "ID")]
    series: Option<Series>,
    /// The repository [default: the movers' only one]
    #[arg(long, value_name = "NAME")]
    repository: Option<String>,
    /// Do not ask before deleting a whole series
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    wait: NoWaitArgs,
}

pub(super) async fn run(client: &Client, args: &DeleteArgs) -> Result<Report, Failure> {
    if let (None, Some(all)) = (&args.backup, args.series) {
        return series::delete(client, args.repository.as_deref(), all, args.yes, &args.wait).await;
    }
    let (volume, name) = split(args.backup.as_deref().unwrap_or_default())?;
    // A command that is repeated would delete one more each time.
    if name == Description::LATEST {
        return Err(Failure::bad_usage("a backup is only deleted by its own name")
            .hint("`quoin backup list` shows the names"));
    }
    let (repository, listed) =
        movers::list(client, args.repository.as_deref(), args.series, Some(volume)).await?;
    listed.iter().filter_map(|one| one.damage.as_ref()).for_each(warn_of);
    let (series, backup) = choose(&Terminal::ASKING, &listed, volume, name, IfDamaged::Take)?;
    let request = DeleteBackupRequest {
        repository,
        cluster_id: series.cluster.0.to_vec(),
        volume_id: series.volume.0,
        volume: volume.to_owned(),
        backup: Some(DeleteBackupTask { name: backup.about.name.clone() }),
    };
    let job = Job::from(client.ask(Cluster::delete_backup, request).await?);
    let what = format!("backup {} from repository {}", job.backup(), job.job.repository);
    if args.wait.no_wait {
        return Ok(Report::new(format!("job {} deletes {what}\n", job.job.id), job.json()));
    }
    Ok(Report::new(format!("deleted {what}\n"), job.wait_within(client, args.wait.deadline()).await?.json()))
}
