//! W1: an acknowledged write is accepted by a majority of the voters, and durable on a majority if the answer promised
//! durability. Checked when the gateway answers, by the positions that storage nodes have sent, in any configuration
//! that the gateway has used since the request (nearly always just one). A joint configuration needs both majorities
//! (rule C1).

use super::{Acknowledged, Run, Sent};
use crate::queue::Nanos;
use quoin_types::collections::HashMap;
use quoin_types::joint;
use quoin_types::{Epoch, ReplicaId, Seq};
use quoin_wire::{OpenReply, Position};

/// The highest positions (accepted, durable) that each replica has sent under each promised epoch.
#[derive(Default)]
pub(super) struct Positions {
    told: HashMap<(ReplicaId, Epoch), (Seq, Seq)>,
}

impl Positions {
    pub(super) fn told(&mut self, position: &Position) {
        let known = self.told.entry((position.replica, position.epoch)).or_default();
        known.0 = known.0.max(position.accepted);
        known.1 = known.1.max(position.durable);
    }

    /// What a replica reports to an `Open` is durable.
    pub(super) fn opened(&mut self, reply: &OpenReply) {
        let Ok(report) = &reply.result else { return };
        if let Some(last) = report.history.last().filter(|_| !report.mixed) {
            let known = self.told.entry((reply.replica, last.epoch)).or_default();
            *known = (known.0.max(report.last), known.1.max(report.last));
        }
    }

    pub(super) fn acknowledged(
        &self,
        ack: &Acknowledged<'_>,
        run: Run<'_>,
        sent: &HashMap<u64, Sent>,
    ) -> Result<(), String> {
        // All zeroes look alike, and a write to a part of a block is sent as a whole block.
        for (_, value) in ack.values.iter().filter(|(register, value)| *value != 0 && *register < 1 << 32) {
            let Some(sent) = sent.get(value) else {
                return Err(format!("the write of {value} is acknowledged, but was never sent"));
            };
            if !self.has_majority(sent, ack.durable, ack.start, run) {
                let what = if ack.durable { "durable on" } else { "accepted by" };
                return Err(format!("{value} is acknowledged at {sent:?}, but is not {what} a majority"));
            }
        }
        Ok(())
    }

    pub(super) fn has(&self, replica: ReplicaId, sent: &Sent, durable: bool) -> bool {
        let known = self.told.get(&(replica, sent.epoch)).copied().unwrap_or_default();
        (if durable { known.1 } else { known.0 }) >= sent.seq
    }

    pub(super) fn has_majority(&self, sent: &Sent, durable: bool, since: Nanos, run: Run<'_>) -> bool {
        run.any_since(since, sent.segment, |members| {
            joint::is_majority(members, |(_, role)| *role, |(replica, _)| self.has(*replica, sent, durable))
        })
    }
}
