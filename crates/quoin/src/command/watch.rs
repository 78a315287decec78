//! Shows a report again and again.

use crate::client::Client;
use crate::failure::Failure;
use crate::view::{self, Report};
use std::io::IsTerminal;
use std::time::Duration;
use tokio::time::MissedTickBehavior;

const INTERVAL: Duration = Duration::from_secs(1);
/// Moves the cursor to the top left and clears everything below it. Clearing before asking would flicker.
const REDRAW: &str = "\x1b[H\x1b[J";

/// Runs until Ctrl-C or SIGTERM, or until nobody reads the output any more. If the cluster does not answer, that is
/// shown, and it is asked again. In JSON, each answer is one line.
pub(super) async fn watch(
    client: &Client,
    ask: impl AsyncFn() -> Result<Report, Failure>,
) -> Result<(), Failure> {
    let stop = quoin_service::shutdown::on_signal();
    let redraws = std::io::stdout().is_terminal() && !client.is_json();
    let mut ticks = tokio::time::interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let next = async {
            ticks.tick().await;
            ask().await
        };
        let text = match stop.run_until_cancelled(next).await {
            None => return Ok(()),
            Some(Ok(report)) if client.is_json() => view::json_line(&report.json),
            Some(Ok(report)) => report.text,
            Some(Err(failure)) if client.is_json() => failure.to_json(),
            Some(Err(failure)) => failure.to_text(),
        };
        if !view::print(&if redraws { format!("{REDRAW}{text}") } else { text })? {
            return Ok(());
        }
    }
}
