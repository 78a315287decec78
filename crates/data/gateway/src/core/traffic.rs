//! Shares the link to one storage node among the segments that use it (rule O1).
//!
//! While the link is full, they take turns, a piece each. One that has next to nothing in flight goes ahead, so a light
//! volume waits only for what is on the link, however many busy ones there are.

use quoin_replication::flow::{Flow, Traffic};
use quoin_replication::writer::Transfer;
use quoin_types::collections::HashSet;
use quoin_types::{Moment, ReplicaId, mark};
use std::collections::VecDeque;

/// Those who wait for one direction of a link. Invariant: between events, somebody waits only if it has no room.
#[derive(Debug, Default)]
struct Line {
    waiting: VecDeque<ReplicaId>,
    members: HashSet<ReplicaId>,
    /// Whose turn it is, and how many more bytes that lasts.
    turn: Option<(ReplicaId, u64)>,
    /// How much has gone ahead since the link last had room. Without a bound, many light volumes could starve the others.
    overtaken_bytes: u64,
}

/// A link over the network.
#[derive(Debug)]
pub(super) struct SharedLink {
    pub(super) flow: Flow,
    /// By [`Traffic`].
    lines: [Line; 2],
}

impl SharedLink {
    pub(super) fn new(now: Moment) -> Self {
        Self { flow: Flow::new(now), lines: Default::default() }
    }

    /// Whether a transfer may begin now. If not, its replica gets a turn later.
    pub(super) fn admit(&mut self, transfer: Transfer) -> bool {
        let Transfer { replica, traffic, bytes, in_flight_bytes } = transfer;
        let (flow, line) = (&self.flow, &mut self.lines[traffic as usize]);
        let turn = line.turn.as_mut().filter(|(holder, left)| *holder == replica && *left > 0);
        if flow.has_room(traffic) && (line.waiting.is_empty() || turn.is_some()) {
            if let Some((_, left)) = turn {
                *left = left.saturating_sub(bytes);
            }
            line.overtaken_bytes = 0;
            return true;
        }
        let is_light = in_flight_bytes + bytes <= flow.piece_bytes(traffic) / 2;
        if is_light && line.overtaken_bytes < flow.window_bytes(traffic) / 2 {
            mark!("flow.light_volume_goes_ahead");
            line.overtaken_bytes += bytes;
            return true;
        }
        if line.members.insert(replica) {
            line.waiting.push_back(replica);
        }
        false
    }

    /// Ends the last turn, and begins the next one if there is room.
    pub(super) fn next_turn(&mut self) -> Option<ReplicaId> {
        self.lines.iter_mut().for_each(|line| line.turn = None);
        [Traffic::Writes, Traffic::Reads].into_iter().find_map(|traffic| {
            let line = &mut self.lines[traffic as usize];
            let replica = line.waiting.pop_front_if(|_| self.flow.has_room(traffic))?;
            line.members.remove(&replica);
            line.turn = Some((replica, self.flow.piece_bytes(traffic)));
            Some(replica)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PIECE_BYTES: u64 = 64 << 10;

    /// Begins a write if it is admitted.
    fn write(link: &mut SharedLink, replica: u64, bytes: u64, in_flight_bytes: u64) -> bool {
        let (replica, traffic) = (ReplicaId(replica), Traffic::Writes);
        let is_admitted = link.admit(Transfer { replica, traffic, bytes, in_flight_bytes });
        link.flow.begin(traffic, if is_admitted { bytes } else { 0 });
        is_admitted
    }

    fn full_link() -> SharedLink {
        let mut link = SharedLink::new(Moment::ZERO);
        while write(&mut link, 1, PIECE_BYTES, PIECE_BYTES) {}
        link
    }

    #[test]
    fn busy_volumes_take_turns_with_a_piece_each() {
        let mut link = full_link();
        assert!(!write(&mut link, 2, PIECE_BYTES, 0));
        assert_eq!(link.next_turn(), None);
        link.flow.on_probe_sent(Moment::ZERO);
        link.flow.on_probe_answered(Moment::ZERO);
        for replica in [1, 2, 1] {
            assert_eq!(link.next_turn(), Some(ReplicaId(replica)));
            assert_eq!([(); 2].map(|()| write(&mut link, replica, PIECE_BYTES, PIECE_BYTES)), [true, false]);
        }
    }

    #[test]
    fn light_volumes_go_ahead_but_cannot_starve_the_others() {
        let mut link = full_link();
        let ahead = (2..1000).take_while(|replica| write(&mut link, *replica, 4096, 0)).count() as u64;
        assert_eq!(ahead, (link.flow.window_bytes(Traffic::Writes) / 2).div_ceil(4096));
    }
}
