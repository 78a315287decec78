//! What a volume tells about its speed: its meter's figures, and the requests that are still unanswered.

use super::Volume;
use crate::core::meter::Arrival;
use quoin_api::v1::{Measured, TimedRequest, VolumeFigures};
use quoin_replication::writer::Segment;
use quoin_types::Moment;
use std::time::Duration;

/// How many unanswered requests the details list.
const UNANSWERED_MAX: usize = 8;

impl Volume {
    pub(in crate::core) fn tick_meter(&mut self, is_full: bool, now: Moment) {
        let lacks_majority = !self.requests.open.is_empty()
            && self.agenda.active.iter().any(|index| !self.segments[*index].is_available());
        self.meter.tick(lacks_majority, is_full, now);
    }

    pub(in crate::core) fn totals(&self) -> Measured {
        self.meter.totals()
    }

    pub(in crate::core) fn figures(&self, last: Duration, is_detailed: bool, now: Moment) -> VolumeFigures {
        let count = if is_detailed { UNANSWERED_MAX } else { 1 };
        let begun = self.requests.open.values().map(|open| (open.arrival, false));
        let waiting = self.throttle.waiting().take(count);
        let waiting = waiting.map(|(operation, arrived)| (Arrival::new(operation, arrived, now), true));
        let mut oldest: Vec<(Arrival, bool)> = begun.chain(waiting).collect();
        oldest.sort_by_key(|(arrival, _)| arrival.arrived);
        let message = |(arrival, waits_for_limit): (Arrival, bool)| TimedRequest {
            waits_for_limit,
            ..arrival.to_message(now)
        };
        VolumeFigures {
            volume: self.spec.id.0,
            open_requests: (self.requests.open.len() + self.throttle.waiting().len()) as u64,
            unanswered: oldest.into_iter().take(count).map(message).collect(),
            unavailable: if self.segments.iter().all(Segment::is_available) {
                String::new()
            } else {
                self.detail()
            },
            ..self.meter.figures(last, is_detailed, now)
        }
    }
}
