//! Q2: looks for the effect of a fault. What its program says proves nothing.

use crate::{Fault, Kind, Member, Sight, Trouble, Verdict};
use quoin_api::v1::{NodeHealth, ReplicaHealth, ReplicaReason};

/// What has been seen since just before a fault.
pub(crate) struct Watch {
    pub(crate) fault: Fault,
    life_before: Option<Life>,
    was_missed: bool,
    has_new_life: bool,
}

/// What changes when a process is replaced.
#[derive(PartialEq, Eq)]
enum Life {
    Start(u64),
    Term(u64),
    Instance(Vec<u8>),
}

fn life(member: &Member, sight: &Sight) -> Option<Life> {
    Some(match member {
        Member::Node(name) => Life::Start(sight.node(name)?.start_count),
        Member::Manager(_) => Life::Term(sight.status.raft_term),
        Member::Gateway(name) => {
            let gateway = sight.status.gateways.iter().find(|one| one.id == *name && one.online)?;
            Life::Instance(gateway.instance.clone())
        }
    })
}

impl Watch {
    pub(crate) fn new(fault: Fault, before: &Sight) -> Self {
        Self { life_before: life(&fault.member, before), fault, was_missed: false, has_new_life: false }
    }

    pub(crate) fn see(&mut self, sight: &Sight) {
        let life = life(&self.fault.member, sight);
        self.has_new_life |=
            self.life_before.as_ref().zip(life.as_ref()).is_some_and(|(before, now)| before != now);
        self.was_missed |= match &self.fault.member {
            // A copy on a slow disk has to catch up even without a fault. One of two may be left out between two looks.
            Member::Node(name) => sight.copy_on(name).is_some_and(|copy| {
                copy.health() == ReplicaHealth::Missing || copy.reason() == ReplicaReason::Outdated
            }),
            Member::Manager(_) => false,
            Member::Gateway(_) => sight.volume.silent_gateway().is_some(),
        };
    }

    /// Whether the managers know that something has happened to the victim.
    pub(crate) fn has_begun(&self) -> bool {
        self.was_missed || self.has_new_life
    }

    /// Why the fault is not over. A cluster that has rebuilt a storage node's copies is healthy without it.
    pub(crate) fn absence(&self, sight: &Sight) -> Option<String> {
        let Member::Node(name) = &self.fault.member else { return None };
        let is_back = sight.node(name).is_some_and(|node| node.health() == NodeHealth::Online);
        (!is_back).then(|| format!("storage node {name} has not come back"))
    }

    /// Which effect was not seen. A killed process may be back before anybody misses it, but it is a new one.
    pub(crate) fn lack(&self) -> Option<String> {
        match &self.fault.member {
            Member::Node(name) if matches!(self.fault.kind, Kind::Freeze | Kind::Cut) => {
                (!self.was_missed).then(|| format!("the copy on {name} was never missing"))
            }
            _ if self.has_new_life => None,
            Member::Node(name) | Member::Gateway(name) => Some(format!("{name} was not restarted")),
            Member::Manager(_) => Some("there was no election".to_owned()),
        }
    }
}

/// Q4: a copy that the gateway has given up (W3). The managers replace it within seconds, and then all copies are equal.
pub(crate) fn failed_copy(sight: &Sight, fault: Option<&Fault>) -> Option<Trouble> {
    let copy = sight.copies().find(|copy| copy.health() == ReplicaHealth::Failed)?;
    let node = sight.node_name(copy.node);
    let text = format!("the copy on storage node {node} has failed ({})", copy.detail);
    let victim = Member::Node(node);
    Some(match fault.is_some_and(|fault| fault.kind == Kind::Reboot && fault.member == victim) {
        true => Verdict::WrongData.because(format!("{text}: its disk does not honour flushes")),
        false => Verdict::Failed.because(text),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sight::tests::three_machines;
    use std::time::Duration;

    fn fault(kind: Kind) -> Fault {
        let member = Member::Node("host-1-a".to_owned());
        Fault { kind, machine: "host-1".to_owned(), member, length: Duration::ZERO }
    }

    fn with_copy(index: usize, health: ReplicaHealth) -> Sight {
        let mut sight = three_machines();
        sight.volume.segments[0].replicas[index].set_health(health);
        sight
    }

    #[test]
    fn only_the_right_effect_on_the_right_victim_counts() {
        let noticed = |sight: &Sight| {
            Kind::ALL.map(|kind| {
                let mut watch = Watch::new(fault(kind), &three_machines());
                watch.see(sight);
                watch.lack().is_none()
            })
        };
        assert_eq!(noticed(&with_copy(1, ReplicaHealth::Missing)), [false; 4]);
        assert_eq!(noticed(&with_copy(0, ReplicaHealth::Unknown)), [false; 4]);
        assert_eq!(noticed(&with_copy(0, ReplicaHealth::CatchingUp)), [false; 4]);
        assert_eq!(noticed(&with_copy(0, ReplicaHealth::Missing)), [false, true, true, false]);
        let mut restarted = three_machines();
        restarted.status.nodes[0].start_count += 1;
        assert_eq!(noticed(&restarted), [true, false, false, true]);
    }

    #[test]
    fn a_disk_is_only_said_to_ignore_flushes_after_its_own_reboot() {
        let found =
            |index, kind| failed_copy(&with_copy(index, ReplicaHealth::Failed), Some(&fault(kind))).unwrap();
        let lost = found(0, Kind::Reboot);
        assert!(lost.verdict == Verdict::WrongData && lost.text.contains("host-1-a"), "{lost:?}");
        assert_eq!([found(0, Kind::Kill).verdict, found(1, Kind::Reboot).verdict], [Verdict::Failed; 2]);
    }
}
