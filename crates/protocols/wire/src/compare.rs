//! The messages that compare the replicas of a segment (rules V1, V2), and their meta.

use crate::fields::{Fields, PutFields};
use crate::frame::FrameError;
use crate::message::Refusal;
use bytes::{BufMut, BytesMut};
use quoin_types::{Epoch, ExtentIndex, ReplicaId, Seq, SnapshotId, Version};
use std::ops::Range;

/// Asks for the digests of some extents. It has its place in the stream of writes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Compare {
    /// Chosen by the sender; returned with the answer.
    pub id: u64,
    /// The replica.
    pub replica: ReplicaId,
    /// The gateway's epoch.
    pub epoch: Epoch,
    /// The replica must be exactly here.
    pub at: Seq,
    /// The snapshot to look at; `None`: the present state.
    pub view: Option<SnapshotId>,
    /// The first extent.
    pub first: ExtentIndex,
    /// The number of extents, at most [`Question::extents_max`].
    pub count: u32,
    /// What to tell about them.
    pub question: Question,
    /// Whether the comparison is over, and has found all replicas equal (rule V3). Nobody waits for the answer then.
    pub confirms: bool,
}

impl Compare {
    /// The extents that it asks about.
    pub fn extents(&self) -> Range<u32> {
        self.first.0..self.first.0.saturating_add(self.count)
    }
}

/// What a [`Compare`] asks for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Question {
    /// One digest of all extents.
    Summary,
    /// The same, and every block is checked against its checksum.
    SummaryAndData,
    /// A digest of each extent.
    Extents,
}

impl Question {
    /// The most extents in one request. The storage node's thread looks at each, and reads 4 MiB of data at most.
    pub const fn extents_max(self) -> u32 {
        match self {
            Self::SummaryAndData => 64,
            Self::Summary | Self::Extents => 1024,
        }
    }
}

/// Answer to [`Compare`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CompareReply {
    /// The id from the request.
    pub id: u64,
    /// The replica.
    pub replica: ReplicaId,
    /// What it has found, or why it refuses.
    pub result: Result<Compared, Refusal>,
}

/// What a replica has found in some extents.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Compared {
    /// One for each extent, or one for all of them.
    pub digests: Vec<Digest>,
    /// The extents between the requested ones and this one have no entries of their own in this view.
    pub next: ExtentIndex,
    /// How many extents were found damaged while their data was checked.
    pub damaged: u32,
    /// Whether the replica has copied nothing from another one since they were last found equal (rule V3).
    pub is_independent: bool,
}

/// The digest of an extent, or of several.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Digest {
    /// The extent's version; `None` if it has damage and cannot be compared. Zero in a summary.
    pub version: Option<Version>,
    /// See [`quoin_types::extent::ExtentInfo::digest`].
    pub content: u64,
}

/// Tells a replica that its content of an extent is wrong. It records the extent as lost, and has it repaired.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Distrust {
    /// The replica.
    pub replica: ReplicaId,
    /// The gateway's epoch.
    pub epoch: Epoch,
    /// The snapshot; `None`: the present state.
    pub view: Option<SnapshotId>,
    /// The extent.
    pub extent: ExtentIndex,
    /// What the replica has said about it. If it has changed since, the order does not apply.
    pub digest: Digest,
}

impl Compare {
    pub(crate) fn put(&self, out: &mut BytesMut) {
        out.numbers([self.id, self.replica.0, self.epoch.0, self.at.0]);
        out.view(self.view);
        out.put_u32_le(self.first.0);
        out.put_u32_le(self.count);
        out.put_u8(match self.question {
            Question::Summary => 0,
            Question::SummaryAndData => 1,
            Question::Extents => 2,
        });
        if self.confirms {
            out.flag(true);
        }
    }

    pub(crate) fn get(f: &mut Fields) -> Result<Self, FrameError> {
        let compare = Self {
            id: f.u64()?,
            replica: f.replica()?,
            epoch: f.epoch()?,
            at: f.seq()?,
            view: f.view()?,
            first: ExtentIndex(f.u32()?),
            count: f.u32()?,
            question: match f.u8()? {
                0 => Question::Summary,
                1 => Question::SummaryAndData,
                2 => Question::Extents,
                _ => return Err(FrameError::Value("question")),
            },
            confirms: !f.is_empty() && f.flag()?,
        };
        let is_within = (1..=compare.question.extents_max()).contains(&compare.count);
        is_within.then_some(compare).ok_or(FrameError::Value("number of extents"))
    }
}

impl CompareReply {
    pub(crate) fn put(&self, out: &mut BytesMut) {
        out.numbers([self.id, self.replica.0]);
        out.result(&self.result, |out, compared| {
            out.list(&compared.digests, |out, digest| digest.put(out));
            out.put_u32_le(compared.next.0);
            out.put_u32_le(compared.damaged);
            if compared.is_independent {
                out.flag(true);
            }
        });
    }

    pub(crate) fn get(f: &mut Fields) -> Result<Self, FrameError> {
        let compared = |f: &mut Fields| {
            Ok(Compared {
                digests: f.list(16, Digest::get)?,
                next: ExtentIndex(f.u32()?),
                damaged: f.u32()?,
                is_independent: !f.is_empty() && f.flag()?,
            })
        };
        Ok(Self { id: f.u64()?, replica: f.replica()?, result: f.result(compared)? })
    }
}

impl Digest {
    fn put(&self, out: &mut BytesMut) {
        out.known_version(self.version);
        out.put_u64_le(self.content);
    }

    fn get(f: &mut Fields) -> Result<Self, FrameError> {
        Ok(Self { version: f.known_version()?, content: f.u64()? })
    }
}

impl Distrust {
    pub(crate) fn put(&self, out: &mut BytesMut) {
        out.numbers([self.replica.0, self.epoch.0]);
        out.view(self.view);
        out.put_u32_le(self.extent.0);
        self.digest.put(out);
    }

    pub(crate) fn get(f: &mut Fields) -> Result<Self, FrameError> {
        Ok(Self {
            replica: f.replica()?,
            epoch: f.epoch()?,
            view: f.view()?,
            extent: ExtentIndex(f.u32()?),
            digest: Digest::get(f)?,
        })
    }
}
