//! The state of a device, for other threads and processes.

use serde::{Deserialize, Serialize};
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio_util::sync::CancellationToken;

/// What happens to a device's requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    /// They go to the gateway.
    Serving,
    /// They wait until the gateway opens the volume.
    Waiting,
    /// They fail, until the device is detached.
    Failed,
}

/// The part of a session that other threads can reach.
#[derive(Default)]
pub(crate) struct Monitor {
    /// The device must not use the volume any more: all requests fail.
    pub(crate) fenced: CancellationToken,
    /// How many connections reach the gateway.
    pub(crate) connected: AtomicUsize,
}

impl Monitor {
    pub(crate) fn state(&self) -> State {
        match self.connected.load(Ordering::Relaxed) {
            _ if self.fenced.is_cancelled() => State::Failed,
            0 => State::Waiting,
            _ => State::Serving,
        }
    }
}
