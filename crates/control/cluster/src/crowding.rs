//! Finds the copies that share a machine or a zone, and that the managers may move apart by themselves (rule C9).

use crate::{Node, Reason, Replica, Segment};
use quoin_types::NodeId;
use std::collections::{BTreeMap, BTreeSet};

/// What fails as a whole.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Domain {
    Machine,
    Zone,
}

impl Domain {
    /// The most important first.
    pub(crate) const ALL: [Self; 2] = [Self::Machine, Self::Zone];

    /// The same for all nodes in one machine or zone. A node without a machine counts as a machine of its own.
    pub(crate) fn of(self, node: &Node) -> (&str, Option<NodeId>) {
        match self {
            Self::Machine => (node.machine(), node.machine().is_empty().then_some(node.id)),
            Self::Zone => (&node.zone, None),
        }
    }

    /// Whether a copy is moved out of a domain that it shares. For zones, that is only so if an outage may have put it
    /// there. Otherwise the first node of a new zone would get a copy of everything.
    fn releases(self, copy: &Replica) -> bool {
        self == Self::Machine
            || matches!(
                copy.reason,
                Reason::Degraded | Reason::Repair | Reason::Drain | Reason::Spread | Reason::Relocation
            )
    }

    /// The voter that should move to another machine or zone, and how many of those its segment is in now. Copies stay
    /// together if an operator has put one of them there.
    pub(crate) fn crowded<'a>(
        self,
        segment: &'a Segment,
        nodes: &BTreeMap<NodeId, Node>,
    ) -> Option<(&'a Replica, usize)> {
        let place = |copy: &Replica| nodes.get(&copy.node).map(|node| self.of(node));
        let neighbours = |copy: &'a Replica| {
            segment.voters().filter(move |other| other.id != copy.id && place(other) == place(copy))
        };
        let is_chosen = |copy: &Replica| copy.reason == Reason::Requested;
        let may_leave = |copy: &&'a Replica| {
            self.releases(copy)
                && neighbours(copy).next().is_some()
                && !is_chosen(copy)
                && !neighbours(copy).any(|other| is_chosen(other) && other.id > copy.id)
        };
        let leaving =
            segment.voters().filter(may_leave).max_by_key(|copy| (neighbours(copy).count(), copy.id))?;
        Some((leaving, segment.voters().map(place).collect::<BTreeSet<_>>().len()))
    }
}
