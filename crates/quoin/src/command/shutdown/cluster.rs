//! Tells the managers that this machine is shutting down, and waits for as long as they say that others need it.

use super::disks::attached;
use crate::client::{self, Client};
use crate::common_args::ClientArgs;
use crate::installed;
use quoin_api::v1::{ReportShutdownReply, ReportShutdownRequest};
use quoin_rpc::is_unreachable;
use std::convert::Infallible;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tonic::Status;

const REPORT_INTERVAL: Duration = Duration::from_millis(500);
/// When a report is sent again, before the leader forgets the one before.
const REPORT_TIMEOUT: Duration = Duration::from_secs(8);
/// How long the managers may be silent before the other machines count as gone. The machine that needs this one may have
/// one of the last two managers, and be too busy to elect a leader or to answer.
const SILENCE_MAX: Duration = Duration::from_secs(30);

pub(super) struct Cluster<A> {
    /// Sends a report. `None` if this machine runs no role, or if the managers cannot advise it.
    ask: Option<A>,
    names: Vec<String>,
    answered_at: Instant,
}

/// This machine's cluster.
pub(super) fn find() -> Cluster<impl AsyncFn(ReportShutdownRequest) -> Result<ReportShutdownReply, Status>> {
    let mut names = Vec::from_iter(installed::machine_names(&installed::dir()));
    names.extend(quoin_os::clock::boot_id().map(|id| id.to_string()));
    names.push(quoin_service::host::name());
    let ask =
        |client: Client| async move |request| client.ask(client::Cluster::report_shutdown, request).await;
    Cluster::new(Client::new(&ClientArgs::default()).ok().map(ask), names)
}

impl<A: AsyncFn(ReportShutdownRequest) -> Result<ReportShutdownReply, Status>> Cluster<A> {
    fn new(ask: Option<A>, names: Vec<String>) -> Self {
        Self { ask, names, answered_at: Instant::now() }
    }

    /// So that the other machines stay until this one has written its filesystems back.
    pub(super) async fn keep_reporting(&mut self) -> Infallible {
        loop {
            self.report(!attached().is_empty(), Instant::now() + REPORT_TIMEOUT).await;
            sleep(REPORT_INTERVAL).await;
        }
    }

    /// Returns when this machine's roles may stop, or after `most`.
    pub(super) async fn serve(&mut self, most: Duration) {
        let mut said = String::new();
        let needed = async {
            while self.ask.is_some() && self.answered_at.elapsed() < SILENCE_MAX {
                match self.report(false, self.answered_at + SILENCE_MAX).await {
                    Some(why) if why.is_empty() => return,
                    Some(why) if why != said => {
                        tracing::info!("other machines still need this one: {why}");
                        said = why;
                    }
                    _ => {}
                }
                sleep(REPORT_INTERVAL).await;
            }
        };
        if timeout(most, needed).await.is_err() && !said.is_empty() {
            tracing::warn!("stopping although other machines still need this one: {said}");
        }
    }

    /// Returns what to wait for, if the managers answer in time.
    async fn report(&mut self, has_disks: bool, deadline: Instant) -> Option<String> {
        let request = ReportShutdownRequest { names: self.names.clone(), has_disks };
        let asking = self.ask.as_ref()?(request);
        match timeout_at(deadline, asking).await.ok()? {
            Ok(reply) => {
                self.answered_at = Instant::now();
                return Some(reply.wait_for);
            }
            Err(status) if is_unreachable(&status) => {}
            Err(status) => {
                tracing::warn!("cannot ask whether other machines need this one: {}", status.message());
                self.ask = None;
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MOST: Duration = Duration::from_secs(300);

    /// After how many seconds of virtual time the machine stops. The managers say that it is needed until `needed_s`, are
    /// silent until `silent_s`, and then let it go.
    async fn stops_after(needed_s: u64, silent_s: u64, hangs: bool) -> u64 {
        let began = Instant::now();
        let managers = async |_| match began.elapsed().as_secs() {
            now if now < needed_s => Ok(ReportShutdownReply { wait_for: "host-2 has disks".to_owned() }),
            now if now >= silent_s => Ok(ReportShutdownReply::default()),
            _ if hangs => {
                tokio::time::sleep_until(began + Duration::from_secs(silent_s)).await;
                Ok(ReportShutdownReply::default())
            }
            _ => Err(Status::unavailable("there is no leader")),
        };
        Cluster::new(Some(managers), Vec::new()).serve(MOST).await;
        began.elapsed().as_secs()
    }

    #[tokio::test(start_paused = true)]
    async fn a_machine_outlasts_a_slow_election() {
        for hangs in [false, true] {
            assert_eq!(stops_after(0, 20, hangs).await, 20, "the leader has gone before the first report");
            assert_eq!(stops_after(0, 1000, hangs).await, 30, "the others have gone before the first report");
            assert_eq!(stops_after(10, 35, hangs).await, 35, "it stays until it is let go");
            assert!((39..=40).contains(&stops_after(10, 1000, hangs).await), "the others have gone");
        }
        assert_eq!(stops_after(1000, 1000, false).await, MOST.as_secs());
    }
}
