//! Reads a volume by its plan, from its first byte to its last.

use super::Disks;
use super::plan::{Choice, Level, Plan};
use quoin_cipher::Cipher;
use quoin_store::{StoppedDisk, StoredExtent, StoredMap, View};
use quoin_types::block::{mask_of, runs_of};
use quoin_types::{BLOCK_BYTES, EXTENT_BYTES, ExtentIndex, ReplicaId};
use std::ops::Range;

const BLOCK: usize = BLOCK_BYTES as usize;
/// The most data that one step returns.
const STEP_BYTES: u64 = 1 << 20;
/// A step that finds nothing ends after this much, so that progress can be shown.
const SKIP_BYTES_MAX: u64 = 1 << 30;
/// How many extents ahead the device is kept busy. Their slots may be anywhere, so the kernel cannot guess them.
const AHEAD_EXTENTS: u32 = 64;
const DAMAGED: &str = "this is damaged on these disks";

/// Bytes that the disks cannot supply.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Lost {
    /// Where they are in the volume.
    pub range: Range<u64>,
    /// The reason, for people.
    pub why: String,
}

/// The part of a copy's map that was used last.
#[derive(Default)]
struct Cursor {
    replica: Option<ReplicaId>,
    map: StoredMap,
    /// The extents before this one have been prefetched.
    ahead: u32,
}

impl Cursor {
    /// `None` if the extent was never written.
    fn find(
        &mut self,
        disk: &StoppedDisk,
        choice: &Choice,
        view: View,
        extent: ExtentIndex,
    ) -> Option<StoredExtent> {
        if self.replica != Some(choice.replica) || !self.map.covers.contains(&extent.0) {
            let map =
                disk.map(choice.replica, view, extent).expect("the plan has only copies with this view");
            *self = Self { replica: Some(choice.replica), map, ahead: 0 };
        }
        let found = *self.map.extents.get(&extent)?;
        let from = std::mem::replace(&mut self.ahead, extent.0 + AHEAD_EXTENTS).max(extent.0);
        self.map
            .extents
            .range(ExtentIndex(from)..ExtentIndex(self.ahead))
            .for_each(|(_, next)| disk.prefetch(next));
        Some(found)
    }
}

/// A level while it is read.
struct Open {
    level: Level,
    cipher: Option<Cipher>,
    /// One for each choice of the present segment.
    cursors: Vec<Cursor>,
}

/// What a level makes of the blocks that it was asked for. The others are zeros.
#[derive(Default)]
struct Outcome {
    read: u16,
    inherited: u16,
    lost: u16,
}

impl Open {
    /// Reads blocks of the extent at this offset into `stored`. Each copy supplies what those before it could not.
    fn read(&mut self, disks: &Disks, offset: u64, wanted: u16, stored: &mut [u8]) -> (Outcome, &str) {
        let Level { view, segment_bytes, ref segments, .. } = self.level;
        let mut outcome = Outcome { lost: wanted, ..Outcome::default() };
        let choices = match &segments[(offset / segment_bytes) as usize] {
            Ok(choices) => choices,
            Err(why) => return (outcome, why),
        };
        self.cursors.resize_with(choices.len(), Cursor::default);
        let extent = ExtentIndex((offset % segment_bytes / EXTENT_BYTES) as u32);
        for (choice, cursor) in choices.iter().zip(&mut self.cursors) {
            let (disk, left) = (&disks.disks[choice.disk], outcome.lost);
            if left == 0 {
                break;
            }
            let own = cursor.find(disk, choice, view, extent).filter(|own| own.info().version > choice.mark);
            let Some(own) = own else {
                (outcome.inherited, outcome.lost) = (outcome.inherited | left, 0);
                break;
            };
            outcome.inherited |= left & own.inherited();
            outcome.read |= disk.read(&own, left, stored);
            outcome.lost &= !(outcome.read | own.info().zero_mask);
        }
        (outcome, DAMAGED)
    }
}

/// Reads a volume or a snapshot.
pub struct Reader<'a> {
    disks: &'a Disks,
    levels: Vec<Open>,
    missing_source: Option<(String, u64)>,
    offset: u64,
    /// One extent as a disk has it.
    stored: Vec<u8>,
    plain: Vec<u8>,
    lost: Vec<Lost>,
}

impl<'a> Reader<'a> {
    /// The ciphers are those of the plan's [key](Plan::key) and [source key](Plan::source_key).
    pub fn new(disks: &'a Disks, plan: Plan, cipher: Option<Cipher>, source_cipher: Option<Cipher>) -> Self {
        let ciphers = std::iter::once(cipher).chain(std::iter::repeat(source_cipher));
        let open = |(level, cipher)| Open { level, cipher, cursors: Vec::new() };
        Self {
            disks,
            levels: plan.levels.into_iter().zip(ciphers).map(open).collect(),
            missing_source: plan.missing_source,
            offset: 0,
            stored: vec![0; EXTENT_BYTES as usize],
            plain: Vec::with_capacity(STEP_BYTES as usize),
            lost: Vec::new(),
        }
    }

    /// The next data and its offset; `None` at the end. It may be empty. What is skipped is zeros, or [lost](Self::lost).
    pub fn step(&mut self) -> Option<(u64, &[u8])> {
        let size_bytes = self.levels[0].level.size_bytes;
        let end = Some(size_bytes.min(self.offset + SKIP_BYTES_MAX)).filter(|end| self.offset < *end)?;
        let mut start = self.offset;
        self.plain.clear();
        while self.offset < end && (self.plain.len() as u64) < STEP_BYTES {
            let has_data = self.append_extent();
            self.offset += EXTENT_BYTES;
            match has_data {
                true => {}
                false if self.plain.is_empty() => start = self.offset.min(end),
                false => break,
            }
        }
        self.plain.truncate((size_bytes - start).min(self.plain.len() as u64) as usize);
        Some((start, &self.plain))
    }

    /// What was lost so far, in order.
    pub fn lost(&self) -> &[Lost] {
        &self.lost
    }

    /// Adds the extent at the present offset to `plain`, unless it has no data.
    fn append_extent(&mut self) -> bool {
        let (offset, at) = (self.offset, self.plain.len());
        let before = |size_bytes: u64| {
            mask_of(0..(size_bytes.saturating_sub(offset).min(EXTENT_BYTES) / BLOCK_BYTES) as u32)
        };
        let mut wanted = u16::MAX;
        let mut lost = Vec::new();
        for open in &mut self.levels {
            wanted &= before(open.level.size_bytes);
            if wanted == 0 {
                break;
            }
            let (outcome, why) = open.read(self.disks, offset, wanted, &mut self.stored);
            lost.extend(runs_of(outcome.lost).map(|blocks| (blocks, why.to_owned())));
            for blocks in runs_of(outcome.read) {
                self.plain.resize(at + EXTENT_BYTES as usize, 0);
                let bytes = blocks.start as usize * BLOCK..blocks.end as usize * BLOCK;
                let (stored, plain) = (&self.stored[bytes.clone()], &mut self.plain[at..][bytes.clone()]);
                match &open.cipher {
                    Some(cipher) => cipher.decrypt(offset + bytes.start as u64, stored, plain),
                    None => plain.copy_from_slice(stored),
                }
            }
            wanted = outcome.inherited;
        }
        if let Some((why, size_bytes)) = &self.missing_source {
            lost.extend(runs_of(wanted & before(*size_bytes)).map(|blocks| (blocks, why.clone())));
        }
        lost.sort_by_key(|(blocks, _)| blocks.start);
        for (blocks, why) in lost {
            let range =
                offset + u64::from(blocks.start) * BLOCK_BYTES..offset + u64::from(blocks.end) * BLOCK_BYTES;
            match self.lost.last_mut().filter(|last| last.range.end == range.start && last.why == why) {
                Some(last) => last.range.end = range.end,
                None => self.lost.push(Lost { range, why }),
            }
        }
        self.plain.len() > at
    }
}
