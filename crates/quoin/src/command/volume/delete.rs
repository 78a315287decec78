//! `quoin volume delete`.

use super::lookup;
use crate::client::{Client, Cluster};
use crate::command::confirm::{confirm, insist};
use crate::failure::Failure;
use crate::units::duration::human;
use crate::units::size::Size;
use crate::view::{Report, lineage, words};
use clap::Args;
use quoin_api::v1::{DeleteVolumeRequest, GetVolumeRequest, RetainVolumeRequest, Volume, VolumeState};
use std::io::{self, IsTerminal};
use std::time::Duration;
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
    /// Free its space at once, even if it is in the bin already; this cannot be undone
    #[arg(long)]
    now: bool,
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
    if volume.bin.is_some() && !args.now {
        return Err(Failure::failed(format!("volume {} is in the bin already", volume.name))
            .hint("--now frees its space, and `quoin volume undelete` brings it back"));
    }
    let asks = !args.yes && io::stdin().is_terminal();
    match why_final(&volume).filter(|_| !args.now) {
        Some(why) if !args.yes => {
            insist(&format!("This deletion is final, because {why}.\n"), &question(&volume, &args)).await?;
        }
        Some(why) => eprintln!("warning: this deletion is final, because {why}"),
        None if asks => {
            confirm(&format!("{} [y/N] ", question(&volume, &args)), "nothing was deleted").await?;
        }
        None => {}
    }
    // The name may have passed to another volume while the question was open. The managers take no id with `force`.
    let id = if asks && !args.force { volume.id } else { args.id.unwrap_or(0) };
    let request = DeleteVolumeRequest {
        name: args.name.clone(),
        id,
        force: args.force,
        now: args.now,
        ..Default::default()
    };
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
    let mut text = match kept.as_ref().filter(|kept| !kept.expendable) {
        None => format!("deleted {}\n", args.name),
        Some(kept) => {
            format!(
                "deleted {}; it is retained as {} for {}\n",
                args.name,
                kept.name,
                lineage::needs_of(kept)
            )
        }
    };
    if let Some(kept) = kept.as_ref().filter(|kept| kept.bin.is_some()) {
        let time = human(Duration::from_millis(volume.undo_ms));
        text += &format!("For up to {time}, `quoin volume undelete {}` brings it back.\n", kept.name);
    }
    let name_if =
        |is_so: fn(&Volume) -> bool| kept.as_ref().filter(|kept| is_so(kept)).map(|kept| &kept.name);
    let json = serde_json::json!({
        "deleted": args.name,
        "in_bin_as": name_if(|kept| kept.bin.is_some()),
        "retained_as": name_if(|kept| !kept.expendable),
    });
    Ok(Report::new(text, json))
}

/// Why data would be lost without passing through the bin.
fn why_final(volume: &Volume) -> Option<&'static str> {
    if volume.undo_ms > 0 || volume.temporary || volume.state() == VolumeState::Creating {
        return None;
    }
    Some(match volume.retained {
        true => "only the snapshots of the volume are left",
        false => "there is no bin until all managers are upgraded from 0.5.0, or with `keep_in_bin = \"0s\"`",
    })
}

fn question(volume: &Volume, args: &DeleteArgs) -> String {
    let what = match (args.keep_snapshots, volume.snapshots.iter().any(|snapshot| !snapshot.hidden)) {
        (true, true) => ", but not its snapshots",
        (false, true) => ", all its data and its snapshots",
        (_, false) => " and all its data",
    };
    let finality = if args.now { " for good" } else { "" };
    let stays = words::stays_for_clones(volume).map(|text| text + "\n").unwrap_or_default();
    format!("{stays}Delete {} ({}){what}{finality}?", volume.name, Size(volume.size_bytes))
}
