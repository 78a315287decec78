//! Finds out whether a mover can write to a repository, before a backup needs that. One that cannot still serves restores.

use crate::Repositories;
use quoin_api::v1;
use quoin_backup::{Cause, Error, Repository};
use quoin_types::Moment;
use std::time::Duration;

/// A versioned bucket keeps every test object for a while.
const EVERY: Duration = Duration::from_secs(3600);
const WHILE_FAILING: Duration = Duration::from_secs(60);
const AFTER_DOUBT: Duration = Duration::from_secs(2);

impl Repositories {
    /// Writes and reads a test object in the repository with this id. `random` must be fresh.
    pub async fn try_writing(&self, id: &[u8], random: [u8; 16]) -> v1::WriteTrial {
        match self.find(id) {
            Some(repository) => try_writing(&repository, random).await,
            None => v1::WriteTrial { trouble: "the repository is not open".to_owned(), is_denied: false },
        }
    }
}

async fn try_writing(repository: &Repository, random: [u8; 16]) -> v1::WriteTrial {
    match repository.try_writing(random).await {
        Ok(()) => v1::WriteTrial::default(),
        // The name of the object is new each time, and says nothing.
        Err(Error::Bucket { trouble, .. }) => v1::WriteTrial {
            trouble: format!("{} ({})", trouble.cause, trouble.detail),
            is_denied: trouble.cause == Cause::Denied,
        },
        Err(error) => v1::WriteTrial { trouble: error.to_string(), is_denied: false },
    }
}

/// The trials of one repository.
#[derive(Debug, Default)]
pub(crate) struct Trials {
    pub(crate) last: Option<v1::WriteTrial>,
    begun: Option<Moment>,
    is_running: bool,
    is_in_doubt: bool,
}

impl Trials {
    /// Something has happened after which the last result may no longer hold.
    pub(crate) fn doubt(&mut self) {
        self.is_in_doubt = true;
    }

    /// Returns whether a trial is due, which then counts as running.
    pub(crate) fn begin(&mut self, now: Moment) -> bool {
        let pause = match &self.last {
            _ if self.is_in_doubt => AFTER_DOUBT,
            Some(last) if last.trouble.is_empty() => EVERY,
            _ => WHILE_FAILING,
        };
        let is_due = !self.is_running && self.begun.is_none_or(|begun| now.since(begun) >= pause);
        if is_due {
            (self.begun, self.is_running, self.is_in_doubt) = (Some(now), true, false);
        }
        is_due
    }

    pub(crate) fn end(&mut self, result: v1::WriteTrial) {
        (self.last, self.is_running) = (Some(result), false);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trial_is_repeated_hourly_or_sooner_after_trouble_but_never_beside_another() {
        let (mut trials, at) = (Trials::default(), |seconds| Moment::ZERO + Duration::from_secs(seconds));
        assert_eq!([0, 9000].map(|now| trials.begin(at(now))), [true, false]);
        trials.end(v1::WriteTrial::default());
        assert_eq!([3599, 3600].map(|now| trials.begin(at(now))), [false, true]);
        trials.end(v1::WriteTrial::default());
        trials.doubt();
        assert_eq!([3601, 3602].map(|now| trials.begin(at(now))), [false, true]);
        trials.end(v1::WriteTrial { trouble: "it is read-only".to_owned(), is_denied: true });
        assert_eq!([3661, 3662].map(|now| trials.begin(at(now))), [false, true]);
    }
}
