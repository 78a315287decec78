//! Clocks jump by decades and come back, and the policies lose none of their history.

use super::{Cluster, IN_USE, is_idle};
use crate::lineage::named;
use crate::*;

const YEAR_MS: i64 = 365 * 86_400_000;

impl Cluster {
    pub(super) fn set_clocks_back(&mut self) {
        let leader = self.site.fleet.managers.network.leader().unwrap();
        self.have_wrong_clocks(&[leader], -57);
        self.have_wrong_clocks(&[1, 2, 3], -57);
    }

    /// What is taken meanwhile only expires once no clock has been ahead for as long as its policy keeps anything.
    pub(super) fn set_a_clock_ahead(&mut self) {
        let leader = self.site.fleet.managers.network.leader().unwrap();
        self.have_wrong_clocks(&[leader], 10);
        assert!(self.has_snapshots_from_the_future());
    }

    pub(super) fn has_snapshots_from_the_future(&self) -> bool {
        let mut snapshots = IN_USE.iter().flat_map(|(volume, _)| named(&self.site.fleet, volume).snapshots);
        snapshots.any(|one| one.created_unix_ms > self.unix_ms())
    }

    fn have_wrong_clocks(&mut self, machines: &[u64], years: i64) {
        self.until(is_idle);
        let before = self.history();
        self.move_clocks(machines, years * YEAR_MS);
        let during = self.history();
        assert!(during.is_superset(&before), "{years} years: {:?}", before.difference(&during));
        self.move_clocks(machines, -years * YEAR_MS);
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
