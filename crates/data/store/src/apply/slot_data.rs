//! Data that is not applied yet (E1). Reads look here before they use write-back and the data file.

use crate::Lsn;
use crate::format::BLOCK;
use crate::format::record::{Copy, Run};
use crate::space::slots::Slot;
use bytes::Bytes;
use quoin_types::collections::HashMap;
use smallvec::SmallVec;

/// The slots with data that is not applied yet.
#[derive(Default)]
pub(crate) struct SlotData {
    /// In the order of the records. For each block, the last one that covers it counts.
    slots: HashMap<Slot, SmallVec<[Waiting; 1]>>,
}

/// Blocks that a record writes to a slot.
struct Waiting {
    lsn: Lsn,
    mask: u16,
    /// The data of all of them, which are neighbours, or the slot from which they are copied.
    from: Source,
}

/// Where a block is.
pub(crate) enum Source {
    /// In memory: the data from this block to the end of its run.
    Memory(Bytes),
    /// In the data file, in this slot.
    File(Slot),
}

impl SlotData {
    pub(super) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    pub(super) fn has(&self, slot: Slot) -> bool {
        self.slots.contains_key(&slot)
    }

    /// Adds data for blocks of a slot.
    pub(crate) fn put_run(&mut self, lsn: Lsn, run: &Run) {
        let waiting = Waiting { lsn, mask: run.mask(), from: Source::Memory(run.data.clone()) };
        self.slots.entry(run.slot).or_default().push(waiting);
    }

    /// Adds blocks that are to be copied.
    pub(crate) fn put_copy(&mut self, lsn: Lsn, Copy { from, to, mask, .. }: Copy) {
        self.slots.entry(to).or_default().push(Waiting { lsn, mask, from: Source::File(from) });
    }

    /// Data for the slot up to `lsn` is applied now.
    pub(crate) fn applied(&mut self, lsn: Lsn, slot: Slot) {
        let Some(waiting) = self.slots.get_mut(&slot) else { return };
        waiting.retain(|waiting| waiting.lsn > lsn);
        if waiting.is_empty() {
            self.slots.remove(&slot);
        }
    }

    /// Where a block of the slot is. The source of a copy never changes again (E6), so its latest state is the right one.
    pub(crate) fn source(&self, slot: Slot, block: u32) -> Source {
        let mut at = slot;
        while let Some(all) = self.slots.get(&at)
            && let Some(index) = all.iter().rposition(|waiting| waiting.mask >> block & 1 == 1)
        {
            match &all[index].from {
                Source::File(from) => at = *from,
                Source::Memory(data) => {
                    let rest = data.slice((block - all[index].mask.trailing_zeros()) as usize * BLOCK..);
                    let later = all[index + 1..].iter().fold(0, |later, waiting| later | waiting.mask);
                    // Of a copy only this block, because the slot may have other data for the next ones.
                    let blocks = if at == slot { (later >> block).trailing_zeros() as usize } else { 1 };
                    return Source::Memory(rest.slice(..rest.len().min(blocks * BLOCK)));
                }
            }
        }
        Source::File(at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(data: &SlotData, slot: Slot) -> Vec<Result<(u8, usize), u64>> {
        let one = |block| match data.source(slot, block) {
            Source::Memory(data) => Ok((data[0], data.len() / BLOCK)),
            Source::File(slot) => Err(slot.0),
        };
        (0..8).map(one).collect()
    }

    #[test]
    fn the_last_run_counts_until_it_is_applied() {
        let mut data = SlotData::default();
        data.put_run(Lsn(1), &Run { slot: Slot(3), first_block: 2, data: vec![1; 4 * BLOCK].into() });
        data.put_run(Lsn(2), &Run { slot: Slot(3), first_block: 4, data: vec![2; BLOCK].into() });
        let all = [Err(3), Err(3), Ok((1, 2)), Ok((1, 1)), Ok((2, 1)), Ok((1, 1)), Err(3), Err(3)];
        assert_eq!(found(&data, Slot(3)), all);
        data.applied(Lsn(1), Slot(3));
        assert_eq!(found(&data, Slot(3))[2..5], [Err(3), Err(3), Ok((2, 1))]);
        data.applied(Lsn(2), Slot(3));
        assert!(data.slots.is_empty());
    }

    #[test]
    fn a_copy_is_read_through_until_it_is_made() {
        let mut data = SlotData::default();
        data.put_run(Lsn(1), &Run { slot: Slot(3), first_block: 0, data: vec![1; 2 * BLOCK].into() });
        let copy =
            Copy { from: Slot(3), to: Slot(4), mask: u16::MAX, checksums: [0; 16], is_to_new_slot: true };
        data.put_copy(Lsn(2), copy);
        data.put_run(Lsn(2), &Run { slot: Slot(4), first_block: 1, data: vec![2; BLOCK].into() });
        data.put_copy(Lsn(3), Copy { from: Slot(4), to: Slot(5), ..copy });
        data.put_run(Lsn(3), &Run { slot: Slot(5), first_block: 3, data: vec![3; BLOCK].into() });
        assert_eq!(found(&data, Slot(5))[..4], [Ok((1, 1)), Ok((2, 1)), Err(3), Ok((3, 1))]);
        data.applied(Lsn(2), Slot(3));
        data.applied(Lsn(2), Slot(4));
        assert_eq!(found(&data, Slot(5))[..4], [Err(4), Err(4), Err(4), Ok((3, 1))]);
        data.applied(Lsn(3), Slot(5));
        assert!(data.slots.is_empty());
    }
}
