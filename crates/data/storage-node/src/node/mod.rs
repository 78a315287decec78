//! The core of a storage node: the disk engine and the replicas on it. It uses no socket, clock or thread. Events come
//! in and [`Output`]s go out, so that the simulator runs the code that ships.
//!
//! Create it with [`Node::new`], and pass on events with the `on_…` functions. After each batch of them, call
//! [`Node::end_batch`], which writes the journal once for all, carry out [`Node::outputs`], and set the timer for
//! [`Node::tick`] to [`Node::next_tick`].

mod accepting;
mod batches;
mod blocks;
mod budget;
mod bypass;
mod changes;
mod compare;
mod credit;
mod damage;
mod disk_watch;
mod effects;
mod error_count;
mod gateway;
mod grants;
mod held;
mod inspection;
mod lacking;
mod pace;
mod peer;
mod placement;
mod pull;
mod pull_purpose;
mod read_ahead;
mod readers;
mod reads;
mod repair;
mod scrub;
mod scrub_progress;
mod sizes;
mod snapshots;
mod stopwatch;
mod survey;
mod sync_policy;
mod ticks;
mod uncached;
mod unchecked;
mod windows;
mod work;

pub use batches::SYNCS_MAX;
pub use bypass::DirectReads;
pub use grants::Denied;
pub use placement::{Assignment, Wanted};
pub use pull::PullId;
pub use pull_purpose::PullPurpose;
pub use reads::ReadJob;
pub use scrub_progress::ScrubProgress;
pub use snapshots::KeptSnapshots;

use accepting::Accepting;
use budget::Budget;
use bypass::Bypass;
use credit::Session;
use damage::Damages;
use disk_watch::{DiskWatch, Lane};
use effects::Effects;
use error_count::ErrorCount;
use held::HeldMessages;
use pace::{Pace, Party};
use pull::Pulls;
use quoin_replication::Timing;
use quoin_replication::replica::{Persist, Replica, ReplicaMeta};
use quoin_store::{
    ApplyDone, ApplyJob, CheckpointDone, CheckpointJob, Engine, Lsn, Opened, PlaceDone, PlaceJob, ScrubJob,
    SyncJob,
};
use quoin_types::collections::{HashMap, HashSet};
use quoin_types::{BootId, ClusterId, DiskId, InstanceId, Moment, NodeId, ReplicaId, SessionId};
use quoin_wire::{DiskFault, Hello, HelloReply, Message, Refusal, Source, Speaker};
use read_ahead::Scans;
use readers::Readers;
use scrub::Scrubber;
use std::collections::BTreeMap;
use std::time::Duration;
use stopwatch::{Moved, Stopwatch, Wait};
use survey::SurveyPace;
use sync_policy::SyncPolicy;
use uncached::Then;
use unchecked::Unchecked;
use windows::Windows;
use work::Work;

/// The usual [`Limits::checkpoint_interval`].
pub const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(15);
/// The most steps that a tick takes to fold deleted snapshots. Each covers at most 128 extents, in about 100 µs.
const FOLDS_PER_TICK: usize = 4;
/// The most volumes with damage that one heartbeat names.
const DAMAGED_VOLUMES_MAX: usize = 256;

/// How long it may take to connect to the peer of a pull, and to exchange hellos.
pub const PEER_CONNECT_MAX: Duration = Duration::from_secs(2);
/// How long that peer may be silent before the connection is closed.
pub const PEER_SILENCE_MAX: Duration = Duration::from_secs(10);

/// What the shell must do.
pub enum Output {
    /// Send a message on a session.
    Send(SessionId, Message),
    /// End a session, because the other side violated the protocol.
    Close(SessionId, String),
    /// Run it on any of several other threads, then call [`Node::on_placed`].
    Place(PlaceJob),
    /// Run it on any of [`SYNCS_MAX`] other threads, then call [`Node::on_synced`].
    Sync(SyncJob),
    /// Run it on another thread, then call [`Node::on_applied`].
    Apply(ApplyJob),
    /// Run it on another thread, then call [`Node::on_checkpointed`].
    Checkpoint(CheckpointJob),
    /// Run it on another thread, then call [`Node::on_read_done`].
    Read(ReadJob),
    /// Run it on another thread, then call [`Node::on_scrubbed`].
    Scrub(ScrubJob),
    /// Connect to a peer to pull from, then call [`Node::on_peer_connected`].
    ConnectPeer(PullId, Source),
    /// Send a message to the peer of a pull.
    SendPeer(PullId, Message),
    /// End the connection to a peer.
    ClosePeer(PullId),
    /// Tell the cluster managers that the replica exists durably. If it is unwanted, call [`Node::on_unwanted`].
    Created(ReplicaId),
    /// Tell the cluster managers that the replica is durably gone.
    Dropped(ReplicaId),
}

/// The disk engine failed, so the process must end.
#[derive(Debug, thiserror::Error)]
#[error("the disk failed: {0}")]
pub struct Fatal(#[from] pub quoin_store::Error);

/// The identity of a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NodeIdentity {
    /// Its cluster.
    pub cluster: ClusterId,
    /// Its id.
    pub node: NodeId,
    /// Its disk.
    pub disk: DiskId,
    /// The kernel boot that it runs under.
    pub boot: BootId,
}

/// Counters, for metrics.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Counters {
    /// Writes accepted.
    pub writes: u64,
    /// Bytes written.
    pub write_bytes: u64,
    /// Reads served.
    pub reads: u64,
    /// Bytes read.
    pub read_bytes: u64,
    /// Damaged blocks and map entries, counted each time one is met.
    pub damaged: u64,
    /// Extents found damaged.
    pub damage_found: u64,
    /// Requests refused.
    pub refused: u64,
    /// Bytes pulled from peers.
    pub pulled_bytes: u64,
    /// Bytes that peers pulled.
    pub served_bytes: u64,
    /// Damaged extents repaired.
    pub repaired: u64,
    /// Times that map entries had to be read from the device first.
    pub map_reads: u64,
    /// Reads of gateways that bypassed the page cache.
    pub direct_reads: u64,
}

/// The limits on background work.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limits {
    /// The most bytes that this node pulls for resyncs in a second; `None` for no limit.
    pub resync_bytes_per_second: Option<u64>,
    /// The most bytes that scrub reads in a second; `None` for no scrub.
    pub scrub_bytes_per_second: Option<u64>,
    /// The least time between the beginnings of two laps of the scrub.
    pub scrub_interval: Duration,
    /// A disk that has changed gets a checkpoint after this time even if its journal has room. So trimmed space comes
    /// back, and the next start has little to replay.
    pub checkpoint_interval: Duration,
}

/// How far the last tick got with the layers of deleted snapshots.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Folding {
    Done,
    Unfinished,
    /// The next entries are being read from the device.
    Reading,
}

/// One storage node.
pub struct Node {
    identity: NodeIdentity,
    timing: Timing,
    checkpoint_interval: Duration,
    engine: Engine,
    replicas: HashMap<ReplicaId, Replica>,
    sessions: HashMap<SessionId, Session>,
    /// The session of the last message, and how many it had sent in a row before that.
    last_speaker: (SessionId, u32),
    /// The number of requests up to the last tick.
    requests_seen: u64,
    /// Whether there were no requests between the last two ticks.
    is_quiet: bool,
    /// The time between ticks that was needed when the last one ended.
    last_tick_interval: Duration,
    folding: Folding,
    survey: SurveyPace,
    next_session: u64,
    /// Replicas to which the batch appends, each with its oldest write.
    appended: HashMap<ReplicaId, Stopwatch>,
    /// Whether the batch has a new state of a replica, such as a promise.
    has_unwritten_state: bool,
    moved: Moved,
    /// That of the message which is being handled.
    stopwatch: Stopwatch,
    work: Work,
    accepting: Accepting,
    held: HeldMessages,
    effects: Effects,
    pulls: Pulls,
    readers: Readers,
    scans: HashMap<ReplicaId, Scans>,
    windows: Windows,
    bypass: Bypass,
    damages: Damages,
    errors: ErrorCount,
    scrubber: Scrubber,
    disk_watch: DiskWatch,
    /// Which snapshots of each replica the cluster managers want.
    kept: HashMap<ReplicaId, KeptSnapshots>,
    /// Where the volume ends, for the replicas that reach beyond that.
    ends: HashMap<ReplicaId, u64>,
    /// How many extents each unfinished resync found no room for. That much is not granted as credit.
    lacking_room: HashMap<ReplicaId, u64>,
    /// Replicas that could not be created for lack of space.
    uncreated: Vec<Assignment>,
    /// `None` until the managers have sent their list.
    unchecked: Option<Unchecked>,
    sync_policy: SyncPolicy,
    pace: Pace,
    budget: Budget,
    /// Whether the batch, or a write in it, had to wait for write-back.
    is_batch_held: bool,
    /// What the batch waits for if it cannot be written at once.
    batch_wait: Wait,
    held_batches: u64,
    checkpointing: bool,
    /// Whether a checkpoint is needed soon: it would free space that gateways need, or room in the journal.
    wants_checkpoint: bool,
    /// When a checkpoint last began because of its age, and the last record that it covers.
    checkpointed: (Moment, Lsn),
    counters: Counters,
    outputs: Vec<Output>,
}

impl Node {
    /// Creates a node on an open disk. `opened` describes what was found there.
    ///
    /// # Errors
    /// The disk failed, or contains a replica's state that is damaged or of a later version.
    pub fn new(
        identity: NodeIdentity,
        engine: Engine,
        opened: &Opened,
        limits: Limits,
        timing: Timing,
        now: Moment,
    ) -> Result<Self, Fatal> {
        let applied = engine.applied();
        let survey = SurveyPace::new(engine.is_surveying(), now);
        let disk_watch = DiskWatch::new(engine.reads_failed());
        let mut node = Self {
            identity,
            timing,
            engine,
            replicas: HashMap::default(),
            sessions: HashMap::default(),
            last_speaker: (ReadJob::NO_SESSION, 0),
            requests_seen: 0,
            is_quiet: false,
            last_tick_interval: ticks::TICK_AT_REST,
            folding: Folding::Done,
            survey,
            // W3: no two processes use the same session ids.
            next_session: opened.start_count << 32,
            appended: HashMap::default(),
            has_unwritten_state: false,
            moved: Moved::default(),
            stopwatch: Stopwatch::default(),
            work: Work::new(now),
            accepting: Accepting::default(),
            held: HeldMessages::default(),
            effects: Effects::default(),
            pulls: Pulls::new(limits.resync_bytes_per_second),
            checkpoint_interval: limits.checkpoint_interval,
            readers: Readers::default(),
            scans: HashMap::default(),
            windows: Windows::default(),
            bypass: Bypass::new(DirectReads::Never),
            damages: Damages::default(),
            errors: ErrorCount::new(opened.had_failed),
            scrubber: Scrubber::new(limits.scrub_bytes_per_second, limits.scrub_interval, now),
            disk_watch,
            kept: HashMap::default(),
            ends: HashMap::default(),
            lacking_room: HashMap::default(),
            uncreated: Vec::new(),
            unchecked: None,
            sync_policy: SyncPolicy::default(),
            pace: Pace::default(),
            budget: Budget::default(),
            is_batch_held: false,
            batch_wait: Wait::Sync,
            held_batches: 0,
            checkpointing: false,
            wants_checkpoint: false,
            checkpointed: (now, applied),
            counters: Counters::default(),
            outputs: Vec::new(),
        };
        node.restore_replicas(opened.power_was_lost, now)?;
        node.note_damaged_entries(&opened.damaged);
        Ok(node)
    }

    fn restore_replicas(&mut self, power_was_lost: bool, now: Moment) -> Result<(), Fatal> {
        let found: Vec<_> = self
            .engine
            .replicas()
            .map(|(id, view)| (id, ReplicaMeta::decode(view.meta), view.position))
            .collect();
        for (id, meta, position) in found {
            let meta = meta.map_err(|error| quoin_store::Error::Corrupt {
                what: format!("copy {id}"),
                detail: error.to_string(),
            })?;
            let (replica, persist) = Replica::restore(id, meta, position, power_was_lost, now, self.timing);
            self.replicas.insert(id, replica);
            if let Some(persist) = persist {
                self.persist(id, &persist)?;
            }
        }
        self.end_batch(now)?;
        if power_was_lost {
            // The shaken marks are in the journal, so the former boot may be forgotten now.
            self.engine.power_loss_noted()?;
        }
        Ok(())
    }

    /// Its identity.
    pub fn identity(&self) -> &NodeIdentity {
        &self.identity
    }

    /// Takes the id under which the managers have registered it again. Recovered ones may not have known it.
    pub fn set_id(&mut self, node: NodeId) {
        self.identity.node = node;
    }

    /// The disk engine, for inspection.
    pub fn engine(&self) -> &Engine {
        &self.engine
    }

    /// The counters.
    pub fn counters(&self) -> Counters {
        self.counters
    }

    /// The number of replicas on the disk, and how many of them are catching up.
    pub fn replica_counts(&self) -> (usize, usize) {
        (self.replicas.len(), self.replicas.values().filter(|replica| replica.is_resyncing()).count())
    }

    /// Which of these gateway processes surely hold no lease here. One that serves clients keeps renewing its leases.
    pub fn without_lease(&self, instances: &[Vec<u8>], now: Moment) -> Vec<Vec<u8>> {
        if instances.is_empty() {
            return Vec::new();
        }
        let holders: HashSet<_> =
            self.replicas.values().flat_map(|replica| replica.leases().holders(now)).collect();
        let has_none =
            |id: &&Vec<u8>| !holders.contains(&None) && !holders.contains(&InstanceId::from_slice(id));
        instances.iter().filter(has_none).cloned().collect()
    }

    /// The number of damaged extents that are not repaired yet.
    pub fn damaged_extents(&self) -> usize {
        self.damage_within_volumes().count()
    }

    /// The same by the id of the volume, for a limited number of volumes.
    pub fn damaged_volumes(&self) -> BTreeMap<u64, u64> {
        let mut volumes = BTreeMap::new();
        for replica in self.damage_within_volumes().filter_map(|site| self.replicas.get(&site.replica)) {
            *volumes.entry(replica.meta().segment.volume.0).or_default() += 1;
        }
        volumes.into_iter().take(DAMAGED_VOLUMES_MAX).collect()
    }

    /// Why the replicas on this disk are of no use, if they are not.
    pub fn disk_fault(&self) -> Option<DiskFault> {
        self.disk_watch.fault(self.timing.unanswered_max)
    }

    /// How long the disk has left its oldest request unanswered, without the wait behind other requests.
    pub fn disk_stuck_for(&self) -> Duration {
        self.disk_watch.stuck_for()
    }

    /// For how long the disk has been failing its reads, if it does. A few bad sectors do not count.
    pub fn reads_fail_for(&self) -> Option<Duration> {
        self.disk_watch.reads_fail_for()
    }

    /// The least time between two laps of the scrub; `None` if it is turned off.
    pub fn scrub_interval(&self) -> Option<Duration> {
        self.scrubber.interval()
    }

    /// The number of complete scrubs since the start, and the time since the last one or else since the first began.
    pub fn scrub_laps(&self) -> (u64, Duration) {
        (self.scrubber.laps(), self.scrubber.lap_age())
    }

    /// How many batches of writes had to wait because the disk does not keep up.
    pub fn held_batches(&self) -> u64 {
        self.held_batches
    }

    /// Whether some changes have arrived, but are not in the journal yet.
    pub fn has_waiting_changes(&self) -> bool {
        self.engine.has_uncommitted() || !self.held.is_empty()
    }

    /// Panics if the state breaks an invariant. For tests and the simulator, which call it after [`Node::end_batch`].
    pub fn check_invariants(&self) {
        self.engine.check_invariants();
        for (id, replica) in &self.replicas {
            replica.check_invariants();
            assert!(self.engine.replica(*id).is_some(), "the engine does not have replica {id}");
        }
    }

    /// Takes what the shell must do, in order.
    pub fn outputs(&mut self) -> Vec<Output> {
        for output in &mut self.outputs {
            match output {
                Output::Read(job) => job.number = self.disk_watch.begins(Lane::Read),
                Output::Scrub(_) => _ = self.disk_watch.begins(Lane::Scrub),
                Output::Place(_) => _ = self.disk_watch.begins(Lane::Place),
                Output::Sync(_) => _ = self.disk_watch.begins(Lane::Sync),
                Output::Apply(_) => _ = self.disk_watch.begins(Lane::Apply),
                Output::Checkpoint(_) => _ = self.disk_watch.begins(Lane::Checkpoint),
                _ => {}
            }
        }
        self.readers.answers_are_taken();
        std::mem::take(&mut self.outputs)
    }

    /// Checks that a connection is meant for this node.
    ///
    /// # Errors
    /// The reason why it is not, for people.
    pub fn check_hello(&self, hello: &Hello) -> Result<(), String> {
        let NodeIdentity { cluster, node, .. } = self.identity;
        if hello.cluster != cluster {
            return Err(format!(
                "a gateway or node of cluster {} connects to a node of {cluster}",
                hello.cluster
            ));
        }
        if hello.node != node {
            return Err(format!("node {} is expected at the address of node {node}", hello.node));
        }
        Ok(())
    }

    /// A new connection has identified itself.
    pub fn on_session(&mut self, speaker: Speaker) -> SessionId {
        self.next_session += 1;
        let id = SessionId(self.next_session);
        self.sessions.insert(id, Session::new(speaker));
        self.outputs.push(Output::Send(
            id,
            Message::HelloReply(HelloReply {
                node: self.identity.node,
                disk: self.identity.disk,
                session: id,
                boot: self.identity.boot,
            }),
        ));
        id
    }

    /// A connection has ended.
    pub fn on_session_closed(&mut self, id: SessionId) {
        self.sessions.remove(&id);
        self.forget_held_of(id);
        self.abandon_pulls_of(id);
    }

    /// A message has arrived on a session.
    ///
    /// # Errors
    /// The disk failed.
    pub fn on_message(&mut self, session: SessionId, message: Message, now: Moment) -> Result<(), Fatal> {
        let Some(speaker) = self.sessions.get(&session).map(|session| session.speaker) else { return Ok(()) };
        self.stopwatch = Stopwatch::start(now);
        let (last, in_a_row) = self.last_speaker;
        self.last_speaker = (session, if last == session { in_a_row.saturating_add(1) } else { 0 });
        match (speaker, message) {
            // Snapshots never change, so these need not keep their order with a gateway's writes.
            (Speaker::Gateway(_) | Speaker::Reader, Message::ReadSnapshot(read)) => {
                self.on_read_snapshot(session, read)
            }
            (Speaker::Gateway(_) | Speaker::Reader, Message::Changes(asked))
                if asked.of.snapshot().is_some() =>
            {
                self.on_snapshot_changes(session, &asked)
            }
            (Speaker::Reader, _) => {
                self.close(session, "a reader may only read snapshots");
                Ok(())
            }
            (Speaker::Gateway(_), message) => self.on_gateway_message(session, message, now),
            (Speaker::Peer(_), Message::ListSnapshots(header)) => {
                self.on_list_snapshots(session, header);
                Ok(())
            }
            (Speaker::Peer(_), Message::List(list)) => self.on_list(session, &list),
            (Speaker::Peer(_), Message::Fetch(fetch)) => self.on_fetch(session, &fetch),
            (Speaker::Peer(_), _) => {
                self.close(session, "a peer may only list and fetch");
                Ok(())
            }
        }
    }

    /// Ends a batch of events: writes everything appended to the journal at once, and reports it.
    ///
    /// # Errors
    /// The disk failed.
    pub fn end_batch(&mut self, now: Moment) -> Result<(), Fatal> {
        self.pace.advance(self.engine.backlog(), now);
        self.budget.advance(now);
        self.release_held(now)?;
        self.list_recorded_losses();
        // The engine may have written the batch by itself, to make way for a change that then failed.
        if self.engine.has_uncommitted() || !self.appended.is_empty() || self.has_unwritten_state {
            self.write_batch(now)?;
        }
        self.note_accepted();
        self.report_positions(now);
        self.start_jobs(now);
        // Some effects need no sync of their own, because everything was durable already.
        self.carry_out_effects(now)
    }

    /// The data of some whole extents is in its place, so the writes that waited for it can join the journal.
    ///
    /// # Errors
    /// The disk failed (rule E4).
    pub fn on_placed(&mut self, done: PlaceDone, now: Moment) -> Result<(), Fatal> {
        self.disk_watch.ended(Lane::Place, None);
        self.engine.measure(|speed| self.budget.place_ends(done.bytes(), speed, now));
        self.engine.finish_place(done)?;
        self.end_batch(now)
    }

    /// Durable records were applied.
    ///
    /// # Errors
    /// The disk failed.
    pub fn on_applied(&mut self, done: ApplyDone, now: Moment) -> Result<(), Fatal> {
        self.disk_watch.ended(Lane::Apply, None);
        self.sync_policy.applied(now);
        self.engine.finish_apply(done)?;
        self.found_blocks();
        self.end_batch(now)
    }

    /// A checkpoint has ended.
    ///
    /// # Errors
    /// The disk failed.
    pub fn on_checkpointed(&mut self, done: CheckpointDone, now: Moment) -> Result<(), Fatal> {
        self.disk_watch.ended(Lane::Checkpoint, None);
        self.checkpointing = false;
        self.engine.finish_checkpoint(done)?;
        self.sync_policy.check_space();
        self.end_batch(now)
    }

    /// Does what has become due.
    ///
    /// # Errors
    /// The disk failed.
    pub fn tick(&mut self, now: Moment) -> Result<(), Fatal> {
        self.engine.ensure_healthy()?;
        let requests = self.requests();
        self.is_quiet = requests == std::mem::replace(&mut self.requests_seen, requests);
        self.tick_work(now);
        self.windows.tick(now);
        self.disk_watch.tick(now);
        self.disk_watch.checkpoint_is_at(self.engine.checkpoint_progress());
        if let Some(fail) = self.disk_watch.take_change() {
            self.engine.set_reads_fail(fail);
        }
        self.tick_pulls(now)?;
        self.tick_damage(now)?;
        self.tick_scrub(now);
        self.create_again()?;
        self.tick_credit();
        self.tick_fold()?;
        self.tick_survey(now)?;
        if self.sync_policy.tick(now) {
            self.engine.ask_filesystem();
        }
        self.end_batch(now)?;
        self.checkpoint_by_age(now);
        self.last_tick_interval = self.tick_interval();
        Ok(())
    }

    /// Shuts the engine down: everything becomes durable, and the disk is marked as clean.
    ///
    /// # Errors
    /// The disk failed.
    pub fn shutdown(self) -> Result<(), Fatal> {
        Ok(self.engine.shutdown()?)
    }

    fn start_jobs(&mut self, now: Moment) {
        let speed = self.engine.speed();
        self.engine.limit_write_back(self.budget.for_write_back(&speed));
        self.engine.limit_placing(self.budget.for_large_writes(&speed));
        while let Some(job) = self.engine.start_place() {
            self.budget.place_begins(job.bytes());
            self.outputs.push(Output::Place(job));
        }
        if self.wants_checkpoint {
            self.sync_policy.end_rest();
        }
        if self.sync_policy.wants_sync(self.effects.are_awaited(), now) {
            let job = self.engine.start_sync();
            self.begin_sync(job, now);
        }
        if self.sync_policy.wants_apply(now) {
            let job = self.engine.start_apply();
            self.sync_policy.apply_begins(job.is_some());
            self.outputs.extend(job.map(Output::Apply));
        }
        // This is set again for as long as it is needed.
        let is_wanted = std::mem::take(&mut self.wants_checkpoint);
        if !self.checkpointing
            && let Some(job) = self.engine.start_checkpoint(is_wanted)
        {
            self.checkpointing = true;
            self.outputs.push(Output::Checkpoint(job));
        }
    }

    fn tick_fold(&mut self) -> Result<(), Fatal> {
        if self.folding == Folding::Reading {
            return Ok(());
        }
        let Some(entries) = self.engine.uncached_to_fold(FOLDS_PER_TICK) else { return self.fold() };
        self.folding = Folding::Reading;
        self.read_entries(ReadJob::NO_SESSION, entries, Then::Fold);
        Ok(())
    }

    /// Frees a little of what deleted snapshots kept. A full disk is not an error: a checkpoint may free the space that
    /// this needs.
    fn fold(&mut self) -> Result<(), Fatal> {
        for _ in 0..FOLDS_PER_TICK {
            if self.pace.holds(Party::Folds) || self.engine.must_wait_to_fold() {
                self.folding = Folding::Unfinished;
                break;
            }
            self.folding = Folding::Done;
            match self.charging(Some(Party::Folds), |node| node.engine.fold()) {
                Ok(true) => self.folding = Folding::Unfinished,
                Ok(false) | Err(quoin_store::Error::NoSpace) => break,
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    fn checkpoint_by_age(&mut self, now: Moment) {
        // A checkpoint covers only what is applied. The rest needs another one, even if the disk is idle afterwards.
        let applied = self.engine.applied();
        let (then, applied_then) = self.checkpointed;
        if self.checkpointing || applied == applied_then || now.since(then) < self.checkpoint_interval {
            return;
        }
        if let Some(job) = self.engine.start_checkpoint(true) {
            self.checkpointed = (now, applied);
            self.checkpointing = true;
            self.outputs.push(Output::Checkpoint(job));
        }
    }

    fn persist(&mut self, id: ReplicaId, persist: &Persist) -> Result<Lsn, Fatal> {
        self.has_unwritten_state = true;
        Ok(self.engine.put_meta(id, persist.meta.encode(), persist.position)?)
    }

    fn send(&mut self, session: SessionId, message: Message) {
        if self.sessions.contains_key(&session) {
            self.outputs.push(Output::Send(session, message));
        }
    }

    fn close(&mut self, session: SessionId, reason: impl Into<String>) {
        if self.sessions.remove(&session).is_some() {
            self.forget_held_of(session);
            self.abandon_pulls_of(session);
            self.outputs.push(Output::Close(session, reason.into()));
        }
    }
}

/// Turns an engine's error into a refusal of the request, or into the end of the process.
fn refusal_or_fatal(error: quoin_store::Error) -> Result<Refusal, Fatal> {
    match error {
        // A snapshot above the limit will find its place when a deleted one is folded.
        quoin_store::Error::NoSpace | quoin_store::Error::TooManySnapshots { .. } => Ok(Refusal::NoSpace),
        quoin_store::Error::UnknownSnapshot { .. } => Ok(Refusal::LacksSnapshot),
        quoin_store::Error::UnknownReplica(_) => Ok(Refusal::UnknownReplica),
        quoin_store::Error::OutOfRange { .. }
        | quoin_store::Error::Misaligned { .. }
        | quoin_store::Error::SnapshotExists { .. } => Ok(Refusal::WrongState),
        quoin_store::Error::Corrupt { .. } => Ok(Refusal::Disk),
        error => Err(Fatal(error)),
    }
}
