//! Which prefixes go with which scenarios.

use super::Scenario;
use crate::faults::Kind;
use crate::scenario_file::Feature;

/// What may happen to volumes besides a scenario's faults. Each also goes with encryption.
const PREFIXES: [&str; 6] = ["", "clones-", "backups-", "backups-clones-", "restores-", "standbys-"];

impl Scenario {
    /// For each scenario, its own name and then those of all its combinations that make sense.
    pub fn combinations() -> Vec<Vec<String>> {
        let of = |base: &str| {
            let names = ["", "encrypted-"].map(|keys| PREFIXES.map(|prefix| format!("{keys}{prefix}{base}")));
            names.into_iter().flatten().filter(|name| Self::named(name).is_ok()).collect()
        };
        Self::names().into_iter().map(of).collect()
    }

    /// Why its checks make no sense with its prefixes, if they do not.
    pub(super) fn conflict(&self) -> Option<&'static str> {
        if (self.has(Feature::Neighbours) || self.has(Feature::SlowLinks)) && self.has_sources {
            Some("it compares volumes under a steady load, which clones and rollbacks would replace")
        } else if self.has(Feature::Commits) && (self.has_sources || self.has_backups) {
            Some("it counts the waits of commits, to which snapshots and sources would add")
        } else if self.has(Feature::Culprit) && self.has_sources {
            Some("the volume to diagnose may be deleted or rolled back while it is measured")
        } else if (self.file.faults.contains_key(&Kind::TroubleOne) || self.has(Feature::OnlyOneLink))
            && self.has_sources
        {
            Some(
                "it bounds how long clients wait, but after a clone or a rollback they also wait for an attach",
            )
        } else if self.has(Feature::OnlyMigrations) && (self.has_sources || self.has_backups) {
            Some("it bounds how long clients wait, but turns also wait for snapshots and fills")
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_combination_is_listed_or_refused_with_a_reason() {
        let all = Scenario::combinations().concat();
        let is_listed = |name: &str| all.iter().any(|listed| listed == name);
        for name in ["disks", "outages", "clones-slow", "encrypted-neighbours", "encrypted-standbys-rot"] {
            assert!(is_listed(name), "{name}");
        }
        for name in ["clones-neighbours", "restores-diagnoses", "clones-encrypted-diagnoses"] {
            let refusal = Scenario::named(name).unwrap_err();
            assert!(
                !is_listed(name) && refusal.starts_with(&format!("{name} makes no sense: ")),
                "{refusal}"
            );
        }
    }

    #[test]
    fn prefixes_turn_no_check_off() {
        assert!(Scenario::named("backups-encrypted-slow").unwrap().has(Feature::SlowDisks));
        assert!(Scenario::named("backups-trouble").unwrap().troubles_one());
    }
}
