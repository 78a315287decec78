//! Withdraws a request that its client has aborted. While a volume has no majority, each retry would otherwise leave
//! another copy in memory.

use super::{LinkTable, Part, Reply, Ticket, Volume};
use quoin_replication::writer::Token;
use quoin_types::Moment;

impl Volume {
    pub(in crate::core) fn withdraw(&mut self, ticket: Ticket, now: Moment, links: &mut LinkTable) {
        if self.throttle.withdraw(ticket) {
            return self.requests.replies.push((ticket, Ok(Reply::Withdrawn)));
        }
        let Some((&request, open)) = self.requests.open.iter_mut().find(|(_, open)| open.ticket == ticket)
        else {
            return;
        };
        open.verdict = Some(Reply::Withdrawn);
        self.long.withdraw(request);
        let delayed = self.delayed.len();
        self.delayed.retain(|delayed| delayed.request != request);
        let tokens = self.withdraw_from_segments(request, now, links);
        (0..delayed - self.delayed.len() + tokens.len()).for_each(|_| self.piece_done(request, Ok(())));
        self.cancel_looks(|other| other == request, Ok(()));
        self.all_has_begun(request, None);
        self.withdraw_claims(&tokens, now, links);
        self.resume_delayed(now, links);
    }

    /// Returns the pieces that the segments gave back.
    fn withdraw_from_segments(&mut self, request: u64, now: Moment, links: &mut LinkTable) -> Vec<Token> {
        self.agenda.dirty.extend(&self.agenda.active);
        let is_chosen = |token| self.requests.parts.get(&token).is_some_and(|part| part.request() == request);
        let tokens: Vec<_> = self
            .agenda
            .dirty
            .iter()
            .flat_map(|index| self.segments[*index].withdraw(is_chosen, now, links))
            .collect();
        for token in &tokens {
            if let Some(Part::Modify { change, .. }) = self.requests.parts.remove(token) {
                self.modifying.remove(&(change.segment, change.block));
            }
        }
        tokens
    }
}
