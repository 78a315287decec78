//! Which slots of the data file are free. A slot holds one extent.
//!
//! A start finds the used ones in the summary, or else in the maps.

use crate::bitmap::Bitmap;
use crate::format::summary::GROUP_WORDS;
use quoin_types::EXTENT_BYTES;
use quoin_types::invariant::ensure;

/// The place of one extent in the data file, counted in extents.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) struct Slot(pub(crate) u64);

impl Slot {
    /// The slot's first byte in the data file.
    pub(crate) const fn byte_offset(self) -> u64 {
        self.0 * EXTENT_BYTES
    }
}

/// Neighbouring slots.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct SlotRun {
    pub(crate) first: Slot,
    pub(crate) count: u64,
}

impl SlotRun {
    pub(crate) const fn byte_offset(self) -> u64 {
        self.first.byte_offset()
    }

    pub(crate) const fn bytes(self) -> u64 {
        self.count * EXTENT_BYTES
    }

    pub(crate) fn slots(self) -> impl Iterator<Item = Slot> {
        (self.first.0..self.first.0 + self.count).map(Slot)
    }
}

/// The most slots that give their blocks back in one go: 32 MiB. A filesystem may need a large part of a second for
/// that, and new data is applied only afterwards.
const SURPLUS_AT_ONCE: u64 = 512;

const GROUP_SLOTS: u64 = GROUP_WORDS as u64 * 64;

/// Two bits per slot: whether it is used, and whether the file has blocks for it.
pub(crate) struct Slots {
    used: Vec<u64>,
    backed: Vec<u64>,
    /// The groups of `used` whose present state the summary lacks.
    changed: Bitmap,
    count: u64,
    free: u64,
    /// How many of the free ones have blocks.
    ready: u64,
    /// No word before this one has a free slot.
    free_hint: usize,
    /// No word before `ready_hint`, nor from `ready_end` on, has a free slot with blocks.
    ready_hint: usize,
    ready_end: usize,
}

impl Slots {
    /// All free, none known to have blocks.
    pub(crate) fn new(count: u64) -> Self {
        let words = count.div_ceil(64) as usize;
        Self {
            used: vec![0; words],
            backed: vec![0; words],
            changed: Bitmap::default(),
            count,
            free: count,
            ready: 0,
            free_hint: 0,
            ready_hint: 0,
            ready_end: 0,
        }
    }

    pub(crate) fn count(&self) -> u64 {
        self.count
    }

    pub(crate) fn free(&self) -> u64 {
        self.free
    }

    /// Takes a group from the summary, before anything else.
    pub(crate) fn restore(&mut self, group: u32, words: [u64; GROUP_WORDS]) {
        for (index, word) in (group as usize * GROUP_WORDS..self.used.len()).zip(words) {
            // The disk may have shrunk since.
            let word = word & u64::MAX >> 64_u64.saturating_sub(self.count - index as u64 * 64);
            self.free = self.free + u64::from(self.used[index].count_ones()) - u64::from(word.count_ones());
            self.used[index] = word;
            self.backed[index] = word;
        }
    }

    /// For the summary: the groups that have changed since the last call, or `all` that have a used slot.
    pub(crate) fn take_changed(&mut self, all: bool) -> Vec<(u32, [u64; GROUP_WORDS])> {
        let changed = std::mem::take(&mut self.changed);
        let group = |group: u64| {
            let word = |index| self.used.get(group as usize * GROUP_WORDS + index).copied().unwrap_or(0);
            (group as u32, std::array::from_fn(word))
        };
        match all {
            true => (0..self.count.div_ceil(GROUP_SLOTS))
                .map(group)
                .filter(|(_, words)| *words != [0; GROUP_WORDS])
                .collect(),
            false => changed.iter().map(group).collect(),
        }
    }

    /// The used slots.
    pub(crate) fn used(&self) -> Bitmap {
        Bitmap::from_words(self.used[..self.used_end().div_ceil(64) as usize].to_vec())
    }

    /// The number that follows the last used slot.
    pub(crate) fn used_end(&self) -> u64 {
        let last = self.used.iter().rposition(|word| *word != 0);
        last.map_or(0, |word| (word as u64 + 1) * 64 - u64::from(self.used[word].leading_zeros()))
    }

    /// Changes the number of slots. No slot beyond the new end may be used.
    pub(crate) fn resize(&mut self, count: u64) {
        debug_assert!(count >= self.used_end(), "a used slot would go");
        for slot in count..self.count {
            self.ready -= u64::from(bit(&self.backed, slot));
            set(&mut self.backed, slot, false);
        }
        self.used.resize(count.div_ceil(64) as usize, 0);
        self.backed.resize(count.div_ceil(64) as usize, 0);
        self.free = self.free + count - self.count;
        self.count = count;
        (self.free_hint, self.ready_hint) = (0, 0);
    }

    /// Free slots that have blocks.
    pub(crate) fn ready(&self) -> u64 {
        self.ready
    }

    /// Takes the lowest free slot that has blocks; if none has, the lowest free slot.
    pub(crate) fn take(&mut self) -> Option<Slot> {
        let slot = self.take_ready().or_else(|| self.first_free())?;
        self.set_used(slot);
        Some(slot)
    }

    /// The lowest free slot that has blocks. It is not marked as used yet.
    fn take_ready(&mut self) -> Option<Slot> {
        if self.ready == 0 {
            return None;
        }
        while let (Some(used), Some(backed)) =
            (self.used.get(self.ready_hint), self.backed.get(self.ready_hint))
        {
            let ready = !used & backed;
            if ready != 0 {
                return Some(Slot(self.ready_hint as u64 * 64 + u64::from(ready.trailing_zeros())));
            }
            self.ready_hint += 1;
        }
        None
    }

    fn first_free(&mut self) -> Option<Slot> {
        while let Some(word) = self.used.get(self.free_hint) {
            let slot = self.free_hint as u64 * 64 + u64::from(word.trailing_ones());
            if *word != u64::MAX {
                return (slot < self.count).then_some(Slot(slot));
            }
            self.free_hint += 1;
        }
        None
    }

    fn set_used(&mut self, slot: Slot) {
        set(&mut self.used, slot.0, true);
        self.changed.insert(slot.0 / GROUP_SLOTS);
        self.free -= 1;
        self.ready -= u64::from(bit(&self.backed, slot.0));
    }

    /// Marks a slot found in a map; it has blocks. `false` if there is no such slot, or it is used already.
    pub(crate) fn mark_used(&mut self, slot: Slot) -> bool {
        if slot.0 >= self.count || bit(&self.used, slot.0) {
            return false;
        }
        self.set_used(slot);
        set(&mut self.backed, slot.0, true);
        true
    }

    /// Frees a slot. The caller has ensured E2.
    pub(crate) fn release(&mut self, slot: Slot) {
        if let Err(broken) =
            ensure(slot.0 < self.count && bit(&self.used, slot.0), "E2: a slot is freed only once")
        {
            return tracing::error!(slot = slot.0, "{broken}");
        }
        set(&mut self.used, slot.0, false);
        self.changed.insert(slot.0 / GROUP_SLOTS);
        self.free += 1;
        let word = (slot.0 / 64) as usize;
        self.free_hint = self.free_hint.min(word);
        if bit(&self.backed, slot.0) {
            self.ready += 1;
            self.extend_ready_range(word);
        }
    }

    fn extend_ready_range(&mut self, word: usize) {
        self.ready_hint = self.ready_hint.min(word);
        self.ready_end = self.ready_end.max(word + 1);
    }

    pub(crate) fn is_used(&self, slot: Slot) -> bool {
        bit(&self.used, slot.0)
    }

    pub(crate) fn is_backed(&self, slot: Slot) -> bool {
        bit(&self.backed, slot.0)
    }

    /// The first run of free slots without blocks, at most `max` of them.
    pub(crate) fn unbacked_run(&mut self, max: u64) -> Option<SlotRun> {
        if self.free == self.ready {
            return None;
        }
        self.first_free()?;
        let is_unbacked = |slot: u64| !bit(&self.used, slot) && !bit(&self.backed, slot);
        let first_word = (self.free_hint..self.used.len())
            .find(|word| self.used[*word] | self.backed[*word] != u64::MAX)?;
        let first = (first_word as u64 * 64..self.count).find(|slot| is_unbacked(*slot))?;
        let end = self.count.min(first + max);
        let stop = (first + 1..end).find(|slot| !is_unbacked(*slot)).unwrap_or(end);
        Some(SlotRun { first: Slot(first), count: stop - first })
    }

    /// The free slots without blocks from this one on, at most `max` of them.
    pub(crate) fn unbacked_runs(&self, from: Slot, max: usize) -> Vec<SlotRun> {
        let words = self.used.iter().zip(&self.backed).map(|(used, backed)| used | backed);
        let words = words.enumerate().skip((from.0 / 64) as usize).filter(|(_, word)| *word != u64::MAX);
        let slots = words.flat_map(|(index, word)| {
            (0..64).filter(move |bit| word >> bit & 1 == 0).map(move |bit| index as u64 * 64 + bit)
        });
        let mut runs: Vec<SlotRun> = Vec::new();
        for slot in slots.filter(|slot| (from.0..self.count).contains(slot)).take(max) {
            match runs.last_mut() {
                Some(run) if run.first.0 + run.count == slot => run.count += 1,
                _ => runs.push(SlotRun { first: Slot(slot), count: 1 }),
            }
        }
        runs
    }

    /// Takes some of those, so that blocks from before this start can be given back.
    pub(crate) fn take_unbacked(&mut self, from: Slot) -> Vec<SlotRun> {
        let runs = self.unbacked_runs(from, SURPLUS_AT_ONCE.min(self.free.div_ceil(8)) as usize);
        runs.iter().flat_map(|run| run.slots()).for_each(|slot| self.set_used(slot));
        runs
    }

    /// The slot, and the free slots directly after it that have no blocks either, at most `max` in all.
    pub(crate) fn unbacked_run_at(&self, slot: Slot, max: u64) -> SlotRun {
        let end = self.count.min(slot.0 + max);
        let stop = (slot.0 + 1..end).find(|s| bit(&self.used, *s) || bit(&self.backed, *s));
        SlotRun { first: slot, count: stop.unwrap_or(end) - slot.0 }
    }

    /// Takes the highest free slots with blocks, at most `max` and not too many at once, so that their blocks can be
    /// given back.
    pub(crate) fn take_surplus(&mut self, max: u64) -> Vec<SlotRun> {
        let mut runs: Vec<SlotRun> = Vec::new();
        let mut left = max.min(self.ready).min(SURPLUS_AT_ONCE);
        for word in (0..self.ready_end.min(self.used.len())).rev() {
            self.ready_end = word + 1;
            while left > 0 {
                let ready = !self.used[word] & self.backed[word];
                if ready == 0 {
                    break;
                }
                let slot = Slot(word as u64 * 64 + 63 - u64::from(ready.leading_zeros()));
                self.set_used(slot);
                left -= 1;
                match runs.last_mut() {
                    Some(run) if run.first.0 == slot.0 + 1 => {
                        *run = SlotRun { first: slot, count: run.count + 1 }
                    }
                    _ => runs.push(SlotRun { first: slot, count: 1 }),
                }
            }
            if left == 0 {
                break;
            }
        }
        runs
    }

    /// Notes whether slots have blocks.
    pub(crate) fn set_backed(&mut self, run: SlotRun, backed: bool) {
        for slot in run.slots() {
            if bit(&self.backed, slot.0) == backed {
                continue;
            }
            set(&mut self.backed, slot.0, backed);
            if !bit(&self.used, slot.0) {
                self.ready = if backed { self.ready + 1 } else { self.ready - 1 };
                self.extend_ready_range((slot.0 / 64) as usize);
            }
        }
    }
}

fn bit(words: &[u64], index: u64) -> bool {
    words[(index / 64) as usize] >> (index % 64) & 1 == 1
}

fn set(words: &mut [u64], index: u64, value: bool) {
    let word = &mut words[(index / 64) as usize];
    *word = if value { *word | 1 << (index % 64) } else { *word & !(1 << (index % 64)) };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_slot_is_taken_once_and_the_lowest_first() {
        for count in [1, 63, 64, 65, 200] {
            let mut slots = Slots::new(count);
            for expected in 0..count {
                assert_eq!(slots.take(), Some(Slot(expected)));
            }
            assert_eq!((slots.take(), slots.free()), (None, 0));
            slots.release(Slot(count / 2));
            slots.release(Slot(count / 2));
            assert_eq!((slots.free(), quoin_types::mark::take()[quoin_types::invariant::BROKEN]), (1, 1));
            assert_eq!((slots.take(), slots.take()), (Some(Slot(count / 2)), None));
            assert!(!slots.mark_used(Slot(count)) && !slots.mark_used(Slot(0)));
        }
    }

    #[test]
    fn the_number_of_slots_can_change() {
        for (former, count) in [(100, 300), (100, 101), (100, 71), (300, 71), (300, 128)] {
            let mut slots = Slots::new(former);
            assert_eq!(slots.used_end(), 0);
            assert!(slots.mark_used(Slot(70)) && slots.mark_used(Slot(3)));
            slots.set_backed(SlotRun { first: Slot(60), count: 40 }, true);
            assert_eq!(slots.used_end(), 71);
            slots.resize(count);
            let backed = count.min(100) - 60 - 1;
            assert_eq!((slots.count(), slots.free(), slots.ready()), (count, count - 2, backed));
            let all: Vec<Slot> = std::iter::from_fn(|| slots.take()).collect();
            assert_eq!(all.len() as u64, count - 2);
            assert!(all.iter().all(|slot| slot.0 < count));
        }
    }

    #[test]
    fn slots_with_blocks_are_taken_first_and_counted() {
        let mut slots = Slots::new(100);
        assert!(slots.mark_used(Slot(10)));
        assert_eq!(slots.unbacked_run(64), Some(SlotRun { first: Slot(0), count: 10 }));
        slots.set_backed(SlotRun { first: Slot(5), count: 5 }, true);
        assert_eq!((slots.ready(), slots.free()), (5, 99));
        assert_eq!(slots.take(), Some(Slot(5)));
        assert_eq!(slots.unbacked_run(64), Some(SlotRun { first: Slot(0), count: 5 }));
        slots.set_backed(SlotRun { first: Slot(0), count: 5 }, true);
        assert_eq!(slots.unbacked_run(64), Some(SlotRun { first: Slot(11), count: 64 }));
        assert_eq!(slots.unbacked_run_at(Slot(90), 64), SlotRun { first: Slot(90), count: 10 });
        assert_eq!(slots.unbacked_runs(Slot(0), usize::MAX), [SlotRun { first: Slot(11), count: 89 }]);
        assert_eq!(slots.ready(), 9);
        let surplus = slots.take_surplus(6);
        assert_eq!(surplus, [SlotRun { first: Slot(6), count: 4 }, SlotRun { first: Slot(3), count: 2 }]);
        assert_eq!((slots.ready(), slots.free()), (3, 92));
        for run in surplus {
            slots.set_backed(run, false);
            run.slots().for_each(|slot| slots.release(slot));
        }
        assert_eq!((slots.ready(), slots.free(), slots.take()), (3, 98, Some(Slot(0))));
    }
}
