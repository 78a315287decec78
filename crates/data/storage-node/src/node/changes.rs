//! Tells what has changed in a replica or one of its snapshots, at once from the engine's maps.

use super::damage::{Site, extents};
use super::snapshots::view;
use super::{Fatal, Node, refusal_or_fatal};
use quoin_store::{Error, MapRead};
use quoin_types::{ReplicaId, Seq, SessionId, SnapshotId, mark};
use quoin_wire::{ChangedBlocks, Changes, ChangesReply, Message, Point, Refusal, Since, Subject};

impl Node {
    /// The map entries that must be read before the answer, unless that will be a refusal.
    pub(super) fn uncached_for_changes(&self, asked: &Changes) -> Option<MapRead> {
        let (view, since) = (view(asked.of.snapshot()), self.seq_of(asked.replica, asked.since).ok()?);
        self.engine.uncached_for_changes(asked.replica, view, since, asked.offset, asked.length)
    }

    pub(super) fn answer_changes(&mut self, session: SessionId, asked: &Changes) -> Result<(), Fatal> {
        let result = match self.may_compare(asked) {
            Ok((since, point)) => self.changes(asked, since, point)?,
            Err(refusal) => Err(refusal),
        };
        self.reply_to_changes(session, asked, result);
        Ok(())
    }

    pub(super) fn reply_to_changes(
        &mut self,
        session: SessionId,
        asked: &Changes,
        result: Result<ChangedBlocks, Refusal>,
    ) {
        self.counters.refused += u64::from(result.is_err());
        let reply =
            ChangesReply { id: asked.id, replica: asked.replica, snapshot: asked.of.snapshot(), result };
        self.send(session, Message::ChangesReply(reply));
    }

    /// R0, N7: whether the replica may answer. Returns the version to compare with, and the point of a snapshot.
    fn may_compare(&self, asked: &Changes) -> Result<(Seq, Option<Point>), Refusal> {
        let Changes { replica: id, of, since, offset, length, .. } = *asked;
        match of {
            Subject::Live { epoch, after } => {
                self.may_read_range(id, epoch, after, &(offset..offset.saturating_add(length)))?;
                Ok((self.seq_of(id, since)?, None))
            }
            Subject::Snapshot(snapshot) => {
                self.may_read_snapshots(id)?;
                let (own, since) = (self.snapshot_seq(id, snapshot)?, self.seq_of(id, since)?);
                // The versions in a snapshot say nothing about what came after it.
                if since > own {
                    return Err(Refusal::WrongState);
                }
                Ok((since, self.replicas.get(&id).and_then(|replica| replica.point_of(own))))
            }
        }
    }

    fn seq_of(&self, id: ReplicaId, since: Since) -> Result<Seq, Refusal> {
        let replica = self.replicas.get(&id).ok_or(Refusal::UnknownReplica)?;
        match since {
            Since::Beginning => Ok(Seq::ZERO),
            Since::Snapshot(snapshot) => self.snapshot_seq(id, snapshot),
            Since::Point(point) if replica.has_passed(point) => Ok(point.seq),
            Since::Point(_) => Err(Refusal::WrongState),
        }
    }

    fn snapshot_seq(&self, id: ReplicaId, snapshot: SnapshotId) -> Result<Seq, Refusal> {
        self.engine.snapshot_seq(id, snapshot).map_err(|_| Refusal::LacksSnapshot)
    }

    fn changes(
        &mut self,
        asked: &Changes,
        since: Seq,
        point: Option<Point>,
    ) -> Result<Result<ChangedBlocks, Refusal>, Fatal> {
        let (replica, snapshot) = (asked.replica, asked.of.snapshot());
        let error = match self.engine.changes(replica, view(snapshot), since, asked.offset, asked.length) {
            Ok(runs) => return Ok(Ok(ChangedBlocks { runs, point })),
            Err(error) => error,
        };
        if let (Error::Corrupt { .. }, Some(extent)) = (&error, extents(asked.offset, asked.length).next()) {
            mark!("changes.damaged_entry");
            self.met_damage(Site { replica, snapshot, extent });
        }
        refusal_or_fatal(error).map(Err)
    }
}
