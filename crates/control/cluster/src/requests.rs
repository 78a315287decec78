//! Requests that were carried out recently, so that one that is proposed again after a change of leader gets the same
//! answer. Refused requests are not kept: they changed nothing, and trying again may succeed.

use crate::commands::{Outcome, RequestId};
use std::collections::{BTreeMap, VecDeque};

/// How many requests are kept. Retries come within seconds, so this only has to cover the requests of some seconds.
pub const ANSWERED_REQUESTS_MAX: usize = 4096;

/// A bounded table; the oldest requests leave first. It is part of the state, so every member forgets the same request
/// at the same log entry.
#[derive(Clone, Default, Debug)]
pub struct AnsweredRequests {
    order: VecDeque<RequestId>,
    outcomes: BTreeMap<RequestId, Outcome>,
}

impl AnsweredRequests {
    /// The outcome of a request that was carried out recently.
    pub fn get(&self, request: RequestId) -> Option<Outcome> {
        self.outcomes.get(&request).copied()
    }

    /// Keeps the outcome of a request.
    pub(crate) fn insert(&mut self, request: RequestId, outcome: Outcome) {
        if self.outcomes.insert(request, outcome).is_none() {
            self.order.push_back(request);
        }
        while self.order.len() > ANSWERED_REQUESTS_MAX {
            if let Some(oldest) = self.order.pop_front() {
                self.outcomes.remove(&oldest);
            }
        }
    }

    /// All requests, oldest first.
    pub fn iter(&self) -> impl Iterator<Item = (RequestId, Outcome)> {
        self.order.iter().filter_map(|request| Some((*request, *self.outcomes.get(request)?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_is_forgotten_first() {
        let id = |n: usize| RequestId((n as u128).to_be_bytes());
        let mut table = AnsweredRequests::default();
        for n in 0..=ANSWERED_REQUESTS_MAX {
            table.insert(id(n), Outcome::Done);
        }
        assert_eq!(table.get(id(0)), None);
        assert_eq!(table.get(id(1)), Some(Outcome::Done));
        assert_eq!(table.iter().count(), ANSWERED_REQUESTS_MAX);
    }
}
