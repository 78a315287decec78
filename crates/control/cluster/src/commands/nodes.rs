//! Storage nodes and their disks.

use super::{Outcome, outdated, retire};
use crate::codec::codec;
use crate::node::{Absences, Mode, Node};
use crate::{ClusterTime, Health, Refusal, State, rules};
use quoin_api::v1;
use quoin_types::{ClusterId, DiskId, InstanceId, NodeId, StartMark};

/// Whether a node of this name may start with an unformatted disk: not while its known disk is needed (rule C2).
/// Asked before the disk is formatted; the registration that follows decides.
pub fn check_unformatted_disk(state: &State, name: &str) -> Result<(), Refusal> {
    rules::check_member_name(name, "a node")?;
    match state.node_named(name) {
        Some(node) => check_old_disk_is_free(state, node, "a disk that is not formatted"),
        None => Ok(()),
    }
}

/// Whether a node's disk may make the start that it asks for (rule C2). Asked before anything on the disk is changed,
/// so that a refused disk stays as it is, and is refused for ever. The registration that follows the start decides.
/// `last_mark` belongs to the disk's last start. If that start has the number known here, it must have the known mark,
/// too.
pub fn check_next_start(state: &State, new: &RegisterNode, last_mark: StartMark) -> Result<(), Refusal> {
    check_registration(state, new)?;
    let known = state.node_named(&new.name);
    check_disk(state, new, known)?;
    let Some(node) = known.filter(|node| node.disk == new.disk) else { return Ok(()) };
    // A process does not ask again once it has made the start, so the start must be new.
    check_start_is_new(new, node)?;
    let known_mark = node.instance.map_or(StartMark::default(), StartMark::from);
    if new.start_count == node.start_count + 1 && !known_mark.may_be(last_mark) {
        return Err(Refusal::DiskCloned {
            name: node.name.clone(),
            disk: node.disk,
            start_count: node.start_count,
        });
    }
    Ok(())
}

/// Registers a storage node that has started.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RegisterNode {
    /// The cluster that its disk belongs to.
    pub cluster_id: ClusterId,
    /// Chosen by its operator.
    pub name: String,
    /// Its disk.
    pub disk: DiskId,
    /// How often that disk has been started, including this start.
    pub start_count: u64,
    /// This process, if the node names it.
    pub instance: Option<InstanceId>,
    /// `host:port` of the data plane.
    pub data_address: String,
    /// `host:port` of health and metrics.
    pub admin_address: String,
    /// The failure domain.
    pub zone: String,
    /// The disk's size.
    pub capacity_bytes: u64,
    /// The software's version.
    pub version: String,
    /// The machine that the node runs on, if it names one. Empty before format 5.
    pub machine: String,
    /// The pool in its settings; empty for the default one.
    pub pool: String,
    /// The device of its filesystem, if it has one. Empty before format 9.
    pub device: String,
    /// The serial numbers of the drives below that. Empty without a device.
    pub serial: String,
}

codec!(RegisterNode <=> v1::RegisterNodeCommand {
    cluster_id, name, disk, start_count, instance, data_address, admin_address, zone, capacity_bytes, version, machine,
    pool, device, serial
});

impl RegisterNode {
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        check_registration(state, self)?;
        let known = state.node_named(&self.name).cloned();
        check_disk(state, self, known.as_ref())?;
        let id = match &known {
            Some(node) => node.id,
            None => state.next_node(),
        };
        let mut node = node_of(id, self, known.as_ref(), state.time);
        let enters_pool = node.pool != self.pool && state.may_enter_pool(id, &self.pool);
        if enters_pool {
            node.pool.clone_from(&self.pool);
        }
        state.nodes.insert(id, node);
        if enters_pool || known.as_ref().is_some_and(|known| known.zone != self.zone) {
            state.index.note_pools(&state.nodes);
            state.relabelled(id);
        }
        if let Some(node) = &known
            && node.disk != self.disk
        {
            retire::retire_disk(state, node, |_| Some((node.id, self.disk)));
        }
        if let Some(known) = &known {
            state.machine_changed(&known.machine, &self.machine);
            if known.machine() != state.nodes[&id].machine() || known.zone != self.zone {
                state.regroup(id);
            }
        }
        note_start(state, self, known.as_ref());
        if enters_pool || known.as_ref().is_none_or(|known| known.disk != self.disk) {
            state.roster_changed(Some(id));
        }
        let moved =
            known.is_none_or(|known| known.data_address != self.data_address || known.name != self.name);
        if moved {
            state.node_moved(id);
        }
        Ok(Outcome::Node(id))
    }
}

fn note_start(state: &mut State, new: &RegisterNode, known: Option<&Node>) {
    let name = &new.name;
    match known {
        None => state.record("node_joined", name, format!("storage node {name} joined the cluster")),
        Some(known) if known.disk != new.disk => {
            state.record("disk_replaced", name, format!("storage node {name} came with another disk"));
        }
        Some(known) if !known.health.is_online() => {
            state.record("node_back", name, format!("storage node {name} is back"));
        }
        Some(_) => {}
    }
}

fn check_registration(state: &State, new: &RegisterNode) -> Result<(), Refusal> {
    let this = state.cluster_id.ok_or(Refusal::ClusterNotInitialised)?;
    if new.cluster_id != this {
        return Err(Refusal::OtherCluster { disk_of: new.cluster_id, this });
    }
    rules::check_member_name(&new.name, "a node")?;
    rules::check_text(&new.data_address, "data address")?;
    rules::check_text(&new.admin_address, "admin address")?;
    rules::check_text(&new.device, "device")?;
    rules::check_text(&new.serial, "serial number")?;
    rules::check_text(&new.zone, "zone")?;
    rules::check_text(&new.version, "version")?;
    rules::check_text(&new.machine, "machine")
}

/// Rule C2: the disk must be the node's own, at a new start, or a new disk that replaces one that is not needed.
fn check_disk(state: &State, new: &RegisterNode, known: Option<&Node>) -> Result<(), Refusal> {
    if state.retired_disks.contains_key(&new.disk) {
        return Err(Refusal::DiskRetired(new.disk));
    }
    if let Some(owner) = state.node_of_disk(new.disk)
        && owner.name != new.name
    {
        let (owner, name) = (owner.name.clone(), new.name.clone());
        return Err(Refusal::DiskOfOtherNode { disk: new.disk, owner, name });
    }
    match known {
        Some(node) if node.disk == new.disk => check_start(new, node),
        Some(node) => check_old_disk_is_free(state, node, &format!("disk {}", new.disk)),
        None => Ok(()),
    }
}

fn check_start(new: &RegisterNode, node: &Node) -> Result<(), Refusal> {
    let again =
        new.start_count == node.start_count && new.instance.is_some() && new.instance == node.instance;
    if again { Ok(()) } else { check_start_is_new(new, node) }
}

fn check_start_is_new(new: &RegisterNode, node: &Node) -> Result<(), Refusal> {
    if new.start_count > node.start_count {
        return Ok(());
    }
    Err(Refusal::StartCountNotAbove {
        name: node.name.clone(),
        disk: node.disk,
        start_count: new.start_count,
        known: node.start_count,
    })
}

fn check_old_disk_is_free(state: &State, node: &Node, new_disk: &str) -> Result<(), Refusal> {
    outdated::check_not_last_resort(state, node)?;
    match state.needed_on(node.id).count() {
        0 => Ok(()),
        _ if state.awaits_new_disk(node) => state.check_refill(node, |_, _| true),
        replicas => Err(Refusal::DiskReplaced {
            name: node.name.clone(),
            disk: new_disk.to_owned(),
            known: node.disk,
            replicas,
        }),
    }
}

/// The node as it registers. It is online, whatever its health was before.
fn node_of(id: NodeId, new: &RegisterNode, known: Option<&Node>, now: ClusterTime) -> Node {
    let mut node = Node {
        id,
        name: new.name.clone(),
        disk: new.disk,
        start_count: new.start_count,
        instance: new.instance,
        data_address: new.data_address.clone(),
        admin_address: new.admin_address.clone(),
        zone: new.zone.clone(),
        capacity_bytes: new.capacity_bytes,
        version: new.version.clone(),
        health: known.map_or(Health::Online, |known| known.health),
        machine: new.machine.clone(),
        mode: known.map_or(Mode::Open, |known| mode_after(known, new)),
        labels: known.map(|known| known.labels.clone()).unwrap_or_default(),
        pool: known.map(|known| known.pool.clone()).unwrap_or_default(),
        configured_pool: new.pool.clone(),
        device: new.device.clone(),
        serial: new.serial.clone(),
        maintenance_until: known.map_or(ClusterTime::ZERO, |known| known.maintenance_until),
        maintenance_owner: known.map(|known| known.maintenance_owner.clone()).unwrap_or_default(),
        disk_record: known
            .filter(|known| known.disk == new.disk)
            .map(|known| known.disk_record)
            .unwrap_or_default(),
        absences: known.map_or(Absences::default(), |known| known.absences),
    };
    node.come_back(now);
    node
}

/// A node is drained because of its disk or its machine. If it comes with another disk, it is meant to be used.
fn mode_after(known: &Node, new: &RegisterNode) -> Mode {
    let is_replaced = known.is_drained() && known.disk != new.disk;
    if is_replaced { Mode::Open } else { known.mode }
}
