//! `quoin manager add`, `replace`, `remove` and `transfer-leader`.

use super::list;
use crate::client::{Client, Cluster};
use crate::command::wait::{Progress, wait_until};
use crate::failure::Failure;
use crate::options::manager::PeerAddress;
use crate::options::value::{HostPort, Value};
use crate::units::duration::Period;
use crate::view::Report;
use clap::Args;
use quoin_api::v1::{
    self, AddManagerRequest, RemoveManagerRequest, ReplaceManagerRequest, TransferLeaderRequest,
};
use quoin_manager_shell::Peer;
use quoin_rpc::{Refusal, is_unreachable};
use tokio::time::Instant;
use tonic::{Response, Status};

#[derive(Debug, Args)]
pub(crate) struct AddArgs {
    /// The new manager's number and address. It must be running, with an empty data directory
    #[arg(value_name = "N=HOST:PORT", value_parser = PeerAddress::read)]
    newcomer: PeerAddress,
    #[command(flatten)]
    wait: WaitArgs,
}

#[derive(Debug, Args)]
pub(crate) struct ReplaceArgs {
    /// The manager's number
    number: u64,
    /// The new manager's address. It must be running, with the same number and an empty data directory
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
    /// The next leader's number [default: the most up-to-date manager]
    number: Option<u64>,
}

#[derive(Debug, Args)]
struct WaitArgs {
    /// How long to wait. After a timeout, run the command again to resume
    #[arg(long, value_name = "DURATION", default_value = "2m")]
    #[arg(num_args = 0..=1, default_missing_value = "2m")]
    wait: Period,
}

pub(crate) async fn add(client: &Client, args: AddArgs) -> Result<Report, Failure> {
    let Peer { id, address } = args.newcomer.0;
    let done = format!("added manager {id} at {address}");
    carry_out(client, Cluster::add_manager, AddManagerRequest { id, address }, id, &args.wait, &done).await
}

pub(crate) async fn replace(client: &Client, args: ReplaceArgs) -> Result<Report, Failure> {
    let (id, address) = (args.number, args.address.0);
    let done = format!("replaced manager {id} with the one at {address}");
    carry_out(client, Cluster::replace_manager, ReplaceManagerRequest { id, address }, id, &args.wait, &done)
        .await
}

pub(crate) async fn remove(client: &Client, args: RemoveArgs) -> Result<Report, Failure> {
    let id = args.number;
    // A command that has timed out must be repeatable, so removing a manager that is not a member succeeds.
    let is_it = |manager: &v1::Manager| manager.id == id && manager.role() != v1::ManagerRole::Waiting;
    let done = match list::all(client).await {
        Ok(all) if all.detail.is_empty() && !all.managers.iter().any(is_it) => {
            format!("manager {id} is not a member; nothing was changed")
        }
        _ => format!("removed manager {id}; it can be stopped"),
    };
    carry_out(client, Cluster::remove_manager, RemoveManagerRequest { id }, id, &args.wait, &done).await
}

pub(crate) async fn transfer(client: &Client, args: TransferArgs) -> Result<Report, Failure> {
    let leader = async || {
        let managers = list::all(client).await?.managers;
        let leader = managers.iter().find(|manager| manager.leader).map(|manager| manager.id);
        leader.ok_or_else(|| Failure::unavailable("the cluster managers have no leader now"))
    };
    let request = TransferLeaderRequest { from: leader().await?, to: args.number.unwrap_or(0) };
    client.ask(Cluster::transfer_leader, request).await?;
    let leader = leader().await?;
    Ok(Report::new(format!("manager {leader} is the leader\n"), serde_json::json!({ "leader": leader })))
}

/// Repeats a request about manager `id` until it is done.
async fn carry_out<Q: Clone, T>(
    client: &Client,
    method: impl AsyncFn(&mut Cluster, Q) -> Result<Response<T>, Status>,
    request: Q,
    id: u64,
    args: &WaitArgs,
    done: &str,
) -> Result<Report, Failure> {
    let start = Instant::now();
    let mut spinner = Progress::spinner(client.output);
    wait_until(async || match client.ask(&method, request.clone()).await {
        // It takes longer than a call may, or leadership has changed.
        Err(status) if is_unreachable(&status) && start.elapsed() < args.wait.0 => {
            if let Some(bar) = spinner.bar() {
                bar.set_message(progress(&list::all(client).await.unwrap_or_default().managers, id));
            }
            Ok(None)
        }
        // Storage nodes that have just been started need some seconds to report.
        Err(status)
            if Refusal::from(&status).code == "recovery_unfinished" && start.elapsed() < args.wait.0 =>
        {
            if let Some(bar) = spinner.bar() {
                bar.set_message(Refusal::from(&status).message);
            }
            Ok(None)
        }
        answer => Ok(Some(answer?)),
    })
    .await?;
    Ok(Report::new(format!("{done}\n"), serde_json::json!({ "id": id, "done": true })))
}

fn progress(managers: &[v1::Manager], id: u64) -> String {
    match managers.iter().find(|manager| manager.id == id && manager.role() == v1::ManagerRole::Joining) {
        Some(manager) => format!("manager {id} is catching up: {} log entries behind", manager.behind),
        None => "waiting for the managers".to_owned(),
    }
}
