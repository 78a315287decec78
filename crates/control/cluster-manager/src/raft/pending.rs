//! Requests that wait for raft: proposals until they are applied, reads until their index is.

use quoin_cluster::{Outcome, Refusal, RequestId};
use quoin_types::Moment;
use std::collections::BTreeMap;
use std::time::Duration;

/// After this long, nobody waits for an answer any more.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// Names a question to raft. Numbers are never reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) struct Token(pub(crate) u64);

/// The answer to a question. There is exactly one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum RaftAnswer {
    /// The proposal is applied, with this outcome.
    Applied(Result<Outcome, Refusal>),
    /// What was applied here at the time of the request is known to a majority, whichever other members are lost.
    MembersConfirmed,
    /// Everything that was committed at the time of the request is applied.
    Current,
    /// There is no answer here. The request may or may not have been carried out; repeating it at the present leader
    /// tells.
    TryAgain,
}

/// A question, and when it was asked.
type Waiting = (Token, Moment);

/// Proposals and reads in progress at this leader, and answers that were not taken yet.
#[derive(Default)]
pub(crate) struct Pending {
    proposals: BTreeMap<RequestId, Vec<Waiting>>,
    /// New since the last round. They share the next read index.
    new_reads: Vec<Waiting>,
    /// By the context that raft got for them.
    reads: BTreeMap<u64, Vec<Waiting>>,
    /// Confirmed reads that wait until their index is applied.
    confirmed: Vec<(u64, Vec<Waiting>)>,
    last_context: u64,
    answers: Vec<(Token, RaftAnswer)>,
}

impl Pending {
    pub(crate) fn add_proposal(&mut self, request: RequestId, token: Token, now: Moment) {
        self.proposals.entry(request).or_default().push((token, now));
    }

    /// Answers everybody who waits for this request. Returns since when the first of them has waited.
    pub(crate) fn answer(&mut self, request: RequestId, result: &Result<Outcome, Refusal>) -> Option<Moment> {
        let waiting = self.proposals.remove(&request)?;
        let since = waiting.iter().map(|(_, since)| *since).min();
        self.answers.extend(waiting.iter().map(|(token, _)| (*token, RaftAnswer::Applied(result.clone()))));
        since
    }

    /// Answers everybody who waits for the empty entry of this request.
    pub(crate) fn confirm(&mut self, request: RequestId) {
        let waiting = self.proposals.remove(&request).unwrap_or_default();
        self.answers.extend(waiting.iter().map(|(token, _)| (*token, RaftAnswer::MembersConfirmed)));
    }

    pub(crate) fn add_read(&mut self, token: Token, now: Moment) {
        self.new_reads.push((token, now));
    }

    /// The context to ask raft for a read index with, if anybody needs one.
    pub(crate) fn start_reads(&mut self) -> Option<u64> {
        if self.new_reads.is_empty() {
            return None;
        }
        self.last_context += 1;
        self.reads.insert(self.last_context, std::mem::take(&mut self.new_reads));
        Some(self.last_context)
    }

    /// Raft has confirmed the reads of `context`: they may be answered once `index` is applied.
    pub(crate) fn confirm_reads(&mut self, context: u64, index: u64) {
        if let Some(waiting) = self.reads.remove(&context) {
            self.confirmed.push((index, waiting));
        }
    }

    /// Answers the reads whose index is applied.
    pub(crate) fn finish_reads(&mut self, applied: u64) {
        for (_, waiting) in self.confirmed.extract_if(.., |(index, _)| *index <= applied) {
            self.answers.extend(waiting.iter().map(|(token, _)| (*token, RaftAnswer::Current)));
        }
    }

    /// Tells whoever has asked this question to try again.
    pub(crate) fn refuse(&mut self, token: Token) {
        self.answers.push((token, RaftAnswer::TryAgain));
    }

    /// This member no longer leads, so everybody is told to try again.
    pub(crate) fn give_up(&mut self) {
        self.tell_to_try_again(|_| true);
    }

    /// Tells those who have waited too long to try again.
    pub(crate) fn expire(&mut self, now: Moment) {
        self.tell_to_try_again(|since| now.since(since) >= WAIT_MAX);
    }

    fn tell_to_try_again(&mut self, is_late: impl Fn(Moment) -> bool) {
        let proposals = self.proposals.values_mut();
        let confirmed = self.confirmed.iter_mut().map(|(_, waiting)| waiting);
        let reads = self.reads.values_mut().chain(confirmed).chain(std::iter::once(&mut self.new_reads));
        for waiting in proposals.chain(reads) {
            let late = waiting.extract_if(.., |(_, since)| is_late(*since));
            self.answers.extend(late.map(|(token, _)| (token, RaftAnswer::TryAgain)));
        }
        self.proposals.retain(|_, waiting| !waiting.is_empty());
        self.reads.retain(|_, waiting| !waiting.is_empty());
        self.confirmed.retain(|(_, waiting)| !waiting.is_empty());
    }

    /// Whether anybody waits for an answer.
    pub(crate) fn is_waited_for(&self) -> bool {
        let none = self.proposals.is_empty() && self.reads.is_empty() && self.confirmed.is_empty();
        !none || self.has_work()
    }

    /// Whether raft has to be asked something, or answers wait to be taken.
    pub(crate) fn has_work(&self) -> bool {
        !self.new_reads.is_empty() || !self.answers.is_empty()
    }

    /// The answers since the last call.
    pub(crate) fn take_answers(&mut self) -> Vec<(Token, RaftAnswer)> {
        std::mem::take(&mut self.answers)
    }
}
