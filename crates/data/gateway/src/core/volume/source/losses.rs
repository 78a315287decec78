//! Fills extents of which some blocks cannot be read, so that a lost block costs that block and no more (rule F9).
//!
//! The fill takes what the source still has, and records the rest as lost. From then on the volume's own copies deal with
//! it as with any other lost block. That gives up the chance that a missing copy brings the block back. So it is only done
//! if no copy is missing, or if a client overwrites such a block anyway.

use super::background::PAGE_EXTENTS;
use super::facts::Topic;
use super::{Cause, Content, LinkTable, Task, Volume, bytes_of};
use crate::core::volume::DelayedChange;
use crate::core::volume::long::overlap;
use bytes::{Bytes, BytesMut};
use quoin_replication::reader;
use quoin_replication::writer::{Failure, Token};
use quoin_types::{BLOCK_BYTES, BLOCKS_PER_EXTENT, EXTENT_BYTES, Moment, mark};
use std::ops::Range;

/// What a fill has gathered of its extents, block by block.
#[derive(Debug)]
pub(super) struct Remnants {
    offset: u64,
    /// Zeros stand in for what is lost.
    data: BytesMut,
    /// For each extent, its lost blocks, and whether a copy that did not answer may have some of them.
    lost: Vec<(u16, bool)>,
    unanswered: u64,
}

impl Volume {
    /// Whether a failure means damage to something that the volume still needs.
    pub(super) fn is_damage(&self, failure: Failure) -> bool {
        matches!(failure, Failure::Damaged | Failure::DamagedInReach) && self.filled.is_none()
    }

    /// The source could not supply these extents as a whole.
    pub(super) fn fetch_remnants(
        &mut self,
        extents: &Range<u64>,
        cause: Cause,
        failure: Failure,
        now: Moment,
        links: &mut LinkTable,
    ) {
        let (fetch, bytes) = (self.new_token(), bytes_of(extents));
        let Some(source) = &mut self.source else { return };
        // A backup loses whole extents, and an operator may yet put their objects back.
        if source.spec.is_backup {
            let is_given_up = cause == Cause::PartialChange
                && source.content(extents.start) == Ok(Content::Data)
                && self.is_about_to_overwrite(extents.start, u16::MAX);
            if is_given_up {
                self.give_up(extents.start, cause, now, links);
            }
            return self.fetch_ended(extents, cause, (!is_given_up).then_some(failure), now, links);
        }
        let remnants = Remnants {
            offset: bytes.start,
            data: BytesMut::zeroed((bytes.end - bytes.start) as usize),
            lost: vec![(0, false); (extents.end - extents.start) as usize],
            unanswered: (bytes.end - bytes.start) / BLOCK_BYTES,
        };
        source.remnants.insert(fetch, remnants);
        source.tasks.insert(fetch, Task::Fetch { extents: extents.clone(), cause });
        for offset in bytes.step_by(BLOCK_BYTES as usize) {
            self.ask_source(
                Task::FetchBlock { fetch, offset },
                reader::Request::Read { offset, length: BLOCK_BYTES },
            );
        }
    }

    pub(super) fn block_was_fetched(
        &mut self,
        fetch: Token,
        offset: u64,
        data: Result<Vec<Bytes>, Failure>,
        now: Moment,
        links: &mut LinkTable,
    ) {
        let fatal = data.as_ref().err().copied().filter(|failure| !self.is_damage(*failure));
        let Some(source) = &mut self.source else { return };
        let Some(remnants) = source.remnants.get_mut(&fetch) else { return };
        let at = offset - remnants.offset;
        match data {
            Ok(parts) => {
                remnants.data[at as usize..][..BLOCK_BYTES as usize].copy_from_slice(&parts.concat());
            }
            Err(failure) => {
                let (blocks, may_return) = &mut remnants.lost[(at / EXTENT_BYTES) as usize];
                *blocks |= 1 << (at % EXTENT_BYTES / BLOCK_BYTES);
                *may_return |= failure != Failure::Damaged;
            }
        }
        remnants.unanswered -= 1;
        if remnants.unanswered > 0 && fatal.is_none() {
            return;
        }
        if let (Some(remnants), Some(Task::Fetch { extents, cause })) =
            (source.remnants.remove(&fetch), source.tasks.remove(&fetch))
        {
            let failure = fatal.or_else(|| self.put_remnants(remnants, cause, now, links).err());
            self.fetch_ended(&extents, cause, failure, now, links);
        }
    }

    /// Fails if an extent has to stay inherited.
    fn put_remnants(
        &mut self,
        remnants: Remnants,
        cause: Cause,
        now: Moment,
        links: &mut LinkTable,
    ) -> Result<(), Failure> {
        let mut rest = self.rekey(remnants.offset, remnants.data.freeze());
        let mut outcome = Ok(());
        for (extent, (lost, may_return)) in (remnants.offset / EXTENT_BYTES..).zip(remnants.lost) {
            let data = rest.split_to(EXTENT_BYTES as usize);
            // F1: clients may have written meanwhile.
            let is_inherited = self.source.as_ref().is_some_and(|it| it.content(extent) == Ok(Content::Data));
            let own = self.source.as_ref().map_or(0, |source| source.facts.own_blocks(extent));
            let lost = lost & !own;
            if lost == 0 || !is_inherited {
                self.put_inherited(&(extent..extent + 1), &data, cause, now, links);
            } else if !may_return || self.is_about_to_overwrite(extent, lost) {
                mark!("source.filled_around_a_lost_block");
                match own {
                    0 => self.put(extent..extent + 1, Some((data, lost)), cause, now, links),
                    _ => self.put_blocks(extent, &data, (!own, lost), cause, now, links),
                }
            } else {
                outcome = Err(Failure::DamagedInReach);
            }
        }
        outcome
    }

    /// A question has failed at this extent. Returns whether those who wait for the answer can go on all the same.
    pub(super) fn do_without_answer(
        &mut self,
        topic: Topic,
        extent: u64,
        failure: Failure,
        now: Moment,
        links: &mut LinkTable,
    ) -> bool {
        let is_damage = self.is_damage(failure);
        let is_overwritten = self.is_about_to_overwrite(extent, u16::MAX);
        let Some(source) = self.source.as_mut().filter(|_| is_damage) else { return false };
        let own = source.facts.get(Topic::Own, extent);
        let is_given_up = match topic {
            // A wrong yes only costs a fill. The neighbours get it, too, because each of their questions would take seconds.
            Topic::Data | Topic::Stale if !source.spec.is_backup => {
                mark!("source.damaged_entry_counts_as_changed");
                let end = source.facts.region_of(extent).end.min((extent + 1).next_multiple_of(PAGE_EXTENTS));
                source.facts.set_all(topic, extent..end, true);
                return true;
            }
            Topic::Stale => false,
            Topic::Data => own == Some(false) && is_overwritten,
            // Nobody knows whether it is inherited, so neither side's blocks may be shown.
            Topic::Own => {
                own.is_none()
                    && (is_overwritten || (failure == Failure::Damaged && source.sweep_needs(extent)))
            }
        };
        if !is_given_up || source.is_claimed(extent) {
            return false;
        }
        self.give_up(extent, Cause::PartialChange, now, links);
        true
    }

    /// Makes an extent the volume's own, with all its blocks lost.
    fn give_up(&mut self, extent: u64, cause: Cause, now: Moment, links: &mut LinkTable) {
        mark!("source.extent_is_given_up");
        self.put(extent..extent + 1, Some((quoin_wire::zeros(EXTENT_BYTES), u16::MAX)), cause, now, links);
    }

    /// Whether a client's change waits that replaces one of these blocks of an extent.
    fn is_about_to_overwrite(&self, extent: u64, blocks: u16) -> bool {
        let blocks = (0..u64::from(BLOCKS_PER_EXTENT)).filter(|block| blocks >> block & 1 == 1);
        let mut changes = self.delayed.iter().filter(|it| matches!(it.change, DelayedChange::Whole { .. }));
        changes.any(|change| {
            let bytes = self.bytes_of_volume(change.segment, change.offset, change.length);
            let mut starts = blocks.clone().map(|block| extent * EXTENT_BYTES + block * BLOCK_BYTES);
            starts.any(|start| overlap(&bytes, &(start..start + BLOCK_BYTES)))
        })
    }
}
