//! The requests of a shared volume that have not begun. They wait for a turn, and then for the volume's limits.

use crate::core::memory::{Budget, Share};
use crate::core::{ClientOperation, Output, Ticket};
use quoin_replication::writer::Failure;
use quoin_types::Moment;
use std::cell::Cell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

/// A client's request.
#[derive(Debug)]
pub(crate) struct Waiting {
    pub(crate) ticket: Ticket,
    pub(crate) operation: ClientOperation,
    pub(crate) arrived: Moment,
    /// Whether its connection is open.
    pub(crate) is_open: Rc<Cell<bool>>,
}

impl Waiting {
    /// This only frees the ticket, because a closed connection to a shared volume gets no answers.
    pub(super) fn refusal(&self) -> Output {
        Output::Reply(self.ticket, Err(Failure::Fenced))
    }
}

/// In the order of arrival.
#[derive(Debug)]
pub(super) struct Queue {
    requests: VecDeque<Waiting>,
    memory: Share,
}

impl Queue {
    pub(super) fn new(budget: &Budget) -> Self {
        Self { requests: VecDeque::new(), memory: budget.in_flight_share() }
    }

    pub(super) fn len(&self) -> usize {
        self.requests.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    pub(super) fn longest_wait(&self, now: Moment) -> Duration {
        self.requests.front().map_or(Duration::ZERO, |request| now.since(request.arrived))
    }

    pub(super) fn memory(&self) -> &Share {
        &self.memory
    }

    pub(super) fn push(&mut self, request: Waiting) {
        self.memory.set(self.memory.bytes() + request.operation.memory_bytes());
        self.requests.push_back(request);
    }

    pub(super) fn pop_if(&mut self, is_due: impl FnOnce(&mut Waiting) -> bool) -> Option<Waiting> {
        let request = self.requests.pop_front_if(is_due)?;
        self.memory.set(self.memory.bytes() - request.operation.memory_bytes());
        Some(request)
    }

    /// Drops the chosen requests.
    pub(super) fn refuse(&mut self, is_chosen: impl Fn(&Waiting) -> bool, outputs: &mut Vec<Output>) {
        self.requests.retain(|request| {
            if !is_chosen(request) {
                return true;
            }
            self.memory.set(self.memory.bytes() - request.operation.memory_bytes());
            outputs.push(request.refusal());
            false
        });
    }
}
