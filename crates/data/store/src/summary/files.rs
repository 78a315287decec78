//! The two files of the summary.
//!
//! A file begins with a frame that has everything, and each checkpoint appends one with what has changed. When those
//! have become too many, the other file begins anew. So a start reads little more than the summary itself, and the last
//! durable checkpoint's frames are never overwritten.

use crate::Lsn;
use crate::format::checkpoint::Checkpoint;
use crate::format::summary::{FIRST_FRAME, FrameHeader, NAMES, Summary, decode_mark, encode_mark};
use crate::format::{BLOCK, Salt};
use crate::write_back::Round;
use quoin_disk::{Dir, File, OpenMode, is_lack_of_resources, is_lack_of_space};
use std::io;
use std::sync::Arc;
use zerocopy::{FromZeros, IntoBytes};

/// The changes may take this much, and half as much as the first frame.
const CHANGES_BYTES_MIN: u64 = 32 << 10;
/// How many checkpoints go without a summary after there was no space for one.
const PAUSE_CHECKPOINTS: u32 = 16;

/// Where the next frame goes.
#[derive(Clone)]
pub(crate) struct SummaryEnd {
    /// Which of the two files.
    index: usize,
    file: Arc<dyn File>,
    offset: u64,
    /// The offset at which the other file begins.
    limit: u64,
}

impl SummaryEnd {
    /// The beginning of a file whose first frame has this size.
    fn first(index: usize, file: Arc<dyn File>, bytes: u64) -> Self {
        let limit = FIRST_FRAME + (bytes + bytes / 2).next_multiple_of(BLOCK as u64) + CHANGES_BYTES_MIN;
        Self { index, file, offset: FIRST_FRAME, limit }
    }

    fn header(&self) -> Option<FrameHeader> {
        header_at(&*self.file, self.offset)
    }
}

fn header_at(file: &dyn File, offset: u64) -> Option<FrameHeader> {
    let mut header = FrameHeader::new_zeroed();
    file.read_at(header.as_mut_bytes(), offset).ok().map(|()| header)
}

pub(crate) struct SummaryFiles {
    dir: Arc<dyn Dir>,
    salt: Salt,
    /// `None` if the last durable checkpoint has no summary.
    end: Option<SummaryEnd>,
    /// How many checkpoints in a row have had none.
    missed: u32,
    /// How many slots were free when the last checkpoint began.
    pub(super) free_slots: u64,
}

impl SummaryFiles {
    pub(crate) fn new(dir: Arc<dyn Dir>, salt: Salt) -> Self {
        Self { dir, salt, end: None, missed: 0, free_slots: 0 }
    }

    /// Reads the summary of this checkpoint. Whatever goes wrong only means that there is none.
    pub(crate) fn load(&mut self, checkpoint: &Checkpoint) -> Option<Summary> {
        let (summary, end) = self.read(checkpoint)?;
        // A start should not wait for a new first frame.
        self.end = Some(SummaryEnd { limit: end.limit.max(end.offset + 1), ..end });
        Some(summary)
    }

    /// Finds the frames of this checkpoint, without changing anything.
    pub(crate) fn read(&self, checkpoint: &Checkpoint) -> Option<(Summary, SummaryEnd)> {
        let beginning = |(index, file): (usize, Arc<dyn File>)| {
            let header = header_at(&*file, FIRST_FRAME)?;
            let age = checkpoint.number.checked_sub(header.number.get())?;
            Some((age, SummaryEnd::first(index, file, header.frame_bytes()?)))
        };
        let mut beginnings: Vec<_> = self.existing().filter_map(beginning).collect();
        beginnings.sort_by_key(|(age, _)| *age);
        beginnings.into_iter().find_map(|(age, end)| self.read_frames(end, age, checkpoint))
    }

    /// Reads the frames of a checkpoint and of the `age` ones before it.
    fn read_frames(
        &self,
        mut end: SummaryEnd,
        age: u64,
        checkpoint: &Checkpoint,
    ) -> Option<(Summary, SummaryEnd)> {
        let length = end.file.len().ok()?;
        let mut summary = Summary::default();
        let mut incarnation = 0;
        for number in checkpoint.number - age..=checkpoint.number {
            let header = end.header().filter(|header| header.number == number)?;
            let bytes = header.frame_bytes().filter(|bytes| end.offset + bytes <= length)?;
            let mut frame = vec![0; bytes as usize];
            end.file.read_at(&mut frame, end.offset).ok()?;
            summary.add_frame(&frame, self.salt)?;
            end.offset += bytes;
            incarnation = header.incarnation.get();
        }
        // A crash may have left a frame without its checkpoint, and an older version may then have used the number.
        (incarnation == checkpoint.incarnation).then_some((summary, end))
    }

    fn existing(&self) -> impl Iterator<Item = (usize, Arc<dyn File>)> {
        (0..NAMES.len())
            .filter_map(|index| Some((index, self.dir.open(NAMES[index], OpenMode::Existing).ok()?)))
    }

    /// The last record that an earlier process is known to have applied. So it was durable (E1).
    pub(crate) fn applied(&self) -> Lsn {
        self.existing().filter_map(|(_, file)| self.mark_in(&*file)).max().unwrap_or(Lsn(0))
    }

    fn mark_in(&self, file: &dyn File) -> Option<Lsn> {
        let mut block = [0; BLOCK];
        file.read_at(&mut block, 0).ok()?;
        decode_mark(&block, self.salt)
    }

    /// Makes the next start read all maps. If that fails, it finds the same reason again.
    pub(crate) fn discard(&mut self) {
        self.end = None;
        for name in NAMES {
            let _ = self.dir.remove(name);
        }
    }

    /// To be written before records up to this one are applied.
    pub(crate) fn mark(&self, lsn: Lsn) -> Option<AppliedMark> {
        self.end.as_ref().map(|end| AppliedMark { file: end.file.clone(), salt: self.salt, lsn })
    }

    /// The frame for the next checkpoint, still without items; `None` if it gets none.
    pub(super) fn next_frame(&self, checkpoint: &Checkpoint) -> Option<SummaryWrite> {
        self.missed.is_multiple_of(PAUSE_CHECKPOINTS).then(|| SummaryWrite {
            dir: self.dir.clone(),
            salt: self.salt,
            number: checkpoint.number,
            incarnation: checkpoint.incarnation,
            place: match &self.end {
                Some(end) if end.offset < end.limit => Place::After(end.clone()),
                end => Place::InsteadOf(end.clone()),
            },
            items: Summary::default(),
        })
    }

    /// Lets the next checkpoint try again, because it is the last one before a start.
    pub(crate) fn end_pause(&mut self) {
        self.missed = 0;
    }

    /// A checkpoint is durable, with a summary that ends here or without one.
    pub(crate) fn checkpointed(&mut self, end: Option<SummaryEnd>) {
        self.missed = if end.is_some() { 0 } else { self.missed + 1 };
        self.end = end;
    }
}

/// Tells the next start which records the maps may have. If the journal's last durable records rot, nothing else would
/// show that the summary lacks their slots.
pub(crate) struct AppliedMark {
    file: Arc<dyn File>,
    salt: Salt,
    lsn: Lsn,
}

impl AppliedMark {
    /// The next frame makes it durable, or meets the same error.
    pub(crate) fn write(&self) {
        let _ = self.file.write_at(&encode_mark(self.lsn, self.salt), 0);
    }
}

enum Place {
    /// At the beginning of the other file.
    InsteadOf(Option<SummaryEnd>),
    After(SummaryEnd),
}

/// The part of a checkpoint's job that writes its frame.
pub(crate) struct SummaryWrite {
    dir: Arc<dyn Dir>,
    salt: Salt,
    number: u64,
    incarnation: u64,
    place: Place,
    pub(super) items: Summary,
}

impl SummaryWrite {
    /// Whether it needs all items, and not only the changed ones.
    pub(super) fn is_first(&self) -> bool {
        matches!(self.place, Place::InsteadOf(_))
    }

    /// Makes the frame durable; `None` if there is no space for it, which must not hold up the checkpoint.
    pub(crate) fn run(self, round: &Round) -> io::Result<Option<SummaryEnd>> {
        let frame = self.items.encode(self.salt, self.number, self.incarnation);
        let end = match self.place {
            Place::After(end) => Ok(end),
            Place::InsteadOf(None) => begin_file(&*self.dir, 0, frame.len() as u64),
            // The former file has the mark.
            Place::InsteadOf(Some(former)) => {
                former.file.sync().and_then(|()| begin_file(&*self.dir, 1 - former.index, frame.len() as u64))
            }
        };
        match end.and_then(|end| round.write_paced(&*end.file, &frame, end.offset).map(|()| end)) {
            Ok(end) => Ok(Some(SummaryEnd { offset: end.offset + frame.len() as u64, ..end })),
            Err(error) if is_lack_of_space(&error) || is_lack_of_resources(&error) => {
                quoin_types::mark!("summary.no_space");
                tracing::warn!(%error, "cannot write the summary of the maps; until that works, a start has to read them all");
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }
}

/// Prepares a file for a first frame of this size. It gets its blocks now, in case others fill the filesystem.
fn begin_file(dir: &dyn Dir, index: usize, bytes: u64) -> io::Result<SummaryEnd> {
    let end = SummaryEnd::first(index, dir.open(NAMES[index], OpenMode::OpenOrCreate)?, bytes);
    let length = end.file.len()?;
    if length == 0 {
        dir.sync()?;
    }
    if length < end.limit {
        end.file.allocate(length, end.limit - length)?;
    } else if length > 2 * end.limit {
        end.file.set_len(end.limit)?;
    }
    Ok(end)
}
