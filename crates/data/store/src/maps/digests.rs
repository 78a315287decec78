//! What was last written to each block of a file of map entries (E11).
//!
//! A digest comes only from a write, never from a read: the page cache may show what the device will never get, and a wrong
//! digest would destroy good entries. A block without one is not checked.

use crate::format::BLOCK;
use crate::format::digest::Digest;
use crate::format::summary::{DigestGroup, GROUP_BLOCKS};
use crate::maps::map_file::HEADER_BYTES;
use quoin_types::collections::HashMap;
use quoin_types::{BLOCK_BYTES, ReplicaId};
use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU64;
use std::ops::Range;

type Group = [Option<Digest>; GROUP_BLOCKS];

/// The digests of one file. Blocks are named by any offset in them.
#[derive(Default)]
pub(crate) struct Digests {
    /// They are boxed because a node of the tree has room for eleven, and many maps need one.
    groups: BTreeMap<u32, Box<Group>>,
    /// The groups that the summary lacks.
    changed: BTreeSet<u32>,
}

/// A block's group, and its index there; `None` for the file's header.
fn place(offset: u64) -> Option<(u32, usize)> {
    let block = offset.checked_sub(HEADER_BYTES)? / BLOCK_BYTES;
    Some(((block / GROUP_BLOCKS as u64) as u32, (block % GROUP_BLOCKS as u64) as usize))
}

impl Digests {
    pub(crate) fn get(&self, offset: u64) -> Option<Digest> {
        let (group, index) = place(offset)?;
        self.groups.get(&group)?[index]
    }

    /// These blocks were written from this offset on.
    pub(super) fn written(&mut self, offset: u64, blocks: &[[u8; BLOCK]]) {
        for (offset, block) in (offset..).step_by(BLOCK).zip(blocks) {
            if let Some((group, index)) = place(offset) {
                self.set(group, index, Digest::of(block, offset));
            }
        }
    }

    fn set(&mut self, group: u32, index: usize, digest: Digest) {
        self.groups.entry(group).or_default()[index] = Some(digest);
        self.changed.insert(group);
    }

    /// Stops checking the blocks that have any of these bytes.
    pub(crate) fn forget(&mut self, bytes: Range<u64>) {
        let blocks = (bytes.start / BLOCK_BYTES * BLOCK_BYTES..bytes.end).step_by(BLOCK);
        for (group, index) in blocks.filter_map(place) {
            let Some(digests) = self.groups.get_mut(&group) else { continue };
            if digests[index].take().is_some() {
                self.changed.insert(group);
            }
            if digests.iter().all(Option::is_none) {
                self.groups.remove(&group);
            }
        }
    }

    /// Takes the summary's digests for the blocks that replay has not written.
    pub(crate) fn restore(&mut self, saved: Self) {
        for (group, digests) in std::mem::replace(self, saved).groups {
            for (index, digest) in digests.into_iter().enumerate() {
                if let Some(digest) = digest {
                    self.set(group, index, digest);
                }
            }
        }
    }

    /// Adds the groups that have changed since the last call, or `all`. They are those of a replica's live map, or else
    /// of the pool.
    pub(crate) fn take_changed(&mut self, of: Option<ReplicaId>, all: bool, items: &mut Vec<DigestGroup>) {
        let changed = std::mem::take(&mut self.changed);
        let item = |group: &u32| {
            let digests = self.groups.get(group).map_or_else(Group::default, |digests| **digests);
            DigestGroup {
                replica: of.map_or(0, |id| id.0).into(),
                is_of_pool: u32::from(of.is_none()).into(),
                group: (*group).into(),
                digests: digests.map(|digest| digest.map_or(0, |digest| digest.0.get()).into()),
            }
        };
        match all {
            true => items.extend(self.groups.keys().map(item)),
            false => items.extend(changed.iter().map(item)),
        }
    }

    /// Treats these blocks as the engine would when it reads them, but only in memory.
    pub(super) fn enforce(&self, offset: u64, blocks: &mut [u8]) {
        for (offset, block) in (offset..).step_by(BLOCK).zip(blocks.as_chunks_mut().0) {
            if let Some(digest) = self.get(offset) {
                digest.enforce(block, offset);
            }
        }
    }
}

/// The digests in a summary.
#[derive(Default)]
pub(crate) struct SavedDigests {
    pub(crate) pool: Digests,
    pub(crate) live: HashMap<ReplicaId, Digests>,
}

impl SavedDigests {
    pub(crate) fn new(items: Vec<DigestGroup>) -> Self {
        let mut saved = Self::default();
        for DigestGroup { replica, is_of_pool, group, digests } in items {
            let of_file = match is_of_pool.get() {
                0 => saved.live.entry(ReplicaId(replica.get())).or_default(),
                _ => &mut saved.pool,
            };
            let digests = digests.map(|digest| NonZeroU64::new(digest.get()).map(Digest));
            of_file.groups.insert(group.get(), Box::new(digests));
        }
        saved
    }
}
