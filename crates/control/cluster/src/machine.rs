//! Which storage nodes share a machine, and so stop together.
//!
//! A node reports its machine: the name that its operator chose, or the id of the kernel's boot. All processes of a
//! machine see the same boot id, even in containers, and no other machine has it. (`/etc/machine-id` is copied with a
//! machine's image, and missing in containers.) If a node reports no machine, the host in its address is used.

use crate::node::Node;
use crate::state::State;
use quoin_types::NodeId;
use std::collections::BTreeMap;

impl Node {
    /// The machine that the node runs on. If it is empty, the node counts as a machine of its own.
    pub fn machine(&self) -> &str {
        if self.machine.is_empty() { host_of(&self.data_address) } else { &self.machine }
    }
}

/// The host of a `host:port`.
pub fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

pub(crate) fn is_shared(nodes: &BTreeMap<NodeId, Node>, one: NodeId, other: NodeId) -> bool {
    let machine = |node| nodes.get(&node).map_or("", Node::machine);
    one == other || (machine(one) == machine(other) && !machine(one).is_empty())
}

impl State {
    /// Whether two nodes share a machine, as far as is known.
    pub fn stop_together(&self, one: NodeId, other: NodeId) -> bool {
        is_shared(&self.nodes, one, other)
    }

    /// A node has come back with another machine id. A machine gets a new id when it restarts, and its nodes register
    /// one after the other. Until the others report, they are assumed to be where the first one is; otherwise a copy
    /// could be placed beside another one that is about to come back.
    pub(crate) fn machine_changed(&mut self, before: &str, now: &str) {
        if before.is_empty() || now.is_empty() || before == now {
            return;
        }
        let mut left: Vec<&mut Node> =
            self.nodes.values_mut().filter(|node| node.machine == before).collect();
        // If one of them is online, the machine has not restarted: only this node has moved.
        if left.iter().all(|node| !node.health.is_online()) {
            left.iter_mut().for_each(|node| now.clone_into(&mut node.machine));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::host_of;

    #[test]
    fn the_host_of_an_address_has_no_port() {
        for (address, host) in
            [("host-1.example:7410", "host-1.example"), ("[::1]:7410", "[::1]"), ("7", "7"), ("", "")]
        {
            assert_eq!(host_of(address), host);
        }
    }
}
