//! No block fails its checksum unless a bit was flipped. Otherwise a read from the wrong place would go unnoticed: the
//! gateway would ask another copy, and the extent would be repaired.

use super::losses_are_explained::Harm;
use crate::setup::Setup;
use crate::world::Episode;
use quoin_storage_node::node::Node;

pub(crate) fn check(setup: &Setup, harm: &Harm, node: &Node, has_lost_records: bool) -> Result<(), String> {
    // A block that a defective disk cannot read for a snapshot's sake is copied as zeros, so that it gets repaired.
    // A rotten record may have been applied before it was lost, so that its block no longer fits the older entry.
    let has_defects = setup.has_defects || setup.episode == Some(Episode::LastingFault);
    let may_be_damaged = harm.is_any() || has_defects || has_lost_records;
    if may_be_damaged || node.engine().statistics().mismatches == 0 {
        return Ok(());
    }
    Err("a block fails its checksum, although nothing has rotted".into())
}
