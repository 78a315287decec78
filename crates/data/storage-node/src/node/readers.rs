//! Serves those who read snapshots (rule N7): gateways, and programs that may do nothing else.

use super::damage::{Site, extents};
use super::reads::PendingPlan;
use super::uncached::Then;
use super::{Fatal, Node, ReadJob, refusal_or_fatal};
use quoin_store::{Error, ReadOutcome, ReadPlan, View};
use quoin_types::collections::HashMap;
use quoin_types::{ExtentIndex, ReplicaId, SessionId, mark};
use quoin_wire::{Changes, Message, READER_BYTES_MAX, ReadReply, ReadResult, ReadSnapshot, Refusal};

/// Bounds the memory for answers, which are many thousand times as large as the requests.
#[derive(Debug, Default)]
pub(super) struct Readers {
    /// The bytes that each session has asked for, and whose answers the shell has not taken yet.
    asked: HashMap<SessionId, u64>,
    /// The part of them whose answers are among the node's outputs.
    answered: Vec<(SessionId, u64)>,
}

impl Readers {
    /// Counts a request, unless its session has asked for too much.
    fn admit(&mut self, session: SessionId, bytes: u64) -> bool {
        let asked = self.asked.get(&session).copied().unwrap_or(0) + bytes;
        if asked <= READER_BYTES_MAX {
            self.asked.insert(session, asked);
        }
        asked <= READER_BYTES_MAX
    }

    /// From here on, the shell bounds what a session has not fetched.
    pub(super) fn answers_are_taken(&mut self) {
        for (session, bytes) in self.answered.drain(..) {
            let left = self.asked.remove(&session).expect("an answer has a request") - bytes;
            self.asked.extend((left > 0).then_some((session, left)));
        }
    }
}

impl Node {
    /// N7: whether the replica may answer for the snapshots that it has.
    pub(super) fn may_read_snapshots(&self, id: ReplicaId) -> Result<(), Refusal> {
        self.replicas.get(&id).ok_or(Refusal::UnknownReplica)?.may_read_snapshots()
    }

    pub(super) fn on_snapshot_changes(&mut self, session: SessionId, asked: &Changes) -> Result<(), Fatal> {
        if !self.readers.admit(session, Changes::COUNTS_AS_BYTES) {
            self.reply_to_changes(session, asked, Err(Refusal::WrongState));
            return Ok(());
        }
        match self.uncached_for_changes(asked) {
            Some(entries) => self.read_entries(session, entries, Then::SnapshotChanges(*asked)),
            None => self.finish_snapshot_changes(session, asked)?,
        }
        Ok(())
    }

    pub(super) fn finish_snapshot_changes(
        &mut self,
        session: SessionId,
        asked: &Changes,
    ) -> Result<(), Fatal> {
        self.readers.answered.push((session, Changes::COUNTS_AS_BYTES));
        self.answer_changes(session, asked)
    }

    pub(super) fn on_read_snapshot(&mut self, session: SessionId, read: ReadSnapshot) -> Result<(), Fatal> {
        let length = u64::from(read.length);
        if !self.readers.admit(session, length) {
            self.send_snapshot_reply(session, &read, ReadResult::Refused(Refusal::WrongState));
            return Ok(());
        }
        match self.engine.uncached(read.replica, View::Snapshot(read.snapshot), read.offset, length) {
            Some(entries) => self.read_entries(session, entries, Then::ReadSnapshot(read)),
            None => self.plan_snapshot_read(session, read)?,
        }
        Ok(())
    }

    pub(super) fn plan_snapshot_read(&mut self, session: SessionId, read: ReadSnapshot) -> Result<(), Fatal> {
        let ReadSnapshot { replica, snapshot, offset, length, .. } = read;
        let result = match self.may_read_snapshots(replica) {
            Ok(()) => match self.engine.read(replica, View::Snapshot(snapshot), offset, u64::from(length)) {
                Ok(plan) => return self.start_read(ReadJob::new(session, PendingPlan::Snapshot(read, plan))),
                Err(error) => self.snapshot_read_failed(&read, error)?,
            },
            Err(refusal) => {
                mark!("readers.copy_refuses");
                ReadResult::Refused(refusal)
            }
        };
        self.answer_snapshot_read(session, &read, result);
        Ok(())
    }

    pub(super) fn finish_snapshot_read(
        &mut self,
        session: SessionId,
        read: ReadSnapshot,
        plan: ReadPlan,
    ) -> Result<(), Fatal> {
        // N7: checked again, because a resync may have begun, or the snapshot been deleted, while the disk was read.
        let still_has =
            |()| self.engine.snapshot_seq(read.replica, read.snapshot).map_err(|_| Refusal::LacksSnapshot);
        if let Err(refusal) = self.may_read_snapshots(read.replica).and_then(still_has) {
            self.answer_snapshot_read(session, &read, ReadResult::Refused(refusal));
            return Ok(());
        }
        let result = match self.engine.finish_read(plan) {
            Ok(ReadOutcome::Data { data, checksums }) => self.served(checksums, data),
            Ok(ReadOutcome::Retry(plan)) => {
                return self.start_read(ReadJob::new(session, PendingPlan::Snapshot(read, plan)));
            }
            Ok(ReadOutcome::Mismatch { block, version }) => {
                self.met_damage(site(&read, block.extent()));
                ReadResult::Mismatch { extent: block.extent(), version }
            }
            Err(error) => self.snapshot_read_failed(&read, error)?,
        };
        self.answer_snapshot_read(session, &read, result);
        Ok(())
    }

    /// The answer to a read that the engine could not serve.
    fn snapshot_read_failed(&mut self, read: &ReadSnapshot, error: Error) -> Result<ReadResult, Fatal> {
        let (offset, length) = (read.offset, u64::from(read.length));
        let mut sites = extents(offset, length).map(|extent| site(read, extent));
        let damaged = match &error {
            Error::Corrupt { .. } => {
                sites.find(|site| self.own_version(*site) == Ok(None)).inspect(|site| self.met_damage(*site))
            }
            Error::Io { .. } => {
                tracing::error!(replica = %read.replica, offset, length, %error, "the device cannot read data");
                self.counters.damaged += 1;
                self.device_failed_read(extents(offset, length).map(|extent| site(read, extent)));
                // Inspecting each extent will show which ones are damaged.
                sites.inspect(|site| self.suspect(*site)).min()
            }
            _ => None,
        };
        let Some(site) = damaged else { return Ok(ReadResult::Refused(refusal_or_fatal(error)?)) };
        Ok(ReadResult::Mismatch { extent: site.extent, version: self.own_version(site).ok().flatten() })
    }

    fn answer_snapshot_read(&mut self, session: SessionId, read: &ReadSnapshot, result: ReadResult) {
        self.readers.answered.push((session, u64::from(read.length)));
        // F9: a disk that fails as a whole may work again, so nobody may take its blocks for lost.
        let is_in_doubt = matches!(result, ReadResult::Mismatch { .. }) && self.disk_fault().is_some();
        let result = if is_in_doubt { ReadResult::Refused(Refusal::Disk) } else { result };
        self.send_snapshot_reply(session, read, result);
    }

    fn send_snapshot_reply(&mut self, session: SessionId, read: &ReadSnapshot, result: ReadResult) {
        self.counters.refused += u64::from(matches!(result, ReadResult::Refused(_)));
        self.send(
            session,
            Message::ReadSnapshotReply(ReadReply { id: read.id, replica: read.replica, result, times: None }),
        );
    }
}

fn site(read: &ReadSnapshot, extent: ExtentIndex) -> Site {
    Site { replica: read.replica, snapshot: Some(read.snapshot), extent }
}
