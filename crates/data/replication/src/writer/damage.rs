//! What the gateway decides when replicas have damage: where a repair comes from, when a resync goes on without a block,
//! and how long a read waits (rules R3, L2, L4).

use super::voter::{Stage, Voter};
use super::{Links, Segment};
use quoin_types::{Moment, Version};
use quoin_wire::{Damaged, Message, Repair};
use std::time::Duration;

/// How long a resync keeps asking for damaged blocks, in units of [`super::Timing::unanswered_max`]. Meanwhile the source
/// may be repaired, another one may return, or it turns out that the source's whole disk fails.
const LOSS_AFTER: u32 = 2;
/// The same for a read that finds every copy damaged.
const REPAIR_WAIT_MAX: u32 = 5;

impl Segment {
    /// R3: a voter has found a damaged extent. Tells it to fetch the extent from the live voter with the most data
    /// among those not tried yet. Without one it gets no answer, and asks again.
    pub fn on_damaged(&mut self, damaged: &Damaged, links: &mut dyn Links) {
        let Some(index) = self.voter(damaged.replica).filter(|_| damaged.epoch == self.config.epoch) else {
            return;
        };
        let others = self.voters.iter().enumerate().filter(|(other, voter)| {
            *other != index && voter.is_live() && !damaged.tried.contains(&voter.config.replica)
        });
        let Some((_, source)) =
            others.max_by_key(|(_, voter)| (voter.disk_fault.is_none(), voter.accepted()))
        else {
            return;
        };
        let order = Repair {
            replica: damaged.replica,
            epoch: self.config.epoch,
            extent: damaged.extent,
            version: damaged.version,
            source: source.source(),
            snapshot: damaged.snapshot,
        };
        links.send(self.voters[index].config.node, Message::Repair(order));
    }

    /// L2: whether a voter's next pull records what its source cannot supply as lost, because no source can.
    pub(super) fn has_tried_all_sources(&self, index: usize) -> bool {
        let Some(damaged) = self.voters[index].damaged_sources() else { return false };
        let mut sources =
            self.voters.iter().filter(|other| other.is_live() && other.disk_fault.is_none()).peekable();
        sources.peek().is_some()
            && sources.all(|source| damaged.replicas.contains(&source.config.replica))
            && self.is_time_for_loss(damaged.tried_for)
    }

    /// L2: whether an attach passes over voters only because they have damage.
    pub(super) fn passes_over_damage(&self) -> bool {
        self.voters.iter().any(|voter| voter.unfit && voter.disk_fault.is_none() && voter.report().is_some())
    }

    /// L2: the other voters are not enough. Once they have had time to answer, one with damage may be the authority, and the
    /// blocks that it cannot supply are recorded as lost. Returns whether that has happened.
    pub(super) fn put_up_with_damage(&mut self, asked: Moment, now: Moment) -> bool {
        if !self.is_time_for_loss(now.since(asked)) {
            return false;
        }
        quoin_types::mark!("attach.damaged_authority");
        self.accepts_loss = true;
        self.voters
            .iter_mut()
            .filter(|voter| voter.disk_fault.is_none())
            .for_each(|voter| voter.unfit = false);
        true
    }

    fn is_time_for_loss(&self, waited: Duration) -> bool {
        waited >= self.config.timing.unanswered_max * LOSS_AFTER
    }

    /// L4: whether a read that found every copy damaged may find a good one later. Voters with damage in different blocks
    /// repair each other. One that catches up has the extent only if that has not changed since it left.
    pub(super) fn may_be_repaired(&self, version: Option<Version>, since: Moment, now: Moment) -> bool {
        let patience = self.config.timing.unanswered_max * REPAIR_WAIT_MAX;
        let may_bring = |voter: &Voter| {
            let is_on_its_way =
                voter.is_catching_up() && !matches!(voter.stage(), Stage::Paused(_) if voter.lacked_room > 0);
            is_on_its_way && version.is_some_and(|version| version <= voter.shares_through)
        };
        self.voters.len() > 1 && (now.since(since) < patience || self.voters.iter().any(may_bring))
    }
}
