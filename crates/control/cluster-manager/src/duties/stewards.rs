//! Appoints, relieves and replaces the stewards of volumes that no gateway serves (rule C4).
//!
//! A detached volume needs a steward for a change, a snapshot, a fence, a rollback, a fill, a trim or damage, or if its
//! last attachment ended uncleanly or a node doubts its copy (H2). A steward is relieved when all is done, or when it can
//! do no more because the missing copies are on absent nodes. In that case nobody is appointed until something
//! changes. If it has left a failed copy, the next one comes after `replace_after`.

use super::attachments::{detach, ending};
use super::background::Background;
use super::failed;
use crate::findings::is_hopeless;
use crate::live::{AttachmentReport, Presence};
use crate::view::View;
use quoin_cluster::commands::{AssignSteward, Detach};
use quoin_cluster::{
    Attachment, ChangeStage, ClusterTime, Command, Replica, Segment, SegmentAt, Volume, VolumeStage,
};
use quoin_types::{Epoch, GatewayId, InstanceId, ReplicaId, VolumeId};
use std::collections::{BTreeMap, BTreeSet};

/// The most volumes that one gateway is the steward of. Fences and rollbacks exceed that, because clients wait for them,
/// and so do groups of snapshots, or a large group would wait for itself.
pub(super) const STEWARDED_MAX: usize = 4;
/// How many of them may only be filled, trimmed or compared. That can take hours, and must leave room for repairs.
const BACKGROUND_MAX: usize = 2;
/// The pause between two stewards that are cut off doubles at most this many times.
const DOUBLINGS_MAX: u32 = 7;

/// What is remembered about earlier stewards.
#[derive(Debug, Default)]
pub(super) struct Stewards {
    /// Volumes whose steward could do no more, and when another one comes even if nothing has changed.
    impasses: BTreeMap<VolumeId, (Impasse, Option<ClusterTime>)>,
    /// Volumes whose stewards were replaced because they were cut off: how often in a row, and when last.
    replaced: BTreeMap<VolumeId, (u32, ClusterTime)>,
    /// The volumes that have just been checked, and when. Their nodes' heartbeats may still ask for that.
    checked: BTreeMap<VolumeId, ClusterTime>,
    background: Background,
}

/// The state of a volume when its steward could do no more.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Impasse {
    epoch: Epoch,
    /// The sum over all segments. It rises with every step of any of them.
    generations: u64,
    /// The number of copies that is wanted.
    replicas: u32,
    /// The members that are out of reach.
    absent: BTreeSet<ReplicaId>,
    /// Whether one of two copies may continue alone now.
    may_go_alone: bool,
}

impl Impasse {
    fn of(view: View<'_>, volume: &Volume) -> Self {
        let members = volume.segments.iter().flat_map(Segment::members).map(|(replica, _)| replica);
        Self {
            epoch: volume.epoch,
            generations: volume
                .segments
                .iter()
                .map(|segment| segment.generation.0)
                .fold(0, u64::wrapping_add),
            replicas: volume.settings.replicas,
            may_go_alone: volume.may_shrink() && view.is_in_demand(volume),
            absent: members.filter(|copy| is_out_of_reach(view, volume, copy)).map(|copy| copy.id).collect(),
        }
    }
}

/// What each gateway that is online does as a steward.
pub(super) struct Slots(BTreeMap<GatewayId, Load>);

#[derive(Default)]
struct Load {
    instance: InstanceId,
    volumes: usize,
    /// Those of them that it fills, trims or compares.
    background: usize,
    /// Those that wait for a cut link to heal, because nobody needs them. They must not keep out those that are needed.
    waiting: usize,
}

impl Slots {
    pub(super) fn new(view: View<'_>) -> Self {
        let idle = |instance| Load { instance, ..Load::default() };
        let mut all =
            BTreeMap::from_iter(view.live.online_gateways().map(|(id, it)| (id.clone(), idle(it.instance))));
        for (volume, steward) in view.state.tended_volumes().filter_map(|it| Some((it, steward_of(it)?))) {
            if let Some(load) = all.get_mut(&steward.gateway).filter(|load| load.instance == steward.instance)
            {
                load.volumes += 1;
                load.background += usize::from(volume.has_background_work() || volume.is_being_compared());
                load.waiting += usize::from(view.continues_on_demand(volume));
            }
        }
        Self(all)
    }

    /// Takes a slot for a volume that only has to be filled, trimmed or compared.
    fn take_background(&mut self) -> Option<(GatewayId, InstanceId)> {
        let taken =
            self.take(None, |load| load.volumes < STEWARDED_MAX && load.background < BACKGROUND_MAX)?;
        self.0.get_mut(&taken.0)?.background += 1;
        Some(taken)
    }

    /// Whether a steward that has finished its other work may stay to fill, trim or compare. If not, it no longer counts.
    fn keeps_background(&mut self, gateway: &GatewayId) -> bool {
        let overloaded = self.0.get_mut(gateway).filter(|load| load.background > BACKGROUND_MAX);
        overloaded.map(|load| load.background -= 1).is_none()
    }

    /// The next gateway by name, so that all get their turn.
    fn after(&self, gateway: &GatewayId) -> Option<(GatewayId, InstanceId)> {
        let mut all = self.0.range(gateway..).chain(self.0.range(..gateway));
        all.find(|(id, _)| *id != gateway).map(|(id, load)| (id.clone(), load.instance))
    }

    /// Takes a slot of the first gateway with room that has the fewest volumes, if possible not of `avoid`.
    fn take(
        &mut self,
        avoid: Option<&GatewayId>,
        has_room: impl Fn(&Load) -> bool,
    ) -> Option<(GatewayId, InstanceId)> {
        let eligible = self.0.iter_mut().filter(|(_, load)| has_room(load));
        let (id, load) = eligible.min_by_key(|(id, load)| (Some(*id) == avoid, load.volumes))?;
        load.volumes += 1;
        Some((id.clone(), load.instance))
    }
}

impl Stewards {
    /// Forgets volumes that have had another attachment since, or are due for one.
    pub(super) fn tidy(&mut self, View { state, live, .. }: View<'_>) {
        self.checked.retain(|_, at| live.now().since(*at) <= live.patience());
        self.background.tidy(state);
        self.replaced.retain(|id, _| state.volumes().get(id).and_then(steward_of).is_some());
        self.impasses.retain(|id, (then, retry_at)| {
            state.volumes().get(id).is_some_and(|volume| volume.epoch == then.epoch)
                && retry_at.is_none_or(|at| live.now() < at)
        });
    }

    /// Appoints a volume's steward, replaces it, or relieves it.
    pub(super) fn next_step(
        &mut self,
        view: View<'_>,
        volume: &Volume,
        slots: &mut Slots,
    ) -> Option<Command> {
        let fenced = volume.access.fencing();
        let avoid = match &volume.attachment {
            // T2: the successor is about to attach, and does a steward's work, too.
            None if volume.next_in_turn().is_some() => return None,
            None if self.needs_steward(view, volume) => fenced.cloned(),
            None if (self.background.is_promising(view, volume) || can_be_compared(volume))
                && can_be_stewarded(view, volume) =>
            {
                return slots.take_background().map(|next| assign(volume, next));
            }
            Some(steward) if steward.purpose.is_steward() => {
                if let Some(report) = view.live.current_report(volume) {
                    self.background.observe(view, volume, report);
                    let replaced = self.replace_unfit(view, volume, steward, report, slots);
                    return replaced.or_else(|| self.relieve(view, volume, steward, report, slots));
                }
                if !is_lost(view, volume, steward) {
                    return None;
                }
                if has_to_wait(view, volume) {
                    return Some(detach(volume, steward, false));
                }
                Some(steward.gateway.clone())
            }
            _ => return None,
        };
        let is_urgent = fenced.is_some() || volume.rollback.is_some() || volume.is_in_unfinished_group();
        let busy = |load: &Load| load.volumes - if view.is_in_demand(volume) { load.waiting } else { 0 };
        match slots.take(avoid.as_ref(), |load| is_urgent || busy(load) < STEWARDED_MAX) {
            Some(next) => Some(assign(volume, next)),
            // The volume stays detached until a gateway can take it.
            None => volume.attachment.as_ref().map(|lost| detach(volume, lost, false)),
        }
    }

    fn needs_steward(&self, view: View<'_>, volume: &Volume) -> bool {
        let has_work = volume.is_changing()
            || volume.has_outdated()
            || volume.dirty
            || (view.is_to_be_checked(volume) && !self.checked.contains_key(&volume.id))
            || view.duties.repair.replaceable_pairs().contains(&volume.id);
        let is_in_vain =
            || self.impasses.get(&volume.id).is_some_and(|(then, _)| *then == Impasse::of(view, volume));
        (volume.is_awaited() || view.duties.damage.needs_gateway(volume.id) || (has_work && !is_in_vain()))
            && can_be_stewarded(view, volume)
    }

    /// Replaces a steward that is cut off from the copies, or lacks a key.
    fn replace_unfit(
        &mut self,
        view: View<'_>,
        volume: &Volume,
        steward: &Attachment,
        report: &AttachmentReport,
        slots: &Slots,
    ) -> Option<Command> {
        let (live, is_fencing) = (view.live, volume.access.fencing().is_some());
        // The copies may be at fault and not the stewards, so the pause between attempts doubles.
        let pause = |tries: u32| live.patience() * (1 << tries.saturating_sub(1).min(DOUBLINGS_MAX));
        let before = self.replaced.get(&volume.id).copied();
        let is_due = is_fencing || before.is_none_or(|(tries, at)| live.now().since(at) >= pause(tries));
        // A fence needs no key, and would begin again with every steward.
        let lacks_key = !is_fencing && report.fill_of(volume).is_some_and(|fill| fill.lacks_key);
        if !(is_due && (lacks_key || is_cut_off(view, volume, steward, report))) {
            return None;
        }
        let next = slots.after(&steward.gateway)?;
        let tries = before.map_or(1, |(tries, _)| tries.saturating_add(1));
        self.replaced.insert(volume.id, (tries, live.now()));
        Some(assign(volume, next))
    }

    /// Detaches a steward that has nothing left to do.
    fn relieve(
        &mut self,
        view: View<'_>,
        volume: &Volume,
        steward: &Attachment,
        report: &AttachmentReport,
        slots: &mut Slots,
    ) -> Option<Command> {
        let is_done = |(at, segment): (SegmentAt, _)| {
            // C8: only an operator can help, or a node that returns.
            let is_stopped =
                volume.was_set_back(at.index) && report.reached.get(&at.index).is_some_and(|it| it.missing);
            report.is_current(at) && (is_stopped || is_at_rest(view, volume, segment, report))
        };
        let can_fill = self.background.is_promising(view, volume);
        // Only this report says that they have failed, so the planner must see it.
        let failed = failed::of_volume(view, volume);
        let has_work = volume.is_awaited()
            || !view.duties.repair.has_planned_for(&failed)
            || view.duties.damage.needs_gateway(volume.id)
            || !volume.segments_at().all(is_done)
            || ((can_fill || can_be_compared(volume)) && slots.keeps_background(&steward.gateway));
        if has_work && !has_to_wait(view, volume) {
            return None;
        }
        // The planner replaces one of two copies only while it sees that both work.
        let has_lost_one = view.duties.repair.replaceable_pairs().contains(&volume.id);
        if has_lost_one && view.live.is_attaching(volume, &steward.gateway) {
            return None;
        }
        let is_safe =
            |segment: &Segment| segment.members().all(|(replica, _)| has_all_durably(report, replica));
        let is_clean =
            !volume.is_changing() && !volume.has_outdated() && volume.served_segments().iter().all(is_safe);
        self.checked.insert(volume.id, view.now());
        if !is_clean || has_lost_one {
            // There was no place for the new copy, or others came first.
            let retry_at = (!failed.is_empty()).then(|| view.now().after(view.duties.replace_after));
            self.impasses.insert(volume.id, (Impasse::of(view, volume), retry_at));
        }
        let unless_awaited = !has_work || !is_hopeless(view.state, volume);
        Some(Detach { unless_awaited, ..ending(volume, steward, is_clean) }.into())
    }
}

fn assign(volume: &Volume, (gateway, instance): (GatewayId, InstanceId)) -> Command {
    AssignSteward { volume: volume.id, gateway, instance, expected_epoch: volume.epoch, knows_sources: true }
        .into()
}

/// Whether a comparison waits that a steward can carry out.
fn can_be_compared(volume: &Volume) -> bool {
    volume.is_being_compared() && !volume.has_been_set_back()
}

fn can_be_stewarded(view: View<'_>, volume: &Volume) -> bool {
    volume.stage() == VolumeStage::Ready && !has_to_wait(view, volume)
}

/// Whether a gateway can do nothing for a volume until a node returns, or somebody needs the volume.
pub(crate) fn has_to_wait(view: View<'_>, volume: &Volume) -> bool {
    is_hopeless(view.state, volume) || view.rests_without_majority(volume)
}

fn steward_of(volume: &Volume) -> Option<&Attachment> {
    volume.attachment.as_ref().filter(|attachment| attachment.purpose.is_steward())
}

/// Whether there is no point in waiting for a copy. A steward that did would keep other volumes waiting.
fn is_out_of_reach(view: View<'_>, volume: &Volume, replica: &Replica) -> bool {
    view.standing_at_rest(volume, replica).is_gone() || view.duties.troubles.is_useless(volume.id, replica.id)
}

/// Whether a steward has had enough time, and still lacks a majority that another gateway might reach.
fn is_cut_off(view: View<'_>, volume: &Volume, steward: &Attachment, report: &AttachmentReport) -> bool {
    let is_cut_off = |segment: &Segment| {
        segment.is_majority(|voter| !is_out_of_reach(view, volume, voter))
            && !segment.is_majority(|voter| !report.misses(voter))
    };
    !view.live.is_attaching(volume, &steward.gateway) && volume.served_segments().iter().any(is_cut_off)
}

/// Whether a steward without a report on its volume is gone, or has had enough time to send one.
fn is_lost(view: View<'_>, volume: &Volume, steward: &Attachment) -> bool {
    match view.live.gateway_presence(&steward.gateway) {
        Presence::Unreachable => true,
        Presence::Unknown => false,
        Presence::Online => !view.live.is_attaching(volume, &steward.gateway),
    }
}

/// Whether a copy stays in sync even if it loses power now. Once the steward has left, nobody would notice if it did not.
fn has_all_durably(report: &AttachmentReport, copy: &Replica) -> bool {
    report.in_sync(copy) && report.is_whole(copy)
}

/// Whether every member of a segment has everything or is out of reach, and nothing more will happen by itself.
fn is_at_rest(view: View<'_>, volume: &Volume, segment: &Segment, report: &AttachmentReport) -> bool {
    let is_final = |copy: &Replica| {
        // A fill that has to make way keeps writing until then. The steward that finishes it checks the copies.
        let is_done = has_all_durably(report, copy) || (report.in_sync(copy) && volume.is_filling());
        is_done || report.has_failed(copy) || is_out_of_reach(view, volume, copy)
    };
    let is_joint = segment.change.as_ref().is_some_and(|change| change.stage == ChangeStage::Joint);
    let is_about_to_finish = is_joint && segment.is_majority(|voter| report.in_sync(voter));
    !is_about_to_finish && segment.members().all(|(replica, _)| is_final(replica))
}
