//! What storage nodes and gateways watch. A stream begins with everything. After that it has only the volumes and nodes
//! that have changed, if the watcher can put them together.

use crate::view::{cluster_id, gateway_volume, node_addresses, nodes_of, stored_volume};
use quoin_api::v1;
use quoin_cluster::codec::Codec;
use quoin_cluster::{Node, State, Volume};
use quoin_types::{DiskId, GatewayId, NodeId, VolumeId};
use std::collections::BTreeMap;

/// What a stream has sent.
#[derive(Clone, Debug)]
struct Sent {
    takes_differences: bool,
    /// The watcher's revision at the last message.
    revision: Option<u64>,
    /// The volumes with their revisions, in order.
    volumes: Vec<(VolumeId, u64)>,
}

impl Sent {
    fn new(takes_differences: bool) -> Self {
        Self { takes_differences, revision: None, volumes: Vec::new() }
    }

    /// Which of the present volumes to send, and the difference unless that is all of them. `None` without news.
    fn next(
        &mut self,
        state: &State,
        revision: u64,
        present: impl Iterator<Item = (VolumeId, u64)>,
    ) -> Option<(Vec<VolumeId>, Option<v1::Difference>)> {
        let last = self.revision.replace(revision);
        if last == Some(revision) {
            return None;
        }
        let former = std::mem::replace(&mut self.volumes, present.collect());
        // A manager that was admitted again begins with a lower revision, or from a snapshot.
        if !self.takes_differences
            || last.is_none_or(|last| !(state.first_revision()..=revision).contains(&last))
        {
            return Some((self.volumes.iter().map(|(id, _)| *id).collect(), None));
        }
        let (changed, removed) = compare(former, &self.volumes);
        let volumes = changed.iter().chain(&removed).map(|id| id.0).collect();
        Some((changed, Some(v1::Difference { volumes, nodes: Vec::new() })))
    }
}

/// The ids that are new or have another revision, and those that are gone. Both lists are in order.
fn compare<Id: Copy + Ord>(former: Vec<(Id, u64)>, present: &[(Id, u64)]) -> (Vec<Id>, Vec<Id>) {
    let (mut former, mut changed, mut removed) = (former.into_iter().peekable(), Vec::new(), Vec::new());
    for present in present {
        removed.extend(std::iter::from_fn(|| former.next_if(|(id, _)| *id < present.0)));
        if former.next_if(|(id, _)| *id == present.0) != Some(*present) {
            changed.push(present.0);
        }
    }
    (changed, removed.into_iter().chain(former).map(|(id, _)| id).collect())
}

/// The nodes that have members of a gateway's volumes. Each snapshot is news, so this follows the volumes that have
/// changed instead of visiting all.
#[derive(Clone, Default, Debug)]
struct UsedNodes {
    by_volume: BTreeMap<VolumeId, Vec<NodeId>>,
    /// How many of those lists have each node.
    uses: BTreeMap<NodeId, usize>,
}

impl UsedNodes {
    fn add(&mut self, volume: VolumeId, nodes: Vec<NodeId>) {
        nodes.iter().for_each(|node| *self.uses.entry(*node).or_default() += 1);
        self.by_volume.insert(volume, nodes);
    }

    fn remove(&mut self, volume: VolumeId) {
        for node in self.by_volume.remove(&volume).unwrap_or_default() {
            let left = self.uses.remove(&node).expect("it was counted") - 1;
            self.uses.extend((left > 0).then_some((node, left)));
        }
    }
}

/// The stream of the volumes that are attached to a gateway, and of the shared ones that are published to it.
#[derive(Clone, Debug)]
pub struct GatewayWatch {
    gateway: GatewayId,
    sent: Sent,
    used: UsedNodes,
    /// The nodes whose addresses the gateway has, with their revisions.
    nodes: Vec<(NodeId, u64)>,
}

impl GatewayWatch {
    /// A stream that has sent nothing yet.
    pub fn new(gateway: GatewayId, takes_differences: bool) -> Self {
        let (sent, used) = (Sent::new(takes_differences), UsedNodes::default());
        Self { gateway, sent, used, nodes: Vec::new() }
    }

    /// The next message, if there is news. Finding that there is none is cheap.
    pub fn next(&mut self, state: &State) -> Option<v1::GatewayView> {
        let present = state.volumes_watched_by(&self.gateway).map(|volume| (volume.id, volume.revision));
        let (volumes, mut difference) =
            self.sent.next(state, state.gateway_revision(&self.gateway), present)?;
        match &difference {
            Some(difference) => difference.volumes.iter().for_each(|id| self.used.remove(VolumeId(*id))),
            None => self.used = UsedNodes::default(),
        }
        let changed = volumes.iter().map(|id| &state.volumes()[id]);
        let is_here =
            |volume: &&Volume| volume.attachment.as_ref().is_some_and(|at| at.gateway == self.gateway);
        let attached: Vec<&Volume> = changed.clone().filter(is_here).collect();
        let shared = changed.filter(|volume| volume.sharers().any(|gateway| *gateway == self.gateway));
        let published =
            shared.map(|volume| v1::Volume { snapshots: Vec::new(), ..stored_volume(volume, &[]) }).collect();
        attached.iter().for_each(|volume| self.used.add(volume.id, nodes_of(state, [*volume])));
        let mut nodes: Vec<NodeId> = self.used.uses.keys().copied().collect();
        let present = nodes.iter().map(|node| (*node, state.entry_revision(*node))).collect();
        let former = std::mem::replace(&mut self.nodes, present);
        if let Some(difference) = &mut difference {
            let (changed, removed) = compare(former, &self.nodes);
            difference.nodes = changed.iter().chain(&removed).map(|id| id.0).collect();
            nodes = changed;
        }
        Some(v1::GatewayView {
            revision: state.revision(),
            volumes: attached.into_iter().map(gateway_volume).collect(),
            published,
            nodes: node_addresses(state, &nodes),
            cluster_id: cluster_id(state),
            naming: state.naming(),
            difference,
        })
    }
}

/// The stream of the replicas that belong on a disk. Each names the snapshots that its volume keeps. Any other snapshot
/// id that was given out by then was deleted, or ended before it was ready.
#[derive(Clone, Debug)]
pub struct NodeWatch {
    node: NodeId,
    disk: DiskId,
    sent: Sent,
}

impl NodeWatch {
    /// A stream that has sent nothing yet.
    pub fn new(node: NodeId, disk: DiskId, takes_differences: bool) -> Self {
        Self { node, disk, sent: Sent::new(takes_differences) }
    }

    /// The next message, if there is news. Finding that there is none is cheap.
    pub fn next(&mut self, state: &State) -> Option<v1::ReplicaAssignments> {
        // C10: the node would delete snapshots and copies, and overwrite its catalog.
        if state.adoption().is_some() {
            return None;
        }
        let last = self.sent.revision.unwrap_or_default();
        let revision = state.node_revision(self.node).max(state.roster_revision());
        let (volumes, mut difference) = self.sent.next(state, revision, state.volumes_on(self.node))?;
        let roster = match &mut difference {
            None => Some(roster(state, state.nodes().values())),
            Some(_) if last >= state.roster_revision() => None,
            Some(difference) => {
                difference.nodes = state.nodes_changed_after(last).map(|id| id.0).collect();
                Some(roster(state, difference.nodes.iter().filter_map(|id| state.nodes().get(&NodeId(*id)))))
            }
        };
        let here = volumes.iter().flat_map(|id| state.replicas_of(*id, self.node));
        let here = here.filter(|(.., replica)| replica.disk == self.disk);
        let replicas = here.map(|(volume, segment, generation, replica)| v1::ReplicaAssignment {
            replica: replica.id.0,
            volume: volume.id.0,
            segment: segment.index,
            generation: generation.0,
            epoch: volume.epoch.0,
            segment_bytes: volume.segment_bytes,
            state: replica.state.to_message(),
            snapshots: volume.snapshots.iter().map(|snapshot| snapshot.id.0).collect(),
            snapshots_to: state.counters().snapshot,
        });
        Some(v1::ReplicaAssignments {
            revision: state.revision(),
            replicas: replicas.collect(),
            volumes: volumes.iter().map(|id| description(&state.volumes()[id])).collect(),
            roster,
            deleted: state.deleted_volumes().map(|id| id.0).collect(),
            difference,
        })
    }
}

/// A volume without what changes often, because storage nodes write this to their disks.
pub(crate) fn description(volume: &Volume) -> v1::Volume {
    let fewest_voters = volume.fewest_voters() as u32;
    v1::Volume {
        attachment: None,
        publication: None,
        publications: Vec::new(),
        successor: String::new(),
        fewest_voters,
        relocation: volume.relocating.then(v1::Relocation::default),
        epoch: 0,
        revision: 0,
        state: 0,
        ..stored_volume(volume, &[])
    }
}

fn roster<'a>(state: &State, nodes: impl Iterator<Item = &'a Node>) -> v1::Roster {
    let node = |node: &Node| v1::RosterNode {
        id: node.id.0,
        name: node.name.clone(),
        disk: node.disk.0.to_vec(),
        mode: node.mode.to_message(),
        labels: node.roster_labels(),
    };
    v1::Roster {
        nodes: nodes.map(node).collect(),
        quotas: state.quotas().clone(),
        overcommit_percent: state.overcommit_percent(),
        cluster_name: state.chosen_name().unwrap_or_default().to_owned(),
        policies: state.policies().values().map(Codec::to_message).collect(),
        naming: state.chosen_naming().to_message(),
        trust: state.security().has_authority().then(|| state.security().trust().clone()),
        members: state.security().roster_members(),
    }
}

/// The stream of the cluster's trust. It is silent while there is no CA.
#[derive(Clone, Default, Debug)]
pub struct TrustWatch {
    /// The revision of the roster when it last looked.
    revision: Option<u64>,
    sent: v1::Trust,
}

impl TrustWatch {
    /// The next message, if there is news. Finding that there is none is cheap.
    pub fn next(&mut self, state: &State) -> Option<v1::Trust> {
        let (revision, trust) = (state.roster_revision(), state.security().trust());
        // Before a manager has any state, its roster's revision means nothing.
        let is_same = self.revision.replace(revision) == Some(revision) && !self.sent.authorities.is_empty();
        if is_same || self.sent == *trust {
            return None;
        }
        self.sent.clone_from(trust);
        state.trust()
    }
}
