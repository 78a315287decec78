//! Decides whose turn it is on shared volumes (rules T2, T3).
//!
//! Gateways keep asking until they get their turn, so a new leader needs none of this memory. Nor does safety depend on
//! it: every turn has a new epoch, which shuts out the one before.

use super::is_hopeless;
use crate::live::{Live, Presence};
use quoin_cluster::commands::NameSuccessor;
use quoin_cluster::{Attachment, ClusterTime, Command, State, Volume};
use quoin_types::{Epoch, GatewayId, VolumeId, mark};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// A gateway that has not asked for this long loses its place.
const PLACE_KEPT: Duration = Duration::from_secs(2);
/// How long a holder has to yield.
const TIME_TO_YIELD: Duration = Duration::from_secs(5);
/// The same if its reports lack the volume. It has let go or restarted, and only its `Detach` may still come.
const TIME_TO_DETACH: Duration = Duration::from_secs(1);
/// For how long a gateway comes after all others, by how often it has not yielded. The first time is free, because a
/// running guest may be behind it, while the others only have idle connections.
const PENALTIES: [Duration; 3] = [Duration::ZERO, Duration::from_secs(10), Duration::from_secs(30)];
/// The longest that a gateway waits for a snapshot or a fence. The holder may be stuck, and the next turn does them, too.
const WORK_AWAITED: Duration = Duration::from_secs(5);
/// The shortest turn while copies are changed or filled. Each step needs a report from the present epoch.
const TIME_TO_REPORT: Duration = Duration::from_millis(500);
/// How long a turn lasts before a local copy follows it.
const SETTLED_AFTER: Duration = Duration::from_secs(30);
/// More turns than this mean that several machines work at once.
pub(crate) const TURNS_PER_MINUTE_MAX: usize = 60;
const MINUTE: Duration = Duration::from_secs(60);
/// The most successors that lose their places in one run.
const AT_ONCE: usize = 128;

/// The volumes on which somebody waits for a turn, or got one in the last minute.
#[derive(Debug, Default)]
pub(crate) struct Turns(BTreeMap<VolumeId, Queue>);

/// What becomes of a gateway that asks for a turn.
pub(crate) enum Verdict {
    /// It gets the volume now.
    Attach,
    /// It becomes the successor.
    Name,
    /// It has to ask again, for this reason.
    Wait(String),
}

#[derive(Debug, Default)]
struct Queue {
    /// In the order in which they came.
    askers: Vec<Asker>,
    /// The attachment that was told to yield, and when.
    told_to_yield: Option<(Epoch, ClusterTime)>,
    /// The gateways that lost a turn in the last minute because they did not yield.
    penalties: BTreeMap<GatewayId, Penalty>,
    /// When the turns of the last minute began.
    began: VecDeque<ClusterTime>,
}

#[derive(Debug)]
struct Asker {
    gateway: GatewayId,
    first_at: ClusterTime,
    last_at: ClusterTime,
}

#[derive(Debug)]
struct Penalty {
    since: ClusterTime,
    /// An index into [`PENALTIES`].
    level: usize,
}

impl Turns {
    /// Takes the place from successors that no longer ask.
    pub(crate) fn examine(&mut self, state: &State, live: &Live) -> Vec<Command> {
        self.0.retain(|id, queue| {
            let Some(volume) = state.volumes().get(id) else { return false };
            queue.tidy(volume, live.now());
            !queue.askers.is_empty() || !queue.began.is_empty()
        });
        if live.led_for() < PLACE_KEPT {
            return Vec::new();
        }
        let has_given_up = |volume: &&Volume| {
            volume
                .next_in_turn()
                .is_some_and(|next| self.0.get(&volume.id).and_then(|queue| queue.asker(next)).is_none())
        };
        let clear = |volume: &Volume| {
            mark!("turns.successor_gave_up");
            Command::from(NameSuccessor { volume: volume.id, gateway: None, expected_epoch: volume.epoch })
        };
        state.tended_volumes().filter(has_given_up).take(AT_ONCE).map(clear).collect()
    }

    /// A gateway that may open a shared volume asks for a turn.
    pub(crate) fn ask(
        &mut self,
        state: &State,
        live: &Live,
        volume: &Volume,
        gateway: &GatewayId,
    ) -> Verdict {
        let queue = self.0.entry(volume.id).or_default();
        queue.tidy(volume, live.now());
        queue.join(gateway, live.now());
        let verdict = queue.decide(state, live, volume, gateway);
        if matches!(verdict, Verdict::Attach) {
            queue.askers.retain(|asker| asker.gateway != *gateway);
            queue.began.push_back(live.now());
        }
        verdict
    }

    /// Whether a volume's gateway has had it long enough for a local copy to follow.
    pub(crate) fn is_settled(&self, live: &Live, volume: &Volume) -> bool {
        let age = self.0.get(&volume.id).map_or(live.led_for(), |queue| queue.age_of_turn(live));
        !volume.settings.shared || age >= SETTLED_AFTER
    }

    /// The volumes with too many turns in the last minute.
    pub(crate) fn contended(&self) -> impl Iterator<Item = VolumeId> {
        self.0.iter().filter(|(_, queue)| queue.began.len() > TURNS_PER_MINUTE_MAX).map(|(id, _)| *id)
    }
}

impl Queue {
    fn tidy(&mut self, volume: &Volume, now: ClusterTime) {
        self.askers
            .retain(|asker| now.since(asker.last_at) < PLACE_KEPT && volume.access.admits(&asker.gateway));
        self.penalties.retain(|_, penalty| now.since(penalty.since) < MINUTE);
        self.began.retain(|at| now.since(*at) < MINUTE);
    }

    fn asker(&self, gateway: &GatewayId) -> Option<&Asker> {
        self.askers.iter().find(|asker| asker.gateway == *gateway)
    }

    fn join(&mut self, gateway: &GatewayId, now: ClusterTime) {
        match self.askers.iter_mut().find(|asker| asker.gateway == *gateway) {
            Some(known) => known.last_at = now,
            None => self.askers.push(Asker { gateway: gateway.clone(), first_at: now, last_at: now }),
        }
    }

    fn age_of_turn(&self, live: &Live) -> Duration {
        self.began.back().map_or(live.led_for(), |at| live.now().since(*at))
    }

    fn decide(&mut self, state: &State, live: &Live, volume: &Volume, gateway: &GatewayId) -> Verdict {
        match volume.successor.as_ref().or(self.first(live, volume)) {
            Some(next) if next == gateway => {}
            Some(next) => return Verdict::Wait(format!("gateway {next} is next")),
            None => return Verdict::Wait("this gateway did not yield its last turn in time".to_owned()),
        }
        let holder = volume.serving().filter(|at| at.gateway != *gateway && !is_gone(live, volume, at));
        let Some(holder) = holder else { return Verdict::Attach };
        if volume.successor.is_some() {
            return self.wait_or_force(state, live, volume, holder);
        }
        let has_patience =
            self.asker(gateway).is_some_and(|own| live.now().since(own.first_at) < WORK_AWAITED);
        let has_steps = volume.is_changing() || volume.has_outdated() || volume.is_filling();
        if (volume.is_awaited() && has_patience) || (has_steps && self.age_of_turn(live) < TIME_TO_REPORT) {
            return Verdict::Wait(format!(
                "gateway {} is busy with a snapshot, a fence or a copy",
                holder.gateway
            ));
        }
        self.told_to_yield = None;
        Verdict::Name
    }

    /// Who is to be served next. T3: one with a penalty waits as long as anybody else wants the volume.
    fn first(&self, live: &Live, volume: &Volume) -> Option<&GatewayId> {
        let all = || self.askers.iter().map(|asker| &asker.gateway);
        let is_over = |penalty: &Penalty| live.now().since(penalty.since) >= PENALTIES[penalty.level];
        all()
            .find(|gateway| self.penalties.get(*gateway).is_none_or(is_over))
            .or_else(|| all().find(|gateway| live.in_use(volume, Some(*gateway)).is_none()))
    }

    /// Rule T3, for a holder that has been told to yield.
    fn wait_or_force(&mut self, state: &State, live: &Live, volume: &Volume, holder: &Attachment) -> Verdict {
        // Without a majority nobody can flush, and the successor would do no better.
        self.told_to_yield.take_if(|(epoch, _)| *epoch != holder.epoch || is_hopeless(state, volume));
        let (_, told_at) = *self.told_to_yield.get_or_insert((holder.epoch, live.now()));
        let holds_on = live.current_report(volume).is_some();
        let may_hold = holds_on
            || live.is_attaching(volume, &holder.gateway)
            || live.gateway_presence(&holder.gateway) == Presence::Unknown;
        let limit = if may_hold { TIME_TO_YIELD } else { TIME_TO_DETACH };
        if live.now().since(told_at) < limit {
            return Verdict::Wait(format!("gateway {} has not yielded yet", holder.gateway));
        }
        if holds_on {
            mark!("turns.not_yielded_in_time");
            let last = self.penalties.get(&holder.gateway);
            let level = last.map_or(0, |last| (last.level + 1).min(PENALTIES.len() - 1));
            self.penalties.insert(holder.gateway.clone(), Penalty { since: live.now(), level });
        }
        Verdict::Attach
    }
}

/// Whether a holder has stopped or is silent. One that has just attached may not have reported yet.
fn is_gone(live: &Live, volume: &Volume, holder: &Attachment) -> bool {
    live.gateway_presence(&holder.gateway) == Presence::Unreachable
        && (live.has_ended(&holder.gateway, holder.instance) || !live.is_attaching(volume, &holder.gateway))
}
