//! Requests of storage nodes.

use super::lookup::instance_id;
use super::{Context, Next, Refused, Step, Trigger, Until, other_request};
use crate::live::{Claim, NodeClaimant, NodeReport};
use crate::member::address_of;
use crate::versions;
use quoin_api::{pools, v1};
use quoin_cluster::commands::{RegisterNode, ReportReplicas, check_next_start, check_unformatted_disk};
use quoin_cluster::planner::sizes::CopySize;
use quoin_cluster::rules::check_member_name;
use quoin_cluster::{Format, Node, Outcome, Refusal, RefusalKind};
use quoin_types::identity::Role;
use quoin_types::limits::COPY_SIZES_MAX;
use quoin_types::{ClusterId, DiskId, InstanceId, NodeId, ReplicaId, SegmentId, StartMark, VolumeId};
use std::time::Duration;

/// The format that every disk is to have (rule E8). A storage node of version 0.5.0 waits for this order.
const DISK_FORMAT: u32 = 5;

pub(crate) fn register(
    request: &v1::RegisterNodeRequest,
    cx: &mut Context<'_>,
) -> Next<v1::RegisterNodeReply> {
    let result = try_register(request, cx);
    if let Err(refused) = &result
        && refused.kind == RefusalKind::Precondition
        && check_member_name(&request.name, "a node").is_ok()
    {
        let why = refused.remark();
        tracing::warn!(node = request.name, why = why.text, "a storage node is refused");
        cx.live.node_refused(&request.name, cx.state.node_named(&request.name).map(|node| node.id), why);
    }
    result
}

fn try_register(request: &v1::RegisterNodeRequest, cx: &mut Context<'_>) -> Next<v1::RegisterNodeReply> {
    versions::check_with_disks(format_args!("storage node {}", request.name), &request.version, cx.live)?;
    match cx.trigger.clone() {
        Trigger::Arrived => return Ok(Step::Read),
        Trigger::Applied(result) => {
            let Outcome::Node(id) = result? else { return Err(other_request()) };
            return registered(request, id, cx);
        }
        Trigger::Current | Trigger::Recheck(_) => {}
    }
    let Some(this) = cx.state.cluster_id() else { return Ok(Step::TryAgain) };
    let given = ClusterId::from_slice(&request.cluster_id);
    if let Some(disk_of) = given.filter(|given| *given != this) {
        return Err(Refusal::OtherCluster { disk_of, this }.into());
    }
    if !request.pool.is_empty() {
        pools::check_name(&request.pool).map_err(|why| Refused::invalid(&why))?;
    }
    if let Some(next) = name_conflict(request, cx)? {
        return Ok(next);
    }
    let replaced = cx.state.node_named(&request.name).filter(|known| known.disk.0.as_slice() != request.disk);
    if let Some(known) = replaced.filter(|known| cx.state.awaits_new_disk(known)) {
        // The state machine checks the same, but cannot know which copies have failed and which nodes do not work.
        let works = |node: NodeId| cx.view().fault_of(&cx.state.nodes()[&node]).is_none();
        cx.state.check_refill(known, |volume, replica| {
            works(replica.node)
                && !cx.live.attachment_report(volume).is_some_and(|report| report.has_failed(replica))
        })?;
    }
    if request.disk.is_empty() {
        check_unformatted_disk(cx.state, &request.name)?;
        return Ok(Step::Answer(reply(this, NodeId(0))));
    }
    given.ok_or_else(|| Refused::invalid("a formatted disk names its cluster"))?;
    let mut node = register_command(request, this)?;
    if cx.state.format() >= Format::V9 && !request.device.is_empty() {
        (node.device, node.serial) = (request.device.clone(), request.serial.clone());
    }
    if request.asks {
        check_next_start(cx.state, &node, start_mark(&request.last_mark)?)?;
        return Ok(running_original(request, cx)?.unwrap_or(Step::Answer(reply(this, NodeId(0)))));
    }
    let known = cx.state.node_named(&node.name).filter(|known| is_same(known, &node)).map(|known| known.id);
    match known {
        Some(id) => registered(request, id, cx),
        None => {
            node.instance.into_iter().for_each(|instance| cx.live.allow_node(instance));
            Ok(Step::propose(node))
        }
    }
}

/// The next step if a node's name or address belongs, or may belong, to another node that is alive. Checked before the
/// disk is formatted, and before anybody is told to wipe one.
fn name_conflict(
    request: &v1::RegisterNodeRequest,
    cx: &mut Context<'_>,
) -> Result<Option<Step<v1::RegisterNodeReply>>, Refused> {
    let Some(instance) = InstanceId::from_slice(&request.instance) else { return Ok(None) };
    // A registered process keeps its name and address; it only repeats its registration.
    let (name, address, disk) = (&request.name, &request.data_address, DiskId::from_slice(&request.disk));
    let is_it = |known: &Node| known.instance == Some(instance) && Some(known.disk) == disk;
    if cx.state.node_named(name).is_some_and(is_it) {
        return Ok(None);
    }
    match cx.live.claim_of_node(cx.state, NodeClaimant { name, address, disk, instance }) {
        Claim::Free => Ok(None),
        Claim::NotKnownYet => Ok(Some(Step::Wait(Until::Decidable))),
        Claim::Taken(by) => {
            let hint = "every storage node has its own `name`, and an address (`advertise`, or else `listen`) that leads to it alone";
            Err(refuse_rival(request, "name_taken", by, hint, cx))
        }
    }
}

/// C2: the next step if the disk may be a copy of one whose node still runs. Such a copy looks like a disk after a crash.
fn running_original(
    request: &v1::RegisterNodeRequest,
    cx: &mut Context<'_>,
) -> Result<Option<Step<v1::RegisterNodeReply>>, Refused> {
    let known = cx.state.node_named(&request.name).filter(|known| known.disk.0.as_slice() == request.disk);
    let Some((known, instance)) = known.zip(InstanceId::from_slice(&request.instance)) else {
        return Ok(None);
    };
    // Under one kernel, two processes have neither the same directory nor the same address.
    let is_restart = !request.has_rebooted && known.data_address == request.data_address;
    if is_restart || request.was_stopped {
        return Ok(None);
    }
    match cx.live.is_still_running(known, instance) {
        Some(false) => Ok(None),
        None => Ok(Some(Step::Wait(Until::Decidable))),
        Some(true) => {
            let why = format!(
                "storage node `{}` is running at {} with another copy of this disk",
                known.name, known.data_address
            );
            let hint = "the running node keeps its place; do not start this copy again, because it lacks what has been written since it was made";
            Err(refuse_rival(request, "disk_in_use", why, hint, cx))
        }
    }
}

/// Refuses a process for the sake of another one that runs, and lets `quoin status` tell the two apart.
fn refuse_rival(
    request: &v1::RegisterNodeRequest,
    code: &'static str,
    why: String,
    hint: &str,
    cx: &mut Context<'_>,
) -> Refused {
    let (name, address) = (&request.name, &request.data_address);
    tracing::warn!(node = name, address, "a storage node is refused: {why}");
    let holder = cx.state.node_named(name).map(|node| node.id);
    cx.live.node_refused(&format!("{name} at {address}"), holder, why.clone());
    Refused::new(RefusalKind::AlreadyExists, code, why, hint)
}

fn registered(
    request: &v1::RegisterNodeRequest,
    id: NodeId,
    cx: &mut Context<'_>,
) -> Next<v1::RegisterNodeReply> {
    let Some(this) = cx.state.cluster_id() else { return Ok(Step::TryAgain) };
    cx.live.node_accepted(&request.name);
    let report = NodeReport {
        host: request.host.clone(),
        capacity_bytes: request.capacity_bytes,
        replica_limit: request.replica_limit.clone(),
        more_unchecked: true,
        ..NodeReport::default()
    };
    record_report(id, disk_id(&request.disk)?, request.start_count, report, cx);
    let disk_errors = cx.state.nodes().get(&id).map(|node| cx.live.disk_errors(node));
    Ok(Step::Answer(v1::RegisterNodeReply { disk_errors, ..reply(this, id) }))
}

fn reply(cluster_id: ClusterId, node: NodeId) -> v1::RegisterNodeReply {
    v1::RegisterNodeReply {
        cluster_id: cluster_id.0.to_vec(),
        node: node.0,
        disk_errors: None,
        // A node of version 0.5.0 with a pool does not start without this.
        knows_pools: true,
    }
}

/// Whether a registration only repeats what is known, from the same process.
fn is_same(known: &Node, request: &RegisterNode) -> bool {
    known.disk == request.disk
        && known.start_count == request.start_count
        && known.instance.is_some()
        && known.instance == request.instance
        && known.data_address == request.data_address
        && known.admin_address == request.admin_address
        && known.zone == request.zone
        && known.capacity_bytes == request.capacity_bytes
        && known.version == request.version
        && known.machine == request.machine
}

fn register_command(
    request: &v1::RegisterNodeRequest,
    cluster_id: ClusterId,
) -> Result<RegisterNode, Refused> {
    let instance = if request.instance.is_empty() { None } else { Some(instance_id(&request.instance)?) };
    Ok(RegisterNode {
        cluster_id,
        name: request.name.clone(),
        disk: disk_id(&request.disk)?,
        start_count: request.start_count,
        instance,
        data_address: request.data_address.clone(),
        admin_address: request.admin_address.clone(),
        zone: request.zone.clone(),
        pool: if request.pool == pools::DEFAULT { String::new() } else { request.pool.clone() },
        capacity_bytes: request.capacity_bytes,
        version: request.version.clone(),
        machine: request.machine.clone(),
        ..RegisterNode::default()
    })
}

/// The most ranges of lacking blocks that are kept for a node. An honest one sends fewer.
const LACKING_MAX: usize = 1024;
/// The same for volumes with unchecked copies.
const UNCHECKED_MAX: usize = 8192;

/// A node's last heartbeat is answered when the state says that it has left. So once the node has the answer, no later
/// leader places anything on it.
pub(crate) fn heartbeat(
    request: &v1::NodeHeartbeatRequest,
    cx: &mut Context<'_>,
) -> Next<v1::HeartbeatReply> {
    let (node, start_count) = (NodeId(request.node), request.start_count);
    let (mut known, mut space_since) = (true, 0);
    if cx.trigger == Trigger::Arrived {
        let report = NodeReport {
            host: request.host.clone(),
            used_bytes: request.used_bytes,
            capacity_bytes: request.capacity_bytes,
            reserve_bytes: request.reserve_bytes,
            damaged_extents: request.damaged_extents,
            damaged_volumes: request.damaged_volumes.clone(),
            lacking: request.lacking.iter().take(LACKING_MAX).copied().collect(),
            disk_errors: request.disk_errors.unwrap_or_default(),
            lacks_more: request.lacks_more,
            unchecked: request.unchecked.iter().take(UNCHECKED_MAX).copied().map(VolumeId).collect(),
            more_unchecked: request.more_unchecked || request.unchecked.len() > UNCHECKED_MAX,
            scrub_interval: request.scrub_interval_ms.map(Duration::from_millis),
            filesystem_full: request.filesystem_full,
            filesystem: request.filesystem.clone(),
            unbacked_bytes: 0,
            disk_is_slow: request.disk_is_slow,
            is_trial: request.trial,
            copying_filesystem: quoted(&request.copying_filesystem),
            disk_failure: quoted(&request.disk_failure),
            replica_limit: request.replica_limit.clone(),
            disk_stuck: Duration::from_millis(request.disk_stuck_ms),
            reads_fail: request.reads_fail_ms.map(Duration::from_millis),
            copy_sizes: copy_sizes(&request.copy_sizes),
            leaving: request.leaving,
            without_lease: request.without_lease.iter().filter_map(|id| InstanceId::from_slice(id)).collect(),
        };
        known = record_report(node, disk_id(&request.disk)?, start_count, report, cx);
        cx.hurry = known && request.leaving;
        if let Some(node) = cx.state.nodes().get(&node).filter(|_| known) {
            cx.live.hear_disk_format(request.disk_format);
            space_since = cx.live.record_space(cx.state, node, request);
            cx.live.hear_exposed_files(format_args!("storage node {}", node.name), &request.exposed_files);
            cx.live.hear_node_clock(node.id, request.unix_ms, cx.unix_ms);
        }
    }
    // A node that has registered while the state had format 4 must register again, so that its machine is recorded.
    let is_elsewhere = |node: &Node| !request.machine.is_empty() && node.machine != request.machine;
    if known && !request.leaving {
        known = !cx.state.nodes().get(&node).is_some_and(is_elsewhere);
    }
    let is_there = |node: &Node| node.health.is_online() && node.start_count == start_count;
    if known && request.leaving && cx.state.nodes().get(&node).is_some_and(is_there) {
        return Ok(Step::Wait(Until::Gone(node, start_count)));
    }
    let silent = cx.duties.abandoned.to_check().map(|instance| instance.0.to_vec()).collect();
    let inspect = if known { cx.live.inspected(node, &request.inspected) } else { Vec::new() };
    let disk_format = if known && request.disk_format < DISK_FORMAT { DISK_FORMAT } else { 0 };
    let node = cx.state.nodes().get(&node).filter(|_| known);
    let wants_inventory =
        node.is_some_and(|node| cx.duties.adoption.hear(cx.state, node, request.inventory.as_deref()));
    let name = node.map(|node| &node.name);
    Ok(Step::Answer(v1::HeartbeatReply {
        questions: name.map(|name| cx.live.questions_for(Role::StorageNode, name)).unwrap_or_default(),
        known,
        silent,
        inspect,
        space_since,
        disk_format,
        wants_inventory,
        ..heartbeat_reply(cx)
    }))
}

/// What every reply to a heartbeat has: the leader's address. Storage nodes and gateways at rest send nothing else, and
/// if they send it to the leader, no other member has to forward it.
pub(super) fn heartbeat_reply(cx: &Context<'_>) -> v1::HeartbeatReply {
    let leader = address_of(cx.id, cx.state, cx.peers.configured()).unwrap_or_default();
    v1::HeartbeatReply { leader, ..v1::HeartbeatReply::default() }
}

/// A node's own words for the status, unless it has said nothing.
fn quoted(text: &str) -> Option<String> {
    const CHARS_MAX: usize = 256;
    (!text.is_empty()).then(|| text.chars().filter(|c| !c.is_control()).take(CHARS_MAX).collect())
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
/// register again, and will be refused. So must one that is too old, and has registered with earlier managers.
fn record_report(
    node: NodeId,
    disk: DiskId,
    start_count: u64,
    report: NodeReport,
    cx: &mut Context<'_>,
) -> bool {
    let this_start = |node: &&Node| node.disk == disk && node.start_count == start_count;
    let is_recent = |node: &&Node| versions::check_with_disks(&node.name, &node.version, cx.live).is_ok();
    let node = cx.state.nodes().get(&node).filter(this_start).filter(is_recent);
    if let Some(node) = node {
        cx.live.record_node_report(node, report);
    }
    node.is_some()
}

/// When a node's report is applied, the answer says which of its replicas are unwanted. This state is newer than any
/// view that the node created them for, so replicas that an outdated view brought back are found, too.
pub(crate) fn report_replicas(
    request: &v1::ReportReplicasRequest,
    cx: &Context<'_>,
) -> Next<v1::ReportReplicasReply> {
    let (node, disk) = (NodeId(request.node), disk_id(&request.disk)?);
    let ids = |ids: &[u64]| ids.iter().copied().map(ReplicaId).collect::<Vec<_>>();
    let command =
        ReportReplicas { node, disk, created: ids(&request.created), dropped: ids(&request.dropped) };
    cx.propose(command, |_, cx| {
        let unwanted = cx.state.unwanted_on(node, disk, &ids(&request.created));
        Ok(v1::ReportReplicasReply { unwanted: unwanted.into_iter().map(|id| id.0).collect() })
    })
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
