//! Whether the managers' wall clocks fit those of the other machines, and the cluster's own records. No clock is
//! corrected, since nobody here knows the true time. But nothing expires by one that is in doubt.

use super::Live;
use quoin_cluster::events::Event;
use quoin_cluster::policy::DAY_SECONDS;
use quoin_cluster::{ClusterTime, State};
use quoin_types::NodeId;
use std::collections::BTreeMap;
use std::time::Duration;

/// Far more than a message takes. From here on, logins to a shared console fail.
const TOLERANCE_MS: u64 = 300_000;
/// A clock that has run for so long since it was set back is believed, because the records may be what is wrong.
const BELIEVED_AFTER_MS: u64 = DAY_SECONDS * 1000;

/// A manager whose clock is wrong.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct WrongClock {
    pub(crate) manager: u64,
    pub(crate) evidence: Evidence,
}

/// What speaks against a clock.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Evidence {
    /// It is so many milliseconds ahead of most others.
    AheadOfMost(i64),
    /// It is so many milliseconds before the oldest event.
    BeforeRecords(u64),
}

/// When a clock was read, and by how many milliseconds it was ahead of the leader's.
type Reading = (ClusterTime, i64);

#[derive(Debug, Default)]
pub(super) struct Clocks {
    /// By member id, including the leader's.
    managers: BTreeMap<u64, Reading>,
    nodes: BTreeMap<NodeId, Reading>,
    /// The leader's member id.
    own: u64,
    /// See [`Live::believed_until_unix_ms`].
    believed_until_unix_ms: u64,
}

impl Clocks {
    pub(super) fn tidy(&mut self, now: ClusterTime, patience: Duration) {
        self.managers.retain(|_, (at, _)| now.since(*at) <= patience);
        self.nodes.retain(|_, (at, _)| now.since(*at) <= patience);
    }
}

/// By how many milliseconds a reported clock is ahead; `None` if that clock is unknown.
pub(crate) fn clock_offset(reported_ms: u64, own_ms: u64) -> Option<i64> {
    i64::try_from(i128::from(reported_ms) - i128::from(own_ms)).ok().filter(|_| reported_ms > 0)
}

impl Live {
    pub(crate) fn hear_manager_clocks(&mut self, own: u64, offsets: impl Iterator<Item = (u64, i64)>) {
        let now = self.now();
        self.clocks.own = own;
        self.clocks
            .managers
            .extend(offsets.chain([(own, 0)]).map(|(member, offset)| (member, (now, offset))));
    }

    pub(crate) fn hear_node_clock(&mut self, node: NodeId, reported_ms: u64, own_ms: u64) {
        let now = self.now();
        self.clocks.nodes.extend(clock_offset(reported_ms, own_ms).map(|offset| (node, (now, offset))));
    }

    /// Policies only delete by a time before this one: the present, or that of their newest snapshot or backup. It is
    /// shortly after now, or 0 while the leader's clock is in doubt.
    pub(crate) fn believed_until_unix_ms(&self) -> u64 {
        self.clocks.believed_until_unix_ms
    }

    /// Whether a policy may delete by this time.
    pub(crate) fn believes(&self, unix_ms: u64) -> bool {
        unix_ms < self.clocks.believed_until_unix_ms
    }

    /// Whether this leader has judged its clock yet.
    pub(crate) fn has_judged_clock(&self) -> bool {
        !self.clocks.managers.is_empty()
    }

    pub(super) fn judge_own_clock(&mut self, state: &State) {
        let is_doubted = self.evidence_against(state, self.clocks.own, &self.machines(state)).is_some();
        self.clocks.believed_until_unix_ms =
            if is_doubted { 0 } else { self.surroundings.unix_ms.saturating_add(TOLERANCE_MS) };
    }

    pub(crate) fn wrong_clocks(&self, state: &State) -> Vec<WrongClock> {
        let machines = self.machines(state);
        let wrong = self.clocks.managers.keys().filter_map(|member| {
            let evidence = self.evidence_against(state, *member, &machines)?;
            Some(WrongClock { manager: state.managers().get(member)?.number, evidence })
        });
        wrong.collect()
    }

    /// The other managers can dispute the leader's clock by themselves, because storage nodes on its machine share it.
    fn evidence_against(&self, state: &State, member: u64, machines: &[i64]) -> Option<Evidence> {
        let (_, offset) = *self.clocks.managers.get(&member)?;
        let peers = self.peers_of(member);
        let lead_over_peers = || lead_over_most(offset, &peers).filter(|_| member == self.clocks.own);
        let lead = lead_over_most(offset, &[&peers, machines].concat()).or_else(lead_over_peers);
        lead.map(Evidence::AheadOfMost).or_else(|| {
            let unix_ms = self.surroundings.unix_ms.saturating_add_signed(offset);
            before_records(state, unix_ms).map(Evidence::BeforeRecords)
        })
    }

    /// The offsets of the other managers.
    fn peers_of(&self, member: u64) -> Vec<i64> {
        let others = self.clocks.managers.iter().filter(|(other, _)| **other != member);
        others.map(|(_, (_, offset))| *offset).collect()
    }

    /// The offsets of the storage nodes' machines. One with many disks has only one clock.
    fn machines(&self, state: &State) -> Vec<i64> {
        let nodes = self.clocks.nodes.iter();
        let machines =
            nodes.filter_map(|(id, (_, offset))| Some((state.nodes().get(id)?.machine(), *offset)));
        BTreeMap::from_iter(machines).into_values().collect()
    }
}

/// By how many milliseconds a clock is before the oldest event, unless it has been like that for long. A time of 0 is
/// unknown.
fn before_records(state: &State, unix_ms: u64) -> Option<u64> {
    let events = || state.events().after(0).filter(|event| event.unix_ms > 0);
    let is_later = |event: &&Event| event.unix_ms.saturating_sub(unix_ms) > TOLERANCE_MS;
    let oldest = events().next().filter(is_later).filter(|_| unix_ms > 0)?;
    let set_back_to = events().rev().take_while(|event| !is_later(event)).last();
    let ran_ms = set_back_to.map_or(0, |event| unix_ms.saturating_sub(event.unix_ms));
    (ran_ms < BELIEVED_AFTER_MS).then(|| oldest.unix_ms - unix_ms)
}

/// By how much a clock is ahead of those that disagree with it, if they are more than half of the others.
fn lead_over_most(own: i64, others: &[i64]) -> Option<i64> {
    let leads = others.iter().map(|other| own.saturating_sub(*other));
    let mut leads: Vec<i64> = leads.filter(|lead| lead.unsigned_abs() > TOLERANCE_MS).collect();
    leads.sort_unstable();
    (2 * leads.len() > others.len()).then(|| leads[leads.len() / 2])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_clock_that_most_others_disagree_with_is_wrong() {
        const DAY: i64 = 86_400_000;
        assert_eq!(lead_over_most(0, &[0, -DAY, -DAY]), Some(DAY));
        assert_eq!(lead_over_most(-DAY, &[0, 0]), Some(-DAY));
        assert_eq!(lead_over_most(0, &[DAY, 0]), None);
        assert_eq!(lead_over_most(0, &[9000, 9000]), None);
        assert_eq!(lead_over_most(0, &[]), None);
        assert_eq!([0, 4, u64::MAX].map(|reported| clock_offset(reported, 5)), [None, Some(-1), None]);
    }
}
