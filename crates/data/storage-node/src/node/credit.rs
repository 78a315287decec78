//! Credit and positions, which are reported to each gateway session (rules W1, W5).

use super::Node;
use super::grants::Grants;
use super::stopwatch::Wait;
use quoin_types::invariant::ensure;
use quoin_types::{EXTENT_BYTES, Moment, Seq, SessionId, mark};
use quoin_wire::{Message, Position, Positions, Speaker};

/// The most unused credit of a session, in extents.
const WINDOW_EXTENTS: u64 = 1024;
/// With less than one part in this many of the disk left to grant, a checkpoint begins early if it would free space.
const SCARCE: u64 = 16;
/// Credit is granted again when it has fallen by this much, so that not every answer carries some.
const STEP_EXTENTS: u64 = WINDOW_EXTENTS / 4;

/// A connection from a gateway, a peer or a reader.
#[derive(Debug)]
pub(super) struct Session {
    pub(super) speaker: Speaker,
    pub(super) grants: Grants,
    /// The credit granted since the session began.
    granted: u64,
    /// The credit used since the session began.
    touched: u64,
    /// How much of that was reported.
    told_used: u64,
    /// Whether the disk was reported as full.
    full: bool,
    /// Whether it has so little credit, for lack of room, that a write may have to wait.
    is_short: bool,
    /// The number of replicas that it was the last to open.
    replicas: u64,
}

impl Session {
    pub(super) fn new(speaker: Speaker) -> Self {
        Self {
            speaker,
            grants: Grants::default(),
            granted: 0,
            touched: 0,
            told_used: 0,
            full: false,
            is_short: false,
            replicas: 0,
        }
    }

    /// Whether its gateway may hold writes back until there is room.
    pub(super) fn waits_for_space(&self) -> bool {
        self.full || self.is_short
    }

    /// A write has used credit.
    pub(super) fn touch(&mut self, extents: u64) {
        self.touched += extents;
    }

    fn unused(&self) -> u64 {
        self.granted.saturating_sub(self.touched)
    }

    /// Takes back its unused credit. Returns whether that changes anything.
    fn lapse(&mut self) -> bool {
        let changes = self.unused() > 0 || self.full;
        self.granted = self.granted.min(self.touched);
        (self.full, self.is_short) = (false, false);
        changes
    }
}

impl Node {
    /// Grants a session what there is room for. Returns whether its credit changed. Before the disk is reported as
    /// full, sessions that hold much more give some back, because they may never use it.
    fn grant(&mut self, id: SessionId) -> bool {
        let mut has_changed = self.grant_from_room(id);
        while let Some(held) = self.sessions.get(&id).filter(|session| session.full).map(Session::unused)
            && self.halve_credit_above(STEP_EXTENTS.max(2 * held))
        {
            mark!("credit.shared");
            has_changed |= self.grant_from_room(id);
        }
        has_changed
    }

    /// The same, from the room that no session holds.
    fn grant_from_room(&mut self, id: SessionId) -> bool {
        let promised: u64 = self.sessions.values().map(Session::unused).sum();
        self.engine.promise(promised);
        let space = self.engine.space();
        let taken = promised + self.lacking_room.values().sum::<u64>();
        let room =
            (space.free_bytes.saturating_sub(space.reserve_bytes) / EXTENT_BYTES).saturating_sub(taken);
        // Only space with blocks is promised, because others may use up what the filesystem has.
        let with_blocks = self.engine.promisable().saturating_sub(taken);
        // Space that waits for a checkpoint does not count as lacking: the gateway is told to wait, and the checkpoint
        // begins early. The same holds for blocks that are being allocated.
        let (is_freeing, expects_blocks) = (space.freeing_bytes > 0, self.engine.expects_blocks());
        let comes_back = is_freeing || (expects_blocks && with_blocks < room);
        self.wants_checkpoint |= is_freeing && room < space.capacity_bytes / EXTENT_BYTES / SCARCE;
        let Some(session) = self.sessions.get_mut(&id) else { return false };
        if session.replicas == 0 {
            return session.lapse();
        }
        // Some writes may have been on their way when credit was taken back.
        session.granted = session.granted.max(session.touched);
        let missing = WINDOW_EXTENTS.saturating_sub(session.unused());
        // It gets at most half of the room, because others cannot use what it holds.
        let unused = session.unused();
        let share = |room: u64| (room + unused).div_ceil(2).min(WINDOW_EXTENTS).saturating_sub(unused);
        let grant = share(room.min(with_blocks));
        if grant < share(room) && expects_blocks {
            self.sync_policy.check_space();
        }
        session.is_short = grant < missing && session.unused() + grant < STEP_EXTENTS;
        let full = session.is_short && !comes_back;
        let worth_it = missing >= STEP_EXTENTS && grant > 0;
        if !worth_it && full == session.full {
            return false;
        }
        session.granted += grant;
        session.full = full;
        self.engine.promise(promised + grant);
        true
    }

    /// Reports its credit to a session.
    pub(super) fn report_credit(&mut self, id: SessionId) {
        self.grant(id);
        self.send_positions(id, Vec::new());
    }

    /// A replica that is being filled has found no room. Existing data is more important than future writes, so half of
    /// the gateways' unused credit is taken back, and the next pull finds that room.
    pub(super) fn take_back_credit(&mut self) {
        if self.halve_credit_above(0) {
            mark!("credit.taken_back");
        }
    }

    /// Takes back half of the unused credit of each session that has more than `extents`. Returns whether there was
    /// one. Writes that are already on their way may need the reserve.
    fn halve_credit_above(&mut self, extents: u64) -> bool {
        let mut holders = Vec::new();
        for (id, session) in self.sessions.iter_mut().filter(|(_, session)| session.unused() > extents) {
            session.granted = session.touched + session.unused() / 2;
            holders.push(*id);
        }
        self.engine.promise(self.sessions.values().map(Session::unused).sum());
        for id in &holders {
            self.send_positions(*id, Vec::new());
        }
        !holders.is_empty()
    }

    /// A session opens a replica that another one may have opened before. A gateway may keep a session for ever after
    /// it has lost its volumes, so a session that no replica listens to gets no credit. This is safe: before the
    /// gateway can write to a replica again, it must open it, and it learns its credit before the answer.
    pub(super) fn opened_by(&mut self, id: SessionId, former: Option<SessionId>) {
        if former == Some(id) {
            return;
        }
        if let Some(session) = self.sessions.get_mut(&id) {
            session.replicas += 1;
        }
        self.replica_released(former);
        self.report_credit(id);
    }

    /// A replica no longer listens to a session.
    pub(super) fn replica_released(&mut self, former: Option<SessionId>) {
        let Some(former) = former else { return };
        let Some(session) = self.sessions.get_mut(&former) else { return };
        session.replicas -= 1;
        if session.replicas == 0 {
            self.report_credit(former);
        }
    }

    /// More slots may have blocks. Grants them to sessions that wait for credit.
    pub(super) fn found_blocks(&mut self) {
        if self.sessions.values().any(Session::waits_for_space) {
            self.tick_credit();
        }
    }

    /// Space may have come back. Grants it to sessions.
    pub(super) fn tick_credit(&mut self) {
        self.engine.promise(self.sessions.values().map(Session::unused).sum());
        let gateways =
            self.sessions.iter().filter(|(_, session)| matches!(session.speaker, Speaker::Gateway(_)));
        let ids: Vec<SessionId> = gateways.map(|(id, _)| *id).collect();
        let mut is_short = false;
        for id in ids {
            // A refused write moves no position, but the gateway must learn that it is no longer on its way.
            let arrived = |session: &Session| session.full && session.told_used != session.touched;
            if self.grant(id) || self.sessions.get(&id).is_some_and(arrived) {
                self.send_positions(id, Vec::new());
            }
            is_short |= self.sessions.get(&id).is_some_and(|session| session.is_short);
        }
        // Sessions that are short of credit on a disk that is not full wait for the space that a checkpoint frees.
        self.wants_checkpoint |= is_short && self.engine.space().freeing_bytes > 0;
    }

    /// Reports how far replicas are, in one message for each session.
    pub(super) fn report_positions(&mut self, now: Moment) {
        if self.moved.is_empty() || self.has_unwritten_state {
            return;
        }
        let moved = std::mem::take(&mut self.moved);
        let mut positions: Vec<(SessionId, Position)> = moved
            .into_iter()
            .filter_map(|(id, stopwatch)| {
                let replica = self.replicas.get(&id)?;
                // The writes of a batch that is still gathering are not in the journal.
                let is_in_batch = self.appended.contains_key(&id);
                let position = Position {
                    replica: id,
                    epoch: replica.meta().promise.epoch,
                    accepted: if is_in_batch {
                        replica.durable()
                    } else {
                        self.accepting.position(id, replica)
                    },
                    durable: replica.durable(),
                    times: stopwatch.map(|stopwatch| stopwatch.after(Wait::Sync, now).times),
                };
                let stored = self.engine.replica(id).map_or(Seq::ZERO, |stored| stored.position);
                // Only the positions of a complete copy count.
                let is_stored = position.accepted.max(position.durable) <= stored || !replica.counts();
                if let Err(broken) = ensure(is_stored, "W1: a copy reports only writes in its journal") {
                    tracing::error!(replica = %id, "the copy stops answering: {broken}");
                    return None;
                }
                Some((replica.session()?, position))
            })
            .collect();
        positions.sort_unstable_by_key(|(session, position)| (*session, position.replica));
        for chunk in positions.chunk_by(|a, b| a.0 == b.0) {
            let session = chunk[0].0;
            self.grant(session);
            self.send_positions(session, chunk.iter().map(|(_, position)| *position).collect());
        }
    }

    fn send_positions(&mut self, id: SessionId, replicas: Vec<Position>) {
        let Some(session) = self.sessions.get_mut(&id) else { return };
        session.told_used = session.touched;
        let Session { granted: credit, touched: used, full, .. } = *session;
        let positions = Positions { credit, used, full, replicas };
        self.send(id, Message::Positions(positions));
    }
}
