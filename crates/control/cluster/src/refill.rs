//! Whether a storage node may come back with an empty disk while copies on its old one are still needed.
//!
//! A cluster with as many machines as copies has nowhere else to put them. So they stay voters that never answer, and
//! new copies on the same node take their places. Every acknowledged write is on a majority, so it is on one of the
//! others if those are a majority, too (rule C2).

use crate::format::Feature;
use crate::node::Node;
use crate::refusal::Refusal;
use crate::segment::Replica;
use crate::state::State;
use crate::volume::Volume;

impl State {
    /// Whether an operator has declared a node's disk lost. Without that order, an
    /// empty directory may only be a disk that was not mounted.
    pub fn awaits_new_disk(&self, node: &Node) -> bool {
        self.supports(Feature::Refill) && node.is_drained()
    }

    /// Checks that every volume has a majority without a node's disk. Other copies count if they are there and `is_good`.
    /// Expendable volumes never hold that up (rule D4).
    ///
    /// # Errors
    /// A volume depends on the disk.
    pub fn check_refill(
        &self,
        node: &Node,
        is_good: impl Fn(&Volume, &Replica) -> bool,
    ) -> Result<(), Refusal> {
        self.needed_on(node.id).try_for_each(|(id, segment, _)| {
            let volume = &self.volumes[&id.volume];
            let is_left = |replica: &Replica| {
                replica.node != node.id && self.is_there(replica) && is_good(volume, replica)
            };
            if segment.is_majority(is_left) || self.is_expendable(volume) {
                return Ok(());
            }
            Err(Refusal::DiskStillNeeded { name: node.name.clone(), volume: volume.name.clone() })
        })
    }
}
