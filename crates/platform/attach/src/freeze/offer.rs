//! Offers a gateway to freeze a disk's filesystem, and carries its orders to a [`child`]. Nothing here touches the
//! filesystem, so it may run on the thread that serves the disk.

use super::{Target, child};
use crate::Error;
use crate::device::Backend;
use crate::link::RETRY_MAX;
use crate::session::connection_name;
use crate::upstream::{self, Upstream};
use bytes::{Buf, Bytes};
use quoin_nbd::client::OpenError;
use quoin_nbd::freeze::{Answer, Order, SUFFIX};
use std::io;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// The pause after a gateway has declined.
const RETRY_DECLINED: Duration = Duration::from_secs(30);
/// An offer sends nothing unless it is asked. Without the kernel's probes, it would never learn that the gateway has
/// dropped it while the network was down.
const SILENT_MAX: Duration = Duration::from_secs(20);

/// Ends a freeze that an earlier process has left behind, and then follows the gateway's orders. After `stop`, it
/// returns once the filesystem is thawed. If it is dropped, that happens in the background.
pub async fn offer(target: Target, gateway: String, stop: CancellationToken) {
    // Snapshots and read-only exports never change.
    let backend = target.backend.parse::<Backend>().ok().filter(|one| !one.volume.contains(['@', '+']));
    let (Some(backend), Ok(name)) = (backend, connection_name()) else { return };
    let export = format!("{}{SUFFIX}", backend.volume);
    thaw_leftover(&target).await;
    while !stop.is_cancelled() {
        let open = Upstream::open_again(&gateway, &export, name, backend.origin);
        let pause = match stop.run_until_cancelled(open).await {
            None | Some(Err(Error::Interrupted(_))) => return,
            Some(Ok(mut upstream)) => {
                follow_orders(&target, &mut upstream, &stop).await;
                RETRY_MAX
            }
            Some(Err(Error::NoGateway { .. } | Error::Open { error: OpenError::Unavailable(_), .. })) => {
                RETRY_MAX
            }
            Some(Err(_)) => RETRY_DECLINED,
        };
        stop.run_until_cancelled(sleep(pause)).await;
    }
}

async fn follow_orders(target: &Target, gateway: &mut Upstream, stop: &CancellationToken) {
    if gateway.stream.end_when_silent(SILENT_MAX).is_err() {
        return;
    }
    while let Some(order) = next_order(gateway, stop).await {
        if order != Order::Freeze as u8 {
            continue;
        }
        let answer = match freeze(target, gateway, stop).await {
            Ok(answer) => answer,
            Err(error) => {
                thaw_leftover(target).await;
                tracing::warn!(device = %target.device, %error, "cannot freeze the filesystem for a snapshot");
                Answer::Failed
            }
        };
        send(gateway, answer).await;
    }
}

/// Returns the last answer, once the child has ended.
async fn freeze(target: &Target, gateway: &mut Upstream, stop: &CancellationToken) -> io::Result<Answer> {
    let disk = target.clone();
    if spawn_blocking(move || disk.mount_points()).await.map_err(io::Error::other)??.is_empty() {
        return Ok(Answer::NotMounted);
    }
    let mut process = child::command(target, false).spawn()?;
    let mut hold = process.stdin.take();
    let mut answers = process.stdout.take().expect("it is piped");
    let mut is_ordered_to_thaw = false;
    let last = loop {
        tokio::select! {
            byte = answers.read_u8() => match byte.ok().map(Answer::from) {
                Some(Answer::Frozen) => send(gateway, Answer::Frozen).await,
                last => break last,
            },
            order = next_order(gateway, stop), if hold.is_some() => {
                is_ordered_to_thaw = order == Some(Order::Thaw as u8);
                hold = None;
            }
        }
    };
    drop(hold);
    let status = process.wait().await?;
    match last {
        // The gateway may have taken the snapshot after that.
        Some(Answer::Thawed) if !is_ordered_to_thaw => Ok(Answer::Failed),
        Some(answer) => Ok(answer),
        None => Err(io::Error::other(format!("its process has ended with {status}"))),
    }
}

async fn thaw_leftover(target: &Target) {
    if !target.may_be_frozen() {
        return;
    }
    let mut command = child::command(target, true);
    if !command.status().await.is_ok_and(|status| status.success()) {
        tracing::error!(device = %target.device, "the filesystem may still be frozen: run `fsfreeze --unfreeze` on it");
    }
}

/// `None` after `stop`, or if the connection has ended.
async fn next_order(gateway: &mut Upstream, stop: &CancellationToken) -> Option<u8> {
    if gateway.input.is_empty() {
        stop.run_until_cancelled(upstream::fill(&gateway.stream, &mut gateway.input, 1)).await?.ok()?;
    }
    Some(gateway.input.get_u8())
}

async fn send(gateway: &mut Upstream, answer: Answer) {
    gateway.unsent.push_payload(Bytes::copy_from_slice(&[answer as u8]));
    // A broken connection shows when the next order is read.
    let _ = gateway.unsent.send_all(&gateway.stream).await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::device::Device;
    use quoin_nbd::client::OpenedExport;
    use tokio::net::{TcpListener, TcpStream};

    #[tokio::test]
    async fn the_kernel_probes_the_connection_of_an_idle_offer() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let export = OpenedExport {
            size_bytes: 0,
            flags: 0,
            block_bytes_min: 1,
            payload_bytes_max: 0,
            attachment: None,
        };
        let mut gateway =
            Upstream { stream: stream.into(), input: Default::default(), unsent: Default::default(), export };
        drop(listener.accept().await.unwrap());
        let target = Target { device: Device(0), backend: String::new() };
        follow_orders(&target, &mut gateway, &CancellationToken::new()).await;
        assert!(rustix::net::sockopt::socket_keepalive(&gateway.stream).unwrap());
    }
}
