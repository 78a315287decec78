//! The loop that falls back to an earlier backup when the chosen one lacks objects. That is marked as damaged in the
//! caller's own listing, so the next plan has another.

use crate::Caller;
use quoin_backup::{Backup, JobId, Series};
use quoin_mover::Listed;
use std::collections::BTreeMap;

/// How many backups of a series are passed over. If an old pack is lost, thousands may be incomplete, and each try takes time.
pub(crate) const PASSES_MAX: usize = 32;

/// The backups that were found to be incomplete.
#[derive(Default, Debug)]
pub(crate) struct Passes {
    made: BTreeMap<Series, usize>,
    /// The backups of each request that has failed for that reason in the current attempt, with its message.
    found: Vec<(Vec<(Series, JobId)>, String)>,
}

impl Passes {
    /// A backup that is known to be damaged is only chosen if there is no other.
    pub(crate) fn may_pass(&self, series: Series, backup: &Backup) -> bool {
        !backup.is_damaged && self.made.get(&series).is_none_or(|made| *made < PASSES_MAX)
    }

    /// Has these backups passed over if their use has ended because objects are lacking.
    pub(crate) fn note<C: Caller>(&mut self, tried: Vec<(Series, JobId)>, error: Option<&C::Error>) {
        self.found.extend(error.and_then(C::lacking).map(|message| (tried, message.to_owned())));
    }

    /// Returns whether any of them was marked.
    pub(crate) fn mark(&mut self, all: &mut [Listed], tried: &[(Series, JobId)]) -> bool {
        let mut has_marked = false;
        for listed in all.iter_mut().filter(|one| tried.iter().any(|(series, _)| *series == one.series)) {
            let series = listed.series;
            for backup in &mut listed.backups {
                if tried.contains(&(series, backup.id)) && self.may_pass(series, backup) {
                    backup.is_damaged = true;
                    *self.made.entry(series).or_default() += 1;
                    has_marked = true;
                }
            }
        }
        has_marked
    }
}

/// Repeats an attempt, which makes a plan and tries it, until it finds no further backup to pass over.
pub(crate) async fn until_whole<L: AsMut<[Listed]> + ?Sized, T>(
    caller: &impl Caller,
    listed: &mut L,
    mut attempt: impl AsyncFnMut(&L, &mut Passes) -> T,
) -> T {
    let mut passes = Passes::default();
    loop {
        let ended = attempt(listed, &mut passes).await;
        let mut found = std::mem::take(&mut passes.found);
        found.retain(|(tried, _)| passes.mark(listed.as_mut(), tried));
        if found.is_empty() {
            return ended;
        }
        for (_, message) in found {
            caller.warn(&format!("{message}; it is passed over"));
        }
    }
}
