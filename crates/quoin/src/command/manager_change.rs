//! `quoin manager add`, `replace`, `remove` and `transfer-leader`.

use crate::client::Client;
use crate::command::manager_list;
use crate::failure::Failure;
use crate::options::manager::PeerAddress;
use crate::options::setting::{HostPort, Value};
use crate::units::duration::{Period, human};
use crate::view::Report;
use clap::Args;
use indicatif::ProgressBar;
use quoin_api::v1::{
    self, AddManagerRequest, RemoveManagerRequest, ReplaceManagerRequest, TransferLeaderRequest,
};
use quoin_manager_shell::Peer;
use quoin_rpc::is_unreachable;
use std::io::IsTerminal;
use std::time::Duration;
use tokio::time::Instant;

/// A command that takes longer than this shows how far it is.
const SILENCE_MAX: Duration = Duration::from_secs(2);
/// How long to wait before asking again.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug, Args)]
pub(crate) struct AddArgs {
    /// The new manager's number, and the address where it waits with an empty data directory
    #[arg(value_name = "N=HOST:PORT", value_parser = PeerAddress::read)]
    newcomer: PeerAddress,
    #[command(flatten)]
    wait: WaitArgs,
}

#[derive(Debug, Args)]
pub(crate) struct ReplaceArgs {
    /// The manager's number
    number: u64,
    /// Where the new manager waits, with the same number and an empty data directory
    #[arg(long = "with", value_name = "HOST:PORT", value_parser = HostPort::read)]
    address: HostPort,
    #[command(flatten)]
    wait: WaitArgs,
}

#[derive(Debug, Args)]
pub(crate) struct RemoveArgs {
    /// The manager's number
    number: u64,
    #[command(flatten)]
    wait: WaitArgs,
}

#[derive(Debug, Args)]
pub(crate) struct TransferArgs {
    /// The next leader's number [default: the manager that has most of the log]
    number: Option<u64>,
}

#[derive(Debug, Args)]
struct WaitArgs {
    /// How long to wait until it is done. If repeated, the command continues where it was
    #[arg(long, value_name = "DURATION", default_value = "2m")]
    timeout: Period,
}

/// The request, which may have to be repeated.
#[derive(Clone, Debug)]
enum Change {
    Add(AddManagerRequest),
    Replace(ReplaceManagerRequest),
    Remove(RemoveManagerRequest),
}

pub(crate) async fn add(client: &Client, args: AddArgs) -> Result<Report, Failure> {
    let Peer { id, address } = args.newcomer.0;
    let done = format!("added manager {id} at {address}");
    carry_out(client, Change::Add(AddManagerRequest { id, address }), id, &args.wait, &done).await
}

pub(crate) async fn replace(client: &Client, args: ReplaceArgs) -> Result<Report, Failure> {
    let (id, address) = (args.number, args.address.0);
    let done = format!("replaced manager {id} with the one at {address}");
    carry_out(client, Change::Replace(ReplaceManagerRequest { id, address }), id, &args.wait, &done).await
}

pub(crate) async fn remove(client: &Client, args: RemoveArgs) -> Result<Report, Failure> {
    let id = args.number;
    // A command that has timed out must be repeatable, so a number that is no member's is no error.
    let is_it = |manager: &v1::Manager| manager.id == id && manager.role() != v1::ManagerRole::Waiting;
    let done = match manager_list::all(client).await {
        Ok(all) if all.detail.is_empty() && !all.managers.iter().any(is_it) => {
            format!("manager {id} is not a member; nothing was changed")
        }
        _ => format!("removed manager {id}; it can be stopped"),
    };
    carry_out(client, Change::Remove(RemoveManagerRequest { id }), id, &args.wait, &done).await
}

pub(crate) async fn transfer_leader(client: &Client, args: &TransferArgs) -> Result<Report, Failure> {
    let leader = async || {
        let managers = manager_list::all(client).await?.managers;
        let leader = managers.iter().find(|manager| manager.leader).map(|manager| manager.id);
        leader.ok_or_else(|| Failure::unavailable("the cluster managers have no leader now"))
    };
    let request = TransferLeaderRequest { from: leader().await?, to: args.number.unwrap_or(0) };
    client.ask(async |mut cluster| cluster.transfer_leader(request).await).await?;
    let leader = leader().await?;
    Ok(Report::new(format!("manager {leader} leads\n"), serde_json::json!({ "leader": leader })))
}

async fn carry_out(
    client: &Client,
    change: Change,
    id: u64,
    wait: &WaitArgs,
    done: &str,
) -> Result<Report, Failure> {
    let (begun, mut bar) = (Instant::now(), None);
    loop {
        let asked = client.ask_raw(async |mut cluster| match change.clone() {
            Change::Add(request) => cluster.add_manager(request).await,
            Change::Replace(request) => cluster.replace_manager(request).await,
            Change::Remove(request) => cluster.remove_manager(request).await,
        });
        match asked.await {
            Ok(_) => break,
            // It takes longer than a call may, or leadership has changed.
            Err(status) if is_unreachable(&status) && begun.elapsed() < wait.timeout.0 => {}
            Err(status) => return Err(client.failure(&status)),
        }
        if begun.elapsed() > SILENCE_MAX && std::io::stderr().is_terminal() && !client.is_json() {
            let managers = manager_list::all(client).await.map(|reply| reply.managers).unwrap_or_default();
            bar.get_or_insert_with(ProgressBar::new_spinner).set_message(progress(&managers, id, begun));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    if let Some(bar) = bar {
        bar.finish_and_clear();
    }
    Ok(Report::new(format!("{done}\n"), serde_json::json!({ "id": id, "done": true })))
}

fn progress(managers: &[v1::Manager], id: u64, begun: Instant) -> String {
    let since = human(begun.elapsed());
    let joining =
        managers.iter().find(|manager| manager.id == id && manager.role() == v1::ManagerRole::Joining);
    match joining {
        Some(manager) => {
            format!("manager {id} is being filled: {} entries are missing ({since})", manager.behind)
        }
        None => format!("waiting for the managers ({since})"),
    }
}
