//! The clients' requests that are in flight.

use super::account::LeftBehind;
use super::clients::ClientId;
use super::front_end::Tag;
use quoin_gateway::core::Ticket;
use quoin_service::busy_poll::Load;
use quoin_types::Moment;
use quoin_types::collections::HashMap;
use std::cmp::Reverse;

/// Where the answer to a request goes.
pub(super) struct Waiting {
    pub(super) client: ClientId,
    pub(super) tag: Tag,
    /// How much memory the answer may need until the client has fetched it.
    pub(super) answer_bytes: usize,
    pub(super) begun: Moment,
    pub(super) is_read: bool,
}

/// The requests in flight, by ticket.
#[derive(Default)]
pub(super) struct Tickets {
    waiting: HashMap<Ticket, Waiting>,
    /// The memory of those whose clients have gone.
    left_behind: HashMap<Ticket, LeftBehind>,
    reads: usize,
    last: u64,
}

impl Tickets {
    pub(super) fn insert(&mut self, waiting: Waiting) -> Ticket {
        self.last += 1;
        let ticket = Ticket(self.last);
        self.reads += usize::from(waiting.is_read);
        self.waiting.insert(ticket, waiting);
        ticket
    }

    pub(super) fn remove(&mut self, ticket: Ticket) -> Option<Waiting> {
        let waiting = self.waiting.remove(&ticket)?;
        self.reads -= usize::from(waiting.is_read);
        if !self.left_behind.is_empty() {
            self.left_behind.remove(&ticket);
        }
        Some(waiting)
    }

    /// Keeps the memory of a client's reads counted until they are answered.
    pub(super) fn leave_behind(&mut self, client: ClientId, count: impl Fn(usize) -> LeftBehind) {
        let reads = self.waiting.iter().filter(|(_, waiting)| waiting.client == client && waiting.is_read);
        self.left_behind.extend(reads.map(|(ticket, waiting)| (*ticket, count(waiting.answer_bytes))));
    }

    /// The tickets that fit, the newest first.
    pub(super) fn select(&self, fits: impl Fn(&Waiting) -> bool) -> Vec<Ticket> {
        let fitting = self.waiting.iter().filter(|(_, waiting)| fits(waiting));
        let mut tickets: Vec<Ticket> = fitting.map(|(ticket, _)| *ticket).collect();
        tickets.sort_unstable_by_key(|ticket| Reverse(ticket.0));
        tickets
    }

    /// How many requests are in flight.
    pub(super) fn load(&self) -> Load {
        let requests = self.waiting.len();
        Load { requests, changes: requests - self.reads }
    }
}
