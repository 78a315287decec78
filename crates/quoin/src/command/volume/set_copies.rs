//! `quoin volume set-copies`.

use super::{change, lookup};
use crate::client::{Client, Cluster};
use crate::command::confirm::{confirm, has_keyboard};
use crate::command::wait::NoWaitArgs;
use crate::failure::Failure;
use crate::view::{Report, json, words};
use clap::Args;
use quoin_api::v1::SetReplicasRequest;
use quoin_diagnosis::copies::risk_of;
use quoin_types::limits::REPLICAS_MAX;

#[derive(Debug, Args)]
pub(crate) struct SetCopiesArgs {
    /// The volume's name
    volume: String,
    /// How many copies it should have, each on a different storage node
    #[arg(value_parser = clap::value_parser!(u32).range(1..=REPLICAS_MAX as i64))]
    copies: u32,
    /// Do not ask before going below three copies
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    wait: NoWaitArgs,
}

pub(crate) async fn run(client: &Client, args: SetCopiesArgs) -> Result<Report, Failure> {
    warn(client, &args).await?;
    let request = SetReplicasRequest { volume: args.volume.clone(), replicas: args.copies };
    let started = lookup::ask_about(client, &args.volume, Cluster::set_replicas, request).await?;
    let volume = change::wait(client, started, &args.wait).await?;
    let verb = if args.wait.no_wait { "will have" } else { "now has" };
    let copies = words::count(args.copies as usize, "copy", "copies");
    let text = format!("{} {verb} {copies}\n", volume.name);
    Ok(Report::new(text, json::Volume::from(&volume)))
}

/// Asks on a terminal before a volume loses its redundancy. A script is only warned.
async fn warn(client: &Client, args: &SetCopiesArgs) -> Result<(), Failure> {
    let Some(risk) = risk_of(args.copies.into()).filter(|_| !args.yes) else { return Ok(()) };
    let volume = lookup::get(client, &args.volume).await?;
    if args.copies >= volume.replicas {
        return Ok(());
    }
    if has_keyboard() {
        let question = format!("Reduce {} from {} copies to {}?", volume.name, volume.replicas, args.copies);
        return confirm(&format!("warning: {risk}\n{question} [y/N] "), "nothing was changed").await;
    }
    if !client.is_json() {
        eprintln!("warning: {risk}");
    }
    Ok(())
}
