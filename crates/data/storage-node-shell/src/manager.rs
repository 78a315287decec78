//! The calls to the cluster managers: heartbeats, reports, and the watch of replicas. Never on the I/O path.

use super::cataloguer::Cataloguer;
use super::room::Room;
use super::{RunError, Shell, start};
use prost::Message as _;
use quoin_api::v1::{
    AnswerRequest, DiskFigures, FilesystemRoom, Inventory, NodeHeartbeatRequest, Question,
    RegisterNodeRequest, ReplicaAssignments, WatchReplicasRequest,
};
use quoin_os::clock;
use quoin_rpc::AgentClient;
use quoin_service::alarm::Alarm;
use quoin_service::log_limit::LogLimit;
use quoin_storage_node::agent::Agent;
use quoin_storage_node::convert;
use quoin_storage_node::node::{Fatal, Node};
use quoin_types::identity::{Principal, Role};
use quoin_types::{EXTENT_BYTES, NodeId, ReplicaId};
use std::rc::Rc;
use std::time::Duration;
use tonic::{Code, Status};

/// How long to wait before trying a failed call again.
const TRY_AGAIN: Duration = Duration::from_millis(200);
/// How long the last heartbeat may take.
const GOODBYE_MAX: Duration = Duration::from_millis(500);
/// The same if it reports a failed disk. The machine is busy with errors then, and nobody else can name the cause.
const FAILURE_REPORT_MAX: Duration = Duration::from_secs(3);

/// Talks to the cluster managers until the node stops.
pub(super) async fn run(
    shell: Rc<Shell>,
    heartbeat_interval: Duration,
    is_trial: bool,
    cataloguer: Cataloguer,
    room: Room,
) {
    let all = async {
        tokio::join!(
            heartbeats(&shell, heartbeat_interval, is_trial, &room, &cataloguer),
            watch(&shell, &cataloguer),
            report(&shell, &cataloguer)
        )
    };
    shell.stopping.run_until_cancelled(all).await;
}

/// Lets the agent build a request. `None` once the node has shut down.
fn with_agent<T>(shell: &Shell, build: impl FnOnce(&mut Agent, &Node) -> T) -> Option<T> {
    shell.node.borrow().as_ref().map(|node| build(&mut shell.agent.borrow_mut(), node))
}

async fn heartbeats(shell: &Shell, interval: Duration, is_trial: bool, room: &Room, cataloguer: &Cataloguer) {
    let mut alarm = Alarm::new();
    let refusals = LogLimit::<1>::default();
    while let Some(mut request) = with_agent(shell, |agent, node| agent.heartbeat(node, clock::now())) {
        request.unix_ms = clock::unix_ms();
        request.trial = is_trial;
        request.copying_filesystem.clone_from(&shell.place.copying_filesystem);
        request.inventory = with_agent(shell, |agent, node| inventory(agent, node, cataloguer)).flatten();
        request.exposed_files = quoin_service::secrets::exposed();
        let held_bytes = with_agent(shell, |_, node| node.engine().promisable() * EXTENT_BYTES).unwrap_or(0);
        request.filesystem = room.borrow().clone().map(|room| FilesystemRoom { held_bytes, ..room });
        let call =
            async |mut client: AgentClient<_>| Ok(client.node_heartbeat(request.clone()).await?.into_inner());
        match shell.managers.heartbeat(interval, call).await {
            Ok(mut reply) => {
                std::mem::take(&mut reply.questions).iter().for_each(|question| answer(shell, question));
                let registration = shell.agent.borrow_mut().on_heartbeat_reply(reply);
                if let Some(registration) = registration
                    && let Err(error) = register_again(shell, &registration).await
                {
                    tracing::error!(%error, "the cluster managers no longer accept this node");
                    return shell.shutdown.cancel();
                }
            }
            Err(status)
                if status.code() == Code::FailedPrecondition && refusals.count(clock::now()).is_some() =>
            {
                tracing::warn!(error = status.message(), "the cluster managers take no heartbeat");
            }
            Err(status) => tracing::debug!(error = status.message(), "a heartbeat failed"),
        }
        let next = shell.agent.borrow().next_heartbeat();
        alarm.until(next).await;
    }
}

/// The disk's inventory, if the managers have asked for it.
fn inventory(agent: &Agent, node: &Node, cataloguer: &Cataloguer) -> Option<Vec<u8>> {
    agent.is_asked_for_inventory().then(|| {
        let (catalog, replicas) = (Some(cataloguer.latest()), node.found_replicas());
        Inventory { catalog, replicas, ..Inventory::default() }.encode_to_vec()
    })
}

async fn register_again(shell: &Shell, registration: &RegisterNodeRequest) -> Result<(), RunError> {
    let reply = start::register(&shell.managers, registration, true).await?;
    if let Some(node) = shell.node.borrow_mut().as_mut() {
        node.set_id(NodeId(reply.node));
    }
    Ok(())
}

fn answer(shell: &Shell, question: &Question) {
    let own = Principal::new(Role::StorageNode, shell.agent.borrow().name());
    let disk =
        question.measure.as_ref().zip(shell.node.borrow().as_ref()).map(|(request, node)| DiskFigures {
            busy_percent: shell.busy_poll.busy_percent(),
            processor: quoin_rpc::processor_waits(shell.busy_poll.processor(), request),
            ..node.figures(Duration::from_millis(request.last_ms), clock::now())
        });
    shell.managers.answer(&own, question, AnswerRequest { disk, ..AnswerRequest::default() });
}

/// Tells the managers that the node stops. It stops even if nobody answers.
pub(super) async fn say_goodbye(shell: &Shell) {
    let Some(last) = with_agent(shell, |agent, node| agent.goodbye(node, clock::now())) else { return };
    send_last(shell, last).await;
}

/// If the disk has failed, takes the node out of service, and then tells the managers.
pub(super) async fn end_if_failed(shell: &Shell) -> Result<(), Fatal> {
    let Some(fatal) = shell.fatal.take() else { return Ok(()) };
    let last = with_agent(shell, |agent, node| agent.report_failure(node, clock::now()));
    // Jobs may still be in flight, so the disk must stay locked until the process ends, and they with it.
    std::mem::forget(shell.node.borrow_mut().take());
    shell.sessions.borrow().values().for_each(|link| link.closed.cancel());
    if let Some(last) = last {
        send_last(shell, NodeHeartbeatRequest { disk_failure: format!("has failed ({fatal})"), ..last })
            .await;
    }
    Err(fatal)
}

async fn send_last(shell: &Shell, mut last: NodeHeartbeatRequest) {
    // systemd stops a node whose device is gone, which would look like an operator's wish.
    if shell.place.has_vanished() {
        "has disappeared".clone_into(&mut last.disk_failure);
    }
    let limit = if last.disk_failure.is_empty() { GOODBYE_MAX } else { FAILURE_REPORT_MAX };
    let call = shell
        .managers
        .heartbeat(limit, async |mut client| Ok(client.node_heartbeat(last.clone()).await?.into_inner()));
    if !matches!(tokio::time::timeout(limit, call).await, Ok(Ok(_))) {
        tracing::debug!("could not tell any cluster manager that this node stops");
    }
}

async fn watch(shell: &Shell, cataloguer: &Cataloguer) {
    loop {
        if let Err(status) = watch_once(shell, cataloguer).await {
            tracing::debug!(error = status.message(), "the watch of this node's copies broke; trying again");
        }
        tokio::time::sleep(TRY_AGAIN).await;
    }
}

async fn watch_once(shell: &Shell, cataloguer: &Cataloguer) -> Result<(), Status> {
    let Some(own) = shell.node.borrow().as_ref().map(|node| *node.identity()) else { return Ok(()) };
    let request =
        WatchReplicasRequest { node: own.node.0, disk: own.disk.as_bytes().to_vec(), differences: true };
    let mut stream = shell
        .managers
        .agent_stream(async |mut client| Ok(client.watch_replicas(request.clone()).await?.into_inner()))
        .await?;
    let mut whole = ReplicaAssignments::default();
    while let Some(next) = stream.message().await? {
        // The node has got another id since it asked, so this is not its list.
        if shell.node.borrow().as_ref().is_some_and(|node| node.identity().node != own.node) {
            break;
        }
        let nodes = next.roster.iter().flat_map(|roster| &roster.nodes);
        shell.managers.security().learn_nodes(nodes.map(|node| (node.id, node.name.as_str())));
        whole.update(next);
        if let Some(node) = &*shell.node.borrow() {
            cataloguer.take(&whole, node.volumes_on_disk());
        }
        let assignments = convert::assignments(&whole);
        shell.event(|node, now| node.on_assignments(&assignments, now));
    }
    Ok(())
}

/// Reports which replicas were created and dropped. Tries again until a cluster manager has the report.
async fn report(shell: &Shell, cataloguer: &Cataloguer) {
    loop {
        shell.has_report.notified().await;
        let Some(request) = with_agent(shell, Agent::take_report).flatten() else { continue };
        if !request.created.is_empty() {
            cataloguer.until_sources_and_keys_are_durable().await;
        }
        let reply = loop {
            match shell.managers.agent(async |mut client| client.report_replicas(request.clone()).await).await
            {
                Ok(reply) => break reply.into_inner(),
                Err(status) => {
                    tracing::debug!(error = status.message(), "a report of copies failed; trying again");
                }
            }
            tokio::time::sleep(TRY_AGAIN).await;
        };
        let unwanted: Vec<ReplicaId> = reply.unwanted.into_iter().map(ReplicaId).collect();
        if !unwanted.is_empty() {
            shell.event(|node, now| node.on_unwanted(&unwanted, now));
        }
    }
}
