//! Gets each piece from one of the copies of its segment: chooses the copy, asks another when that is late or does not
//! deliver, and tries again for as long as it takes. It does not know what the pieces are for.

use super::link::{Attempt, Link};
use super::location::Holder;
use super::piece::{Content, Piece, Setback};
use crate::timing::Timing;
use crate::writer::Failure;
use crate::{Distance, Nearby};
use quoin_types::collections::HashMap;
use quoin_types::limits::READ_BYTES_MAX;
use quoin_types::{Moment, NodeId, ReplicaId, mark};
use quoin_wire::Message;
use std::collections::{BTreeMap, VecDeque};

/// How long a piece that only damaged copies answer for waits for a repair or another copy, in units of
/// [`Timing::unanswered_max`].
const REPAIR_WAIT_MAX: u32 = 5;

/// What the fetcher needs done, or has to tell. `P` is what a piece is for.
pub(super) enum Event<P> {
    Send(NodeId, Message),
    Silent(NodeId),
    Fetched(P, Content),
    /// No copy has all of it intact, but each extent may be intact somewhere.
    Divide(P),
    Failed(P, Failure),
    /// The list of its copies may be out of date.
    Doubt(P),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    Untried,
    Asked,
    Failed(Setback),
}

#[derive(Clone, Copy, Debug)]
struct Candidate {
    replica: ReplicaId,
    node: NodeId,
    stage: Stage,
}

struct Fetch<P> {
    purpose: P,
    piece: Piece,
    copies: Vec<Candidate>,
    /// When the copies that have failed are tried again. Set once there is no other to ask.
    retry_at: Option<Moment>,
    /// Since when damage is all that it finds.
    damaged_since: Option<Moment>,
}

impl<P> Fetch<P> {
    fn set_holders(&mut self, holders: &[Holder]) {
        let candidate = |holder: &Holder| {
            let known =
                self.copies.iter().find(|copy| copy.replica == holder.replica && copy.node == holder.node);
            let stage = known.map_or(Stage::Untried, |copy| copy.stage);
            Candidate { replica: holder.replica, node: holder.node, stage }
        };
        self.copies = holders.iter().map(candidate).collect();
    }

    fn set_stage(&mut self, replica: ReplicaId, stage: Stage) {
        self.copies.iter_mut().filter(|copy| copy.replica == replica).for_each(|copy| copy.stage = stage);
    }

    fn in_stage(&self, stage: Stage) -> impl Iterator<Item = &Candidate> {
        self.copies.iter().filter(move |copy| copy.stage == stage)
    }

    fn is_asked(&self) -> bool {
        self.in_stage(Stage::Asked).next().is_some()
    }

    /// Whether it has found nothing but damage for too long.
    fn is_hopeless(&self, now: Moment, timing: &Timing) -> bool {
        self.damaged_since.is_some_and(|since| now.since(since) >= timing.unanswered_max * REPAIR_WAIT_MAX)
    }
}

/// All pieces on their way. Invariant: a copy is `Asked` only while its node has a link, which has the attempt.
pub(super) struct Fetcher<P> {
    timing: Timing,
    links: BTreeMap<NodeId, Link>,
    nearby: Nearby,
    fetches: BTreeMap<u64, Fetch<P>>,
    /// Copies that have refused lately, and until when others are preferred.
    shunned: HashMap<ReplicaId, Moment>,
    /// The last number given to a fetch or a message.
    last_id: u64,
    events: VecDeque<Event<P>>,
}

impl<P: Copy> Fetcher<P> {
    pub(super) fn new(timing: Timing) -> Self {
        let (links, fetches, events) = (BTreeMap::new(), BTreeMap::new(), VecDeque::new());
        Self {
            timing,
            links,
            nearby: Nearby::default(),
            fetches,
            shunned: HashMap::default(),
            last_id: 0,
            events,
        }
    }

    pub(super) fn next_event(&mut self) -> Option<Event<P>> {
        self.events.pop_front()
    }

    /// Whether it needs ticks.
    pub(super) fn is_busy(&self) -> bool {
        !self.fetches.is_empty() || self.links.values().any(|link| link.load_bytes() > 0)
    }

    pub(super) fn fetch(&mut self, purpose: P, piece: Piece, holders: &[Holder], now: Moment) {
        let mut fetch = Fetch { purpose, piece, copies: Vec::new(), retry_at: None, damaged_since: None };
        fetch.set_holders(holders);
        self.last_id += 1;
        self.fetches.insert(self.last_id, fetch);
        self.advance(self.last_id, now);
    }

    /// Gives up the other pieces.
    pub(super) fn retain(&mut self, is_wanted: impl Fn(&P) -> bool) {
        self.fetches.retain(|_, fetch| is_wanted(&fetch.purpose));
    }

    /// Replaces the copies of the pieces for which `holders_of` names any.
    pub(super) fn relocate<'a>(&mut self, holders_of: impl Fn(&P) -> Option<&'a [Holder]>, now: Moment) {
        for fetch in self.fetches.values_mut() {
            if let Some(holders) = holders_of(&fetch.purpose) {
                fetch.set_holders(holders);
            }
        }
        self.advance_all(now);
    }

    pub(super) fn set_nearby(&mut self, nearby: Nearby) {
        self.links.iter_mut().for_each(|(node, link)| link.set_distance(*node, &nearby));
        self.nearby = nearby;
    }

    pub(super) fn set_window(&mut self, node: NodeId, bytes: u64) {
        self.links.entry(node).and_modify(|link| link.set_window(bytes));
    }

    /// O1: the size into which to cut data that these copies have, for the best of the nearest links.
    pub(super) fn piece_bytes(&self, holders: &[Holder]) -> u64 {
        let links = holders.iter().filter_map(|holder| self.links.get(&holder.node));
        links.map(Link::piece_bytes).max().map_or(READ_BYTES_MAX, |(_, bytes)| bytes)
    }

    /// A node has a new session, or with `None`, none that is of use. What it was asked before is never answered.
    pub(super) fn set_link(&mut self, node: NodeId, link: Option<Link>, now: Moment) {
        self.links.remove(&node);
        if let Some(mut link) = link {
            link.set_distance(node, &self.nearby);
            self.links.insert(node, link);
        }
        let copies = self.fetches.values_mut().flat_map(|fetch| &mut fetch.copies);
        copies.filter(|copy| copy.node == node).for_each(|copy| copy.stage = Stage::Untried);
        self.advance_all(now);
    }

    pub(super) fn on_message(&mut self, node: NodeId, message: Message, now: Moment) {
        let id = match &message {
            Message::ReadSnapshotReply(reply) => reply.id,
            Message::ChangesReply(reply) => reply.id,
            _ => return,
        };
        if let Some(attempt) = self.links.get_mut(&node).and_then(|link| link.answered(id, now, &self.timing))
        {
            self.take_answer(node, attempt, message, now);
            self.send_queued(node, now);
        }
    }

    fn take_answer(&mut self, node: NodeId, attempt: Attempt, message: Message, now: Moment) {
        let Some(fetch) = self.fetches.get_mut(&attempt.fetch) else { return };
        match fetch.piece.content(node, message) {
            Ok(content) => {
                self.events.push_back(Event::Fetched(fetch.purpose, content));
                self.fetches.remove(&attempt.fetch);
            }
            Err(setback) => {
                fetch.set_stage(attempt.replica, Stage::Failed(setback));
                if setback == Setback::Refused {
                    self.shunned.insert(attempt.replica, now + self.timing.unanswered_max);
                    self.events.push_back(Event::Doubt(fetch.purpose));
                }
                self.advance(attempt.fetch, now);
            }
        }
    }

    pub(super) fn tick(&mut self, now: Moment) {
        self.shunned.retain(|_, until| *until > now);
        for fetch in self.fetches.values_mut() {
            // Copies that are slow to report their damage would otherwise take turns for ever.
            let awaits_last_answers = fetch.is_asked() && fetch.is_hopeless(now, &self.timing);
            if fetch.retry_at.take_if(|at| *at <= now && !awaits_last_answers).is_some() {
                let failed = fetch.copies.iter_mut().filter(|copy| copy.stage != Stage::Asked);
                failed.for_each(|copy| copy.stage = Stage::Untried);
            }
        }
        for (node, link) in &mut self.links {
            // What a late node has not been sent yet is given out afresh, so that it is not fetched twice.
            if link.is_late(now, &self.timing) {
                for Attempt { fetch, replica, .. } in link.take_queue() {
                    self.fetches.entry(fetch).and_modify(|fetch| fetch.set_stage(replica, Stage::Untried));
                }
            }
            if link.take_silence(now) {
                self.events.push_back(Event::Silent(*node));
            }
        }
        self.advance_all(now);
    }

    fn advance_all(&mut self, now: Moment) {
        for id in self.fetches.keys().copied().collect::<Vec<_>>() {
            self.advance(id, now);
        }
    }

    /// Asks one more copy, unless one was asked that is not late.
    fn advance(&mut self, id: u64, now: Moment) {
        let Some(fetch) = self.fetches.get_mut(&id) else { return };
        let is_late = |link: &Link| link.is_late(now, &self.timing);
        let link_of = |copy: &Candidate| self.links.get(&copy.node);
        if fetch.in_stage(Stage::Asked).filter_map(link_of).any(|link| !is_late(link)) {
            return;
        }
        let is_second = fetch.is_asked();
        let usable = fetch.in_stage(Stage::Untried).filter_map(link_of).filter(|link| !is_late(link));
        let quick = usable.filter_map(|link| link.distance_if_quick(now, &self.timing));
        let reach = quick.min().unwrap_or(Distance::OtherZone);
        let untried = fetch.copies.iter_mut().filter(|copy| copy.stage == Stage::Untried);
        let best = untried.filter_map(|copy| Some((link_of(copy)?, copy))).min_by_key(|(link, copy)| {
            let is_shunned = self.shunned.get(&copy.replica).is_some_and(|until| *until > now);
            (is_late(link), is_shunned, link.rank(reach, now, &self.timing))
        });
        let Some((_, copy)) = best else { return self.wait(id, now) };
        if is_second {
            mark!("reader.second_copy_asked");
        }
        copy.stage = Stage::Asked;
        let Candidate { replica, node, .. } = *copy;
        let (bytes, is_background) = (fetch.piece.counts_as_bytes(), fetch.piece.is_background);
        let attempt = Attempt { fetch: id, replica, bytes, is_background };
        self.links.get_mut(&node).expect("chosen for its link").push(attempt);
        self.send_queued(node, now);
    }

    /// There is no copy left to ask. Only damage or an unknown point ends the wait: a copy that is away or refuses says
    /// nothing about the snapshot.
    fn wait(&mut self, id: u64, now: Moment) {
        let Some(fetch) = self.fetches.get_mut(&id) else { return };
        // A copy that is late is not waited for, because it may never answer.
        if fetch.in_stage(Stage::Failed(Setback::UnknownPoint)).next().is_some() {
            self.events.push_back(Event::Fetched(fetch.purpose, Content::UnknownPoint));
            self.fetches.remove(&id);
            return;
        }
        if fetch.retry_at.is_none() {
            fetch.retry_at = Some(now + self.timing.retry);
            self.events.push_back(Event::Doubt(fetch.purpose));
        }
        let damaged = fetch.in_stage(Stage::Failed(Setback::Damaged)).count();
        if damaged + fetch.in_stage(Stage::Failed(Setback::Failing)).count() == 0 {
            if !fetch.is_asked() {
                fetch.damaged_since = None;
            }
            return;
        }
        fetch.damaged_since.get_or_insert(now);
        let is_hopeless = fetch.is_hopeless(now, &self.timing);
        let event = match fetch.in_stage(Stage::Asked).next() {
            None if fetch.piece.is_divisible() => Event::Divide(fetch.purpose),
            None if is_hopeless && damaged == fetch.copies.len() => {
                Event::Failed(fetch.purpose, Failure::Damaged)
            }
            None if is_hopeless => Event::Failed(fetch.purpose, Failure::DamagedInReach),
            _ => return,
        };
        self.events.push_back(event);
        self.fetches.remove(&id);
    }

    fn send_queued(&mut self, node: NodeId, now: Moment) {
        let Some(link) = self.links.get_mut(&node) else { return };
        while let Some(attempt) = link.pop() {
            let Some(fetch) = self.fetches.get(&attempt.fetch) else { continue };
            self.last_id += 1;
            link.sent(self.last_id, attempt, now);
            self.events.push_back(Event::Send(node, fetch.piece.message(self.last_id, attempt.replica)));
        }
    }
}
