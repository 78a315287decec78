//! What the admin port shows: metrics, and whether the mover is ready.

use crate::attempt::Running;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use quoin_service::admin::Ready;
use std::sync::{Arc, Mutex, PoisonError};

#[derive(Default)]
pub(crate) struct Metrics {
    running: Gauge,
    attempts: Counter,
    failed_attempts: Counter,
    read_bytes: Counter,
    uploaded_bytes: Counter,
    requests: Counter,
    restores: Gauge,
    failing_restores: Gauge,
    pub(crate) served_bytes: Counter,
    open: Family<Vec<(String, String)>, Gauge>,
    /// What became of the last heartbeat, once there was one.
    contact: Arc<Mutex<Option<Result<(), String>>>>,
}

impl Metrics {
    pub(crate) fn new() -> (Self, Registry) {
        let (own, mut registry) = (Self::default(), Registry::with_prefix("quoin_mover"));
        registry.register("jobs", "Jobs that are running", own.running.clone());
        registry.register("attempts", "Attempts at jobs that have ended", own.attempts.clone());
        registry.register("failed_attempts", "Those of them that have failed", own.failed_attempts.clone());
        registry.register("read_bytes", "Bytes read from snapshots", own.read_bytes.clone());
        registry.register(
            "uploaded_bytes",
            "Bytes of packs written to repositories",
            own.uploaded_bytes.clone(),
        );
        registry.register("requests", "Requests that jobs have made to repositories", own.requests.clone());
        registry.register("restores", "Restores that it may be asked to serve", own.restores.clone());
        registry.register(
            "failing_restores",
            "Those of them that it has lately failed to serve",
            own.failing_restores.clone(),
        );
        registry.register(
            "served_bytes",
            "Bytes that gateways have read from backups",
            own.served_bytes.clone(),
        );
        registry.register("repository_open", "1 if a repository can be opened", own.open.clone());
        (own, registry)
    }

    /// A mover is ready while the managers take its heartbeats. A repository that fails must not hide the others.
    pub(crate) fn ready(&self) -> Ready {
        let contact = self.contact.clone();
        Arc::new(move || {
            let last = contact.lock().unwrap_or_else(PoisonError::into_inner).clone();
            last.unwrap_or_else(|| Err("no cluster manager has answered yet".to_owned()))
        })
    }

    /// Takes the error of a heartbeat, if it had one. Returns whether the one before went the other way.
    pub(crate) fn set_contact(&self, error: Option<&String>) -> bool {
        let mut contact = self.contact.lock().unwrap_or_else(PoisonError::into_inner);
        let before = contact.replace(error.cloned().map_or(Ok(()), Err));
        before.is_none_or(|before| before.is_err() != error.is_some())
    }

    pub(crate) fn set_open(&self, repository: &str, is_open: bool) {
        self.open
            .get_or_create(&vec![("repository".to_owned(), repository.to_owned())])
            .set(i64::from(is_open));
    }

    pub(crate) fn set_running(&self, jobs: usize) {
        self.running.set(jobs as i64);
    }

    pub(crate) fn set_restores(&self, all: usize, failing: usize) {
        self.restores.set(all as i64);
        self.failing_restores.set(failing as i64);
    }

    /// Adds what an attempt has done since the last call.
    pub(crate) fn count(&self, running: &mut Running) {
        let now =
            [running.progress.read_bytes(), running.progress.uploaded_bytes(), running.progress.requests()];
        let before = std::mem::replace(&mut running.counted, now);
        self.read_bytes.inc_by(now[0].saturating_sub(before[0]));
        self.uploaded_bytes.inc_by(now[1].saturating_sub(before[1]));
        self.requests.inc_by(now[2].saturating_sub(before[2]));
    }

    pub(crate) fn count_end(&self, has_failed: bool) {
        self.attempts.inc();
        self.failed_attempts.inc_by(u64::from(has_failed));
    }
}
