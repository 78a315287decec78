//! `quoin volume delete`.

use crate::client::Client;
use crate::command::volume_show;
use crate::failure::Failure;
use crate::units::size::Size;
use crate::view::Report;
use clap::Args;
use quoin_api::v1::DeleteVolumeRequest;
use std::io::{self, BufRead, IsTerminal, Write};
use tonic::Code;

#[derive(Debug, Args)]
pub(crate) struct DeleteArgs {
    /// The volume's name
    name: String,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    /// Delete it even while clients use it, or its gateway is silent
    #[arg(long)]
    force: bool,
}

pub(crate) async fn run(client: &Client, args: DeleteArgs) -> Result<Report, Failure> {
    if !args.yes && io::stdin().is_terminal() {
        let volume = volume_show::get(client, &args.name).await?;
        let question =
            format!("Delete {} ({}) and all its data? [y/N] ", volume.name, Size(volume.size_bytes));
        confirm(&question, "nothing was deleted")?;
    }
    let request = || DeleteVolumeRequest { name: args.name.clone(), force: args.force, unused: None };
    match client.ask_raw(async |mut cluster| cluster.delete_volume(request()).await).await {
        Ok(_) => {}
        Err(status) if status.code() == Code::NotFound => {
            return Err(volume_show::not_found(client, &args.name).await);
        }
        Err(status) if status.code() == Code::FailedPrecondition && !args.force => {
            let failure = client.failure(&status);
            return Err(match failure.hint {
                Some(_) => failure,
                None => failure.hint("disconnect its clients first; --force deletes it anyway"),
            });
        }
        Err(status) => return Err(client.failure(&status)),
    }
    let text = format!("deleted {}\n", args.name);
    Ok(Report::new(text, serde_json::json!({ "deleted": args.name })))
}

/// Asks for confirmation on the terminal. `otherwise` says what has happened if the answer is no.
pub(crate) fn confirm(question: &str, otherwise: &str) -> Result<(), Failure> {
    let mut stderr = io::stderr().lock();
    let mut answer = String::new();
    let asked = stderr.write_all(question.as_bytes()).and_then(|()| stderr.flush());
    asked
        .and_then(|()| io::stdin().lock().read_line(&mut answer))
        .map_err(|error| Failure::io("ask", &error))?;
    match answer.trim().to_ascii_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(Failure::failed(format!("not confirmed, {otherwise}")).hint("--yes does it without asking")),
    }
}
