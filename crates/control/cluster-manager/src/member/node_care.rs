//! Operators' requests about storage nodes.

use super::changes::node_called;
use super::managers::check_upgraded;
use super::request::{Refused, Reply};
use super::step::{Context, Point, Step, Until, other_request};
use super::volumes::TIME_TO_ANSWER;
use crate::stopping::Stopping;
use quoin_api::v1;
use quoin_cluster::codec::node::mode_from_message;
use quoin_cluster::{Command, Node, Outcome, rules};
use quoin_types::NodeId;
use std::collections::BTreeSet;
use std::time::Duration;

/// The longest maintenance that can be announced.
const MAINTENANCE_MAX: Duration = Duration::from_secs(7 * 86_400);

/// Forgets a node that is gone for good.
pub(super) fn remove(asked: &v1::RemoveNodeRequest, point: Point, cx: &Context<'_>) -> Result<Step, Refused> {
    match point {
        Point::Begun => Ok(Step::Read),
        Point::Applied(result) => {
            result?;
            Ok(Step::Answer(v1::RemoveNodeReply {}.into()))
        }
        Point::Current | Point::Look(_) => {
            if cx.state.answer_to(cx.request).is_some() {
                return Ok(Step::Answer(v1::RemoveNodeReply {}.into()));
            }
            check_upgraded(cx)?;
            let node = node_called(cx.state, &asked.name)?;
            let (disk, start_count) = (node.disk, node.start_count);
            Ok(Step::Propose(Command::RemoveNode { node: node.id, disk, start_count }))
        }
    }
}

/// Opens, cordons or drains a node.
pub(super) fn set_mode(
    asked: &v1::SetNodeModeRequest,
    point: Point,
    cx: &Context<'_>,
) -> Result<Step, Refused> {
    let mode = mode_from_message(asked.mode).map_err(|_| Refused::invalid("an unknown mode of a node"))?;
    change(&asked.name, point, cx, |node| Command::SetNodeMode { node, mode })
}

/// Sets and removes labels of a node.
pub(super) fn label(asked: &v1::LabelNodeRequest, point: Point, cx: &Context<'_>) -> Result<Step, Refused> {
    rules::check_labels(&asked.set)?;
    change(&asked.name, point, cx, |node| {
        let remove = cx.state.nodes()[&node].labels.keys().filter(|key| asked.remove.contains(key));
        Command::LabelNode { node, set: asked.set.clone(), remove: remove.cloned().collect() }
    })
}

/// Proposes a command about a node, and answers with the node.
fn change(
    name: &str,
    point: Point,
    cx: &Context<'_>,
    command: impl FnOnce(NodeId) -> Command,
) -> Result<Step, Refused> {
    match point {
        Point::Begun => Ok(Step::Read),
        Point::Applied(result) => match result? {
            Outcome::Node(id) => show(id, cx),
            _ => Err(other_request()),
        },
        Point::Current | Point::Look(_) => {
            if let Some(Outcome::Node(id)) = cx.state.answer_to(cx.request) {
                return show(id, cx);
            }
            check_upgraded(cx)?;
            Ok(Step::Propose(command(node_called(cx.state, name)?.id)))
        }
    }
}

/// Excuses all nodes of a machine for a while.
pub(super) fn announce_maintenance(
    asked: &v1::AnnounceMaintenanceRequest,
    point: Point,
    cx: &mut Context<'_>,
) -> Result<Step, Refused> {
    let length = Duration::from_millis(asked.for_ms);
    match point {
        Point::Begun => Ok(Step::Read),
        Point::Applied(result) => {
            let nodes = of_machine(&asked.name, cx)?;
            cx.live.excused(&nodes);
            result?;
            show_machine(&asked.name, cx)
        }
        Point::Current | Point::Look(_) => {
            if cx.state.answer_to(cx.request).is_some() {
                return show_machine(&asked.name, cx);
            }
            check_upgraded(cx)?;
            let nodes = of_machine(&asked.name, cx)?;
            if length > MAINTENANCE_MAX {
                let message = "maintenance can be announced for 7 days at most".to_owned();
                return Err(Refused {
                    hint: "drain the node instead".to_owned(),
                    ..Refused::invalid(&message)
                });
            }
            if !length.is_zero()
                && !asked.force
                && let Some(why) = obstacle(&nodes, cx)
            {
                // A new leader may just not have heard from everybody yet.
                if cx.live.gateways_known_for(cx.now) <= cx.live.patience() && cx.has_time_for(TIME_TO_ANSWER)
                {
                    return Ok(Step::Wait(Until::Decidable));
                }
                let hint = "ask again when the other machines are back and in sync, and their maintenance has ended \
                            (--wait does that), or use --force";
                return Err(Refused::precondition(why, hint));
            }
            cx.live.excusing(&nodes, cx.now + length);
            let at = cx.live.time(cx.now);
            let nodes = nodes.into_iter().collect();
            Ok(Step::Propose(Command::ExcuseNodes { nodes, at, until: at.after(length) }))
        }
    }
}

/// The nodes that stop together with this one, and itself.
fn of_machine(name: &str, cx: &Context<'_>) -> Result<BTreeSet<NodeId>, Refused> {
    let node = node_called(cx.state, name)?.id;
    let nodes = cx.state.nodes().keys().copied();
    Ok(nodes.filter(|other| cx.state.stop_together(node, *other)).collect())
}

/// Why these nodes' machine must not stop now.
fn obstacle(nodes: &BTreeSet<NodeId>, cx: &Context<'_>) -> Option<String> {
    let stopping = Stopping::new(cx.view(), nodes);
    let managers = || stopping.stalls_managers(&cx.consensus.voters_heard(cx.live.patience(), cx.now));
    stopping.stalls_volumes().or_else(managers)
}

fn show(id: NodeId, cx: &Context<'_>) -> Result<Step, Refused> {
    let node = cx.state.nodes().get(&id).ok_or_else(|| {
        Refused::precondition("the storage node was removed in the meantime".to_owned(), "")
    })?;
    Ok(Step::Answer(cx.view().single_node(node).into()))
}

fn show_machine(name: &str, cx: &Context<'_>) -> Result<Step, Refused> {
    let nodes = of_machine(name, cx)?;
    let nodes = nodes.iter().filter_map(|id| cx.state.nodes().get(id));
    let nodes: Vec<v1::Node> = nodes.map(|node: &Node| cx.view().node(node)).collect();
    Ok(Step::Answer(Reply::from(v1::AnnounceMaintenanceReply { nodes })))
}
