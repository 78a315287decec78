//! Appoints, relieves and replaces the stewards of volumes that no gateway has (rule C4).
//!
//! A detached volume needs a steward for a change, a snapshot, a fence or damage, or if its last attachment ended uncleanly.
//! A steward is relieved when all is done, or when it can do nothing more because what is missing is on nodes that are
//! gone. In that case nobody is appointed until something changes.

use super::{AttachmentReport, Live, Presence};
use quoin_cluster::commands::{AssignSteward, Detach};
use quoin_cluster::{Attachment, ChangeStage, Command, Replica, Segment, State, Volume, VolumeStage};
use quoin_types::{Epoch, GatewayId, InstanceId, Moment, ReplicaId, joint};
use std::collections::{BTreeMap, BTreeSet};

/// The most volumes that one gateway is the steward of. Fences go beyond that, because pods wait for them.
pub(super) const STEWARDED_MAX: usize = 4;

/// The pause between two stewards that are cut off doubles at most so many times.
const DOUBLINGS_MAX: u32 = 7;

/// The state of a volume when its steward could do nothing more.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct GivenUp {
    epoch: Epoch,
    /// The sum over all segments. It rises with every step of any of them.
    generations: u64,
    /// The number of copies that is wanted.
    replicas: u32,
    /// The members that are out of reach.
    absent: BTreeSet<ReplicaId>,
}

impl GivenUp {
    fn of(volume: &Volume, is_out_of_reach: impl Fn(&Replica) -> bool) -> Self {
        let members = volume.segments.iter().flat_map(Segment::members).map(|(replica, _)| replica);
        Self {
            epoch: volume.epoch,
            generations: volume.segments.iter().map(|segment| segment.generation.0).sum(),
            replicas: volume.settings.replicas,
            absent: members.filter(|replica| is_out_of_reach(replica)).map(|replica| replica.id).collect(),
        }
    }
}

/// How many more volumes each gateway may take as a steward.
pub(super) struct Slots {
    free: BTreeMap<GatewayId, (InstanceId, isize)>,
}

impl Slots {
    pub(super) fn new(live: &Live, state: &State, now: Moment) -> Self {
        let online = live.gateways.iter();
        let online = online.filter(|(id, _)| live.gateway_presence(id, now) == Presence::Online);
        let mut free: BTreeMap<_, _> =
            online.map(|(id, report)| (id.clone(), (report.instance, STEWARDED_MAX.cast_signed()))).collect();
        for steward in state.tended_volumes().filter_map(steward_of) {
            if let Some((_, slots)) =
                free.get_mut(&steward.gateway).filter(|(process, _)| *process == steward.instance)
            {
                *slots -= 1;
            }
        }
        Self { free }
    }

    /// The next eligible gateway by name, so that all get their turn.
    fn after(
        &self,
        gateway: &GatewayId,
        is_eligible: impl Fn(&GatewayId) -> bool,
    ) -> Option<(GatewayId, InstanceId)> {
        let mut all = self.free.range(gateway..).chain(self.free.range(..gateway));
        all.find(|(id, _)| *id != gateway && is_eligible(id))
            .map(|(id, (instance, _))| (id.clone(), *instance))
    }

    /// Takes a slot of the eligible gateway that has most of them free, if possible one other than `avoid`.
    fn take(
        &mut self,
        avoid: Option<&GatewayId>,
        is_eligible: impl Fn(&GatewayId, isize) -> bool,
    ) -> Option<(GatewayId, InstanceId)> {
        let eligible = self.free.iter_mut().filter(|(id, (_, free))| is_eligible(id, *free));
        // Of equals the first one, so that the result does not vary.
        let best = eligible.rev().max_by_key(|(id, (_, free))| (Some(*id) != avoid, *free));
        let (id, (instance, free)) = best?;
        *free -= 1;
        Some((id.clone(), *instance))
    }
}

impl Live {
    /// Ends the attachments of processes that are gone, as not clean. A gateway that is only silent keeps its volumes:
    /// its clients may go on while the managers do not hear from it.
    pub(super) fn replaced_attachments<'a>(
        &'a self,
        state: &'a State,
        now: Moment,
    ) -> impl Iterator<Item = Command> + 'a {
        let gone = state
            .attached_processes()
            .filter(move |(gateway, process)| self.is_replaced(gateway, *process, now));
        let attached = gone.flat_map(|(gateway, process)| served_by(state, gateway, process));
        // A process that has just attached may not have reported yet.
        let ended =
            attached.filter(move |(volume, attachment)| !self.is_new(volume, &attachment.gateway, now));
        ended.map(|(volume, attachment)| detach(volume, attachment, false))
    }

    /// Appoints a volume's steward, replaces it, or relieves it.
    pub(super) fn appoint_steward(
        &mut self,
        state: &State,
        volume: &Volume,
        slots: &mut Slots,
        now: Moment,
    ) -> Option<Command> {
        let fenced = volume.access.fencing();
        let avoid = match &volume.attachment {
            None if self.needs_steward(state, volume, now) => fenced.cloned(),
            Some(attachment) if attachment.purpose.is_steward() => {
                let report = self.word_of(volume, attachment, now);
                let is_out_of_reach = |replica: &Replica| self.is_out_of_reach(state, volume, replica, now);
                let is_too_old = fenced.is_some() && !self.knows_publications(&attachment.gateway);
                let is_cut_off = |report| {
                    (fenced.is_some() || self.may_try_another(volume, now))
                        && self.is_cut_off(state, volume, attachment, report, now)
                };
                if report.is_some_and(|report| is_too_old || is_cut_off(report))
                    && let Some(next) = slots.after(&attachment.gateway, |id| self.knows_publications(id))
                {
                    let tries = self.tried.get(&volume.id).map_or(0, |(tries, _)| *tries);
                    self.tried.insert(volume.id, (tries.saturating_add(1), now));
                    return Some(self.assign(volume, next, now));
                }
                if let Some(relieved) = report.map(|report| relieved(state, volume, report, is_out_of_reach))
                {
                    let is_mending = self.damage.needs_gateway(volume.id) && !is_hopeless(state, volume);
                    // The planner replaces one of two copies only while it sees that both work.
                    let has_lost_one = self.has_lost_one_of_two(state, volume);
                    let awaits_plan = has_lost_one && self.is_new(volume, &attachment.gateway, now);
                    let clean = relieved.filter(|_| !is_mending && !awaits_plan)?;
                    if !clean || has_lost_one {
                        let given_up = GivenUp::of(volume, is_out_of_reach);
                        self.given_up.insert(volume.id, given_up);
                    }
                    return Some(detach(volume, attachment, clean));
                }
                if !self.is_lost(volume, attachment, now) {
                    return None;
                }
                if is_hopeless(state, volume) {
                    return Some(detach(volume, attachment, false));
                }
                Some(attachment.gateway.clone())
            }
            _ => return None,
        };
        let is_eligible =
            |id: &GatewayId, free| if fenced.is_some() { self.knows_publications(id) } else { free > 0 };
        let Some(steward) = slots.take(avoid.as_ref(), is_eligible) else {
            // No other gateway can take its place. Until one can, the volume stays detached.
            return volume.attachment.as_ref().map(|lost| detach(volume, lost, false));
        };
        Some(self.assign(volume, steward, now))
    }

    fn assign(
        &mut self,
        volume: &Volume,
        (gateway, instance): (GatewayId, InstanceId),
        now: Moment,
    ) -> Command {
        self.attaching(volume.id, gateway.clone(), now);
        Command::AssignSteward(AssignSteward {
            volume: volume.id,
            gateway,
            instance,
            expected_epoch: volume.epoch,
        })
    }

    /// Whether there is no point in waiting for a copy. A steward that did would keep other volumes waiting.
    fn is_out_of_reach(&self, state: &State, volume: &Volume, replica: &Replica, now: Moment) -> bool {
        !state.is_there(replica)
            || self.fault_of(&state.nodes()[&replica.node], now).is_some()
            || self.progress.is_useless(volume.id, replica.id)
    }

    /// Whether a steward has had enough time, and reaches too few of the copies that another might reach.
    fn is_cut_off(
        &self,
        state: &State,
        volume: &Volume,
        steward: &Attachment,
        report: &AttachmentReport,
        now: Moment,
    ) -> bool {
        let is_cut_off = |segment: &Segment| {
            let members: Vec<_> = segment.members().collect();
            joint::is_majority(&members, |m| m.1, |m| !self.is_out_of_reach(state, volume, m.0, now))
                && !joint::is_majority(&members, |m| m.1, |m| !report.misses(m.0))
        };
        !self.is_new(volume, &steward.gateway, now) && volume.served_segments().iter().any(is_cut_off)
    }

    /// Whether it is time to try another steward in place of one that is cut off. The fault may be the copies', so the
    /// pauses double.
    fn may_try_another(&self, volume: &Volume, now: Moment) -> bool {
        let pause = |tries: u32| self.patience() * (1 << tries.saturating_sub(1).min(DOUBLINGS_MAX));
        self.tried.get(&volume.id).is_none_or(|(tries, at)| now.since(*at) >= pause(*tries))
    }

    /// Whether a volume has to go on with one of two copies before the other can be replaced. That takes a gateway's word
    /// (rule C3).
    fn has_lost_one_of_two(&self, state: &State, volume: &Volume) -> bool {
        volume.may_shrink() && self.lost_nodes().any(|node| state.outline(volume).nodes.contains(&node))
    }

    fn needs_steward(&self, state: &State, volume: &Volume, now: Moment) -> bool {
        let has_work = volume.is_changing()
            || volume.has_outdated()
            || volume.dirty
            || self.has_lost_one_of_two(state, volume);
        let as_it_is = || GivenUp::of(volume, |replica| self.is_out_of_reach(state, volume, replica, now));
        let in_vain = || self.given_up.get(&volume.id) == Some(&as_it_is());
        volume.stage() == VolumeStage::Ready
            && !is_hopeless(state, volume)
            && (volume.is_awaited() || self.damage.needs_gateway(volume.id) || (has_work && !in_vain()))
    }

    /// Whether a steward's process is gone, or has had enough time and still does not report on the volume.
    fn is_lost(&self, volume: &Volume, steward: &Attachment, now: Moment) -> bool {
        match self.gateway_presence(&steward.gateway, now) {
            Presence::Unreachable => true,
            Presence::Unknown => false,
            Presence::Online => !self.is_new(volume, &steward.gateway, now),
        }
    }

    /// Forgets what was given up if the volume has had another attachment since.
    pub(super) fn forget_given_up(&mut self, state: &State) {
        self.tried.retain(|id, _| state.volumes().get(id).and_then(steward_of).is_some());
        self.given_up.retain(|id, given_up| {
            state.volumes().get(id).is_some_and(|volume| volume.epoch == given_up.epoch)
        });
    }
}

/// The volumes that a process has for clients.
pub(super) fn served_by<'a>(
    state: &'a State,
    gateway: &'a GatewayId,
    process: InstanceId,
) -> impl Iterator<Item = (&'a Volume, &'a Attachment)> {
    let attached =
        state.volumes_attached_to(gateway).filter_map(|volume| Some((volume, volume.attachment.as_ref()?)));
    attached.filter(move |(_, attachment)| attachment.instance == process && !attachment.purpose.is_steward())
}

fn steward_of(volume: &Volume) -> Option<&Attachment> {
    volume.attachment.as_ref().filter(|attachment| attachment.purpose.is_steward())
}

pub(super) fn detach(volume: &Volume, attachment: &Attachment, clean: bool) -> Command {
    Command::Detach(Detach {
        volume: volume.name.clone(),
        gateway: attachment.gateway.clone(),
        epoch: attachment.epoch,
        clean,
    })
}

/// `None` while a steward still has something to do. Otherwise, whether all is well.
fn relieved(
    state: &State,
    volume: &Volume,
    report: &AttachmentReport,
    is_out_of_reach: impl Fn(&Replica) -> bool + Copy,
) -> Option<bool> {
    let is_done = || {
        volume
            .segments_at()
            .all(|(at, segment)| report.is_current(at) && is_at_rest(segment, report, is_out_of_reach))
    };
    if !is_hopeless(state, volume) && (volume.is_awaited() || !is_done()) {
        return None;
    }
    let in_sync = |segment: &Segment| segment.members().all(|(replica, _)| report.in_sync(replica));
    Some(!volume.is_changing() && !volume.has_outdated() && volume.served_segments().iter().all(in_sync))
}

/// Whether so many nodes are gone that some segment has no majority left. Then no segment is served, and a steward can
/// only help if the volume may go on with one of two copies.
pub(super) fn is_hopeless(state: &State, volume: &Volume) -> bool {
    let may_shrink = volume.fewest_replicas() == 1;
    let nodes = state.outline(volume).nodes.iter();
    let absent: Vec<_> =
        nodes.filter(|node| state.nodes().get(node).is_none_or(|node| !node.health.is_online())).collect();
    let lacks = |segment: &&Segment| segment.replicas.iter().any(|replica| absent.contains(&&replica.node));
    !absent.is_empty()
        && volume.served_segments().iter().filter(lacks).any(|segment| {
            let members: Vec<_> = segment.members().collect();
            let there = |member: &(&Replica, _)| state.is_there(member.0);
            let one_of_two = segment.voters().count() == 2 && segment.voters().any(|one| state.is_there(one));
            let goes_on = joint::is_majority(&members, |m| m.1, there);
            let shrinks = may_shrink && one_of_two;
            !goes_on && !shrinks
        })
}

/// Whether every member of a segment is in sync or out of reach, and nothing more will happen by itself.
fn is_at_rest(
    segment: &Segment,
    report: &AttachmentReport,
    is_out_of_reach: impl Fn(&Replica) -> bool,
) -> bool {
    let is_final =
        |replica: &Replica| report.in_sync(replica) || report.has_failed(replica) || is_out_of_reach(replica);
    let members: Vec<_> = segment.members().collect();
    let is_joint = segment.change.as_ref().is_some_and(|change| change.stage == ChangeStage::Joint);
    // It will be settled soon.
    let settles = is_joint && joint::is_majority(&members, |m| m.1, |m| report.in_sync(m.0));
    !settles && members.iter().all(|(replica, _)| is_final(replica))
}
