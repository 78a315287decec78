//! `quoin dismiss`.

use super::answer;
use crate::client::Cluster;
use crate::common_args::WithClient;
use crate::failure::Failure;
use crate::view::Report;
use clap::Subcommand;
use quoin_api::v1::{DismissRequest, dismiss_request::What};
use serde_json::json;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Hide the note that no machine can send alerts
    Alerts,
    /// Hide what no new backup can mend: damage in older backups, objects that cannot be read, or a repository that was given up
    Backups {
        /// Only for this volume, which may be deleted [default: all]
        volume: Option<String>,
    },
}

pub(crate) fn run(args: WithClient<Command>) -> Result<(), Failure> {
    let (what, report) = match args.command {
        Command::Alerts => {
            let text = "the status no longer notes that no machine can send alerts\n";
            (What::Alerts(true), Report::new(text, json!({ "dismissed": "alerts" })))
        }
        Command::Backups { volume } => {
            let whose =
                volume.as_ref().map(|name| format!(" of {}", name.escape_debug())).unwrap_or_default();
            let text = format!(
                "dismissed the present warnings about the backups{whose}\nNew damage is reported again, and so is a newest \
                 backup that is damaged while its volume exists.\n"
            );
            let report = Report::new(text, json!({ "dismissed": "backups", "volume": volume }));
            (What::BackupsOf(volume.unwrap_or_default()), report)
        }
    };
    answer(&args.client, async |client| {
        client.ask(Cluster::dismiss, DismissRequest { what: Some(what) }).await?;
        Ok(report)
    })
}
