//! What happens to a volume if a machine goes. The verdict, the problems and the check before maintenance all ask here.
//! They differ only in which copies and managers they rely on.

use super::View;
use quoin_api::v1;
use quoin_cluster::Volume;
use quoin_cluster::majority::Tally;
use quoin_types::NodeId;

/// The reasons why a segment needs a machine.
pub(crate) struct Harm {
    /// Too few copies would be left, so clients would wait.
    pub(crate) stalls: bool,
    /// The machine has the last undamaged copies, so reads could fail. Damage in all copies does not count: it may be
    /// beyond repair, and then no machine could ever stop.
    pub(crate) exposes_damage: bool,
}

impl Harm {
    /// What happens to one of a segment's `halves` if the nodes that `stops` accepts go. `damaged` are the nodes that
    /// report damage in the volume. They do not say where it is, so it may be in the same place on all of them.
    pub(crate) fn of(
        half: &[&v1::Replica],
        can_continue_alone: bool,
        damaged: &[NodeId],
        is_reliable: impl Fn(&v1::Replica) -> bool,
        stops: impl Fn(NodeId) -> bool,
    ) -> Self {
        let reliable = || half.iter().filter(|copy| is_reliable(copy)).map(|copy| NodeId(copy.node));
        let left = Tally { good: reliable().filter(|node| !stops(*node)).count(), voters: half.len() };
        let can_shrink = can_continue_alone && left == Tally { good: 1, voters: 2 };
        let mut undamaged = reliable().filter(|node| !damaged.contains(node)).map(stops);
        Self {
            stalls: !left.has_majority() && !can_shrink,
            exposes_damage: !damaged.is_empty()
                && undamaged.next() == Some(true)
                && undamaged.all(|goes| goes),
        }
    }
}

impl View<'_> {
    /// Whether a copy is known to have all of a volume's writes: its gateway says so, or it was left complete and nothing
    /// has happened to it since.
    pub(crate) fn is_good(&self, volume: &Volume, copy: &v1::Replica) -> bool {
        match copy.health() {
            v1::ReplicaHealth::Unknown => {
                volume.attachment.is_none()
                    && !volume.dirty
                    && copy.state() == v1::ReplicaState::Ready
                    && !self.is_doubted_by(volume, NodeId(copy.node))
                    && !self.has_cut_link(NodeId(copy.node))
            }
            health => health == v1::ReplicaHealth::InSync,
        }
    }

    /// C3: whether one of two copies can continue alone, whichever machine goes. A majority of the managers must agree
    /// to that, and some of them may be on that machine.
    pub(crate) fn can_continue_alone(&self, volume: &Volume) -> bool {
        volume.may_shrink() && self.state.managers().len() >= 3 && !self.duties.managers_need_a_server
    }
}
