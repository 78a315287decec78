//! Recognizes a cluster of two servers and a witness, whose new volumes get two copies instead of three.
//!
//! That weakens what a volume promises. So it takes a machine that has joined as a witness, and never depends on who is
//! online.

use crate::{Node, State};
use quoin_types::identity::Role;
use std::collections::BTreeSet;

impl State {
    /// The machines that have storage nodes, in whatever condition.
    pub fn storage_machines(&self) -> BTreeSet<&str> {
        self.nodes.values().map(Node::machine).collect()
    }

    /// Whether one of the managers is on a machine that has joined as a witness.
    pub fn has_witness(&self) -> bool {
        self.security.machines.values().any(|machine| machine.witness && self.has_manager(machine.manager))
    }

    /// Whether there are a witness, at least three managers, two machines with disks, and none that may yet add one.
    pub fn is_pair_with_witness(&self) -> bool {
        let servers = self.storage_machines();
        let role = Role::StorageNode.to_string();
        let mut may_store = self.security.machines.values().filter(|machine| machine.roles.contains(&role));
        self.has_witness()
            && self.managers.len() >= 3
            && servers.len() == 2
            && may_store.all(|machine| servers.contains(machine.name.as_str()))
    }
}
