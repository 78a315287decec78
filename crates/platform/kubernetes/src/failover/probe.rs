//! Looks for signs of life from a machine: at kubelet's port, at the node plugin's port, and in kubelet's lease.

use super::liveness::Silence;
use super::verdict::{Findings, Reachability, Renewal, Timing};
use super::{marks, survey};
use crate::{Kubernetes, Operator, Result, api};
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Node, Pod};
use quoin_os::clock;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{interval, sleep, timeout};

/// The name that the chart gives the node plugin's admin port.
const PLUGIN_PORT: &str = "csi-node-admin";
const READY_TIMEOUT: Duration = Duration::from_secs(3);

/// Checks a machine whose gateway is silent. Unless it answers, that takes [`Timing::probe`], or
/// until kubelet is due to renew its lease.
pub(super) async fn check(
    operator: &Operator<'_>,
    timing: Timing,
    (name, silence): (&str, Silence),
    witnesses: &[String],
) -> Result<Findings> {
    let kubernetes = operator.kubernetes;
    let (node, mut ports, before, witnesses) =
        tokio::try_join!(kubernetes.node(name), plugins(operator, name), lease(kubernetes, name), async {
            Ok(nodes(kubernetes, witnesses).await)
        })?;
    ports.extend(kubelet(&node));
    let witnesses: Vec<_> = witnesses.iter().flat_map(kubelet).collect();
    let unreachable = marks::is_unreachable(&node);
    let renewal = async {
        if let Some(before) = before.filter(|_| !unreachable) {
            let due = clock::now() + before.due_in(api::now().0, silence);
            while clock::now() < due && !lease(kubernetes, name).await.is_ok_and(|now| now != Some(before)) {
                sleep(timing.probe().min(due.since(clock::now()))).await;
            }
        }
    };
    let reachability = reachability(timing, &ports, &witnesses, renewal).await;
    let after = lease(kubernetes, name).await?;
    Ok(Findings {
        reachability,
        renewed: after.filter(|_| after != before).map(Renewal::credit),
        unreachable,
    })
}

/// Those of the nodes that can be read.
pub(super) async fn nodes(kubernetes: &Kubernetes, names: &[String]) -> Vec<Node> {
    join_all(names.iter().map(|name| kubernetes.node(name))).await.into_iter().flatten().collect()
}

async fn lease(kubernetes: &Kubernetes, node: &str) -> Result<Option<Renewal>> {
    let leases = kubernetes.within::<Lease>("kube-node-lease");
    let lease = kubernetes.retry(async || leases.get_opt(node).await).await?.and_then(|lease| lease.spec);
    Ok(lease.and_then(|lease| {
        let duration = Duration::from_secs(lease.lease_duration_seconds?.unsigned_abs().into());
        Some(Renewal { at: lease.renew_time?.0, duration })
    }))
}

/// No answer only means something if a witness answers three times as fast, both at the beginning and at the end.
/// Otherwise the network is slow, a firewall is in the way, or the operator itself is cut off. The probes last at
/// least as long as `until`.
async fn reachability(
    timing: Timing,
    ports: &[SocketAddr],
    witnesses: &[SocketAddr],
    until: impl Future,
) -> Reachability {
    let witness_answers = async || timeout(timing.probe() / 3, connect_any(timing, witnesses)).await.is_ok();
    let is_conclusive = async {
        let (at_first, ..) = tokio::join!(witness_answers(), sleep(timing.probe()), until);
        at_first && !ports.is_empty() && witness_answers().await
    };
    tokio::select! {
        biased;
        () = connect_any(timing, ports) => Reachability::Answered,
        is_conclusive = is_conclusive => if is_conclusive { Reachability::Missing } else { Reachability::Inconclusive },
    }
}

/// Returns once any of the ports accepts a connection. A refusal is no answer: without kubelet, nobody restarts the
/// gateway.
async fn connect_any(timing: Timing, ports: &[SocketAddr]) {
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
