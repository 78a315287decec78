//! Looks for signs of life from a machine: at kubelet's port, at the node plugin's port, and in kubelet's lease.

use super::verdict::{Echo, Findings, Timing};
use super::{marks, survey};
use crate::{Operator, Result};
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::api::core::v1::{Node, Pod};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{interval, sleep, timeout};

/// The name that the chart gives the node plugin's admin port.
const PLUGIN_PORT: &str = "csi-node-admin";
const READY_TIMEOUT: Duration = Duration::from_secs(3);

/// Looks at one machine during one silence.
#[derive(Default)]
pub(super) struct Prober {
    /// The lease is compared with itself, because the clocks of two machines need not agree.
    lease: Option<LeaseSpec>,
    /// See [`Findings::renewed`]. It is kept here, so that it outlasts a look that fails.
    renewed: Option<Duration>,
}

impl Prober {
    /// Takes [`Timing::probe`], unless the machine answers.
    pub(super) async fn look(
        &mut self,
        operator: &Operator<'_>,
        timing: Timing,
        name: &str,
        witnesses: &[String],
    ) -> Result<Findings> {
        let kubernetes = operator.kubernetes;
        let witnesses = async { Ok(join_all(witnesses.iter().map(|name| kubernetes.node(name))).await) };
        let (node, mut ports, (), witnesses) = tokio::try_join!(
            kubernetes.node(name),
            plugins(operator, name),
            self.read_lease(operator, name),
            witnesses
        )?;
        ports.extend(kubelet(&node));
        let witnesses: Vec<_> = witnesses.iter().flatten().flat_map(kubelet).collect();
        let echo = echo(timing, &ports, &witnesses).await;
        self.read_lease(operator, name).await?;
        Ok(Findings {
            echo,
            renewed: self.renewed.take(),
            given_up: marks::readiness(&node) == Some("Unknown"),
        })
    }

    async fn read_lease(&mut self, operator: &Operator<'_>, name: &str) -> Result<()> {
        let leases = operator.kubernetes.within::<Lease>("kube-node-lease");
        let lease = operator.kubernetes.ask(async || leases.get_opt(name).await).await?;
        let Some(lease) = lease.and_then(|lease| lease.spec) else { return Ok(()) };
        // Kubelet renews after a quarter of the duration.
        let next = Duration::from_secs(lease.lease_duration_seconds.unwrap_or(0).unsigned_abs().into()) / 3;
        if self.lease.replace(lease.clone()).is_some_and(|before| before.renew_time != lease.renew_time) {
            self.renewed = Some(next);
        }
        Ok(())
    }
}

/// No answer only means something if a witness answers three times as fast, both at the beginning and at the end.
/// Otherwise the network is slow, a firewall is in the way, or the operator itself is cut off.
async fn echo(timing: Timing, ports: &[SocketAddr], witnesses: &[SocketAddr]) -> Echo {
    let witness_answers = async || timeout(timing.probe() / 3, knock(timing, witnesses)).await.is_ok();
    let is_conclusive = async {
        let (at_first, ()) = tokio::join!(witness_answers(), sleep(timing.probe()));
        at_first && !ports.is_empty() && witness_answers().await
    };
    tokio::select! {
        biased;
        () = knock(timing, ports) => Echo::Answered,
        is_conclusive = is_conclusive => if is_conclusive { Echo::Missing } else { Echo::Inconclusive },
    }
}

/// Returns once any of the ports accepts a connection. A refusal is no answer: without kubelet, nobody restarts the
/// gateway.
async fn knock(timing: Timing, ports: &[SocketAddr]) {
    let (mut again, mut attempts) = (interval(timing.probe() / 6), FuturesUnordered::new());
    loop {
        tokio::select! {
            _ = again.tick() => attempts.extend(ports.iter().map(TcpStream::connect)),
            Some(attempt) = attempts.next() => if attempt.is_ok() { return },
        }
    }
}

fn kubelet(node: &Node) -> Vec<SocketAddr> {
    let Some(status) = &node.status else { return Vec::new() };
    let port = status.daemon_endpoints.as_ref().and_then(|endpoints| endpoints.kubelet_endpoint.as_ref());
    status.addresses.iter().flatten().filter_map(|known| address(&known.address, port?.port)).collect()
}

/// The admin ports of the node plugins on a node. There can be two during an upgrade.
pub(super) async fn plugins(operator: &Operator<'_>, node: &str) -> Result<Vec<SocketAddr>> {
    let plugin = |pod: &Pod| {
        let mut ports =
            pod.spec.as_ref()?.containers.iter().flat_map(|container| container.ports.iter().flatten());
        let port = ports.find(|port| port.name.as_deref() == Some(PLUGIN_PORT))?;
        address(pod.status.as_ref()?.pod_ip.as_ref()?, port.container_port)
    };
    let ours = operator.kubernetes.within(&operator.duties.namespace);
    Ok(survey::pods_on(operator.kubernetes, ours, node).await?.iter().filter_map(plugin).collect())
}

fn address(ip: &str, port: i32) -> Option<SocketAddr> {
    Some(SocketAddr::new(ip.parse().ok()?, port.try_into().ok().filter(|port| *port > 0)?))
}

/// Whether a node plugin says that no device of a lost publication is left.
pub(super) async fn is_clean(plugin: SocketAddr) -> bool {
    let mut status = [0; "HTTP/1.0 200".len()];
    let ask = async {
        let mut stream = TcpStream::connect(plugin).await?;
        stream.write_all(b"GET /readyz HTTP/1.0\r\n\r\n").await?;
        stream.read_exact(&mut status).await
    };
    matches!(timeout(READY_TIMEOUT, ask).await, Ok(Ok(_))) && status.ends_with(b" 200")
}
