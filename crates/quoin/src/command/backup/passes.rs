//! Lets a command fall back to an earlier backup when the chosen one lacks objects. That is marked as damaged in the
//! command's own list, so choosing again gives another.

use crate::failure::{Failure, Kind};
use quoin_backup::{Backup, Description, JobId, Series};
use quoin_mover::Listed;
use quoin_mover::current::IfDamaged;
use std::collections::BTreeMap;

/// How many backups of a series are passed over. If an old pack is lost, thousands may be incomplete, and each try takes time.
const PASSES_MAX: usize = 32;

/// Counts the backups that were passed over.
pub(crate) struct Passes {
    is_allowed: bool,
    made: BTreeMap<Series, usize>,
}

impl Passes {
    pub(crate) fn allowed_if(is_allowed: bool) -> Self {
        Self { is_allowed, made: BTreeMap::new() }
    }

    /// Whoever names a backup gets no other.
    pub(super) fn for_name(name: &str, if_damaged: IfDamaged) -> Self {
        Self::allowed_if(name == Description::LATEST && if_damaged == IfDamaged::PassOver)
    }

    /// A backup that is known to be damaged is only chosen if there is no other.
    pub(super) fn may_pass(&self, series: Series, backup: &Backup) -> bool {
        self.is_allowed && !backup.is_damaged && self.made.get(&series).is_none_or(|made| *made < PASSES_MAX)
    }

    /// Passes over the backups whose use has failed, and says so. Returns the failure if choosing again is no remedy.
    pub(crate) fn pass_over<'a>(
        &mut self,
        all: impl Iterator<Item = &'a mut Listed>,
        tried: &[(Series, JobId)],
        failure: Failure,
    ) -> Result<(), Failure> {
        if failure.kind != Kind::Damaged {
            return Err(failure);
        }
        let mut has_passed = false;
        for listed in all.filter(|one| tried.iter().any(|(series, _)| *series == one.series)) {
            let series = listed.series;
            for backup in &mut listed.backups {
                if tried.contains(&(series, backup.id)) && self.may_pass(series, backup) {
                    backup.is_damaged = true;
                    *self.made.entry(series).or_default() += 1;
                    has_passed = true;
                }
            }
        }
        if !has_passed {
            return Err(failure);
        }
        eprintln!("warning: {}; it is passed over", failure.message);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::backup::lookup::tests::{SERIES, backups};

    #[test]
    fn only_incomplete_backups_are_passed_over_each_once_and_up_to_a_limit() {
        let mut all = [Listed::of(SERIES, backups(&[("db", 0); PASSES_MAX + 1]))];
        let mut pass = |passes: &mut Passes, at: usize, kind: Kind| {
            let tried = [(SERIES, all[0].backups[at].id)];
            passes.pass_over(all.iter_mut(), &tried, Failure::new(kind, "no")).is_ok()
        };
        assert!(!pass(&mut Passes::for_name("1", IfDamaged::PassOver), 0, Kind::Damaged));
        let mut passes = Passes::for_name("latest", IfDamaged::PassOver);
        assert!(!pass(&mut passes, 0, Kind::Unavailable));
        for at in 0..PASSES_MAX {
            assert!(pass(&mut passes, at, Kind::Damaged));
            assert!(!pass(&mut passes, at, Kind::Damaged));
        }
        assert!(!pass(&mut passes, PASSES_MAX, Kind::Damaged));
    }
}
