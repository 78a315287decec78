//! `quoin standby`.

mod create;
mod list;
pub(super) mod notices;
mod promote;

use super::answer;
use crate::cli::WithClient;
use crate::client::{Client, Cluster};
use crate::failure::Failure;
use crate::view::Report;
use clap::Subcommand;
use quoin_api::v1;
use quoin_backup::Series;
use quoin_types::{ClusterId, VolumeId};
use serde_json::{Value, json};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create a volume that follows another site's backups, and admits no clients
    Create(Box<create::CreateArgs>),
    /// List the standbys, and how far behind they are
    List,
    /// Make ordinary volumes of standbys, with the newest backups
    Promote(promote::PromoteArgs),
    /// At the old site: keep using a volume although its standby was promoted, and end the alert
    Dismiss(notices::DismissArgs),
}

pub(super) fn run(args: WithClient<Command>) -> Result<(), Failure> {
    answer(&args.client, async |client| match args.command {
        Command::Create(args) => create::run(client, &args).await,
        Command::List => list::run(client).await,
        Command::Promote(args) => promote::run(client, &args).await,
        Command::Dismiss(args) => notices::dismiss(client, &args).await,
    })
}

async fn standbys(client: &Client) -> Result<Vec<v1::StandbyStatus>, Failure> {
    Ok(client.ask(Cluster::list_standbys, v1::ListStandbysRequest {}).await?.standbys)
}

/// The backup that a standby began with, which names its series and its repository.
fn origin(status: &v1::StandbyStatus) -> v1::BackupRef {
    status.standby.as_ref().and_then(|standby| standby.series.clone()).unwrap_or_default()
}

fn series(cluster_id: &[u8], volume_id: u64) -> Option<Series> {
    Some(Series { cluster: ClusterId::from_slice(cluster_id)?, volume: VolumeId(volume_id) })
}

fn followed(status: &v1::StandbyStatus) -> Option<Series> {
    let origin = origin(status);
    series(&origin.cluster_id, origin.volume_id)
}

/// What a command has done to several volumes. One that fails does not hold up the others.
#[derive(Default)]
struct Results {
    text: String,
    done: Vec<Value>,
    failures: Vec<(String, Failure)>,
}

impl Results {
    fn report(mut self, client: &Client) -> Result<Report, Failure> {
        if self.done.is_empty() && self.failures.len() == 1 {
            return Err(self.failures.remove(0).1);
        }
        let error = |(volume, failure): &(String, Failure)| json!({ "volume": volume, "error": failure.message, "hint": failure.hint });
        let failed: Vec<Value> = self.failures.iter().map(error).collect();
        let report = Report::new(self.text, json!({ "volumes": self.done, "failed": failed }));
        if self.failures.is_empty() {
            return Ok(report);
        }
        report.print(client.output)?;
        let lines =
            self.failures.iter().map(|(volume, failure)| format!("\n  {volume}: {}", failure.message));
        Err(Failure::failed(format!("some volumes have failed:{}", lines.collect::<String>()))
            .hint("repeat the command for each of them, which says what to do"))
    }
}
