//! What would happen if some machines failed now, and stayed away.
//!
//! [`Need::without`] says what stops, as it does for the verdict, and the repair planner says what can be rebuilt. The leader
//! does nothing else meanwhile, so the work is limited, and the answer says what it leaves out.

mod loss;

use crate::machines::Machines;
use crate::problems::Triage;
use crate::refused::Refused;
use crate::view::needs::{Member, Need};
use crate::view::{View, millis};
use loss::Loss;
use quoin_api::v1::{self, LossEffect};
use quoin_cluster::planner::repair::{Fate, Rehearsal};
use quoin_cluster::{Process, Segment, Volume};
use quoin_types::GatewayId;
use std::collections::{BTreeMap, BTreeSet};

/// The most work for one answer. The unit is a glance at one copy.
const WORK_MAX: u64 = 1_000_000;
/// The work for an affected volume, apart from that for its copies.
const VOLUME_WORK: u64 = 32;
/// The work of finding out how healthy a copy is, or what would become of it.
const COPY_WORK: u64 = 10;
/// The most volumes that are named for each effect.
const NAMED_MAX: usize = 1000;

/// The forecast for the machines and zones with these names. `voters` are the managers' member ids, each with whether
/// it answers.
///
/// # Errors
/// A name is unknown or ambiguous, or there are too many.
pub fn without(
    view: &View<'_>,
    names: &[String],
    voters: &[(u64, bool)],
) -> Result<v1::LossForecast, Refused> {
    let machines = Machines::from_reports(view.state, view.live);
    let loss = Loss::of(view, &machines, names, voters)?;
    let mut candidates = view.candidates();
    candidates.online.retain(|candidate| !loss.nodes.contains(&candidate.node));
    let mut gateways = view.live.online_gateways().map(|(id, _)| Process::Gateway(id.clone()));
    // Their present state is the business of the status.
    let described = |machine| v1::Machine { state: 0, ..view.machine(machine, &BTreeMap::new()) };
    let answer = v1::LossForecast {
        machines: loss.machines.values().copied().map(described).collect(),
        managers: loss.managers.voters as u32,
        managers_left: loss.managers.good as u32,
        keeps_majority: loss.managers.has_majority(),
        free_bytes: candidates.online.iter().map(|one| one.free_bytes).fold(0, u64::saturating_add),
        replace_after_ms: millis(view.duties.replace_after),
        lacks_gateway: gateways.all(|gateway| loss.processes.contains(&gateway)),
        ..v1::LossForecast::default()
    };
    Ok(view.duties.repair.with_situation(*view, &candidates, |situation| {
        let rehearsal = Rehearsal::new(view.state, situation, &loss.nodes);
        Forecast { view: *view, triage: Triage::new(view), loss: &loss, rehearsal, work: 0, answer }.finish()
    }))
}

struct Forecast<'a> {
    view: View<'a>,
    triage: Triage<'a>,
    loss: &'a Loss<'a>,
    rehearsal: Rehearsal<'a>,
    work: u64,
    answer: v1::LossForecast,
}

impl Forecast<'_> {
    fn finish(mut self) -> v1::LossForecast {
        let mut affected: BTreeMap<LossEffect, v1::AffectedVolumes> = BTreeMap::new();
        for volume in self.view.state.volumes().values().filter(|volume| self.view.state.is_wanted(volume)) {
            self.answer.volumes += 1;
            if self.work >= WORK_MAX {
                self.answer.not_examined += 1;
                continue;
            }
            for effect in self.effects(volume) {
                let group = affected.entry(effect).or_default();
                group.set_effect(effect);
                group.count += 1;
                group.names.extend((group.names.len() < NAMED_MAX).then(|| volume.name.clone()));
            }
        }
        let affected = affected.into_values().collect();
        v1::LossForecast { affected, is_outage: self.rehearsal.is_outage(), ..self.answer }
    }

    fn effects(&mut self, volume: &Volume) -> BTreeSet<LossEffect> {
        let harm = self.harm(volume);
        let stalls =
            harm.is_some_and(|effect| ![LossEffect::Damaged, LossEffect::NoSource].contains(&effect));
        self.answer.stopping += u64::from(harm.is_some_and(|effect| effect != LossEffect::Damaged));
        let mut effects = BTreeSet::from_iter(harm);
        effects.extend(self.loses_gateway(volume).then_some(LossEffect::NoGateway));
        if self.is_hit(volume) && !stalls {
            self.rebuild(volume, &mut effects);
        }
        effects
    }

    /// Whether it would lose a copy.
    fn is_hit(&self, volume: &Volume) -> bool {
        let outline = self.view.state.outline(volume);
        let learners = outline.learners.iter().map(|(_, node)| node);
        outline.nodes.iter().chain(learners).any(|node| self.loss.nodes.contains(node))
    }

    /// The worst that would happen to a volume's data.
    fn harm(&mut self, volume: &Volume) -> Option<LossEffect> {
        let Self { view, loss, .. } = *self;
        let keeps_majority = |segment: &Segment| segment.is_majority(|copy| !loss.nodes.contains(&copy.node));
        let mut work = if volume.restoring().is_some() { VOLUME_WORK } else { 0 };
        let needs = view.needs(volume, |volume| {
            if !self.is_hit(volume) {
                return false;
            }
            let is_clear = self.triage.is_well(volume)
                && !volume.is_changing()
                && volume.served_segments().iter().all(keeps_majority);
            work +=
                VOLUME_WORK + view.state.outline(volume).members * if is_clear { 1 } else { 1 + COPY_WORK };
            !is_clear
        });
        self.work += work;
        let effect = |need: &Need| {
            let counts = |member: &Member| member.standing.is_current();
            let with_managers = need.without(|it| loss.stops(it), counts, volume.may_shrink());
            let may_go_alone = volume.may_shrink() && loss.managers.has_majority();
            match need.without(|it| loss.stops(it), counts, may_go_alone) {
                effect if effect == with_managers => effect,
                _ => Some(LossEffect::NoManagers),
            }
        };
        needs.iter().filter_map(effect).min()
    }

    fn loses_gateway(&self, volume: &Volume) -> bool {
        let serving = volume.serving().map(|attachment| &attachment.gateway);
        let goes = |gateway: &GatewayId| self.loss.processes.contains(&Process::Gateway(gateway.clone()));
        let may_have_clients =
            || self.view.live.current_report(volume).is_none_or(|report| report.clients > 0);
        (serving.is_some_and(goes) && may_have_clients())
            || volume.access.publications().iter().any(|publication| goes(&publication.gateway))
    }

    fn rebuild(&mut self, volume: &Volume, effects: &mut BTreeSet<LossEffect>) {
        let View { state, live, .. } = self.view;
        let mut means = BTreeMap::new();
        let mean = |node| *means.entry(node).or_insert_with(|| live.mean_copy_bytes(state, volume.id, node));
        for (fate, bytes) in self.rehearsal.rebuild(volume, mean) {
            self.work += COPY_WORK;
            let all = &mut self.answer;
            let (copies, sum) = match fate {
                Fate::Rebuilt => (&mut all.rebuilt_copies, &mut all.rebuilt_bytes),
                Fate::Unplanned => (&mut all.unplanned_copies, &mut all.unplanned_bytes),
                Fate::NoMachine | Fate::NoRoom => {
                    effects.insert(if fate == Fate::NoRoom {
                        LossEffect::NoRoom
                    } else {
                        LossEffect::NoMachine
                    });
                    (&mut all.unplaced_copies, &mut all.unplaced_bytes)
                }
            };
            *copies += 1;
            *sum = sum.saturating_add(bytes);
        }
    }
}
