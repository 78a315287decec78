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
    /// Leave its certificate valid, so that it can come back without a new token
    #[arg(long)]
    keep_certificate: bool,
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
    let should_revoke = !args.keep_certificate && client.managers().security().has_authority();
    if !args.yes && io::stdin().is_terminal() {
        let effect = match names.is_empty() {
            true => format!("Gateway {name} has no volumes."),
            false => format!(
                "This detaches {listed}.\nIf gateway {name} is still running, its clients may get errors."
            ),
        };
        let token = if should_revoke { " It will need a new token to come back." } else { "" };
        confirm(&format!("{effect}{token}\nForget {name}? [y/N] "), "nothing was changed").await?;
    }
    let request = ForgetGatewayRequest { name: name.clone(), keep_certificate: args.keep_certificate };
    let revoked = client.ask(Cluster::forget_gateway, request).await?.revoked;
    let mut text = match names.is_empty() {
        true => format!("forgot {name}\n"),
        false => format!("forgot {name} and detached {listed}\n"),
    };
    if revoked {
        text.push_str("its certificate is revoked\n");
    } else if should_revoke {
        eprintln!("warning: the managers have not revoked it; `quoin identity revoke gateway/{name}` does");
    }
    Ok(Report::new(text, serde_json::json!({ "forgotten": name, "detached": names, "revoked": revoked })))
}
