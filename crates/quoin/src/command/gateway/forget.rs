//! `quoin gateway forget`.

use crate::client::{Client, Cluster};
use crate::command::confirm::confirm;
use crate::command::volume::lookup;
use crate::failure::Failure;
use crate::view::{Report, words};
use clap::Args;
use quoin_api::v1::ForgetGatewayRequest;
use std::io::{self, IsTerminal};

#[derive(Debug, Args)]
pub(crate) struct ForgetArgs {
    /// The gateway's name
    name: String,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

pub(crate) async fn run(client: &Client, args: ForgetArgs) -> Result<Report, Failure> {
    let name = &args.name;
    let mut volumes = lookup::without_segments(client).await?;
    volumes.retain(|volume| volume.attachment.as_ref().is_some_and(|attached| attached.gateway == *name));
    let mut names: Vec<String> = volumes.into_iter().map(|volume| volume.name).collect();
    names.sort_unstable();
    let listed = format!("{}: {}", words::count(names.len(), "volume", "volumes"), names.join(", "));
    if !args.yes && io::stdin().is_terminal() {
        let effect = match names.is_empty() {
            true => format!("Gateway {name} has no volumes."),
            false => format!(
                "This detaches {listed}.\nIf gateway {name} is still running, its clients may get errors."
            ),
        };
        confirm(&format!("{effect}\nForget {name}? [y/N] "), "nothing was changed")?;
    }
    client.ask(Cluster::forget_gateway, ForgetGatewayRequest { name: name.clone() }).await?;
    let text = match names.is_empty() {
        true => format!("forgot {name}\n"),
        false => format!("forgot {name} and detached {listed}\n"),
    };
    Ok(Report::new(text, serde_json::json!({ "forgotten": name, "detached": names })))
}
