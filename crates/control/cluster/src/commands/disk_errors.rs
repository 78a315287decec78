//! Adds to a disk's record of errors, and clears it.

use super::Outcome;
use crate::codec::codec;
use crate::{DiskRecord, Node, Refusal, State};
use quoin_api::v1::{self, DiskErrors};
use quoin_types::{DiskId, NodeId};

/// Records what a storage node has reported about its disk.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RecordDiskErrors {
    /// The node.
    pub node: NodeId,
    /// Its disk. If it has another one by now, nothing changes.
    pub disk: DiskId,
    /// That disk's errors since it was formatted.
    pub lifetime: DiskErrors,
}

codec!(RecordDiskErrors <=> v1::DiskErrorsCommand { node, disk, lifetime });

impl RecordDiskErrors {
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let unix_ms = state.unix_ms();
        let Some(node) = with_disk(state, self.node, self.disk)? else { return Ok(Outcome::Done) };
        let record = node.disk_record.with(self.lifetime, unix_ms);
        if record.is_news_after(&std::mem::replace(&mut node.disk_record, record)) {
            let name = node.name.clone();
            let (kind, what) = match record.is_failing {
                true => ("disk_failing", "keeps failing: it has had"),
                false => ("disk_errors", "has had"),
            };
            state.record(kind, &name, format!("the disk of storage node {name} {what} {}", record.errors()));
        }
        Ok(Outcome::Done)
    }
}

/// Clears a disk's record.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClearDiskErrors {
    /// The node.
    pub node: NodeId,
    /// Its disk. If it has another one by now, nothing changes.
    pub disk: DiskId,
    /// That disk's errors since it was formatted, with those that only the leader knows of yet.
    pub lifetime: DiskErrors,
}

codec!(ClearDiskErrors <=> v1::DiskErrorsCommand { node, disk, lifetime });

impl ClearDiskErrors {
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        if let Some(node) = with_disk(state, self.node, self.disk)? {
            let lifetime = node.disk_record.lifetime.at_least(self.lifetime);
            let errors = lifetime.since(node.disk_record.cleared);
            node.disk_record = DiskRecord::cleared_at(lifetime);
            let name = node.name.clone();
            if errors.count() > 0 {
                let text = format!("the record of {errors} on the disk of storage node {name} was cleared");
                state.record("disk_errors_cleared", &name, text);
            }
        }
        Ok(Outcome::Node(self.node))
    }
}

fn with_disk(state: &mut State, id: NodeId, disk: DiskId) -> Result<Option<&mut Node>, Refusal> {
    let node = state.nodes.get_mut(&id).ok_or(Refusal::NodeUnknown(id))?;
    Ok((node.disk == disk).then_some(node))
}
