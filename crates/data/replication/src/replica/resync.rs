//! Pulls what a replica lacks from a peer (rules S1, S2, S4, S5, N4, N5).
//!
//! Each stage begins with the list of the peer's snapshots. If the replica lacks some, the stage brings it to the state
//! of the oldest of these, and makes that snapshot. If it lacks none, the last stage brings it to the peer's present
//! state. For this, the peer lists the extents that changed since the point up to which both are equal. The replica
//! adds those that changed on itself, because a divergent tail has to go. It then fetches each extent whole, a few at a
//! time. Blocks that live writes have brought since the join win over pulled ones.
//!
//! Nothing that was pulled is pulled again unless it has changed. If the snapshot of a stage is deleted, the next stage
//! takes over the extents that are left, and if the pull ends early, the next pull does (rule S5).

use super::Replica;
use super::extent_set::ExtentSet;
use super::rest::{Rest, Tally};
use bytes::Bytes;
use quoin_types::collections::HashMap;
use quoin_types::extent::{ExtentInfo, Loss};
use quoin_types::{
    BLOCK_BYTES, BLOCKS_PER_EXTENT, BlockIndex, EXTENT_BYTES, Epoch, ExtentIndex, Seq, SnapshotId, Version,
};
use quoin_wire::{
    Fetch, FetchReply, FetchedExtent, List, ListReply, Message, PullHeader, Refusal, Resync, ResyncMode,
    SnapshotList, SnapshotPoint,
};

/// The most extents in one list.
const LIST_PAGE: u32 = 8192;
/// How many times in a row a peer may answer that it is behind.
const PATIENCE: u32 = 200;
/// How many extents are left out at once for lack of room. Finding out takes time.
const LEFT_OUT_MAX: usize = 1024;
/// The remainder is worth storing after this many extents, and one more for every `SAVE_PARTS` that are left, because
/// the cost grows with those.
const SAVE_AFTER: u64 = 4;
const SAVE_PARTS: u64 = 256;

/// An extent from the peer, to be stored except for the blocks that live writes have brought since.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PulledExtent {
    /// The extent.
    pub extent: ExtentIndex,
    /// Its version on the peer.
    pub version: Version,
    /// Blocks to keep, one bit each, because they are newer than the peer's, or the peer has lost them.
    pub keep_blocks: u16,
    /// The checksum of each block.
    pub checksums: [u32; 16],
    /// Blocks that read as zeros, one bit each.
    pub zero_mask: u16,
    /// What the peer cannot supply.
    pub loss: Loss,
    /// The data of the other blocks, in order.
    pub data: Bytes,
}

impl PulledExtent {
    pub(super) fn new(extent: ExtentIndex, fetched: FetchedExtent, keep_blocks: u16) -> Self {
        let FetchedExtent { version, zero_mask, checksums, loss, data, .. } = fetched;
        Self { extent, version, keep_blocks, checksums, zero_mask, loss, data }
    }

    /// What the peer knows about it.
    pub fn info(&self) -> ExtentInfo {
        let Self { version, zero_mask, checksums, loss, .. } = *self;
        ExtentInfo { version, zero_mask, checksums, loss }
    }
}

/// Why a pull cannot continue.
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
    /// The point at which the replica became mixed.
    common: Version,
    /// The number of extents in the segment.
    extents: u32,
    /// Whether the peer has deleted the target. The stage ends when all fetches are answered.
    target_is_gone: bool,
    /// The extents that are still to be fetched.
    wanted: ExtentSet,
    /// Those that an earlier stage or pull has left over, until they are stored. They come first, and only they count
    /// as progress. Otherwise, what clients keep changing could hide that one of them never arrives.
    overdue: ExtentSet,
    /// Overdue extents below this one were fetched in this stage.
    overdue_from: ExtentIndex,
    /// Where the next list starts, or `None` when everything is listed.
    list_from: Option<ExtentIndex>,
    list_requested: bool,
    in_flight: HashMap<ExtentIndex, ()>,
    again: Vec<ExtentIndex>,
    /// Extents that were not stored, for lack of room.
    without_room: Vec<ExtentIndex>,
    /// Those that were not stored because the peer has damage in them. Another peer may have none.
    with_damage: Vec<ExtentIndex>,
    /// The peer's position when it last listed its snapshots, and the highest that it has stated (rule S2).
    snapshots_at: Seq,
    highest_stated: Seq,
    /// Blocks that live writes have brought since the join: a bit for each block, or for each extent that was written
    /// whole, because a long trim covers the whole segment.
    live: HashMap<ExtentIndex, u16>,
    live_wholes: Vec<u64>,
    /// The last write of the live stream, or the one before the join.
    streamed: Seq,
    /// The last such write with which the stream had reached all that the peer had stated.
    level_at: Seq,
    /// How many extents were stored since [`Puller::rest_to_save`] last returned something.
    unsaved: u64,
    tally: Tally,
    behind_in_a_row: u32,
}

impl Puller {
    /// Begins a resync. `since` comes from [`super::Replica::begin_resync`].
    pub fn new(order: Resync, since: Version, segment_bytes: u64) -> Self {
        let extents = u32::try_from(segment_bytes.div_ceil(EXTENT_BYTES)).unwrap_or(u32::MAX);
        let began_at = order.join_at.previous();
        let tally = Tally { began_at, ..Tally::default() };
        Self {
            order,
            step: Step::AskSnapshots,
            target: None,
            since,
            common: since,
            extents,
            target_is_gone: false,
            wanted: ExtentSet::default(),
            overdue: ExtentSet::default(),
            overdue_from: ExtentIndex::ZERO,
            list_from: None,
            list_requested: false,
            in_flight: HashMap::default(),
            again: Vec::new(),
            without_room: Vec::new(),
            with_damage: Vec::new(),
            snapshots_at: Seq::ZERO,
            highest_stated: Seq::ZERO,
            live: HashMap::default(),
            live_wholes: vec![0; (extents as usize).div_ceil(64)],
            streamed: began_at,
            level_at: began_at,
            unsaved: 0,
            tally,
            behind_in_a_row: 0,
        }
    }

    /// S5: resumes the earlier pulls of the replica that has just begun this one, instead of fetching everything again.
    pub fn resume(&mut self, replica: &Replica) {
        if let Some(rest) = replica.meta().rest.as_deref().cloned() {
            quoin_types::mark!("resync.resumed");
            self.since = self.since.max(rest.through);
            (self.wanted, self.overdue, self.tally) = (rest.left, rest.overdue, rest.tally);
        }
    }

    /// The gateway's order.
    pub fn order(&self) -> &Resync {
        &self.order
    }

    /// The bytes pulled so far, and all that are known to be needed.
    pub fn progress_bytes(&self) -> (u64, u64) {
        let left = self.wanted.len() + self.taken().count() as u64;
        (self.tally.pulled * EXTENT_BYTES, (self.tally.pulled + left) * EXTENT_BYTES)
    }

    /// The extents that are no longer in `wanted`, but not stored either.
    fn taken(&self) -> impl Iterator<Item = ExtentIndex> {
        self.in_flight.keys().chain(&self.again).chain(&self.without_room).chain(&self.with_damage).copied()
    }

    /// Whether an extent of this version is pulled in place of the live stream: clients wrote it after the resync
    /// began, and snapshots keep the replica from joining (rule N3). No limit must slow that down, or the replica could
    /// never catch up with clients that write faster.
    pub fn replaces_stream(&self, version: Version) -> bool {
        self.tally.meets_snapshots && version > self.tally.began_at
    }

    /// The next request to the peer, if fewer than `window` fetches are in flight. Listing comes first.
    pub fn next_request(&mut self, window: usize) -> Option<Message> {
        let header = PullHeader {
            replica: self.order.source.replica,
            epoch: self.order.epoch,
            last_epoch: self.last_epoch(),
            allow_mixed: self.order.source_mixed,
            after: self.order.join_at.previous(),
        };
        match self.step {
            Step::AskSnapshots => {
                self.step = Step::Snapshots;
                return Some(Message::ListSnapshots(header));
            }
            Step::Snapshots | Step::Begin => return None,
            Step::Extents => {}
        }
        let view = self.target.map(|target| target.id);
        if let Some(from) = self.list_from {
            if self.list_requested {
                return None;
            }
            self.list_requested = true;
            let list = List { header, since: self.since, from, max: LIST_PAGE, view };
            return Some(Message::List(list));
        }
        if self.in_flight.len() >= window || self.target_is_gone {
            return None;
        }
        let extent = self.again.pop().or_else(|| self.next_wanted())?;
        self.in_flight.insert(extent, ());
        Some(Message::Fetch(Fetch { header, extent, view }))
    }

    /// Takes the list of the peer's snapshots. `own` are the replica's, which gets only those for which `is_wanted`
    /// holds. Returns `None` if the peer is behind: ask again in a little while.
    ///
    /// # Errors
    /// The pull cannot continue.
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
        self.tally.lacks_snapshot = self.target.is_some();
        if let Some(target) = self.target {
            self.tally.meets_snapshots |= target.seq > self.tally.began_at;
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
        (self.list_from, self.overdue_from) = (Some(ExtentIndex::ZERO), ExtentIndex::ZERO);
        own.into_iter().for_each(|extent| self.want(extent));
    }

    /// N5: the snapshot to make now, if the replica has reached its state. Then call [`Puller::made_snapshot`].
    pub fn snapshot_due(&self) -> Option<SnapshotPoint> {
        self.target.filter(|_| self.is_drained())
    }

    /// The snapshot was made. Whatever follows it in the journal is newer.
    pub fn made_snapshot(&mut self) {
        quoin_types::mark!("resync.snapshot_rebuilt");
        self.since = self.target.take().map_or(self.since, |made| self.since.max(made.seq));
        self.step = Step::AskSnapshots;
    }

    /// S5: the peer has deleted the target. Once all fetches are answered, moves on to the next stage without making
    /// it.
    fn skip_target(&mut self) {
        self.target_is_gone = !self.in_flight.is_empty();
        if !self.target_is_gone {
            quoin_types::mark!("resync.snapshot_deleted_meanwhile");
            let Rest { through, left, overdue, .. } = self.rest();
            (self.since, self.wanted, self.overdue) = (through, left, overdue);
            (self.step, self.target) = (Step::AskSnapshots, None);
            self.again.clear();
            self.without_room.clear();
            self.with_damage.clear();
        }
    }

    /// Takes the peer's list of extents. Returns `false` if the peer cannot give it: ask again in a little while.
    ///
    /// # Errors
    /// The pull cannot continue.
    pub fn on_list(&mut self, reply: ListReply) -> Result<bool, PullError> {
        let Some(from) = self.list_from.filter(|_| self.list_requested) else {
            return Err(PullError::Unexpected);
        };
        self.list_requested = false;
        let (position, extents) = match reply.result {
            Ok(list) => list,
            Err(Refusal::LacksSnapshot) if self.target.is_some() => {
                self.skip_target();
                return Ok(false);
            }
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

    /// Takes an extent from the peer. Store it, and call [`Puller::stored`] or [`Puller::not_stored`]. Returns `None`
    /// if it is of no use now: ask again in a little while.
    ///
    /// # Errors
    /// The pull cannot continue.
    pub fn on_fetch(&mut self, reply: FetchReply) -> Result<Option<PulledExtent>, PullError> {
        let extent = reply.extent;
        self.in_flight.remove(&extent).ok_or(PullError::Unexpected)?;
        let pulled = self.check_fetched(reply);
        if !matches!(pulled, Ok(Some(_))) {
            self.again.push(extent);
        }
        if self.target_is_gone {
            self.skip_target();
        }
        pulled
    }

    fn check_fetched(&mut self, reply: FetchReply) -> Result<Option<PulledExtent>, PullError> {
        self.target_is_gone |= self.target.is_some() && reply.result == Err(Refusal::LacksSnapshot);
        let fetched = match reply.result {
            _ if self.target_is_gone => return Ok(None),
            Ok(fetched) => fetched,
            Err(refusal) => return self.not_yet(refusal).map(|_| None),
        };
        self.stated(fetched.position)?;
        if !data_matches(&fetched) {
            return Err(PullError::Checksum(reply.extent));
        }
        if self.written_live(reply.extent) != 0 {
            quoin_types::mark!("resync.live_blocks_kept");
        }
        Ok(Some(PulledExtent::new(reply.extent, fetched, self.written_live(reply.extent))))
    }

    /// L2, L3: decides about an extent of which the peer has lost something. `own` is the replica's entry, unless that is
    /// damaged.
    ///
    /// # Errors
    /// Storing it would lose blocks, and the gateway has not allowed that. Call [`Puller::not_stored`].
    pub fn weigh_loss(&self, pulled: &mut PulledExtent, own: Option<ExtentInfo>) -> Result<(), Refusal> {
        // Seqs are given again after the common point, so equal versions above it prove nothing. Nor do equal checksums:
        // all blocks that end with their own CRC-32 have the same one.
        let is_same =
            |own: &ExtentInfo| own.known_version().is_some_and(|own| own.max(pulled.version) <= self.common);
        if let Some(own) = own.filter(is_same) {
            quoin_types::mark!("resync.own_blocks_outlast_a_loss");
            pulled.keep_blocks |= pulled.loss.blocks & !own.contradictions(&pulled.info());
        }
        if pulled.loss.blocks & !pulled.keep_blocks == 0 {
            return Ok(());
        }
        if !self.order.accepts_loss {
            return Err(Refusal::PeerDamaged);
        }
        quoin_types::mark!("resync.loss_recorded");
        Ok(())
    }

    /// An extent that was fetched is in the journal.
    pub fn stored(&mut self, extent: ExtentIndex) {
        self.unsaved += 1;
        self.tally.pulled += u64::from(self.overdue.is_empty() || self.overdue.remove(extent));
    }

    /// An extent that was fetched could not be stored. If it only had no room, those that need none are still pulled:
    /// some may be trimmed on the peer, and free the space that this one needs. If the peer has damage in it, all others are
    /// pulled, so that the next peer has to supply only this one.
    ///
    /// # Errors
    /// Any other refusal, after which the pull cannot continue.
    pub fn not_stored(&mut self, extent: ExtentIndex, refusal: Refusal) -> Result<(), Refusal> {
        match refusal {
            Refusal::NoSpace => {
                quoin_types::mark!("resync.out_of_room");
                self.without_room.push(extent);
            }
            Refusal::PeerDamaged => self.with_damage.push(extent),
            _ => {
                self.again.push(extent);
                return Err(refusal);
            }
        }
        Ok(())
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

    /// Whether only extents without room are left. The next pull can use the space that others have freed, after a
    /// checkpoint.
    pub fn is_out_of_room(&self) -> bool {
        !self.without_room.is_empty() && self.has_fetched_all()
    }

    /// Whether only extents are left in which the peer has damage.
    pub fn is_held_up_by_damage(&self) -> bool {
        !self.with_damage.is_empty() && self.has_fetched_all()
    }

    /// The remainder, if so much was pulled that it should be stored for the case of a restart.
    pub fn rest_to_save(&mut self) -> Option<Rest> {
        (self.unsaved >= SAVE_AFTER + self.wanted.len() / SAVE_PARTS).then(|| {
            self.unsaved = 0;
            self.rest()
        })
    }

    /// S5: what the next pull needs to resume from here. It stays true however this one goes on or ends.
    pub fn rest(&self) -> Rest {
        let is_listed = self.step == Step::Extents && self.list_from.is_none();
        let through = match self.target {
            _ if !is_listed => self.since,
            // N5: the snapshot has still to be made.
            Some(target) => target.seq.previous(),
            // S1: a live write wins over pulled blocks even if these are newer, until the stream has brought those,
            // too.
            None if self.order.mode == ResyncMode::Join => self.level_at,
            // S4: the extents were listed later, but a snapshot may have been placed in between.
            None => self.snapshots_at,
        };
        let mut left = self.wanted.clone();
        self.taken().for_each(|extent| left.insert(extent));
        let overdue = if self.overdue.is_empty() { left.clone() } else { self.overdue.clone() };
        let mut tally = self.tally;
        if self.has_fetched_all() {
            tally.without_room = self.without_room.len() as u64;
        }
        Rest { left, overdue, tally, ..Rest::at(&self.order.history, through.max(self.since)) }
    }

    /// N5: checks that the next live write may be appended.
    ///
    /// # Errors
    /// The replica has still to make a snapshot, as this pull or an earlier one has found. The snapshot must not contain
    /// the write, so its extents would have to be pulled again.
    pub fn may_write_live(&self) -> Result<(), PullError> {
        if self.tally.lacks_snapshot { Err(PullError::LacksSnapshot) } else { Ok(()) }
    }

    /// The next live write was appended: its blocks win over pulled ones (rule S1).
    pub fn wrote_live(&mut self, offset: u64, length: u64) {
        self.streamed = Seq(self.streamed.0.saturating_add(1));
        if self.streamed >= self.highest_stated {
            self.level_at = self.streamed;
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
        self.without_room.is_empty() && self.with_damage.is_empty() && self.has_fetched_all()
    }

    /// Whether everything listed was fetched.
    fn has_fetched_all(&self) -> bool {
        self.step == Step::Extents
            && self.list_from.is_none()
            && self.in_flight.is_empty()
            && self.again.is_empty()
            && self.wanted.is_empty()
    }

    /// S2: whether a joining replica at `position` is complete, or whether a round has ended.
    pub fn is_complete(&self, position: Seq) -> bool {
        self.is_drained()
            && self.target.is_none()
            && (self.order.mode == ResyncMode::Round || position >= self.highest_stated)
    }

    /// N5: a joining replica makes only snapshots from before its live stream, and only until that brings something.
    fn check_join(&self, snapshot: Seq) -> Result<(), PullError> {
        let is_late = self.streamed.max(snapshot) >= self.order.join_at;
        if self.order.mode == ResyncMode::Join && is_late { Err(PullError::LacksSnapshot) } else { Ok(()) }
    }

    fn last_epoch(&self) -> Epoch {
        self.order.history.last().map(|start| start.epoch).unwrap_or_default()
    }

    fn want(&mut self, extent: ExtentIndex) {
        if extent.0 < self.extents {
            self.wanted.insert(extent);
        }
    }

    fn next_wanted(&mut self) -> Option<ExtentIndex> {
        while let Some(extent) = self.overdue.first_from(self.overdue_from) {
            self.overdue_from = extent.next();
            if self.wanted.remove(extent) {
                return Some(extent);
            }
        }
        self.wanted.pop_first()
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
    let absent = fetched.zero_mask | fetched.loss.blocks;
    let blocks = (0..BLOCKS_PER_EXTENT).filter(|block| absent & (1 << block) == 0);
    let bytes = u64::from(absent.count_zeros()) * BLOCK_BYTES;
    let mut data = fetched.data.chunks_exact(BLOCK_BYTES as usize).zip(blocks);
    fetched.data.len() as u64 == bytes
        && data.all(|(data, block)| quoin_wire::block_checksum(data) == fetched.checksums[block as usize])
}
