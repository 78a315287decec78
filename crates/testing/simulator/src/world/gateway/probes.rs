//! A gateway's probes of storage nodes, which tell the cluster managers about those that nobody can connect to.
//!
//! A probe succeeds if the node runs and the link works in both directions. It makes no connection.

use crate::world::World;
use quoin_api::v1::{Probe, ProbeResult};
use quoin_types::NodeId;

impl World {
    /// Probes these nodes. The gateway's next heartbeat carries the results.
    pub(super) fn probe_nodes(&mut self, index: usize, nodes: Vec<Probe>) {
        let own = self.gateways[index].machine;
        let probe = |Probe { node, address, start_count }| {
            let process = self.nodes.iter().find(|process| process.id() == NodeId(node));
            let answers = process.filter(|process| process.node.is_some()).is_some_and(|process| {
                !self.network.is_blocked(own, process.machine)
                    && !self.network.is_blocked(process.machine, own)
            });
            let error = if answers { "" } else { "no answer" }.to_owned();
            ProbeResult { node, address, error, start_count }
        };
        let results: Vec<ProbeResult> = nodes.into_iter().map(probe).collect();
        if let Some(running) = self.running_gateway(index) {
            running.probed.extend(results);
        }
    }
}
