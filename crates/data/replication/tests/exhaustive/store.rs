//! A node's disk. Blocks have one byte, so that millions of nodes can be cloned and hashed.

use quoin_replication::replica::{Persist, PulledExtent, ReplicaMeta};
use quoin_types::Seq;
use quoin_wire::SnapshotPoint;

/// The number of blocks in use, all in the segment's only extent.
pub(crate) const BLOCKS: usize = 2;

/// The state of the disk after the journal is applied. A block's value is the number of the last write to it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Image {
    pub(crate) blocks: [u8; BLOCKS],
    /// The blocks that cannot be read, one bit each. Their values stay, like checksums.
    pub(crate) lost: u16,
    pub(crate) version: Seq,
    /// With its blocks and their version.
    pub(crate) snapshot: Option<(SnapshotPoint, [u8; BLOCKS], Seq)>,
    pub(crate) meta: ReplicaMeta,
    pub(crate) position: Seq,
}

#[derive(Clone, Debug)]
pub(crate) enum Record {
    Write {
        seq: Seq,
        block: usize,
        value: u8,
    },
    /// A snapshot that a resync has rebuilt is not in the stream.
    Snapshot {
        point: SnapshotPoint,
        is_in_stream: bool,
    },
    DeleteSnapshot,
    Meta(Persist),
    Pulled(PulledExtent),
}

impl Image {
    fn apply(&mut self, record: &Record) {
        match record {
            Record::Write { seq, block, value } => {
                self.blocks[*block] = *value;
                self.lost &= !(1 << block);
                (self.version, self.position) = (*seq, *seq);
            }
            Record::Snapshot { point, is_in_stream } => {
                self.snapshot = Some((*point, self.blocks, self.version));
                self.position = if *is_in_stream { point.seq } else { self.position };
            }
            Record::DeleteSnapshot => self.snapshot = None,
            Record::Meta(persist) => {
                self.meta = persist.meta.clone();
                self.position = persist.position.unwrap_or(self.position);
            }
            Record::Pulled(pulled) => {
                for (block, value) in self.blocks.iter_mut().enumerate() {
                    if pulled.keep_blocks & (1 << block) == 0 {
                        *value = pulled.checksums[block] as u8;
                    }
                }
                self.lost = self.lost & pulled.keep_blocks | pulled.loss.blocks & !pulled.keep_blocks;
                let kept = if pulled.keep_blocks == 0 { Seq::ZERO } else { self.version };
                self.version = kept.max(pulled.version);
            }
        }
    }
}

/// The tail of the journal that is accepted but not durable, and the images at its two ends.
#[derive(Clone, Debug, Default)]
pub(crate) struct Store {
    pub(crate) durable: Image,
    pub(crate) live: Image,
    pub(crate) tail: Vec<Record>,
    /// The image at the beginning of its first epoch.
    pub(crate) first: Option<Image>,
}

impl Store {
    pub(crate) fn append(&mut self, record: Record) {
        self.live.apply(&record);
        self.tail.push(record);
    }

    pub(crate) fn make_durable(&mut self) -> Seq {
        self.tail.clear();
        self.durable = self.live.clone();
        self.durable.position
    }

    /// Loses power: only this many records of the tail are left.
    pub(crate) fn lose_after(&mut self, kept: usize) {
        self.tail.truncate(kept);
        self.tail.iter().for_each(|record| self.durable.apply(record));
        self.live = self.durable.clone();
        self.tail.clear();
    }

    pub(crate) fn rot(&mut self) {
        self.live.lost |= 1;
        self.durable.lost |= 1;
    }
}
