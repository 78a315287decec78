//! The storage nodes of a rebuilt state. Their addresses, zones and machines follow when they register.

use super::Unfit;
use crate::codec::Codec;
use crate::health::{Absence, Cause, ClusterTime, Health};
use crate::naming::Naming;
use crate::node::Node;
use crate::policy::Policy;
use crate::rules;
use crate::security::Security;
use crate::state::State;
use quoin_api::v1::{self, Catalog, FoundReplica, Inventory, Roster};
use quoin_types::{ClusterId, DiskId, NodeId};

/// No number gets this high by itself, and adding to it cannot overflow.
const NUMBER_MAX: u64 = 1 << 60;

/// Where the replicas of an inventory are.
type Place = (NodeId, DiskId);

/// Adds a node for each inventory. Returns them in the same order, and the names of the roster's other nodes.
pub(super) fn add_all(
    state: &mut State,
    inventories: &[Inventory],
    roster: Option<&Roster>,
) -> Result<(Vec<Place>, Vec<String>), Unfit> {
    let Roster {
        nodes: mut listed,
        quotas,
        overcommit_percent,
        cluster_name,
        naming,
        policies,
        trust,
        members,
    } = roster.cloned().unwrap_or_default();
    (state.quotas, state.overcommit_percent) = (quotas, overcommit_percent);
    state.security = Security::from_roster(trust.unwrap_or_default(), &members, &listed);
    state.naming = Naming::from_message(naming);
    if rules::check_cluster_name(&cluster_name).is_ok() {
        state.name = cluster_name;
    }
    state.policies = usable(policies).map(|policy| (policy.name.clone(), policy)).collect();
    state.counters.node = listed.iter().map(|node| node.id.min(NUMBER_MAX)).max().unwrap_or(0);
    if let Some(other) = inventories.iter().find(|other| other.cluster_id != inventories[0].cluster_id) {
        return Err(Unfit::TwoClusters(inventories[0].name.clone(), other.name.clone()));
    }
    let mut places = Vec::new();
    for inventory in inventories {
        let (cluster, mut node) =
            read(inventory).ok_or_else(|| Unfit::Invalid(inventory.name.escape_debug().to_string()))?;
        match listed.iter().position(|known| known.disk == inventory.disk).map(|index| listed.remove(index)) {
            Some(known) => {
                (node.id, node.name) = (NodeId(known.id), known.name);
                node.set_roster_labels(known.labels);
                node.mode = Codec::from_message(known.mode).unwrap_or_default();
            }
            None if state.node_of_disk(node.disk).is_some() => return Err(Unfit::Twice(node.name)),
            // It was a member once, and the newest roster no longer has it.
            None if inventory.catalog.is_some() => return Err(Unfit::Retired(node.name)),
            None => node.id = state.next_node(),
        }
        if state.node_named(&node.name).is_some() {
            return Err(Unfit::Twice(node.name));
        }
        state.cluster_id = Some(cluster);
        places.push((node.id, node.disk));
        state.nodes.insert(node.id, node);
    }
    state.index.note_pools(&state.nodes);
    Ok((places, listed.into_iter().map(|node| node.name).collect()))
}

/// The policies of a roster that make sense.
pub(super) fn usable(policies: Vec<v1::Policy>) -> impl Iterator<Item = Policy> {
    let policies = policies.into_iter().filter_map(|stored| Policy::from_message(stored).ok());
    policies.filter(|policy| policy.check().is_ok())
}

/// The cluster and the stopped node of an inventory, if all of it is within the limits.
fn read(inventory: &Inventory) -> Option<(ClusterId, Node)> {
    rules::check_member_name(&inventory.name, "a node").ok()?;
    let node = Node {
        name: inventory.name.clone(),
        disk: DiskId::from_slice(&inventory.disk)?,
        start_count: inventory.start_count,
        capacity_bytes: inventory.capacity_bytes,
        health: Health::Unreachable(Absence { cause: Cause::Left, since: ClusterTime::ZERO }),
        ..Node::default()
    };
    let cluster = ClusterId::from_slice(&inventory.cluster_id)?;
    is_within_limits(inventory).then_some((cluster, node))
}

/// Whether an inventory's replicas and catalog have only numbers that can occur.
pub(super) fn is_within_limits(inventory: &Inventory) -> bool {
    let is_possible = |replica: &FoundReplica| {
        let numbers = [
            replica.id,
            replica.volume,
            replica.generation,
            replica.promised_epoch,
            replica.epoch,
            replica.seq,
        ];
        let end = replica.segment_bytes.saturating_mul(u64::from(replica.segment) + 1);
        numbers.iter().chain(&replica.snapshots).all(|number| *number < NUMBER_MAX)
            && rules::check_size(end, replica.segment_bytes).is_ok()
    };
    inventory.replicas.iter().all(is_possible) && inventory.catalog.iter().all(can_count_on_from)
}

/// Whether the state's revision and ids can continue after those of a catalog.
fn can_count_on_from(catalog: &Catalog) -> bool {
    let restores = catalog.descriptions().flat_map(|(_, volume)| &volume.restores).map(|restore| &restore.id);
    restores.chain(&catalog.deleted).chain([&catalog.revision]).all(|number| *number < NUMBER_MAX)
}
