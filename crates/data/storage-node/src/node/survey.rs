//! Paces the engine's survey, which reads the maps once after a start (rule E10).

use super::damage::Site;
use super::uncached::Then;
use super::{Fatal, Node, ReadJob};
use quoin_types::{ExtentIndex, Moment, ReplicaId};
use std::time::Duration;

/// The time between steps, each of which is at most eight requests to the device. It is longer while others need that.
const STEP_EVERY: Duration = Duration::from_millis(5);
const STEP_EVERY_IN_USE: Duration = Duration::from_millis(40);

#[derive(Default)]
pub(super) struct SurveyPace {
    /// When the next step is due; `None` if only an ordinary tick can tell.
    pub(super) due: Option<Moment>,
    /// Whether the entries for a step are being read from the device.
    is_reading: bool,
    /// The number of clients' requests at the last step.
    requests: u64,
}

impl SurveyPace {
    pub(super) fn new(is_surveying: bool, now: Moment) -> Self {
        Self { due: is_surveying.then_some(now), ..Self::default() }
    }
}

impl Node {
    pub(super) fn tick_survey(&mut self, now: Moment) -> Result<(), Fatal> {
        if !self.engine.has_survey_step() {
            self.survey.due = None;
            return Ok(());
        }
        if self.survey.due.is_some_and(|due| due > now) {
            return Ok(());
        }
        let requests = self.requests();
        let is_in_use =
            std::mem::replace(&mut self.survey.requests, requests) != requests || !self.pulls.is_empty();
        let gives_way = is_in_use && self.engine.promisable() > 0;
        self.survey.due = Some(now + if gives_way { STEP_EVERY_IN_USE } else { STEP_EVERY });
        if self.survey.is_reading {
            return Ok(());
        }
        let Some(entries) = self.engine.uncached_to_survey() else { return self.take_survey_step() };
        self.survey.is_reading = true;
        self.read_entries(ReadJob::NO_SESSION, entries, Then::Survey);
        Ok(())
    }

    pub(super) fn take_survey_step(&mut self) -> Result<(), Fatal> {
        self.survey.is_reading = false;
        let damaged = self.engine.survey()?;
        self.note_damaged_entries(&damaged);
        if !self.engine.is_surveying() {
            tracing::info!(used = self.engine.space().used_bytes, "all maps are checked");
            self.sync_policy.check_space();
        }
        Ok(())
    }

    /// Has these entries of live maps repaired.
    pub(super) fn note_damaged_entries(&mut self, damaged: &[(ReplicaId, ExtentIndex)]) {
        for (replica, extent) in damaged {
            self.list_damage(Site::live(*replica, *extent));
        }
    }
}
