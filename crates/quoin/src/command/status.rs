//! `quoin status`.

use super::local_disks;
use super::wait::{Progress, wait_until};
use super::watch::watch;
use crate::client::{Client, Cluster};
use crate::common_args::ClientArgs;
use crate::failure::{Failure, Kind};
use crate::units::duration::Period;
use crate::view::{Report, json, status};
use clap::Args;
use quoin_api::v1::{ClusterStatus, FindingRank, GetStatusRequest, ListManagersReply, ListManagersRequest};
use quoin_diagnosis::causes;
use quoin_rpc::Refusal;
use std::time::Duration;

#[derive(Debug, Args)]
pub(crate) struct StatusArgs {
    #[command(flatten)]
    pub(super) client: ClientArgs,
    /// Refresh every second until Ctrl-C
    #[arg(long)]
    watch: bool,
    /// Wait until the cluster is healthy: any one machine may stop without clients noticing. --wait=10m sets a limit
    #[arg(long, value_name = "DURATION", conflicts_with = "watch")]
    wait: Option<Option<Period>>,
    /// Print one line, and exit like a plugin of Nagios: 0 healthy, 1 warnings, 2 not healthy or no answer, 3 unknown
    #[arg(long, conflicts_with_all = ["watch", "wait"])]
    pub(crate) check: bool,
    /// Show what would happen if these machines or zones failed. Nothing is changed
    #[arg(long, value_name = "MACHINE", value_delimiter = ',', num_args = 1..)]
    #[arg(conflicts_with_all = ["watch", "wait", "check", "timeout"])]
    without: Vec<String>,
    /// How long --check waits for the managers [default: 9s]
    #[arg(long, value_name = "DURATION", requires = "check", conflicts_with = "wait")]
    pub(super) timeout: Option<Period>,
}

pub(crate) async fn run(args: StatusArgs) -> Result<(), Failure> {
    let client = &Client::new(&args.client)?;
    if !args.without.is_empty() {
        return super::without::run(client, args.without).await;
    }
    if args.watch {
        return watch(client, async || Ok(report(client, &ask(client).await?))).await;
    }
    let status = match args.wait {
        Some(limit) => wait(client, limit).await?,
        None => ask(client).await?,
    };
    report(client, &status).print(client.output)
}

async fn ask(client: &Client) -> Result<ClusterStatus, Failure> {
    let mut status = ask_managers(client, !client.is_json()).await?;
    local_disks::add_to(&mut status);
    Ok(status)
}

/// The status without what only this machine knows.
pub(super) async fn ask_managers(client: &Client, brief: bool) -> Result<ClusterStatus, Failure> {
    match client.ask(Cluster::get_status, GetStatusRequest { brief }).await {
        Err(status) if Refusal::from(&status).code == "no_leader" => {
            let managers = client.ask(Cluster::list_managers, ListManagersRequest {}).await.ok();
            Err(managers.as_ref().and_then(no_leader).unwrap_or_else(|| status.into()))
        }
        answer => Ok(answer?),
    }
}

pub(super) fn too_late(limit: Duration) -> Failure {
    Failure::unavailable(format!("the cluster managers have not answered within {} s", limit.as_secs_f32()))
        .hint("a majority of them must be running; `quoin manager list` shows the details")
}

/// Why the managers have no leader; `None` if they have one by now.
pub(super) fn no_leader(managers: &ListManagersReply) -> Option<Failure> {
    let cause = causes::without_leader(managers)?;
    let hints = [cause.advice.as_str(), "`quoin manager list` shows the details"];
    let hints: Vec<&str> = hints.into_iter().filter(|hint| !hint.is_empty()).collect();
    Some(Failure::unavailable(cause.text).hint(hints.join("; ")))
}

fn report(client: &Client, status: &ClusterStatus) -> Report {
    Report::new(status::render(status, client.paint), json::Status::from(status))
}

/// Waits until the cluster is healthy. Meanwhile a terminal shows what is wrong.
async fn wait(client: &Client, timeout: Option<Period>) -> Result<ClusterStatus, Failure> {
    let mut last = Failure::unavailable("no cluster manager has answered yet");
    let mut spinner = Progress::spinner(client.output);
    let waiting = wait_until(async || {
        last = match ask(client).await {
            Ok(status) if status.healthy => return Ok(Some(status)),
            Ok(status) => not_healthy(&status),
            Err(failure) if failure.kind == Kind::Unavailable => failure,
            Err(failure) => return Err(failure),
        };
        spinner.say(last.message.clone());
        Ok(None)
    });
    // The timeout also interrupts a call to a manager that hangs.
    let result = tokio::time::timeout(timeout.map_or(Duration::MAX, |period| period.0), waiting).await;
    result.unwrap_or(Err(last))
}

/// Why the cluster is not healthy: the worst cause, and how many more there are.
fn not_healthy(status: &ClusterStatus) -> Failure {
    let causes = Vec::from_iter(status.causes.iter().filter(|cause| cause.rank() != FindingRank::Notable));
    let worst = causes.first().map_or("no reason was given", |cause| cause.text.as_str());
    let more = match causes.len() {
        0 | 1 => String::new(),
        problems => format!(" (and {} more)", problems - 1),
    };
    Failure::unavailable(format!("the cluster is not healthy: {worst}{more}"))
        .hint("`quoin status` shows the details")
}
