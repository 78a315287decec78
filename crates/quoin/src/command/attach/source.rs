//! What `VOLUME@NAME` stands for in `quoin mount`: a snapshot, or else a backup.

use crate::client::{Client, Cluster};
use crate::command::backup::movers;
use crate::command::terminal::Terminal;
use crate::command::volume::lookup;
use crate::command::wait::{Progress, while_pending};
use crate::failure::{Failure, Kind};
use clap::Args;
use quoin_api::v1;
use quoin_backup::{Backup, Series};
use quoin_mover::current::IfDamaged;
use quoin_restore::listing::reference;
use quoin_restore::one;
use quoin_rpc::Refusal;

#[derive(Clone, Debug, Args)]
pub(super) struct BackupArgs {
    /// Take a backup from this repository [default: the movers' only one, unless a snapshot has that name]
    #[arg(long, value_name = "NAME")]
    repository: Option<String>,
    /// Take a backup from this series, if several volumes have had that name
    #[arg(long, value_name = "ID")]
    series: Option<Series>,
}

impl BackupArgs {
    pub(super) const fn is_given(&self) -> bool {
        self.repository.is_some() || self.series.is_some()
    }
}

/// Creates the `wanted` volume with the data of a snapshot or backup.
pub(super) async fn copy(
    client: &Client,
    (volume, name): (&str, &str),
    which: &BackupArgs,
    wanted: v1::CreateVolumeRequest,
) -> Result<v1::Volume, Failure> {
    if which.is_given() {
        return restore(client, (volume, name), which, wanted).await;
    }
    let no_snapshot = match find_snapshot(client, volume, name).await {
        Ok(from) => {
            let request =
                v1::CloneVolumeRequest { volume: Some(wanted), from: Some(from), ..Default::default() };
            return Ok(client.ask(Cluster::clone_volume, request).await?);
        }
        Err(failure) if failure.kind == Kind::NotFound => failure,
        Err(failure) => return Err(failure),
    };
    let status = client.ask(Cluster::get_status, v1::GetStatusRequest { brief: true }).await?;
    if status.movers.is_empty() && status.repositories.is_empty() {
        return Err(no_snapshot);
    }
    restore(client, (volume, name), which, wanted).await.map_err(|failure| match failure.kind {
        Kind::NotFound => {
            Failure { message: format!("{}, and {}", no_snapshot.message, failure.message), ..failure }
        }
        _ => failure,
    })
}

async fn find_snapshot(client: &Client, volume: &str, name: &str) -> Result<v1::SnapshotRef, Failure> {
    let found = lookup::get(client, volume).await?;
    let snapshot = found.snapshots.iter().find(|snapshot| snapshot.name == name).ok_or_else(|| {
        Failure::not_found(format!("volume {volume} has no snapshot {}", name.escape_debug()))
            .hint(format!("`quoin snapshot list {volume}` shows its snapshots"))
    })?;
    Ok(v1::SnapshotRef { volume: Some(found.reference()), id: snapshot.id, ..Default::default() })
}

async fn restore(
    client: &Client,
    (volume, name): (&str, &str),
    which: &BackupArgs,
    wanted: v1::CreateVolumeRequest,
) -> Result<v1::Volume, Failure> {
    let (repository, mut listed) =
        movers::list(client, which.repository.as_deref(), which.series, Some(volume)).await?;
    // It only stores what replaying a journal writes, so one copy on any node will do.
    let wanted = v1::CreateVolumeRequest { replicas: 1, placement: Some(v1::Placement::default()), ..wanted };
    let attempt = async |series: Series, backup: &Backup, _| {
        if backup.is_damaged {
            eprintln!(
                "warning: backup {volume}@{} is damaged; reading the lost parts will fail",
                backup.about.name
            );
        }
        let ask = async |no_pin: bool| {
            let request = v1::RestoreVolumeRequest {
                volume: Some(wanted.clone()),
                backup: Some(reference(&repository, series, backup)),
                // The file that is wanted may be among those that are left.
                risks: Some(v1::RestoreRisks { no_pin, incomplete: backup.is_damaged }),
                ..Default::default()
            };
            while_pending(async || client.ask(Cluster::restore_volume, request.clone()).await).await
        };
        Ok::<v1::Volume, Failure>(match ask(false).await {
            // If the backup is deleted meanwhile, reads fail, but nothing is lost.
            Err(status) if Refusal::from(&status).code == "pin_refused" => ask(true).await?,
            answer => answer?,
        })
    };
    let restoring =
        one::carry_out(&Terminal::ASKING, &mut listed, (volume, name), IfDamaged::PassOver, attempt);
    Progress::spinner(client.output).during("opening the backup".to_owned(), restoring).await
}
