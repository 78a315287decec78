//! Reads a whole extent, for a peer or to find out what is damaged. Damage costs only its own blocks.

use super::{Progress, ReadPlan};
use crate::Error;
use crate::device::{Device, read_again};
use crate::engine::Engine;
use crate::format::BLOCK;
use crate::maps::view::View;
use bytes::Bytes;
use quoin_types::extent::{ExtentInfo, Loss};
use quoin_types::{BLOCKS_PER_EXTENT, EXTENT_BYTES, ExtentIndex, ReplicaId, Version};
use std::io;
use std::sync::Arc;

/// A planned read of a whole extent, like [`ReadPlan`].
pub struct ExtentPlan {
    plan: ReadPlan,
    device: Arc<Device>,
    /// The blocks of the plan's buffer that are on bad sectors, one bit each.
    unreadable: u16,
}

/// A whole extent, as [`Engine::put_extent`] takes it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ExtentContent {
    /// Its index.
    pub extent: ExtentIndex,
    /// Its version; zero if it was never touched.
    pub version: Version,
    /// Bit set: the block reads as zeros and is not in `data`.
    pub zero_mask: u16,
    /// The checksums of the other blocks. These have 0, or the mark of an inherited block (rule F6).
    pub checksums: [u32; 16],
    /// What is damaged or lost, and not in `data` either.
    pub loss: Loss,
    /// The blocks that are left, in order.
    pub data: Bytes,
}

/// The result of reading an extent.
#[must_use]
pub enum ExtentOutcome {
    /// The whole extent, verified.
    Data(ExtentContent),
    /// The extent has changed during the read. Run this plan instead.
    Retry(ExtentPlan),
    /// Some blocks do not match their checksums, cannot be read, or are recorded as lost.
    Damaged {
        /// The others, verified.
        rest: ExtentContent,
        /// Whether the device has failed to read any.
        has_bad_sector: bool,
    },
}

impl ExtentContent {
    /// An extent with these facts and this data.
    pub fn new(extent: ExtentIndex, info: ExtentInfo, data: Bytes) -> Self {
        let ExtentInfo { version, zero_mask, checksums, loss } = info;
        Self { extent, version, zero_mask, checksums, loss, data }
    }

    /// Everything but the data.
    pub fn info(&self) -> ExtentInfo {
        let Self { version, zero_mask, checksums, loss, .. } = *self;
        ExtentInfo { version, zero_mask, checksums, loss }
    }

    /// The blocks that are not in `data`.
    pub(crate) fn absent(&self) -> u16 {
        self.zero_mask | self.loss.blocks
    }

    /// The same extent, with its lost blocks taken from another copy of it as far as that has them.
    #[must_use]
    pub fn completed_from(&self, other: &Self) -> Self {
        let taken = self.loss.blocks & !other.loss.blocks;
        let mut whole = Self { loss: Loss::of(self.loss.blocks & !taken), ..self.clone() };
        whole.zero_mask |= taken & other.zero_mask;
        let mut data = Vec::new();
        for block in 0..BLOCKS_PER_EXTENT {
            let from = if taken >> block & 1 == 1 { other } else { self };
            whole.checksums[block as usize] = from.checksums[block as usize];
            data.extend_from_slice(from.block(block));
        }
        Self { data: data.into(), ..whole }
    }

    /// The data of a block, which is empty if it has none.
    fn block(&self, block: u32) -> &[u8] {
        let before = (!self.absent() & ((1 << block) - 1)).count_ones() as usize;
        if self.absent() >> block & 1 == 1 { &[] } else { &self.data[before * BLOCK..][..BLOCK] }
    }
}

impl ExtentPlan {
    /// Completes the read if that needs no wait for the device. If it returns `false`, call [`ExtentPlan::run`] on a
    /// thread that may wait.
    pub fn try_cached(&mut self) -> bool {
        self.plan.try_cached().unwrap_or(false)
    }

    /// As [`ReadPlan::run`].
    pub fn run(&mut self) {
        self.plan.run();
        if matches!(self.plan.state, Progress::Failed(_)) && self.device.failure().is_none() {
            self.plan.state = self.read_one_by_one().map_or_else(Progress::Failed, |()| Progress::Fetched);
            self.plan.check();
        }
    }

    /// Fails if the whole device does (E9).
    fn read_one_by_one(&mut self) -> io::Result<()> {
        let ReadPlan { file, fetches, content, .. } = &mut self.plan;
        let buffer = content.buffer();
        for fetch in fetches {
            for (offset, start) in
                (fetch.file_offset..).step_by(BLOCK).zip(fetch.target.clone().step_by(BLOCK))
            {
                let block = &mut buffer[start..start + BLOCK];
                if file.read_at(block, offset).is_err()
                    && !read_again(&*self.device.dir, file.file(), block, offset)?
                {
                    self.unreadable |= 1 << (start / BLOCK);
                }
            }
        }
        Ok(())
    }

    /// What was read, without the blocks that are wrong.
    fn into_content(self) -> ExtentContent {
        let (part, data) = (&self.plan.parts[0], self.plan.content.freeze());
        let mut content = ExtentContent::new(part.extent, part.entry.info(), data.clone());
        if self.unreadable == 0 && matches!(self.plan.state, Progress::Verified(_)) {
            return content;
        }
        let blocks = (0..BLOCKS_PER_EXTENT).filter(|block| !part.entry.is_zero(*block));
        let mut good = Vec::new();
        for (index, (block, bytes)) in blocks.zip(data.chunks(BLOCK)).enumerate() {
            let is_read = self.unreadable >> index & 1 == 0 && !part.entry.is_lost(block);
            if is_read && crc32fast::hash(bytes) == part.checksum(block) {
                good.extend_from_slice(bytes);
            } else {
                content.loss.blocks |= 1 << block;
            }
        }
        ExtentContent { data: good.into(), ..content }
    }
}

impl Engine {
    /// Plans the read of a whole extent.
    pub fn read_extent(
        &mut self,
        id: ReplicaId,
        view: View,
        extent: ExtentIndex,
    ) -> Result<ExtentPlan, Error> {
        self.check_extent(id, extent)?;
        self.statistics.reads += 1;
        self.plan_extent(id, view, extent)
    }

    pub(crate) fn plan_extent(
        &self,
        id: ReplicaId,
        view: View,
        extent: ExtentIndex,
    ) -> Result<ExtentPlan, Error> {
        let plan = self.plan(id, view, extent.byte_offset(), EXTENT_BYTES, true)?;
        Ok(ExtentPlan { plan, device: self.device.clone(), unreadable: 0 })
    }

    /// Ends the read of an extent.
    pub fn finish_extent(&mut self, mut read: ExtentPlan) -> Result<ExtentOutcome, Error> {
        if read.plan.is_unread() {
            read.run();
        }
        read.plan.check();
        let has_bad_sector = read.unreadable != 0;
        match read.plan.state {
            Progress::Failed(error) => Err(Error::io("reading data")(error)),
            Progress::Verified(_) if !has_bad_sector => Ok(ExtentOutcome::Data(read.into_content())),
            _ => Ok(match self.plan_again_if_changed(&read.plan, 0)? {
                Some(plan) => ExtentOutcome::Retry(ExtentPlan { plan, unreadable: 0, ..read }),
                None => ExtentOutcome::Damaged { rest: read.into_content(), has_bad_sector },
            }),
        }
    }
}
