//! Forgets the notices of planned promotions that nobody waits for any more (rule B8). The other site may dismiss those and
//! admit clients again, so a later request needs a new notice.

use super::Duty;
use crate::view::View;
use quoin_cluster::{ClusterTime, Command};
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a client may pause before it repeats a request that had to wait.
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// The jobs that write notices, and when a request last needed each.
#[derive(Debug, Default)]
pub(crate) struct AwaitedNotices(pub(crate) BTreeMap<u64, ClusterTime>);

impl Duty for AwaitedNotices {
    fn run(&mut self, view: View<'_>) -> Vec<Command> {
        self.0.retain(|_, needed| view.now().since(*needed) < PAUSE_MAX);
        Vec::new()
    }
}
