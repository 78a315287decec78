//! What volumes and snapshots take of the disks, as the leader adds it up.

use crate::*;

const ONE: Layout = Layout { nodes: 3, volumes: 1, attached: 1, ..USUAL };

fn figures(used_bytes: u64, snapshots: &[(u64, u64)]) -> v1::VolumeSpace {
    let snapshot = |&(id, freed_bytes)| v1::SnapshotSpace { id, freed_bytes, changed_bytes: 2 * freed_bytes };
    v1::VolumeSpace {
        used_bytes,
        snapshot_bytes: used_bytes / 2,
        snapshots: snapshots.iter().map(snapshot).collect(),
    }
}

fn report(fleet: &mut Fleet, node: usize, space: v1::VolumeSpace) -> Option<v1::VolumeSpace> {
    fleet.nodes[node].space.insert(1, space);
    fleet.run(2 * SECOND);
    fleet.call(v1::ListVolumesRequest::default()).unwrap().volumes.remove(0).space
}

#[test]
fn the_figures_are_unknown_until_every_copy_is_reported_and_stay_while_a_node_is_away() {
    let mut fleet = start(ONE);
    let [reported, _] = ["a", "b"].map(|name| {
        let request =
            v1::CreateSnapshotRequest { volume: "volume-1".into(), name: name.into(), no_wait: true };
        fleet.call(request).unwrap().id
    });
    let deleted = 99;
    assert_eq!(report(&mut fleet, 0, figures(100, &[(reported, 10), (deleted, 7)])), None);
    assert_eq!(report(&mut fleet, 1, figures(200, &[(reported, 20)])), None);
    assert_eq!(report(&mut fleet, 2, figures(0, &[])), Some(figures(300, &[(reported, 30)])));
    fleet.nodes[0].kill();
    fleet.run(MINUTE);
    assert_eq!(report(&mut fleet, 2, figures(400, &[])), Some(figures(700, &[(reported, 30)])));
    change_leader(&mut fleet);
    assert_eq!(report(&mut fleet, 2, figures(400, &[])), None);
}

#[test]
fn a_node_learns_which_heartbeats_the_leader_lacks_and_late_ones_do_not_count() {
    let mut fleet = start(ONE);
    (0..3).for_each(|node| drop(report(&mut fleet, node, figures(100, &[]))));
    assert_eq!(fleet.nodes[0].space_since, 1);
    fleet.nodes[0].heartbeats = 1000;
    fleet.run(2 * SECOND);
    assert_eq!(fleet.nodes[0].space_since, 1001);
    fleet.nodes[0].heartbeats = 900;
    assert_eq!(report(&mut fleet, 0, figures(0, &[])), Some(figures(300, &[])));
    fleet.nodes[0].heartbeats = 0;
    fleet.nodes[0].start();
    assert_eq!(report(&mut fleet, 0, figures(0, &[])), Some(figures(200, &[])), "a new start counts from 1");
    let before = fleet.nodes[1].heartbeats;
    change_leader(&mut fleet);
    fleet.run(3 * SECOND);
    assert!(fleet.nodes[1].space_since > before);
}
