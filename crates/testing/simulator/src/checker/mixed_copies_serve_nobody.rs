//! N7: a mixed replica does not answer for its snapshots.
//!
//! Messages are seen only after their batch, in which a resync may have begun behind the answer. So an answer counts
//! against a replica only if an earlier batch has left it in the same resync.

use crate::queue::Nanos;
use quoin_storage_node::node::Node;
use quoin_types::ReplicaId;
use quoin_types::collections::HashMap;
use quoin_wire::{Message, ReadResult};

/// The common points of mixed replicas that were asked for a snapshot, and when each was first seen.
#[derive(Default)]
pub(super) struct Mixed(HashMap<ReplicaId, ((u64, u64), Nanos)>);

impl Mixed {
    pub(super) fn node_sends(&mut self, node: &Node, message: &Message, now: Nanos) -> Result<(), String> {
        let (replica, is_served) = match message {
            Message::ReadSnapshotReply(reply) => {
                (reply.replica, matches!(reply.result, ReadResult::Data { .. }))
            }
            Message::ChangesReply(reply) => (reply.replica, reply.result.is_ok()),
            _ => return Ok(()),
        };
        let former = self.0.remove(&replica);
        let Some(contents) = node.contents_of(&[replica.0]).pop().filter(|contents| contents.mixed) else {
            return Ok(());
        };
        let common = (contents.epoch, contents.seq);
        let since = former.filter(|(point, _)| *point == common).map_or(now, |(_, since)| since);
        self.0.insert(replica, (common, since));
        match is_served && since < now {
            true => Err(format!("replica {replica} serves a reader, though it has been mixed since {since}")),
            false => Ok(()),
        }
    }
}
