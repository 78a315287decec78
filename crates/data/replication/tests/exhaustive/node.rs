//! A storage node around the real `Replica`, `Puller` and `Repairer`. It is the node of `tests/cluster` without delays:
//! what takes time there is a separate action here, or happens at once if the bounds say so.

use crate::store::{Image, Record, Store};
use bytes::Bytes;
use quoin_replication::Timing;
use quoin_replication::replica::{Persist, PullError, Puller, Repairer, Replica, ReplicaMeta, Take, Verdict};
use quoin_types::extent::{ExtentInfo, Loss};
use quoin_types::{
    BLOCK_BYTES, BLOCKS_PER_EXTENT, EXTENT_BYTES, ExtentIndex, Moment, ReplicaId, Seq, SessionId, SnapshotId,
};
use quoin_wire::*;

/// The message on its way between this node and the peer that it pulls from. There is only one at a time.
#[derive(Clone, Debug)]
pub(crate) enum Pull {
    Question(Message),
    Answer(Message),
}

/// A message to the gateway at the other end of a session.
pub(crate) type Sent = (SessionId, Message);

#[derive(Clone, Debug)]
pub(crate) struct Node {
    pub(crate) replica: Replica,
    pub(crate) store: Store,
    puller: Option<Puller>,
    repairer: Option<Repairer>,
    pub(crate) pull: Option<Pull>,
    /// Answers that go out with the next sync.
    waiting: Vec<Sent>,
    /// The disk names an earlier boot until the next sync. A start before that counts as after a loss of power.
    other_boot: bool,
}

impl Node {
    pub(crate) fn new(id: ReplicaId, timing: Timing) -> Self {
        Self {
            replica: Replica::create(id, ReplicaMeta::default(), timing),
            store: Store::default(),
            puller: None,
            repairer: None,
            pull: None,
            waiting: Vec::new(),
            other_boot: false,
        }
    }

    /// The number of records that are accepted but not durable.
    pub(crate) fn tail(&self) -> usize {
        self.store.tail.len()
    }

    pub(crate) fn needs_sync(&self) -> bool {
        self.tail() > 0 || !self.waiting.is_empty()
    }

    /// Restarts the process. With `kept`, power was lost, and this many records of the tail are left.
    pub(crate) fn restart(&mut self, kept: Option<usize>, now: Moment, timing: Timing) {
        self.store.lose_after(kept.unwrap_or(usize::MAX));
        self.other_boot |= kept.is_some();
        (self.puller, self.repairer, self.pull) = (None, None, None);
        self.waiting.clear();
        let Image { meta, position, .. } = self.store.live.clone();
        let (replica, persist) =
            Replica::restore(self.replica.id(), meta, position, self.other_boot, now, timing);
        self.replica = replica;
        if let Some(persist) = persist {
            self.store.append(Record::Meta(persist));
        }
    }

    /// Whether a revert would lose anything.
    pub(crate) fn has_changed(&self) -> bool {
        self.store.first.as_ref().is_some_and(|first| *first != self.store.live)
    }

    /// Restarts the process with an earlier image of the disk, which nothing gives away.
    pub(crate) fn revert(&mut self, now: Moment, timing: Timing) {
        self.store.durable = self.store.first.take().unwrap_or_default();
        self.store.tail.clear();
        self.restart(None, now, timing);
    }

    /// `fdatasync` has returned for everything that was written.
    pub(crate) fn sync(&mut self, out: &mut Vec<Sent>) {
        let position = self.store.make_durable();
        self.other_boot = false;
        self.replica.made_durable(position);
        let session = self.replica.session();
        out.extend(self.waiting.drain(..).filter(|(asked, _)| session == Some(*asked)));
        self.tell_positions(out);
    }

    pub(crate) fn on_message(
        &mut self,
        session: SessionId,
        message: Message,
        now: Moment,
        out: &mut Vec<Sent>,
    ) {
        match message {
            Message::Open(open) => self.on_open(session, &open, now, out),
            Message::StartEpoch(start) => self.on_start_epoch(session, &start, out),
            Message::Write(write) => self.on_write(session, &write, out),
            Message::Settle(settle) => match self.replica.settle(session, settle.epoch, settle.seq) {
                Ok(persist) => self.persist(persist),
                Err(reason) => self.refuse(session, settle.epoch, settle.seq, reason, out),
            },
            Message::Read(read) => {
                let result = match self.replica.may_read(read.epoch, read.after) {
                    Err(refusal) => ReadResult::Refused(refusal),
                    Ok(()) if self.store.live.lost >> (read.offset / BLOCK_BYTES) & 1 == 1 => {
                        ReadResult::Mismatch {
                            extent: ExtentIndex::ZERO,
                            version: Some(self.store.live.version),
                        }
                    }
                    Ok(()) => block_of(self.store.live.blocks[(read.offset / BLOCK_BYTES) as usize]),
                };
                out.push((
                    session,
                    Message::ReadReply(ReadReply { id: read.id, replica: read.replica, result, times: None }),
                ));
            }
            Message::Heartbeat(heartbeat) => {
                let mut granted = heartbeat.replicas;
                let instance = heartbeat.instance;
                granted.retain(|(_, epoch)| self.replica.grant_lease(now, session, instance, *epoch));
                out.push((
                    session,
                    Message::HeartbeatReply(HeartbeatReply {
                        stamp: heartbeat.stamp,
                        granted,
                        disk_fault: None,
                    }),
                ));
            }
            Message::Snapshot(snapshot) => self.on_snapshot(session, &snapshot, out),
            Message::Resync(order) => self.on_resync(session, order, out),
            Message::Repair(order) => self.on_repair(session, order),
            other => panic!("a gateway does not send {other:?}"),
        }
    }

    fn persist(&mut self, persist: Option<Persist>) {
        if let Some(persist) = persist {
            self.store.append(Record::Meta(persist));
        }
    }

    fn on_open(&mut self, session: SessionId, open: &Open, now: Moment, out: &mut Vec<Sent>) {
        let reply =
            |result| Message::OpenReply(OpenReply { replica: open.replica, epoch: open.epoch, result });
        match self.replica.open(session, open) {
            Ok(persist) => {
                (self.puller, self.repairer, self.pull) = (None, None, None);
                self.persist(Some(persist));
                self.waiting.push((session, reply(Ok(self.replica.report(Seq::ZERO, now)))));
            }
            Err(refusal) => out.push((session, reply(Err(refusal)))),
        }
    }

    fn on_start_epoch(&mut self, session: SessionId, start: &StartEpoch, out: &mut Vec<Sent>) {
        let (replica, epoch) = (start.replica, start.epoch);
        let reply = |result| Message::StartEpochReply(StartEpochReply { replica, epoch, result });
        match self.replica.start_epoch(session, start) {
            Ok(persist) => {
                self.persist(persist);
                self.waiting.push((session, reply(Ok(()))));
            }
            Err(refusal) => out.push((session, reply(Err(refusal)))),
        }
    }

    fn on_write(&mut self, session: SessionId, write: &Write, out: &mut Vec<Sent>) {
        if self.replica.take(session, write.epoch, write.seq) == Ok(Take::Append)
            && self.puller.as_ref().is_some_and(|puller| puller.may_write_live().is_err())
        {
            self.fail_pull(Refusal::LacksSnapshot, out);
        }
        match self.replica.take(session, write.epoch, write.seq) {
            Ok(Take::Append) => {
                self.repairer.iter_mut().for_each(|repairer| repairer.wrote_live(write.offset, BLOCK_BYTES));
                if let Some(puller) = &mut self.puller {
                    puller.wrote_live(write.offset, BLOCK_BYTES);
                }
                let block = (write.offset / BLOCK_BYTES) as usize;
                self.store.append(Record::Write { seq: write.seq, block, value: write.data[0] });
                self.replica.appended(write.seq);
                self.tell_positions(out);
                self.finish_pull();
                self.finish_repair();
            }
            Ok(Take::Known) => self.tell_positions(out),
            Err(reason) => self.refuse(session, write.epoch, write.seq, reason, out),
        }
    }

    fn on_snapshot(&mut self, session: SessionId, snapshot: &Snapshot, out: &mut Vec<Sent>) {
        let Snapshot { epoch, seq, snapshot: id, .. } = *snapshot;
        match self.replica.take_snapshot(session, epoch, seq) {
            Ok(Take::Append) => {
                self.store.append(Record::Snapshot { point: SnapshotPoint { id, seq }, is_in_stream: true });
                self.replica.appended(seq);
                self.tell_positions(out);
                self.finish_pull();
            }
            Ok(Take::Known) => self.tell_positions(out),
            Err(reason) => self.refuse(session, epoch, seq, reason, out),
        }
    }

    fn refuse(
        &self,
        session: SessionId,
        epoch: quoin_types::Epoch,
        seq: Seq,
        reason: Refusal,
        out: &mut Vec<Sent>,
    ) {
        out.push((session, Message::Refused(Refused { replica: self.replica.id(), epoch, seq, reason })));
    }

    fn tell_positions(&self, out: &mut Vec<Sent>) {
        let tells = self.replica.counts() || self.puller.is_some();
        let Some(session) = self.replica.session().filter(|_| tells) else { return };
        let position = Position {
            replica: self.replica.id(),
            epoch: self.replica.meta().promise.epoch,
            accepted: self.store.live.position.min(self.replica.position()),
            durable: self.replica.durable(),
            times: None,
        };
        let positions = Positions { replicas: vec![position], ..Positions::default() };
        out.push((session, Message::Positions(positions)));
    }
}

/// Both sides of a resync.
impl Node {
    fn on_resync(&mut self, session: SessionId, order: Resync, out: &mut Vec<Sent>) {
        match self.replica.begin_resync(session, &order) {
            Ok((persist, since)) => {
                self.store.append(Record::Meta(persist));
                self.repairer = None;
                self.puller.insert(Puller::new(order, since, EXTENT_BYTES)).resume(&self.replica);
                self.ask();
            }
            Err(refusal) => out.push((session, report_of(&order, ResyncState::Failed(refusal)))),
        }
    }

    /// The replica that is pulled from.
    pub(crate) fn source(&self) -> Option<usize> {
        let source = self.puller.as_ref().map(|puller| &puller.order().source);
        Some(source.or(self.repairer.as_ref().map(|repairer| &repairer.order().source))?.replica.0 as usize)
    }

    fn ask(&mut self) {
        if let Some(puller) = &mut self.puller
            && let Some(point) = puller.snapshot_due()
        {
            self.store.append(Record::Snapshot { point, is_in_stream: false });
            puller.made_snapshot();
        }
        let question = self.puller.as_mut().and_then(|puller| puller.next_request(1));
        self.pull = question.map(Pull::Question);
        self.finish_pull();
    }

    /// The answer to a peer's request, or `None` if this node is behind, and the peer must ask again later.
    pub(crate) fn answer(&self, question: &Message) -> Option<Message> {
        let (replica, position) = (&self.replica, self.replica.state().seq);
        let answer =
            match question {
                Message::ListSnapshots(header) => {
                    let may = replica.may_pull(*header);
                    let result = may.map(|()| {
                        (position, self.snapshots().into_iter().filter(|it| it.seq <= position).collect())
                    });
                    Message::SnapshotList(SnapshotList { replica: header.replica, result })
                }
                Message::List(list) => {
                    let info = replica.may_pull(list.header).and_then(|()| self.info(list.view, 0));
                    let listed = |info: ExtentInfo| (info.version > list.since).then_some(ExtentIndex::ZERO);
                    let result = info.map(|info| (position, listed(info).into_iter().collect()));
                    Message::ListReply(ListReply { replica: list.header.replica, result })
                }
                Message::Fetch(fetch) => {
                    let info = replica.may_pull(fetch.header).and_then(|()| self.info(fetch.view, 0));
                    let result = info.map(|ExtentInfo { version, zero_mask, checksums, loss }| {
                        FetchedExtent { position, version, zero_mask, checksums, loss, data: Bytes::new() }
                    });
                    Message::FetchReply(FetchReply {
                        replica: fetch.header.replica,
                        extent: fetch.extent,
                        result,
                    })
                }
                other => panic!("a peer does not ask {other:?}"),
            };
        let behind = matches!(
            answer,
            Message::SnapshotList(SnapshotList { result: Err(Refusal::Behind), .. })
                | Message::ListReply(ListReply { result: Err(Refusal::Behind), .. })
                | Message::FetchReply(FetchReply { result: Err(Refusal::Behind), .. })
        );
        (!behind).then_some(answer)
    }

    fn snapshots(&self) -> Vec<SnapshotPoint> {
        self.store.live.snapshot.iter().map(|(point, ..)| *point).collect()
    }

    /// Blocks of one byte are sent in place of their checksums. They are marked as zeros, so that they need no data, except
    /// for the lost ones and those in `compared`.
    fn info(&self, view: Option<SnapshotId>, compared: u16) -> Result<ExtentInfo, Refusal> {
        let Image { blocks, version, lost, snapshot, .. } = self.store.live;
        let (blocks, version, lost) = match (view, snapshot) {
            (None, _) => (blocks, version, lost),
            (Some(_), Some((_, blocks, version))) => (blocks, version, 0),
            (Some(_), None) => return Err(Refusal::LacksSnapshot),
        };
        let mut checksums = [0; BLOCKS_PER_EXTENT as usize];
        checksums.iter_mut().zip(blocks).for_each(|(place, value)| *place = value.into());
        Ok(ExtentInfo { version, zero_mask: !(lost | compared), checksums, loss: Loss::of(lost) })
    }

    /// The peer's answer arrives.
    pub(crate) fn on_answer(&mut self, now: Moment, out: &mut Vec<Sent>) {
        let Some(Pull::Answer(answer)) = self.pull.take() else { return };
        if let (Some(repairer), Message::FetchReply(reply)) = (&mut self.repairer, &answer) {
            if repairer.on_fetch(reply.clone()).is_err() {
                self.repairer = None;
            }
            return self.finish_repair();
        }
        let (own, snapshots) = (self.info(None, 1).ok(), self.snapshots());
        let Some(puller) = &mut self.puller else { return };
        let pulled = match answer {
            Message::SnapshotList(reply) => puller.on_snapshots(reply, &snapshots, |_| true).map(|stage| {
                let stage = stage?;
                stage.delete.iter().for_each(|_| self.store.append(Record::DeleteSnapshot));
                let is_wanted = self.store.live.version > stage.since || self.store.live.lost != 0;
                puller.begin_stage(is_wanted.then_some(ExtentIndex::ZERO));
                None
            }),
            Message::ListReply(reply) => puller.on_list(reply).map(|_| None),
            Message::FetchReply(reply) => puller.on_fetch(reply),
            other => panic!("a peer does not answer {other:?}"),
        };
        match pulled {
            Ok(Some(mut pulled)) => {
                if pulled.loss.is_some()
                    && let Err(refusal) = puller.weigh_loss(&mut pulled, own)
                {
                    self.replica.source_is_damaged(puller.order().source.replica, now);
                    return self.fail_pull(refusal, out);
                }
                self.store.append(Record::Pulled(pulled));
                self.ask();
            }
            Ok(None) => self.ask(),
            Err(PullError::LacksSnapshot) => self.fail_pull(Refusal::LacksSnapshot, out),
            Err(_) => self.fail_pull(Refusal::Behind, out),
        }
    }

    /// Ends a resync or a repair.
    pub(crate) fn fail_pull(&mut self, refusal: Refusal, out: &mut Vec<Sent>) {
        (self.repairer, self.pull) = (None, None);
        let Some(puller) = self.puller.take() else { return };
        self.replica.abandon_resync();
        if let Some(session) = self.replica.session() {
            out.push((session, report_of(puller.order(), ResyncState::Failed(refusal))));
        }
    }

    fn finish_pull(&mut self) {
        let position = self.replica.position();
        let Some(puller) = self.puller.take_if(|puller| puller.is_complete(position)) else { return };
        self.pull = None;
        let (persist, state) = match puller.order().mode {
            ResyncMode::Join => (self.replica.finish_join(puller.order()), ResyncState::Complete),
            ResyncMode::Round => (self.replica.finish_round(puller.rest()), ResyncState::RoundDone),
        };
        self.store.append(Record::Meta(persist));
        let Some(session) = self.replica.session() else { return };
        self.waiting.push((session, report_of(puller.order(), state)));
    }
}

/// R3: the repair of a lost block.
impl Node {
    pub(crate) fn ask_for_repair(&self, out: &mut Vec<Sent>) {
        let damaged = Damaged {
            replica: self.replica.id(),
            epoch: self.replica.meta().promise.epoch,
            extent: ExtentIndex::ZERO,
            version: Some(self.store.live.version),
            tried: Vec::new(),
            snapshot: None,
        };
        out.extend(self.replica.session().map(|session| (session, Message::Damaged(damaged))));
    }

    fn on_repair(&mut self, session: SessionId, order: Repair) {
        let Image { lost, version, .. } = self.store.live;
        let is_free = self.replica.counts() && self.source().is_none();
        if self.replica.check_promise(session, order.epoch).is_ok()
            && is_free
            && lost != 0
            && order.version == Some(version)
        {
            let repairer = self.repairer.insert(Repairer::new(order, self.replica.state().epoch, lost));
            self.pull = Some(Pull::Question(repairer.request(self.replica.position())));
        }
    }

    fn finish_repair(&mut self) {
        let Some(repairer) = &self.repairer else { return };
        // Without a checksum of its own to compare, which is the harder case.
        let own =
            self.info(None, 0).ok().map(|own| ExtentInfo { zero_mask: u16::MAX, loss: Loss::NONE, ..own });
        match repairer.verdict(self.replica.position(), own) {
            Verdict::NotYet => return,
            Verdict::Store(pulled) => self.store.append(Record::Pulled(pulled)),
            Verdict::Overwritten | Verdict::Differs | Verdict::Lacks => {}
        }
        (self.repairer, self.pull) = (None, None);
    }
}

fn report_of(order: &Resync, state: ResyncState) -> Message {
    let (replica, epoch) = (order.replica, order.epoch);
    Message::ResyncReport(ResyncReport { replica, epoch, done_bytes: 0, total_bytes: 0, state })
}

/// The answer to a read: a whole block, as the wire format requires.
fn block_of(value: u8) -> ReadResult {
    let mut data = vec![0; BLOCK_BYTES as usize];
    data[0] = value;
    ReadResult::Data { checksums: block_checksums(&data), data: data.into() }
}
