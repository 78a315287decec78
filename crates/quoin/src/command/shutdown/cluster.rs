//! Tells the managers that this machine is shutting down, and waits for as long as they say that others need it.

use super::disks::attached;
use crate::client::{self, Client};
use crate::common_args::ClientArgs;
use crate::installed;
use quoin_api::v1::ReportShutdownRequest;
use quoin_rpc::is_unreachable;
use std::convert::Infallible;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout, timeout_at};

const REPORT_INTERVAL: Duration = Duration::from_millis(500);
/// How long the managers may be silent, which covers an election. Without a majority of them, the others have gone.
const SILENCE_MAX: Duration = Duration::from_secs(8);
/// The same once they have said that this machine is needed. The machine that needs it may have one of the last two
/// managers, and be too busy to answer.
const SILENCE_WHILE_NEEDED_MAX: Duration = Duration::from_secs(30);

pub(super) struct Cluster {
    /// `None` if this machine runs no role, or if the managers cannot advise it.
    client: Option<Client>,
    names: Vec<String>,
    answered_at: Instant,
    /// How long after that it stops asking.
    patience: Duration,
}

impl Cluster {
    pub(super) fn find() -> Self {
        let mut names = Vec::from_iter(installed::machine_names(&installed::dir()));
        names.extend(quoin_os::clock::boot_id().map(|id| id.to_string()));
        names.push(quoin_service::host::name());
        let client = Client::new(&ClientArgs::default()).ok();
        Self { client, names, answered_at: Instant::now(), patience: SILENCE_MAX }
    }

    /// So that the other machines stay until this one has written its filesystems back.
    pub(super) async fn keep_reporting(&mut self) -> Infallible {
        loop {
            self.report(!attached().is_empty(), Instant::now() + SILENCE_MAX).await;
            sleep(REPORT_INTERVAL).await;
        }
    }

    /// Returns when this machine's roles may stop, or after `most`.
    pub(super) async fn serve(&mut self, most: Duration) {
        let mut said = String::new();
        let needed = async {
            while self.client.is_some() && self.answered_at.elapsed() < self.patience {
                match self.report(false, self.answered_at + self.patience).await {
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
        let asking = self.client.as_ref()?.ask(client::Cluster::report_shutdown, request);
        match timeout_at(deadline, asking).await.ok()? {
            Ok(reply) => {
                self.answered_at = Instant::now();
                self.patience =
                    if reply.wait_for.is_empty() { SILENCE_MAX } else { SILENCE_WHILE_NEEDED_MAX };
                return Some(reply.wait_for);
            }
            Err(status) if is_unreachable(&status) => {}
            // They may be older than this machine.
            Err(status) => {
                tracing::warn!("cannot ask whether other machines need this one: {}", status.message());
                self.client = None;
            }
        }
        None
    }
}
