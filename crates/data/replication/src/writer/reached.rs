//! Evidence against disks that were set back: how far a segment has durably come (rule C8).

use super::{Phase, Segment};
use crate::history::point_of;
use quoin_wire::Point;

impl Segment {
    /// The last write that is durable on a majority. Before the epoch has started, it is the last write of the only voter
    /// that has answered, which matters only if that one goes on alone (rule C3).
    pub fn reached(&self) -> Option<Point> {
        if let (Phase::Running, Some(base)) = (&self.phase, &self.base) {
            return point_of(&base.history, self.durable);
        }
        let mut reports =
            self.voters.iter().filter(|voter| voter.role().votes()).filter_map(|voter| voter.report());
        let only = reports.next().filter(|_| reports.next().is_none())?;
        point_of(&only.history, only.last)
    }

    /// Whether the attach waits because every voter that has answered lacks writes that were durable.
    pub fn is_behind(&self) -> bool {
        self.is_behind
    }
}
