//! How much has piled up in a volume that answers slowly or not at all (rule U7).

use super::{Core, Volume};
use quoin_types::VolumeId;

/// So many unanswered requests are a backlog, even if they carry no data.
const REQUESTS_MAX: usize = 1024;
/// How many times its limit a volume may hold before it takes no further connections.
const OVERRUN_FACTOR: usize = 2;

impl Core {
    /// Whether the requests of clients that have gone must be withdrawn. Under an I/O limit even a few are too many: a
    /// client that has timed out would find its repeats behind them, and time out again.
    pub fn has_backlog(&self, id: VolumeId) -> bool {
        let is_behind = |volume: &Volume| volume.unanswered() > REQUESTS_MAX || !volume.throttle.is_empty();
        self.is_full(id) || self.volumes.get(&id).is_some_and(is_behind)
    }

    /// Whether it has a backlog, and no majority or no turn to work it off with.
    pub(crate) fn is_clogged(&self, id: VolumeId) -> bool {
        self.has_backlog(id) && self.volumes.get(&id).is_none_or(|volume| !volume.report().available)
    }

    /// Whether it holds far more than its limit, because each connection may always have one request.
    pub(crate) fn is_overrun(&self, id: VolumeId) -> bool {
        self.in_flight_bytes(id) / OVERRUN_FACTOR > self.in_flight_bytes_max
    }
}
