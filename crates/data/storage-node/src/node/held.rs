//! Messages that wait until their data is in its place on the disk, their map entries are [cached](super::uncached), or the
//! [pace](super::pace) lets them through; and those that must not overtake them.
//!
//! A write of whole extents joins the journal only when its data is in its slots. So nothing in the journal waits for
//! large data, and small writes to other replicas are as quick beside large ones as without. Messages about the same
//! replica keep their order, and wait as well. Only reads of other data go ahead.

use super::pace::{Pace, Party, WAIT_MAX};
use super::pull::PullId;
use super::stopwatch::{Stopwatch, Wait};
use super::uncached::Ticket;
use super::{Fatal, Node, refusal_or_fatal};
use quoin_replication::replica::Take;
use quoin_store::{Engine, PlaceId};
use quoin_types::{EXTENT_BYTES, Moment, ReplicaId, Seq, SessionId, mark};
use quoin_wire::{BlockStatus, Changes, FetchReply, Marks, Message, Refusal, Subject};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

/// Messages that keep their order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Stream {
    /// What gateways say about a replica.
    Replica(ReplicaId),
    /// What a peer answers to a pull.
    Pull(PullId),
}

#[derive(Debug)]
struct Waiting {
    /// The gateway's session. For a pull, `None`.
    session: Option<SessionId>,
    message: Message,
    /// Its data that goes straight to new slots, if any.
    place: Option<PlaceId>,
    /// Its map entries, if they had to be read.
    entries: Option<Ticket>,
    /// Whether its session has asked for a sync since.
    is_awaited: bool,
    /// Whose pace it follows, if it causes work for write-back.
    party: Option<Party>,
    arrived: Moment,
    /// Whether the pace limited its party when it arrived.
    is_paced: bool,
}

impl Waiting {
    fn new(session: Option<SessionId>, message: Message, party: Option<Party>, arrived: Moment) -> Self {
        Self {
            session,
            message,
            place: None,
            entries: None,
            is_awaited: false,
            party,
            arrived,
            is_paced: false,
        }
    }
}

/// The messages that wait.
#[derive(Debug, Default)]
pub(super) struct HeldMessages {
    streams: BTreeMap<Stream, VecDeque<Waiting>>,
    /// The map entries that are being read.
    reading: BTreeSet<Ticket>,
    tickets: u64,
    data: HeldData,
}

/// The bytes of the writes that wait.
#[derive(Debug, Default)]
struct HeldData {
    total: usize,
    by_session: BTreeMap<SessionId, usize>,
}

impl HeldData {
    fn add(&mut self, waiting: &Waiting) {
        if let (Some(session), Message::Write(write)) = (waiting.session, &waiting.message) {
            self.total += write.data.len();
            *self.by_session.entry(session).or_default() += write.data.len();
        }
    }

    fn remove(&mut self, waiting: &Waiting) {
        if let (Some(session), Message::Write(write)) = (waiting.session, &waiting.message) {
            self.total -= write.data.len();
            let left = self.by_session.remove(&session).unwrap_or_default() - write.data.len();
            self.by_session.extend((left > 0).then_some((session, left)));
        }
    }
}

impl HeldMessages {
    fn has(&self, stream: Stream) -> bool {
        self.streams.contains_key(&stream)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.streams.is_empty()
    }

    /// How many of the peer's answers wait with data for new slots.
    pub(super) fn extents_of(&self, pull: PullId) -> usize {
        let answers = self.streams.get(&Stream::Pull(pull)).into_iter().flatten();
        answers.filter(|waiting| waiting.place.is_some()).count()
    }

    fn push(&mut self, stream: Stream, waiting: Waiting, pace: &Pace) {
        let is_paced = waiting.party.is_some_and(|party| pace.limits(party));
        self.data.add(&waiting);
        self.streams.entry(stream).or_default().push_back(Waiting { is_paced, ..waiting });
    }

    /// The streams, beginning with the one that has waited longest. So a volume's segments take turns.
    fn oldest_first(&self) -> Vec<Stream> {
        let mut streams: Vec<Stream> = self.streams.keys().copied().collect();
        streams.sort_by_key(|stream| self.streams[stream].front().map(|first| first.arrived));
        streams
    }

    /// A message with the returned ticket waits until [`HeldMessages::entries_read`].
    pub(super) fn await_entries(&mut self) -> Ticket {
        self.tickets += 1;
        self.reading.insert(Ticket(self.tickets));
        Ticket(self.tickets)
    }

    pub(super) fn entries_read(&mut self, ticket: Ticket) {
        self.reading.remove(&ticket);
    }

    /// The next message of the stream, unless its data or its entries are still on their way, or the pace holds it.
    fn pop(&mut self, stream: Stream, engine: &Engine, pace: &Pace, now: Moment) -> Option<Waiting> {
        let queue = self.streams.get_mut(&stream)?;
        let waiting = queue.pop_front_if(|next| {
            next.place.is_none_or(|place| engine.is_placed(place))
                && next.entries.is_none_or(|ticket| !self.reading.contains(&ticket))
                && (next.party.is_none_or(|party| !pace.holds(party)) || now.since(next.arrived) >= WAIT_MAX)
        });
        if queue.is_empty() {
            self.streams.remove(&stream);
        }
        waiting.inspect(|waiting| self.data.remove(waiting))
    }

    /// Removes messages, and returns their data.
    fn remove(&mut self, is_gone: impl Fn(Stream, &Waiting) -> bool) -> Vec<PlaceId> {
        let mut places = Vec::new();
        self.streams.retain(|stream, queue| {
            queue.retain(|waiting| {
                let is_gone = is_gone(*stream, waiting);
                if is_gone {
                    places.extend(waiting.place);
                    self.data.remove(waiting);
                }
                !is_gone
            });
            !queue.is_empty()
        });
        places
    }

    /// The session asks for everything it has written to the replica to be durable.
    pub(super) fn ask(&mut self, session: SessionId, id: ReplicaId) {
        let mut queue = self.streams.get_mut(&Stream::Replica(id)).into_iter().flatten();
        if let Some(last) = queue.rfind(|waiting| waiting.session == Some(session)) {
            last.is_awaited = true;
        }
    }

    /// The replicas whose messages wait.
    pub(super) fn replicas(&self) -> impl Iterator<Item = ReplicaId> {
        self.streams.keys().filter_map(|stream| match stream {
            Stream::Replica(id) => Some(*id),
            Stream::Pull(_) => None,
        })
    }

    /// A read must see all writes up to `after`, of which the replica has those up to `position`. Returns up to where
    /// the replica must be for this read: writes that wait here do not matter if they concern other data. `None` if
    /// the read has to wait for one of them.
    pub(super) fn read_after(
        &self,
        id: ReplicaId,
        position: Seq,
        after: Seq,
        range: &Range<u64>,
    ) -> Option<Seq> {
        let Some(queue) = self.streams.get(&Stream::Replica(id)).filter(|_| after > position) else {
            return Some(after);
        };
        for waiting in queue {
            match change(&waiting.message) {
                Some((_, changed)) if changed.start < range.end && range.start < changed.end => return None,
                Some((seq, _)) if seq >= after => return Some(position),
                Some(_) => {}
                None if matches!(
                    waiting.message,
                    Message::Read(_) | Message::BlockStatus(_) | Message::Changes(_) | Message::Compare(_)
                ) => {}
                None => return None,
            }
        }
        Some(after)
    }
}

/// The write that a message contains, and the range that it changes.
fn change(message: &Message) -> Option<(Seq, Range<u64>)> {
    match message {
        Message::Write(write) => {
            let (offset, length) = write.changed();
            Some((write.seq, offset..offset.saturating_add(length)))
        }
        Message::Zero(zero) | Message::Erase(zero) => {
            Some((zero.seq, zero.offset..zero.offset.saturating_add(zero.length)))
        }
        _ => None,
    }
}

/// The replica that a gateway's message is about, if such messages must keep their order.
fn ordered(message: &Message) -> Option<ReplicaId> {
    match message {
        Message::Write(write) => Some(write.replica),
        Message::Zero(zero) | Message::Erase(zero) => Some(zero.replica),
        Message::Snapshot(snapshot) => Some(snapshot.replica),
        Message::Open(open) => Some(open.replica),
        Message::StartEpoch(start) => Some(start.replica),
        Message::Settle(settle) => Some(settle.replica),
        Message::Release(release) => Some(release.replica),
        Message::Resync(order) => Some(order.replica),
        Message::Repair(order) => Some(order.replica),
        Message::Compare(asked) => Some(asked.replica),
        Message::Distrust(order) => Some(order.replica),
        _ => None,
    }
}

impl Node {
    /// The bytes of a session's writes that wait for the disk.
    pub fn held_bytes_of(&self, session: SessionId) -> usize {
        self.held.data.by_session.get(&session).copied().unwrap_or_default()
    }

    /// The same for all sessions.
    pub fn held_bytes(&self) -> usize {
        debug_assert!(!self.held.is_empty() || self.held.data.total == 0, "a write has left uncounted");
        self.held.data.total
    }

    /// Handles a gateway's message now or, if it has to wait, later.
    pub(super) fn on_gateway_message(
        &mut self,
        session: SessionId,
        message: Message,
        now: Moment,
    ) -> Result<(), Fatal> {
        let message = match message {
            Message::WriteZeros(zeros) => Message::Write(zeros.into()),
            Message::Write(write) if quoin_wire::first_mismatch(&write.data, &write.checksums).is_some() => {
                // The network or the gateway's memory has changed the data, so it must not be stored.
                self.close(session, "a write's data does not match its checksums");
                return Ok(());
            }
            message => message,
        };
        let place = self.place_write(session, &message)?;
        let entries = self.read_entries_for_gateway(&message);
        let party = change(&message).and(ordered(&message)).and_then(|id| self.party_of(id));
        if let Some(party) = party {
            self.budget.writes(party, place.is_some(), now);
        }
        let must_wait =
            place.is_some() || entries.is_some() || party.is_some_and(|party| self.pace.holds(party));
        let waits_for = match &message {
            Message::Read(read) => {
                let range = read.offset..read.offset + u64::from(read.length);
                self.is_read_held(read.replica, read.after, &range).then_some(read.replica)
            }
            &Message::BlockStatus(BlockStatus { replica, after, offset, length, .. })
            | &Message::Changes(Changes {
                replica, of: Subject::Live { after, .. }, offset, length, ..
            }) => {
                let range = offset..offset.saturating_add(length);
                (must_wait || self.is_read_held(replica, after, &range)).then_some(replica)
            }
            message => ordered(message).filter(|id| must_wait || self.held.has(Stream::Replica(*id))),
        };
        match waits_for {
            Some(id) => {
                let waiting = Waiting { place, entries, ..Waiting::new(Some(session), message, party, now) };
                self.held.push(Stream::Replica(id), waiting, &self.pace);
                Ok(())
            }
            None => self.handle_gateway_message(session, message, None, now),
        }
    }

    fn is_read_held(&self, id: ReplicaId, after: Seq, range: &Range<u64>) -> bool {
        let position = self.replicas.get(&id).map(|replica| replica.position());
        position.is_some_and(|position| self.held.read_after(id, position, after, range).is_none())
    }

    /// Hands the whole extents of a write to the engine, unless they should go through the journal, or the replica
    /// will not take the write anyway.
    fn place_write(&mut self, session: SessionId, message: &Message) -> Result<Option<PlaceId>, Fatal> {
        let Message::Write(write) = message else { return Ok(None) };
        if (write.data.len() as u64) < EXTENT_BYTES || write.marks != Marks::NONE {
            return Ok(None);
        }
        if write.prefers_journal && self.journal_pays_for(write.data.len() as u64) {
            mark!("journal.takes_whole_extents");
            return Ok(None);
        }
        let is_wanted = match self.may_take(session, write.replica, write.epoch, write.seq) {
            Ok(Take::Append) => true,
            // It may follow one that waits here.
            Err(Refusal::Gap(_)) => self.held.has(Stream::Replica(write.replica)),
            Ok(Take::Known) | Err(_) => false,
        };
        if !is_wanted {
            return Ok(None);
        }
        let placed = self.engine.place_write(write.replica, write.seq, write.offset, &write.data);
        placed.or_else(|error| refusal_or_fatal(error).map(|_| None))
    }

    /// A peer has answered.
    ///
    /// # Errors
    /// The disk failed.
    pub fn on_peer_message(&mut self, id: PullId, message: Message, now: Moment) -> Result<(), Fatal> {
        let stream = Stream::Pull(id);
        let place = match (&message, self.pulls.resyncs(id)) {
            (Message::FetchReply(FetchReply { extent, result: Ok(fetched), .. }), Some((replica, _)))
                if !fetched.loss.is_some() =>
            {
                let placed = self.engine.place_extent(
                    replica,
                    *extent,
                    fetched.version,
                    fetched.zero_mask,
                    &fetched.data,
                );
                placed.or_else(|error| refusal_or_fatal(error).map(|_| None))?
            }
            _ => None,
        };
        let entries = self.read_entries_for_pull(id, &message);
        if place.is_some() || entries.is_some() || self.held.has(stream) || self.pace.holds(Party::Pulls) {
            let waiting = Waiting { place, entries, ..Waiting::new(None, message, Some(Party::Pulls), now) };
            self.held.push(stream, waiting, &self.pace);
            if place.is_none() {
                return Ok(());
            }
            self.budget.writes(Party::Pulls, true, now);
            // The peer has one request less to answer.
            return self.drive(id, now);
        }
        self.handle_peer_message(id, message, None, now)
    }

    /// Handles the messages that no longer wait for the device, and those behind them.
    pub(super) fn release_held(&mut self, now: Moment) -> Result<(), Fatal> {
        for stream in self.held.oldest_first() {
            while let Some(waiting) = self.held.pop(stream, &self.engine, &self.pace, now) {
                let Waiting { session, message, place, is_awaited, is_paced, arrived, .. } = waiting;
                self.stopwatch =
                    Stopwatch::start(arrived).after(if is_paced { Wait::HeldBack } else { Wait::Disk }, now);
                if is_paced {
                    mark!("pace.write_has_waited");
                    self.is_batch_held = true;
                }
                match (stream, session) {
                    (Stream::Pull(id), _) => self.handle_peer_message(id, message, place, now)?,
                    (Stream::Replica(_), Some(session)) => {
                        self.handle_gateway_message(session, message, place, now)?;
                    }
                    (Stream::Replica(_), None) => {}
                }
                // Unless the message was refused, its record uses the data now, and this does nothing.
                place.into_iter().for_each(|place| self.engine.abandon_place(place));
                if is_awaited && let Stream::Replica(id) = stream {
                    self.ask_for_sync(id, now);
                }
            }
        }
        Ok(())
    }

    /// A session is gone, and what it has said no longer matters.
    pub(super) fn forget_held_of(&mut self, session: SessionId) {
        let places = self.held.remove(|_, waiting| waiting.session == Some(session));
        places.into_iter().for_each(|place| self.engine.abandon_place(place));
    }

    /// The same for a pull.
    pub(super) fn forget_held_for(&mut self, pull: PullId) {
        let places = self.held.remove(|stream, _| stream == Stream::Pull(pull));
        places.into_iter().for_each(|place| self.engine.abandon_place(place));
    }
}
