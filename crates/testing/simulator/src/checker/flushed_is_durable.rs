//! When a flush is answered, every write that was answered before the flush began is durable on a majority.

use super::acknowledged_is_on_a_majority::Positions;
use super::{Acknowledged, Run, Sent};
use crate::queue::Nanos;
use quoin_types::collections::HashMap;

/// Writes that no flush has covered yet: the epoch, the value, and the times of the request and of the answer.
#[derive(Default)]
pub(super) struct Unflushed(Vec<(u64, u64, Nanos, Nanos)>);

impl Unflushed {
    pub(super) fn acknowledged(&mut self, ack: &Acknowledged<'_>) {
        let values = ack.values.iter().filter(|(register, value)| *value != 0 && *register < 1 << 32);
        self.0.extend(values.map(|(_, value)| (ack.epoch, *value, ack.start, ack.end)));
    }

    pub(super) fn flushed(
        &mut self,
        ack: &Acknowledged<'_>,
        run: Run<'_>,
        positions: &Positions,
        sent: &HashMap<u64, Sent>,
    ) -> Result<(), String> {
        // Writes of earlier attachments are in the state with which this one began; the linearizability check covers
        // those.
        let covered =
            |(epoch, _, _, end): &(u64, u64, Nanos, Nanos)| *epoch == ack.epoch && *end <= ack.start;
        for (_, value, since, _) in self.0.extract_if(.., |write| covered(write)) {
            let sent = sent.get(&value);
            if !sent.is_some_and(|sent| positions.has_majority(sent, true, since, run)) {
                return Err(format!(
                    "a flush is answered, but {value}, sent as {sent:?}, is not durable on a majority"
                ));
            }
        }
        Ok(())
    }
}
