//! Which nodes have a gateway, and how long the managers have not heard from each.

use super::verdict::Timing;
use quoin_api::v1::ListGatewaysReply;
use quoin_types::Moment;
use std::collections::BTreeMap;
use std::time::Duration;

/// A node that fell silent this much earlier failed for its own reason, and must not block all later failovers.
const AT_ONCE: Duration = Duration::from_secs(300);

/// A node in Kubernetes' list.
pub(super) struct Entry {
    pub(super) name: String,
    /// The node plugin has registered there, so there is a gateway even if this leader has never heard of it.
    pub(super) attaches: bool,
    /// A failover has begun there.
    pub(super) marked: bool,
}

/// What the managers say about a node's gateway.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum GatewayStatus {
    /// There is no such node.
    Gone,
    /// They have not answered lately, or it is too early to tell.
    Unknown,
    Reporting,
    Silent(Silence),
    /// It is one of so many that the network or the managers are the likelier cause.
    AmongMany {
        silence: Silence,
        silent: usize,
        all: usize,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Silence {
    /// As the current leader has observed it.
    pub(super) length: Duration,
    /// Unlike the length, this keeps counting under a new leader.
    pub(super) absent: Duration,
    pub(super) said_goodbye: bool,
}

#[derive(Default)]
struct Member {
    has_gateway: bool,
    marked: bool,
    reporting: bool,
    silence: Silence,
}

pub(super) struct Liveness {
    timing: Timing,
    members: BTreeMap<String, Member>,
    updated_at: Option<Moment>,
}

impl Liveness {
    pub(super) fn new(timing: Timing) -> Self {
        Self { timing, members: BTreeMap::new(), updated_at: None }
    }

    /// Takes the list of all nodes.
    pub(super) fn set_nodes(&mut self, entries: impl Iterator<Item = Entry>) {
        let mut before = std::mem::take(&mut self.members);
        for Entry { name, attaches, marked } in entries {
            let known = before.remove(&name).unwrap_or_default();
            let has_gateway = known.has_gateway || attaches || marked;
            self.members.insert(name, Member { has_gateway, marked, ..known });
        }
    }

    pub(super) fn unmark(&mut self, name: &str) {
        if let Some(member) = self.members.get_mut(name) {
            member.marked = false;
        }
    }

    /// Takes the managers' reply to a request that was sent at `sent_at`.
    pub(super) fn set_gateways(&mut self, reply: &ListGatewaysReply, sent_at: Moment) {
        let passed = self.updated_at.replace(sent_at).map_or(Duration::ZERO, |before| sent_at.since(before));
        let mut gateways: Vec<_> = reply.gateways.iter().collect();
        // During an upgrade, two processes may have one name. The healthier one is sorted last, so it wins.
        gateways.sort_by_key(|gateway| {
            (gateway.online && !gateway.stopped, std::cmp::Reverse(gateway.silent_ms))
        });
        let gateways: BTreeMap<_, _> = gateways.into_iter().map(|gateway| (&gateway.id, gateway)).collect();
        for (name, member) in &mut self.members {
            let gateway = gateways.get(name);
            let length =
                Duration::from_millis(gateway.map_or(reply.others_silent_ms, |gateway| gateway.silent_ms));
            let said_goodbye = gateway.map_or(member.silence.said_goodbye, |gateway| gateway.stopped);
            member.has_gateway |= gateway.is_some();
            let absent = if gateway.is_some() { length } else { length.max(member.silence.absent + passed) };
            member.silence = Silence { length, absent, said_goodbye };
            member.reporting = gateway.is_some() && !said_goodbye && length < self.timing.probe();
        }
    }

    /// The nodes that need a case.
    pub(super) fn needing_a_case(&self) -> impl Iterator<Item = &String> {
        self.with_gateway()
            .filter(|(_, member)| member.marked || self.is_overdue(member))
            .map(|(name, _)| name)
    }

    pub(super) fn is_reporting(&self, name: &str) -> bool {
        self.members.get(name).is_some_and(|member| member.reporting)
    }

    pub(super) fn gateway_status(&self, name: &str, now: Moment) -> GatewayStatus {
        let Some(member) = self.members.get(name) else { return GatewayStatus::Gone };
        if self.updated_at.is_none_or(|updated_at| now.since(updated_at) > self.timing.probe()) {
            return GatewayStatus::Unknown;
        }
        if !self.is_overdue(member) {
            return if member.reporting { GatewayStatus::Reporting } else { GatewayStatus::Unknown };
        }
        let peers = || {
            self.with_gateway()
                .map(|(_, other)| other)
                .filter(|other| other.silence.absent <= member.silence.absent + AT_ONCE)
        };
        // Gateways that are being upgraded say nothing about the network of one that has vanished.
        let is_alike = |other: &&Member| {
            !other.reporting && (member.silence.said_goodbye || !other.silence.said_goodbye)
        };
        let (silent, all) = (peers().filter(is_alike).count(), peers().count());
        if silent == all || (silent > 1 && 3 * silent >= all) {
            return GatewayStatus::AmongMany { silence: member.silence, silent, all };
        }
        GatewayStatus::Silent(member.silence)
    }

    /// Healthy nodes on which to test the probes. The operator's `own` node proves little, so it is the last resort.
    pub(super) fn witnesses(&self, own: Option<&str>) -> Vec<String> {
        let others =
            self.with_gateway().filter(|(name, member)| member.reporting && Some(name.as_str()) != own);
        let others: Vec<_> = others.take(3).map(|(name, _)| name.clone()).collect();
        if others.is_empty() { own.into_iter().map(str::to_owned).collect() } else { others }
    }

    fn with_gateway(&self) -> impl Iterator<Item = (&String, &Member)> {
        self.members.iter().filter(|(_, member)| member.has_gateway)
    }

    /// Whether it is time to probe, so that the probes end when the silence is long enough.
    fn is_overdue(&self, member: &Member) -> bool {
        member.silence.length + self.timing.probe() >= self.timing.threshold(member.silence)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_api::v1::Gateway;

    fn at(seconds: u64) -> Moment {
        Moment::from_nanos(seconds * 1_000_000_000)
    }

    /// Nodes named 0, 1, … whose gateways have been silent for so many seconds.
    fn liveness(silences: &[u64], stopped: &[usize]) -> Liveness {
        let mut liveness = Liveness::new(Timing { after: Duration::from_secs(6) });
        liveness.set_nodes((0..silences.len()).map(|n| Entry {
            name: n.to_string(),
            attaches: true,
            marked: false,
        }));
        let gateways = silences
            .iter()
            .enumerate()
            .map(|(n, silence)| Gateway { stopped: stopped.contains(&n), ..gateway(n, *silence) });
        liveness
            .set_gateways(&ListGatewaysReply { gateways: gateways.collect(), others_silent_ms: 0 }, at(0));
        liveness
    }

    fn gateway(n: usize, silence: u64) -> Gateway {
        Gateway { id: n.to_string(), silent_ms: silence * 1000, online: silence < 3, ..Default::default() }
    }

    fn may_fail_over(liveness: &Liveness) -> bool {
        matches!(liveness.gateway_status("0", at(0)), GatewayStatus::Silent(_))
    }

    #[test]
    fn less_than_a_third_may_fail_over_and_one_node_always_unless_it_is_alone() {
        for (all, most) in [(1, 0), (2, 1), (3, 1), (5, 1), (6, 1), (7, 2), (1000, 333)] {
            for silent in [most.max(1), most + 1] {
                let silences: Vec<_> = (0..all).map(|n| if n < silent { 6 } else { 0 }).collect();
                assert_eq!(may_fail_over(&liveness(&silences, &[])), silent <= most, "{silent} of {all}");
            }
        }
        assert!(
            !may_fail_over(&liveness(&[6, 3, 0], &[])),
            "a network need not fail everywhere at the same instant"
        );
    }

    #[test]
    fn an_upgrade_elsewhere_blocks_nothing_but_a_general_shutdown_does() {
        assert!(may_fail_over(&liveness(&[6, 10, 0], &[1])));
        assert!(!may_fail_over(&liveness(&[40, 10, 0], &[0, 1])));
    }

    #[test]
    fn old_deaths_and_goodbyes_are_remembered_under_a_new_leader() {
        let mut liveness = liveness(&[0, 9000, 1, 0, 0], &[2]);
        liveness.set_gateways(
            &ListGatewaysReply { gateways: vec![gateway(3, 0), gateway(4, 0)], others_silent_ms: 6000 },
            at(8),
        );
        assert!(matches!(liveness.gateway_status("0", at(8)), GatewayStatus::Silent(_)));
        assert_eq!(liveness.gateway_status("2", at(8)), GatewayStatus::Unknown);
    }

    #[test]
    fn an_old_answer_counts_for_nothing() {
        assert_eq!(liveness(&[6, 0, 0], &[]).gateway_status("0", at(4)), GatewayStatus::Unknown);
    }

    #[test]
    fn a_successor_outweighs_the_goodbye_of_its_predecessor() {
        let mut liveness = liveness(&[0], &[]);
        let gateways = vec![gateway(0, 1), Gateway { stopped: true, ..gateway(0, 0) }, gateway(0, 50)];
        liveness.set_gateways(&ListGatewaysReply { gateways, others_silent_ms: 0 }, at(1));
        assert_eq!(liveness.gateway_status("0", at(1)), GatewayStatus::Reporting);
    }
}
