//! Which storage nodes may get new copies. `excluded` tells people why the others may not.

use super::View;
use crate::live::Presence;
use quoin_cluster::{Candidate, Mode, Node, Process};
use quoin_types::NodeId;
use std::collections::BTreeSet;

/// Where replicas may go.
#[derive(Clone, Default, Debug)]
pub(crate) struct Candidates {
    /// The nodes that are online.
    pub(crate) online: Vec<Candidate>,
    /// How many others may turn out to be online within three heartbeats.
    pub(crate) unknown: usize,
    /// How many of the online ones have only just started, and are about to be probed.
    pub(crate) unprobed: usize,
    /// The online ones on which a copy or a probe has just failed.
    pub(crate) suspects: BTreeSet<NodeId>,
    /// The online ones whose machines have been told that they may stop.
    pub(crate) in_maintenance: BTreeSet<NodeId>,
}

impl Candidates {
    /// The online nodes as a command lists them. Every manager places the segments itself, from this list alone, and
    /// managers of all versions must get the same result. They all choose a node without free space last, so that is
    /// how the list marks a suspect. A node in maintenance keeps one free byte. It then comes after the others, but before
    /// a second copy on one machine or in one zone.
    pub(crate) fn with_suspects_last(mut self) -> Vec<Candidate> {
        for candidate in &mut self.online {
            if self.suspects.contains(&candidate.node) {
                candidate.free_bytes = 0;
            } else if self.in_maintenance.contains(&candidate.node) {
                candidate.free_bytes = candidate.free_bytes.min(1);
            }
        }
        self.online
    }
}

impl View<'_> {
    /// Candidates with all the room that their capacities leave, instead of their shares of their filesystems. The
    /// repair planner keeps its own account of those, since one copy may need more than a share.
    pub(crate) fn by_capacity(&self, candidates: &[Candidate]) -> Vec<Candidate> {
        let widened = |candidate: &Candidate| {
            let report = self.live.node_report(&self.state.nodes()[&candidate.node]);
            let free_bytes = report.filter(|it| !it.has_no_room()).map_or(0, |it| it.room_bytes());
            Candidate {
                free_bytes: free_bytes.saturating_add(self.live.bin_bytes(candidate.node)),
                ..*candidate
            }
        };
        candidates.iter().map(widened).collect()
    }

    /// The online nodes that may get replicas. Nodes that have not reported to this leader may be gone, and are only
    /// counted.
    pub(crate) fn candidates(&self) -> Candidates {
        let Self { state, live, duties } = *self;
        let mut candidates = Candidates::default();
        let is_open = |node: &&Node| {
            node.mode == Mode::Open && live.refusal_of(node).is_none() && self.fault_of(node).is_none()
        };
        for node in state.nodes().values().filter(is_open) {
            match (live.node_presence(node), live.node_report(node)) {
                (Presence::Online, Some(report)) => {
                    let free_bytes = if report.has_no_room() { 0 } else { report.free_bytes() };
                    let free_bytes = free_bytes.saturating_add(live.bin_bytes(node.id));
                    let is_suspect =
                        duties.setbacks.is_recent(node.id, self.now()) || duties.links.has_failed(node);
                    candidates.suspects.extend(is_suspect.then_some(node.id));
                    let may_stop = live.is_in_maintenance(state, &Process::Node(node.id));
                    candidates.in_maintenance.extend(may_stop.then_some(node.id));
                    candidates.unprobed += usize::from(duties.links.is_pending(live, node));
                    let replicas_max = report.replica_limit.as_ref().map(|limit| limit.max);
                    candidates.online.push(Candidate { node: node.id, free_bytes, replicas_max });
                }
                (Presence::Online | Presence::Unknown, _) => candidates.unknown += 1,
                (Presence::Unreachable, _) => {}
            }
        }
        candidates
    }
}
