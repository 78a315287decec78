//! Real managers on loopback in one process, and storage nodes that only pretend to create and drop replicas.

use quoin_api::v1;
use quoin_manager_shell::{Config, Peer, RunError, run};
use quoin_rpc::{ClusterClient, Managers};
use std::net::{SocketAddr, TcpListener};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;
use tempfile::TempDir;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::transport::{Channel, Endpoint};

/// How long any step may take. Only something that hangs should reach this.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);
/// The binary's default.
const TICK: Duration = Duration::from_millis(100);
pub(crate) const HEARTBEAT: Duration = Duration::from_millis(500);

/// Waits until `look` finds something. Panics after [`PATIENCE`].
pub(crate) async fn eventually<T>(what: &str, mut look: impl AsyncFnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + PATIENCE;
    let mut interval = tokio::time::interval(Duration::from_millis(10));
    loop {
        interval.tick().await;
        if let Some(found) = look().await {
            return found;
        }
        assert!(Instant::now() < deadline, "waited {PATIENCE:?} in vain: {what}");
    }
}

struct Running {
    task: JoinHandle<Result<(), RunError>>,
    shutdown: CancellationToken,
}

/// Several managers that form one cluster.
pub(crate) struct TestCluster {
    _directory: TempDir,
    configs: Vec<Config>,
    running: Vec<Option<Running>>,
}

/// A port that nobody listens on. It is below the range of ports for outgoing connections, because one of those might
/// be taken again before it is used.
fn free_port() -> SocketAddr {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let of_process = u16::try_from(std::process::id() % 180).unwrap() * 100;
    loop {
        let port = 12_000 + of_process + NEXT.fetch_add(1, Ordering::Relaxed) % 2_000;
        if let Ok(listener) = TcpListener::bind(("127.0.0.1", port)) {
            return listener.local_addr().unwrap();
        }
    }
}

impl TestCluster {
    pub(crate) fn start(members: u64) -> Self {
        Self::start_with_tick(members, TICK)
    }

    /// An election timeout is 10 to 20 ticks.
    pub(crate) fn start_with_tick(members: u64, tick: Duration) -> Self {
        let mut cluster = Self::prepare(members);
        for index in 0..cluster.configs.len() {
            cluster.configs[index].tick = tick;
            cluster.start_member(index);
        }
        cluster
    }

    pub(crate) fn prepare(members: u64) -> Self {
        // `RUST_LOG=debug` shows what raft-rs logs.
        let filter = tracing_subscriber::EnvFilter::from_default_env();
        let _ = tracing_subscriber::fmt().with_env_filter(filter).with_test_writer().try_init();
        let directory = tempfile::tempdir().unwrap();
        let listen: Vec<SocketAddr> = (0..members).map(|_| free_port()).collect();
        let peers: Vec<Peer> = (1..=members)
            .zip(&listen)
            .map(|(id, address)| Peer { id, address: address.to_string() })
            .collect();
        let config = |(id, listen): (u64, &SocketAddr)| Config {
            id,
            data_dir: directory.path().join(format!("manager-{id}")),
            listen: *listen,
            admin_listen: free_port(),
            peers: peers.clone(),
            join_only: false,
            tick: TICK,
            heartbeat_interval: HEARTBEAT,
            replace_after: Duration::from_secs(600),
            keep_in_bin: Duration::from_secs(86_400),
            naming: Default::default(),
            cluster_name: None,
            ca: Vec::new(),
            voucher: None,
            machine: None,
        };
        let configs: Vec<Config> = (1..=members).zip(&listen).map(config).collect();
        let running = configs.iter().map(|_| None).collect();
        Self { _directory: directory, configs, running }
    }

    pub(crate) fn config(&self, index: usize) -> &Config {
        &self.configs[index]
    }

    pub(crate) fn start_member(&mut self, index: usize) {
        let shutdown = CancellationToken::new();
        let task = tokio::spawn(run_when_free(self.configs[index].clone(), shutdown.clone()));
        self.running[index] = Some(Running { task, shutdown });
    }

    /// Drops a member's task, as a crash would.
    pub(crate) async fn kill(&mut self, index: usize) {
        let running = self.running[index].take().unwrap();
        running.task.abort();
        let _ = running.task.await;
    }

    /// Stops a member as a signal would.
    pub(crate) async fn stop(&mut self, index: usize) {
        let running = self.running[index].take().unwrap();
        running.shutdown.cancel();
        running.task.await.unwrap().unwrap();
    }

    /// A client of all managers.
    pub(crate) fn managers(&self) -> Managers {
        Managers::new(&self.configs.iter().map(|config| config.listen.to_string()).collect::<Vec<_>>())
            .unwrap()
    }

    /// A client of one manager.
    pub(crate) fn member(&self, index: usize) -> Managers {
        Managers::new(&[self.configs[index].listen.to_string()]).unwrap()
    }

    /// A client of one manager that can be moved into tasks.
    pub(crate) async fn client(&self, index: usize) -> ClusterClient<Channel> {
        let address = format!("http://{}", self.configs[index].listen);
        ClusterClient::new(Endpoint::from_shared(address).unwrap().connect().await.unwrap())
    }

    /// The leader's index, once a manager answers.
    pub(crate) async fn leader(&self) -> usize {
        let managers = self.managers();
        eventually("a leader", async || {
            // Some tests have so many segments that a full status takes seconds.
            let request = v1::GetStatusRequest { brief: true };
            let status = managers
                .cluster(async |mut client| client.get_status(request).await)
                .await
                .ok()?
                .into_inner();
            let leader = status.managers.iter().find(|manager| manager.leader)?.id;
            let index = usize::try_from(leader).unwrap() - 1;
            self.running[index].is_some().then_some(index)
        })
        .await
    }

    pub(crate) async fn follower(&self) -> usize {
        let leader = self.leader().await;
        (0..self.configs.len()).find(|index| *index != leader && self.running[*index].is_some()).unwrap()
    }
}

/// The thread of a killed member may still hold its database for a moment.
async fn run_when_free(config: Config, shutdown: CancellationToken) -> Result<(), RunError> {
    let deadline = Instant::now() + PATIENCE;
    loop {
        match run(config.clone(), shutdown.clone()).await {
            Err(RunError::Raft(_) | RunError::Listen { .. }) if Instant::now() < deadline => {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            result => return result,
        }
    }
}

pub(crate) async fn status(managers: &Managers) -> Result<v1::ClusterStatus, Status> {
    managers
        .cluster(async |mut client| {
            Ok(client.get_status(v1::GetStatusRequest { brief: false }).await?.into_inner())
        })
        .await
}

pub(crate) async fn create(managers: &Managers, name: &str, replicas: u32) -> Result<v1::Volume, Status> {
    let request = v1::CreateVolumeRequest {
        name: name.to_owned(),
        size_bytes: 1 << 20,
        replicas,
        ..v1::CreateVolumeRequest::default()
    };
    managers.cluster(async |mut client| Ok(client.create_volume(request.clone()).await?.into_inner())).await
}

pub(crate) async fn get(managers: &Managers, name: &str) -> Result<v1::Volume, Status> {
    let request = v1::GetVolumeRequest { name: name.to_owned(), volume: None };
    managers.cluster(async |mut client| Ok(client.get_volume(request.clone()).await?.into_inner())).await
}

pub(crate) async fn delete(managers: &Managers, name: &str, force: bool) -> Result<(), Status> {
    let request = v1::DeleteVolumeRequest { name: name.to_owned(), force, now: true, ..Default::default() };
    managers.cluster(async |mut client| client.delete_volume(request.clone()).await.map(drop)).await
}

pub(crate) async fn resize(managers: &Managers, name: &str, size_bytes: u64) -> Result<v1::Volume, Status> {
    let request = v1::ResizeVolumeRequest { name: name.to_owned(), size_bytes };
    managers.cluster(async |mut client| Ok(client.resize_volume(request.clone()).await?.into_inner())).await
}

pub(crate) async fn attach(
    managers: &Managers,
    volume: &str,
    gateway: &str,
    take_over: bool,
) -> Result<v1::AttachReply, Status> {
    let request = v1::AttachRequest {
        volume: volume.to_owned(),
        gateway: gateway.to_owned(),
        instance: instance(gateway),
        take_over,
        version: quoin_service::build::version(),
        ..v1::AttachRequest::default()
    };
    managers.agent(async |mut client| Ok(client.attach(request.clone()).await?.into_inner())).await
}

pub(crate) fn instance(name: &str) -> Vec<u8> {
    let mut bytes = name.as_bytes().to_vec();
    bytes.resize(16, 0);
    bytes
}

pub(crate) async fn gateway_reports(
    managers: &Managers,
    gateway: &str,
    attachments: Vec<v1::AttachmentReport>,
) {
    let request = v1::GatewayHeartbeatRequest {
        gateway: gateway.to_owned(),
        instance: instance(gateway),
        attachments,
        version: quoin_service::build::version(),
        ..v1::GatewayHeartbeatRequest::default()
    };
    managers.agent(async |mut client| client.gateway_heartbeat(request.clone()).await).await.unwrap();
}

pub(crate) async fn register(
    managers: &Managers,
    request: &v1::RegisterNodeRequest,
) -> Result<v1::RegisterNodeReply, Status> {
    managers.agent(async |mut client| Ok(client.register_node(request.clone()).await?.into_inner())).await
}

pub(crate) fn registration(
    cluster_id: &[u8],
    name: &str,
    disk: u8,
    start_count: u64,
) -> v1::RegisterNodeRequest {
    v1::RegisterNodeRequest {
        cluster_id: cluster_id.to_vec(),
        name: name.to_owned(),
        disk: vec![disk; 16],
        start_count,
        instance: vec![u8::try_from(start_count).unwrap(); 16],
        data_address: format!("127.0.0.1:{disk}"),
        machine: format!("machine-{disk}"),
        capacity_bytes: 1 << 40,
        version: quoin_service::build::version(),
        ..v1::RegisterNodeRequest::default()
    }
}

/// Runs `work` on a thread of its own, because the compiler does not consider futures of `Managers` to be `Send`.
fn run_until(stopped: &CancellationToken, work: impl AsyncFnOnce() + Send + 'static) {
    let stopped = stopped.clone();
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(stopped.run_until_cancelled(work()));
    });
}

/// A storage node without a disk. It registers, and reports everything as created or dropped as soon as it is told to
/// do it.
pub(crate) struct FakeNode {
    pub id: u64,
    number: u8,
    start_count: u64,
    stopped: CancellationToken,
}

impl Drop for FakeNode {
    fn drop(&mut self) {
        self.stopped.cancel();
    }
}

impl FakeNode {
    pub(crate) async fn start(managers: &Managers, number: u8) -> Self {
        Self::start_again(managers, number, 1).await
    }

    /// Starts a node, by its number, on a machine of its own.
    pub(crate) async fn start_again(managers: &Managers, number: u8, start_count: u64) -> Self {
        Self::start_on(managers, number, start_count, &format!("machine-{number}")).await
    }

    /// Starts a node on this machine.
    pub(crate) async fn start_on(managers: &Managers, number: u8, start_count: u64, machine: &str) -> Self {
        let name = format!("node-{number}");
        let unformatted = v1::RegisterNodeRequest {
            name: name.clone(),
            version: quoin_service::build::version(),
            ..v1::RegisterNodeRequest::default()
        };
        // The managers may not be listening yet.
        let cluster_id = eventually("a manager", async || {
            register(managers, &unformatted).await.ok().map(|reply| reply.cluster_id)
        })
        .await;
        let request = v1::RegisterNodeRequest {
            machine: machine.to_owned(),
            ..registration(&cluster_id, &name, number, start_count)
        };
        let id = register(managers, &request).await.unwrap().node;
        let (watching, beating) = (managers.clone(), managers.clone());
        let stopped = CancellationToken::new();
        // A long list of replicas must not hold up the heartbeats.
        run_until(&stopped, async move || keep_replicas(watching, id, number).await);
        run_until(&stopped, async move || keep_beating(beating, id, number, start_count).await);
        Self { id, number, start_count, stopped }
    }

    /// Says that it is stopping, and reports nothing more.
    pub(crate) async fn leave(self, managers: &Managers) {
        self.stopped.cancel();
        let last =
            v1::NodeHeartbeatRequest { leaving: true, ..heartbeat(self.id, self.number, self.start_count) };
        managers.agent(async |mut client| client.node_heartbeat(last.clone()).await).await.unwrap();
    }

    pub(crate) async fn start_all(managers: &Managers, count: u8) -> Vec<Self> {
        let mut nodes = Vec::new();
        for number in 1..=count {
            nodes.push(Self::start(managers, number).await);
        }
        nodes
    }
}

pub(crate) fn heartbeat(node: u64, number: u8, start_count: u64) -> v1::NodeHeartbeatRequest {
    v1::NodeHeartbeatRequest {
        node,
        disk: vec![number; 16],
        start_count,
        capacity_bytes: 1 << 40,
        ..v1::NodeHeartbeatRequest::default()
    }
}

async fn keep_beating(managers: Managers, node: u64, number: u8, start_count: u64) {
    let mut interval = tokio::time::interval(HEARTBEAT / 2);
    loop {
        interval.tick().await;
        let request = heartbeat(node, number, start_count);
        let _ = managers.agent(async |mut client| client.node_heartbeat(request.clone()).await).await;
    }
}

async fn keep_replicas(managers: Managers, node: u64, number: u8) {
    let disk = vec![number; 16];
    loop {
        let request = v1::WatchReplicasRequest { node, disk: disk.clone(), differences: true };
        let opened = managers
            .agent_stream(async |mut client| Ok(client.watch_replicas(request.clone()).await?.into_inner()))
            .await;
        if let Ok(mut stream) = opened {
            while let Ok(Some(assignments)) = stream.message().await {
                report(&managers, node, &disk, &assignments).await;
            }
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

async fn report(managers: &Managers, node: u64, disk: &[u8], assignments: &v1::ReplicaAssignments) {
    let in_state = |state: v1::ReplicaState| -> Vec<u64> {
        let replicas = assignments.replicas.iter().filter(|replica| replica.state() == state);
        replicas.map(|replica| replica.replica).collect()
    };
    let request = v1::ReportReplicasRequest {
        node,
        disk: disk.to_vec(),
        created: in_state(v1::ReplicaState::Creating),
        dropped: in_state(v1::ReplicaState::Dropping),
    };
    if request.created.is_empty() && request.dropped.is_empty() {
        return;
    }
    while managers.agent(async |mut client| client.report_replicas(request.clone()).await).await.is_err() {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// A gateway without clients. It reports on every volume that all copies are in sync, every configuration is settled
/// and every snapshot is durable.
pub(crate) struct FakeGateway {
    stopped: CancellationToken,
}

impl Drop for FakeGateway {
    fn drop(&mut self) {
        self.stopped.cancel();
    }
}

impl FakeGateway {
    pub(crate) fn start(managers: &Managers, name: &str) -> Self {
        let (managers, name, stopped) = (managers.clone(), name.to_owned(), CancellationToken::new());
        run_until(&stopped, async move || keep_reporting(managers, name).await);
        Self { stopped }
    }
}

async fn keep_reporting(managers: Managers, name: String) {
    let request =
        v1::WatchGatewayRequest { gateway: name.clone(), instance: instance(&name), differences: false };
    let mut stream = managers
        .agent_stream(async |mut client| Ok(client.watch_gateway(request.clone()).await?.into_inner()))
        .await
        .unwrap();
    let mut interval = tokio::time::interval(HEARTBEAT / 10);
    let mut view = v1::GatewayView::default();
    loop {
        tokio::select! {
            next = stream.message() => match next {
                Ok(Some(next)) => view = next,
                _ => return,
            },
            _ = interval.tick() => {
                let attachments = view.volumes.iter().map(all_well).collect();
                gateway_reports(&managers, &name, attachments).await;
            }
        }
    }
}

/// What a gateway reports on a volume when everything is done.
pub(crate) fn all_well(volume: &v1::Volume) -> v1::AttachmentReport {
    let replicas = volume.segments.iter().flat_map(|segment| &segment.replicas);
    let taking = volume.snapshots.iter().filter(|s| s.state() == v1::SnapshotState::Taking);
    let segment = |segment: &v1::Segment| v1::SegmentReport {
        index: segment.index,
        generation: segment.generation,
        settled: true,
    };
    v1::AttachmentReport {
        volume: volume.id,
        epoch: volume.epoch,
        available: true,
        replicas: replicas
            .map(|replica| v1::ReplicaReport {
                replica: replica.id,
                health: v1::ReplicaHealth::InSync.into(),
                whole: true,
                ..v1::ReplicaReport::default()
            })
            .collect(),
        segments: volume.segments.iter().map(segment).collect(),
        snapshots: taking.map(|snapshot| snapshot.id).collect(),
        ..v1::AttachmentReport::default()
    }
}

/// The nodes of a volume's copies, by segment, without replicas that are only to be dropped.
pub(crate) fn placement(volume: &v1::Volume) -> Vec<Vec<u64>> {
    let members = |segment: &v1::Segment| {
        let members = segment.replicas.iter().filter(|r| r.state() != v1::ReplicaState::Dropping);
        let mut nodes: Vec<u64> = members.map(|replica| replica.node).collect();
        nodes.sort_unstable();
        nodes
    };
    volume.segments.iter().map(members).collect()
}
