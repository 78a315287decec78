//! Handles gateways' messages: promises, epochs, writes, reads, leases and resyncs.

use super::effects::Effect;
use super::{Fatal, Node, refusal_or_fatal};
use quoin_replication::replica::Take;
use quoin_store::{Engine, Lsn, PlaceId};
use quoin_types::{EXTENT_BYTES, Epoch, InstanceId, Moment, ReplicaId, Seq, SessionId};
use quoin_wire::{
    Heartbeat, HeartbeatReply, Marks, Message, Open, OpenReply, Refusal, Refused, Speaker, StartEpoch,
    StartEpochReply, Write, Zero,
};

impl Node {
    /// Handles a gateway's message whose turn has come. `place` names the data that is in its slots already.
    pub(super) fn handle_gateway_message(
        &mut self,
        session: SessionId,
        message: Message,
        place: Option<PlaceId>,
        now: Moment,
    ) -> Result<(), Fatal> {
        match message {
            Message::Write(write) => self.take_write(session, write, place),
            Message::Zero(zero) => self.on_zero(session, zero, Engine::zero),
            Message::Erase(erase) => self.on_zero(session, erase, Engine::erase),
            Message::Snapshot(snapshot) => self.on_snapshot(session, snapshot),
            Message::Read(read) => self.on_read(session, read),
            Message::Sync(replicas) => {
                self.on_sync(session, replicas, now);
                Ok(())
            }
            Message::BlockStatus(request) => self.on_block_status(session, &request),
            Message::Changes(asked) => self.answer_changes(session, &asked),
            Message::Heartbeat(heartbeat) => {
                self.on_heartbeat(session, &heartbeat, now);
                Ok(())
            }
            Message::Open(open) if self.instance_of(session) != Some(open.instance) => {
                self.close(session, "it opened an epoch that belongs to another process");
                Ok(())
            }
            Message::Open(open) => self.on_open(session, &open),
            Message::StartEpoch(start) => self.on_start_epoch(session, &start),
            Message::Settle(settle) => {
                let Some(replica) = self.replicas.get_mut(&settle.replica) else { return Ok(()) };
                match replica.settle(session, settle.epoch, settle.seq) {
                    Ok(Some(persist)) => self.persist(settle.replica, &persist).map(drop),
                    Ok(None) => Ok(()),
                    Err(reason) => {
                        self.refuse(session, settle.replica, settle.epoch, settle.seq, reason);
                        Ok(())
                    }
                }
            }
            Message::Release(release) => {
                let instance = self.instance_of(session);
                if let Some(replica) = self.replicas.get_mut(&release.replica)
                    && instance == Some(release.holder.instance)
                    && let Some(persist) = replica.release(session, release.holder)
                {
                    self.persist(release.replica, &persist)?;
                    self.replica_released(Some(session));
                }
                Ok(())
            }
            Message::Compare(asked) => self.on_compare(session, &asked),
            Message::Distrust(order) => self.on_distrust(session, &order),
            Message::Resync(order) => self.on_resync(session, order, now),
            Message::Repair(order) => {
                self.on_repair(session, order, now);
                Ok(())
            }
            _ => {
                self.close(session, "it sent a message that no gateway sends");
                Ok(())
            }
        }
    }

    fn on_open(&mut self, session: SessionId, open: &Open) -> Result<(), Fatal> {
        let (id, epoch) = (open.replica, open.epoch);
        let result = match self.replicas.get_mut(&id) {
            // C2: an empty or wiped disk never answers for a replica that it no longer has.
            None => Err(Refusal::UnknownReplica),
            Some(replica) => {
                let former = replica.session();
                replica.open(session, open).map(|persist| (persist, former))
            }
        };
        match result {
            Ok((persist, former)) => {
                self.opened_by(session, former);
                // A pull for the former session or epoch is no longer wanted.
                self.drop_pull(id);
                let lsn = self.persist(id, &persist)?;
                self.effects.at(lsn, Effect::Opened { session, replica: id, epoch });
            }
            Err(refusal) => {
                self.counters.refused += 1;
                self.send(
                    session,
                    Message::OpenReply(OpenReply { replica: id, epoch, result: Err(refusal) }),
                );
            }
        }
        Ok(())
    }

    fn on_start_epoch(&mut self, session: SessionId, start: &StartEpoch) -> Result<(), Fatal> {
        let (id, epoch) = (start.replica, start.epoch);
        let result = match self.replicas.get_mut(&id) {
            None => Err(Refusal::UnknownReplica),
            Some(replica) => replica.start_epoch(session, start),
        };
        let refusal = match result {
            Ok(Some(persist)) => {
                self.drop_pull(id);
                self.lacking_room.remove(&id);
                self.delete_snapshots_beyond(id, start.expect.seq)?;
                let lsn = self.persist(id, &persist)?;
                self.effects.at(lsn, Effect::Started { session, replica: id, epoch });
                return Ok(());
            }
            Ok(None) => Ok(()),
            Err(refusal) => Err(refusal),
        };
        self.send(session, Message::StartEpochReply(StartEpochReply { replica: id, epoch, result: refusal }));
        Ok(())
    }

    fn take_write(&mut self, session: SessionId, write: Write, place: Option<PlaceId>) -> Result<(), Fatal> {
        let (id, epoch, seq) = (write.replica, write.epoch, write.seq);
        let (offset, length) = (write.offset, write.data.len() as u64);
        let extents = (offset + length).div_ceil(EXTENT_BYTES) - offset / EXTENT_BYTES;
        if let Some(session) = self.sessions.get_mut(&session) {
            session.touch(extents);
        }
        let changed = write.changed();
        let Write { checksums, data, marks, .. } = write;
        let may_take = self.admit_live(session, id, epoch, seq);
        let appended = self.append(session, (id, epoch, seq), may_take, |engine| match place {
            Some(place) => engine.write_placed(id, seq, offset, &checksums, data, place),
            None if marks != Marks::NONE => {
                engine.write_with_marks(id, seq, offset, &checksums, &data, marks)
            }
            None => engine.write(id, seq, offset, &checksums, data),
        })?;
        if appended {
            self.counters.writes += 1;
            self.counters.write_bytes += length;
            self.work.wrote(id, length);
            self.sync_policy.took(length);
            self.took(id, seq, changed.0, changed.1)?;
        }
        Ok(())
    }

    fn on_zero(
        &mut self,
        session: SessionId,
        zero: Zero,
        apply: impl Fn(&mut Engine, ReplicaId, Seq, u64, u64) -> Result<Lsn, quoin_store::Error>,
    ) -> Result<(), Fatal> {
        let Zero { replica: id, epoch, seq, offset, length } = zero;
        let may_take = self.admit_live(session, id, epoch, seq);
        // Zeroing a range may need new entries in the map, and these may need blocks.
        let zero = |engine: &mut Engine| engine.with_blocks(|engine| apply(engine, id, seq, offset, length));
        if self.append(session, (id, epoch, seq), may_take, zero)? {
            self.took(id, seq, offset, length)?;
        }
        Ok(())
    }

    /// Appends an operation of the stream if `may_take` allows it. If the replica already has it, only reports the
    /// position again. Refuses it if it is not allowed or has no room. Returns whether it was appended.
    pub(super) fn append(
        &mut self,
        session: SessionId,
        (id, epoch, seq): (ReplicaId, Epoch, Seq),
        may_take: Result<Take, Refusal>,
        append: impl FnOnce(&mut Engine) -> Result<Lsn, quoin_store::Error>,
    ) -> Result<bool, Fatal> {
        let reason = match may_take {
            Ok(Take::Append) => match self.charging(self.party_of(id), |node| append(&mut node.engine)) {
                Ok(_) => return Ok(true),
                Err(error) => refusal_or_fatal(error)?,
            },
            Ok(Take::Known) => {
                self.moved.insert(id);
                return Ok(false);
            }
            Err(reason) => reason,
        };
        self.refuse(session, id, epoch, seq, reason);
        Ok(false)
    }

    /// The gateway's process at the other end of a session.
    fn instance_of(&self, session: SessionId) -> Option<InstanceId> {
        match self.sessions.get(&session)?.speaker {
            Speaker::Gateway(instance) => Some(instance),
            Speaker::Peer(_) | Speaker::Reader => None,
        }
    }

    pub(super) fn may_take(
        &self,
        session: SessionId,
        id: ReplicaId,
        epoch: Epoch,
        seq: Seq,
    ) -> Result<Take, Refusal> {
        self.replicas.get(&id).ok_or(Refusal::UnknownReplica)?.take(session, epoch, seq)
    }

    pub(super) fn took(&mut self, id: ReplicaId, seq: Seq, offset: u64, length: u64) -> Result<(), Fatal> {
        if let Some(replica) = self.replicas.get_mut(&id) {
            replica.appended(seq);
        }
        self.appended.entry(id).or_insert(self.stopwatch);
        self.damages.written(id, offset, length);
        self.took_live(id, offset, length)
    }

    fn on_heartbeat(&mut self, session: SessionId, heartbeat: &Heartbeat, now: Moment) {
        let mut granted = Vec::with_capacity(heartbeat.replicas.len());
        for (id, epoch) in &heartbeat.replicas {
            let Some(replica) = self.replicas.get_mut(id) else { continue };
            if replica.grant_lease(now, session, heartbeat.instance, *epoch) {
                granted.push((*id, *epoch));
            }
        }
        let reply = HeartbeatReply { stamp: heartbeat.stamp, granted, disk_fault: self.disk_fault() };
        self.send(session, Message::HeartbeatReply(reply));
    }

    pub(super) fn refuse(
        &mut self,
        session: SessionId,
        replica: ReplicaId,
        epoch: Epoch,
        seq: Seq,
        reason: Refusal,
    ) {
        self.counters.refused += 1;
        self.send(session, Message::Refused(Refused { replica, epoch, seq, reason }));
    }
}
