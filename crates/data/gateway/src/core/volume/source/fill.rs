//! Fills extents: copies them from the source with ordinary writes. That does not change what the volume contains, so a
//! fill belongs to no request, overtakes whatever waits, and needs no lease.

use super::{Cause, Content, LinkTable, Need, Task, Volume, bytes_of, run_of};
use bytes::Bytes;
use quoin_replication::reader;
use quoin_replication::writer::{Failure, Operation, Request};
use quoin_types::block::{is_zeros, mask_of, runs_of};
use quoin_types::{BLOCK_BYTES, EXTENT_BYTES, Moment, mark};
use quoin_wire::{Marks, Others};
use std::ops::Range;

/// Reads cause no further fills while so many extents are being fetched for clients.
const FETCHING_MAX: usize = 64;

impl Volume {
    /// Fills the extents that a client has just read from a backup, while the mover still has them.
    pub(super) fn fill_after_read(&mut self, extents: Range<u64>, now: Moment, links: &mut LinkTable) {
        let is_wanted = self.is_filling() && !self.is_fenced();
        for extent in extents {
            let Some(source) = self.source.as_ref().filter(|source| is_wanted && source.spec.is_backup)
            else {
                return;
            };
            if source.fetching.len() < FETCHING_MAX && source.content(extent) == Ok(Content::Data) {
                self.fill_for_change(extent, now, links);
            }
        }
    }

    pub(super) fn fill_for_change(&mut self, extent: u64, now: Moment, links: &mut LinkTable) {
        let Some(source) = &mut self.source else { return };
        let Ok(content) = source.content(extent) else { return };
        if content == Content::Hole || source.fetching.insert(extent) {
            self.fill(extent..extent + 1, content, Cause::PartialChange, now, links);
        }
    }

    /// Fills inherited extents with the same content, as many as one operation on one segment can cover.
    pub(super) fn fill(
        &mut self,
        extents: Range<u64>,
        content: Content,
        cause: Cause,
        now: Moment,
        links: &mut LinkTable,
    ) {
        if content == Content::Hole {
            return self.put(extents, None, cause, now, links);
        }
        // They are claimed only when the data is here, so that a slow source holds up no write that replaces them.
        let bytes = bytes_of(&extents);
        let read = reader::Request::Read { offset: bytes.start, length: bytes.end - bytes.start };
        self.ask_source(Task::Fetch { extents, cause }, read);
    }

    pub(super) fn fetched(
        &mut self,
        extents: &Range<u64>,
        cause: Cause,
        data: Result<Vec<Bytes>, Failure>,
        now: Moment,
        links: &mut LinkTable,
    ) {
        match data {
            Ok(mut parts) => {
                let data = if parts.len() == 1 { parts.remove(0) } else { parts.concat().into() };
                let data = self.rekey(bytes_of(extents).start, data);
                self.put_inherited(extents, &data, cause, now, links);
                self.fetch_ended(extents, cause, None, now, links);
            }
            Err(failure) if self.is_damage(failure) => {
                self.fetch_remnants(extents, cause, failure, now, links);
            }
            Err(failure) => self.fetch_ended(extents, cause, Some(failure), now, links),
        }
    }

    /// The source has answered, and whatever it had is being written.
    pub(super) fn fetch_ended(
        &mut self,
        extents: &Range<u64>,
        cause: Cause,
        failure: Option<Failure>,
        now: Moment,
        links: &mut LinkTable,
    ) {
        if let Some(source) = self.source.as_mut().filter(|_| cause == Cause::PartialChange) {
            source.fetching.remove(&extents.start);
        }
        let Some(failure) = failure else { return self.resume(extents, None, now, links) };
        let failure = self.unreadable(failure);
        self.fill_ended(extents, cause, failure, now, links);
    }

    /// Stores the source's data in those of its extents that are still inherited.
    pub(super) fn put_inherited(
        &mut self,
        extents: &Range<u64>,
        data: &Bytes,
        cause: Cause,
        now: Moment,
        links: &mut LinkTable,
    ) {
        let data_of = |part: &Range<u64>| {
            let bytes = bytes_of(&(part.start - extents.start..part.end - extents.start));
            data.slice(bytes.start as usize..bytes.end as usize)
        };
        let mut rest = extents.clone();
        while let Some(source) = self.source.as_ref().filter(|_| !rest.is_empty()) {
            // F1: clients may have written meanwhile.
            let is_inherited = |extent| source.content(extent) == Ok(Content::Data);
            let has_data = |extent| is_inherited(extent).then(|| !is_zeros(&data_of(&(extent..extent + 1))));
            let own_blocks = |extent| source.facts.own_blocks(extent);
            let (run, (has_data, own)) =
                run_of(rest.clone(), |extent| (has_data(extent), own_blocks(extent)));
            rest.start = run.end;
            match has_data {
                Some(_) if own != 0 => {
                    for extent in run {
                        self.put_blocks(
                            extent,
                            &data_of(&(extent..extent + 1)),
                            (!own, 0),
                            cause,
                            now,
                            links,
                        );
                    }
                }
                Some(has_data) => {
                    self.put(run.clone(), has_data.then(|| (data_of(&run), 0)), cause, now, links);
                }
                None => mark!("source.fill_overtaken"),
            }
        }
    }

    /// Replaces whole extents by this data, or else by zeros that take no space. A single extent may have lost blocks, which
    /// come with the data, one bit each.
    pub(super) fn put(
        &mut self,
        extents: Range<u64>,
        data: Option<(Bytes, u16)>,
        cause: Cause,
        now: Moment,
        links: &mut LinkTable,
    ) {
        let (bytes, (_, offset, _)) = (bytes_of(&extents), self.place_of(extents.start));
        let operation = match data {
            Some((mut data, lost)) => {
                // Blocks beyond the end of the volume could never be trimmed.
                data.truncate((self.spec.size_bytes - bytes.start) as usize);
                let checksums = quoin_wire::block_checksums(&data);
                let lost = lost & !u16::MAX.unbounded_shl(checksums.len() as u32);
                let marks = if lost == 0 { Marks::NONE } else { Marks { lost, others: Others::Zeroed } };
                Operation::Write { offset, checksums, data, marks }
            }
            None => Operation::Erase { offset, length: bytes.end - bytes.start },
        };
        self.send_fill(operation, bytes, cause, now, links);
    }

    /// Sends an operation that makes these bytes the volume's own.
    fn send_fill(
        &mut self,
        operation: Operation,
        bytes: Range<u64>,
        cause: Cause,
        now: Moment,
        links: &mut LinkTable,
    ) {
        let (segment, ..) = self.place_of(bytes.start / EXTENT_BYTES);
        let token = self.send(segment, Request::Replicate { operation, durable: false }, now, links);
        self.claim(token, bytes, cause);
    }

    /// F6: stores the `wanted` blocks of an extent's data, and leaves the others as they are. Some may be lost.
    pub(super) fn put_blocks(
        &mut self,
        extent: u64,
        data: &Bytes,
        (wanted, lost): (u16, u16),
        cause: Cause,
        now: Moment,
        links: &mut LinkTable,
    ) {
        mark!("source.filled_around_own_blocks");
        let (start, (_, offset, _)) = (extent * EXTENT_BYTES, self.place_of(extent));
        for run in runs_of(wanted) {
            let [from, to] = [run.start, run.end].map(|block| u64::from(block) * BLOCK_BYTES);
            let data = data.slice(from as usize..to as usize);
            let marks = Marks { lost: (lost & mask_of(run.clone())) >> run.start, others: Others::Kept };
            let checksums = quoin_wire::block_checksums(&data);
            let operation = Operation::Write { offset: offset + from, checksums, data, marks };
            self.send_fill(operation, start + from..start + to, cause, now, links);
        }
    }

    /// A write to inherited extents has ended, or a fill has failed before its write.
    pub(super) fn fill_ended(
        &mut self,
        extents: &Range<u64>,
        cause: Cause,
        failure: Option<Failure>,
        now: Moment,
        links: &mut LinkTable,
    ) {
        if let Some(source) = self.source.as_mut().filter(|_| cause == Cause::Background) {
            source.background.ended(extents.start, failure, self.timing.unanswered_max, now);
        }
        let failure = failure.filter(|_| cause == Cause::PartialChange);
        self.resume(extents, failure.map(|failure| (Need::Fill(extents.start), failure)), now, links);
    }
}
