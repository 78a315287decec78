//! What raft's task publishes for everyone else to read.

use crate::growth::Growth;
use crate::leader::Leader;
use crate::metrics::Metrics;
use crate::usage::Samples;
use crate::view::{View, cluster_id, pools};
use quoin_api::v1::{ClusterSpace, GetUsageRequest, History, PoolSample, Usage, UsageSample};
use quoin_cluster::State;
use quoin_types::{DirectoryId, Moment};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard};
use std::time::Duration;
use tokio::sync::watch;

/// What is wrong with a manager whose history is abandoned.
pub const ABANDONED: &str =
    "the cluster was recovered or rebuilt without this manager, so its data directory is out of date";
/// What to do about it.
pub const ABANDONED_HINT: &str =
    "start the present managers; `quoin manager add` then makes this one a member again";

/// Who leads, as far as this member knows.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Leadership {
    /// Raft's term.
    pub term: u64,
    /// The leader; `None` while there is none.
    pub leader: Option<u64>,
    /// Whether this member leads and has applied everything that earlier leaders committed.
    pub leading: bool,
    /// This member's id in raft; `None` while it is not a member.
    pub this: Option<u64>,
    /// Whether this member has a vote.
    pub votes: bool,
}

impl Leadership {
    /// Whether this member is the leader, even if it still has to catch up.
    pub fn is_own(&self) -> bool {
        self.leader.is_some() && self.leader == self.this
    }
}

/// How much of the log the state machine has applied.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Applied {
    /// The last entry applied.
    pub index: u64,
    /// The state's revision after it.
    pub revision: u64,
}

/// The progress of the other members, as the leader knows it.
#[derive(Clone, Default, Debug)]
pub struct Progress {
    /// The last entry that each member has.
    pub matched: BTreeMap<u64, u64>,
    /// When each member was last heard from.
    pub heard: BTreeMap<u64, Moment>,
    /// The members that have a vote.
    pub voters: BTreeSet<u64>,
    /// The members whose filesystem is full, so that their logs cannot grow.
    pub without_room: BTreeSet<u64>,
}

impl Progress {
    /// Whether a member was heard from in this time. The leader does not hear from itself.
    pub(crate) fn heard_within(&self, member: u64, time: Duration, now: Moment) -> bool {
        self.heard.get(&member).is_some_and(|at| now.since(*at) <= time)
    }
}

/// A manager that is not a member.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Newcomer {
    /// Its number.
    pub number: u64,
    /// Where it answers: `host:port`.
    pub address: String,
    /// The directory it has its data in; `None` if it does not answer.
    pub directory: Option<DirectoryId>,
    /// Why it is not a member, or how to make it one.
    pub detail: String,
}

/// Everything that is published.
pub struct Shared {
    state: RwLock<State>,
    progress: Mutex<Progress>,
    leader: Mutex<Leader>,
    samples: Mutex<Samples>,
    growth: Mutex<Growth>,
    /// What this manager waits for while it belongs to no cluster.
    waits_for: Mutex<Option<String>>,
    /// Managers that are not members, as the leader knows them.
    newcomers: Mutex<Vec<Newcomer>>,
    /// The newest history that was heard of, if it superseded the state's at that time.
    newer_history: Mutex<Option<History>>,
    /// Who leads.
    pub leadership: watch::Sender<Leadership>,
    /// How much of the log is applied.
    pub applied: watch::Sender<Applied>,
    /// What this member counts.
    pub metrics: Metrics,
}

impl Shared {
    /// For a member with these [settings](crate::member::MemberConfig).
    pub fn new(heartbeat_interval: Duration, replace_after: Duration, metrics: Metrics) -> Self {
        Self {
            state: RwLock::default(),
            progress: Mutex::default(),
            samples: Mutex::default(),
            growth: Mutex::default(),
            waits_for: Mutex::default(),
            newcomers: Mutex::default(),
            newer_history: Mutex::default(),
            leader: Mutex::new(Leader::new(heartbeat_interval, replace_after)),
            leadership: watch::Sender::default(),
            applied: watch::Sender::default(),
            metrics,
        }
    }

    /// The state machine, for reading. Hold it only briefly: raft's task waits for it.
    pub fn state(&self) -> RwLockReadGuard<'_, State> {
        self.state.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the state machine. Only for raft's task.
    pub(crate) fn change_state<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        change(&mut self.state.write().unwrap_or_else(PoisonError::into_inner))
    }

    /// What this manager waits for, if it belongs to no cluster.
    pub fn waits_for(&self) -> Option<String> {
        self.waits_for.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Publishes what this manager waits for, and logs it if it has changed.
    pub(crate) fn set_waits_for(&self, reason: Option<String>) {
        let mut known = self.waits_for.lock().unwrap_or_else(PoisonError::into_inner);
        if *known != reason {
            if let Some(reason) = &reason {
                tracing::info!(reason, "this manager is not a member of a cluster yet");
            }
            *known = reason;
        }
    }

    /// Whether a history is newer than all that are known (rule C7).
    pub fn is_news(&self, history: &History) -> bool {
        self.newest_history().is_some_and(|newest| history.supersedes(&newest))
    }

    /// Notes a history that somebody follows, whom the caller believes. Returns whether it was news.
    pub fn hear_of(&self, history: History) -> bool {
        let is_news = self.is_news(&history);
        if is_news {
            *self.newer_history.lock().unwrap_or_else(PoisonError::into_inner) = Some(history);
        }
        is_news
    }

    /// The newest history of this manager's cluster that it knows of.
    pub(crate) fn newest_history(&self) -> Option<History> {
        self.superseding_history().or_else(|| self.state().ranked_history())
    }

    /// Whether a recovery or rebuild has left this manager's state behind.
    pub fn is_abandoned(&self) -> bool {
        self.superseding_history().is_some()
    }

    fn superseding_history(&self) -> Option<History> {
        let newer = self.newer_history.lock().unwrap_or_else(PoisonError::into_inner).clone()?;
        newer.supersedes(&self.state().ranked_history()?).then_some(newer)
    }

    /// Managers that are not members, as the leader knows them.
    pub fn newcomers(&self) -> MutexGuard<'_, Vec<Newcomer>> {
        self.newcomers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The progress of the other members.
    pub fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The cluster's load and space over time, as far as this manager knows them.
    pub fn usage(&self, request: GetUsageRequest, now: Moment) -> Usage {
        let cluster_id = cluster_id(&self.state());
        let pools = if request.as_sampled { self.growth().samples(request.last_ms, now) } else { Vec::new() };
        Usage { cluster_id, pools, ..self.samples().answer(request, now) }
    }

    /// Takes over another manager's samples. Returns whether they are of this cluster.
    pub fn copy_usage(&self, usage: &Usage, now: Moment) -> bool {
        let is_ours = usage.cluster_id == cluster_id(&self.state());
        if is_ours {
            let mut samples = self.samples();
            usage.samples.iter().for_each(|sample| samples.add(*sample, now));
            usage.pools.iter().for_each(|sample| self.growth().add(sample, now));
        }
        is_ours
    }

    /// Takes a sample, if one is due. Only for the leader.
    pub(crate) fn sample_usage(&self, now: Moment) {
        let Some((load, length)) = self.leader(now).live.take_load() else { return };
        let (space, pools) = self.view(now, |view| {
            let nodes = view.nodes();
            (ClusterSpace::of(&nodes), pools::all(view.state, &nodes))
        });
        let length_ms = length.as_millis() as u64;
        self.samples().add(UsageSample { age_ms: 0, length_ms, load: Some(load), space: Some(space) }, now);
        for pool in pools {
            self.growth().add(&PoolSample { age_ms: 0, pool: pool.name, used_bytes: pool.used_bytes }, now);
        }
        let per_day = self.growth().per_day();
        self.leader(now).live.set_growth(per_day);
    }

    fn growth(&self) -> MutexGuard<'_, Growth> {
        self.growth.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn samples(&self) -> MutexGuard<'_, Samples> {
        self.samples.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Passes the state and the leader's knowledge to `read`.
    pub fn view<T>(&self, now: Moment, read: impl FnOnce(View<'_>) -> T) -> T {
        let leader = self.leader(now);
        read(leader.view(&self.state()))
    }

    /// What this member knows as the leader. Whoever also needs the state must lock it after this.
    pub(crate) fn leader(&self, now: Moment) -> MutexGuard<'_, Leader> {
        let mut leader = self.leader.lock().unwrap_or_else(PoisonError::into_inner);
        let leadership = *self.leadership.borrow();
        leader.enter(leadership.leading.then_some(leadership.term), now, || self.state().time());
        leader
    }
}
