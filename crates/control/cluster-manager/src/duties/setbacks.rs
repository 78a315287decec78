//! Remembers the storage nodes on which a copy has not worked, so that other nodes are tried first.

use super::troubles::steady_after;
use super::{Duty, note_about};
use crate::findings::setbacks::{Setback, Setbacks};
use crate::findings::troubles::Trouble;
use crate::view::View;
use quoin_cluster::Command;
use quoin_types::NodeId;
use std::collections::BTreeSet;

impl Duty for Setbacks {
    fn run(&mut self, view: View<'_>) -> Vec<Command> {
        let (View { state, live, duties }, now) = (view, view.now());
        self.forget_old(state, live, duties.links, duties.replace_after);
        let new = duties
            .troubles
            .newly_overdue()
            .filter(|trouble| self.add(trouble, is_behind_cut(view, trouble), steady_after(view), now));
        let nodes: BTreeSet<NodeId> = new.map(|trouble| trouble.node).collect();
        let event = |id: NodeId| {
            let Setback { volume, cause, .. } = self.on(id)?;
            let what =
                format!("has an unusable copy of volume {}: {cause}", state.volumes().get(volume)?.name);
            Some(note_about(state.nodes().get(&id)?, "copy_useless", &what))
        };
        nodes.into_iter().filter_map(event).collect()
    }
}

fn is_behind_cut(view: View<'_>, trouble: &Trouble) -> bool {
    let attachment =
        view.state.volumes().get(&trouble.segment.volume).and_then(|one| one.attachment.as_ref());
    let cut_off = view.duties.links.cuts().get(&trouble.node);
    attachment.zip(cut_off).is_some_and(|(attachment, gateways)| gateways.contains_key(&attachment.gateway))
}
