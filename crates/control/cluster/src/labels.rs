//! Labels of storage nodes, and where a volume's owner wants its copies.

use crate::node::Node;
use std::collections::BTreeMap;

/// Values by key, such as `ssd=true`.
pub type Labels = BTreeMap<String, String>;

/// Where a volume's owner wants its copies. The default is anywhere.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Placement {
    /// New copies go only to nodes with all these labels.
    pub on: Labels,
    /// Whether one copy follows the clients to their gateway's machine.
    pub local: bool,
}

impl Placement {
    /// Whether a node may get a copy.
    pub fn allows(&self, node: &Node) -> bool {
        self.on.iter().all(|(key, value)| node.labels.get(key) == Some(value))
    }

    /// The first label that a node would need, as `key=value`.
    pub fn lacking(&self, node: &Node) -> Option<String> {
        let (key, value) = self.on.iter().find(|(key, value)| node.labels.get(*key) != Some(*value))?;
        Some(format!("{key}={value}"))
    }
}
