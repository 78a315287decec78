//! Has a volume's filesystem frozen for its snapshots, by the clients that offer that ([`quoin_nbd::freeze`]).
//!
//! All of them are asked, because only they know which one sees the mount. A snapshot waits for their answers for a
//! while, and is then placed whatever they are. It only counts as frozen once a client has confirmed that its freeze
//! lasted until the order to thaw. Without offers, nothing waits.

use super::{Core, Output};
use quoin_api::v1::Freeze;
use quoin_nbd::freeze::{Answer, FROZEN_MAX, Order};
use quoin_types::{Moment, SnapshotId, VolumeId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How long a snapshot waits for the freeze. Most of that is writing back, while programs still run.
const FREEZING_MAX: Duration = Duration::from_secs(10);
/// How long its report waits for the confirmation.
const THAWING_MAX: Duration = Duration::from_secs(5);
/// Both are divided by this for a clone, because the managers have less than five seconds for its whole request.
const HURRY: u32 = 5;

/// A client that offers to freeze. The shell chooses the number.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Freezer(pub u64);

/// What the managers' view of a volume says about freezing.
#[derive(Clone, Default, Debug)]
pub struct FreezeView {
    /// Whether its owner has turned it off.
    pub is_off: bool,
    /// Whether a request to clone the volume waits for a snapshot.
    pub is_hurried: bool,
    /// The members of groups that are not to be placed yet.
    pub waiting: Vec<SnapshotId>,
}

/// What the managers are told about freezing.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct FreezeReport {
    /// Whether a client would be asked.
    pub is_offered: bool,
    /// The snapshots that need not wait any more.
    pub prepared: BTreeSet<SnapshotId>,
    /// For the placed snapshots for which it was tried.
    pub outcomes: BTreeMap<SnapshotId, Freeze>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Client {
    Idle,
    Asked,
    Frozen,
    Thawing,
    /// It still owes its last answer, which no longer counts.
    Late,
}

/// How far the present freeze has come, and since when.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
enum Stage {
    #[default]
    Idle,
    Freezing(Moment),
    Frozen(Moment),
    Thawing(Moment),
}

#[derive(Default, Debug)]
pub(super) struct Freezes {
    pub(super) view: FreezeView,
    clients: BTreeMap<Freezer, Client>,
    stage: Stage,
    /// What to say of a snapshot for which the last freeze does not count. Of several answers, the best is kept.
    fallback: Option<Freeze>,
    prepared: BTreeSet<SnapshotId>,
    /// The snapshots that were placed during the present freeze.
    unconfirmed: Vec<SnapshotId>,
    pub(super) outcomes: BTreeMap<SnapshotId, Freeze>,
    orders: Vec<(Freezer, Order)>,
}

impl Freezes {
    fn is_offered(&self) -> bool {
        !self.clients.is_empty() && !self.view.is_off
    }

    fn any(&self, state: Client) -> bool {
        self.clients.values().any(|client| *client == state)
    }

    fn awaits_answers(&self) -> bool {
        self.clients.values().any(|client| *client != Client::Idle)
    }

    fn fall_back_on(&mut self, outcome: Freeze) {
        self.fallback = self.fallback.max(Some(outcome));
    }

    /// Moves all clients from one state to another.
    fn change(&mut self, from: Client, to: Client, order: Option<Order>) {
        for (freezer, client) in self.clients.iter_mut().filter(|(_, client)| **client == from) {
            *client = to;
            self.orders.extend(order.map(|order| (*freezer, order)));
        }
    }

    fn conclude(&mut self, outcome: Freeze) {
        self.outcomes.extend(self.unconfirmed.drain(..).map(|id| (id, outcome)));
    }

    fn on_answer(&mut self, freezer: Freezer, answer: Answer) {
        let Some(client) = self.clients.get_mut(&freezer) else { return };
        if answer == Answer::Frozen {
            if *client == Client::Asked {
                *client = Client::Frozen;
            }
            return;
        }
        match (std::mem::replace(client, Client::Idle), answer) {
            (Client::Idle | Client::Late, _) | (Client::Asked, Answer::NotMounted) => {}
            (Client::Thawing, Answer::Thawed) => self.conclude(Freeze::Frozen),
            (Client::Asked, Answer::External) => self.fall_back_on(Freeze::External),
            (_, Answer::TimedOut) => self.fall_back_on(Freeze::TimedOut),
            _ => self.fall_back_on(Freeze::Failed),
        }
    }

    /// Whether one of these snapshots has yet to wait for a freeze.
    pub(super) fn holds<'a>(&self, ids: impl IntoIterator<Item = &'a SnapshotId>) -> bool {
        self.is_offered() && ids.into_iter().any(|id| !self.prepared.contains(id))
    }

    /// Asks the clients, unless a freeze is under way.
    pub(super) fn begin(&mut self, now: Moment) {
        if self.stage == Stage::Idle {
            self.stage = Stage::Freezing(now);
            self.fallback = self.any(Client::Late).then_some(Freeze::TimedOut);
            self.change(Client::Idle, Client::Asked, Some(Order::Freeze));
        }
    }

    /// Follows the answers and the time. `due` are the snapshots that have yet to be placed.
    pub(super) fn advance(&mut self, due: &BTreeSet<SnapshotId>, now: Moment) {
        if self.stage == Stage::Idle && self.prepared.is_empty() && self.fallback.is_none() {
            return;
        }
        let wanted: BTreeSet<SnapshotId> = due.iter().chain(&self.view.waiting).copied().collect();
        let is_over = |since: Moment, limit: Duration| wanted.is_empty() || now.since(since) >= limit;
        let hurry = if self.view.is_hurried { HURRY } else { 1 };
        self.prepared.retain(|id| wanted.contains(id));
        if let Stage::Freezing(since) = self.stage
            && (self.any(Client::Frozen) || !self.any(Client::Asked) || is_over(since, FREEZING_MAX / hurry))
        {
            if self.any(Client::Asked) {
                self.fall_back_on(Freeze::TimedOut);
            }
            self.change(Client::Asked, Client::Late, Some(Order::Thaw));
            self.prepared.clone_from(&wanted);
            self.stage = Stage::Frozen(now);
        }
        if let Stage::Frozen(since) = self.stage {
            if self.any(Client::Frozen) && !is_over(since, FROZEN_MAX) {
                self.prepared.clone_from(&wanted);
                return;
            }
            if self.any(Client::Frozen) && !wanted.is_empty() {
                self.fall_back_on(Freeze::TimedOut);
            }
            self.change(Client::Frozen, Client::Thawing, Some(Order::Thaw));
            self.stage = Stage::Thawing(now);
        }
        if let Stage::Thawing(since) = self.stage
            && (!self.awaits_answers() || now.since(since) >= THAWING_MAX / hurry)
        {
            self.change(Client::Thawing, Client::Late, None);
            self.conclude(self.fallback.unwrap_or(Freeze::TimedOut));
            self.stage = Stage::Idle;
        }
        if self.stage == Stage::Idle && wanted.is_empty() {
            self.fallback = None;
        }
    }

    /// A snapshot was placed.
    pub(super) fn placed(&mut self, id: SnapshotId) {
        match self.stage {
            Stage::Frozen(_) => self.unconfirmed.push(id),
            // The leader has not waited with its group.
            Stage::Freezing(_) => {
                self.outcomes.insert(id, Freeze::TimedOut);
            }
            Stage::Idle | Stage::Thawing(_) => {
                self.outcomes.extend(self.fallback.map(|outcome| (id, outcome)));
            }
        }
    }

    /// Whether all is known about a placed snapshot, so that it can be reported.
    pub(super) fn is_settled(&self, id: SnapshotId) -> bool {
        !self.unconfirmed.contains(&id)
    }

    pub(super) fn report(&self) -> FreezeReport {
        FreezeReport {
            is_offered: self.is_offered(),
            prepared: self.prepared.clone(),
            outcomes: self.outcomes.clone(),
        }
    }

    pub(super) fn outputs(&mut self) -> impl Iterator<Item = Output> {
        self.orders.drain(..).map(|(freezer, order)| Output::Freezer(freezer, Some(order)))
    }

    /// Takes the clients that stay for a shared volume's next turn. The others are dismissed, which makes them thaw.
    pub(super) fn take_idle(&mut self) -> BTreeSet<Freezer> {
        self.clients.extract_if(.., |_, client| *client == Client::Idle).map(|(freezer, _)| freezer).collect()
    }

    pub(super) fn add_idle(&mut self, freezers: BTreeSet<Freezer>) {
        self.clients.extend(freezers.into_iter().map(|freezer| (freezer, Client::Idle)));
    }

    /// The outputs for the end of the attachment.
    pub(super) fn dismissals(&self) -> impl Iterator<Item = Output> {
        self.clients.keys().map(|freezer| Output::Freezer(*freezer, None))
    }
}

impl Core {
    /// A client offers to freeze a volume's filesystem, for as long as its connections last.
    pub fn add_freezer(&mut self, id: VolumeId, freezer: Freezer, now: Moment) {
        if let Some(shared) = self.shared.get_mut(&id).filter(|shared| shared.has_yielded()) {
            shared.freezers.insert(freezer);
            return;
        }
        self.with_freezes(id, now, |freezes| {
            freezes.clients.insert(freezer, Client::Idle);
        });
    }

    /// Takes its answer to an [`Output::Freezer`].
    pub fn on_freezer(&mut self, id: VolumeId, freezer: Freezer, answer: Answer, now: Moment) {
        self.with_freezes(id, now, |freezes| freezes.on_answer(freezer, answer));
    }

    /// Its connection has ended.
    pub fn remove_freezer(&mut self, id: VolumeId, freezer: Freezer, now: Moment) {
        if let Some(shared) = self.shared.get_mut(&id) {
            shared.freezers.remove(&freezer);
        }
        self.with_freezes(id, now, |freezes| {
            freezes.on_answer(freezer, Answer::Failed);
            freezes.clients.remove(&freezer);
        });
    }

    /// Whether a client is in the middle of a freeze, which it cannot end without this gateway.
    pub fn is_freezing(&self) -> bool {
        self.volumes.values().any(|volume| volume.snapshots.freezes.awaits_answers())
    }

    fn with_freezes(&mut self, id: VolumeId, now: Moment, event: impl FnOnce(&mut Freezes)) {
        if let Some(volume) = self.volumes.get_mut(&id) {
            event(&mut volume.snapshots.freezes);
            self.collect(id, now);
        }
    }
}
