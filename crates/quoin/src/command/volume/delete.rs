//! `quoin volume delete`.

use super::lookup;
use crate::client::{Client, Cluster};
use crate::command::confirm::confirm;
use crate::failure::Failure;
use crate::units::size::Size;
use crate::view::Report;
use clap::Args;
use quoin_api::v1::DeleteVolumeRequest;
use std::io::{self, IsTerminal};
use tonic::Code;

#[derive(Debug, Args)]
pub(crate) struct DeleteArgs {
    /// The volume's name
    name: String,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    /// Delete it even while clients use it, or its gateway does not answer
    #[arg(long)]
    force: bool,
}

pub(crate) async fn run(client: &Client, args: DeleteArgs) -> Result<Report, Failure> {
    if !args.yes && io::stdin().is_terminal() {
        let volume = lookup::get(client, &args.name).await?;
        let question =
            format!("Delete {} ({}) and all its data? [y/N] ", volume.name, Size(volume.size_bytes));
        confirm(&question, "nothing was deleted")?;
    }
    let request = DeleteVolumeRequest { name: args.name.clone(), force: args.force, unused: None };
    match client.ask(Cluster::delete_volume, request).await {
        Ok(_) => {}
        Err(status) if status.code() == Code::NotFound => {
            return Err(lookup::not_found(client, &args.name).await);
        }
        Err(status) if status.code() == Code::FailedPrecondition && !args.force => {
            let failure = Failure::from(status);
            return Err(match failure.hint {
                Some(_) => failure,
                None => failure.hint("disconnect its clients first; --force deletes it anyway"),
            });
        }
        Err(status) => return Err(status.into()),
    }
    let text = format!("deleted {}\n", args.name);
    Ok(Report::new(text, serde_json::json!({ "deleted": args.name })))
}
