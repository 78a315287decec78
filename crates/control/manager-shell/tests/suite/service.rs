//! What the services promise: every member gives the same answers, epochs rise, and refusals say why.

use crate::support::{
    FakeNode, HEARTBEAT, PATIENCE, TestCluster, attach, create, delete, eventually, gateway_reports, get,
    instance, register, registration, resize, status,
};
use quoin_api::v1;
use tonic::Code;

#[tokio::test(flavor = "multi_thread")]
async fn every_member_answers_and_shows_what_was_written_through_any() {
    let cluster = TestCluster::start(3);
    let _nodes = FakeNode::start_all(&cluster.managers(), 3).await;
    for index in 0..3 {
        let name = format!("vol{index}");
        let volume = create(&cluster.member(index), &name, 3).await.unwrap();
        assert_eq!(volume.state(), v1::VolumeState::Ready);
        for other in 0..3 {
            assert_eq!(get(&cluster.member(other), &name).await.unwrap().id, volume.id);
        }
    }
    let status = status(&cluster.managers()).await.unwrap();
    assert_eq!(status.managers.len(), 3);
    assert_eq!(status.managers.iter().filter(|manager| manager.leader).count(), 1);
    assert_eq!((status.nodes.len(), status.volumes.len()), (3, 3));
    assert_eq!(status.cluster_id.len(), 16);
}

#[tokio::test(flavor = "multi_thread")]
async fn impossible_requests_are_refused_with_a_hint() {
    let cluster = TestCluster::start(1);
    let managers = cluster.managers();
    let nodes = FakeNode::start_all(&managers, 2).await;
    let refused = create(&managers, "vol1", 3).await.unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition);
    assert!(refused.message().contains("\nhint: "), "{}", refused.message());
    assert_eq!(create(&managers, "-vol", 1).await.unwrap_err().code(), Code::InvalidArgument);
    let volume = create(&managers, "vol1", 2).await.unwrap();
    assert_eq!(create(&managers, "vol1", 2).await.unwrap_err().code(), Code::AlreadyExists);
    assert_eq!(get(&managers, "vol2").await.unwrap_err().code(), Code::NotFound);
    assert_eq!(resize(&managers, "vol1", 4096).await.unwrap_err().code(), Code::InvalidArgument);
    assert_eq!(resize(&managers, "vol1", 8 << 20).await.unwrap().size_bytes, 8 << 20);

    // The name is free at once; the tombstone goes when every replica is confirmed dropped.
    drop(nodes);
    delete(&managers, "vol1", false).await.unwrap();
    assert_eq!(get(&managers, "vol1").await.unwrap_err().code(), Code::NotFound);
    let left = status(&managers).await.unwrap().volumes;
    assert_eq!(
        left.iter().map(|v| (v.id, v.state())).collect::<Vec<_>>(),
        [(volume.id, v1::VolumeState::Deleting)]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_volume_is_forgotten_when_its_replicas_are_dropped() {
    let cluster = TestCluster::start(1);
    let managers = cluster.managers();
    let _nodes = FakeNode::start_all(&managers, 3).await;
    create(&managers, "vol1", 3).await.unwrap();
    delete(&managers, "vol1", false).await.unwrap();
    eventually("the tombstone goes", async || {
        status(&managers).await.ok().filter(|status| status.volumes.is_empty())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_repeated_under_its_id_is_carried_out_once() {
    let cluster = TestCluster::start(3);
    let _nodes = FakeNode::start_all(&cluster.managers(), 3).await;
    let request = || {
        let request = v1::CreateVolumeRequest {
            name: "vol1".to_owned(),
            size_bytes: 4096,
            ..v1::CreateVolumeRequest::default()
        };
        let mut request = tonic::Request::new(request);
        request
            .metadata_mut()
            .insert("quoin-request-id", "00112233445566778899aabbccddeeff".parse().unwrap());
        request
    };
    // Through different members, like a client that never got its answer.
    let mut ids = Vec::new();
    for index in 0..3 {
        ids.push(cluster.client(index).await.create_volume(request()).await.unwrap().into_inner().id);
    }
    assert_eq!(ids, [ids[0]; 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_attach_takes_nothing_from_a_later_gateway() {
    let cluster = TestCluster::start(3);
    let managers = cluster.managers();
    let _nodes = FakeNode::start_all(&managers, 3).await;
    create(&managers, "vol1", 3).await.unwrap();
    let (volume, gateway) = ("vol1".to_owned(), "gw-a".to_owned());
    let request = v1::AttachRequest {
        volume,
        gateway,
        instance: vec![1; 16],
        take_over: true,
        version: quoin_service::build::version(),
        ..Default::default()
    };
    let epochs = std::cell::RefCell::new(Vec::new());
    let last = managers.agent::<(), _>(async |mut client| {
        let epoch = client.attach(request.clone()).await?.into_inner().volume.unwrap().epoch;
        epochs.borrow_mut().push(epoch);
        if epochs.borrow().len() == 2 {
            attach(&managers, "vol1", "gw-b", true).await?;
        }
        Err(tonic::Status::unavailable("the answer is lost"))
    });
    assert_eq!(last.await.unwrap_err().code(), Code::FailedPrecondition);
    assert_eq!(epochs.take(), [1, 1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forwarded_call_is_not_forwarded_again() {
    let cluster = TestCluster::start(3);
    let follower = cluster.follower().await;
    let mut request = tonic::Request::new(v1::GetStatusRequest { brief: false });
    request.metadata_mut().insert("quoin-forwarded-budget-ms", "1000".parse().unwrap());
    let refused = cluster.client(follower).await.get_status(request).await.unwrap_err();
    assert_eq!(refused.code(), Code::Unavailable);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_takes_too_long_is_not_blamed_on_a_missing_leader() {
    let cluster = TestCluster::start(3);
    let managers = cluster.managers();
    let _node = FakeNode::start(&managers, 1).await;
    create(&managers, "db", 1).await.unwrap();
    let heartbeat = v1::GatewayHeartbeatRequest {
        gateway: "stuck".to_owned(),
        instance: instance("stuck"),
        version: quoin_service::build::version(),
        ..Default::default()
    };
    let takes_no_snapshot = async {
        let mut interval = tokio::time::interval(HEARTBEAT / 2);
        loop {
            interval.tick().await;
            let _ =
                managers.agent(async |mut client| client.gateway_heartbeat(heartbeat.clone()).await).await;
        }
    };
    let request = v1::CloneVolumeRequest {
        volume: Some(v1::CreateVolumeRequest { name: "copy".to_owned(), ..Default::default() }),
        from: Some(v1::SnapshotRef { volume_name: "db".to_owned(), ..Default::default() }),
        ..Default::default()
    };
    // On a busy machine, the leader may really be missing for a moment.
    let is_told = async |index| {
        eventually("the right reason", async || {
            let status = cluster.client(index).await.clone_volume(request.clone()).await.unwrap_err();
            quoin_rpc::is_unfinished(&status).then_some(status.code())
        })
        .await
    };
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    tokio::select! {
        codes = async { tokio::join!(is_told(leader), is_told(follower)) } => {
            assert_eq!(codes, (Code::Unavailable, Code::Unavailable), "clients must try again");
        }
        () = takes_no_snapshot => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn epochs_rise_and_a_volume_in_use_is_kept() {
    let cluster = TestCluster::start(3);
    let managers = cluster.managers();
    let _nodes = FakeNode::start_all(&managers, 3).await;
    let volume = create(&managers, "vol1", 3).await.unwrap();
    let first = attach(&managers, "vol1", "gw-a", false).await.unwrap();
    assert_eq!(first.nodes.len(), 3);
    assert_eq!((first.volume.unwrap().epoch, first.previous_epoch), (1, 0));
    // The same gateway always gets a new epoch.
    let second = attach(&managers, "vol1", "gw-a", false).await.unwrap();
    assert_eq!((second.volume.unwrap().epoch, second.previous_epoch), (2, 1));
    assert_eq!(second.previous_instance, instance("gw-a"));

    let report = v1::AttachmentReport {
        volume: volume.id,
        epoch: 2,
        clients: 1,
        available: true,
        ..v1::AttachmentReport::default()
    };
    gateway_reports(&managers, "gw-a", vec![report]).await;
    let shown = get(&managers, "vol1").await.unwrap().attachment.unwrap();
    assert!(shown.available && shown.clients == 1, "{shown:?}");
    let refused = attach(&managers, "vol1", "gw-b", false).await.unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition);
    assert_eq!(delete(&managers, "vol1", false).await.unwrap_err().code(), Code::FailedPrecondition);
    let third = attach(&managers, "vol1", "gw-b", true).await.unwrap();
    assert_eq!((third.volume.unwrap().epoch, third.previous_epoch), (3, 2));
    // A gateway that has stopped reporting is no obstacle.
    gateway_reports(
        &managers,
        "gw-b",
        vec![v1::AttachmentReport { volume: volume.id, epoch: 3, clients: 1, ..Default::default() }],
    )
    .await;
    let fourth = eventually("gw-b's attachment is abandoned", async || {
        attach(&managers, "vol1", "gw-c", false).await.ok()
    })
    .await;
    assert_eq!(fourth.volume.unwrap().epoch, 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gateway_watches_its_volumes_come_and_go() {
    let cluster = TestCluster::start(3);
    let managers = cluster.managers();
    let _nodes = FakeNode::start_all(&managers, 3).await;
    create(&managers, "vol1", 3).await.unwrap();
    let request = v1::WatchGatewayRequest {
        gateway: "gw-a".to_owned(),
        instance: instance("gw-a"),
        differences: false,
    };
    let follower = cluster.member(cluster.follower().await);
    let mut stream = follower
        .agent_stream(async |mut client| Ok(client.watch_gateway(request.clone()).await?.into_inner()))
        .await
        .unwrap();
    assert!(stream.message().await.unwrap().unwrap().volumes.is_empty());
    let epoch = attach(&managers, "vol1", "gw-a", false).await.unwrap().volume.unwrap().epoch;
    let view = stream.message().await.unwrap().unwrap();
    assert_eq!((view.volumes.len(), view.nodes.len()), (1, 3));
    assert_eq!(view.volumes[0].attachment.as_ref().unwrap().epoch, epoch);
    attach(&managers, "vol1", "gw-b", true).await.unwrap();
    assert!(stream.message().await.unwrap().unwrap().volumes.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_end_when_their_member_stops() {
    let mut cluster = TestCluster::start(1);
    let managers = cluster.managers();
    let nodes = FakeNode::start_all(&managers, 1).await;
    let request = v1::WatchReplicasRequest { node: nodes[0].id, disk: vec![1; 16], differences: false };
    let mut stream = managers
        .agent_stream(async |mut client| Ok(client.watch_replicas(request.clone()).await?.into_inner()))
        .await
        .unwrap();
    stream.message().await.unwrap().unwrap();
    let stopped = tokio::time::timeout(PATIENCE, cluster.stop(0));
    let (stopped, ended) = tokio::join!(stopped, stream.message());
    stopped.unwrap();
    // A stream that merely breaks with its connection has no such message.
    let ended = ended.unwrap_err();
    assert!(ended.code() == Code::Unavailable && ended.message().contains("is stopping"), "{ended}");
}

#[tokio::test(flavor = "multi_thread")]
async fn disks_that_lost_or_repeat_their_past_are_refused() {
    let cluster = TestCluster::start(1);
    let managers = cluster.managers();
    let nodes = FakeNode::start_all(&managers, 1).await;
    create(&managers, "vol1", 1).await.unwrap();
    let cluster_id = status(&managers).await.unwrap().cluster_id;
    // The same process may repeat a registration whose answer was lost. A clone of the disk is another process.
    let again = registration(&cluster_id, "node-1", 1, 1);
    register(&managers, &again).await.unwrap();
    let clone = v1::RegisterNodeRequest { instance: vec![99; 16], ..again };
    assert_eq!(register(&managers, &clone).await.unwrap_err().code(), Code::FailedPrecondition);
    // A node that asks before its start gets the same answer, and asking changes nothing.
    let mine = vec![1; 8];
    let asks = |start_count, last_mark: &[u8]| v1::RegisterNodeRequest {
        asks: true,
        last_mark: last_mark.to_vec(),
        ..registration(&cluster_id, "node-1", 1, start_count)
    };
    for _ in 0..2 {
        register(&managers, &asks(2, &mine)).await.unwrap();
        let rolled_back = register(&managers, &asks(1, &mine)).await.unwrap_err();
        assert!(rolled_back.message().contains("rolled back or cloned"), "{}", rolled_back.message());
        let cloned = register(&managers, &asks(2, &[99; 8])).await.unwrap_err();
        assert!(cloned.message().contains("by another copy of it"), "{}", cloned.message());
    }
    assert_eq!(register(&managers, &asks(2, &[1])).await.unwrap_err().code(), Code::InvalidArgument);
    // While the node is alive, its name is in use. Afterwards, the new disk may be the node's own.
    let wiped = registration(&cluster_id, "node-1", 7, 1);
    let refused = register(&managers, &wiped).await.unwrap_err();
    assert!(refused.message().contains("the name `node-1` is in use by"), "{}", refused.message());
    drop(nodes);
    let wiped = v1::RegisterNodeRequest { instance: vec![77; 16], ..wiped };
    let refused = register(&managers, &wiped).await.unwrap_err();
    assert!(refused.message().contains("hint: mount the old disk"), "{}", refused.message());
    let unformatted = v1::RegisterNodeRequest { disk: Vec::new(), ..wiped };
    assert_eq!(register(&managers, &unformatted).await.unwrap_err().code(), Code::FailedPrecondition);
    let stranger = registration(&[5; 16], "node-9", 9, 1);
    assert_eq!(register(&managers, &stranger).await.unwrap_err().code(), Code::FailedPrecondition);
    let problems = status(&managers).await.unwrap().problems;
    assert!(problems.iter().any(|problem| problem.contains("node-9")), "{problems:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_replicas_are_reported_in_plain_words() {
    let cluster = TestCluster::start(1);
    let managers = cluster.managers();
    let mut nodes = FakeNode::start_all(&managers, 3).await;
    create(&managers, "vol1", 3).await.unwrap();
    nodes.truncate(1);
    let problems = eventually("two nodes are unreachable", async || {
        let problems = status(&managers).await.ok()?.problems;
        problems.first()?.contains("writes wait").then_some(problems)
    })
    .await;
    assert_eq!(
        problems[0],
        "volume vol1: 2 of 3 copies are missing (node-2, node-3 unreachable): writes wait until one is back"
    );
}
