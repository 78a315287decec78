//! N7: whoever reads a snapshot, whenever and from whichever copy, gets the same bytes: those that the disks have in the
//! end, and that `snapshot_is_a_cut.rs` checks. What is reported as a hole or as zeros reads as zeros. What is reported
//! as unchanged is the same in the earlier snapshot, so that copying the rest over it yields the later one.
//!
//! No copy guesses, either: all agree on whether an extent with data has changed. They may differ on one that is all
//! zeros (S3).

use super::replicas_converge::Shown;
use super::sources_are_inherited::LOST;
use crate::world::registers;
use quoin_gateway::core::{ClientOperation, Location, Reply, StatusExtent};
use quoin_types::block::{BlockState, is_zeros};
use quoin_types::{EXTENT_BYTES, SnapshotId};
use std::collections::BTreeMap;
use std::ops::Range;

/// What clients were told about the snapshots of one volume.
#[derive(Default)]
pub(crate) struct Readings {
    /// The contents of the snapshots that were read whole. Nothing else is asked before that.
    contents: BTreeMap<SnapshotId, Vec<u8>>,
    /// Whether an extent has changed, by the later snapshot, the earlier one, and the extent.
    changes: BTreeMap<(SnapshotId, SnapshotId, u64), bool>,
}

impl Readings {
    pub(crate) fn is_known(&self, id: SnapshotId) -> bool {
        self.contents.contains_key(&id)
    }

    /// Whether all bytes of a snapshot are as they were read before.
    pub(super) fn note_whole(&mut self, id: SnapshotId, bytes: Vec<u8>) -> bool {
        let is_same = self.contents.get(&id).is_none_or(|known| *known == bytes);
        self.contents.insert(id, bytes);
        is_same
    }

    /// Checks an answer against the earlier ones.
    pub(crate) fn note(
        &mut self,
        of: &Location,
        operation: &ClientOperation,
        reply: Reply,
    ) -> Result<(), String> {
        let id = of.levels[0].snapshot;
        match (operation, reply) {
            (&ClientOperation::Read { offset, length }, Reply::Read(pieces)) => {
                let (data, from) = (pieces.concat(), offset as usize);
                let known = self.contents.entry(id).or_insert_with(|| data.clone());
                let is_same = known.get(from..from + length as usize) == Some(&data[..]);
                is_same.then_some(()).ok_or_else(|| "it reads other bytes than before".into())
            }
            (ClientOperation::Status { offset, length, about }, Reply::Status(all))
                if all.len() == about.len() =>
            {
                let mut answers = about.iter().zip(all);
                answers.try_for_each(|(since, extents)| {
                    self.note_status(id, *since, *offset..offset + length, &extents)
                })
            }
            (_, reply) => Err(format!("the answer is {reply:?}")),
        }
    }

    fn note_status(
        &mut self,
        id: SnapshotId,
        since: Option<SnapshotId>,
        asked: Range<u64>,
        extents: &[StatusExtent],
    ) -> Result<(), String> {
        let total: u64 = extents.iter().map(|extent| extent.length).sum();
        if total == 0 || asked.start + total > asked.end {
            return Err(format!("the answer covers {total} bytes"));
        }
        let (content, mut at) = (&self.contents[&id], asked.start);
        for StatusExtent { length, state } in extents {
            let bytes = at..at + length;
            at = bytes.end;
            match (since, state) {
                (None, BlockState::Data) => {}
                (None, BlockState::Hole | BlockState::Zero) if is_zeros(part(content, bytes.clone())) => {}
                (Some(since), BlockState::Changed | BlockState::Unchanged) => {
                    let has_changed = *state == BlockState::Changed;
                    for extent in bytes.start / EXTENT_BYTES..bytes.end.div_ceil(EXTENT_BYTES) {
                        let told = self.changes.entry((id, since, extent)).or_insert(has_changed);
                        if *told != has_changed && !is_zeros(part(content, bytes_of(extent))) {
                            return Err(format!(
                                "copies differ on whether extent {extent} has changed since {since}"
                            ));
                        }
                        *told &= has_changed;
                    }
                }
                _ => return Err(format!("the bytes {bytes:?} are not {state:?}")),
            }
        }
        Ok(())
    }

    /// Checks the reported changes, and compares what was read with what the disks show. Adds the snapshots that the
    /// disks no longer have.
    pub(super) fn check(&self, shown: &mut Shown) -> Result<(), String> {
        for ((id, since, extent), _) in self.changes.iter().filter(|(_, has_changed)| !**has_changed) {
            let Some(earlier) = self.contents.get(since) else { continue };
            quoin_types::mark!("readers.delta_checked");
            let (earlier, later) =
                (part(earlier, bytes_of(*extent)), part(&self.contents[id], bytes_of(*extent)));
            if !later.strip_prefix(earlier).is_some_and(is_zeros) {
                return Err(format!(
                    "extent {extent} of snapshot {id} is said to be as in snapshot {since}, but is not"
                ));
            }
        }
        for (id, content) in &self.contents {
            let read = registers(0, content)?;
            let on_disks = shown.entry(*id).or_insert_with(|| read.clone());
            let differs = |(read, stored): (&(u64, u64), &(u64, u64))| read != stored && stored.1 != LOST;
            if on_disks.len() < read.len() || read.iter().zip(&*on_disks).any(differs) {
                return Err(format!("snapshot {id} was read with other bytes than its copies have"));
            }
        }
        Ok(())
    }
}

fn bytes_of(extent: u64) -> Range<u64> {
    extent * EXTENT_BYTES..(extent + 1) * EXTENT_BYTES
}

/// As much of these bytes as a snapshot has.
fn part(content: &[u8], bytes: Range<u64>) -> &[u8] {
    let within = |at: u64| content.len().min(at as usize);
    &content[within(bytes.start)..within(bytes.end)]
}
