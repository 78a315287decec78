//! What storage nodes and gateways reported recently. Only the leader keeps this, in memory, until its term ends. What
//! it concludes about storage nodes goes into the state ([`Live::conclude`]), as do the next steps of changes,
//! snapshots and stewards ([`Live::next_steps`]), and new copies in place of others ([`Live::repair`]). Time is a
//! parameter.

mod abandoned;
mod arrivals;
mod changes;
#[cfg(test)]
mod changes_tests;
mod damage;
mod excuses;
mod failed;
mod faults;
mod gateways;
mod inspections;
mod names;
#[cfg(test)]
mod names_tests;
mod nodes;
mod notes;
mod outdated;
mod probes;
mod progress;
mod remains;
mod repair;
#[cfg(test)]
mod repair_tests;
mod report;
mod stewards;
#[cfg(test)]
mod tests;

pub(crate) use gateways::{GatewayReport, InUse};
pub(crate) use names::{Claim, GatewayAsker, NodeAsker};
pub(crate) use nodes::{Candidates, NodeReport};
pub(crate) use progress::Trouble;
pub(crate) use remains::{NoSalvage, Remains};
pub(crate) use report::{AttachmentReport, Health};

use abandoned::Silent;
use arrivals::Arrival;
use damage::Damage;
use failed::Failures;
use faults::Crashes;
use inspections::Inspections;
use names::Newcomers;
use nodes::{Heard, Refusals};
use notes::Noted;
use probes::Probes;
use progress::Progress;
use quoin_cluster::ClusterTime;
use quoin_types::{GatewayId, Moment, NodeId, VolumeId};
use repair::Repairs;
use std::collections::BTreeMap;
use std::time::Duration;
use stewards::GivenUp;

/// How many reports in a row a node or gateway must miss to count as unreachable.
const MISSED_MAX: u32 = 3;

/// Whether a node or gateway is there.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Presence {
    /// Reported within three intervals.
    Online,
    /// Not known to be gone, but not heard from lately. Either this leader is new, or it is about to conclude that the
    /// node or gateway is gone.
    Unknown,
    /// Missed three reports, or said that it is stopping. For a storage node, this counts once the state says so.
    Unreachable,
}

/// Everything that was reported recently.
#[derive(Debug)]
pub struct Live {
    interval: Duration,
    /// The term in which this member leads; `None` while it does not.
    leads_in: Option<u64>,
    /// When it began to lead.
    since: Moment,
    /// The cluster time at that moment.
    time_then: ClusterTime,
    /// When this was last used.
    looked: Moment,
    nodes: BTreeMap<NodeId, Heard>,
    gateways: BTreeMap<GatewayId, GatewayReport>,
    /// When each gateway was about to be given a volume.
    attaching: BTreeMap<(VolumeId, GatewayId), Moment>,
    arrivals: BTreeMap<VolumeId, Arrival>,
    /// The nodes whose maintenance is proposed, each with its end.
    excusing: BTreeMap<NodeId, Moment>,
    /// Storage nodes and gateways that were refused.
    refused: Refusals,
    refused_gateways: Refusals,
    /// Processes that asked for a name that they did not have.
    newcomers: Newcomers,
    /// Volumes whose steward could do nothing more, and their state at that time.
    given_up: BTreeMap<VolumeId, GivenUp>,
    /// Volumes whose stewards were replaced because they were cut off: how often in a row, and when last.
    tried: BTreeMap<VolumeId, (u32, Moment)>,
    /// The volume with which the next search for steps begins.
    next_tended: VolumeId,
    damage: Damage,
    failures: Failures,
    crashes: BTreeMap<NodeId, Crashes>,
    probes: Probes,
    progress: Progress,
    noted: Noted,
    repairs: Repairs,
    silent: Silent,
    inspections: Inspections,
}

impl Live {
    pub(crate) fn new(interval: Duration) -> Self {
        Self {
            interval,
            leads_in: None,
            since: Moment::ZERO,
            time_then: ClusterTime::ZERO,
            looked: Moment::ZERO,
            nodes: BTreeMap::new(),
            gateways: BTreeMap::new(),
            attaching: BTreeMap::new(),
            arrivals: BTreeMap::new(),
            excusing: BTreeMap::new(),
            refused: Refusals::default(),
            refused_gateways: Refusals::default(),
            newcomers: Newcomers::new(),
            given_up: BTreeMap::new(),
            tried: BTreeMap::new(),
            next_tended: VolumeId(0),
            damage: Damage::default(),
            failures: Failures::default(),
            crashes: BTreeMap::new(),
            probes: Probes::default(),
            progress: Progress::default(),
            noted: Noted::new(),
            repairs: Repairs::default(),
            silent: Silent::default(),
            inspections: Inspections::new(),
        }
    }

    /// Must be called before every use. Forgets everything if this member has stopped leading, or leads in another
    /// term. Cluster time then continues from `time_then`.
    pub(crate) fn enter(
        &mut self,
        leads_in: Option<u64>,
        now: Moment,
        time_then: impl FnOnce() -> ClusterTime,
    ) {
        if leads_in != self.leads_in {
            let time_then = time_then();
            *self = Self { leads_in, since: now, time_then, ..Self::new(self.interval) };
        } else if now.since(self.looked) > self.interval {
            self.ignore_pause(now.since(self.looked));
        }
        self.looked = now;
    }

    /// This process did not run for a while, because the machine was suspended or busy. What was sent to it still waits
    /// to be read, so this time does not count as anybody's silence.
    fn ignore_pause(&mut self, pause: Duration) {
        self.since = self.since + pause;
        self.nodes.values_mut().for_each(|heard| heard.at = heard.at + pause);
        for report in self.gateways.values_mut() {
            report.at = report.at + pause;
            report.alone_since = report.alone_since + pause;
        }
        self.attaching.values_mut().for_each(|at| *at = *at + pause);
        self.arrivals.values_mut().for_each(|arrival| arrival.at = arrival.at + pause);
        let refused = self.refused.values_mut().chain(self.refused_gateways.values_mut());
        refused.for_each(|refused| refused.at = refused.at + pause);
        self.newcomers.values_mut().for_each(|newcomer| newcomer.ignore_pause(pause));
    }

    /// How long a node or gateway may be silent before it counts as unreachable.
    pub(crate) fn patience(&self) -> Duration {
        self.interval * MISSED_MAX
    }

    /// The cluster time, by this leader's clock.
    pub(crate) fn time(&self, now: Moment) -> ClusterTime {
        self.time_then.after(now.since(self.since))
    }
}
