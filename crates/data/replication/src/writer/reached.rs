//! Evidence against disks that were set back: how far a segment has durably come (rule C8).

use super::{Phase, Segment};
use crate::history::point_of;
use quoin_wire::Point;

impl Segment {
    /// The last write that is durable on a majority. It is unknown until the epoch has started: a voter that has answered
    /// may still have to give up its last writes, even while the managers are letting it go on alone (rule C3).
    pub fn reached(&self) -> Option<Point> {
        let base = self.base.as_ref().filter(|_| self.phase == Phase::Running)?;
        point_of(&base.history, self.durable)
    }

    /// Whether the attach waits because every voter that has answered lacks writes that were durable.
    pub fn is_behind(&self) -> bool {
        self.is_behind
    }
}
