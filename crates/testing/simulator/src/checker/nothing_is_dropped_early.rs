//! D1: a copy that has voted is dropped only when its segment has enough others, and a majority of those has every write
//! that a client was promised to be durable. A storage node drops only what the managers have released.
//!
//! Copies that vanish with their disks are not checked: the simulated operator has ordered that.

use super::Sent;
use quoin_cluster::{Replica, ReplicaState, Segment, Volume};
use quoin_types::collections::{HashMap, HashSet};
use quoin_types::{Epoch, ReplicaId, SegmentId, Seq, VolumeId};
use quoin_wire::Message;

/// What is durable where, and the managers' last state.
#[derive(Default)]
pub(crate) struct Copies {
    /// The last write of each segment that was acknowledged as durable.
    promised: HashMap<SegmentId, (Epoch, Seq)>,
    /// The latest state that each replica has called durable.
    durable: HashMap<ReplicaId, (Epoch, Seq)>,
    have_voted: HashSet<ReplicaId>,
    last: HashMap<VolumeId, Volume>,
}

impl Copies {
    pub(super) fn promised(&mut self, sent: &Sent) {
        let known = self.promised.entry(sent.segment).or_default();
        *known = (sent.epoch, sent.seq).max(*known);
    }

    pub(super) fn node_sends(&mut self, message: &Message) {
        let mut has = |replica, epoch, seq| {
            let known = self.durable.entry(replica).or_default();
            *known = (epoch, seq).max(*known);
        };
        match message {
            Message::Positions(told) => {
                told.replicas.iter().for_each(|one| has(one.replica, one.epoch, one.durable));
            }
            Message::StartEpochReply(reply) if reply.result.is_ok() => {
                has(reply.replica, reply.epoch, Seq::ZERO);
            }
            Message::OpenReply(reply) => {
                let Ok(report) = &reply.result else { return };
                report
                    .history
                    .last()
                    .into_iter()
                    .for_each(|last| has(reply.replica, last.epoch, report.last));
            }
            _ => {}
        }
    }

    /// The managers' state was rebuilt from the disks, which rule C6 covers.
    pub(crate) fn forget_state(&mut self) {
        self.last.clear();
    }

    /// The operator has deleted a volume.
    pub(super) fn forget(&mut self, volume: VolumeId) {
        self.last.remove(&volume);
    }

    /// The managers' state of a volume may have changed.
    pub(super) fn volume_is(&mut self, volume: &Volume) -> Result<(), String> {
        if self.last.get(&volume.id).is_some_and(|last| last.revision == volume.revision) {
            return Ok(());
        }
        // No gateway knows the segments that are still being created, so their copies hold nothing.
        let voters = volume.usable_segments().iter().flat_map(Segment::voters);
        self.have_voted.extend(voters.map(|voter| voter.id));
        let Some(last) = self.last.insert(volume.id, volume.clone()) else {
            return Ok(());
        };
        let wanted = volume.settings.replicas.min(last.settings.replicas) as usize;
        for (index, (before, now)) in (0..).zip(last.segments.iter().zip(&volume.segments)) {
            let is_dropped = |old: &Replica| {
                now.replicas.iter().any(|new| new.id == old.id && new.state == ReplicaState::Dropping)
            };
            for (old, _) in
                before.members().filter(|(old, _)| is_dropped(old) && self.have_voted.contains(&old.id))
            {
                // A segment that lacks copies may still exchange one for another.
                let former = before.members().filter(|(_, role)| role.votes_before()).count();
                let needed = if old.is_outdated() { wanted } else { wanted.min(former) };
                self.check_rest(SegmentId { volume: volume.id, index }, now, needed)
                    .map_err(|why| format!("replica {} is dropped, but {why}", old.id))?;
            }
        }
        Ok(())
    }

    fn check_rest(&self, id: SegmentId, segment: &Segment, needed: usize) -> Result<(), String> {
        let left = segment.voters().count();
        if left < needed {
            return Err(format!("segment {id} has only {left} of {needed} voters"));
        }
        let promised = self.promised.get(&id).copied().unwrap_or_default();
        let has_it = |voter: &Replica| self.durable.get(&voter.id).copied().unwrap_or_default() >= promised;
        if segment.is_majority(has_it) {
            return Ok(());
        }
        Err(format!(
            "write {} of epoch {} is not durable on a majority of the others",
            promised.1, promised.0
        ))
    }

    /// A storage node has dropped a replica.
    pub(super) fn dropped(&self, id: ReplicaId) -> Result<(), String> {
        let mut members = self.last.values().flat_map(|volume| &volume.segments).flat_map(Segment::members);
        match members.any(|(member, _)| member.id == id) {
            true => {
                Err(format!("replica {id} was dropped by its storage node, but the managers count on it"))
            }
            false => Ok(()),
        }
    }
}
