//! What is known about the extents of a volume with a source. It is found out by region, and can be found out again at
//! any time, so it is only a cache.

use quoin_types::EXTENT_BYTES;
use quoin_types::collections::{HashMap, HashSet};
use quoin_types::limits::SEGMENT_BYTES_MAX;
use std::collections::VecDeque;
use std::ops::Range;

/// How many extents are asked about together: 256 MiB of a segment.
pub(super) const REGION_EXTENTS: u64 = 4096;
const WORDS: usize = REGION_EXTENTS as usize / 64;
const _: () = assert!(SEGMENT_BYTES_MAX <= u64::BITS as u64 * REGION_EXTENTS * EXTENT_BYTES);

/// A question about an extent.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum Topic {
    /// Has it changed since the mark, and does it inherit no block? This only ever turns from no to yes.
    Own,
    /// Does the source have data there?
    Data,
    /// After a rollback: has it changed since the source, or did it differ from that backup at the mark? Unless it is
    /// the volume's own, the replicas then have something in it that must go.
    Stale,
}

/// The answers to one question, for the extents of one region.
#[derive(Debug)]
struct Region {
    known: [u64; WORDS],
    yes: [u64; WORDS],
    /// F6: for [`Topic::Own`], the blocks of each extent that are its own, even if that is not `known` for all of them.
    /// It is empty until some extent has only a few.
    blocks: Vec<u16>,
    /// Whether a question is in flight. The region then stays, because it must remember which extents are written
    /// meanwhile: the answer may be older than those writes.
    is_asked: bool,
    /// Whether a question has failed. Further ones begin with the extent that is needed, so that one damaged map entry
    /// does not hide all that follow.
    has_failed: bool,
}

impl Region {
    fn get(&self, at: u64) -> Option<bool> {
        let is_set = |bits: &[u64; WORDS]| bits[at as usize / 64] >> (at % 64) & 1 == 1;
        is_set(&self.known).then(|| is_set(&self.yes))
    }

    /// The first place from `at` on that is not known to have this answer.
    fn end_of_run(&self, mut at: u64, yes: bool) -> u64 {
        while at < REGION_EXTENTS {
            let word = at as usize / 64;
            let same = self.known[word] & if yes { self.yes[word] } else { !self.yes[word] };
            match (same >> (at % 64)).trailing_ones() {
                0 => break,
                count => at += u64::from(count),
            }
        }
        at
    }

    /// A yes stays, because a no may be older.
    fn set(&mut self, mut places: Range<u64>, yes: bool) {
        while !places.is_empty() {
            let count = (64 - places.start % 64).min(places.end - places.start);
            let bits = u64::MAX >> (64 - count) << (places.start % 64);
            self.known[places.start as usize / 64] |= bits;
            self.yes[places.start as usize / 64] |= if yes { bits } else { 0 };
            places.start += count;
        }
    }
}

/// The regions that were asked about, each under its first extent. None crosses the border of a segment.
#[derive(Debug)]
pub(super) struct Facts {
    segment_extents: u64,
    regions: HashMap<(Topic, u64), Box<Region>>,
    /// Their keys, the oldest first.
    order: VecDeque<(Topic, u64)>,
    /// How many of them list blocks.
    with_blocks: usize,
    /// For each segment, a bit for each region in which all answers were no. Most of a thin volume is like that. These
    /// are never forgotten, so [`Topic::Own`] has none.
    blank: HashMap<(Topic, u64), u64>,
}

impl Facts {
    pub(super) fn new(segment_extents: u64) -> Self {
        Self {
            segment_extents,
            regions: HashMap::default(),
            order: VecDeque::new(),
            with_blocks: 0,
            blank: HashMap::default(),
        }
    }

    pub(super) fn region_of(&self, extent: u64) -> Range<u64> {
        let within = extent % self.segment_extents;
        let first = extent - within % REGION_EXTENTS;
        first..(first + REGION_EXTENTS).min(extent - within + self.segment_extents)
    }

    pub(super) fn get(&self, topic: Topic, extent: u64) -> Option<bool> {
        let first = self.region_of(extent).start;
        let known = self.regions.get(&(topic, first)).and_then(|region| region.get(extent - first));
        known.or_else(|| self.is_blank(topic, extent).then_some(false))
    }

    /// The segment of an extent, and the bit of its region.
    fn blank_bit(&self, extent: u64) -> (u64, u64) {
        let region = extent % self.segment_extents / REGION_EXTENTS;
        (extent / self.segment_extents, 1_u64.unbounded_shl(region as u32))
    }

    fn is_blank(&self, topic: Topic, extent: u64) -> bool {
        let (segment, bit) = self.blank_bit(extent);
        self.blank.get(&(topic, segment)).is_some_and(|bits| bits & bit != 0)
    }

    /// The first extent from this one on that has not had this answer, or else the end of its region.
    pub(super) fn end_of_run(&self, topic: Topic, extent: u64, yes: bool) -> u64 {
        let Range { start, end } = self.region_of(extent);
        if !yes && self.is_blank(topic, extent) {
            return end;
        }
        self.regions
            .get(&(topic, start))
            .map_or(extent, |region| start + region.end_of_run(extent - start, yes))
    }

    /// The region of an extent, and its first extent.
    fn region(&mut self, topic: Topic, extent: u64) -> (&mut Region, u64) {
        let first = self.region_of(extent).start;
        let region = self.regions.entry((topic, first)).or_insert_with(|| {
            self.order.push_back((topic, first));
            let (known, yes) = ([0; WORDS], [0; WORDS]);
            Box::new(Region { known, yes, blocks: Vec::new(), is_asked: false, has_failed: false })
        });
        (region, first)
    }

    /// The blocks of an extent that are known to be its own, one bit each.
    pub(super) fn own_blocks(&self, extent: u64) -> u16 {
        let first = self.region_of(extent).start;
        match self.regions.get(&(Topic::Own, first)) {
            Some(region) if region.get(extent - first) == Some(true) => u16::MAX,
            Some(region) => region.blocks.get((extent - first) as usize).copied().unwrap_or(0),
            None => 0,
        }
    }

    /// Notes that these blocks of an extent are its own. That says nothing about the others.
    pub(super) fn add_own_blocks(&mut self, extent: u64, blocks: u16) {
        let own = self.own_blocks(extent) | blocks;
        let (region, first) = self.region(Topic::Own, extent);
        let at = extent - first;
        if own == u16::MAX {
            region.set(at..at + 1, true);
        } else if own != 0 {
            let is_first = region.blocks.is_empty();
            region.blocks.resize(REGION_EXTENTS as usize, 0);
            region.blocks[at as usize] = own;
            self.with_blocks += usize::from(is_first);
        }
    }

    /// Notes the same answer for many extents.
    pub(super) fn set_all(&mut self, topic: Topic, mut extents: Range<u64>, yes: bool) {
        while !extents.is_empty() {
            let whole = self.region_of(extents.start);
            let part = extents.start..extents.end.min(whole.end);
            extents.start = part.end;
            if !yes && topic != Topic::Own && part == whole {
                let (segment, bit) = self.blank_bit(part.start);
                *self.blank.entry((topic, segment)).or_default() |= bit;
            } else {
                let (region, first) = self.region(topic, part.start);
                region.set(part.start - first..part.end - first, yes);
            }
        }
    }

    /// Whether a question about the region of this extent has failed.
    pub(super) fn has_failed(&self, topic: Topic, extent: u64) -> bool {
        self.regions.get(&(topic, self.region_of(extent).start)).is_some_and(|region| region.has_failed)
    }

    /// The extents to ask about in order to know this one. `None` if a question about its region is in flight.
    pub(super) fn begin_question(&mut self, topic: Topic, extent: u64) -> Option<Range<u64>> {
        let end = self.region_of(extent).end;
        let (region, first) = self.region(topic, extent);
        if std::mem::replace(&mut region.is_asked, true) {
            return None;
        }
        let unknown = (first..extent).find(|other| region.get(other - first).is_none());
        Some(unknown.filter(|_| !region.has_failed).unwrap_or(extent)..end)
    }

    pub(super) fn end_question(&mut self, topic: Topic, extent: u64, has_failed: bool) {
        let (region, _) = self.region(topic, extent);
        region.is_asked = false;
        region.has_failed |= has_failed;
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.regions.len() * size_of::<Region>()
            + self.with_blocks * REGION_EXTENTS as usize * size_of::<u16>()
    }

    /// Forgets the oldest regions, until the rest fits. Those with an extent in `needed` stay: a piece that needs two
    /// answers might otherwise never have both.
    pub(super) fn shrink_to(&mut self, bytes: usize, needed: impl Iterator<Item = u64>) {
        let needed: HashSet<u64> = needed.map(|extent| self.region_of(extent).start).collect();
        for _ in 0..self.order.len() {
            let is_too_large = self.memory_bytes() > bytes;
            let Some(key) = self.order.pop_front_if(|_| is_too_large) else { return };
            if needed.contains(&key.1) || self.regions[&key].is_asked {
                self.order.push_back(key);
            } else if self.regions.remove(&key).is_some_and(|region| !region.blocks.is_empty()) {
                self.with_blocks -= 1;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn regions_end_with_their_segments() {
        let facts = Facts::new(5000);
        let regions = [0, 4095, 4096, 4999, 5000, 9096].map(|extent| facts.region_of(extent));
        assert_eq!(regions, [0..4096, 0..4096, 4096..5000, 4096..5000, 5000..9096, 9096..10000]);
    }

    #[test]
    fn runs_are_noted_across_regions_and_blank_ones_take_no_memory() {
        let mut facts = Facts::new(20_000);
        facts.set_all(Topic::Data, 70..16_500, false);
        facts.set_all(Topic::Data, 16_500..16_700, true);
        for extent in 0..40_000 {
            let expected = (70..16_700).contains(&extent).then_some(extent >= 16_500);
            assert_eq!(facts.get(Topic::Data, extent), expected, "{extent}");
        }
        let ends = [69, 70, 5000, 16_384, 16_500].map(|extent| facts.end_of_run(Topic::Data, extent, false));
        assert_eq!(ends, [69, 4096, 8192, 16_500, 16_500]);
        assert_eq!(facts.end_of_run(Topic::Data, 16_500, true), 16_700);
        assert_eq!(facts.memory_bytes(), 2 * size_of::<Region>());
    }

    #[test]
    fn a_write_outlasts_an_older_answer_even_if_memory_is_short() {
        let mut facts = Facts::new(8);
        assert_eq!(facts.begin_question(Topic::Own, 11), Some(8..16));
        assert_eq!(facts.begin_question(Topic::Own, 12), None);
        facts.add_own_blocks(9, u16::MAX);
        facts.shrink_to(0, [].into_iter());
        facts.set_all(Topic::Own, 8..12, false);
        facts.end_question(Topic::Own, 8, false);
        assert_eq!([8, 9, 12].map(|extent| facts.get(Topic::Own, extent)), [Some(false), Some(true), None]);
        assert_eq!(facts.get(Topic::Data, 9), None);
    }

    #[test]
    fn single_blocks_add_up_but_say_nothing_about_the_others() {
        let mut facts = Facts::new(8);
        facts.add_own_blocks(1, 0x00ff);
        assert_eq!((facts.get(Topic::Own, 1), facts.own_blocks(1)), (None, 0x00ff));
        facts.add_own_blocks(1, 0xff00);
        assert_eq!(facts.get(Topic::Own, 1), Some(true));
        facts.shrink_to(0, [].into_iter());
        assert_eq!((facts.own_blocks(1), facts.memory_bytes()), (0, 0));
    }

    #[test]
    fn after_a_failure_questions_begin_with_the_needed_extent() {
        let mut facts = Facts::new(8);
        facts.set_all(Topic::Own, 0..1, false);
        assert_eq!(facts.begin_question(Topic::Own, 5), Some(1..8));
        facts.end_question(Topic::Own, 1, true);
        assert_eq!(facts.begin_question(Topic::Own, 5), Some(5..8));
    }

    #[test]
    fn the_oldest_regions_go_unless_they_are_needed() {
        let mut facts = Facts::new(8);
        [0, 8, 16, 24].into_iter().for_each(|extent| facts.set_all(Topic::Data, extent..extent + 1, true));
        facts.shrink_to(2 * size_of::<Region>(), [3].into_iter());
        let kept = [0, 8, 16, 24].map(|extent| facts.get(Topic::Data, extent).is_some());
        assert_eq!(kept, [true, false, false, true]);
    }
}
