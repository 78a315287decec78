//! The filesystem under a disk: which blocks the disk's files have, and how many other users have.

use quoin_types::BLOCK_BYTES;
use quoin_types::collections::HashMap;
use std::io;

/// Counts of blocks, and a bitmap of the blocks of each file.
#[derive(Debug)]
pub(crate) struct Filesystem {
    /// `None` if unlimited.
    blocks: Option<u64>,
    used: u64,
    others: u64,
    is_filling: bool,
    files: HashMap<String, Vec<u64>>,
}

impl Filesystem {
    pub(crate) fn new(bytes: Option<u64>) -> Self {
        let blocks = bytes.map(|bytes| bytes / BLOCK_BYTES);
        Self { blocks, used: 0, others: 0, is_filling: false, files: HashMap::default() }
    }

    /// Frees the blocks of all the disk's files.
    pub(crate) fn wipe(&mut self) {
        self.files.clear();
        self.used = 0;
    }

    /// Frees the blocks of all files but these.
    pub(crate) fn keep_only(&mut self, names: &[String]) {
        self.files.retain(|name, _| names.contains(name));
        self.used = self.files.values().flatten().map(|word| u64::from(word.count_ones())).sum();
    }

    /// Other users take all free blocks, or free all that they took.
    pub(crate) fn set_filling(&mut self, is_filling: bool) {
        self.is_filling = is_filling;
        self.others = if is_filling { self.free() } else { 0 };
    }

    /// From now on, the filesystem is large enough for everything.
    pub(crate) fn grow(&mut self) {
        self.blocks = None;
    }

    pub(crate) fn free(&self) -> u64 {
        self.blocks.map_or(u64::MAX, |blocks| blocks - self.used - self.others)
    }

    /// Allocates all blocks that a range of a file lacks, or none if there are too few.
    pub(crate) fn take(&mut self, name: &str, offset: u64, length: u64) -> io::Result<()> {
        if self.blocks.is_none() || length == 0 {
            return Ok(());
        }
        let range = offset / BLOCK_BYTES..(offset + length).div_ceil(BLOCK_BYTES);
        let free = self.free();
        let bits = self.files.entry(name.into()).or_default();
        bits.resize(bits.len().max(range.end.div_ceil(64) as usize), 0);
        let is_missing = |block: &u64| bits[(block / 64) as usize] >> (block % 64) & 1 == 0;
        let missing: Vec<u64> = range.filter(is_missing).collect();
        if missing.len() as u64 > free {
            return Err(io::ErrorKind::StorageFull.into());
        }
        missing.iter().for_each(|block| bits[(block / 64) as usize] |= 1 << (block % 64));
        self.used += missing.len() as u64;
        Ok(())
    }

    /// Whether other users take all free blocks.
    pub(crate) fn is_filling(&self) -> bool {
        self.is_filling
    }

    /// Frees the blocks of a range of a file. With `is_taken`, other users take them at once.
    pub(crate) fn give(&mut self, name: &str, offset: u64, length: u64, is_taken: bool) {
        let Some(bits) = self.files.get_mut(name) else { return };
        let end = offset.saturating_add(length) / BLOCK_BYTES;
        let range = offset.div_ceil(BLOCK_BYTES)..end.min(bits.len() as u64 * 64);
        let mut given = 0;
        for block in range {
            let word = &mut bits[(block / 64) as usize];
            given += *word >> (block % 64) & 1;
            *word &= !(1 << (block % 64));
        }
        self.used -= given;
        if is_taken {
            self.others += given;
        }
    }
}
