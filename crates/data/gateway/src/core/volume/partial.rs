//! Changes that depend on what a block holds: those of a part of it, and compare-and-write.
//!
//! The gateway reads the block, changes it and writes it back. Later changes of that block wait until it is written, so
//! each change is atomic. That also holds across gateways, because the write fails if the epoch of the read is over.
//! [`super::sectors`] often spares the read.

use super::sectors::Completed;
use super::{Delayed, DelayedChange, LinkTable, Part, Reply, Volume};
use bytes::{Bytes, BytesMut};
use quoin_replication::writer::{Failure, Operation, Request};
use quoin_types::block::is_zeros;
use quoin_types::{BLOCK_BYTES, Moment, mark};

/// A change within one block.
#[derive(Clone, Debug)]
pub(super) struct PartialChange {
    pub(super) segment: usize,
    pub(super) block: u64,
    pub(super) from: u64,
    pub(super) length: u64,
    pub(super) edit: Edit,
    pub(super) durable: bool,
}

#[derive(Clone, Debug)]
pub(super) enum Edit {
    Zero,
    Write(Bytes),
    Swap { expected: Bytes, data: Bytes },
}

impl PartialChange {
    /// Compare-and-write at this byte of the volume.
    pub(super) fn swap(offset: u64, expected: Bytes, data: Bytes, segment_bytes: u64) -> Self {
        let (from, length) = (offset % BLOCK_BYTES, data.len() as u64);
        assert!(expected.len() == data.len() && from + length <= BLOCK_BYTES, "the front end has checked it");
        let (segment, block) = ((offset / segment_bytes) as usize, offset % segment_bytes - from);
        Self { segment, block, from, length, edit: Edit::Swap { expected, data }, durable: true }
    }

    /// The block after the change, or the index of the first byte that is not as expected.
    fn apply(&self, block: &[u8]) -> Result<Bytes, usize> {
        let mut new = BytesMut::from(block);
        let target = &mut new[self.from as usize..(self.from + self.length) as usize];
        match &self.edit {
            Edit::Zero => target.fill(0),
            Edit::Write(data) => target.copy_from_slice(data),
            Edit::Swap { expected, data } => match target.iter().zip(expected).position(|(a, b)| a != b) {
                Some(at) => return Err(at),
                None => target.copy_from_slice(data),
            },
        }
        Ok(new.freeze())
    }
}

impl Volume {
    /// Changes part of a block, by reading it first unless it is kept.
    pub(super) fn change_part(
        &mut self,
        request: u64,
        change: PartialChange,
        now: Moment,
        links: &mut LinkTable,
    ) {
        let (segment, block) = (change.segment, change.block);
        let piece = |change| {
            let change = DelayedChange::Partial(change);
            Delayed { request, segment, offset: block, length: BLOCK_BYTES, change }
        };
        if self.must_wait(request, segment, block, BLOCK_BYTES) {
            return self.delay(piece(change));
        }
        if self.is_inherited(segment, block) {
            return self.fill_first(piece(change), now, links);
        }
        // W6: a comparison may end without a write, so only its read shows that the epoch is not over.
        if !matches!(change.edit, Edit::Swap { .. })
            && let Some(kept) = self.kept.get(self.bytes_of_volume(segment, block, 0).start)
        {
            mark!("sectors.changed_without_read");
            return self.change_block(request, &change, &kept, now, links);
        }
        self.modifying.insert((segment, block));
        let read = Request::Read { offset: block, length: BLOCK_BYTES as u32, in_order: true };
        self.start(request, Part::Modify { request, change }, segment, read, now, links);
    }

    /// The second half of a change. Its write is ordered after all earlier ones, and before all delayed ones.
    pub(super) fn block_was_read(
        &mut self,
        request: u64,
        change: &PartialChange,
        outcome: Result<Bytes, Failure>,
        now: Moment,
        links: &mut LinkTable,
    ) {
        self.modifying.remove(&(change.segment, change.block));
        let at = self.bytes_of_volume(change.segment, change.block, 0).start;
        let outcome = outcome.map(|stored| self.decrypt(at, stored));
        match &outcome {
            Ok(block) => self.change_block(request, change, block, now, links),
            Err(failure @ (Failure::Damaged | Failure::DamagedInReach)) => {
                self.fail_delayed_in(&(at..at + BLOCK_BYTES), *failure);
            }
            Err(_) => {}
        }
        self.piece_done(request, outcome.map(drop));
        self.resume_delayed(now, links);
    }

    /// Makes the change to a block that has this content.
    fn change_block(
        &mut self,
        request: u64,
        change: &PartialChange,
        old: &[u8],
        now: Moment,
        links: &mut LinkTable,
    ) {
        let Some(open) = self.requests.open.get_mut(&request).filter(|open| open.verdict.is_none()) else {
            return;
        };
        let PartialChange { segment, block, durable, .. } = *change;
        match change.apply(old) {
            Err(at) => open.verdict = Some(Reply::Differs { at: at as u32 }),
            Ok(plain) => {
                // Giving space back must not take any, which a write of zeros would.
                let operation = match change.edit {
                    Edit::Zero if is_zeros(&plain) => Operation::Zero { offset: block, length: BLOCK_BYTES },
                    _ => self.write_of(segment, block, plain.clone()),
                };
                self.replicate_and_keep(
                    request,
                    Completed { segment, operation, plain, durable },
                    now,
                    links,
                );
            }
        }
    }
}
