//! Talks to the cluster managers. This is never on the I/O path.

use super::cataloguer::Cataloguer;
use super::{Shell, peer, start};
use crate::config::Config;
use quoin_api::v1::{
    HeartbeatReply, NodeHeartbeatRequest, RegisterNodeRequest, ReplicaAssignments, ReportReplicasRequest,
    WatchReplicasRequest,
};
use quoin_os::clock;
use quoin_rpc::{AgentClient, Managers};
use quoin_service::alarm::Alarm;
use quoin_storage_node::convert;
use quoin_storage_node::node::Node;
use quoin_types::ReplicaId;
use std::cell::Cell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tonic::Status;

/// How long to wait before trying a failed call again.
const TRY_AGAIN: Duration = Duration::from_millis(200);

/// How long saying good-bye may take.
const GOODBYE_MAX: Duration = Duration::from_millis(500);

/// A change to report to the cluster managers.
#[derive(Clone, Copy)]
enum Report {
    Created(ReplicaId),
    Dropped(ReplicaId),
}

/// The queue for the node's reports.
pub(super) struct Reports(UnboundedSender<Report>);

pub(super) struct ReportsIn(UnboundedReceiver<Report>);

pub(super) fn reports() -> (Reports, ReportsIn) {
    let (sender, receiver) = unbounded_channel();
    (Reports(sender), ReportsIn(receiver))
}

impl Reports {
    pub(super) fn created(&self, id: ReplicaId) {
        // The receiver is gone only while the node stops.
        let _ = self.0.send(Report::Created(id));
    }

    pub(super) fn dropped(&self, id: ReplicaId) {
        let _ = self.0.send(Report::Dropped(id));
    }
}

/// Starts the tasks that talk to the cluster managers. The returned agent says good-bye when the node stops.
pub(super) fn spawn(
    shell: &Rc<Shell>,
    config: &Config,
    managers: Managers,
    registration: RegisterNodeRequest,
    cataloguer: Cataloguer,
    reports: ReportsIn,
) -> Rc<Agent> {
    let agent = Rc::new(Agent {
        shell: shell.clone(),
        managers,
        registration,
        cataloguer,
        every: config.heartbeat_interval,
        batches: Cell::default(),
    });
    if let Some(wanted) = shell.threads.connects() {
        tokio::task::spawn_local(peer::connect_all(shell.clone(), wanted));
    }
    for task in [0, 1] {
        let agent = agent.clone();
        let stopping = shell.stopping.clone();
        tokio::task::spawn_local(async move {
            let work = async { if task == 0 { agent.heartbeats().await } else { agent.watch().await } };
            stopping.run_until_cancelled(work).await;
        });
    }
    let stopping = shell.stopping.clone();
    let reporter = agent.clone();
    tokio::task::spawn_local(async move { stopping.run_until_cancelled(reporter.report(reports)).await });
    agent
}

/// Speaks for the node with the cluster managers.
pub(super) struct Agent {
    shell: Rc<Shell>,
    managers: Managers,
    registration: RegisterNodeRequest,
    cataloguer: Cataloguer,
    every: Duration,
    /// How many batches of writes there were at the last heartbeat, and how many of them were held back.
    batches: Cell<(u64, u64)>,
}

impl Agent {
    async fn heartbeats(&self) {
        let (mut alarm, mut next) = (Alarm::new(), clock::now());
        let mut last = HeartbeatReply::default();
        loop {
            alarm.until(next).await;
            next = clock::now().next_multiple(self.every);
            let Some(request) = self.heartbeat(&last) else { return };
            let beat = async |mut client: AgentClient<_>| {
                Ok(client.node_heartbeat(request.clone()).await?.into_inner())
            };
            let reply = self.managers.heartbeat(self.every, beat).await;
            match reply {
                Ok(reply) if !reply.known => {
                    if let Err(error) = start::register(&self.managers, &self.registration).await {
                        tracing::error!(%error, "the cluster managers no longer accept this node");
                        self.shell.shutdown.cancel();
                        return;
                    }
                }
                Ok(reply) => last = reply,
                Err(status) => tracing::debug!(error = status.message(), "a heartbeat did not arrive"),
            }
        }
    }

    /// Tells the managers that the node stops, so that nothing new is placed on it. It stops even if nobody answers.
    pub(super) async fn say_goodbye(&self) {
        let Some(last) = self.heartbeat(&HeartbeatReply::default()) else { return };
        let last = NodeHeartbeatRequest { leaving: true, ..last };
        let said = self.managers.agent(async |mut client| client.node_heartbeat(last.clone()).await);
        if !matches!(tokio::time::timeout(GOODBYE_MAX, said).await, Ok(Ok(_))) {
            tracing::debug!("could not tell any cluster manager that this node stops");
        }
    }

    /// The next heartbeat, which also answers the questions in the `last` reply.
    fn heartbeat(&self, last: &HeartbeatReply) -> Option<NodeHeartbeatRequest> {
        let node = self.shell.node.borrow();
        let node = node.as_ref()?;
        let space = node.engine().space();
        Some(NodeHeartbeatRequest {
            node: node.identity().node.0,
            disk: self.registration.disk.clone(),
            start_count: self.registration.start_count,
            used_bytes: space.used_bytes,
            capacity_bytes: space.capacity_bytes,
            replicas: node.replica_counts().0 as u32,
            damaged_extents: node.damaged_extents() as u64,
            damaged_volumes: node.damaged_volumes(),
            disk_stuck_ms: node.disk_stuck_for().as_millis() as u64,
            copy_sizes: node.copy_sizes(clock::now()),
            leaving: false,
            machine: self.registration.machine.clone(),
            reserve_bytes: space.reserve_bytes,
            filesystem_full: space.filesystem_full,
            replica_limit: self.registration.replica_limit.clone(),
            disk_is_slow: self.disk_is_slow(node),
            inspected: node.contents_of(&last.inspect),
            without_lease: node.without_lease(&last.silent, clock::now()),
        })
    }

    /// Whether most batches since the last heartbeat were held back.
    fn disk_is_slow(&self, node: &Node) -> bool {
        let (all, held) = (node.engine().statistics().batches, node.held_batches());
        let (all_before, held_before) = self.batches.replace((all, held));
        (held - held_before) * 2 > all - all_before
    }

    async fn watch(&self) {
        loop {
            if let Err(status) = self.watch_once().await {
                tracing::debug!(error = status.message(), "the watch of replicas broke; trying again");
            }
            tokio::time::sleep(TRY_AGAIN).await;
        }
    }

    async fn watch_once(&self) -> Result<(), Status> {
        let node = self.shell.node.borrow().as_ref().map(|node| node.identity().node.0);
        let Some(node) = node else { return Ok(()) };
        let request = WatchReplicasRequest { node, disk: self.registration.disk.clone(), differences: true };
        let stream = self
            .managers
            .agent_stream(async |mut client| Ok(client.watch_replicas(request.clone()).await?.into_inner()))
            .await?;
        let mut whole = ReplicaAssignments::default();
        let take = |next| {
            whole.update(next);
            self.cataloguer.take(&whole);
            let assignments = convert::assignments(&whole);
            self.shell.event(|node, now| node.on_assignments(&assignments, now));
        };
        self.managers.follow(stream, take).await
    }

    /// Reports which replicas were created and dropped. Tries again until a cluster manager has the report.
    async fn report(&self, mut reports: ReportsIn) {
        let (mut created, mut dropped) = (BTreeSet::new(), BTreeSet::new());
        while let Some(report) = reports.0.recv().await {
            let mut next = Some(report);
            while let Some(report) = next {
                match report {
                    Report::Created(id) => created.insert(id.0),
                    Report::Dropped(id) => dropped.insert(id.0),
                };
                next = reports.0.try_recv().ok();
            }
            let node = self.shell.node.borrow().as_ref().map(|node| node.identity().node.0);
            let Some(node) = node else { return };
            let request = ReportReplicasRequest {
                node,
                disk: self.registration.disk.clone(),
                created: created.iter().copied().collect(),
                dropped: dropped.iter().copied().collect(),
            };
            let reply = loop {
                let call = async |mut client: AgentClient<_>| client.report_replicas(request.clone()).await;
                match self.managers.agent(call).await {
                    Ok(reply) => break reply.into_inner(),
                    Err(status) => tracing::debug!(
                        error = status.message(),
                        "a report of replicas did not arrive; trying again"
                    ),
                }
                tokio::time::sleep(TRY_AGAIN).await;
            };
            created.clear();
            dropped.clear();
            let unwanted: Vec<ReplicaId> = reply.unwanted.into_iter().map(ReplicaId).collect();
            if !unwanted.is_empty() {
                self.shell.event(|node, now| node.on_unwanted(&unwanted, now));
            }
        }
    }
}
