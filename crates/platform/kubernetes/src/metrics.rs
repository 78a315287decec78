//! The operator's metrics.

use crate::Error;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

type Label = [(&'static str, &'static str); 1];

/// The values of the label `task`.
pub(crate) const FAILOVER: &str = "failover";
pub(crate) const LOCAL_VOLUMES: &str = "local_volumes";
pub(crate) const CLAIMS: &str = "claims";
pub(crate) const BOUND_CLAIMS: &str = "bound_claims";
pub(crate) const NODE_LABELS: &str = "node_labels";
pub(crate) const POLICIES: &str = "policies";
pub(crate) const LEFTOVERS: &str = "leftovers";
pub(crate) const ROLLOUTS: &str = "rollouts";

#[derive(Default)]
pub(crate) struct Metrics {
    pub(crate) nodes: Family<Label, Gauge>,
    pub(crate) failovers: Counter,
    pub(crate) pods_deleted: Counter,
    pub(crate) local_volumes: Counter,
    pub(crate) claims_grown: Counter,
    pub(crate) leftovers: Gauge,
    pub(crate) claims_without_volumes: Gauge,
    errors: Family<Label, Counter>,
}

impl Metrics {
    pub(crate) fn new(registry: &mut Registry) -> Self {
        let metrics = Self::default();
        registry.register(
            "quoin_failover_nodes",
            "Nodes that are suspected, held, dead or returning",
            metrics.nodes.clone(),
        );
        registry.register("quoin_failovers", "Failovers that this operator began", metrics.failovers.clone());
        registry.register(
            "quoin_failover_pods_deleted",
            "Pods deleted by failover",
            metrics.pods_deleted.clone(),
        );
        registry.register("quoin_local_volumes", "Local volumes created", metrics.local_volumes.clone());
        registry.register("quoin_claims_grown", "Requests of claims raised", metrics.claims_grown.clone());
        registry.register(
            "quoin_leftover_snapshots",
            "Snapshots that rollbacks and standbys have left after their claims",
            metrics.leftovers.clone(),
        );
        registry.register(
            "quoin_claims_without_volumes",
            "Bound claims whose volumes do not exist",
            metrics.claims_without_volumes.clone(),
        );
        registry.register(
            "quoin_operator_errors",
            "Steps that failed and are retried",
            metrics.errors.clone(),
        );
        for task in
            [FAILOVER, LOCAL_VOLUMES, CLAIMS, BOUND_CLAIMS, NODE_LABELS, POLICIES, LEFTOVERS, ROLLOUTS]
        {
            metrics.errors.get_or_create(&[("task", task)]).inc_by(0);
        }
        metrics
    }

    /// Counts and logs a step that has failed.
    pub(crate) fn failed(&self, task: &'static str, step: &str, error: &Error) {
        self.errors.get_or_create(&[("task", task)]).inc();
        tracing::warn!(task, %error, "cannot {step}; trying again");
    }
}
