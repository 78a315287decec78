//! Every leader knows who is unreachable, and new replicas go to nodes that are online.

use crate::support::{
    FakeNode, PATIENCE, TestCluster, create, eventually, gateway_reports, get, heartbeat, register,
    registration, status,
};
use quoin_api::v1;
use quoin_rpc::Managers;
use std::cell::Cell;
use std::time::Duration;
use tonic::Code;

async fn node(managers: &Managers, name: &str) -> v1::Node {
    let nodes = eventually("an answer", async || Some(status(managers).await.ok()?.nodes)).await;
    nodes.into_iter().find(|node| node.name == name).unwrap()
}

async fn until_health(managers: &Managers, name: &str, health: v1::NodeHealth) {
    eventually(&format!("{name} {health:?}"), async || {
        (node(managers, name).await.health() == health).then_some(())
    })
    .await;
}

fn nodes_of(volume: &v1::Volume) -> Vec<u64> {
    let replicas = volume.segments.iter().flat_map(|segment| &segment.replicas);
    let mut nodes: Vec<u64> = replicas.map(|replica| replica.node).collect();
    nodes.sort_unstable();
    nodes
}

/// The last entry applied at the leader.
async fn applied(managers: &Managers) -> u64 {
    let managers = status(managers).await.unwrap().managers;
    managers.iter().map(|manager| manager.applied_index).max().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_left_is_unreachable_for_the_next_leader_and_gets_nothing() {
    let mut cluster = TestCluster::start(3);
    let managers = cluster.managers();
    let mut nodes = FakeNode::start_all(&managers, 3).await;
    let (gone, leader) = (nodes.pop().unwrap(), cluster.leader().await);
    // The next leader hears nothing from the node, and has no time to find out.
    gone.leave(&managers).await;
    cluster.kill(leader).await;
    let found = node(&managers, "node-3").await;
    assert_eq!(found.health(), v1::NodeHealth::Unreachable, "{found:?}");
    assert!(found.detail.contains("was stopped"), "{}", found.detail);
    let volume = create(&managers, "vol1", 2).await.unwrap();
    assert_eq!((nodes_of(&volume), volume.state()), (vec![1, 2], v1::VolumeState::Ready));
    assert_eq!(nodes_of(&create(&managers, "meanwhile", 3).await.unwrap()), [1, 2]);
    let refused = create(&managers, "vol2", 4).await.unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition);
    assert!(refused.message().contains("2 can take one"), "{}", refused.message());

    // The node only has to register again.
    let _back = FakeNode::start_again(&managers, 3, 2).await;
    assert_eq!(node(&managers, "node-3").await.health(), v1::NodeHealth::Online);
    assert_eq!(create(&managers, "vol2", 3).await.unwrap().state(), v1::VolumeState::Ready);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_silent_node_stays_unreachable_until_it_reports() {
    let mut cluster = TestCluster::start(3);
    let managers = cluster.managers();
    let mut nodes = FakeNode::start_all(&managers, 3).await;
    let gone = nodes.pop().unwrap().id;
    until_health(&managers, "node-3", v1::NodeHealth::Unreachable).await;
    let leader = cluster.leader().await;
    cluster.stop(leader).await;
    let found = node(&managers, "node-3").await;
    assert_eq!(found.health(), v1::NodeHealth::Unreachable, "{found:?}");
    let volume = create(&managers, "vol1", 2).await.unwrap();
    assert_eq!((nodes_of(&volume), volume.state()), (vec![1, 2], v1::VolumeState::Ready));

    // A heartbeat of the same start: the network had failed, not the node.
    let beat = || heartbeat(gone, 3, 1);
    let reply =
        managers.agent(async |mut client| Ok(client.node_heartbeat(beat()).await?.into_inner())).await;
    assert!(reply.unwrap().known);
    until_health(&managers, "node-3", v1::NodeHealth::Online).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_places_nothing_on_a_node_that_died_with_the_old_one() {
    let mut cluster = TestCluster::start(3);
    let managers = cluster.managers();
    let mut nodes = FakeNode::start_all(&managers, 4).await;
    let leader = cluster.leader().await;
    drop(nodes.pop());
    cluster.kill(leader).await;
    // The state says that the node is online, and nobody has missed it yet.
    let volume = eventually("an answer", async || match create(&managers, "vol1", 3).await {
        Err(status) if status.code() != Code::AlreadyExists => None,
        _ => get(&managers, "vol1").await.ok(),
    })
    .await;
    assert_eq!(nodes_of(&volume), [1, 2, 3]);
    until_health(&managers, "node-4", v1::NodeHealth::Unreachable).await;
    assert!(create(&managers, "vol2", 5).await.unwrap_err().message().contains("3 can take one"));
}

#[tokio::test(flavor = "multi_thread")]
async fn heartbeats_get_past_a_manager_that_hangs() {
    let cluster = TestCluster::start(1);
    let node = FakeNode::start(&cluster.managers(), 1).await;
    // The kernel accepts connections, but nothing is ever answered.
    let hung = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let addresses = [hung.local_addr().unwrap(), cluster.config(0).listen].map(|address| address.to_string());
    let managers = Managers::new(&addresses).unwrap();
    let send = async || {
        let sent = managers.heartbeat(Duration::from_millis(500), async |mut client| {
            match client.node_heartbeat(heartbeat(node.id, 1, 1)).await {
                Ok(reply) => Ok(reply.into_inner()),
                // The call's own timeouts must not help: only the heartbeat's limit can end this attempt.
                Err(_) => std::future::pending().await,
            }
        });
        sent.await.ok()
    };
    assert!(tokio::time::timeout(PATIENCE, eventually("an answer", send)).await.unwrap().known);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_gets_past_a_manager_that_hangs() {
    let cluster = TestCluster::start(1);
    let _node = FakeNode::start(&cluster.managers(), 1).await;
    let hung = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let addresses = [hung.local_addr().unwrap(), cluster.config(0).listen].map(|address| address.to_string());
    let managers = Managers::new(&addresses).unwrap();
    let listed =
        managers.cluster(async |mut client| match client.list_nodes(v1::ListNodesRequest {}).await {
            Ok(reply) => Ok(reply.into_inner()),
            // The call's own timeouts must not help.
            Err(_) => std::future::pending().await,
        });
    assert_eq!(tokio::time::timeout(PATIENCE, listed).await.unwrap().unwrap().nodes.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn heartbeats_go_to_the_leader_that_a_reply_has_named() {
    let mut cluster = TestCluster::start(3);
    let node = FakeNode::start(&cluster.managers(), 1).await;
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    let addresses = [follower, leader].map(|index| cluster.config(index).listen);
    let managers = Managers::new(&addresses.map(|address| address.to_string())).unwrap();
    let attempts = Cell::new(0);
    let send = async || {
        managers
            .heartbeat(PATIENCE, async |mut client| {
                attempts.set(attempts.get() + 1);
                Ok(client.node_heartbeat(heartbeat(node.id, 1, 1)).await?.into_inner())
            })
            .await
            .unwrap()
    };
    assert_eq!(send().await.leader, addresses[1].to_string());
    cluster.kill(follower).await;
    attempts.set(0);
    assert!(send().await.known);
    assert_eq!(attempts.get(), 1, "it tried the follower first");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_of_health_is_one_entry_and_silence_none() {
    // One node and one manager, so that nobody else adds an entry, however slow the machine is.
    let cluster = TestCluster::start(1);
    let managers = cluster.managers();
    // A new manager records its own machine within a heartbeat, and so before it can miss a node.
    drop(FakeNode::start(&managers, 1).await);
    until_health(&managers, "node-1", v1::NodeHealth::Unreachable).await;
    let only = FakeNode::start_again(&managers, 1, 2).await;
    let before = applied(&managers).await;
    drop(only);
    until_health(&managers, "node-1", v1::NodeHealth::Unreachable).await;
    eventually("more than three intervals to pass", async || {
        (node(&managers, "node-1").await.last_heartbeat_age_ms > 4000).then_some(())
    })
    .await;
    assert_eq!(applied(&managers).await, before + 1);
    let _back = FakeNode::start_again(&managers, 1, 3).await;
    assert_eq!(node(&managers, "node-1").await.health(), v1::NodeHealth::Online);
    assert_eq!(applied(&managers).await, before + 2, "only its registration");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_with_a_full_node_or_a_dead_gateway_is_not_healthy() {
    let cluster = TestCluster::start(1);
    let managers = cluster.managers();
    let _nodes = FakeNode::start_all(&managers, 3).await;
    let cluster_id = status(&managers).await.unwrap().cluster_id;
    let fourth = register(&managers, &registration(&cluster_id, "node-4", 4, 1)).await.unwrap().node;
    // Lets node-4 report this much room until the status is as expected.
    let room = async |room_bytes: u64, expected: &dyn Fn(&v1::ClusterStatus) -> bool| {
        eventually("the status is as expected", async || {
            let reserve_bytes = 1 << 28;
            let used_bytes = (1 << 40) - reserve_bytes - room_bytes;
            let beat = v1::NodeHeartbeatRequest { used_bytes, reserve_bytes, ..heartbeat(fourth, 4, 1) };
            managers.agent(async |mut client| client.node_heartbeat(beat.clone()).await).await.ok()?;
            status(&managers).await.ok().filter(|status| expected(status))
        })
        .await
    };
    let tells = |status: &v1::ClusterStatus, what: &str| {
        !status.healthy && status.problems.iter().any(|problem| problem.contains(what))
    };
    room(1 << 39, &|status| status.healthy && status.problems.is_empty()).await;
    let fills_up = "disks are nearly full, and only repairs move copies there: node-4 (99 %)";
    room(1 << 30, &|status| {
        status.healthy && status.problems.iter().any(|problem| problem.starts_with(fills_up))
    })
    .await;
    room(1 << 20, &|status| tells(status, "storage node node-4 is full")).await;
    room(1 << 30, &|status| status.healthy).await;
    gateway_reports(&managers, "gw-a", Vec::new()).await;
    room(1 << 30, &|status| status.healthy && status.gateways.len() == 1).await;
    room(1 << 30, &|status| tells(status, "gateway gw-a no longer reports")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_disk_is_reported_but_the_cluster_is_healthy() {
    let cluster = TestCluster::start(1);
    let managers = cluster.managers();
    let _nodes = FakeNode::start_all(&managers, 3).await;
    let cluster_id = status(&managers).await.unwrap().cluster_id;
    let fourth = register(&managers, &registration(&cluster_id, "node-4", 4, 1)).await.unwrap().node;
    for (disk_is_slow, problems) in [(true, 1), (false, 0)] {
        eventually("the status is as expected", async || {
            let beat = v1::NodeHeartbeatRequest { disk_is_slow, ..heartbeat(fourth, 4, 1) };
            managers.agent(async |mut client| client.node_heartbeat(beat.clone()).await).await.ok()?;
            let status = status(&managers).await.ok().filter(|status| status.healthy)?;
            let names_it = |problem: &String| problem.contains("node-4: the disk cannot keep up");
            (status.problems.iter().filter(|problem| names_it(problem)).count() == problems).then_some(())
        })
        .await;
    }
}
