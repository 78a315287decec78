//! Remembers the storage nodes on which a copy has not worked, so that other nodes are tried first.

use super::troubles::steady_after;
use super::{Duty, note_about};
use crate::findings::setbacks::{Setback, Setbacks};
use crate::view::View;
use quoin_cluster::Command;
use quoin_types::NodeId;
use std::collections::BTreeSet;

impl Duty for Setbacks {
    fn run(&mut self, view: View<'_>) -> Vec<Command> {
        let (View { state, live, duties }, now) = (view, view.now());
        self.forget_old(state, live, duties.replace_after);
        let new =
            duties.troubles.newly_overdue().filter(|trouble| self.add(trouble, steady_after(view), now));
        let nodes: BTreeSet<NodeId> = new.map(|trouble| trouble.node).collect();
        let event = |id: NodeId| {
            let Setback { volume, cause, .. } = self.on(id)?;
            let what =
                format!("has an unusable copy of volume {}: {cause}", state.volumes().get(volume)?.name);
            note_about(state, state.nodes().get(&id)?, "copy_useless", &what)
        };
        nodes.into_iter().filter_map(event).collect()
    }
}
