//! Clocks jump by decades and come back, and the policies lose none of their history.

use super::{Cluster, IN_USE, is_idle};
use crate::lineage::named;
use crate::*;

const YEAR_MS: i64 = 365 * 86_400_000;

impl Cluster {
    pub(super) fn have_wrong_clocks(&mut self) {
        let leader = self.site.fleet.managers.network.leader().unwrap();
        for (machines, years) in [(&[leader][..], -57), (&[leader], 10), (&[1, 2, 3], -57)] {
            self.until(is_idle);
            let before = self.history();
            self.move_clocks(machines, years * YEAR_MS);
            let during = self.history();
            assert!(during.is_superset(&before), "{years} years: {:?}", before.difference(&during));
            self.move_clocks(machines, -years * YEAR_MS);
        }
    }

    fn move_clocks(&mut self, machines: &[u64], ms: i64) {
        for machine in machines {
            let clock = self.site.fleet.managers.network.wall_clocks.get_mut(machine).unwrap();
            *clock = clock.strict_add_signed(ms);
        }
        self.run(20 * SECOND);
        self.until(is_idle);
    }

    /// The policies' snapshots and backups.
    fn history(&mut self) -> BTreeSet<String> {
        let mut all = BTreeSet::from_iter(self.site.names());
        for (volume, _) in IN_USE {
            let snapshots = named(&self.site.fleet, volume).snapshots.into_iter();
            all.extend(
                snapshots.filter(|one| !one.policy.is_empty()).map(|one| format!("{volume}@{}", one.name)),
            );
        }
        all
    }
}
