//! No block fails its checksum unless a bit was flipped. Otherwise a read from the wrong place would go unnoticed: the
//! gateway would ask another copy, and the extent would be repaired.

use crate::faults::Kind;
use crate::setup::Setup;
use quoin_storage_node::node::Node;

pub(crate) fn check(setup: &Setup, node: &Node) -> Result<(), String> {
    if node.engine().statistics().mismatches == 0 || setup.faults.contains(&Kind::Rot) {
        return Ok(());
    }
    Err("a block fails its checksum, although nothing has rotted".into())
}
