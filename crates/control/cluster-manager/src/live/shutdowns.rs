//! Which machines have told this leader that they are shutting down. They keep repeating it, so the next leader soon
//! knows, too.

use super::Live;
use quoin_cluster::ClusterTime;
use std::time::Duration;

/// How long a machine counts as shutting down after its last report. Its roles stop in that time, and from then on their
/// absence tells the same.
const REMEMBERED: Duration = Duration::from_secs(15);

/// The shutdown of one machine.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shutdown {
    since: ClusterTime,
    reported_at: ClusterTime,
    /// Whether volumes are still attached to it as disks.
    pub(crate) has_disks: bool,
}

impl Live {
    /// Records the report of the machine with this id, and returns for how long it has been shutting down.
    pub(crate) fn record_shutdown(&mut self, machine: &str, has_disks: bool) -> Duration {
        let now = self.now();
        self.shutdowns.retain(|_, shutdown| now.since(shutdown.reported_at) < REMEMBERED);
        let since = self.shutdowns.get(machine).map_or(now, |known| known.since);
        self.shutdowns.insert(machine.to_owned(), Shutdown { since, reported_at: now, has_disks });
        now.since(since)
    }

    /// The shutdown of the machine with this id, as of the last report of any machine.
    pub(crate) fn shutdown_of(&self, machine: &str) -> Option<Shutdown> {
        self.shutdowns.get(machine).copied()
    }
}
