//! What is left of a volume that has lost its majority, and how it can continue (rule D2). Nothing is changed here.

use crate::live::{AttachmentReport, Live, Presence};
use quoin_api::v1::{self, Remedy, ReplicaContents, SalvageLoss};
use quoin_cluster::codec::Codec;
use quoin_cluster::{
    Reason, Replica, Segment, SegmentAt, Snapshot, SnapshotState, State, Volume, VolumeStage,
};
use quoin_types::{Epoch, GatewayId, NodeId, joint};
use std::collections::BTreeSet;

/// A volume, with what is known of its copies.
pub(crate) struct Remains<'a> {
    state: &'a State,
    live: &'a Live,
    volume: &'a Volume,
    /// What its gateway says, if that reports.
    report: Option<&'a AttachmentReport>,
}

/// Why a volume cannot be salvaged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum NoSalvage {
    /// Every segment has its majority.
    NotNeeded,
    /// This node has not said what it has.
    NotKnown(NodeId),
    /// No node that is online has anything of this segment.
    NothingLeft(u32),
}

impl<'a> Remains<'a> {
    pub(crate) fn of(state: &'a State, live: &'a Live, volume: &'a Volume) -> Self {
        Self { state, live, volume, report: live.current_report(volume) }
    }

    /// What an operator can do if the missing copies never come back.
    pub(crate) fn remedy(&self) -> Remedy {
        let of_segment = |(at, segment): (SegmentAt, &Segment)| {
            let is_whole = |left: &Replica| self.report.is_none_or(|report| report.is_whole(left));
            // Rule C3 needs a gateway, and a change in progress would be in the way of a new number of copies.
            let may_shrink = self.silent_gateway().is_none()
                && !self.volume.was_set_back(at.index)
                && self.volume.settings.replicas <= 2
                && (segment.change.is_none() || self.volume.fewest_replicas() == 1);
            if !segment.members().any(|(replica, _)| self.state.is_there(replica)) {
                Remedy::None
            } else if may_shrink && self.one_of_two(segment).is_some_and(is_whole) {
                Remedy::OneCopy
            } else {
                Remedy::Salvage
            }
        };
        self.stalled().map(of_segment).max().unwrap_or(Remedy::Unspecified)
    }

    /// The absent nodes that have something of the segments without a majority.
    pub(crate) fn absent_nodes(&self) -> BTreeSet<NodeId> {
        let members = self.stalled().flat_map(|(_, segment)| segment.members());
        let holders =
            members.filter(|(copy, role)| role.votes() || copy.is_outdated()).map(|(copy, _)| copy.node);
        holders.filter(|node| !self.state.nodes()[node].health.is_online()).collect()
    }

    /// Whether removing voters would wait until missing ones are back.
    pub(crate) fn is_stuck(&self) -> bool {
        self.stalled().any(|(_, segment)| {
            self.one_of_two(segment).is_none() && !segment.voters().any(|voter| self.is_in_sync(voter))
        })
    }

    /// Whether all nodes that are there have said what they have.
    pub(crate) fn is_known(&self) -> bool {
        self.volume.served_segments().iter().all(|segment| self.unknown(segment).is_none())
    }

    /// The best copy of each segment without a majority, and what is lost with the others.
    pub(crate) fn plan(&self) -> Result<v1::SalvagePlan, NoSalvage> {
        let mut chosen = Vec::new();
        for (at, segment) in self.stalled() {
            if let Some(replica) = self.unknown(segment) {
                return Err(NoSalvage::NotKnown(replica.node));
            }
            chosen.push((at.index, segment, self.best(segment).ok_or(NoSalvage::NothingLeft(at.index))?));
        }
        if chosen.is_empty() {
            return Err(NoSalvage::NotNeeded);
        }
        let is_lost = |snapshot: &&Snapshot| {
            snapshot.state == SnapshotState::Ready
                && chosen.iter().any(|(index, _, (_, contents))| {
                    let covers = u64::from(*index) * self.volume.segment_bytes < snapshot.size_bytes;
                    covers && !contents.snapshots.contains(&snapshot.id.0)
                })
        };
        let name = |replica: &Replica| self.state.nodes()[&replica.node].name.clone();
        let sources = chosen.iter().map(|(index, segment, (replica, contents))| v1::SalvageSource {
            segment: *index,
            replica: replica.id.0,
            node: name(replica),
            loss: self.loss(*index, segment, replica, contents).into(),
            missing: segment.voters().filter(|voter| !self.works(voter)).map(name).collect(),
        });
        Ok(v1::SalvagePlan {
            sources: sources.collect(),
            lost_snapshots: self.volume.snapshots.iter().filter(is_lost).map(Codec::to_message).collect(),
            silent_gateway: self.silent_gateway().map(|gateway| gateway.0.clone()).unwrap_or_default(),
        })
    }

    /// The segments without a majority, or whose voters were set back (rule C8).
    fn stalled(&self) -> impl Iterator<Item = (SegmentAt, &'a Segment)> {
        let is_ready = self.volume.stage() == VolumeStage::Ready;
        let segments = self.volume.segments_at();
        let is_set_back = move |index, segment: &Segment| {
            let has_all = |voter| {
                self.contents(voter).is_some_and(|contents| self.has_come_far_enough(index, contents))
            };
            self.volume.was_set_back(index) && !segment.voters().any(has_all)
        };
        segments.filter(move |(at, segment)| {
            is_ready && (!segment.is_majority(|voter| self.works(voter)) || is_set_back(at.index, segment))
        })
    }

    /// C8: whether a copy has every write that is on record as durable.
    fn has_come_far_enough(&self, segment: u32, contents: &ReplicaContents) -> bool {
        self.volume
            .reached
            .get(&segment)
            .is_none_or(|it| (contents.epoch, contents.seq) >= (it.epoch, it.seq))
    }

    /// A copy that the gateway uses works, even if the managers are cut off from its node.
    fn works(&self, replica: &Replica) -> bool {
        let exists = self.live.contents(replica).is_none_or(|contents| contents.exists);
        (self.state.is_there(replica) && exists && !self.has_failed(replica)) || self.is_in_sync(replica)
    }

    fn is_in_sync(&self, replica: &Replica) -> bool {
        self.report.is_some_and(|report| report.in_sync(replica))
    }

    fn has_failed(&self, replica: &Replica) -> bool {
        self.report.is_some_and(|report| report.has_failed(replica))
    }

    fn silent_gateway(&self) -> Option<&'a GatewayId> {
        let gateway = &self.volume.serving()?.gateway;
        (self.live.gateway_presence(gateway) == Presence::Unreachable).then_some(gateway)
    }

    /// The voter that works, if there are two and the other one is gone.
    fn one_of_two<'s>(&self, segment: &'s Segment) -> Option<&'s Replica> {
        let is_so =
            segment.voters().count() == 2 && !segment.voters().all(|voter| self.state.is_there(voter));
        segment.voters().find(|voter| is_so && self.works(voter))
    }

    /// A member whose node is there, and has not said what it has.
    fn unknown<'s>(&self, segment: &'s Segment) -> Option<&'s Replica> {
        let mut members = segment.members().map(|(replica, _)| replica);
        members.find(|replica| self.state.is_there(replica) && self.live.contents(replica).is_none())
    }

    /// What a replica has, if it is there.
    fn contents(&self, replica: &Replica) -> Option<&'a ReplicaContents> {
        self.live.contents(replica).filter(|contents| contents.exists && self.state.is_there(replica))
    }

    /// The copy that an attach would choose as its authority. A failed one is only taken if there is no other.
    fn best<'s>(&self, segment: &'s Segment) -> Option<(&'s Replica, &'a ReplicaContents)> {
        let left = segment.members().filter_map(|(replica, role)| {
            let contents = self.contents(replica)?;
            // A learner that was never filled has arbitrary parts of the segment.
            let was_complete = contents.epoch > 0 || role.votes() || replica.reason == Reason::Outdated;
            was_complete.then_some((replica, contents))
        });
        left.max_by_key(|(replica, contents)| {
            let rank = (contents.epoch, contents.seq, !contents.mixed, !contents.shaken);
            (!self.has_failed(replica), rank, !replica.is_outdated())
        })
    }

    fn loss(&self, index: u32, segment: &Segment, best: &Replica, contents: &ReplicaContents) -> SalvageLoss {
        let remembers = |replica: &Replica| {
            !self.has_failed(replica)
                && self.contents(replica).is_some_and(|known| !known.mixed && !known.shaken)
                && !self.volume.was_set_back(index)
        };
        let members: Vec<_> = segment.members().collect();
        // A silent gateway may keep writing, and change which of several copies is the best.
        let is_final = self.silent_gateway().is_none() || segment.voters().count() <= 2;
        let meets_majorities = is_final && joint::meets_majorities(&members, |m| m.1, |m| remembers(m.0));
        let is_whole = self.is_in_sync(best) && self.report.is_some_and(|report| report.is_whole(best));
        let has_all =
            remembers(best) && self.has_come_far_enough(index, contents) && (meets_majorities || is_whole);
        if self.volume.epoch == Epoch::ZERO || has_all {
            SalvageLoss::Nothing
        } else if contents.mixed {
            SalvageLoss::Mixed
        } else if contents.seq == 0 {
            SalvageLoss::Everything
        } else if best.is_outdated() {
            SalvageLoss::Outdated
        } else {
            SalvageLoss::LastWrites
        }
    }
}
