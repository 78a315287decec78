//! How safe each volume is, and what that means for the cluster, in one sentence.

use crate::machines::Machines;
use crate::problems::{Blame, Triage, lacks_key};
use crate::view::View;
use crate::view::needs::{Kind, Member};
use crate::view::standing::Standing;
use quoin_api::v1::{self, Condition, LossEffect};
use quoin_cluster::majority::Tally;
use quoin_cluster::{Process, Volume, VolumeStage};
use quoin_diagnosis::words::capitalised;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// The most copies that are examined for a verdict. The worst volumes come first.
const EXAMINED_MAX: u64 = 20_000;
/// The most volumes that [`v1::Repairs`] names.
const REPAIRED_MAX: usize = 50;

/// How safe a volume is.
pub(crate) struct Safety {
    pub(crate) condition: Condition,
    pub(crate) good_copies: u32,
    /// It would stop if the machine of one of these failed.
    needed: BTreeSet<Process>,
    /// The processes that account for its condition.
    blamed: Vec<Process>,
    has_lost_blocks: bool,
}

/// The condition of a volume whose copies are all well.
fn at_best(view: &View<'_>, volume: &Volume) -> Condition {
    let has_spare = volume.settings.replicas >= 3 || view.can_continue_alone(volume);
    if has_spare && view.ancestors(volume).all(|(_, from)| from.settings.replicas > 1) {
        Condition::Safe
    } else {
        Condition::Unprotected
    }
}

/// The condition of a volume whose key no gateway has. It only works for as long as its attachment lasts.
fn without_key(view: &View<'_>, volume: &Volume) -> Option<Condition> {
    let condition = if volume.serving().is_some() { Condition::AtRisk } else { Condition::Stalled };
    lacks_key(view, volume).then_some(condition)
}

/// What missing keys mean for the cluster.
fn key_trouble(view: &View<'_>) -> Option<(Condition, String)> {
    if !view.live.misses_keys() {
        return None;
    }
    let living = view.state.volumes().values().filter(|volume| view.state.is_wanted(volume));
    let conditions: Vec<Condition> = living.filter_map(|volume| without_key(view, volume)).collect();
    let worst = conditions.iter().copied().min()?;
    Some((worst, format!("No gateway has the key to open {}.", volumes(conditions.len() as u64))))
}

/// What it means for the cluster that gateways were stopped under their clients.
fn stranded_clients(view: &View<'_>) -> Option<(Condition, String)> {
    let waiting: BTreeSet<_> = view.stranded().into_iter().flat_map(|(_, volumes)| volumes).collect();
    let text = format!(
        "The clients of {} have lost their gateway, because it was stopped.",
        volumes(waiting.len() as u64)
    );
    (!waiting.is_empty()).then_some((Condition::Stalled, text))
}

impl Safety {
    pub(crate) fn of(view: &View<'_>, triage: &Triage<'_>, volume: &Volume) -> Self {
        let of_copies = if triage.may_endanger(volume) {
            Self::examine(view, triage, volume)
        } else {
            Self {
                condition: at_best(view, volume),
                good_copies: volume.settings.replicas,
                needed: BTreeSet::new(),
                blamed: Vec::new(),
                has_lost_blocks: false,
            }
        };
        let condition =
            without_key(view, volume).map_or(of_copies.condition, |own| own.min(of_copies.condition));
        Self { condition, ..of_copies }
    }

    fn examine(view: &View<'_>, triage: &Triage<'_>, volume: &Volume) -> Self {
        let message = view.volume_with(volume, volume.served_segments());
        let may_count = |member: &Member| member.standing.may_be_current();
        let mut good_copies = u32::MAX;
        let mut needed = BTreeSet::new();
        let mut lacks_majority = false;
        let mut is_unknown = volume.comparison.as_ref().is_some_and(|last| !last.undecided.is_empty());
        for need in view.needs(volume, |_| true) {
            let count = |counts: fn(&Member) -> bool| Tally::of(&need.members, counts);
            if need.kind == Kind::Voters {
                let sound = count(|it| it.standing.is_current() && !it.is_damaged).good;
                good_copies = good_copies.min(sound as u32);
                lacks_majority |=
                    !count(|it| !it.standing.is_gone()).has_majority() && !message.continues_on_demand;
                is_unknown |= count(|it| matches!(it.standing, Standing::Unknown(_))).good > 0
                    || (sound == 0 && count(|it| it.is_damaged).good > 0);
            }
            for Member { process, .. } in need.members.iter().filter(|member| may_count(member)) {
                let stops = |other: &Process| triage.stop_together(process, other);
                match need.without(stops, may_count, view.can_continue_alone(volume)) {
                    Some(LossEffect::Damaged) => is_unknown = true,
                    Some(_) => _ = needed.insert(process.clone()),
                    None => {}
                }
            }
        }
        let is_unavailable = message.attachment.as_ref().is_some_and(|at| !at.available && !at.steward)
            || view.live.current_report(volume).is_some_and(|report| view.hangs(report));
        let lacks_source = !message.source_trouble.is_empty() && volume.standby.is_none();
        let (is_whole, best) = (good_copies >= volume.settings.replicas, at_best(view, volume));
        let condition = match volume.stage() {
            VolumeStage::Creating => Condition::Creating,
            // Its clients may well be working.
            _ if message.silent_gateway().is_some() => Condition::Unknown,
            _ if lacks_majority || is_unavailable || lacks_source || volume.has_been_set_back() => {
                Condition::Stalled
            }
            _ if !message.lost.is_empty() => Condition::AtRisk,
            _ if !needed.is_empty() && best == Condition::Safe => Condition::AtRisk,
            _ if is_unknown => Condition::Unknown,
            _ if is_whole => best,
            _ if needed.is_empty() => Condition::Degraded,
            _ => Condition::AtRisk,
        };
        let blame = Blame::of(view, volume);
        let blamed =
            if condition == Condition::Stalled { blame.for_stall(lacks_majority) } else { blame.all() };
        Self { condition, good_copies, needed, blamed, has_lost_blocks: !message.lost.is_empty() }
    }
}

/// What the examination of the suspect volumes has found.
#[derive(Default)]
pub(crate) struct Census<'a> {
    counts: BTreeMap<Condition, u64>,
    /// For each volume that lacks something, its condition and the processes that account for it.
    pub(crate) troubled: Vec<(Condition, Vec<Process>)>,
    /// For each machine, how many volumes need it although they have all their copies.
    needed: BTreeMap<&'a str, u64>,
    /// Whether some volume is at risk because it lacks a copy.
    lacks_spare: bool,
    with_lost_blocks: u64,
    is_incomplete: bool,
}

impl<'a> Census<'a> {
    /// `suspects` are the volumes that may be endangered, worst first.
    pub(crate) fn of(
        view: &View<'_>,
        triage: &Triage<'_>,
        machines: &'a Machines,
        suspects: &[&Volume],
    ) -> Self {
        let mut census = Self::default();
        let mut examined = 0;
        for volume in suspects {
            if examined >= EXAMINED_MAX {
                return Self { is_incomplete: true, ..census };
            }
            examined += view.state.outline(volume).members;
            let Safety { condition, good_copies, needed, blamed, has_lost_blocks } =
                Safety::examine(view, triage, volume);
            census.with_lost_blocks += u64::from(has_lost_blocks);
            *census.counts.entry(condition).or_default() += 1;
            if condition < Condition::Creating {
                census.troubled.push((condition, blamed));
            }
            if condition == Condition::AtRisk && good_copies < volume.settings.replicas {
                census.lacks_spare = true;
            } else if condition == Condition::AtRisk {
                let needed: BTreeSet<&str> = needed.iter().map(|process| machines.name_of(process)).collect();
                needed.into_iter().for_each(|machine| *census.needed.entry(machine).or_default() += 1);
            }
        }
        census
    }

    /// The worst condition that was found, and how many volumes are in it.
    pub(crate) fn worst(&self) -> Option<(Condition, u64)> {
        self.counts.first_key_value().map(|(condition, count)| (*condition, *count))
    }

    fn counted(&self, count: u64) -> String {
        format!("{}{}", if self.is_incomplete { "at least " } else { "" }, volumes(count))
    }

    /// That so many volumes are in a bad condition, as a part of a sentence.
    pub(crate) fn effect(&self, condition: Condition, count: u64) -> String {
        let some = self.counted(count);
        let [are, have] = if count == 1 { ["is", "has"] } else { ["are", "have"] };
        match condition {
            Condition::Stalled => format!("{some} cannot be used now"),
            Condition::AtRisk => format!("{some} {have} no spare copy"),
            Condition::Unknown => format!("it is not known whether {some} {are} safe"),
            Condition::Degraded => {
                format!("{some} {are} short of good copies, but can still lose any one machine")
            }
            _ => format!("{some} {are} still being created"),
        }
    }

    /// The worst condition that was found, in a sentence; `None` if all volumes are well.
    fn trouble(&self, lead: Option<String>) -> Option<(Condition, String)> {
        let (condition, count) = match self.worst() {
            Some(worst) if worst.0 <= Condition::Unknown => worst,
            _ if self.is_incomplete => {
                return Some((
                    Condition::Unknown,
                    "Too many volumes have problems to tell whether all are safe.".to_owned(),
                ));
            }
            worst => worst.filter(|worst| worst.0 < Condition::Unprotected)?,
        };
        // A machine that works is only named if nothing has failed, or it would be taken for the culprit.
        let effect = match self.needed.iter().min_by_key(|(_, count)| Reverse(**count)) {
            _ if condition == Condition::AtRisk && self.with_lost_blocks > 0 => {
                format!("some blocks of {} are lost", self.counted(self.with_lost_blocks))
            }
            Some((machine, stopping)) if condition == Condition::AtRisk && !self.lacks_spare => {
                format!("{} would stop if {machine} failed", self.counted(*stopping))
            }
            _ => self.effect(condition, count),
        };
        let text = match lead {
            Some(lead) => format!("{lead}; {effect}."),
            None => capitalised(&effect) + ".",
        };
        Some((condition, text))
    }
}

fn volumes(count: u64) -> String {
    format!("{count} {}", if count == 1 { "volume" } else { "volumes" })
}

/// Whether the data is safe. `lead` says what has caused the worst that the census has found. The managers have no
/// majority without any one of the `needed` machines.
pub(crate) fn verdict(
    view: &View<'_>,
    census: &Census<'_>,
    lead: Option<String>,
    is_healthy: bool,
    needed: &[&str],
) -> v1::Verdict {
    let (mut all, mut unprotected, mut lacks_managers) = (0, 0, false);
    for volume in view.state.volumes().values().filter(|volume| view.state.is_wanted(volume)) {
        all += 1;
        unprotected += u64::from(at_best(view, volume) == Condition::Unprotected);
        lacks_managers |=
            volume.settings.replicas == 2 && volume.may_shrink() && !view.can_continue_alone(volume);
    }
    let safe = match needed {
        [] => "any one machine can fail without affecting clients".to_owned(),
        _ => format!(
            "volumes in use survive the failure of any one machine, but none can be opened while {} is down",
            needed.join(" or ")
        ),
    };
    let troubles = census.trouble(lead).into_iter().chain(key_trouble(view)).chain(stranded_clients(view));
    let trouble = troubles.min_by_key(|(condition, _)| *condition);
    let (condition, mut text) = trouble.unwrap_or_else(|| match unprotected {
        _ if all == 0 && !is_healthy => {
            (Condition::Degraded, "There are no volumes, and the cluster needs attention.".to_owned())
        }
        _ if all == 0 => (Condition::Safe, "The cluster is ready, and has no volumes yet.".to_owned()),
        _ if !is_healthy => (
            Condition::Degraded,
            "All volumes have their copies, but the cluster needs attention.".to_owned(),
        ),
        0 => (Condition::Safe, format!("Your data is safe: {safe}.")),
        _ if unprotected == all => (
            Condition::Unprotected,
            "No volume was given enough copies to survive the failure of a machine.".to_owned(),
        ),
        _ => (
            Condition::Unprotected,
            format!("Except for {} with too few copies, {safe}.", volumes(unprotected)),
        ),
    });
    if condition == Condition::Unprotected && lacks_managers {
        text += " With --min-copies 1, two copies are enough only if there are three cluster managers on different machines.";
    }
    v1::Verdict { condition: condition.into(), text, volumes: all, unprotected }
}

/// The copies that are catching up.
pub(crate) fn repairs(view: &View<'_>) -> v1::Repairs {
    let mut all = v1::Repairs { lost_copies: view.lost_copies() as u64, ..v1::Repairs::default() };
    let behind: BTreeSet<_> = view.live.volumes_with_copies_behind().collect();
    for volume in behind.iter().filter_map(|id| view.state.volumes().get(id)) {
        let before = all.copies;
        for copy in view.live.current_report(volume).into_iter().flat_map(|report| report.catching_up()) {
            all.copies += 1;
            all.done_bytes = all.done_bytes.saturating_add(copy.resync_done_bytes);
            all.total_bytes = all.total_bytes.saturating_add(copy.resync_total_bytes);
            all.bytes_per_second = all.bytes_per_second.saturating_add(copy.resync_bytes_per_second);
        }
        if all.copies > before && all.volumes.len() < REPAIRED_MAX {
            all.volumes.push(volume.id.0);
        }
    }
    all
}
