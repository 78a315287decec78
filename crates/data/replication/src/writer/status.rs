//! What a gateway reports about its voters.

use super::progress::Obstacle;
use super::stream::Stream;
use super::voter::{Stage, Voter};
use crate::history::end_point;
use quoin_types::{ReplicaId, Seq};
use quoin_wire::{DiskFault, Point};

/// The status of a voter, for reports.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VoterStatus {
    /// Its replica.
    pub replica: ReplicaId,
    /// Its node's name.
    pub name: String,
    /// Its health.
    pub health: VoterHealth,
    /// Whether it certainly has every acknowledged write, if it is the only one left of two (rule C3).
    pub whole: bool,
    /// Whether it came back after a loss of power and does not have everything again yet (rule A2).
    pub shaken: bool,
}

/// The health of a voter.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum VoterHealth {
    /// It takes every write.
    InSync,
    /// It is catching up.
    CatchingUp {
        /// The bytes that it has caught up since it was last in sync. They fall if it has to start over.
        done_bytes: u64,
        /// Those, and what is left as far as known.
        total_bytes: u64,
        /// The recent speed.
        bytes_per_second: u64,
        /// What holds it up, if anything.
        obstacle: Option<Obstacle>,
    },
    /// Its node answers, but its disk does not work. It is of no use, even if it takes every write.
    Unusable(DiskFault),
    /// It cannot be reached.
    Missing,
    /// It lost what it had promised to keep, or cannot serve.
    Failed(String),
}

impl Voter {
    pub(crate) fn status(&self, committed: Seq, reached: Point) -> VoterStatus {
        VoterStatus {
            replica: self.config.replica,
            name: self.config.name.clone(),
            health: self.health(),
            whole: self.is_whole(committed, reached) && self.disk_fault.is_none(),
            shaken: self.shaken_until.is_some(),
        }
    }

    fn health(&self) -> VoterHealth {
        match (self.stage(), self.disk_fault) {
            (Stage::Offline, _) => VoterHealth::Missing,
            (Stage::Failed(reason), _) => VoterHealth::Failed(reason.clone()),
            (_, Some(fault)) => VoterHealth::Unusable(fault),
            (Stage::Live(live), None) if !live.lags() => VoterHealth::InSync,
            (_, None) => {
                let (done_bytes, total_bytes) = self.progress.bytes();
                let no_room = self.stream().is_some_and(Stream::lacks_room).then_some(Obstacle::NoRoom);
                VoterHealth::CatchingUp {
                    done_bytes,
                    total_bytes,
                    bytes_per_second: self.progress.bytes_per_second(),
                    obstacle: no_room.or_else(|| self.progress.obstacle.clone()),
                }
            }
        }
    }

    /// C3: whether it is known to be complete, unmixed and unshaken. While it is live, everything committed must also
    /// be durable on it, so that this stays true if it loses power before anybody acts on it.
    fn is_whole(&self, committed: Seq, reached: Point) -> bool {
        match self.stage() {
            Stage::Live(_) => self.shaken_until.is_none() && self.durable() >= committed,
            Stage::Opened(report) => {
                !report.mixed && !report.shaken && end_point(&report.history, report.last) >= reached
            }
            _ => false,
        }
    }
}
