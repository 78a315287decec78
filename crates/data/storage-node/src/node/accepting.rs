//! Writes that were given to the journal but are not accepted yet, because some of their data, or of earlier writes, is
//! still being written.

use super::stopwatch::Stopwatch;
use quoin_replication::replica::Replica;
use quoin_store::Lsn;
use quoin_types::collections::HashMap;
use quoin_types::{ReplicaId, Seq};
use std::collections::VecDeque;

/// The replicas that have such writes. All others have accepted everything except what is in the current batch.
#[derive(Debug, Default)]
pub(super) struct Accepting {
    replicas: HashMap<ReplicaId, Waiting>,
}

#[derive(Debug)]
struct Waiting {
    accepted: Seq,
    /// The replica's position with each record, in the order of the journal.
    waiting: VecDeque<(Lsn, Seq, Stopwatch)>,
}

impl Accepting {
    /// The replica's position will be accepted together with this record.
    pub(super) fn at(&mut self, lsn: Lsn, id: ReplicaId, replica: &Replica, stopwatch: Stopwatch) {
        // What is durable is accepted. Reporting less than before does no harm: gateways keep the highest position.
        let new = || Waiting { accepted: replica.durable(), waiting: VecDeque::new() };
        let waiting = &mut self.replicas.entry(id).or_insert_with(new).waiting;
        debug_assert!(waiting.back().is_none_or(|(last, ..)| *last <= lsn), "the journal's order");
        waiting.push_back((lsn, replica.position(), stopwatch));
    }

    /// Records up to here are accepted. Returns the replicas whose position has moved, each with its oldest such write.
    pub(super) fn accepted(&mut self, accepted: Lsn) -> Vec<(ReplicaId, Stopwatch)> {
        let mut moved = Vec::new();
        self.replicas.retain(|id, replica| {
            let mut oldest = None;
            while let Some((_, seq, stopwatch)) = replica.waiting.pop_front_if(|(lsn, ..)| *lsn <= accepted) {
                replica.accepted = seq;
                oldest.get_or_insert((*id, stopwatch));
            }
            moved.extend(oldest);
            !replica.waiting.is_empty()
        });
        moved
    }

    /// The replica's last accepted write.
    pub(super) fn position(&self, id: ReplicaId, replica: &Replica) -> Seq {
        match self.replicas.get(&id) {
            Some(waiting) => waiting.accepted.max(replica.durable()).min(replica.position()),
            None => replica.position(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_replication::Timing;
    use quoin_replication::replica::ReplicaMeta;
    use quoin_types::Moment;

    fn replica(position: u64) -> Replica {
        let meta = ReplicaMeta::default();
        Replica::restore(ReplicaId(1), meta, Seq(position), false, Moment::default(), Timing::default()).0
    }

    #[test]
    fn a_position_is_reported_when_its_record_is_accepted() {
        let mut accepting = Accepting::default();
        let mut replica = replica(5);
        let (id, stopwatch) = (ReplicaId(1), Stopwatch::default());
        assert_eq!(accepting.position(id, &replica), Seq(5));
        for (lsn, seq) in [(10, 6), (11, 8)] {
            replica.appended(Seq(seq));
            accepting.at(Lsn(lsn), id, &replica, stopwatch);
        }
        assert_eq!(accepting.position(id, &replica), Seq(5));
        assert!(accepting.accepted(Lsn(9)).is_empty());
        assert_eq!(
            (accepting.accepted(Lsn(10)), accepting.position(id, &replica)),
            (vec![(id, stopwatch)], Seq(6))
        );
        replica.made_durable(Seq(7));
        assert_eq!(accepting.position(id, &replica), Seq(7));
        assert_eq!(
            (accepting.accepted(Lsn(11)), accepting.position(id, &replica)),
            (vec![(id, stopwatch)], Seq(8))
        );
        assert!(accepting.accepted(Lsn(12)).is_empty() && accepting.replicas.is_empty());
    }
}
