//! The metrics at `/metrics`.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;

/// All metrics. Clones share their values.
#[derive(Clone, Debug)]
pub struct Metrics {
    /// Raft's term.
    pub term: Gauge,
    /// 1 if this manager is the leader.
    pub is_leader: Gauge,
    /// 1 if this member knows a leader.
    pub has_leader: Gauge,
    /// The last entry applied.
    pub applied_index: Gauge,
    /// The last entry committed.
    pub commit_index: Gauge,
    /// Commands that this member proposed.
    pub proposals: Counter,
    /// Snapshots taken of the state.
    pub snapshots: Counter,
    /// Snapshots received from a leader.
    pub snapshots_received: Counter,
    /// Raft messages dropped because a queue was full.
    pub messages_dropped: Counter,
    /// From proposing a command to applying it.
    pub commit_seconds: Histogram,
    /// 1 while the filesystem lacks room for the log to grow.
    pub filesystem_full: Gauge,
}

impl Metrics {
    /// The metrics, and the registry that exports them.
    pub fn new() -> (Self, Registry) {
        let metrics = Self {
            term: Gauge::default(),
            is_leader: Gauge::default(),
            has_leader: Gauge::default(),
            applied_index: Gauge::default(),
            commit_index: Gauge::default(),
            proposals: Counter::default(),
            snapshots: Counter::default(),
            snapshots_received: Counter::default(),
            messages_dropped: Counter::default(),
            commit_seconds: Histogram::new(exponential_buckets(0.0005, 2.0, 14)),
            filesystem_full: Gauge::default(),
        };
        let mut registry = Registry::with_prefix("quoin_manager");
        let m = metrics.clone();
        registry.register("raft_term", "Raft's term", m.term);
        registry.register("raft_is_leader", "1 if this manager is the leader", m.is_leader);
        registry.register("raft_has_leader", "1 if this manager knows a leader", m.has_leader);
        registry.register("raft_applied_index", "The last entry applied", m.applied_index);
        registry.register("raft_commit_index", "The last entry committed", m.commit_index);
        registry.register("proposals", "Commands proposed by this manager", m.proposals);
        registry.register("snapshots", "Snapshots taken of the state", m.snapshots);
        registry.register("snapshots_received", "Snapshots received from a leader", m.snapshots_received);
        registry.register(
            "raft_messages_dropped",
            "Raft messages dropped because a queue was full",
            m.messages_dropped,
        );
        registry.register(
            "commit_seconds",
            "Seconds from proposing a command to applying it",
            m.commit_seconds,
        );
        registry.register(
            "filesystem_full",
            "1 while the filesystem lacks room for the Raft log to grow",
            m.filesystem_full,
        );
        (metrics, registry)
    }
}
