//! How the managers' wall clocks differ from those of the other machines. Nothing is corrected or refused because of
//! that, since nobody here knows the true time.

use super::Live;
use quoin_cluster::{ClusterTime, State};
use quoin_types::NodeId;
use std::collections::BTreeMap;
use std::time::Duration;

/// Far more than a message takes. From here on, logins to a shared console fail.
const TOLERANCE_MS: u64 = 300_000;

/// When a clock was read, and by how many milliseconds it was ahead of the leader's.
type Reading = (ClusterTime, i64);

#[derive(Debug, Default)]
pub(super) struct Clocks {
    /// By member id, including the leader's.
    managers: BTreeMap<u64, Reading>,
    nodes: BTreeMap<NodeId, Reading>,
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
    pub(crate) fn hear_manager_clocks(&mut self, offsets: impl Iterator<Item = (u64, i64)>) {
        let now = self.now();
        self.clocks.managers.extend(offsets.map(|(member, offset)| (member, (now, offset))));
    }

    pub(crate) fn hear_node_clock(&mut self, node: NodeId, reported_ms: u64, own_ms: u64) {
        let now = self.now();
        self.clocks.nodes.extend(clock_offset(reported_ms, own_ms).map(|offset| (node, (now, offset))));
    }

    /// The numbers of the managers whose clocks most others disagree with, and by how many milliseconds they are ahead.
    pub(crate) fn wrong_clocks(&self, state: &State) -> Vec<(u64, i64)> {
        let Clocks { managers, nodes } = &self.clocks;
        // A machine with many disks has only one clock.
        let machines =
            nodes.iter().filter_map(|(id, (_, offset))| Some((state.nodes().get(id)?.machine(), *offset)));
        let machines: BTreeMap<&str, i64> = machines.collect();
        let wrong = managers.iter().filter_map(|(member, (_, own))| {
            let peers = managers.iter().filter(|(other, _)| *other != member).map(|(_, (_, offset))| *offset);
            let others: Vec<i64> = peers.chain(machines.values().copied()).collect();
            Some((state.managers().get(member)?.number, lead_over_most(*own, &others)?))
        });
        wrong.collect()
    }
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
