//! A6: when an epoch starts on a replica, none of its extents has a version above its position. Such an extent would seem
//! to have changed since every snapshot and mark that is taken until the position gets there.

use quoin_storage_node::node::Node;
use quoin_store::View;
use quoin_types::{ExtentIndex, ReplicaId, Seq};

/// What the engine gives as the version of an extent whose map entry is damaged.
const UNKNOWN: Seq = Seq(u64::MAX);

pub(super) fn check(node: &Node, replica: ReplicaId) -> Result<(), String> {
    // The answer is seen only after its batch, in which a resync may have begun.
    let Some(contents) = node.contents_of(&[replica.0]).pop().filter(|contents| !contents.mixed) else {
        return Ok(());
    };
    let position = Seq(contents.seq);
    let later = node.engine().changed_since(replica, View::Live, position, ExtentIndex::ZERO, usize::MAX);
    match later.unwrap_or_default().into_iter().find(|(_, version)| *version != UNKNOWN) {
        Some((extent, version)) => Err(format!(
            "replica {replica} starts an epoch at {position}, but extent {extent} has version {version}"
        )),
        None => Ok(()),
    }
}
