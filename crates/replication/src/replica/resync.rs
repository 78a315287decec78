//! Pulls what a replica lacks from a peer (rules S1, S2, S4, N4, N5).
//!
//! Each stage begins with the list of the peer's snapshots. If the replica lacks some, the stage brings it to the state
//! of the oldest of these, and makes that snapshot. If it lacks none, the last stage brings it to the peer's present
//! state. For this, the peer lists the extents that changed since the point up to which both are equal. The replica
//! adds those that changed on itself, because a divergent tail has to go. It then fetches each extent whole, a few at a
//! time. Blocks that live writes have brought since the join win over pulled ones.

use bytes::Bytes;
use quoin_types::collections::HashMap;
use quoin_types::{
    BLOCK_BYTES, BLOCKS_PER_EXTENT, BlockIndex, EXTENT_BYTES, Epoch, ExtentIndex, Seq, SnapshotId, Version,
};
use quoin_wire::{
    Fetch, FetchReply, FetchedExtent, List, ListReply, ListSnapshots, Message, Refusal, Resync, ResyncMode,
    SnapshotList, SnapshotPoint,
};

/// The most extents in one list.
const LIST_PAGE: u32 = 8192;
/// How many times in a row a peer may answer that it is behind.
const PATIENCE: u32 = 200;
/// How many extents are left out at once for lack of room. Finding out takes time.
const LEFT_OUT_MAX: usize = 1024;

/// An extent from the peer, to be stored except for the blocks that live writes have brought since.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PulledExtent {
    /// The extent.
    pub extent: ExtentIndex,
    /// Its version on the peer.
    pub version: Version,
    /// Blocks to keep, one bit each, because they are newer than the peer's.
    pub keep_blocks: u16,
    /// The checksum of each block.
    pub checksums: [u32; 16],
    /// Blocks that read as zeros, one bit each.
    pub zero_mask: u16,
    /// The data of the other blocks, in order.
    pub data: Bytes,
}

/// Why a pull cannot go on.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PullError {
    /// The peer refuses.
    #[error("the peer refuses: {0:?}")]
    Refused(Refusal),
    /// The peer's data does not match its checksums.
    #[error("extent {0} does not match its checksums")]
    Checksum(ExtentIndex),
    /// The peer's answer does not fit the request.
    #[error("the peer's answer does not fit the request")]
    Unexpected,
    /// The replica must make a snapshot before it can join the live stream (rule N5).
    #[error("a snapshot is missing, and the live stream has already begun")]
    LacksSnapshot,
}

/// What to do after the peer has listed its snapshots. Then call [`Puller::begin_stage`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Stage {
    /// The replica's snapshots that do not belong to the peer's history. Delete them first (rule N4).
    pub delete: Vec<SnapshotId>,
    /// Extents with a version above this are pulled.
    pub since: Version,
}

/// What a pull that ran out of room leaves for the next one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Rest {
    epoch: Epoch,
    /// All extents but these are as they were on the peer at this point, or newer.
    through: Seq,
    without_room: Vec<ExtentIndex>,
}

impl Rest {
    /// The number of extents for which there was no room.
    pub fn extents(&self) -> u64 {
        self.without_room.len() as u64
    }
}

/// What a puller is doing.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Step {
    /// The peer must be asked for its snapshots.
    AskSnapshots,
    /// It was asked for them.
    Snapshots,
    /// It has listed them, and [`Puller::begin_stage`] must be called.
    Begin,
    /// Extents are listed and fetched.
    Extents,
}

/// One resync, from the gateway's order to its end.
#[derive(Clone, Debug)]
pub struct Puller {
    order: Resync,
    step: Step,
    /// The snapshot that this stage makes, or `None` if it brings the peer's present state.
    target: Option<SnapshotPoint>,
    since: Version,
    /// The number of extents in the segment.
    extents: u32,
    /// The extents that are still to be fetched: one bit for each in the segment.
    wanted: Vec<u64>,
    wanted_count: u64,
    /// Where the next list starts, or `None` when everything is listed.
    list_from: Option<ExtentIndex>,
    list_asked: bool,
    fetch_from: u32,
    in_flight: HashMap<ExtentIndex, ()>,
    again: Vec<ExtentIndex>,
    /// Extents that were not stored, for lack of room.
    without_room: Vec<ExtentIndex>,
    /// The peer's position when it last listed its snapshots, and the highest that it has stated (rule S2).
    snapshots_at: Seq,
    highest_stated: Seq,
    /// Blocks that live writes have brought since the join: a bit for each block, or for each extent that was written
    /// whole, because a long trim covers the whole segment.
    live: HashMap<ExtentIndex, u16>,
    live_wholes: Vec<u64>,
    /// Whether the live stream has brought anything.
    is_written: bool,
    pulled: u64,
    total: u64,
    behind_in_a_row: u32,
}

impl Puller {
    /// Begins a resync. `since` comes from [`super::Replica::begin_resync`].
    pub fn new(order: Resync, since: Version, segment_bytes: u64) -> Self {
        let extents = u32::try_from(segment_bytes.div_ceil(EXTENT_BYTES)).unwrap_or(u32::MAX);
        Self {
            order,
            step: Step::AskSnapshots,
            target: None,
            since,
            extents,
            wanted: vec![0; (extents as usize).div_ceil(64)],
            wanted_count: 0,
            list_from: None,
            list_asked: false,
            fetch_from: 0,
            in_flight: HashMap::default(),
            again: Vec::new(),
            without_room: Vec::new(),
            snapshots_at: Seq::ZERO,
            highest_stated: Seq::ZERO,
            live: HashMap::default(),
            live_wholes: vec![0; (extents as usize).div_ceil(64)],
            is_written: false,
            pulled: 0,
            total: 0,
            behind_in_a_row: 0,
        }
    }

    /// Goes on where a pull ended that ran out of room, instead of fetching everything again. Only within an epoch that
    /// has started, because all sources have the same history then.
    pub fn resume(&mut self, rest: &Rest) {
        if self.is_in_started_epoch() && rest.epoch == self.order.epoch {
            self.since = self.since.max(rest.through);
            rest.without_room.iter().for_each(|extent| self.want(*extent));
        }
    }

    fn is_in_started_epoch(&self) -> bool {
        self.last_epoch() == self.order.epoch
    }

    /// The gateway's order.
    pub fn order(&self) -> &Resync {
        &self.order
    }

    /// The bytes pulled so far, and all that are known to be needed.
    pub fn progress_bytes(&self) -> (u64, u64) {
        (self.pulled * EXTENT_BYTES, self.total.max(self.pulled) * EXTENT_BYTES)
    }

    /// The next request to the peer, if fewer than `window` fetches are under way. Listing comes first.
    pub fn next_request(&mut self, window: usize) -> Option<Message> {
        let replica = self.order.source.replica;
        let epoch = self.order.epoch;
        let last_epoch = self.last_epoch();
        let (allow_mixed, after) = (self.order.source_mixed, self.order.join_at.previous());
        match self.step {
            Step::AskSnapshots => {
                self.step = Step::Snapshots;
                let list = ListSnapshots { replica, epoch, last_epoch, allow_mixed, after };
                return Some(Message::ListSnapshots(list));
            }
            Step::Snapshots | Step::Begin => return None,
            Step::Extents => {}
        }
        let view = self.target.map(|target| target.id);
        if let Some(from) = self.list_from {
            if self.list_asked {
                return None;
            }
            self.list_asked = true;
            let list = List {
                replica,
                epoch,
                last_epoch,
                allow_mixed,
                after,
                since: self.since,
                from,
                max: LIST_PAGE,
                view,
            };
            return Some(Message::List(list));
        }
        if self.in_flight.len() >= window {
            return None;
        }
        let extent = self.again.pop().or_else(|| self.next_wanted())?;
        self.in_flight.insert(extent, ());
        Some(Message::Fetch(Fetch { replica, epoch, last_epoch, allow_mixed, after, extent, view }))
    }

    /// Takes the list of the peer's snapshots. `own` are the replica's, which gets only those for which `is_wanted`
    /// holds. Returns `None` if the peer is behind: ask again in a little while.
    ///
    /// # Errors
    /// The pull cannot go on.
    pub fn on_snapshots(
        &mut self,
        reply: SnapshotList,
        own: &[SnapshotPoint],
        is_wanted: impl Fn(SnapshotId) -> bool,
    ) -> Result<Option<Stage>, PullError> {
        if self.step != Step::Snapshots {
            return Err(PullError::Unexpected);
        }
        let (position, theirs) = match reply.result {
            Ok(told) => told,
            Err(refusal) => {
                self.step = Step::AskSnapshots;
                return self.not_yet(refusal).map(|_| None);
            }
        };
        self.stated(position)?;
        if theirs.last().is_some_and(|last| last.seq > position) {
            return Err(PullError::Unexpected);
        }
        self.snapshots_at = position;
        // N4: a snapshot that both have was placed by one process at one seq, where both were equal. Whatever has
        // changed since, on either, has a higher version.
        let shared = own.iter().filter(|snapshot| theirs.contains(snapshot)).map(|snapshot| snapshot.seq);
        self.since = shared.fold(self.since, Seq::max);
        let common = self.order.common.seq;
        let strange = own.iter().filter(|snapshot| snapshot.seq > common && !theirs.contains(snapshot));
        let delete = strange.map(|snapshot| snapshot.id).collect();
        let since = self.since;
        self.target = theirs.into_iter().find(|snapshot| snapshot.seq > since && is_wanted(snapshot.id));
        if let Some(target) = self.target {
            self.check_join(target.seq)?;
        }
        self.step = Step::Begin;
        Ok(Some(Stage { delete, since }))
    }

    /// Extents up to this version are known to be the same as the peer's.
    pub fn since(&self) -> Version {
        self.since
    }

    /// Begins the stage. `own` are the replica's extents with a version above [`Stage::since`], and its damaged ones.
    pub fn begin_stage(&mut self, own: impl IntoIterator<Item = ExtentIndex>) {
        debug_assert_eq!(self.step, Step::Begin);
        self.step = Step::Extents;
        (self.list_from, self.fetch_from) = (Some(ExtentIndex::ZERO), 0);
        own.into_iter().for_each(|extent| self.want(extent));
    }

    /// N5: the snapshot to make now, if the replica has reached its state. Then call [`Puller::made_snapshot`].
    pub fn snapshot_due(&self) -> Option<SnapshotPoint> {
        self.target.filter(|_| self.is_drained())
    }

    /// The snapshot was made. Whatever follows it in the journal is newer.
    pub fn made_snapshot(&mut self) {
        self.since = self.target.take().map_or(self.since, |made| self.since.max(made.seq));
        self.step = Step::AskSnapshots;
    }

    /// Takes the peer's list of extents. Returns `false` if the peer is behind: ask again in a little while.
    ///
    /// # Errors
    /// The pull cannot go on.
    pub fn on_list(&mut self, reply: ListReply) -> Result<bool, PullError> {
        let Some(from) = self.list_from.filter(|_| self.list_asked) else {
            return Err(PullError::Unexpected);
        };
        self.list_asked = false;
        let (position, extents) = match reply.result {
            Ok(list) => list,
            Err(refusal) => return self.not_yet(refusal),
        };
        self.stated(position)?;
        let full = extents.len() >= LIST_PAGE as usize;
        let within = extents.first().is_none_or(|first| *first >= from)
            && extents.last().is_none_or(|last| last.0 < self.extents);
        if !within || !extents.is_sorted_by(|a, b| a < b) {
            return Err(PullError::Unexpected);
        }
        self.list_from = extents.last().filter(|_| full).map(|last| last.next());
        extents.into_iter().for_each(|extent| self.want(extent));
        Ok(true)
    }

    /// Takes an extent from the peer. Returns `None` if the peer is behind: ask again in a little while.
    ///
    /// # Errors
    /// The pull cannot go on.
    pub fn on_fetch(&mut self, reply: FetchReply) -> Result<Option<PulledExtent>, PullError> {
        self.in_flight.remove(&reply.extent).ok_or(PullError::Unexpected)?;
        let fetched = match reply.result {
            Ok(fetched) => fetched,
            Err(refusal) => {
                self.again.push(reply.extent);
                return self.not_yet(refusal).map(|_| None);
            }
        };
        self.stated(fetched.position)?;
        if !data_matches(&fetched) {
            return Err(PullError::Checksum(reply.extent));
        }
        self.pulled += 1;
        Ok(Some(PulledExtent {
            extent: reply.extent,
            version: fetched.version,
            keep_blocks: self.written_live(reply.extent),
            checksums: fetched.checksums,
            zero_mask: fetched.zero_mask,
            data: fetched.data,
        }))
    }

    /// There was no room for an extent that was fetched. Of the others, those that need no room are still pulled: some
    /// may be trimmed on the peer, and free the space that this one needs.
    pub fn had_no_room_for(&mut self, extent: ExtentIndex) {
        self.pulled -= 1;
        self.without_room.push(extent);
    }

    /// Once there was no room for an extent, leaves out others that need some.
    pub fn leave_out(&mut self, needs_room: impl Fn(ExtentIndex) -> bool) {
        if self.without_room.is_empty() || !self.again.is_empty() {
            return;
        }
        for _ in 0..LEFT_OUT_MAX {
            let Some(extent) = self.next_wanted() else { return };
            if !needs_room(extent) {
                return self.again.push(extent);
            }
            self.without_room.push(extent);
        }
    }

    /// What is left, once that is only extents without room. The next pull can use the space that others have freed,
    /// after a checkpoint.
    pub fn rest(&self) -> Option<Rest> {
        if self.without_room.is_empty() || !self.has_asked_for_all() {
            return None;
        }
        let through = match self.target {
            _ if !self.is_in_started_epoch() => Seq::ZERO,
            // N5: the next pull still has to make the snapshot.
            Some(target) => target.seq.previous(),
            None => self.snapshots_at,
        };
        Some(Rest { epoch: self.order.epoch, through, without_room: self.without_room.clone() })
    }

    /// A live write was appended: its blocks win over pulled ones (rule S1).
    ///
    /// # Errors
    /// The replica still had to make a snapshot, which must not contain this write.
    pub fn wrote_live(&mut self, offset: u64, length: u64) -> Result<(), PullError> {
        self.is_written = true;
        if let Some(target) = self.target {
            self.check_join(target.seq)?;
        }
        let end = u64::from(self.extents) * u64::from(BLOCKS_PER_EXTENT);
        let mut block = (offset / BLOCK_BYTES).min(end) as u32;
        let end = (offset.saturating_add(length) / BLOCK_BYTES).min(end) as u32;
        while block < end {
            let index = BlockIndex(block);
            let within = index.within_extent();
            let count = (BLOCKS_PER_EXTENT - within).min(end - block);
            if count == BLOCKS_PER_EXTENT {
                let extent = index.extent().0;
                self.live_wholes[extent as usize / 64] |= 1 << (extent % 64);
            } else {
                let mask = ((1_u32 << count) - 1) << within;
                *self.live.entry(index.extent()).or_insert(0) |= mask as u16;
            }
            block += count;
        }
        Ok(())
    }

    /// The blocks of an extent, one bit each, that live writes have brought since the join.
    fn written_live(&self, extent: ExtentIndex) -> u16 {
        let word = self.live_wholes.get(extent.0 as usize / 64).copied().unwrap_or(0);
        if word >> (extent.0 % 64) & 1 == 1 {
            return u16::MAX;
        }
        self.live.get(&extent).copied().unwrap_or(0)
    }

    /// Whether everything listed was pulled and stored.
    pub fn is_drained(&self) -> bool {
        self.without_room.is_empty() && self.has_asked_for_all()
    }

    /// Whether everything listed was fetched.
    fn has_asked_for_all(&self) -> bool {
        self.step == Step::Extents
            && self.list_from.is_none()
            && self.in_flight.is_empty()
            && self.again.is_empty()
            && self.wanted_count == 0
    }

    /// S2: whether a joining replica at `position` is complete, or whether a round has ended.
    pub fn is_complete(&self, position: Seq) -> bool {
        self.is_drained()
            && self.target.is_none()
            && (self.order.mode == ResyncMode::Round || position >= self.highest_stated)
    }

    /// S4: the position through which a round has pulled: where the peer was when it last listed its snapshots. The
    /// extents were listed later, but a snapshot may have been placed in between.
    pub fn pulled_through(&self) -> Seq {
        self.snapshots_at
    }

    /// N5: a joining replica makes only snapshots from before its live stream, and only until that brings something.
    fn check_join(&self, snapshot: Seq) -> Result<(), PullError> {
        let is_late = self.is_written || snapshot >= self.order.join_at;
        if self.order.mode == ResyncMode::Join && is_late { Err(PullError::LacksSnapshot) } else { Ok(()) }
    }

    fn last_epoch(&self) -> Epoch {
        self.order.history.last().map(|start| start.epoch).unwrap_or_default()
    }

    fn want(&mut self, extent: ExtentIndex) {
        if extent.0 >= self.extents {
            return;
        }
        let (word, bit) = (extent.0 as usize / 64, 1_u64 << (extent.0 % 64));
        let word = &mut self.wanted[word];
        if *word & bit == 0 {
            *word |= bit;
            self.wanted_count += 1;
            self.total += 1;
        }
    }

    fn next_wanted(&mut self) -> Option<ExtentIndex> {
        let start = self.fetch_from as usize / 64;
        let at = (start..self.wanted.len()).find(|word| self.wanted[*word] != 0)?;
        let bit = self.wanted[at].trailing_zeros();
        self.wanted[at] &= !(1 << bit);
        self.wanted_count -= 1;
        self.fetch_from = at as u32 * 64;
        Some(ExtentIndex(at as u32 * 64 + bit))
    }

    fn stated(&mut self, position: Seq) -> Result<(), PullError> {
        // S1: a list or an extent is of use only if the peer has everything before the join.
        if position < self.order.join_at.previous() {
            return Err(PullError::Unexpected);
        }
        self.behind_in_a_row = 0;
        self.highest_stated = self.highest_stated.max(position);
        Ok(())
    }

    fn not_yet(&mut self, refusal: Refusal) -> Result<bool, PullError> {
        self.behind_in_a_row += 1;
        if refusal == Refusal::Behind && self.behind_in_a_row < PATIENCE {
            Ok(false)
        } else {
            Err(PullError::Refused(refusal))
        }
    }
}

/// Whether a peer's extent contains the blocks that it should, and each matches its checksum.
pub(super) fn data_matches(fetched: &FetchedExtent) -> bool {
    let blocks = (0..BLOCKS_PER_EXTENT).filter(|block| fetched.zero_mask & (1 << block) == 0);
    let bytes = u64::from(fetched.zero_mask.count_zeros()) * BLOCK_BYTES;
    let mut data = fetched.data.chunks_exact(BLOCK_BYTES as usize).zip(blocks);
    fetched.data.len() as u64 == bytes
        && data.all(|(data, block)| quoin_wire::block_checksum(data) == fetched.checksums[block as usize])
}
