//! What would happen if some machines failed now, and stayed away.
//!
//! [`Harm`] says what stops, as it does for the verdict, and the repair planner says what can be rebuilt. The leader
//! does nothing else meanwhile, so the work is limited, and the answer says what it leaves out.

mod loss;

use crate::machines::Machines;
use crate::problems::Triage;
use crate::refused::Refused;
use crate::view::harm::Harm;
use crate::view::lineage::inherited;
use crate::view::{View, millis};
use loss::Loss;
use quoin_api::v1::{self, LossEffect};
use quoin_cluster::majority::halves;
use quoin_cluster::planner::repair::{Fate, Rehearsal};
use quoin_cluster::{Process, Replica, Segment, Volume};
use quoin_types::{GatewayId, NodeId};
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
        let is_hit = self.is_hit(volume);
        let harm = if is_hit { self.harm(volume) } else { None };
        let stalls = harm.is_some_and(|effect| effect != LossEffect::Damaged);
        let loses_source = !stalls && self.loses_source(volume);
        self.answer.stopping += u64::from(stalls || loses_source);
        let mut effects = BTreeSet::from_iter(harm);
        effects.extend(loses_source.then_some(LossEffect::NoSource));
        effects.extend(self.loses_gateway(volume).then_some(LossEffect::NoGateway));
        if is_hit && !stalls {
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

    /// The worst that the loss of its own copies would do to a volume.
    fn harm(&mut self, volume: &Volume) -> Option<LossEffect> {
        let stops = |node: NodeId| self.loss.nodes.contains(&node);
        let copies = self.view.state.outline(volume).members;
        self.work += VOLUME_WORK + copies;
        let keeps_majority = |segment: &Segment| segment.is_majority(|copy| !stops(copy.node));
        if self.triage.is_well(volume) && volume.served_segments().iter().all(keeps_majority) {
            return None;
        }
        self.work += COPY_WORK * copies;
        let is_good = |copy: &v1::Replica| self.view.is_good(volume, copy);
        let effect = |half: Vec<&v1::Replica>| {
            let damaged = self.triage.damaged_on(volume);
            let harm =
                |has_managers| Harm::of(&half, volume.may_shrink() && has_managers, damaged, is_good, stops);
            let lost = half.iter().filter(|copy| stops(NodeId(copy.node))).count();
            match harm(self.loss.managers.has_majority()) {
                _ if lost == 0 => None,
                Harm { stalls: false, exposes_damage } => exposes_damage.then_some(LossEffect::Damaged),
                _ if lost == half.len() => Some(LossEffect::NoCopy),
                _ if harm(true).stalls => Some(LossEffect::NoMajority),
                _ => Some(LossEffect::NoManagers),
            }
        };
        let message = self.view.volume_with(volume, volume.served_segments());
        message.segments.iter().flat_map(halves).filter_map(effect).min()
    }

    /// N7: one copy of a source is enough, or one mover for a backup. No client waits for a standby.
    fn loses_source(&mut self, volume: &Volume) -> bool {
        let Self { view, loss, .. } = *self;
        if volume.source.is_none() || volume.standby.is_some() {
            return false;
        }
        if let Some(restore) = volume.restoring() {
            let movers = view.locate_restore(volume, restore).nodes;
            self.work += VOLUME_WORK + movers.len() as u64;
            return movers.iter().all(|mover| loss.processes.contains(&Process::Mover(mover.name.clone())));
        }
        let stays = |copy: &Replica| view.state.is_there(copy) && !loss.nodes.contains(&copy.node);
        view.ancestors(volume).any(|(source, from)| {
            let is_hit = self.is_hit(from);
            self.work += 1 + if is_hit { from.segments.len() as u64 } else { 0 };
            is_hit && inherited(source, from).any(|segment| !segment.voters().any(stays))
        })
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
