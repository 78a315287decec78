//! `quoin status`.

use crate::client::Client;
use crate::failure::{Failure, Kind};
use crate::units::duration::Period;
use crate::view::{self, Report, json, status};
use quoin_api::v1::{ClusterStatus, GetStatusRequest};
use std::io::IsTerminal;
use std::time::Duration;
use tokio::time::MissedTickBehavior;

/// How often `--watch` asks.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);
/// How often `--wait` asks.
const WAIT_INTERVAL: Duration = Duration::from_millis(500);
/// Moves the cursor to the top left and clears everything below it. Clearing before asking would flicker.
const REDRAW: &str = "\x1b[H\x1b[J";

/// The status now.
pub(crate) async fn once(client: &Client) -> Result<Report, Failure> {
    Ok(report(client, &ask(client).await?))
}

async fn ask(client: &Client) -> Result<ClusterStatus, Failure> {
    let request = GetStatusRequest { brief: !client.is_json() };
    client.ask(async |mut cluster| Ok(cluster.get_status(request).await?.into_inner())).await
}

fn report(client: &Client, status: &ClusterStatus) -> Report {
    Report::new(status::render(status, client.paint), json::Status::from(status))
}

/// Waits until the cluster is healthy. Meanwhile a terminal shows what is wrong.
pub(crate) async fn wait(client: &Client, timeout: Option<Period>) -> Result<Report, Failure> {
    let mut last = Failure::unavailable("no cluster manager has answered yet");
    let asking = async {
        let tells = std::io::stderr().is_terminal() && !client.is_json();
        loop {
            let reason = match ask(client).await {
                Ok(status) if status.healthy => return Ok(report(client, &status)),
                Ok(status) => not_healthy(&status),
                Err(failure) if failure.kind == Kind::Unavailable => failure,
                Err(failure) => return Err(failure),
            };
            if tells && reason.message != last.message {
                eprintln!("waiting: {}", reason.message);
            }
            last = reason;
            tokio::time::sleep(WAIT_INTERVAL).await;
        }
    };
    let Some(Period(limit)) = timeout else { return asking.await };
    match tokio::time::timeout(limit, asking).await {
        Ok(result) => result,
        Err(_) => Err(last),
    }
}

/// Why the cluster is not healthy: the worst problem, and how many more there are.
fn not_healthy(status: &ClusterStatus) -> Failure {
    let worst = status.problems.first().map_or("it does not say why", String::as_str);
    let more = match status.problems.len() {
        0 | 1 => String::new(),
        problems => format!(" (and {} more)", problems - 1),
    };
    Failure::unavailable(format!("the cluster is not healthy: {worst}{more}"))
        .hint("`quoin status` shows everything")
}

/// Shows the status again and again, until Ctrl-C or SIGTERM, or until nobody reads it any more. If the cluster does
/// not answer, that is shown, and it is asked again. In JSON, each answer is one line.
pub(crate) async fn watch(client: &Client) -> Result<(), Failure> {
    let stop = quoin_service::shutdown::on_signal();
    let redraws = std::io::stdout().is_terminal() && !client.is_json();
    let mut ticks = tokio::time::interval(WATCH_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            () = stop.cancelled() => return Ok(()),
            _ = ticks.tick() => {}
        }
        let answer = tokio::select! {
            () = stop.cancelled() => return Ok(()),
            answer = once(client) => answer,
        };
        let text = match answer {
            Ok(report) if client.is_json() => format!("{}\n", report.json),
            Ok(report) => report.text,
            Err(failure) if client.is_json() => failure.to_json(),
            Err(failure) => failure.to_text(),
        };
        if !view::print(&if redraws { format!("{REDRAW}{text}") } else { text })? {
            return Ok(());
        }
    }
}
