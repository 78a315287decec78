//! Answers and requests above 4 MiB, which gRPC refuses by default.

use crate::support::{FakeNode, TestCluster, eventually, gateway_reports, get, status};
use prost::Message as _;
use quoin_api::v1;
use quoin_rpc::{Agent, AgentClient, AgentServer, ClusterClient, Managers};
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{Request, Response, Status};

/// gRPC's default limit.
const USUAL_MAX: usize = 4 << 20;
/// If each copy has a detail, the status of six volumes of this size is longer than that.
const LARGEST: u64 = 64 << 40;

#[tokio::test(flavor = "multi_thread")]
async fn a_status_and_a_report_may_be_long() {
    let cluster = TestCluster::start(3);
    let managers = cluster.managers();
    let _nodes = FakeNode::start_all(&managers, 3).await;
    for name in ["a", "b", "c", "d", "e", "f"] {
        let name = name.to_owned();
        let request =
            v1::CreateVolumeRequest { name, size_bytes: LARGEST, replicas: 3, ..Default::default() };
        let ask = async |mut client: ClusterClient<_>| client.create_volume(request.clone()).await;
        managers.cluster(ask).await.unwrap();
    }
    eventually("all copies exist", async || {
        get(&managers, "f").await.ok().filter(|volume| volume.state() == v1::VolumeState::Ready)
    })
    .await;
    // It is forwarded by a follower, and then accepted by the client.
    let follower = cluster.member(cluster.follower().await);
    let reply = status(&follower).await.unwrap();
    assert!(reply.encoded_len() > USUAL_MAX && reply.volumes.len() == 6, "{} bytes", reply.encoded_len());

    let replica = |replica| v1::ReplicaReport {
        replica,
        detail: "its storage node does not answer".to_owned(),
        ..v1::ReplicaReport::default()
    };
    let report = v1::AttachmentReport { replicas: (0..200_000).map(replica).collect(), ..Default::default() };
    assert!(report.encoded_len() > USUAL_MAX);
    gateway_reports(&follower, "gw-a", vec![report]).await;
}

/// A manager whose storage nodes have very many copies.
struct Crowded;

/// This manager only lists copies. All other requests are unimplemented.
macro_rules! tells_copies_alone {
    ($($method:ident: $request:ident -> $reply:ty;)*) => {
        #[tonic::async_trait]
        impl Agent for Crowded {
            type WatchReplicasStream = tokio_stream::Once<Result<v1::ReplicaAssignments, Status>>;
            type WatchGatewayStream = tokio_stream::Once<Result<v1::GatewayView, Status>>;

            async fn watch_replicas(
                &self,
                _: Request<v1::WatchReplicasRequest>,
            ) -> Result<Response<Self::WatchReplicasStream>, Status> {
                Ok(Response::new(tokio_stream::once(Ok(very_many_copies()))))
            }

            $(async fn $method(&self, _: Request<v1::$request>) -> Result<Response<$reply>, Status> {
                Err(Status::unimplemented("not asked for"))
            })*
        }
    };
}

tells_copies_alone! {
    register_node: RegisterNodeRequest -> v1::RegisterNodeReply;
    node_heartbeat: NodeHeartbeatRequest -> v1::HeartbeatReply;
    report_replicas: ReportReplicasRequest -> v1::ReportReplicasReply;
    mover_heartbeat: MoverHeartbeatRequest -> v1::HeartbeatReply;
    answer: AnswerRequest -> v1::AnswerReply;
    attach: AttachRequest -> v1::AttachReply;
    detach: DetachRequest -> v1::DetachReply;
    set_reservations: SetReservationsRequest -> v1::SetReservationsReply;
    announce_login: AnnounceLoginRequest -> v1::AnnounceLoginReply;
    gateway_heartbeat: GatewayHeartbeatRequest -> v1::HeartbeatReply;
    watch_gateway: WatchGatewayRequest -> Self::WatchGatewayStream;
}

fn very_many_copies() -> v1::ReplicaAssignments {
    // As long as 1,024 usual ids. Unoptimized code would take so long over those that the connection times out.
    let snapshots = vec![u64::MAX; 193];
    let replica =
        |replica| v1::ReplicaAssignment { replica, snapshots: snapshots.clone(), ..Default::default() };
    v1::ReplicaAssignments { revision: 1, replicas: (0..9400).map(replica).collect(), ..Default::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_storage_node_gets_the_list_of_all_its_copies_however_many() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let managers = Managers::new(&[listener.local_addr().unwrap().to_string()]).unwrap();
    let server = tonic::transport::Server::builder().add_service(AgentServer::new(Crowded));
    tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
    let request = v1::WatchReplicasRequest::default();
    let watch =
        async |mut client: AgentClient<_>| Ok(client.watch_replicas(request.clone()).await?.into_inner());
    let mut stream = managers.agent_stream(watch).await.unwrap();
    let reply = stream.message().await.unwrap().unwrap();
    assert!(reply.encoded_len() > USUAL_MAX && reply.replicas.len() == 9400, "{} bytes", reply.encoded_len());
}
