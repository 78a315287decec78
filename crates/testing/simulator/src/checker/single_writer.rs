//! Once an attachment serves clients, no earlier one acknowledges writes that were requested later (rule A1). It may
//! answer flushes, because its acknowledged writes stay durable.

use super::Acknowledged;
use crate::queue::Nanos;
use std::collections::BTreeMap;

/// The time of the first acknowledged write of each epoch.
#[derive(Default)]
pub(super) struct Writers(BTreeMap<u64, Nanos>);

impl Writers {
    pub(super) fn acknowledged(&mut self, ack: &Acknowledged<'_>) -> Result<(), String> {
        self.0.entry(ack.epoch).or_insert(ack.end);
        let later = self.0.range(ack.epoch + 1..).find(|(_, served)| **served < ack.start);
        match later {
            Some((epoch, served)) => Err(format!(
                "epoch {} acknowledges a write requested at {}, but epoch {epoch} has served since {served}",
                ack.epoch, ack.start
            )),
            None => Ok(()),
        }
    }
}
