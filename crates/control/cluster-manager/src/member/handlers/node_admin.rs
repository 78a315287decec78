//! Operators' requests about storage nodes.

use super::lookup::node_called;
use super::{Context, Next, Refused, Step, TIME_TO_ANSWER, Trigger, Until, other_request};
use crate::machines::Machines;
use crate::stopping::Stopping;
use crate::view::drain;
use quoin_api::{pools, v1};
use quoin_cluster::codec::Codec;
use quoin_cluster::commands::{
    AnnounceMaintenance, AnnounceManagerMaintenance, ClearDiskErrors, LabelNode, RemoveNode, SetNodeMode,
};
use quoin_cluster::{ClusterTime, Command, Mode, Node, Outcome, Process, Refusal, rules};
use quoin_types::NodeId;
use std::collections::BTreeSet;
use std::time::Duration;

pub(crate) fn list(_: &v1::ListNodesRequest, cx: &Context<'_>) -> Next<v1::ListNodesReply> {
    cx.read(|view| Ok(v1::ListNodesReply { nodes: view.nodes() }))
}

pub(crate) fn get(request: &v1::GetNodeRequest, cx: &Context<'_>) -> Next<v1::Node> {
    // A new leader would not count on the nodes that it has not heard yet.
    if request.rehearse_drain && cx.live.is_leader_new() && cx.view().candidates().unknown > 0 {
        return Ok(Step::TryAgain);
    }
    cx.read(|view| {
        let node = node_called(view.state, &request.name)?;
        let obstacle = request.rehearse_drain.then(|| drain::rehearse(&view, node)).flatten();
        Ok(v1::Node { drain_obstacle: obstacle.unwrap_or_default(), ..view.single_node(node) })
    })
}

/// Forgets a node that is gone for good.
pub(crate) fn remove(request: &v1::RemoveNodeRequest, cx: &mut Context<'_>) -> Next<v1::RemoveNodeReply> {
    let plan = |cx: &mut Context<'_>| {
        let node = node_called(cx.state, &request.name)?;
        Ok(Step::propose(removal(cx, node)?))
    };
    cx.change(plan, |_, _| Ok(v1::RemoveNodeReply {}))
}

/// The command that removes a node, unless its disk may have the only good copy of some blocks (rule D1).
pub(super) fn removal(cx: &Context<'_>, node: &Node) -> Result<RemoveNode, Refused> {
    if let Some(volume) = cx.view().kept_for_blocks_on(node).next() {
        let message =
            format!("storage node `{}` is still needed: {}", node.name, drain::may_have_lost_blocks(volume));
        let hint = format!(
            "start it again; if its disk is gone, first overwrite the blocks and delete the snapshots that `quoin volume show {}` lists",
            volume.name
        );
        return Err(Refused::precondition("last_resort", message, &hint));
    }
    Ok(RemoveNode { node: node.id, disk: node.disk, start_count: node.start_count })
}

/// Opens, cordons or drains a node.
pub(crate) fn set_mode(request: &v1::SetNodeModeRequest, cx: &mut Context<'_>) -> Next<v1::Node> {
    let mode = Mode::from_message(request.mode).map_err(|_| Refused::invalid("an unknown mode of a node"))?;
    cx.change(
        |cx| Ok(Step::propose(SetNodeMode { node: node_called(cx.state, &request.name)?.id, mode })),
        changed_node,
    )
}

/// Sets and removes labels of a node.
pub(crate) fn label(request: &v1::LabelNodeRequest, cx: &mut Context<'_>) -> Next<v1::Node> {
    rules::check_labels(&request.set)?;
    let plan = |cx: &mut Context<'_>| {
        let node = node_called(cx.state, &request.name)?;
        let touches_pool = request.set.keys().chain(&request.remove).any(|key| key == pools::LABEL);
        if touches_pool && !node.pool.is_empty() {
            let message = format!("the label {} shows the setting `pool` of a storage node", pools::LABEL);
            let hint = "drain the node, change that setting, and then restart and uncordon it";
            return Err(Refused::precondition("pool_is_setting", message, hint));
        }
        let remove = node.labels.keys().filter(|key| request.remove.contains(key)).cloned().collect();
        Ok(Step::propose(LabelNode { node: node.id, set: request.set.clone(), remove }))
    };
    cx.change(plan, changed_node)
}

/// Clears the record of a node's disk.
pub(crate) fn clear_disk_errors(
    request: &v1::ClearDiskErrorsRequest,
    cx: &mut Context<'_>,
) -> Next<v1::Node> {
    let plan = |cx: &mut Context<'_>| {
        let node = node_called(cx.state, &request.name)?;
        Ok(Step::propose(ClearDiskErrors {
            node: node.id,
            disk: node.disk,
            lifetime: cx.live.disk_errors(node),
        }))
    };
    cx.change(plan, changed_node)
}

/// Announces the maintenance of a machine.
pub(crate) fn announce_maintenance(
    request: &v1::AnnounceMaintenanceRequest,
    cx: &mut Context<'_>,
) -> Next<v1::AnnounceMaintenanceReply> {
    rules::check_text(&request.owner, "owner")?;
    if matches!(cx.trigger, Trigger::Applied(_)) && !may_change_nothing(request) {
        let processes = Leaving::called(&request.name, cx)?.processes();
        cx.live.maintenance_decided(&processes);
    }
    cx.change(
        |cx| plan_maintenance(request, cx),
        |_, cx| {
            let ids = Leaving::called(&request.name, cx)?.nodes;
            let nodes = ids.into_iter().map(|id| cx.view().node(&cx.state.nodes()[&id]));
            Ok(v1::AnnounceMaintenanceReply { nodes: nodes.collect() })
        },
    )
}

/// An owner's end leaves the maintenance of others alone, and so also one that is only proposed yet.
fn may_change_nothing(request: &v1::AnnounceMaintenanceRequest) -> bool {
    request.for_ms == 0 && !request.owner.is_empty()
}

fn plan_maintenance(
    request: &v1::AnnounceMaintenanceRequest,
    cx: &mut Context<'_>,
) -> Next<v1::AnnounceMaintenanceReply> {
    let leaving = Leaving::called(&request.name, cx)?;
    let processes = leaving.processes();
    let length = Duration::from_millis(request.for_ms);
    if length > rules::MAINTENANCE_MAX {
        let message = "maintenance can be announced for 7 days at most".to_owned();
        return Err(Refusal::Invalid(message, "drain the node instead").into());
    }
    if request.exclusive && processes.iter().any(|process| cx.live.is_in_maintenance(cx.state, process)) {
        let message = format!("the machine of {} is in maintenance already", request.name);
        return Err(Refused::precondition("maintenance_taken", message, "ask again when that has ended"));
    }
    if !length.is_zero()
        && !request.force
        && let Some(why) = leaving.obstacle(cx)
    {
        // A new leader may just not have heard from everybody yet.
        let is_early = cx.live.gateways_known_for() <= cx.live.patience() || cx.view().awaits_first_checks();
        if is_early && cx.has_time_for(TIME_TO_ANSWER) {
            return Ok(Step::Wait(Until::Decidable));
        }
        let hint = "ask again when the other machines are back and in sync, and their maintenance has ended \
                    (--wait does that), or use --force";
        return Err(Refused::precondition("maintenance_unsafe", why, hint));
    }
    let at = cx.live.now();
    let command = leaving.command(&request.name, request.owner.clone(), at, at.after(length));
    if !may_change_nothing(request) {
        cx.live.proposing_maintenance(&processes, at.after(length));
    }
    Ok(Step::Propose(command))
}

/// Who gets a machine's maintenance: its storage nodes, or its managers if it has none.
#[derive(Default)]
struct Leaving {
    nodes: BTreeSet<NodeId>,
    /// Their addresses.
    managers: BTreeSet<String>,
}

impl Leaving {
    fn called(name: &str, cx: &Context<'_>) -> Result<Self, Refused> {
        let node = match node_called(cx.state, name) {
            Ok(node) => node.id,
            Err(unknown) => return Self::without_nodes(name, cx).ok_or(unknown),
        };
        let all = cx.state.nodes().keys().copied();
        Ok(Self {
            nodes: all.filter(|other| cx.state.stop_together(node, *other)).collect(),
            ..Self::default()
        })
    }

    fn without_nodes(name: &str, cx: &Context<'_>) -> Option<Self> {
        let machines = Machines::from_reports(cx.state, cx.live);
        let machine = machines.all().iter().find(|one| one.name == name && one.nodes().next().is_none())?;
        let leaving = Self { managers: machine.managers(), ..Self::default() };
        (!leaving.managers.is_empty()).then_some(leaving)
    }

    fn processes(&self) -> Vec<Process> {
        let managers = self.managers.iter().cloned().map(Process::Manager);
        self.nodes.iter().copied().map(Process::Node).chain(managers).collect()
    }

    /// Why the machine must not stop now.
    fn obstacle(&self, cx: &Context<'_>) -> Option<String> {
        let stopping = Stopping::new(cx.view(), &self.processes());
        let voters = cx.consensus.voters_heard(cx.live.patience(), cx.now);
        stopping.harms_volumes(|_| true).or_else(|| stopping.stalls_managers(&voters))
    }

    fn command(self, name: &str, owner: String, at: ClusterTime, until: ClusterTime) -> Command {
        let Self { nodes, managers } = self;
        match nodes.is_empty() {
            true => {
                AnnounceManagerMaintenance { machine: name.to_owned(), managers, at, until, owner }.into()
            }
            false => AnnounceMaintenance { nodes: nodes.into_iter().collect(), at, until, owner }.into(),
        }
    }
}

fn changed_node(outcome: Outcome, cx: &Context<'_>) -> Result<v1::Node, Refused> {
    let Outcome::Node(id) = outcome else { return Err(other_request()) };
    let gone = || Refused::precondition("node_gone", "the storage node was removed in the meantime", "");
    cx.state.nodes().get(&id).map(|node| cx.view().single_node(node)).ok_or_else(gone)
}
