//! The metrics that only iSCSI has. Requests, clients and memory are counted together with NBD's.

use prometheus_client::encoding::{EncodeLabelSet, EncodeLabelValue};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use quoin_iscsi::Refusal;

/// What became of a login.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, EncodeLabelValue)]
pub(super) enum Outcome {
    Accepted,
    Discovery,
    Redirected,
    /// CHAP has failed, or was not offered.
    Unauthenticated,
    /// No rule allows it.
    Forbidden,
    NotFound,
    /// Its volume did not become available in time.
    Unavailable,
    /// The initiator has left in the middle.
    Abandoned,
    Invalid,
}

impl Outcome {
    const ALL: [Self; 9] = [
        Self::Accepted,
        Self::Discovery,
        Self::Redirected,
        Self::Unauthenticated,
        Self::Forbidden,
        Self::NotFound,
        Self::Unavailable,
        Self::Abandoned,
        Self::Invalid,
    ];
}

impl From<Refusal> for Outcome {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::AuthenticationFailed => Self::Unauthenticated,
            Refusal::Forbidden => Self::Forbidden,
            Refusal::NotFound => Self::NotFound,
            _ => Self::Invalid,
        }
    }
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
struct Labels {
    outcome: Outcome,
}

#[derive(Default)]
pub(crate) struct Metrics {
    pub(super) sessions: Gauge,
    pub(super) withdrawn: Counter,
    pub(super) takeovers: Counter,
    pub(super) reservation_changes: Counter,
    logins: Family<Labels, Counter>,
    reloads: Counter,
    reloads_failed: Counter,
}

impl Metrics {
    pub(crate) fn new(registry: &mut Registry) -> Self {
        let all = Self::default();
        for outcome in Outcome::ALL {
            // Every outcome exists from the start, so that alerts can refer to it.
            let _ = all.logins.get_or_create(&Labels { outcome });
        }
        registry.register("iscsi_sessions", "iSCSI sessions with a volume", all.sessions.clone());
        registry.register("iscsi_logins", "iSCSI logins, by outcome", all.logins.clone());
        for (name, help, counter) in [
            ("iscsi_withdrawn_commands", "Commands aborted while they waited for storage", &all.withdrawn),
            ("iscsi_takeovers", "Volumes taken from an unreachable gateway", &all.takeovers),
            ("iscsi_reservation_changes", "Changes of persistent reservations", &all.reservation_changes),
            ("iscsi_access_reloads", "Times that a changed access file was loaded", &all.reloads),
            (
                "iscsi_access_reloads_failed",
                "Times that a changed access file was unusable",
                &all.reloads_failed,
            ),
        ] {
            registry.register(name, help, counter.clone());
        }
        all
    }

    pub(super) fn login(&self, outcome: Outcome) {
        self.logins.get_or_create(&Labels { outcome }).inc();
    }

    pub(super) fn rules_reloaded(&self, is_good: bool) {
        if is_good { &self.reloads } else { &self.reloads_failed }.inc();
    }
}
