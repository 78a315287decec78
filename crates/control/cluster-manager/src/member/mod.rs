//! One cluster manager without clock, socket, thread or random source. `quoin_manager_shell` runs it in a task of its own; a
//! simulator runs many of them in one thread.
//!
//! Every call says what time it is. Input is messages of other members ([`Member::on_message`]), their greetings
//! ([`Member::greet`]) and the results of this one's ([`Member::greeted`]), requests of storage nodes, gateways and
//! people ([`Member::request`]), and ticks ([`Member::tick`], every [`MemberConfig::tick`]). After one or more of them,
//! [`Member::advance`] does what follows, and hands over each message for another member as soon as it may be sent.
//! Then [`Member::take_answers`] returns the answers. Two members that get the same input, at the same times and with
//! the same seed, do the same.
//!
//! A member's log is in a directory of `quoin_disk`: a real one, or one in memory that can lose its power.
//!
//! Rules of use: use a new [`MemberConfig::seed`] for every start, because request ids are drawn from it and must never
//! repeat. Open a directory in only one member at a time. After an error of [`Member::advance`] the member must not be
//! used again; its directory has everything it promised, and may be opened again.

mod access;
mod admission;
mod handlers;
mod jobs;
mod manager_list;
mod membership;
mod mounts;
mod outbound;
mod request;
mod room;
mod step;

pub use crate::peers::Greeted;
pub use crate::raft::{MemberError, StoreError};
pub use crate::refused::Refused;
pub use access::{Audience, Caller};
pub use manager_list::address_of;
pub use outbound::{OutboundMessage, Outbox};
pub use request::{AdmitManager, Answer, Call, ConfirmMembers, Effect, Method, Reply, Request, Ticket};

use crate::identity::Identity;
use crate::lists;
use crate::metrics::Metrics;
use crate::peers::Peers;
use crate::raft::{Consensus, Log, Token};
use crate::shared::Shared;
use crate::view::View;
use crate::watch::{GatewayWatch, NodeWatch};
use jobs::{Job, Stage, Waiter};
use quoin_api::v1;
use quoin_cluster::{Host, Naming, State};
use quoin_disk::Dir;
use quoin_types::random::Random;
use quoin_types::{DiskId, GatewayId, InstanceId, Moment, NodeId};
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

/// The settings of a member.
#[derive(Clone, Debug)]
pub struct MemberConfig {
    /// Its number, from 1.
    pub id: u64,
    /// The numbers and addresses (`host:port`) of the managers, including this one. They found a cluster if none belongs
    /// to one yet, and are where this one first looks for the others.
    pub members: BTreeMap<u64, String>,
    /// Whether it never founds a cluster, and only looks for its own among `members`.
    pub join_only: bool,
    /// Where it runs.
    pub host: Host,
    /// The seed of its election timeouts and ids. It must differ at every start.
    pub seed: u64,
    /// How often [`Member::tick`] is called. A leader that is silent for 10 to 20 ticks is replaced; it sends heartbeats
    /// every 2.
    pub tick: Duration,
    /// How often storage nodes and gateways report; three missed reports make them unreachable.
    pub heartbeat_interval: Duration,
    /// How long a storage node must be absent before its copies are rebuilt elsewhere.
    pub replace_after: Duration,
    /// For how long a volume that is deleted under this leader stays in the bin.
    pub keep_in_bin: Duration,
    /// How volumes are named for iSCSI, if this manager founds the cluster.
    pub naming: Naming,
    /// The name that it gives the cluster, if that has none yet.
    pub cluster_name: Option<String>,
    /// The wall clock, in milliseconds since 1970. It is shown to people, and policies follow it.
    pub wall_clock: fn() -> u64,
    /// Its files with secrets that other users can read. It must not block.
    pub exposed_files: fn() -> Vec<String>,
    /// The program's version. Other managers refuse one that is too old.
    pub version: String,
    /// The CAs whose keys its shell has. If there are any, a cluster that it founds is secure.
    pub authorities: Vec<v1::Authority>,
}

/// One cluster manager.
pub struct Member {
    config: MemberConfig,
    identity: Identity,
    peers: Peers,
    /// The version that was last named at each address. Every new process is greeted before its messages count.
    versions: BTreeMap<String, String>,
    /// Likewise the hosts, with this member's own.
    hosts: BTreeMap<String, Host>,
    /// By how many milliseconds the wall clocks of other members were ahead, if they were heard since the last duties.
    clocks: BTreeMap<u64, i64>,
    /// Likewise, their files with secrets that other users can read.
    exposed_files: BTreeMap<u64, Vec<String>>,
    consensus: Consensus,
    shared: Arc<Shared>,
    random: Random,
    jobs: BTreeMap<Ticket, (Job, Stage)>,
    /// Who waits for each question to raft.
    waiters: BTreeMap<Token, Waiter>,
    last_token: u64,
    answers: Vec<(Ticket, Answer)>,
    /// Whether something may have happened that a job waits for.
    must_recheck: bool,
    /// The revision that the jobs last saw.
    checked_revision: u64,
    /// When the leader next checks for work, and how many of its commands are in progress.
    duties_at: Moment,
    duties_in_flight: usize,
    /// The time of the last call, and when to check next for members that do not answer.
    now: Moment,
    next_check_at: Moment,
    /// The term and the members for which this leader has made sure that a majority knows them.
    confirmed: Option<(u64, Vec<u64>)>,
    /// The last term in which it has announced that it leads.
    announced_term: u64,
    /// Whether it has founded a cluster that has no leader yet.
    has_founded: bool,
    /// Whether the configured naming was compared with the cluster's.
    has_compared_naming: bool,
    /// An error that ends this member, because something could not be made durable.
    failure: Option<MemberError>,
}

/// Shows what it keeps in memory besides the state and the log.
impl fmt::Debug for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Member")
            .field("jobs", &self.jobs.keys())
            .field("waiters", &self.waiters.keys())
            .field("versions", &self.versions)
            .field("hosts", &self.hosts)
            .field("leader", &*self.shared.leader(self.now))
            .finish_non_exhaustive()
    }
}

impl Member {
    /// Opens the member whose log is in `directory`. With an empty directory it waits to become a member: of a
    /// cluster that the configured managers found together, or of one that exists.
    ///
    /// # Errors
    /// The directory is open elsewhere, the disk fails, or this version does not understand the log.
    pub fn open(config: MemberConfig, directory: &dyn Dir, now: Moment) -> Result<Self, MemberError> {
        let (metrics, _) = Metrics::new();
        let shared = Arc::new(Shared::new(config.heartbeat_interval, config.replace_after, metrics));
        Self::open_with(config, directory, shared, now)
    }

    /// Like [`Member::open`], but publishes in `shared` what others read.
    pub fn open_with(
        config: MemberConfig,
        directory: &dyn Dir,
        shared: Arc<Shared>,
        now: Moment,
    ) -> Result<Self, MemberError> {
        let mut random = Random::new(config.seed);
        let (log, known) = Log::open(directory)?;
        let identity = membership::identify(known, &log, config.id, &mut random)?;
        log.write_identity(&identity)?;
        let consensus = Consensus::open(identity.member, random.next(), log, shared.clone())?;
        let process = InstanceId(random.bytes_16());
        let peers = Peers::new(process, config.id, config.members.clone(), config.tick, now)
            .with_join_only(config.join_only)
            .with_authorities(config.authorities.clone());
        let hosts = BTreeMap::from([(peers.own_address().to_owned(), config.host.clone())]);
        Ok(Self {
            config,
            identity,
            peers,
            versions: BTreeMap::new(),
            hosts,
            clocks: BTreeMap::new(),
            exposed_files: BTreeMap::new(),
            consensus,
            shared,
            random,
            jobs: BTreeMap::new(),
            waiters: BTreeMap::new(),
            last_token: 0,
            answers: Vec::new(),
            must_recheck: false,
            checked_revision: 0,
            duties_at: now,
            duties_in_flight: 0,
            now,
            next_check_at: now,
            confirmed: None,
            announced_term: 0,
            has_founded: false,
            has_compared_naming: false,
            failure: None,
        })
    }

    /// The last message to a member did not arrive.
    pub fn unreachable(&mut self, member: u64) {
        self.consensus.unreachable(member);
        self.recheck(member);
    }

    /// Says whether a snapshot ([`OutboundMessage::Snapshot`]) has arrived at a member. Must be called for every
    /// snapshot: until then, the member gets nothing else.
    pub fn snapshot_sent(&mut self, member: u64, arrived: bool) {
        self.consensus.snapshot_sent(member, arrived);
    }

    /// This manager has been given a CA, or has dropped one.
    pub fn set_authorities(&mut self, authorities: Vec<v1::Authority>, now: Moment) {
        if self.config.authorities != authorities {
            self.config.authorities.clone_from(&authorities);
            self.peers.set_authorities(authorities, &self.shared.state(), now);
        }
    }

    /// A tick has passed.
    pub fn tick(&mut self, now: Moment) {
        self.consensus.tick(now);
        self.must_recheck = true;
        self.check_silent_members(now);
    }

    /// How many of the next ticks change nothing if no other input comes first. The caller may deliver these together
    /// when they have passed, but before any other input.
    pub fn quiet_ticks(&self) -> usize {
        if !self.jobs.is_empty() || !self.waiters.is_empty() {
            return 0;
        }
        let until_greeting = self.peers.next_due().map(|due| due.since(self.now).as_nanos());
        let ticks = until_greeting.map(|wait| wait / self.config.tick.as_nanos().max(1));
        let quiet = self.consensus.quiet_ticks();
        ticks.map_or(quiet, |ticks| quiet.min(usize::try_from(ticks).unwrap_or(usize::MAX)))
    }

    /// Takes a request. [`Member::take_answers`] returns its answer once; until then, its ticket must not be reused.
    pub fn request(&mut self, ticket: Ticket, call: Call, now: Moment) {
        if !self.leads() {
            return self.request_without_leading(ticket, &call.request, now);
        }
        let denied = call.caller.may_ask(&call.request, &self.shared.state()).err();
        if denied.is_some()
            && let (Request::GatewayHeartbeat(_), Some(caller)) = (&call.request, call.caller.principal())
        {
            self.shared.leader(now).live.heartbeat_denied(caller, &self.shared.state());
        }
        if let Some(refused) = denied.or_else(|| self.room_refusal(&call, now)) {
            return self.answer(ticket, Answer::Refused(refused));
        }
        if call.request.effect() == Effect::ChangesManagers {
            // An operator's request comes before the leader's own work.
            self.abandon(admission::OWN_TICKET);
        }
        self.begin(ticket, call, now);
    }

    /// A member that does not lead only says who the managers are and what it has stored, because the caller may want
    /// to know why there is no leader. A storage node that belongs to a cluster proves that there is one, so this member
    /// must not found another.
    fn request_without_leading(&mut self, ticket: Ticket, request: &Request, now: Moment) {
        match request {
            Request::ListManagers(_) if self.leader().is_none() => {
                let reply = self.manager_list(now).reply(&self.shared.state());
                return self.answer(ticket, Answer::Reply(Reply::ListManagers(reply)));
            }
            Request::GetLastKnown(_) if self.leader().is_none() && self.identity.member.is_some() => {
                let reply = self.view(now, |view| lists::last_known(&view));
                return self.answer(ticket, Answer::Reply(Reply::GetLastKnown(reply)));
            }
            Request::RegisterNode(node) if node.cluster_id.is_empty() => {}
            Request::Join(newcomer) if newcomer.has_data => self.peers.cluster_heard(now),
            _ if request.audience() == Audience::Nodes => self.peers.cluster_heard(now),
            _ => {}
        }
        self.answer_try_again(ticket);
    }

    /// Does everything that follows from the input. `send` gets the messages for other members, each as soon as it may
    /// go: those of a leader before its own disk has the entries, those that promise something after.
    ///
    /// # Errors
    /// The disk failed, or the log makes no sense. The member must not be used again.
    pub fn advance(&mut self, now: Moment, send: Outbox<'_>) -> Result<(), MemberError> {
        self.now = now;
        loop {
            if let Some(failure) = self.failure.take() {
                return Err(failure);
            }
            self.exchange(now, send)?;
            for (token, answer) in self.consensus.take_answers() {
                self.on_raft_answer(token, answer, now);
            }
            if self.leads() {
                self.recheck_jobs(now);
            } else {
                self.answer_all_try_again();
            }
            self.do_duties(now);
            self.update_membership(now)?;
            if !self.consensus.has_work() {
                self.greet_due(now, send);
                return Ok(());
            }
        }
    }

    /// Returns the answers since the last call.
    pub fn take_answers(&mut self) -> Vec<(Ticket, Answer)> {
        std::mem::take(&mut self.answers)
    }

    /// Begins to stop: hands over leadership, if this member has it. Requests are still answered as far as possible.
    pub fn stop(&mut self) {
        self.consensus.stop();
    }

    /// Whether a stopping member has nothing left to hand over.
    pub fn has_stopped(&self) -> bool {
        self.consensus.has_stopped()
    }

    /// Its member id in raft; `None` while its directory belongs to no cluster.
    pub fn member_id(&self) -> Option<u64> {
        self.identity.member
    }

    /// The member id of the leader, as far as this member knows.
    pub fn leader(&self) -> Option<u64> {
        self.shared.leadership.borrow().leader
    }

    /// Whether this member leads and has raised the state, and so answers requests.
    pub fn leads(&self) -> bool {
        self.consensus.is_leading() && self.shared.state().is_raised()
    }

    /// Raft's term.
    pub fn term(&self) -> u64 {
        self.shared.leadership.borrow().term
    }

    /// The last log entry that is applied.
    pub fn applied_index(&self) -> u64 {
        self.shared.applied.borrow().index
    }

    /// The state as this member has applied it. A follower's may be behind. Do not hold it during another call.
    pub fn state(&self) -> impl Deref<Target = State> + '_ {
        self.shared.state()
    }

    /// What a storage node watches: the replicas that belong on this disk. Look again when [`State::node_revision`]
    /// rises.
    pub fn node_view(&self, node: NodeId, disk: DiskId) -> v1::ReplicaAssignments {
        NodeWatch::new(node, disk, false).next(&self.shared.state()).unwrap_or_default()
    }

    /// What a gateway watches: the volumes attached to it. Look again when [`State::gateway_revision`] rises.
    pub fn gateway_view(&self, gateway: &GatewayId) -> v1::GatewayView {
        GatewayWatch::new(gateway.clone(), false).next(&self.shared.state()).unwrap_or_default()
    }

    /// The cluster's load and space over time, as far as this member knows them.
    pub fn usage(&self, request: v1::GetUsageRequest, now: Moment) -> v1::Usage {
        self.shared.usage(request, now)
    }

    /// Passes the state and what was heard recently to `look`.
    pub fn view<T>(&self, now: Moment, look: impl FnOnce(View<'_>) -> T) -> T {
        self.shared.view(now, look)
    }
}
