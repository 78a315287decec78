//! A slice of a volume: its replicas, their roles in its configuration, and how these change (rule C1).

use quoin_types::{DiskId, Generation, NodeId, ReplicaId, ReplicaRole, joint};
use std::collections::BTreeSet;

/// How far a replica has come. Only moves forward (rule C2).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ReplicaState {
    /// The storage node still has to create it. Nobody has written to it.
    Creating,
    /// It exists on its disk, and is never created again under this id.
    Ready,
    /// The storage node still has to drop it. It is no longer in any configuration.
    Dropping,
}

/// Why a replica was made, or why it is kept without a vote.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reason {
    /// Managers before format 5 do not record it.
    Unknown,
    /// Its volume was created or grew.
    Created,
    /// An operator moved or added copies.
    Requested,
    /// A copy was lost or had failed.
    Repair,
    /// Another node was drained.
    Drain,
    /// Another node was much fuller.
    Balance,
    /// The volume was used on its machine.
    Local,
    /// It was on its disk when the managers' state was rebuilt.
    Found,
    /// Its segment continued without it. It is [outdated](Replica::is_outdated), and its node is expected back.
    Outdated,
    /// Its segment was salvaged from another copy, its change was aborted, or it was replaced while the others had lost
    /// blocks. It is [outdated](Replica::is_outdated), and nobody waits for its node.
    GivenUp,
    /// Its segment was salvaged from it.
    Salvaged,
    /// It was placed while nodes were away, or was alone when its volume's minimum was raised. The managers add the
    /// copies that its segment lacks, and move it if it shares a machine or zone.
    Degraded,
    /// The copy that it has replaced shared a machine or zone with another one.
    Spread,
    /// Its volume's placement was changed.
    Relocation,
}

impl Reason {
    /// Whether the managers make such a copy without being asked for it.
    pub fn is_automatic(self) -> bool {
        !matches!(self, Self::Unknown | Self::Created | Self::Requested | Self::Degraded)
    }
}

/// One copy of one segment.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Replica {
    /// Never reused.
    pub id: ReplicaId,
    /// The node it was placed on.
    pub node: NodeId,
    /// The disk it was placed on. Another disk in the same node never answers for it.
    pub disk: DiskId,
    /// Whether it exists yet, and whether it is to be dropped.
    pub state: ReplicaState,
    /// Why it was made.
    pub reason: Reason,
}

impl Replica {
    /// Whether it is a learner that belongs to no change. It is kept until it has caught up and votes again, or its
    /// segment has all its copies without it (rule D1).
    pub fn is_outdated(&self) -> bool {
        matches!(self.reason, Reason::Outdated | Reason::GivenUp) && self.state != ReplicaState::Dropping
    }
}

/// How far a change has come.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ChangeStage {
    /// The added replicas are learners. The voters are still the same, and the change can be aborted.
    Filling,
    /// The former and the next voters both count, and a majority of each is needed. The change can only be finished.
    Joint,
}

/// A change of a segment's voters.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Change {
    /// The replicas that become voters.
    pub add: Vec<ReplicaId>,
    /// The voters that leave.
    pub remove: Vec<ReplicaId>,
    /// How far the change has come.
    pub stage: ChangeStage,
}

/// A slice of a volume, with its replicas.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Segment {
    /// The number of this configuration. Every step of a change raises it.
    pub generation: Generation,
    /// The members of the configuration, and former members that are still to be dropped.
    pub replicas: Vec<Replica>,
    /// The change in progress. There is at most one.
    pub change: Option<Change>,
}

impl Segment {
    /// A replica's role in this configuration; `None` if it is to be dropped.
    pub fn role(&self, replica: &Replica) -> Option<ReplicaRole> {
        if replica.state == ReplicaState::Dropping {
            return None;
        }
        if replica.is_outdated() {
            return Some(ReplicaRole::Learner);
        }
        let Some(change) = &self.change else { return Some(ReplicaRole::Voter) };
        let (added, removed) = (change.add.contains(&replica.id), change.remove.contains(&replica.id));
        Some(match change.stage {
            ChangeStage::Filling if added => ReplicaRole::Learner,
            ChangeStage::Joint if added => ReplicaRole::Incoming,
            ChangeStage::Joint if removed => ReplicaRole::Outgoing,
            ChangeStage::Filling | ChangeStage::Joint => ReplicaRole::Voter,
        })
    }

    /// The members of the configuration with their roles.
    pub fn members(&self) -> impl Iterator<Item = (&Replica, ReplicaRole)> {
        self.replicas.iter().filter_map(|replica| Some((replica, self.role(replica)?)))
    }

    /// The replicas that vote now. In a joint configuration, both the former and the next voters.
    pub fn voters(&self) -> impl Iterator<Item = &Replica> {
        self.members().filter(|(_, role)| role.votes()).map(|(replica, _)| replica)
    }

    /// The replicas that vote when the change in progress is done; the present voters if there is none.
    pub fn next_voters(&self) -> impl Iterator<Item = &Replica> {
        let leaves = |id: ReplicaId| self.change.as_ref().is_some_and(|change| change.remove.contains(&id));
        let members = self.members().map(|(replica, _)| replica);
        members.filter(move |replica| !leaves(replica.id) && !replica.is_outdated())
    }

    /// The members without a vote: those that the change in progress fills, and the outdated ones.
    pub fn non_voters(&self) -> impl Iterator<Item = &Replica> {
        self.members().filter(|(_, role)| !role.votes()).map(|(replica, _)| replica)
    }

    /// The replicas that the change in progress fills.
    pub fn learners(&self) -> impl Iterator<Item = &Replica> {
        self.non_voters().filter(|replica| !replica.is_outdated())
    }

    /// The [outdated](Replica::is_outdated) replicas.
    pub fn outdated(&self) -> impl Iterator<Item = &Replica> {
        self.replicas.iter().filter(|replica| replica.is_outdated())
    }

    /// Whether the voters for which `counts` holds are a majority; of both halves, if the configuration is joint.
    pub fn is_majority(&self, counts: impl Fn(&Replica) -> bool) -> bool {
        let members: Vec<_> = self.members().collect();
        joint::is_majority(&members, |(_, role)| *role, |(replica, _)| counts(replica))
    }

    /// The number of voters before the change in progress or after it, whichever is lower.
    pub fn fewest_voters(&self) -> usize {
        let changed = self.change.as_ref().map_or(0, |change| change.add.len().max(change.remove.len()));
        (self.members().count() - self.outdated().count()).saturating_sub(changed)
    }

    /// Why learners are being filled, if the managers began that by themselves.
    pub fn automatic_change(&self) -> Option<Reason> {
        self.change.as_ref()?;
        self.learners().next().map(|learner| learner.reason).filter(|reason| reason.is_automatic())
    }

    /// How many of the wanted copies it has. One that makes up for a lost copy only counts once it is filled. No new one
    /// counts while the former voters have none to spare, because their majority is needed until the change is done (C1).
    pub fn copies(&self) -> usize {
        let fewest = self.fewest_voters();
        if fewest < 3 || self.automatic_change().is_some() { fewest } else { self.next_voters().count() }
    }

    /// Whether every voter exists on its disk.
    pub fn voters_exist(&self) -> bool {
        self.voters().all(|replica| replica.state == ReplicaState::Ready)
    }

    /// Goes to the next configuration, with this change in progress.
    pub(crate) fn step(&mut self, change: Option<Change>) {
        self.change = change;
        self.generation = self.generation.next();
    }

    /// Marks replicas as to be dropped, which takes them out of the configuration.
    pub(crate) fn drop_replicas(&mut self, ids: &[ReplicaId]) {
        let leaving = self.replicas.iter_mut().filter(|replica| ids.contains(&replica.id));
        leaving.for_each(|replica| replica.state = ReplicaState::Dropping);
    }

    pub(crate) fn set_reason(&mut self, ids: &[ReplicaId], reason: Reason) {
        let meant = self.replicas.iter_mut().filter(|replica| ids.contains(&replica.id));
        meant.for_each(|replica| replica.reason = reason);
    }

    /// Lets a segment that nobody has used yet do without these voters. Repair adds others.
    pub(crate) fn leave_out(&mut self, ids: &[ReplicaId]) {
        self.drop_replicas(ids);
        self.step(None);
        self.mark_degraded();
    }

    pub(crate) fn mark_degraded(&mut self) {
        let voters: Vec<ReplicaId> = self.voters().map(|voter| voter.id).collect();
        self.set_reason(&voters, Reason::Degraded);
    }

    /// Whether its voters' reasons ask the managers to add any copies that it lacks.
    pub(crate) fn is_to_be_completed(&self) -> bool {
        self.voters().any(|voter| matches!(voter.reason, Reason::Found | Reason::Salvaged | Reason::Degraded))
    }

    /// Aborts the change if its learners are still being filled. Those that are `kept` become outdated copies.
    pub(crate) fn abort(&mut self, kept: &BTreeSet<ReplicaId>) {
        if let Some(change) = self.change.take_if(|change| change.stage == ChangeStage::Filling) {
            let (kept, dropped): (Vec<_>, Vec<_>) = change.add.iter().partition(|id| kept.contains(id));
            self.set_reason(&kept, Reason::GivenUp);
            self.drop_replicas(&dropped);
            self.step(None);
        }
    }

    /// Takes the members without a vote that were on a lost disk out of the configuration.
    pub(crate) fn drop_non_voters_on(&mut self, disk: DiskId, kept: &BTreeSet<ReplicaId>) {
        let lost: Vec<ReplicaId> =
            self.non_voters().filter(|one| one.disk == disk).map(|one| one.id).collect();
        if self.learners().any(|learner| learner.disk == disk) {
            self.abort(kept);
        } else if !lost.is_empty() {
            self.generation = self.generation.next();
        }
        self.drop_replicas(&lost);
    }
}
