//! Disks that are lost with all their data, and the operator who has their copies rebuilt (rule C2).

use super::{Event, Process, World};
use crate::queue::{MILLISECOND, Nanos};
use quoin_api::v1;
use quoin_cluster::{Replica, ReplicaState, Segment, Volume};
use quoin_cluster_manager::member::Request;
use quoin_types::{DiskId, ReplicaRole};

/// How often the operator checks on a node whose disk is lost.
pub(super) const CHECK_AGAIN: Nanos = 300 * MILLISECOND;

impl World {
    /// Restarts a node under its old name with an empty disk, unless a segment could not be recovered then or would
    /// have no node for a new copy.
    pub(crate) fn wipe(&mut self, index: usize, away: Nanos) {
        if !self.may_lose_disk(index) {
            return;
        }
        self.trace.line(self.now, || format!("the disk of node {index} is lost"));
        self.kill(Process::Node(index), away);
        self.lose_disk(index);
    }

    /// Gives a node whose process has ended an empty disk.
    pub(super) fn lose_disk(&mut self, index: usize) {
        let process = &mut self.nodes[index];
        process.disk = process.disk.wiped();
        self.lost_disks.extend(process.disk_id.take());
        self.queue.push(self.now + CHECK_AGAIN, Event::Replace { node: index });
    }

    /// Lets the operator move the node's copies elsewhere, segment by segment, until the managers accept its new disk.
    /// Segments that nobody has written to need no operator.
    pub(super) fn replace_lost(&mut self, index: usize) {
        if self.setup.refills {
            return self.refill(index);
        }
        let is_up = self.nodes[index].node.is_some();
        if is_up {
            // A drain lets the new disk in early. The managers do not refill it if it is so small that it counts as full.
            if !self.has_lost_voter(index) {
                return;
            }
            quoin_types::mark!("operator.moves_copies_after_the_new_disk");
        }
        self.queue.push(self.now + CHECK_AGAIN, Event::Replace { node: index });
        let requests: Vec<Request> =
            self.managers.volumes().flat_map(|volume| self.requests_to_replace(volume, index)).collect();
        let is_aborting = requests.iter().any(|request| matches!(request, Request::AbortChange(_)));
        requests.into_iter().for_each(|request| self.operate(request));
        if is_aborting || is_up {
            return;
        }
        let segments = || self.managers.volumes().flat_map(Volume::usable_segments);
        let is_free = !self.has_lost_voter(index);
        // A sound disk may be refused: a late request of the disk before it can look like another replacement.
        let refused = self.nodes[index].disk_id.filter(|_| self.nodes[index].refused);
        let unused = refused
            .filter(|disk| segments().flat_map(Segment::members).all(|(replica, _)| replica.disk != *disk));
        if is_free {
            self.wipe_restored(index);
        }
        if let Some(disk) = unused {
            self.wipe_refused(index, disk);
        }
    }

    /// Learners do not count: nobody relies on them, and their change is aborted when the disk is replaced.
    fn has_lost_voter(&self, index: usize) -> bool {
        let segments = self.managers.volumes().flat_map(Volume::usable_segments);
        segments.flat_map(Segment::voters).any(|voter| self.is_lost_on(voter, index))
    }

    /// The next requests that move a volume's copies off the lost disk of a node.
    fn requests_to_replace(&self, volume: &Volume, index: usize) -> Vec<Request> {
        // A learner on a lost disk is never filled. Unless its change is aborted, two such nodes could wait for each other.
        let is_lost = |(replica, role): (&Replica, ReplicaRole)| {
            role == ReplicaRole::Learner && self.lost_disks.contains(&replica.disk)
        };
        if volume.segments.iter().any(|segment| segment.members().any(is_lost)) {
            return vec![Request::AbortChange(v1::AbortChangeRequest { volume: volume.name.clone() })];
        }
        let lacks = |segment: &Segment| {
            segment.change.is_none() && segment.voters().any(|voter| self.is_lost_on(voter, index))
        };
        let lacking = (0..).zip(volume.usable_segments()).filter(|(_, segment)| lacks(segment));
        let request = |(segment, _)| {
            Request::MoveReplica(v1::MoveReplicaRequest {
                volume: volume.name.clone(),
                segment: Some(segment),
                from: self.nodes[index].name.clone(),
                to: String::new(),
            })
        };
        lacking.map(request).collect()
    }

    /// Whether a replica was on a lost disk of this node.
    fn is_lost_on(&self, replica: &Replica, index: usize) -> bool {
        replica.node == self.nodes[index].id() && self.lost_disks.contains(&replica.disk)
    }

    /// Lets the operator abandon the lost disk, as `quoin disk replace` does, and watch until the new one is filled.
    fn refill(&mut self, index: usize) {
        let process = &self.nodes[index];
        let is_up = process.node.is_some();
        let replicas = self.managers.segments().flat_map(|segment| &segment.replicas);
        let lost = replicas.filter(|replica| self.is_lost_on(replica, index)).count();
        if is_up && lost == 0 {
            return;
        }
        // A request to drain may arrive after the new disk, which would then get no copies.
        let mode = if is_up { v1::NodeMode::Open } else { v1::NodeMode::Draining };
        let request = v1::SetNodeModeRequest { name: process.name.clone(), mode: mode.into() };
        self.queue.push(self.now + CHECK_AGAIN, Event::Replace { node: index });
        self.operate(Request::SetNodeMode(request));
    }

    /// Lets the operator wipe a disk, as the managers' refusal says.
    fn wipe_refused(&mut self, index: usize, disk: DiskId) {
        quoin_types::mark!("operator.wipes_refused_disk");
        self.trace.line(self.now, || format!("the refused disk of node {index} is wiped"));
        self.kill(Process::Node(index), CHECK_AGAIN);
        let process = &mut self.nodes[index];
        process.disk = process.disk.wiped();
        process.disk_id = None;
        process.refused = false;
        self.lost_disks.insert(disk);
    }

    /// Whether every segment can be recovered without this disk and those that are already lost: it has a majority of
    /// its present and its next voters, and enough nodes for new copies.
    pub(super) fn may_lose_disk(&self, index: usize) -> bool {
        let Some(disk) = self.nodes[index].disk_id else { return false };
        let is_left = |replica: &Replica| replica.disk != disk && !self.lost_disks.contains(&replica.disk);
        // One spare node for each lost copy: a node with a lost disk comes back only when all its copies are elsewhere.
        let has_spares = |segment: &Segment| {
            let spares = self.nodes.iter().enumerate().filter(|(other, process)| {
                let beside = segment.replicas.iter().all(|replica| replica.node != process.id());
                *other != index && process.disk_id.is_some() && beside
            });
            spares.count() >= segment.voters().filter(|replica| !is_left(replica)).count()
        };
        self.managers
            .segments()
            .all(|segment| is_recoverable(segment, is_left) && (self.setup.refills || has_spares(segment)))
    }
}

/// C1: new copies do not make up for former voters until their change is complete, even if they are in sync.
fn is_recoverable(segment: &Segment, is_left: impl Fn(&Replica) -> bool) -> bool {
    // C9: until the managers notice the loss, they may rely on a lost copy, and leave out one that does not exist yet.
    let is_unmade = |replica: &Replica| replica.state == ReplicaState::Creating;
    let may_begin_with_lost =
        !segment.voters_exist() && segment.voters().any(|it| !is_left(it) && !is_unmade(it));
    let counts = |replica: &Replica| is_left(replica) && !(may_begin_with_lost && is_unmade(replica));
    let next_left = segment.next_voters().filter(|voter| counts(voter)).count();
    2 * next_left > segment.next_voters().count() && segment.is_majority(counts)
}

/// Disks that are gone for good.
pub(super) type LostDisks = std::collections::BTreeSet<DiskId>;

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_cluster::{Change, ChangeStage, Reason};
    use quoin_types::{Generation, NodeId, ReplicaId};

    fn replica(id: u64) -> Replica {
        Replica {
            id: ReplicaId(id),
            node: NodeId(id),
            disk: DiskId([id as u8; 16]),
            state: ReplicaState::Ready,
            reason: Reason::Created,
        }
    }

    #[test]
    fn a_copy_that_may_be_left_out_does_not_make_up_for_one_that_exists() {
        let replicas = vec![replica(1), replica(2), Replica { state: ReplicaState::Creating, ..replica(3) }];
        let segment = Segment { generation: Generation(1), replicas, change: None };
        let survives = |lost| is_recoverable(&segment, |replica| replica.id.0 != lost);
        assert_eq!([1, 3].map(survives), [false, true]);
    }

    #[test]
    fn a_joint_configuration_needs_a_majority_of_its_former_voters() {
        let change = Change {
            add: [6, 7].map(ReplicaId).into(),
            remove: [2, 4].map(ReplicaId).into(),
            stage: ChangeStage::Joint,
        };
        let segment = Segment {
            generation: Generation(3),
            replicas: (1..=7).map(replica).collect(),
            change: Some(change),
        };
        let survives = |lost: &[u64]| is_recoverable(&segment, |replica| !lost.contains(&replica.id.0));
        assert!(survives(&[2, 4, 6]));
        assert!(!survives(&[2, 4, 3]), "four of seven are left, but only two of the former five");
    }
}
