//! The storage node's side: what a replica may promise, accept and serve.
//!
//! [`Replica`] holds the protocol state of one replica and decides; the storage node carries out its decisions. The
//! durable state is in [`ReplicaMeta`]. Whenever a decision returns a [`Persist`], the node passes it to its disk
//! engine. The engine's journal keeps order, so nothing journaled after a mark can be durable without the mark.
//!
//! Begin with [`Replica::create`] or [`Replica::restore`]. Then call [`Replica::open`], and whatever its session asks
//! for. After each storage operation, call [`Replica::appended`] and [`Replica::made_durable`].

mod damaged_sources;
mod extent_set;
mod lease;
mod meta;
mod repair;
mod rest;
mod resync;

pub use lease::Leases;
pub use meta::{MetaError, ReplicaMeta};
pub use repair::{Repairer, Verdict};
pub use rest::Rest;
pub use resync::{PullError, PulledExtent, Puller, Stage};

use crate::history::{contains, end_point, point_of, truncated};
use crate::timing::Timing;
use damaged_sources::Failures;
use quoin_types::{Epoch, InstanceId, Moment, ReplicaId, Seq, SessionId, Version};
use quoin_wire::{
    EpochStart, LeaseHolder, Open, Point, PullHeader, Refusal, ReplicaReport, Resync, ResyncMode, StartEpoch,
};

/// What the disk engine must store.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Persist {
    /// The new state.
    pub meta: ReplicaMeta,
    /// The new position, if it does not follow from the writes.
    pub position: Option<Seq>,
}

/// What to do with a write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Take {
    /// It is the next one: append it.
    Append,
    /// The replica already has it: only report the position again.
    Known,
}

/// What a replica is doing. This is not durable.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Role {
    /// It takes no part in an epoch, though it may have promised one.
    Idle,
    /// The promised epoch is in its history: it takes writes and serves reads.
    Member,
    /// It takes live writes from some seq on while it pulls what it lacks (rule S1).
    Joining,
    /// It pulls without the live stream (rule S4).
    Pulling,
}

/// One replica.
#[derive(Clone, Debug)]
pub struct Replica {
    id: ReplicaId,
    /// Invariants: it has no epoch above the promised one (A1). Only a mixed replica has a remainder (S5), and only
    /// one that has promised something and was not released is shaken (A2).
    meta: ReplicaMeta,
    /// Invariants: a member is unmixed and has reached the start of the promised epoch (S2). A replica that resyncs is
    /// mixed (A3). Both were opened by a session (W1).
    role: Role,
    session: Option<SessionId>,
    leases: Leases,
    /// The last write appended to the journal's batch.
    appended: Seq,
    /// The last write that survives a loss of power. Invariants: it is not above `appended`.
    durable: Seq,
    damaged_sources: Failures,
    /// Whether it has copied nothing since a comparison began (V3).
    is_being_compared: bool,
    timing: Timing,
}

impl Replica {
    /// Creates a replica that the cluster managers have just placed here. This happens once per replica id (rule C2).
    pub fn create(id: ReplicaId, meta: ReplicaMeta, timing: Timing) -> Self {
        Self {
            id,
            meta,
            role: Role::Idle,
            session: None,
            leases: Leases::none(),
            appended: Seq::ZERO,
            durable: Seq::ZERO,
            damaged_sources: Failures::default(),
            is_being_compared: false,
            timing,
        }
    }

    /// Restores a replica from the disk when the process starts. `power_was_lost`: the disk was last used under another
    /// kernel boot, and not shut down cleanly (rule A2). The caller must persist the returned state, if any.
    pub fn restore(
        id: ReplicaId,
        mut meta: ReplicaMeta,
        position: Seq,
        power_was_lost: bool,
        now: Moment,
        timing: Timing,
    ) -> (Self, Option<Persist>) {
        let was_in_use = meta.promise.epoch != Epoch::ZERO && !meta.released;
        let newly_shaken = power_was_lost && was_in_use && !meta.shaken;
        meta.shaken |= newly_shaken;
        let persist = newly_shaken.then(|| Persist { meta: meta.clone(), position: None });
        let replica = Self {
            id,
            meta,
            role: Role::Idle,
            session: None,
            // R2: after a process start, assume that a full lease was granted.
            leases: Leases::assumed(now + timing.lease_granted()),
            appended: position,
            durable: position,
            damaged_sources: Failures::default(),
            is_being_compared: false,
            timing,
        };
        (replica, persist)
    }

    /// The replica's id.
    pub fn id(&self) -> ReplicaId {
        self.id
    }

    /// The durable state.
    pub fn meta(&self) -> &ReplicaMeta {
        &self.meta
    }

    /// The session that opened it last, unless that session has released it.
    pub fn session(&self) -> Option<SessionId> {
        self.session.filter(|_| !self.meta.released)
    }

    /// The last write appended.
    pub fn position(&self) -> Seq {
        self.appended
    }

    /// The last write that is durable.
    pub fn durable(&self) -> Seq {
        self.durable
    }

    /// Whether a resync is in progress.
    pub fn is_resyncing(&self) -> bool {
        matches!(self.role, Role::Joining | Role::Pulling)
    }

    /// Attach, step 2. On success, persist the state, and answer with [`Replica::report`] once the state and everything
    /// before it are durable.
    ///
    /// # Errors
    /// It has promised a higher epoch or knows a higher generation, the epoch belongs to another process (W4), it holds
    /// another segment, or a newer session of the same epoch has opened it.
    pub fn open(&mut self, session: SessionId, open: &Open) -> Result<Persist, Refusal> {
        if open.segment != self.meta.segment {
            return Err(Refusal::OtherSegment);
        }
        if open.generation < self.meta.generation {
            return Err(Refusal::HigherGeneration(self.meta.generation));
        }
        let promise = self.meta.promise;
        if open.epoch < promise.epoch {
            return Err(Refusal::HigherEpoch(promise.epoch));
        }
        if open.epoch == promise.epoch && open.instance != promise.instance {
            return Err(Refusal::OtherInstance);
        }
        // Session ids rise. A late message from an older connection must not take the replica back.
        if open.epoch == promise.epoch && self.session.is_some_and(|newer| newer > session) {
            return Err(Refusal::StaleSession);
        }
        if let Some(holder) = open.void {
            self.leases.void(holder);
        }
        self.meta.promise = LeaseHolder { instance: open.instance, epoch: open.epoch };
        self.meta.generation = open.generation;
        self.meta.released = false;
        self.session = Some(session);
        let in_history = end_point(&self.meta.history, self.appended).epoch == open.epoch;
        self.role = if in_history && self.meta.mixed.is_none() { Role::Member } else { Role::Idle };
        Ok(self.persist(None))
    }

    /// What it has, as the answer to [`Open`]. A mixed replica reports its common point (rule A3). Only the
    /// disk engine knows the versions, so the caller supplies their bound (rule A6).
    pub fn report(&self, version_bound: Version, now: Moment) -> ReplicaReport {
        let (history, last) = match self.meta.mixed {
            Some(common) => (truncated(&self.meta.history, common), common.seq),
            None => (self.meta.history.clone(), self.appended),
        };
        ReplicaReport {
            history,
            last,
            lease_remainder: self.leases.remainder(now, self.meta.promise.instance),
            mixed: self.meta.mixed.is_some(),
            shaken: self.meta.shaken,
            version_bound,
            damaged_sources: self.damaged_sources.report(now),
        }
    }

    /// L2: a pull from this source has failed, because that has damage in what the replica lacks.
    pub fn source_is_damaged(&mut self, source: ReplicaId, now: Moment) {
        self.damaged_sources.note(source, now);
    }

    /// L2: call it before [`Replica::report`]. Only a gap between pulls counts, however long each of them takes.
    pub fn forget_old_failures(&mut self, now: Moment) {
        self.damaged_sources.forget_if_old(now);
    }

    /// The point up to which others can rely on it: the end of its history, or the common point while it is mixed.
    pub fn state(&self) -> Point {
        self.meta.mixed.unwrap_or_else(|| end_point(&self.meta.history, self.appended))
    }

    /// Attach, step 5: makes the epoch part of the history. Answer only when the returned state is durable.
    ///
    /// # Errors
    /// Not promised to this session, not in the expected state, resyncing, or mixed without `allow_mixed`.
    pub fn start_epoch(
        &mut self,
        session: SessionId,
        start: &StartEpoch,
    ) -> Result<Option<Persist>, Refusal> {
        self.check_promise(session, start.epoch)?;
        if self.meta.history == start.history && self.meta.mixed.is_none() {
            return Ok(None);
        }
        let starts_after = |last: &EpochStart| {
            last.epoch == start.epoch && last.first.0.checked_sub(1) == Some(start.expect.seq.0)
        };
        let well_formed = start.history.last().is_some_and(starts_after);
        let mixed = self.is_resyncing() || (self.meta.mixed.is_some() && !start.allow_mixed);
        if !well_formed || mixed || self.state() != start.expect {
            return Err(Refusal::WrongState);
        }
        let position = start.expect.seq.0.checked_add(start.skips).map(Seq).ok_or(Refusal::WrongState)?;
        self.meta.history.clone_from(&start.history);
        self.complete(position);
        Ok(Some(self.persist(Some(position))))
    }

    /// Decides whether to append a write or zero. The caller appends it and calls [`Replica::appended`].
    ///
    /// # Errors
    /// Not promised to this session, not in the epoch's history, or not the next seq.
    pub fn take(&self, session: SessionId, epoch: Epoch, seq: Seq) -> Result<Take, Refusal> {
        self.check_promise(session, epoch)?;
        match self.role {
            Role::Member | Role::Joining => {}
            Role::Idle | Role::Pulling => return Err(Refusal::WrongState),
        }
        if seq <= self.appended {
            Ok(Take::Known)
        } else if seq.previous() == self.appended {
            Ok(Take::Append)
        } else {
            Err(Refusal::Gap(self.appended))
        }
    }

    /// Decides whether to make a snapshot. The caller makes it and calls [`Replica::appended`].
    ///
    /// # Errors
    /// As for a write. Also while the replica joins: it is incomplete, and so would the snapshot be (rule N3).
    pub fn take_snapshot(&self, session: SessionId, epoch: Epoch, seq: Seq) -> Result<Take, Refusal> {
        match self.take(session, epoch, seq)? {
            Take::Append if self.role != Role::Member => Err(Refusal::WrongState),
            take => Ok(take),
        }
    }

    /// A write was appended to the journal's batch.
    pub fn appended(&mut self, seq: Seq) {
        debug_assert!(seq >= self.appended, "positions only rise within a session");
        self.appended = seq;
    }

    /// Everything up to `seq` is durable.
    pub fn made_durable(&mut self, seq: Seq) {
        self.durable = self.durable.max(seq.min(self.appended));
    }

    /// Whether the gateway may count its positions: only those of a complete replica count (rule S2).
    pub fn counts(&self) -> bool {
        self.role == Role::Member
    }

    /// R0: checks whether it may answer a read that must see everything up to `after`.
    ///
    /// # Errors
    /// It has promised another epoch, is incomplete, or is behind.
    pub fn may_read(&self, epoch: Epoch, after: Seq) -> Result<(), Refusal> {
        if epoch != self.meta.promise.epoch {
            return Err(Refusal::HigherEpoch(self.meta.promise.epoch));
        }
        if self.role != Role::Member || self.appended < after { Err(Refusal::Behind) } else { Ok(()) }
    }

    /// N7: checks whether it may answer for the snapshots that it has. Epochs and leases do not matter.
    ///
    /// # Errors
    /// It is mixed. Its snapshots may then be of a discarded history, or be changed by the resync.
    pub fn may_read_snapshots(&self) -> Result<(), Refusal> {
        if self.meta.mixed.is_some() { Err(Refusal::Behind) } else { Ok(()) }
    }

    /// Whether its state has developed from the one at this point, so that the versions tell what has changed since.
    pub fn has_passed(&self, point: Point) -> bool {
        self.meta.mixed.is_none() && contains(&self.meta.history, self.appended, point)
    }

    /// The point of one of its writes or snapshots. `None` if its history no longer reaches back that far.
    pub fn point_of(&self, seq: Seq) -> Option<Point> {
        point_of(&self.meta.history, seq)
    }

    /// S1, S2: checks whether a peer may pull from it.
    ///
    /// # Errors
    /// It has promised another epoch, is incomplete, is not in `last_epoch`, or is behind `after`.
    pub fn may_pull(&self, header: PullHeader) -> Result<(), Refusal> {
        let PullHeader { epoch, last_epoch, allow_mixed, after, .. } = header;
        if epoch != self.meta.promise.epoch {
            return Err(Refusal::HigherEpoch(self.meta.promise.epoch));
        }
        let state = self.state();
        let incomplete = self.is_resyncing() || (self.meta.mixed.is_some() && !allow_mixed);
        if incomplete || state.epoch != last_epoch || state.seq < after {
            Err(Refusal::Behind)
        } else {
            Ok(())
        }
    }

    /// The leases that it has granted.
    pub fn leases(&self) -> &Leases {
        &self.leases
    }

    /// R2: grants the lease that a heartbeat asks for, if allowed. Returns whether it did.
    pub fn grant_lease(
        &mut self,
        now: Moment,
        session: SessionId,
        instance: InstanceId,
        epoch: Epoch,
    ) -> bool {
        let holder = LeaseHolder { instance, epoch };
        if self.meta.promise != holder || self.session != Some(session) {
            return false;
        }
        self.leases.grant(holder, now, now + self.timing.lease_granted());
        true
    }

    /// R2: ends a lease that was given back. If the holder is the one that opened the replica last, its session will
    /// send nothing more. Then this returns the state to persist (A2).
    pub fn release(&mut self, session: SessionId, holder: LeaseHolder) -> Option<Persist> {
        self.leases.void(holder);
        if self.session() != Some(session) || self.meta.promise != holder {
            return None;
        }
        self.meta.released = true;
        Some(self.persist(None))
    }

    /// A2: everything was sent again, so the replica is no longer shaken. Returns the state to persist if it was.
    ///
    /// # Errors
    /// Not promised to this session, or `seq` is not reached yet.
    pub fn settle(&mut self, session: SessionId, epoch: Epoch, seq: Seq) -> Result<Option<Persist>, Refusal> {
        self.check_promise(session, epoch)?;
        if self.role != Role::Member || self.appended < seq {
            return Err(Refusal::Gap(self.appended));
        }
        if !self.meta.shaken {
            return Ok(None);
        }
        self.meta.shaken = false;
        Ok(Some(self.persist(None)))
    }

    /// Checks an order to resync.
    ///
    /// # Errors
    /// Not promised to this session, or an impossible order, such as a common point beyond what it has.
    pub fn may_resync(&self, session: SessionId, order: &Resync) -> Result<(), Refusal> {
        if order.epoch < self.meta.promise.epoch {
            quoin_types::mark!("resync.order_of_old_epoch");
        }
        self.check_promise(session, order.epoch)?;
        let foreign = order.history.last().is_some_and(|last| last.epoch > order.epoch);
        if order.common > self.state() || order.join_at == Seq::ZERO || foreign {
            return Err(Refusal::WrongState);
        }
        Ok(())
    }

    /// A3: begins a resync. Returns the state that marks the replica as mixed, which must be journaled before anything
    /// changes, and the version above which extents may differ. [`Puller::resume`] narrows that down.
    ///
    /// # Errors
    /// As for [`Replica::may_resync`].
    pub fn begin_resync(&mut self, session: SessionId, order: &Resync) -> Result<(Persist, Seq), Refusal> {
        self.may_resync(session, order)?;
        if order.common.seq < self.state().seq {
            quoin_types::mark!("resync.divergent_tail");
        }
        let common = self.meta.mixed.map_or(order.common, |mixed| mixed.min(order.common));
        self.meta.mixed = Some(common);
        (self.meta.is_independent, self.is_being_compared) = (false, false);
        // S6: in the same record, because the former remainder is wrong once data of another history is stored.
        self.meta.rest = self.meta.rest.take().map(|rest| Box::new(rest.carried_over(order)));
        let since = common.seq;
        let position = match order.mode {
            ResyncMode::Join => {
                self.role = Role::Joining;
                self.appended = order.join_at.previous();
                Some(self.appended)
            }
            ResyncMode::Round => {
                self.role = Role::Pulling;
                None
            }
        };
        self.durable = self.durable.min(self.appended);
        Ok((self.persist(position), since))
    }

    /// V3: it is about to take content from a peer without being able to check it. Persist the state before that.
    pub fn copies_from_peer(&mut self) -> Option<Persist> {
        self.is_being_compared = false;
        std::mem::take(&mut self.meta.is_independent).then(|| self.persist(None))
    }

    /// V3: it has answered the first step of a comparison.
    pub fn comparison_begins(&mut self) {
        self.is_being_compared = true;
    }

    /// V3: the comparison has found all replicas equal. That counts unless this one has copied anything meanwhile.
    pub fn was_found_equal(&mut self) -> Option<Persist> {
        let is_news = std::mem::take(&mut self.is_being_compared) && !self.meta.is_independent;
        self.meta.is_independent |= is_news;
        is_news.then(|| self.persist(None))
    }

    /// S2: ends a join that has everything up to the highest stated position. Report it once the state is durable.
    pub fn finish_join(&mut self, order: &Resync) -> Persist {
        debug_assert_eq!(self.role, Role::Joining);
        self.damaged_sources = Failures::default();
        self.meta.history.clone_from(&order.history);
        if order.source_mixed {
            // The source is mixed, and so is its copy. Only `StartEpoch` with `allow_mixed` ends that.
            let end = end_point(&order.history, self.appended);
            self.meta.mixed = Some(end);
            self.meta.rest = None;
            self.role = Role::Idle;
        } else {
            let shaken = self.meta.shaken;
            self.complete(self.appended);
            // A2: before its epoch has started, an authority may itself have lost writes. So the replica stays shaken
            // until the epoch starts here, unless the history that it has pulled contains that start.
            self.meta.shaken = shaken && self.role != Role::Member;
        }
        self.persist(Some(self.appended))
    }

    /// S5: notes how far its latest pull has come. Call it before the resync is finished or another one begins. The
    /// state may be stored at any time after that, and need not be.
    pub fn keep_rest(&mut self, rest: Rest) {
        debug_assert!(self.meta.mixed.is_some());
        self.meta.rest = Some(Box::new(rest));
    }

    /// S4: ends a round, which is a resync without the live stream.
    pub fn finish_round(&mut self, rest: Rest) -> Persist {
        debug_assert_eq!(self.role, Role::Pulling);
        self.keep_rest(rest);
        self.role = Role::Idle;
        self.persist(None)
    }

    /// Abandons a resync that failed. The replica stays mixed.
    pub fn abandon_resync(&mut self) {
        if self.is_resyncing() {
            self.role = Role::Idle;
        }
    }

    /// Checks that `epoch` is the promised one, and that `session` opened the replica last.
    ///
    /// # Errors
    /// One of the two does not hold.
    pub fn check_promise(&self, session: SessionId, epoch: Epoch) -> Result<(), Refusal> {
        if epoch != self.meta.promise.epoch {
            Err(Refusal::HigherEpoch(self.meta.promise.epoch))
        } else if self.session != Some(session) {
            Err(Refusal::StaleSession)
        } else {
            Ok(())
        }
    }

    /// Panics if the replica's state breaks an invariant. For tests and the simulator, which call it between any two
    /// other calls.
    pub fn check_invariants(&self) {
        let ReplicaMeta { promise, history, mixed, rest, shaken, .. } = &self.meta;
        let last_epoch = end_point(history, self.appended).epoch;
        assert!(self.durable <= self.appended, "W1: more is durable than appended in {self:?}");
        assert!(
            last_epoch.max(self.state().epoch) <= promise.epoch,
            "A1: an epoch was not promised by {self:?}"
        );
        assert!(rest.is_none() || mixed.is_some(), "S5: a remainder outlasts its resync in {self:?}");
        assert!(!shaken || promise.epoch != Epoch::ZERO, "A2: nothing could be lost by {self:?}");
        assert!(self.role == Role::Idle || self.session.is_some(), "W1: no session has opened {self:?}");
        assert!(!self.is_resyncing() || mixed.is_some(), "A3: a resync is not marked in {self:?}");
        if self.role == Role::Member {
            let has_base = history.last().is_none_or(|start| start.first.previous() <= self.appended);
            assert!(mixed.is_none() && last_epoch == promise.epoch && has_base, "S2: {self:?} is incomplete");
        }
    }

    fn complete(&mut self, position: Seq) {
        self.meta.mixed = None;
        self.meta.rest = None;
        self.meta.shaken = false;
        self.appended = position;
        self.durable = self.durable.min(position);
        let member = end_point(&self.meta.history, position).epoch == self.meta.promise.epoch;
        self.role = if member { Role::Member } else { Role::Idle };
    }

    fn persist(&self, position: Option<Seq>) -> Persist {
        Persist { meta: self.meta.clone(), position }
    }
}
