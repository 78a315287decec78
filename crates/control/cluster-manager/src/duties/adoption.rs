//! C10: after a recovery, collects the inventories of all disks, and adopts what they know.

use super::Duty;
use crate::findings::Awaited;
use crate::view::View;
use crate::watch::description;
use prost::Message as _;
use quoin_api::v1::Inventory;
use quoin_cluster::commands::Detach;
use quoin_cluster::rebuild::adoption::{Obstacle, Plan, Positions, is_usable, plan};
use quoin_cluster::{Command, Node, State};
use quoin_types::VolumeId;
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(crate) struct Adoption {
    inventories: Vec<Inventory>,
    /// The revision that the last plan was made from, unless an inventory has come since.
    planned_at: Option<u64>,
    /// What the last round of inventories said about the volumes that get new voters.
    positions: BTreeMap<VolumeId, (String, Positions)>,
    pub(super) awaited: Option<Awaited>,
}

impl Adoption {
    /// Takes the inventory in a node's heartbeat, and returns whether the node is asked for one.
    pub(crate) fn hear(&mut self, state: &State, node: &Node, inventory: Option<&[u8]>) -> bool {
        if state.adoption().is_none() || self.inventories.iter().any(|known| known.disk == node.disk.0) {
            return false;
        }
        let Some(inventory) = inventory.and_then(|bytes| Inventory::decode(bytes).ok()).filter(is_usable)
        else {
            return true;
        };
        self.inventories.push(Inventory { disk: node.disk.0.to_vec(), ..inventory });
        self.planned_at = None;
        false
    }

    /// The nodes take their inventories at different moments, so positions can only be compared if two rounds agree on
    /// them. Until then, their volumes are taken from their gateways.
    fn settle(&mut self, state: &State, Plan { command, positions }: Plan) -> Vec<Command> {
        let moving: Vec<_> =
            positions.iter().filter(|(id, now)| self.positions.get(id) != Some(now)).collect();
        if moving.is_empty() {
            return vec![command.into()];
        }
        let written = moving.iter().filter(|(id, _)| self.positions.contains_key(id));
        let written: Vec<String> = written.map(|(_, (name, _))| name.clone()).collect();
        let detaches = moving.iter().filter_map(|(id, _)| detach(state, **id)).collect();
        self.awaited = (!written.is_empty()).then_some(Awaited::Writers(written));
        self.positions = positions;
        self.inventories.clear();
        detaches
    }
}

impl Duty for Adoption {
    fn run(&mut self, View { state, .. }: View<'_>) -> Vec<Command> {
        let Some(adoption) = state.adoption() else {
            *self = Self::default();
            return Vec::new();
        };
        if self.planned_at.replace(state.revision()) == Some(state.revision()) {
            return Vec::new();
        }
        match plan(state, adoption, &self.inventories, description) {
            Ok(plan) => {
                // If its commands are lost, the state stays the same.
                self.planned_at = None;
                return self.settle(state, plan);
            }
            Err(Obstacle::Silent(nodes)) => {
                // In another round, nodes that work are about to answer, and are not what holds things up.
                let works =
                    |name: &String| state.node_named(name).is_some_and(|node| node.health.is_online());
                if !matches!(self.awaited, Some(Awaited::Writers(_))) || !nodes.iter().all(works) {
                    self.awaited = Some(Awaited::Nodes(nodes));
                }
            }
            Err(Obstacle::Doubtful(volumes)) => self.awaited = Some(Awaited::Consent(volumes)),
        }
        Vec::new()
    }
}

fn detach(state: &State, id: VolumeId) -> Option<Command> {
    let volume = state.volumes().get(&id)?;
    let attachment = volume.attachment.clone()?;
    let (gateway, epoch) = (attachment.gateway, attachment.epoch);
    Some(Detach { volume: volume.name.clone(), gateway, epoch, clean: false, unless_awaited: false }.into())
}
