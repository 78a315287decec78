//! What programs without a heartbeat have reported: whether machines can send alerts, and which claims lack their volumes.

use super::Live;
use quoin_cluster::ClusterTime;
use std::collections::BTreeMap;
use std::time::Duration;

/// Machines report every minute, so this outlasts a late run.
const SENDER_KNOWN_FOR: Duration = Duration::from_secs(150);
const SENDERS_MAX: usize = 4096;
/// A round through the claims of a large cluster takes many minutes.
const CLAIMS_KNOWN_FOR: Duration = Duration::from_secs(3600);

#[derive(Debug, Default)]
pub(super) struct Outside {
    /// By machine: when it has reported, and why it cannot send alerts. That is empty if it can.
    senders: BTreeMap<String, (ClusterTime, String)>,
    /// When the first of them reported.
    heard_since: Option<ClusterTime>,
    /// When the operator has counted claims without volumes, how many, and the name of one.
    claims: Option<(ClusterTime, u64, String)>,
}

impl Outside {
    pub(super) fn tidy(&mut self, now: ClusterTime) {
        self.senders.retain(|_, (at, _)| now.since(*at) < SENDER_KNOWN_FOR);
        self.claims.take_if(|(at, ..)| now.since(*at) >= CLAIMS_KNOWN_FOR);
    }
}

impl Live {
    pub(crate) fn hear_alert_sender(&mut self, machine: String, trouble: String) {
        let now = self.now();
        self.outside.heard_since.get_or_insert(now);
        if self.outside.senders.len() < SENDERS_MAX || self.outside.senders.contains_key(&machine) {
            self.outside.senders.insert(machine, (now, trouble));
        }
    }

    /// The machines that can send alerts.
    pub(crate) fn alert_senders(&self) -> impl Iterator<Item = &String> {
        self.outside.senders.iter().filter(|(_, (_, trouble))| trouble.is_empty()).map(|(machine, _)| machine)
    }

    /// A machine and its trouble, if none can send alerts. All of the cluster's `machines` must have had time to say so.
    pub(crate) fn why_no_alerts(&self, machines: usize) -> Option<(&String, &String)> {
        let Outside { senders, heard_since, .. } = &self.outside;
        let knows_all = senders.len() >= machines || self.now().since((*heard_since)?) >= SENDER_KNOWN_FOR;
        let (machine, (_, trouble)) = senders.first_key_value()?;
        (knows_all && self.alert_senders().next().is_none()).then_some((machine, trouble))
    }

    pub(crate) fn hear_claims(&mut self, missing: u64, first: String) {
        self.outside.claims = (missing > 0).then(|| (self.now(), missing, first));
    }

    /// How many claims are bound to volumes that do not exist, and the name of one.
    pub(crate) fn claims_without_volumes(&self) -> Option<(u64, &String)> {
        self.outside.claims.as_ref().map(|(_, count, first)| (*count, first))
    }
}
