//! Records when the faults of storage nodes begin and end, so that people can look up later why a copy was replaced.

use super::{Duty, note_about};
use crate::view::View;
use quoin_cluster::planner::repair::Outlook;
use quoin_cluster::{Command, Node};
use quoin_types::NodeId;
use std::collections::BTreeMap;

/// The last event that this leader has recorded about each faulty node.
#[derive(Debug, Default)]
pub(crate) struct FaultEvents(BTreeMap<NodeId, Recorded>);

#[derive(Clone, Copy, Debug)]
enum Recorded {
    Fault,
    Rebuild,
}

impl Duty for FaultEvents {
    fn run(&mut self, view: View<'_>) -> Vec<Command> {
        self.0.retain(|node, _| view.state.nodes().contains_key(node));
        view.state.nodes().values().filter_map(|node| self.next_event(view, node)).collect()
    }
}

impl FaultEvents {
    fn next_event(&mut self, view: View<'_>, node: &Node) -> Option<Command> {
        let View { live, duties, .. } = view;
        let is_rebuilding = || duties.repair.outlook(node.id) == Some(Outlook::Rebuilding);
        let works = || {
            node.health.is_online() && !duties.links.has_failed(node) && !duties.links.is_pending(live, node)
        };
        let (recorded, kind, what) = match (view.fault_of(node), self.0.get(&node.id)) {
            (Some(fault), None) => (Some(Recorded::Fault), "node_faulty", fault.to_string()),
            (Some(_), Some(Recorded::Fault)) if is_rebuilding() => {
                let what = "still does not work, so its copies are being rebuilt elsewhere";
                (Some(Recorded::Rebuild), "rebuild_begun", what.to_owned())
            }
            (None, Some(_)) if works() => (None, "node_working", "works again".to_owned()),
            _ => return None,
        };
        match recorded {
            Some(recorded) => self.0.insert(node.id, recorded),
            None => self.0.remove(&node.id),
        };
        Some(note_about(node, kind, &what))
    }
}
