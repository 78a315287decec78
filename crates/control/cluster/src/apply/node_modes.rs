//! What operators want of storage nodes.

use crate::command::Outcome;
use crate::health::ClusterTime;
use crate::labels::Labels;
use crate::node::Mode;
use crate::refusal::Refusal;
use crate::rules;
use crate::state::State;
use quoin_types::NodeId;

pub(super) fn set(state: &mut State, id: NodeId, mode: Mode) -> Result<Outcome, Refusal> {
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
    Ok(Outcome::Node(id))
}

pub(super) fn label(
    state: &mut State,
    id: NodeId,
    set: &Labels,
    remove: &[String],
) -> Result<Outcome, Refusal> {
    let node = state.nodes.get_mut(&id).ok_or(Refusal::NodeUnknown(id))?;
    let mut labels = node.labels.clone();
    labels.retain(|key, _| !remove.contains(key));
    labels.extend(set.clone());
    rules::check_labels(&labels)?;
    if labels != node.labels {
        node.labels = labels;
        let name = node.name.clone();
        state.record("node_labelled", &name, format!("the labels of storage node {name} were changed"));
    }
    Ok(Outcome::Node(id))
}

/// The time is recorded as well: otherwise the next leader's clock could begin far behind, and the nodes would be
/// excused for much longer.
pub(super) fn excuse(
    state: &mut State,
    nodes: &[NodeId],
    at: ClusterTime,
    until: ClusterTime,
) -> Result<Outcome, Refusal> {
    if let Some(unknown) = nodes.iter().find(|id| !state.nodes.contains_key(id)) {
        return Err(Refusal::NodeUnknown(*unknown));
    }
    state.time = state.time.max(at);
    let minutes = until.since(at).as_secs().div_ceil(60);
    for id in nodes {
        let Some(node) = state.nodes.get_mut(id) else { continue };
        node.excused_until = until;
        let name = node.name.clone();
        if minutes > 0 {
            let text = format!("storage node {name} may be away for {minutes} minutes");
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
