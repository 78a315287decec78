//! What operators want of storage nodes and machines.

use super::Outcome;
use crate::codec::codec;
use crate::{ClusterTime, Labels, Mode, Process, Refusal, State, rules};
use quoin_api::v1;
use quoin_types::NodeId;
use std::collections::BTreeSet;

/// Sets whether a storage node gets new replicas, and whether it keeps those that it has.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SetNodeMode {
    /// The node.
    pub node: NodeId,
    /// What its operator wants of it.
    pub mode: Mode,
}

codec!(SetNodeMode <=> v1::SetNodeModeCommand { node, mode });

impl SetNodeMode {
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let Self { node: id, mode } = *self;
        let node = state.nodes.get_mut(&id).ok_or(Refusal::NodeUnknown(id))?;
        let (before, name) = (std::mem::replace(&mut node.mode, mode), node.name.clone());
        if before != mode {
            let (kind, what) = match mode {
                Mode::Open => ("node_opened", "gets new copies again"),
                Mode::Cordoned => ("node_cordoned", "was cordoned"),
                Mode::Draining => ("node_draining", "is being drained"),
            };
            state.record(kind, &name, format!("storage node {name} {what}"));
        }
        state.roster_changed(Some(id));
        Ok(Outcome::Node(id))
    }
}

/// Changes the labels of a storage node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LabelNode {
    /// The node.
    pub node: NodeId,
    /// The labels to set.
    pub set: Labels,
    /// The keys of the labels to remove.
    pub remove: Vec<String>,
}

codec!(LabelNode <=> v1::LabelNodeCommand { node, set, remove });

impl LabelNode {
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let Self { node: id, ref set, ref remove } = *self;
        let node = state.nodes.get_mut(&id).ok_or(Refusal::NodeUnknown(id))?;
        let mut labels = node.labels.clone();
        labels.retain(|key, _| !remove.contains(key));
        labels.extend(set.clone());
        rules::check_labels(&labels)?;
        if labels != node.labels {
            node.labels = labels;
            let name = node.name.clone();
            state.record("node_labelled", &name, format!("the labels of storage node {name} were changed"));
            state.relabelled(id);
        }
        state.roster_changed(Some(id));
        Ok(Outcome::Node(id))
    }
}

/// Announces that storage nodes will be away for a while.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AnnounceMaintenance {
    /// The nodes: all those of a machine.
    pub nodes: Vec<NodeId>,
    /// The leader's cluster time.
    pub at: ClusterTime,
    /// When their absence begins to count; `at` if the maintenance is over.
    pub until: ClusterTime,
    /// Who asks, if they say. An owner ends no maintenance but its own.
    pub owner: String,
}

codec!(AnnounceMaintenance <=> v1::AnnounceMaintenanceCommand { nodes, owner; at: cluster_time_ms, until: until_ms });

impl AnnounceMaintenance {
    /// The time is recorded as well: otherwise the next leader's clock could begin far behind, and the
    /// maintenance would last much longer.
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let Self { ref nodes, at, until, ref owner } = *self;
        if let Some(unknown) = nodes.iter().find(|id| !state.nodes.contains_key(id)) {
            return Err(Refusal::NodeUnknown(*unknown));
        }
        state.time = state.time.max(at);
        let minutes = until.since(at).as_secs().div_ceil(60);
        for id in nodes {
            let Some(node) = state.nodes.get_mut(id) else { continue };
            if until <= at && !may_end(owner, &node.maintenance_owner) {
                continue;
            }
            node.maintenance_until = until;
            node.maintenance_owner.clone_from(owner);
            let name = node.name.clone();
            if minutes > 0 {
                let text =
                    format!("storage node {name} may be away for {minutes} minutes{}", on_behalf(owner));
                state.record("maintenance_announced", &name, text);
            } else {
                state.record(
                    "maintenance_over",
                    &name,
                    format!("the maintenance of storage node {name} is over"),
                );
            }
        }
        Ok(Outcome::Done)
    }
}

/// Like [`AnnounceMaintenance`], for a machine with managers and no storage nodes, such as a witness.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AnnounceManagerMaintenance {
    /// The machine's name.
    pub machine: String,
    /// The addresses of its managers.
    pub managers: BTreeSet<String>,
    /// The leader's cluster time.
    pub at: ClusterTime,
    /// When the maintenance ends.
    pub until: ClusterTime,
    /// Who asks, if they say. An owner ends no maintenance but its own.
    pub owner: String,
}

codec!(AnnounceManagerMaintenance <=> v1::AnnounceManagerMaintenanceCommand {
    machine, managers, owner; at: cluster_time_ms, until: until_ms
});

impl AnnounceManagerMaintenance {
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let Self { ref machine, ref managers, at, until, ref owner } = *self;
        if !managers.iter().all(|address| state.managers.values().any(|known| known.address == *address)) {
            return Err(Refusal::OtherManagers);
        }
        state.time = state.time.max(at);
        let is_own =
            |address: &String| may_end(owner, state.maintenance_owner(&Process::Manager(address.clone())));
        if until <= at && !managers.iter().all(is_own) {
            return Ok(Outcome::Done);
        }
        state.manager_maintenance.extend(managers.iter().map(|address| (address.clone(), until)));
        state.manager_maintenance.retain(|_, end| *end > at);
        let owners = &mut state.manager_maintenance_owners;
        owners.extend(managers.iter().map(|address| (address.clone(), owner.clone())));
        owners.retain(|address, owner| !owner.is_empty() && state.manager_maintenance.contains_key(address));
        let (kind, text) = match until.since(at).as_secs().div_ceil(60) {
            0 => ("maintenance_over", format!("the maintenance of machine {machine} is over")),
            minutes => (
                "maintenance_announced",
                format!("machine {machine} may be away for {minutes} minutes{}", on_behalf(owner)),
            ),
        };
        state.record(kind, machine, text);
        Ok(Outcome::Done)
    }
}

/// Operators name no owner, and may end any maintenance.
fn may_end(asker: &str, owner: &str) -> bool {
    asker.is_empty() || asker == owner
}

fn on_behalf(owner: &str) -> String {
    if owner.is_empty() { String::new() } else { format!(", for {owner}") }
}

impl State {
    /// The owner of this very process's last maintenance; empty if it had none.
    pub fn maintenance_owner(&self, process: &Process) -> &str {
        let owner = match process {
            Process::Node(id) => self.nodes.get(id).map(|node| &node.maintenance_owner),
            Process::Manager(address) => self.manager_maintenance_owners.get(address),
            Process::Gateway(_) | Process::Mover(_) => None,
        };
        owner.map_or("", String::as_str)
    }

    /// When the maintenance that was announced for this very process ends, or has ended.
    pub fn maintenance_until(&self, process: &Process) -> ClusterTime {
        let until = match process {
            Process::Node(id) => self.nodes.get(id).map(|node| node.maintenance_until),
            Process::Manager(address) => self.manager_maintenance.get(address).copied(),
            Process::Gateway(_) | Process::Mover(_) => None,
        };
        until.unwrap_or(ClusterTime::ZERO)
    }
}
