//! The signals that end a role.

use crate::poll;
use std::time::Duration;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio_util::sync::CancellationToken;

/// The exit code after a second signal, when the role had no time to drain.
const EXIT_IMPATIENT: i32 = 1;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Returns a token that is cancelled at the first SIGTERM or SIGINT. The second one ends the process at once with code
/// 1.
///
/// Must be called within a tokio runtime; the handlers are in place when it returns.
///
/// # Panics
/// If the process cannot install signal handlers, which happens only before it has done anything.
pub fn on_signal() -> CancellationToken {
    let mut terminate = signal(SignalKind::terminate()).expect("a handler for SIGTERM can be installed");
    let mut interrupt = signal(SignalKind::interrupt()).expect("a handler for SIGINT can be installed");
    let token = CancellationToken::new();
    let cancelled = token.clone();
    tokio::spawn(async move {
        let name = next(&mut terminate, &mut interrupt).await;
        tracing::info!(signal = name, "stopping");
        cancelled.cancel();
        let name = next(&mut terminate, &mut interrupt).await;
        tracing::warn!(signal = name, "second signal: exiting at once");
        std::process::exit(EXIT_IMPATIENT);
    });
    token
}

/// Tells the replacement of a process from the shutdown of its machine, since both send SIGTERM. Whoever replaces it
/// sends SIGUSR1 first, as kubelet can with a `preStop` hook.
#[derive(Debug)]
pub struct Replacement(Signal);

impl Replacement {
    /// Must be called within a tokio runtime.
    ///
    /// # Panics
    /// Like [`on_signal`].
    pub fn listen() -> Self {
        Self(signal(SignalKind::user_defined1()).expect("a handler for SIGUSR1 can be installed"))
    }

    /// Whether SIGUSR1 has come. It waits a moment, because another thread may still be handling that signal.
    pub async fn is_announced(mut self) -> bool {
        tokio::time::timeout(POLL_INTERVAL, self.0.recv()).await.is_ok()
    }

    /// Returns when a role should end. That is at `stop`, but if the machine shuts down, only once the role has no more
    /// clients or `wait` is over: the machine's filesystems may still have to be written back through it.
    pub async fn until_end(self, stop: &CancellationToken, wait: Duration, has_clients: impl Fn() -> bool) {
        stop.cancelled().await;
        if !wait.is_zero() && !self.is_announced().await {
            poll::until(wait, POLL_INTERVAL, || !has_clients()).await;
        }
    }
}

async fn next(terminate: &mut Signal, interrupt: &mut Signal) -> &'static str {
    tokio::select! {
        _ = terminate.recv() => "SIGTERM",
        _ = interrupt.recv() => "SIGINT",
    }
}
