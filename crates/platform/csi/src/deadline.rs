//! Limits how long a call waits for the cluster, the gateway or the attach daemon.

use std::time::Duration;
use tokio::time::Instant;
use tonic::{Result, Status};

/// Kubelet and the sidecars wait longer, so that users see our reason instead of a timeout.
const WAIT_MAX: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) struct Deadline(Instant);

impl Deadline {
    pub(crate) fn start() -> Self {
        Self(Instant::now() + WAIT_MAX)
    }

    /// Pauses before the next attempt. After the deadline, fails with `ABORTED`, so that the caller tries again.
    pub(crate) async fn pause(&self, reason: &str) -> Result<()> {
        if Instant::now() >= self.0 {
            return Err(Status::aborted(format!("still in progress: {reason}")));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        Ok(())
    }
}
