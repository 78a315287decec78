//! Pulls extents from a peer for a resync (rules A3, S1–S6, N4, N5), with the parts that repair uses, too.

use super::damage::Site;
use super::effects::Effect;
use super::pace::Party;
use super::{Fatal, Node, Output, refusal_or_fatal};
use quoin_replication::replica::{PullError, PulledExtent, Puller, Repairer, Rest, Take, Verdict};
use quoin_store::{ExtentContent, PlaceId, View};
use quoin_types::collections::HashMap;
use quoin_types::extent::ExtentInfo;
use quoin_types::limits::SEGMENT_BYTES_MAX;
use quoin_types::rate_limit::RateLimit;
use quoin_types::{EXTENT_BYTES, Epoch, ExtentIndex, Moment, ReplicaId, Seq, SessionId, Version};
use quoin_wire::{Message, Refusal, Resync, ResyncMode, ResyncReport, ResyncState, SnapshotList};
use std::time::Duration;

/// The most extents requested at once.
const WINDOW: usize = 16;
/// The same while clients work, so that their requests do not wait behind many extents. Those that have arrived do not
/// count: they wait for the budget of large writes, and neighbours among them share a write.
const WINDOW_BESIDE_CLIENTS: usize = 4;
/// How often progress is reported.
const REPORT_EVERY: Duration = Duration::from_millis(250);
/// How long to wait before asking a peer again that was behind.
const ASK_AGAIN: Duration = Duration::from_millis(5);
/// How many of the replica's own extents are looked up at once.
const OWN_PAGE: usize = 8192;

/// The id of a pull, which tells its answers from those to a former one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct PullId(u64);

#[derive(Debug)]
pub(super) struct Pull {
    pub(super) replica: ReplicaId,
    pub(super) session: SessionId,
    pub(super) connected: bool,
    /// When the peer, which was behind, may be asked again.
    pub(super) resume_at: Moment,
    /// When progress was last reported. For a repair, when it began.
    pub(super) told_at: Moment,
    pub(super) work: Work,
}

#[derive(Debug)]
pub(super) enum Work {
    Resync(Box<Puller>),
    Repair(Box<Repairer>),
}

/// The pulls of a node, and their limit.
#[derive(Debug)]
pub(super) struct Pulls {
    pulls: HashMap<PullId, Pull>,
    by_replica: HashMap<ReplicaId, PullId>,
    next: u64,
    /// `None` for no limit.
    rate: Option<RateLimit>,
}

impl Pulls {
    pub(super) fn new(bytes_per_second: Option<u64>) -> Self {
        Self {
            pulls: HashMap::default(),
            by_replica: HashMap::default(),
            next: 0,
            // Requests follow answers and ticks, so up to a tenth of a second is made up for.
            rate: bytes_per_second.map(|rate| RateLimit::new(rate, rate / 10)),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.pulls.is_empty()
    }

    /// Whether something is pulled for a replica.
    pub(super) fn is_pulling(&self, replica: ReplicaId) -> bool {
        self.by_replica.contains_key(&replica)
    }

    pub(super) fn get(&self, id: PullId) -> Option<&Pull> {
        self.pulls.get(&id)
    }

    pub(super) fn get_mut(&mut self, id: PullId) -> Option<&mut Pull> {
        self.pulls.get_mut(&id)
    }

    /// If the pull is for a resync: the replica, and the version up to which it equals the peer's.
    pub(super) fn resyncs(&self, id: PullId) -> Option<(ReplicaId, Version)> {
        let pull = self.pulls.get(&id)?;
        let Work::Resync(puller) = &pull.work else { return None };
        Some((pull.replica, puller.since()))
    }

    /// What to do with a repair.
    pub(super) fn verdict(&self, id: PullId, position: Seq, own: Option<ExtentInfo>) -> Verdict {
        match self.pulls.get(&id) {
            Some(Pull { work: Work::Repair(repairer), .. }) => repairer.verdict(position, own),
            _ => Verdict::NotYet,
        }
    }

    pub(super) fn insert(&mut self, pull: Pull) -> PullId {
        self.next += 1;
        let id = PullId(self.next);
        self.by_replica.insert(pull.replica, id);
        self.pulls.insert(id, pull);
        id
    }

    fn remove(&mut self, id: PullId) -> Option<Pull> {
        let pull = self.pulls.remove(&id)?;
        self.by_replica.remove(&pull.replica);
        Some(pull)
    }

    /// Whether the limit allows the next request of an extent.
    fn may_request(&self, now: Moment) -> bool {
        self.rate.as_ref().is_none_or(|rate| rate.due() <= now)
    }

    fn requested(&mut self, now: Moment) {
        if let Some(rate) = &mut self.rate {
            rate.spend(EXTENT_BYTES, now);
        }
    }
}

impl Node {
    pub(super) fn on_resync(&mut self, session: SessionId, order: Resync, now: Moment) -> Result<(), Fatal> {
        let id = order.replica;
        if self.replicas.get(&id).is_some_and(|replica| replica.may_resync(session, &order).is_ok()) {
            self.drop_pull(id);
        }
        let Some(replica) = self.replicas.get_mut(&id) else { return Ok(()) };
        let (persist, since) = match replica.begin_resync(session, &order) {
            Ok(begun) => begun,
            Err(refusal) => {
                // A pull in progress continues, because this order may come from a gateway that has lost the volume.
                self.report(session, &order, (0, 0), ResyncState::Failed(refusal));
                return Ok(());
            }
        };
        // The segment may grow meanwhile.
        let mut puller = Box::new(Puller::new(order, since, SEGMENT_BYTES_MAX));
        puller.resume(replica);
        // A3: the mark goes into the journal before anything that the resync changes.
        self.persist(id, &persist)?;
        let order = puller.order();
        tracing::info!(replica = %id, epoch = %order.epoch, mode = ?order.mode, since = %puller.since(),
            source = %order.source.address, "resync begins");
        // A new gateway knows nothing of the progress so far, and may be gone before the next report.
        if let progress @ (1.., _) = puller.progress_bytes() {
            self.report(session, order, progress, ResyncState::Running);
        }
        let source = order.source.clone();
        let pull = self.pulls.insert(Pull {
            replica: id,
            session,
            connected: false,
            resume_at: now,
            told_at: now,
            work: Work::Resync(puller),
        });
        self.outputs.push(Output::ConnectPeer(pull, source));
        Ok(())
    }

    /// The connection to a peer is ready.
    ///
    /// # Errors
    /// The disk failed.
    pub fn on_peer_connected(&mut self, id: PullId, now: Moment) -> Result<(), Fatal> {
        let Some(pull) = self.pulls.pulls.get_mut(&id) else { return Ok(()) };
        pull.connected = true;
        self.drive(id, now)
    }

    /// The connection to a peer could not be made, or has ended.
    pub fn on_peer_closed(&mut self, id: PullId) {
        self.fail_pull(id, Refusal::Behind);
    }

    /// Handles a peer's answer whose turn has come. `place` names its data, if that is in a slot already.
    pub(super) fn handle_peer_message(
        &mut self,
        id: PullId,
        message: Message,
        place: Option<PlaceId>,
        now: Moment,
    ) -> Result<(), Fatal> {
        let Some(pull) = self.pulls.pulls.get_mut(&id) else { return Ok(()) };
        let outcome = match (&mut pull.work, message) {
            (Work::Resync(_), Message::SnapshotList(reply)) => return self.on_snapshot_list(id, reply, now),
            (Work::Resync(puller), Message::ListReply(reply)) => {
                puller.on_list(reply).map(|there| if there { Some(None) } else { None })
            }
            (Work::Resync(puller), Message::FetchReply(reply)) => {
                puller.on_fetch(reply).map(|extent| extent.map(Some))
            }
            (Work::Repair(_), Message::FetchReply(reply)) => return self.on_repair_fetched(id, reply, now),
            _ => Err(PullError::Unexpected),
        };
        match outcome {
            Ok(Some(Some(extent))) => {
                let replica = pull.replica;
                self.store_pulled(id, replica, extent, place)?;
            }
            Ok(Some(None)) => {}
            Ok(None) => pull.resume_at = now + ASK_AGAIN,
            Err(error) => {
                self.answer_failed(id, error, now);
                return Ok(());
            }
        }
        self.drive(id, now)
    }

    /// Stores an extent that a resync has fetched.
    fn store_pulled(
        &mut self,
        id: PullId,
        replica: ReplicaId,
        mut pulled: PulledExtent,
        place: Option<PlaceId>,
    ) -> Result<(), Fatal> {
        let (extent, version) = (pulled.extent, pulled.version);
        let refusal = match self.weigh_loss(id, &mut pulled) {
            Ok(()) => {
                let stored = self.charging(Some(Party::Pulls), |node| node.store(replica, pulled, place));
                stored.err().map(refusal_or_fatal).transpose()?
            }
            Err(refusal) => Some(refusal),
        };
        let Some(Pull { work: Work::Resync(puller), .. }) = self.pulls.pulls.get_mut(&id) else {
            return Ok(());
        };
        if let Some(rate) = self.pulls.rate.as_mut().filter(|_| puller.replaces_stream(version)) {
            rate.refund(EXTENT_BYTES);
        }
        match refusal.map(|refusal| puller.not_stored(extent, refusal)) {
            None => puller.stored(extent),
            Some(Ok(())) => {}
            Some(Err(refusal)) => self.fail_pull(id, refusal),
        }
        Ok(())
    }

    /// L2: whether an extent may be stored although the peer has lost some of it.
    fn weigh_loss(&self, id: PullId, pulled: &mut PulledExtent) -> Result<(), Refusal> {
        let pull = self.pulls.get(id).filter(|_| pulled.loss.is_some());
        let Some(Pull { replica, work: Work::Resync(puller), .. }) = pull else { return Ok(()) };
        puller.weigh_loss(pulled, self.own_info(Site::live(*replica, pulled.extent)).ok().flatten())
    }

    /// The peer has listed its snapshots. Deletes the replica's that belong to another history, and begins to pull
    /// extents (rule N4).
    fn on_snapshot_list(&mut self, id: PullId, reply: SnapshotList, now: Moment) -> Result<(), Fatal> {
        let Some(replica) = self.pulls.pulls.get(&id).map(|pull| pull.replica) else { return Ok(()) };
        let own = self.snapshots_of(replica);
        let kept = self.kept.get(&replica);
        let is_wanted = |snapshot| kept.is_none_or(|kept| kept.wants(snapshot));
        let Some(pull) = self.pulls.pulls.get_mut(&id) else { return Ok(()) };
        let Work::Resync(puller) = &mut pull.work else { return Ok(()) };
        let stage = match puller.on_snapshots(reply, &own, is_wanted) {
            Ok(Some(stage)) => stage,
            Ok(None) => {
                pull.resume_at = now + ASK_AGAIN;
                return self.drive(id, now);
            }
            Err(error) => {
                self.answer_failed(id, error, now);
                return Ok(());
            }
        };
        self.delete_snapshots(replica, stage.delete)?;
        let mut changed = match self.own_changes(replica, stage.since) {
            Ok(changed) => changed,
            Err(error) => {
                let refusal = refusal_or_fatal(error)?;
                self.fail_pull(id, refusal);
                return Ok(());
            }
        };
        // Known damaged extents are pulled along with the changed ones.
        changed.extend(self.damages.of(replica, None));
        if let Some(Pull { work: Work::Resync(puller), .. }) = self.pulls.pulls.get_mut(&id) {
            puller.begin_stage(changed);
        }
        self.drive(id, now)
    }

    /// Ends a resync's pull because of what the peer has answered.
    fn answer_failed(&mut self, id: PullId, error: PullError, now: Moment) {
        if matches!(error, PullError::Refused(Refusal::Disk)) {
            self.note_damaged_source(id, now);
        }
        self.resync_broke(id, error);
    }

    /// L2: the source of this resync cannot supply the rest.
    fn note_damaged_source(&mut self, id: PullId, now: Moment) {
        if let Some(Pull { replica, work: Work::Resync(puller), .. }) = self.pulls.get(id)
            && let Some(replica) = self.replicas.get_mut(replica)
        {
            replica.source_is_damaged(puller.order().source.replica, now);
        }
    }

    fn resync_broke(&mut self, id: PullId, error: PullError) {
        let replica = self.pulls.pulls.get(&id).map(|pull| pull.replica).unwrap_or_default();
        tracing::warn!(%replica, %error, "resync broke");
        let refusal = match error {
            PullError::Refused(Refusal::Disk) => Refusal::PeerDamaged,
            PullError::Refused(refusal) => refusal,
            PullError::LacksSnapshot => Refusal::LacksSnapshot,
            PullError::Checksum(_) | PullError::Unexpected => Refusal::WrongState,
        };
        self.fail_pull(id, refusal);
    }

    pub(super) fn tick_pulls(&mut self, now: Moment) -> Result<(), Fatal> {
        let ids: Vec<PullId> = self.pulls.pulls.keys().copied().collect();
        for id in ids {
            self.drive(id, now)?;
            let Some(pull) = self.pulls.pulls.get_mut(&id) else { continue };
            if let Work::Resync(puller) = &mut pull.work
                && now.since(pull.told_at) >= REPORT_EVERY
            {
                pull.told_at = now;
                let (session, order, progress) =
                    (pull.session, puller.order().clone(), puller.progress_bytes());
                if let Some(rest) = puller.rest_to_save() {
                    self.save_rest(order.replica, rest)?;
                }
                self.report(session, &order, progress, ResyncState::Running);
            }
        }
        Ok(())
    }

    /// S5: journals a remainder, behind the extents that it counts as pulled.
    fn save_rest(&mut self, id: ReplicaId, rest: Rest) -> Result<(), Fatal> {
        let Some(replica) = self.replicas.get_mut(&id) else { return Ok(()) };
        quoin_types::mark!("resync.remainder_saved");
        replica.keep_rest(rest);
        // If there is no room for it, the one before still holds.
        self.engine.put_meta(id, replica.meta().encode(), None).err().map(refusal_or_fatal).transpose()?;
        Ok(())
    }

    /// Like [`Node::may_take`], for a write that is about to be appended. N5: it ends a join that cannot take it, and is
    /// then refused.
    pub(super) fn admit_live(
        &mut self,
        session: SessionId,
        id: ReplicaId,
        epoch: Epoch,
        seq: Seq,
    ) -> Result<Take, Refusal> {
        let take = self.may_take(session, id, epoch, seq)?;
        if matches!(take, Take::Append)
            && let Some(&pull) = self.pulls.by_replica.get(&id)
            && let Some(Pull { work: Work::Resync(puller), .. }) = self.pulls.get(pull)
            && let Err(error) = puller.may_write_live()
        {
            self.resync_broke(pull, error);
            return self.may_take(session, id, epoch, seq);
        }
        Ok(take)
    }

    /// A live write was appended. Pulled extents must not undo it, and it may have been the last thing missing.
    pub(super) fn took_live(&mut self, id: ReplicaId, offset: u64, length: u64) -> Result<(), Fatal> {
        let Some(pull) = self.pulls.by_replica.get(&id).copied() else { return Ok(()) };
        match self.pulls.pulls.get_mut(&pull).map(|pull| &mut pull.work) {
            Some(Work::Resync(puller)) if puller.order().mode == ResyncMode::Join => {
                puller.wrote_live(offset, length);
            }
            Some(Work::Repair(repairer)) => {
                repairer.wrote_live(offset, length);
                return self.finish_repair(pull);
            }
            _ => {}
        }
        self.finish_if_complete(pull)
    }

    /// Ends the pull for a replica, if there is one, without a report.
    pub(super) fn drop_pull(&mut self, replica: ReplicaId) {
        if let Some(id) = self.pulls.by_replica.get(&replica).copied() {
            self.end_pull(id);
        }
    }

    /// Ends the pulls that a session has ordered, because it is gone, and with it their live streams.
    pub(super) fn abandon_pulls_of(&mut self, session: SessionId) {
        let pulls = self.pulls.pulls.values().filter(|pull| pull.session == session);
        let replicas: Vec<ReplicaId> = pulls.map(|pull| pull.replica).collect();
        for id in replicas {
            self.drop_pull(id);
            if let Some(replica) = self.replicas.get_mut(&id) {
                replica.abandon_resync();
            }
        }
    }

    pub(super) fn drive(&mut self, id: PullId, now: Moment) -> Result<(), Fatal> {
        let beside_clients = (WINDOW_BESIDE_CLIENTS + self.held.extents_of(id)).min(WINDOW);
        let window = if self.is_quiet { WINDOW } else { beside_clients };
        loop {
            let may_request = self.pulls.may_request(now);
            let Some(pull) = self.pulls.pulls.get_mut(&id) else { return Ok(()) };
            let Work::Resync(puller) = &mut pull.work else { return self.drive_repair(id, now) };
            if let Some(due) = puller.snapshot_due() {
                // N5: the journal has what was pulled so far before the snapshot, and what comes later behind it.
                let replica = pull.replica;
                if let Err(error) = self.engine.create_snapshot(replica, due.id, due.seq) {
                    let refusal = refusal_or_fatal(error)?;
                    self.fail_pull(id, refusal);
                    return Ok(());
                }
                tracing::info!(%replica, snapshot = %due.id, seq = %due.seq, "resync brought a snapshot");
                puller.made_snapshot();
                // N6: it may have been deleted since the peer listed it.
                self.prune_snapshots(replica)?;
                continue;
            }
            if !pull.connected || now < pull.resume_at || !may_request {
                break;
            }
            let (engine, replica) = (&self.engine, pull.replica);
            puller.leave_out(|extent| engine.touched(replica, extent.byte_offset(), EXTENT_BYTES) > 0);
            if puller.is_out_of_room() {
                self.lacking_room.insert(replica, puller.rest().extents_without_room());
                self.take_back_credit();
                self.fail_pull(id, Refusal::NoSpace);
                return Ok(());
            }
            if puller.is_held_up_by_damage() {
                self.note_damaged_source(id, now);
                self.fail_pull(id, Refusal::PeerDamaged);
                return Ok(());
            }
            let Some(message) = puller.next_request(window) else { break };
            self.pulls.requested(now);
            self.outputs.push(Output::SendPeer(id, message));
        }
        self.finish_if_complete(id)
    }

    fn finish_if_complete(&mut self, id: PullId) -> Result<(), Fatal> {
        let Some(pull) = self.pulls.pulls.get_mut(&id) else { return Ok(()) };
        let (session, replica_id) = (pull.session, pull.replica);
        let Some(replica) = self.replicas.get_mut(&replica_id) else { return Ok(()) };
        let Work::Resync(puller) = &pull.work else { return Ok(()) };
        if !puller.is_complete(replica.position()) {
            return Ok(());
        }
        let order = puller.order().clone();
        let (done_bytes, total_bytes) = puller.progress_bytes();
        let (persist, state) = match order.mode {
            ResyncMode::Join => (replica.finish_join(&order), ResyncState::Complete),
            ResyncMode::Round => (replica.finish_round(puller.rest()), ResyncState::RoundDone),
        };
        // S2: reported when the completion record is durable, and with it everything before.
        let lsn = self.persist(replica_id, &persist)?;
        let report = ResyncReport { replica: replica_id, epoch: order.epoch, done_bytes, total_bytes, state };
        self.effects.durable_at(lsn, replica_id, persist.position.unwrap_or_default(), self.stopwatch);
        self.effects.at(lsn, Effect::Resynced { session, report });
        tracing::info!(replica = %replica_id, epoch = %order.epoch, ?state, bytes = done_bytes, "resync ends");
        self.close_pull(id);
        self.lacking_room.remove(&replica_id);
        Ok(())
    }

    /// Ends a pull. A resync leaves its remainder (rule S5).
    pub(super) fn end_pull(&mut self, id: PullId) -> Option<Pull> {
        let pull = self.close_pull(id)?;
        if let (Work::Resync(puller), Some(replica)) = (&pull.work, self.replicas.get_mut(&pull.replica)) {
            let rest = puller.rest();
            self.lacking_room.insert(pull.replica, rest.extents_without_room());
            replica.keep_rest(rest);
        }
        Some(pull)
    }

    fn close_pull(&mut self, id: PullId) -> Option<Pull> {
        let pull = self.pulls.remove(id)?;
        self.forget_held_for(id);
        self.outputs.push(Output::ClosePeer(id));
        Some(pull)
    }

    /// Stores an extent from a peer. If blocks of it were written meanwhile, its data in the new slot is of no use.
    pub(super) fn store(
        &mut self,
        replica: ReplicaId,
        pulled: PulledExtent,
        place: Option<PlaceId>,
    ) -> Result<(), quoin_store::Error> {
        let PulledExtent { extent, version, keep_blocks, checksums, zero_mask, loss, .. } = pulled;
        let (engine, bytes) = (&mut self.engine, pulled.data.len() as u64);
        match place.filter(|_| keep_blocks == 0) {
            Some(place) => {
                engine.put_placed_extent(replica, extent, version, &checksums, zero_mask, place)?
            }
            None => engine.put_extent(
                replica,
                ExtentContent::new(extent, pulled.info(), pulled.data),
                keep_blocks,
            )?,
        };
        self.counters.pulled_bytes += bytes;
        self.mended(Site::live(replica, extent), loss);
        Ok(())
    }

    pub(super) fn fail_pull(&mut self, id: PullId, refusal: Refusal) {
        let Some(pull) = self.end_pull(id) else { return };
        if let Work::Repair(repairer) = &pull.work {
            let order = repairer.order();
            self.damages.failed(Site::of(order), order.source.replica);
        }
        if let Work::Resync(puller) = pull.work {
            if let Some(replica) = self.replicas.get_mut(&pull.replica) {
                replica.abandon_resync();
            }
            let progress = puller.progress_bytes();
            self.report(pull.session, puller.order(), progress, ResyncState::Failed(refusal));
        }
    }

    fn report(&mut self, session: SessionId, order: &Resync, progress: (u64, u64), state: ResyncState) {
        let (done_bytes, total_bytes) = progress;
        let report =
            ResyncReport { replica: order.replica, epoch: order.epoch, done_bytes, total_bytes, state };
        self.send(session, Message::ResyncReport(report));
    }

    /// The replica's own extents with a version above `since`, which may include a divergent tail that has to go.
    fn own_changes(&self, id: ReplicaId, since: Seq) -> Result<Vec<ExtentIndex>, quoin_store::Error> {
        let mut own = Vec::new();
        let mut from = ExtentIndex::ZERO;
        loop {
            let page = self.engine.changed_since(id, View::Live, since, from, OWN_PAGE)?;
            own.extend(page.iter().map(|(extent, _)| *extent));
            match page.last() {
                Some((last, _)) if page.len() == OWN_PAGE => from = last.next(),
                _ => return Ok(own),
            }
        }
    }
}
