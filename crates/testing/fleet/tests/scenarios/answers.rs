//! Answers, messages and snapshots stay small however many volumes there are.

use crate::*;
use quoin_cluster::Command;
use quoin_cluster::commands::LabelNode;
use quoin_cluster::events::EVENTS_MAX;
use quoin_cluster_manager::lists;
use quoin_fleet::Meter;

#[test]
fn too_many_copies_for_one_answer_come_in_pages_and_the_status_stays_short() {
    let mut fleet = start(Layout {
        volumes: 1400,
        attached: 300,
        segments: 64,
        copy_bytes: 1 << 20,
        checks_watches: false,
        ..USUAL
    });
    let list =
        |asked| fleet.managers.leader().view(fleet.managers.now(), |view| lists::volumes(&view, &asked));
    assert!(list(v1::ListVolumesRequest::default()).unwrap_err().hint.contains("page_size"));
    let (mut listed, mut after) = (Vec::new(), Some(0));
    while let Some(from) = after {
        let page =
            list(v1::ListVolumesRequest { page_size: u32::MAX, after: from, ..Default::default() }).unwrap();
        assert!(page.volumes.len() < 120);
        listed.extend(page.volumes.iter().map(|volume| volume.id));
        after = Some(page.next).filter(|next| *next > 0);
    }
    assert!(listed.into_iter().eq(1..=1400));

    fleet.managers.meter = Meter::default();
    fleet.ask(&fleet.gateways[1].attach("volume-1")).unwrap();
    fleet.run(SECOND);
    let meter = fleet.managers.meter;
    assert!(meter.watch_bytes < 10_000 && meter.heartbeat_bytes < 300 * 200, "{meter:?}");

    fleet.nodes[0].kill();
    fleet.run(5 * SECOND);
    let status = fleet.status(false);
    assert_eq!(
        (status.healthy, status.problems.len(), status.volumes.len(), status.volumes_left_out),
        (false, 7, 5, 1395)
    );
    assert_says(&fleet, "storage node node-1");
}

#[test]
fn managers_restart_from_snapshots_that_were_written_volume_by_volume() {
    let mut fleet = start(USUAL);
    for round in 1..=3 {
        create(&mut fleet, &format!("new-{round}"), 3, None).unwrap();
        fleet
            .ask(&Request::DeleteVolume(v1::DeleteVolumeRequest {
                name: format!("volume-{round}"),
                force: true,
                ..Default::default()
            }))
            .unwrap();
        fleet.ask(&fleet.gateways[0].attach(&format!("volume-1{round}"))).unwrap();
        // Enough entries for the next snapshot.
        for entry in 0..1000 {
            let set = [("entry".to_owned(), entry.to_string())].into();
            fleet
                .ask(&Request::Propose(Command::LabelNode(LabelNode {
                    node: NodeId(1),
                    set,
                    remove: Vec::new(),
                })))
                .unwrap();
        }
        fleet.managers.restart(1);
        fleet.run(5 * SECOND);
        assert!(*fleet.managers.members()[1].state() == *fleet.state());
    }
    assert_eq!(fleet.state().events().after(0).count(), EVENTS_MAX);
}

/// The models compare what they have put together from differences with the whole list.
#[test]
fn all_nodes_of_a_volume_learn_when_its_last_segment_has_more_voters() {
    let mut fleet = start(USUAL);
    fleet
        .ask(&Request::SetReplicas(v1::SetReplicasRequest { volume: "volume-1".to_owned(), replicas: 4 }))
        .unwrap();
    let late = fleet.state().volume_named("volume-1").unwrap().segments[0].learners().next().unwrap().node.0
        as usize;
    fleet.nodes[late - 1].kill();
    fleet.run(MINUTE);
    fleet.nodes[late - 1].start();
    fleet.until(MINUTE, is_at_rest);
    create(&mut fleet, "everywhere", 7, None).unwrap();
    assert_eq!(fleet.state().volume_named("volume-1").unwrap().fewest_voters(), 4);
}

#[test]
fn news_of_one_node_costs_each_watcher_the_same_in_a_larger_cluster() {
    let [small, large] = [12, 48].map(|nodes| {
        let mut fleet = start(Layout { nodes, ..USUAL });
        fleet.managers.meter = Meter::default();
        set_mode(&mut fleet, 1, v1::NodeMode::Cordoned);
        fleet.run(SECOND);
        fleet.managers.meter.watch_bytes / nodes as usize
    });
    assert!(small > 0 && large <= small + 2, "{small} and {large} bytes");
}
