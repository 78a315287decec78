//! H1: what a volume needs to serve its clients, and what happens to it without some machines. The verdict, maintenance,
//! forecasts and warnings all ask here. They differ only in how sure they must be before they rely on a copy or a manager.

use super::View;
use super::lineage::inherited;
use super::standing::{Basis, Loss, Standing};
use quoin_api::v1::LossEffect;
use quoin_cluster::majority::Tally;
use quoin_cluster::{Process, Replica, Segment, Volume};
use quoin_types::{NodeId, ReplicaRole};
use std::collections::BTreeSet;

/// Some copies or movers, of which a volume needs enough.
#[derive(PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Need {
    pub(crate) kind: Kind,
    pub(crate) members: Vec<Member>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Kind {
    /// The voters of a segment. A joint configuration has two such sets (rule C1).
    Voters,
    /// Those that it has after its change, or when outdated copies vote again (rule D1). That may be any moment now.
    ComingVoters,
    /// The copies of a segment that it inherits, or the movers that serve its backup. One is enough (rule N7).
    Source,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Member {
    pub(crate) process: Process,
    pub(crate) standing: Standing,
    /// Whether its node reports damage in the volume. That may be in the same place on all such nodes.
    pub(crate) is_damaged: bool,
}

impl Need {
    /// The nodes of the copies that have such a standing.
    pub(crate) fn nodes(&self, is_so: fn(Standing) -> bool) -> impl Iterator<Item = NodeId> {
        self.members.iter().filter(move |it| is_so(it.standing)).filter_map(|it| it.process.node())
    }

    /// What happens if the processes that `stops` accepts go, and only members that `counts` accepts are relied on.
    /// `may_go_alone` says whether one of two copies would be allowed to continue (rule C3).
    pub(crate) fn without(
        &self,
        stops: impl Fn(&Process) -> bool,
        counts: impl Fn(&Member) -> bool,
        may_go_alone: bool,
    ) -> Option<LossEffect> {
        let lost = self.members.iter().filter(|member| stops(&member.process)).count();
        let left = Tally::of(&self.members, |member| counts(member) && !stops(&member.process));
        let sound = self.members.iter().filter(|member| counts(member) && !member.is_damaged);
        let sound = Tally::of(sound, |member| !stops(&member.process));
        match self.kind {
            _ if lost == 0 && left.voters > 0 => None,
            Kind::Source => (left.good == 0).then_some(LossEffect::NoSource),
            Kind::Voters if lost == left.voters => Some(LossEffect::NoCopy),
            _ if !left.serves(may_go_alone) => Some(LossEffect::NoMajority),
            // Damage in all copies does not count: it may be beyond repair, and then no machine could ever stop.
            _ => (sound.voters > 0 && sound.good == 0).then_some(LossEffect::Damaged),
        }
    }
}

impl View<'_> {
    /// All that a volume needs. The copies of itself or of a source are left out unless `is_of_interest` accepts their volume.
    pub(crate) fn needs(
        &self,
        volume: &Volume,
        mut is_of_interest: impl FnMut(&Volume) -> bool,
    ) -> BTreeSet<Need> {
        let mut needs = BTreeSet::new();
        if is_of_interest(volume) {
            volume.served_segments().iter().for_each(|segment| self.add_voters(volume, segment, &mut needs));
        }
        // No client waits for a standby.
        if volume.source.is_none() || volume.standby.is_some() {
            return needs;
        }
        if let Some(restore) = volume.restoring() {
            let members = self.movers_for(restore).into_iter().map(|(_, mover)| Member {
                process: Process::Mover(mover.name.clone()),
                standing: match mover.restore_troubles.get(&restore.id) {
                    Some(trouble) if !trouble.is_damage => Standing::Gone(Loss::Failed),
                    _ => Standing::Current(Basis::InSync),
                },
                is_damaged: false,
            });
            needs.insert(Need { kind: Kind::Source, members: members.collect() });
        }
        for (source, from) in self.ancestors(volume).filter(|(_, from)| is_of_interest(from)) {
            let members = |segment: &Segment| segment.voters().map(|copy| self.member(from, copy)).collect();
            needs.extend(inherited(source, from).map(|it| Need { kind: Kind::Source, members: members(it) }));
        }
        needs
    }

    fn add_voters(&self, volume: &Volume, segment: &Segment, needs: &mut BTreeSet<Need>) {
        for half in [ReplicaRole::Outgoing, ReplicaRole::Incoming] {
            let voters = segment.members().filter(|(_, role)| [ReplicaRole::Voter, half].contains(role));
            needs.insert(Need {
                kind: Kind::Voters,
                members: voters.map(|(copy, _)| self.member(volume, copy)).collect(),
            });
        }
        if segment.change.is_none() && segment.outdated().next().is_none() {
            return;
        }
        let coming = |copy: &Replica| match segment.role(copy) {
            Some(ReplicaRole::Learner) => {
                Member { standing: Standing::Current(Basis::Awaited), ..self.member(volume, copy) }
            }
            _ => self.member(volume, copy),
        };
        let next = Vec::from_iter(segment.next_voters().map(coming));
        let may_return = |copy: &&Replica| {
            next.len() < volume.settings.replicas as usize
                && self.standing(volume, copy) != Standing::Gone(Loss::Failed)
        };
        // Outdated copies catch up in any order.
        let returning = Vec::from_iter(segment.outdated().filter(may_return).map(coming));
        for added in returning.chunks(1).chain([&[], returning.as_slice()]) {
            needs.insert(Need { kind: Kind::ComingVoters, members: [&next, added].concat() });
        }
    }

    fn member(&self, volume: &Volume, copy: &Replica) -> Member {
        let report = self.state.nodes().get(&copy.node).and_then(|node| self.live.node_report(node));
        let is_damaged = report.is_some_and(|report| report.damaged_volumes.contains_key(&volume.id.0));
        Member { process: Process::Node(copy.node), standing: self.standing(volume, copy), is_damaged }
    }

    /// C3: whether one of two copies can continue alone, whichever machine goes. A majority of the managers must agree
    /// to that, and some of them may be on that machine.
    pub(crate) fn can_continue_alone(&self, volume: &Volume) -> bool {
        volume.may_shrink() && self.state.managers().len() >= 3 && !self.duties.managers_need_a_server
    }
}
