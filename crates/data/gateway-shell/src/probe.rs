//! Connects to storage nodes for the cluster managers, which want to know whether the nodes' addresses work.

use super::Shell;
use quoin_api::v1::{Probe, ProbeResult};
use quoin_identity::Security;
use quoin_transport::{ReadError, connect_over_network};
use quoin_types::{ClusterId, NodeId};
use quoin_wire::{Hello, Speaker};
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;
use tokio::task::JoinSet;

/// How long a node may take to answer.
const ANSWER_MAX: Duration = Duration::from_secs(2);

/// The results that the next heartbeat carries.
#[derive(Default)]
pub(super) struct Probes(Rc<RefCell<Vec<ProbeResult>>>);

impl Probes {
    /// Probes these nodes in the background. Their results come together, so that the managers can compare them.
    pub(super) fn begin(&self, shell: &Shell, nodes: Vec<Probe>) {
        let Some(cluster) = shell.control.borrow().cluster().filter(|_| !nodes.is_empty()) else { return };
        let (results, security) = (self.0.clone(), shell.routes.security.clone());
        tokio::task::spawn_local(async move {
            let mut probes = JoinSet::new();
            for node in nodes {
                probes.spawn_local(probe(security.clone(), cluster, node));
            }
            let done = probes.join_all().await;
            results.borrow_mut().extend(done);
        });
    }

    pub(super) fn take(&self) -> Vec<ProbeResult> {
        self.0.take()
    }
}

async fn probe(
    security: Security,
    cluster: ClusterId,
    Probe { node, address, start_count }: Probe,
) -> ProbeResult {
    let error =
        match tokio::time::timeout(ANSWER_MAX, greet(&security, cluster, NodeId(node), &address)).await {
            Ok(Ok(())) => String::new(),
            Ok(Err(error)) => error.to_string(),
            Err(_) => "no answer".to_owned(),
        };
    ProbeResult { node, address, error, start_count }
}

/// Always uses the network, as other machines must. It speaks as a peer, because a second session of this gateway would
/// get credit of its own.
async fn greet(
    security: &Security,
    cluster: ClusterId,
    node: NodeId,
    address: &str,
) -> Result<(), ReadError> {
    let stream = connect_over_network(security, node, address).await?;
    let hello = Hello { cluster, speaker: Speaker::Peer(NodeId(0)), node };
    quoin_transport::greet(stream, hello).await.map(drop)
}
