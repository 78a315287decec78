//! Requests of storage nodes.

use super::request::{Refused, Reply};
use super::step::{Context, Point, Step, Until, other_request};
use crate::live::{Claim, NodeAsker, NodeReport};
use quoin_api::v1;
use quoin_cluster::apply::{check_next_start, check_unformatted_disk};
use quoin_cluster::command::RegisterNode;
use quoin_cluster::planner::sizes::CopySize;
use quoin_cluster::rules::check_member_name;
use quoin_cluster::{Command, Node, Outcome, Refusal, RefusalKind, machine};
use quoin_types::limits::COPY_SIZES_MAX;
use quoin_types::{ClusterId, DiskId, InstanceId, NodeId, ReplicaId, SegmentId, StartMark, VolumeId};
use std::time::Duration;

pub(super) fn register(
    asked: &v1::RegisterNodeRequest,
    point: Point,
    cx: &mut Context<'_>,
) -> Result<Step, Refused> {
    let result = try_register(asked, point, cx);
    if let Err(refused) = &result
        && refused.kind == RefusalKind::Precondition
        && check_member_name(&asked.name, "a node").is_ok()
    {
        let mut why = refused.message.lines().next().unwrap_or_default().to_owned();
        // The node's own log is often harder to reach than `quoin status`.
        if !refused.hint.is_empty() {
            why = format!("{why}; {}", refused.hint);
        }
        tracing::warn!(node = asked.name, why, "a storage node is refused");
        cx.live.node_refused(&asked.name, cx.state.node_named(&asked.name).map(|node| node.id), why, cx.now);
    }
    result
}

fn try_register(
    asked: &v1::RegisterNodeRequest,
    point: Point,
    cx: &mut Context<'_>,
) -> Result<Step, Refused> {
    match point {
        Point::Begun => return Ok(Step::Read),
        Point::Applied(result) => {
            let Outcome::Node(id) = result? else { return Err(other_request()) };
            return registered(asked, id, cx);
        }
        Point::Current | Point::Look(_) => {}
    }
    let Some(this) = cx.state.cluster_id() else { return Ok(Step::TryAgain) };
    let given = ClusterId::from_slice(&asked.cluster_id);
    if let Some(disk_of) = given.filter(|given| *given != this) {
        return Err(Refusal::OtherCluster { disk_of, this }.into());
    }
    if let Some(next) = name_conflict(asked, cx)? {
        return Ok(next);
    }
    let replaced = cx.state.node_named(&asked.name).filter(|known| known.disk.0.as_slice() != asked.disk);
    if let Some(known) = replaced.filter(|known| cx.state.awaits_new_disk(known)) {
        // The state machine checks the same, but cannot know which copies have failed and which nodes do not work.
        let works = |node: NodeId| cx.live.fault_of(&cx.state.nodes()[&node], cx.now).is_none();
        cx.state.check_refill(known, |volume, replica| {
            works(replica.node) && !cx.live.has_failed(volume, replica)
        })?;
    }
    if asked.disk.is_empty() {
        check_unformatted_disk(cx.state, &asked.name)?;
        return Ok(Step::Answer(reply(this, NodeId(0))));
    }
    given.ok_or_else(|| Refused::invalid("a formatted disk names its cluster"))?;
    let node = register_command(asked, this, machine::may_use(cx.state))?;
    if asked.asks {
        check_next_start(cx.state, &node, start_mark(&asked.last_mark)?)?;
        return Ok(Step::Answer(reply(this, NodeId(0))));
    }
    let known = cx.state.node_named(&node.name).filter(|known| is_same(known, &node)).map(|known| known.id);
    match known {
        Some(id) => registered(asked, id, cx),
        None => {
            node.instance.into_iter().for_each(|instance| cx.live.allow_node(instance, cx.now));
            Ok(Step::Propose(Command::RegisterNode(node)))
        }
    }
}

/// The next step if a node's name or address belongs, or may belong, to another node that is alive. Checked before the
/// disk is formatted, and before anybody is told to wipe one.
fn name_conflict(asked: &v1::RegisterNodeRequest, cx: &mut Context<'_>) -> Result<Option<Step>, Refused> {
    let Some(instance) = InstanceId::from_slice(&asked.instance) else { return Ok(None) };
    // A registered process keeps its name and address; it only repeats its registration.
    let (name, address, disk) = (&asked.name, &asked.data_address, DiskId::from_slice(&asked.disk));
    let is_it = |known: &Node| known.instance == Some(instance) && Some(known.disk) == disk;
    if cx.state.node_named(name).is_some_and(is_it) {
        return Ok(None);
    }
    match cx.live.claim_of_node(cx.state, NodeAsker { name, address, disk, instance }, cx.now) {
        Claim::Free => Ok(None),
        Claim::NotKnownYet => Ok(Some(Step::Wait(Until::Decidable))),
        Claim::Taken(by) => {
            tracing::warn!(node = name, address, "a storage node is refused: {by}");
            let holder = cx.state.node_named(name).map(|node| node.id);
            cx.live.node_refused(&format!("{name} at {address}"), holder, by.clone(), cx.now);
            let hint = "every storage node has its own `name`, and an address (`advertise`, or else `listen`) that leads to it alone";
            Err(Refused { kind: RefusalKind::AlreadyExists, message: by, hint: hint.to_owned() })
        }
    }
}

fn registered(asked: &v1::RegisterNodeRequest, id: NodeId, cx: &mut Context<'_>) -> Result<Step, Refused> {
    let Some(this) = cx.state.cluster_id() else { return Ok(Step::TryAgain) };
    cx.live.node_accepted(&asked.name);
    let report = NodeReport {
        capacity_bytes: asked.capacity_bytes,
        replica_limit: asked.replica_limit.clone(),
        ..NodeReport::default()
    };
    hear(id, disk_id(&asked.disk)?, asked.start_count, report, cx);
    Ok(Step::Answer(reply(this, id)))
}

fn reply(cluster_id: ClusterId, node: NodeId) -> Reply {
    v1::RegisterNodeReply { cluster_id: cluster_id.0.to_vec(), node: node.0 }.into()
}

/// Whether a registration only repeats what is known, from the same process.
fn is_same(known: &Node, asked: &RegisterNode) -> bool {
    known.disk == asked.disk
        && known.start_count == asked.start_count
        && known.instance.is_some()
        && known.instance == asked.instance
        && known.data_address == asked.data_address
        && known.admin_address == asked.admin_address
        && known.zone == asked.zone
        && known.capacity_bytes == asked.capacity_bytes
        && known.version == asked.version
        && known.machine == asked.machine
}

fn register_command(
    asked: &v1::RegisterNodeRequest,
    cluster_id: ClusterId,
    with_machine: bool,
) -> Result<RegisterNode, Refused> {
    let instance = if asked.instance.is_empty() { None } else { Some(instance_id(&asked.instance)?) };
    Ok(RegisterNode {
        cluster_id,
        name: asked.name.clone(),
        disk: disk_id(&asked.disk)?,
        start_count: asked.start_count,
        instance,
        data_address: asked.data_address.clone(),
        admin_address: asked.admin_address.clone(),
        zone: asked.zone.clone(),
        capacity_bytes: asked.capacity_bytes,
        version: asked.version.clone(),
        machine: if with_machine { asked.machine.clone() } else { String::new() },
    })
}

/// A node's last heartbeat is answered when the state says that it has left. So once the node has the answer, no later
/// leader places anything on it.
pub(super) fn heartbeat(
    asked: &v1::NodeHeartbeatRequest,
    point: &Point,
    cx: &mut Context<'_>,
) -> Result<Step, Refused> {
    let (node, start_count) = (NodeId(asked.node), asked.start_count);
    let mut known = true;
    if *point == Point::Begun {
        let report = NodeReport {
            used_bytes: asked.used_bytes,
            capacity_bytes: asked.capacity_bytes,
            reserve_bytes: asked.reserve_bytes,
            damaged_extents: asked.damaged_extents,
            damaged_volumes: asked.damaged_volumes.clone(),
            filesystem_full: asked.filesystem_full,
            disk_is_slow: asked.disk_is_slow,
            replica_limit: asked.replica_limit.clone(),
            disk_stuck: Duration::from_millis(asked.disk_stuck_ms),
            copy_sizes: copy_sizes(&asked.copy_sizes),
            leaving: asked.leaving,
            without_lease: asked.without_lease.iter().filter_map(|id| InstanceId::from_slice(id)).collect(),
        };
        known = hear(node, disk_id(&asked.disk)?, start_count, report, cx);
        cx.hurry = known && asked.leaving;
    }
    // The state lacks the node's machine, because it registered with older managers: it must register again.
    let is_elsewhere = |node: &Node| !asked.machine.is_empty() && node.machine != asked.machine;
    if known && machine::may_use(cx.state) && !asked.leaving {
        known = !cx.state.nodes().get(&node).is_some_and(is_elsewhere);
    }
    let is_there = |node: &Node| node.health.is_online() && node.start_count == start_count;
    if known && asked.leaving && cx.state.nodes().get(&node).is_some_and(is_there) {
        return Ok(Step::Wait(Until::Gone(node, start_count)));
    }
    let silent = cx.live.silent_gateways().map(|instance| instance.0.to_vec()).collect();
    let inspect = if known { cx.live.inspected(node, &asked.inspected, cx.now) } else { Vec::new() };
    Ok(Step::Answer(v1::HeartbeatReply { known, silent, inspect, ..v1::HeartbeatReply::default() }.into()))
}

fn copy_sizes(reported: &[v1::CopySize]) -> Vec<CopySize> {
    let size = |size: &v1::CopySize| CopySize {
        segment: SegmentId { volume: VolumeId(size.volume), index: size.segment },
        replica: ReplicaId(size.replica),
        bytes: size.bytes,
    };
    let mut sizes: Vec<CopySize> = reported.iter().take(COPY_SIZES_MAX).map(size).collect();
    sizes.sort_unstable();
    sizes
}

/// Records a report if it comes from the start that is registered, and returns whether it does. Any other process must
/// register again, and will be refused.
fn hear(node: NodeId, disk: DiskId, start_count: u64, report: NodeReport, cx: &mut Context<'_>) -> bool {
    let this_start = |node: &&Node| node.disk == disk && node.start_count == start_count;
    let node = cx.state.nodes().get(&node).filter(this_start);
    if let Some(node) = node {
        cx.live.node_heard(node, report, cx.now);
    }
    node.is_some()
}

/// When a node's report is applied, the answer says which of its replicas are unwanted. This state is newer than any
/// view that the node created them for, so replicas that an outdated view brought back are found, too.
pub(super) fn report_replicas(
    asked: &v1::ReportReplicasRequest,
    point: Point,
    cx: &Context<'_>,
) -> Result<Step, Refused> {
    let (node, disk) = (NodeId(asked.node), disk_id(&asked.disk)?);
    let created: Vec<ReplicaId> = asked.created.iter().copied().map(ReplicaId).collect();
    if let Point::Applied(result) = point {
        result?;
        let unwanted = cx.state.unwanted_on(node, disk, &created);
        let unwanted = unwanted.into_iter().map(|id| id.0).collect();
        return Ok(Step::Answer(v1::ReportReplicasReply { unwanted }.into()));
    }
    Ok(Step::Propose(Command::ReportReplicas {
        node,
        disk,
        created,
        dropped: asked.dropped.iter().copied().map(ReplicaId).collect(),
    }))
}

fn disk_id(bytes: &[u8]) -> Result<DiskId, Refused> {
    DiskId::from_slice(bytes).ok_or_else(|| Refused::invalid("a disk's id has 16 bytes"))
}

/// The mark of a disk's last start.
fn start_mark(bytes: &[u8]) -> Result<StartMark, Refused> {
    if bytes.is_empty() {
        return Ok(StartMark::default());
    }
    let mark = bytes.try_into().map_err(|_| Refused::invalid("the mark of a start has 8 bytes"))?;
    Ok(StartMark(mark))
}

/// The id of a process.
pub(super) fn instance_id(bytes: &[u8]) -> Result<InstanceId, Refused> {
    InstanceId::from_slice(bytes).ok_or_else(|| Refused::invalid("an instance id has 16 bytes"))
}
