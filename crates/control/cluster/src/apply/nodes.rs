//! Storage nodes and their disks.

use super::{outdated, retire};
use crate::command::{Outcome, RegisterNode};
use crate::health::{ClusterTime, Health};
use crate::node::{Absences, Mode, Node};
use crate::refusal::Refusal;
use crate::rules;
use crate::state::State;
use quoin_types::{NodeId, StartMark};

/// Whether a node of this name may start with an unformatted disk: not while its known disk is needed (rule C2).
/// Asked before the disk is formatted; the registration that follows decides.
pub fn check_unformatted_disk(state: &State, name: &str) -> Result<(), Refusal> {
    rules::check_member_name(name, "a node")?;
    match state.node_named(name) {
        Some(node) => check_old_disk_is_free(state, node, "a disk that is not formatted"),
        None => Ok(()),
    }
}

/// Whether a node's disk may make the start that is asked for (rule C2). Asked before anything on the disk is changed,
/// so that a refused disk stays as it is, and is refused for ever. The registration that follows the start decides.
/// `last_mark` belongs to the disk's last start. If that start has the number known here, it must have the known mark,
/// too.
pub fn check_next_start(state: &State, asked: &RegisterNode, last_mark: StartMark) -> Result<(), Refusal> {
    check_asked(state, asked)?;
    let known = state.node_named(&asked.name);
    check_disk(state, asked, known)?;
    let Some(node) = known.filter(|node| node.disk == asked.disk) else { return Ok(()) };
    // A process does not ask again once it has made the start, so the start must be new.
    check_start_is_new(asked, node)?;
    let known_mark = node.instance.map_or(StartMark::default(), StartMark::from);
    if asked.start_count == node.start_count + 1 && !known_mark.may_be(last_mark) {
        return Err(Refusal::DiskCloned {
            name: node.name.clone(),
            disk: node.disk,
            start_count: node.start_count,
        });
    }
    Ok(())
}

pub(super) fn register(state: &mut State, asked: &RegisterNode) -> Result<Outcome, Refusal> {
    check_asked(state, asked)?;
    let known = state.node_named(&asked.name).cloned();
    check_disk(state, asked, known.as_ref())?;
    let id = match &known {
        Some(node) => node.id,
        None => state.next_node(),
    };
    state.nodes.insert(id, node_of(id, asked, known.as_ref(), state.time));
    if let Some(node) = &known
        && node.disk != asked.disk
    {
        retire::retire_disk(state, node, |_| Some((node.id, asked.disk)));
    }
    if let Some(known) = &known {
        state.machine_changed(&known.machine, &asked.machine);
        if known.machine() != state.nodes[&id].machine() {
            state.regroup(id);
        }
    }
    note_start(state, asked, known.as_ref());
    let moved =
        known.is_none_or(|known| known.data_address != asked.data_address || known.name != asked.name);
    if moved {
        state.node_moved(id);
    }
    Ok(Outcome::Node(id))
}

fn note_start(state: &mut State, asked: &RegisterNode, known: Option<&Node>) {
    let name = &asked.name;
    match known {
        None => state.record("node_joined", name, format!("storage node {name} joined the cluster")),
        Some(known) if known.disk != asked.disk => {
            state.record("disk_replaced", name, format!("storage node {name} came with another disk"));
        }
        Some(known) if !known.health.is_online() => {
            state.record("node_back", name, format!("storage node {name} is back"));
        }
        Some(_) => {}
    }
}

fn check_asked(state: &State, asked: &RegisterNode) -> Result<(), Refusal> {
    let this = state.cluster_id.ok_or(Refusal::ClusterNotInitialised)?;
    if asked.cluster_id != this {
        return Err(Refusal::OtherCluster { disk_of: asked.cluster_id, this });
    }
    rules::check_member_name(&asked.name, "a node")?;
    rules::check_text(&asked.data_address, "data address")?;
    rules::check_text(&asked.admin_address, "admin address")?;
    rules::check_text(&asked.zone, "zone")?;
    rules::check_text(&asked.version, "version")?;
    rules::check_text(&asked.machine, "machine")
}

/// Rule C2: the disk must be the node's own, at a new start, or a new disk that replaces one that is not needed.
fn check_disk(state: &State, asked: &RegisterNode, known: Option<&Node>) -> Result<(), Refusal> {
    if state.retired_disks.contains_key(&asked.disk) {
        return Err(Refusal::DiskRetired(asked.disk));
    }
    if let Some(owner) = state.node_of_disk(asked.disk)
        && owner.name != asked.name
    {
        let (owner, name) = (owner.name.clone(), asked.name.clone());
        return Err(Refusal::DiskOfOtherNode { disk: asked.disk, owner, name });
    }
    match known {
        Some(node) if node.disk == asked.disk => check_start(asked, node),
        Some(node) => check_old_disk_is_free(state, node, &format!("disk {}", asked.disk)),
        None => Ok(()),
    }
}

fn check_start(asked: &RegisterNode, node: &Node) -> Result<(), Refusal> {
    let again =
        asked.start_count == node.start_count && asked.instance.is_some() && asked.instance == node.instance;
    if again { Ok(()) } else { check_start_is_new(asked, node) }
}

fn check_start_is_new(asked: &RegisterNode, node: &Node) -> Result<(), Refusal> {
    if asked.start_count > node.start_count {
        return Ok(());
    }
    Err(Refusal::StartCountNotAbove {
        name: node.name.clone(),
        disk: node.disk,
        start_count: asked.start_count,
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
fn node_of(id: NodeId, asked: &RegisterNode, known: Option<&Node>, now: ClusterTime) -> Node {
    let mut node = Node {
        id,
        name: asked.name.clone(),
        disk: asked.disk,
        start_count: asked.start_count,
        instance: asked.instance,
        data_address: asked.data_address.clone(),
        admin_address: asked.admin_address.clone(),
        zone: asked.zone.clone(),
        capacity_bytes: asked.capacity_bytes,
        version: asked.version.clone(),
        health: known.map_or(Health::Online, |known| known.health),
        machine: asked.machine.clone(),
        mode: known.map_or(Mode::Open, |known| mode_after(known, asked)),
        labels: known.map(|known| known.labels.clone()).unwrap_or_default(),
        excused_until: known.map_or(ClusterTime::ZERO, |known| known.excused_until),
        absences: known.map_or(Absences::default(), |known| known.absences),
    };
    node.come_back(now);
    node
}

/// A node is drained because of its disk or its machine. If it comes with another disk, it is meant to be used.
fn mode_after(known: &Node, asked: &RegisterNode) -> Mode {
    let is_replaced = known.is_drained() && known.disk != asked.disk;
    if is_replaced { Mode::Open } else { known.mode }
}
