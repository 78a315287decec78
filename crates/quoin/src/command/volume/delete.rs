//! `quoin volume delete`.

use super::lookup;
use crate::client::{Client, Cluster};
use crate::command::confirm::confirm;
use crate::failure::Failure;
use crate::units::size::Size;
use crate::view::{Report, lineage};
use clap::Args;
use quoin_api::v1::{DeleteVolumeRequest, GetVolumeRequest, RetainVolumeRequest};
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
    /// Keep its snapshots, under the volume name NAME~ID
    #[arg(long)]
    keep_snapshots: bool,
    /// Delete it only if it has this id, in case the name has been reused
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..), conflicts_with = "force")]
    id: Option<u64>,
}

pub(crate) async fn run(client: &Client, args: DeleteArgs) -> Result<Report, Failure> {
    let volume = lookup::get(client, &args.name).await?;
    if let Some(id) = args.id.filter(|id| *id != volume.id) {
        return Err(Failure::failed(format!(
            "volume {} has the id {}, not {id}: nothing was deleted",
            volume.name, volume.id
        )));
    }
    let asks = !args.yes && io::stdin().is_terminal();
    if asks {
        let what = match (args.keep_snapshots, volume.snapshots.iter().any(|snapshot| !snapshot.hidden)) {
            (true, true) => ", but not its snapshots",
            (false, true) => ", all its data and its snapshots",
            (_, false) => " and all its data",
        };
        let question = format!("Delete {} ({}){what}? [y/N] ", volume.name, Size(volume.size_bytes));
        confirm(&question, "nothing was deleted").await?;
    }
    // The name may have passed to another volume while the question was open. The managers take no id with `force`.
    let id = if asks && !args.force { volume.id } else { args.id.unwrap_or(0) };
    let request =
        DeleteVolumeRequest { name: args.name.clone(), id, force: args.force, ..Default::default() };
    let deleted = match args.keep_snapshots {
        true => client.ask(Cluster::retain_volume, RetainVolumeRequest { delete: Some(request) }).await,
        false => client.ask(Cluster::delete_volume, request).await,
    };
    match deleted {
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
    // It is deleted, so a failure to look again is no failure of the command.
    let request = GetVolumeRequest { name: String::new(), volume: Some(volume.reference()) };
    let kept = client.ask(Cluster::get_volume, request).await.ok().filter(|kept| kept.retained);
    let text = match &kept {
        None => format!("deleted {}\n", args.name),
        Some(kept) => format!(
            "deleted {}; it is retained as {} for {}\n",
            args.name,
            kept.name,
            lineage::kept_for(kept)
        ),
    };
    Ok(Report::new(
        text,
        serde_json::json!({ "deleted": args.name, "retained_as": kept.map(|kept| kept.name) }),
    ))
}
