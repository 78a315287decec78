//! The daemon's last steps after it is told to stop, while it still serves its disks.
//!
//! At a machine's shutdown, all containers are told to stop at once, and no daemon follows. Unmounting a volume would
//! then wait for its dead timeout. Nothing here fails a request, so a daemon that does follow finds all disks intact.

use crate::State;
use crate::device::Attached;
use crate::netlink::Control;
use quoin_service::poll;
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

/// How long a replacement waits for the gateway, which is often being replaced, too.
const GATEWAY_MAX: Duration = Duration::from_secs(15);
/// How long the kernel may take to write filesystems back, or to change a setting.
const KERNEL_MAX: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Requests that this daemon has taken but cannot answer would wait for the kernel's timeout.
pub(super) async fn before_replacement(states: impl Fn() -> Vec<State>) {
    poll::until(GATEWAY_MAX, POLL_INTERVAL, || !states().contains(&State::Waiting)).await;
}

/// Gives the programs on the disks time to stop, and then keeps the disks from holding up the shutdown.
pub(super) async fn before_shutdown(most: Duration, disks: impl Fn() -> Vec<Attached>) {
    tracing::info!("no replacement was announced, so the machine is probably shutting down");
    if poll::until(most, POLL_INTERVAL, || disks().is_empty()).await {
        return;
    }
    if timeout(KERNEL_MAX, spawn_blocking(rustix::fs::sync)).await.is_err() {
        tracing::warn!("not everything was written back; filesystems will replay their journals");
    }
    set_dead_timeouts(disks(), most).await;
}

/// A failure is only logged, because the disks work either way.
pub(super) async fn set_dead_timeouts(disks: Vec<Attached>, after: Duration) {
    let set = move || {
        for Attached { device, backend, .. } in disks {
            let (backend, seconds) = (backend.to_string(), after.as_secs().max(1));
            let set =
                Control::open().and_then(|mut control| control.set_dead_timeout(device, &backend, seconds));
            if let Err(error) = set {
                tracing::warn!(%device, %error, "cannot change the disk's dead timeout");
            }
        }
    };
    if timeout(KERNEL_MAX, spawn_blocking(set)).await.is_err() {
        tracing::warn!("the kernel is slow to change the disks' dead timeouts");
    }
}
