//! Turns what only the leader can see into events, so that people can look up later why a copy was replaced.

use super::Live;
use quoin_cluster::commands::Note;
use quoin_cluster::planner::repair::Outlook;
use quoin_cluster::{Command, Feature, Node, SegmentAt, State};
use quoin_types::{Moment, NodeId, VolumeId};
use std::collections::BTreeMap;

/// The nodes whose faults this leader has recorded, and whether it has also recorded that their copies are rebuilt.
pub(super) type Noted = BTreeMap<NodeId, bool>;

impl Live {
    /// The events of one plan: about faults that began or ended, about the nodes that were `set_back`, and about the
    /// changes that are `given_up`.
    pub(super) fn notes(
        &mut self,
        state: &State,
        set_back: &[NodeId],
        given_up: &BTreeMap<VolumeId, Vec<SegmentAt>>,
        now: Moment,
    ) -> Vec<Command> {
        if !state.supports(Feature::MoreEvents) {
            return Vec::new();
        }
        self.noted.retain(|node, _| state.nodes().contains_key(node));
        let mut notes: Vec<Command> =
            state.nodes().values().filter_map(|node| self.note_fault(node, now)).collect();
        for node in set_back.iter().filter_map(|id| state.nodes().get(id)) {
            let Some(setback) = self.setback_of(node.id) else { continue };
            let Some(volume) = state.volumes().get(&setback.volume) else { continue };
            let what = format!("has a copy of volume {} that is of no use: {}", volume.name, setback.cause);
            notes.push(about(node, "copy_useless", &what));
        }
        for (volume, segments) in given_up.iter().filter_map(|(id, at)| Some((state.volumes().get(id)?, at)))
        {
            let learners = segments.iter().flat_map(|at| volume.segments[at.index as usize].learners());
            let mut nodes = learners.filter_map(|learner| state.nodes().get(&learner.node));
            let why = nodes.find_map(|node| {
                Some(format!("storage node {} {}", node.name, self.obstacle_at(node, now)?))
            });
            let why = why.unwrap_or_else(|| "it could not be finished".to_owned());
            let text = format!("a change of the copies of volume {} was given up: {why}", volume.name);
            notes.push(Command::Note(Note {
                kind: "change_given_up".to_owned(),
                subject: volume.name.clone(),
                text,
            }));
        }
        notes
    }

    fn note_fault(&mut self, node: &Node, now: Moment) -> Option<Command> {
        let is_rebuilt = self.outlook(node.id) == Some(Outlook::Rebuilding);
        match (self.fault_of(node, now), self.noted.get(&node.id)) {
            (Some(fault), None) => {
                self.noted.insert(node.id, false);
                Some(about(node, "node_faulty", &fault.to_string()))
            }
            (Some(_), Some(false)) if is_rebuilt => {
                self.noted.insert(node.id, true);
                Some(about(
                    node,
                    "rebuild_begun",
                    "still does not work, so its copies are being made again elsewhere",
                ))
            }
            (None, Some(_))
                if node.health.is_online()
                    && !self.probes.has_failed(node)
                    && !self.awaits_probe(node, now) =>
            {
                self.noted.remove(&node.id);
                Some(about(node, "node_working", "works again"))
            }
            _ => None,
        }
    }

    /// Why a new copy on a node gets nowhere, in words that follow the node's name.
    fn obstacle_at(&self, node: &Node, now: Moment) -> Option<String> {
        if let Some(fault) = self.fault_of(node, now) {
            return Some(fault.to_string());
        }
        match self.node_report(node) {
            _ if !node.health.is_online() => Some("is away".to_owned()),
            Some(report) if report.has_no_room() => Some("is full".to_owned()),
            _ => Some(format!("made no progress with the new copy: {}", self.setback_of(node.id)?.cause)),
        }
    }
}

fn about(node: &Node, kind: &str, what: &str) -> Command {
    Command::Note(Note {
        kind: kind.to_owned(),
        subject: node.name.clone(),
        text: format!("storage node {} {what}", node.name),
    })
}
