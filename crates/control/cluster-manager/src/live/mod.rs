//! What storage nodes and gateways have reported to this leader, and which of its proposals no report reflects yet.
//!
//! Nothing here proposes a command: that is up to `duties` and to the handlers of requests. All times are
//! [`ClusterTime`], which stands still while the leader does not run, so a pause never counts as anybody's silence.

mod arrivals;
mod clocks;
mod filesystems;
mod gateways;
mod hosts;
mod inquiries;
mod inspections;
mod key_checks;
mod key_orders;
mod load;
mod maintenance;
mod movers;
mod names;
#[cfg(test)]
mod names_tests;
mod nodes;
mod outside;
mod refusals;
mod report;
mod restarts;
mod secrets;
mod seen;
mod shutdowns;
mod space;

pub(crate) use clocks::{Evidence, WrongClock, clock_offset};
pub(crate) use gateways::{GatewayReport, InUse};
pub(crate) use inquiries::Inquiry;
pub(crate) use key_orders::{KeyWish, Wrapping};
pub(crate) use movers::{Looked, MOVERS_MAX, MoverReport, Reach};
pub(crate) use names::{Claim, GatewayClaimant, NodeClaimant};
pub(crate) use nodes::{Liveness, NodeReport};
pub(crate) use report::AttachmentReport;
pub(crate) use seen::AwaitedView;

use arrivals::Arrival;
use clocks::Clocks;
use filesystems::Filesystems;
use inquiries::Inquiries;
use inspections::Inspections;
use key_checks::KeyChecks;
use key_orders::KeyOrders;
use load::LoadMeter;
use names::Newcomer;
use nodes::Contact;
use quoin_cluster::{ClusterTime, Host, Process, State};
use quoin_types::{GatewayId, InstanceId, Moment, NodeId, VolumeId};
use refusals::Refusals;
use restarts::Restart;
use shutdowns::Shutdown;
use space::DiskSpace;
use std::collections::BTreeMap;
use std::time::Duration;

/// How many reports in a row a node or gateway must miss to count as unreachable.
const MISSED_MAX: u32 = 3;

/// Whether a node or gateway is online.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Presence {
    /// Reported within three intervals.
    Online,
    /// Not known to be gone, but without a recent report. Either this leader is new, or it is about to conclude that the
    /// node or gateway is gone.
    Unknown,
    /// Missed three reports, or said that it is stopping. For a storage node, this counts once the state says so.
    Unreachable,
}

/// What the leader's own machine and raft tell the duties before each run.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Surroundings {
    /// The wall clock, in milliseconds since 1970. It may jump, so only schedules go by it.
    pub(crate) unix_ms: u64,
    /// Whether too few managers have room for the state to grow.
    pub(crate) are_managers_full: bool,
}

/// Everything that was reported recently.
#[derive(Debug, Default)]
pub(crate) struct Live {
    interval: Duration,
    /// The term of raft in which this member leads.
    term: u64,
    /// When this member began to lead.
    since: ClusterTime,
    /// How long it has run since then, without pauses.
    led_for: Duration,
    /// The last reading of the machine's clock.
    advanced_at: Moment,
    /// A reading of that clock, and the elapsed time then.
    elapsed_at: Option<(Moment, u64)>,
    nodes: BTreeMap<NodeId, Contact>,
    restarts: BTreeMap<NodeId, Restart>,
    space: BTreeMap<NodeId, DiskSpace>,
    /// What the expendable volumes in the bin take of each node.
    bin_bytes: BTreeMap<NodeId, u64>,
    /// By how many bytes each pool grows in a day, as far as that is known.
    growth: BTreeMap<String, i64>,
    gateways: BTreeMap<GatewayId, GatewayReport>,
    /// When an attachment of each volume to each gateway was last proposed.
    attaching: BTreeMap<(VolumeId, GatewayId), ClusterTime>,
    arrivals: BTreeMap<VolumeId, Arrival>,
    /// The processes whose maintenance is proposed, each with its end.
    proposed_maintenance: BTreeMap<Process, ClusterTime>,
    /// The machines that are shutting down, by their ids.
    shutdowns: BTreeMap<String, Shutdown>,
    refused_nodes: Refusals,
    refused_gateways: Refusals,
    refused_joins: Refusals,
    /// When each revoked gateway last tried to report. It has no more entries than the state has revocations.
    revoked_gateways: BTreeMap<GatewayId, ClusterTime>,
    clocks: Clocks,
    /// Processes that asked for a name that they did not have.
    newcomers: BTreeMap<InstanceId, Newcomer>,
    inspections: Inspections,
    inquiries: Inquiries,
    exposed_files: secrets::ExposedFiles,
    outside: outside::Outside,
    key_checks: KeyChecks,
    key_orders: KeyOrders,
    movers: BTreeMap<InstanceId, MoverReport>,
    disk_format: u32,
    /// By their addresses.
    manager_hosts: BTreeMap<String, Host>,
    filesystems: Filesystems,
    load: LoadMeter,
    surroundings: Surroundings,
}

impl Live {
    /// For a leader that begins `now`, and continues cluster time from `since`.
    pub(crate) fn new(interval: Duration, now: Moment, since: ClusterTime) -> Self {
        Self { interval, since, advanced_at: now, ..Self::default() }
    }

    /// The same, for a leader of this term.
    pub(crate) fn in_term(self, term: u64) -> Self {
        Self { term, ..self }
    }

    /// Advances the clock. A leader checks for work several times per heartbeat, so a longer gap means that its machine
    /// was suspended or busy. The reports from that time are still waiting to be read, so the gap is not counted.
    pub(crate) fn advance(&mut self, now: Moment) {
        let gap = now.since(self.advanced_at);
        if gap <= self.interval {
            self.led_for += gap;
        }
        self.advanced_at = self.advanced_at.max(now);
    }

    /// The time.
    pub(crate) fn now(&self) -> ClusterTime {
        self.since.after(self.led_for)
    }

    /// The present [elapsed time](State::elapsed_ms).
    pub(crate) fn elapsed_ms(&self, state: &State) -> Option<u64> {
        let counted = |(at, then): (Moment, u64)| {
            then.saturating_add(self.advanced_at.since(at).as_millis().try_into().unwrap_or(u64::MAX))
        };
        state.elapsed_ms().map(|stored| stored.max(self.elapsed_at.map_or(0, counted)))
    }

    pub(crate) fn surroundings(&self) -> Surroundings {
        self.surroundings
    }

    pub(crate) fn set_surroundings(&mut self, surroundings: Surroundings) {
        self.surroundings = surroundings;
    }

    /// How often nodes and gateways report.
    pub(crate) fn interval(&self) -> Duration {
        self.interval
    }

    /// How long a node or gateway may be silent before it counts as unreachable.
    pub(crate) fn patience(&self) -> Duration {
        self.interval * MISSED_MAX
    }

    /// For how long this member has been leading.
    pub(crate) fn led_for(&self) -> Duration {
        self.led_for
    }

    /// Whether this leader began so recently that some nodes and gateways may still be looking for it.
    pub(crate) fn is_leader_new(&self) -> bool {
        self.led_for <= self.patience() * 2
    }

    pub(crate) fn hear_disk_format(&mut self, format: u32) {
        self.disk_format = self.disk_format.max(format);
    }

    /// The newest format that a storage node has reported for its disk.
    pub(crate) fn disk_format(&self) -> u32 {
        self.disk_format
    }

    /// Whether something happened within the last three heartbeats.
    fn is_recent(&self, at: ClusterTime) -> bool {
        self.now().since(at) <= self.patience()
    }

    /// Forgets what is out of date, and begins to wait for the nodes that have not reported yet.
    pub(crate) fn tidy(&mut self, state: &State) {
        let (now, patience) = (self.now(), self.patience());
        self.elapsed_at = self.elapsed_at.or(state.elapsed_ms().map(|stored| (self.advanced_at, stored)));
        self.attaching.retain(|_, at| now.since(*at) <= patience);
        self.arrivals.retain(|_, arrival| now.since(arrival.at) <= patience);
        self.gateways.retain(|_, report| now.since(report.at) < gateways::GATEWAY_SHOWN);
        self.movers.retain(|_, report| now.since(report.at) < movers::MOVER_SHOWN);
        self.nodes.retain(|node, _| state.nodes().contains_key(node));
        self.restarts.retain(|node, _| state.nodes().contains_key(node));
        self.space.retain(|node, _| state.nodes().contains_key(node));
        self.inspections.retain(|node, _| state.nodes().contains_key(node));
        self.key_orders.retain(|_, order| now < order.until);
        self.tidy_revoked_gateways(state);
        self.exposed_files.retain(|_, (at, _)| now.since(*at) <= patience);
        self.outside.tidy(now);
        self.inquiries.tidy(now);
        self.clocks.tidy(now, patience);
        self.judge_own_clock(state);
        self.measure_bin(state);
        state.nodes().values().for_each(|node| self.expect_report(node));
    }
}
