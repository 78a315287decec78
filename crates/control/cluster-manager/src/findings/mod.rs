//! What the leader's duties have found, as far as others read it. A duty that needs a view for its work keeps only its
//! results here, and that work in `duties`.

pub(crate) mod damage;
mod fault;
pub(crate) mod links;
pub(crate) mod repair;
pub(crate) mod setbacks;
pub(crate) mod survey;
pub(crate) mod troubles;
pub(crate) mod turns;

pub(crate) use fault::Fault;

use quoin_cluster::{Segment, State, Volume};
use std::time::Duration;

/// What recovered managers wait for before they adopt what is on the disks (rule C10).
#[derive(Debug)]
pub(crate) enum Awaited {
    /// The inventories of these storage nodes.
    Nodes(Vec<String>),
    /// The operator's consent that these volumes may lose their last writes.
    Consent(Vec<String>),
    /// The end of writes to these volumes.
    Writers(Vec<String>),
}

/// The findings of all duties.
#[derive(Clone, Copy)]
pub(crate) struct Found<'a> {
    /// How long a storage node or a copy may be of no use before it is replaced.
    pub(crate) replace_after: Duration,
    pub(crate) awaited: Option<&'a Awaited>,
    pub(crate) damage: &'a damage::Damage,
    pub(crate) links: &'a links::Links,
    pub(crate) repair: &'a repair::Repair,
    pub(crate) setbacks: &'a setbacks::Setbacks,
    /// `None` until this leader has examined all policies.
    pub(crate) survey: Option<&'a survey::Survey>,
    pub(crate) troubles: &'a troubles::Troubles,
    pub(crate) turns: &'a turns::Turns,
    /// Whether the managers have no majority without some machine that has storage nodes.
    pub(crate) managers_need_a_server: bool,
}

/// Whether so many nodes are absent that a steward cannot help: some segment has no majority, and cannot continue with
/// one of two copies either.
pub(crate) fn is_hopeless(state: &State, volume: &Volume) -> bool {
    let nodes = state.outline(volume).nodes.iter();
    let absent: Vec<_> =
        nodes.filter(|node| state.nodes().get(node).is_none_or(|node| !node.health.is_online())).collect();
    let lacks = |segment: &&Segment| segment.replicas.iter().any(|replica| absent.contains(&&replica.node));
    !absent.is_empty()
        && volume.served_segments().iter().filter(lacks).any(|segment| {
            let one_of_two = segment.voters().count() == 2 && segment.voters().any(|one| state.is_there(one));
            let can_shrink = volume.fewest_replicas() == 1 && one_of_two;
            !state.has_majority(segment) && !can_shrink
        })
}
