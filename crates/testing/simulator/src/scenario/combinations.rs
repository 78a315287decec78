//! Which prefixes go with which scenarios.

use super::{CUT_LINK, DIAGNOSES, NEIGHBOURS, Scenario};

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
        match self.base() {
            NEIGHBOURS if self.has_sources => Some(
                "it compares three volumes under a steady load, which clones and rollbacks would replace",
            ),
            DIAGNOSES if self.has_sources => {
                Some("the volume to diagnose may be deleted or rolled back while it is measured")
            }
            "trouble" | CUT_LINK if self.has_sources => Some(
                "it bounds how long clients wait, but after a clone or a rollback they also wait for an attach",
            ),
            _ => None,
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
        assert!(Scenario::named("backups-encrypted-slow").unwrap().has_slow_disks());
        assert!(Scenario::named("backups-trouble").unwrap().troubles_one());
    }
}
