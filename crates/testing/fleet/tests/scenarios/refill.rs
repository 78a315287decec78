//! Disks that are replaced in a cluster without a spare machine.

use crate::*;
use v1::NodeMode::Draining;

const THREE: Layout = Layout { nodes: 3, volumes: 4, attached: 2, ..USUAL };

fn start_with_new_disk(fleet: &mut Fleet, index: usize) -> Option<String> {
    fleet.nodes[index].kill();
    fleet.nodes[index].swap_disk();
    fleet.run(5 * SECOND);
    fleet.nodes[index].start();
    fleet.run(2 * SECOND);
    fleet.nodes[index].refused.clone()
}

fn drain_of(fleet: &Fleet, index: usize) -> v1::NodeDrain {
    fleet.single_node(NodeId(fleet.status(true).nodes[index].id)).drain.unwrap()
}

#[test]
fn each_of_three_disks_is_refilled_in_place_but_only_on_an_operators_order() {
    let mut fleet = start(THREE);
    for index in 0..3 {
        assert!(start_with_new_disk(&mut fleet, index).unwrap().contains("came with disk"));
        set_mode(&mut fleet, index as u64 + 1, Draining);
        fleet.until(MINUTE, |fleet| drain_of(fleet, index).held == 16);
        assert!(drain_of(&fleet, index).refillable());
        assert!(
            fleet.status(true).nodes[index].drain.as_ref().unwrap().refillable.is_none(),
            "a list does not look"
        );
        assert_eq!(start_with_new_disk(&mut fleet, index), None);
        assert!(!is_healthy(&fleet));
        assert_says(&fleet, "the copies that it lost are being rebuilt");
        fleet.until(5 * MINUTE, is_at_rest);
        let state = fleet.state();
        assert!(segments(&fleet).iter().flat_map(|it| &it.replicas).all(|copy| state.is_there(copy)));
        assert_eq!(copies_on(&fleet, index as u64 + 1), 16);
    }
}

#[test]
fn a_second_disk_is_not_given_up_before_the_first_is_refilled() {
    let mut fleet = start(Layout { copy_time: MINUTE, ..THREE });
    set_mode(&mut fleet, 1, Draining);
    assert_eq!(start_with_new_disk(&mut fleet, 0), None);
    set_mode(&mut fleet, 2, Draining);
    assert!(drain_of(&fleet, 1).not_refillable.contains("has no majority"));
    assert!(start_with_new_disk(&mut fleet, 1).unwrap().contains("has no majority"));
}

#[test]
fn nobody_is_told_to_pull_a_disk_while_another_machine_is_in_maintenance() {
    let mut fleet = start(THREE);
    set_mode(&mut fleet, 1, Draining);
    assert!(drain_of(&fleet, 0).refillable());
    let asked = v1::AnnounceMaintenanceRequest {
        name: "node-2".to_owned(),
        for_ms: 60_000,
        force: true,
        exclusive: false,
        owner: String::new(),
    };
    fleet.ask(&Request::AnnounceMaintenance(asked)).unwrap();
    assert!(!drain_of(&fleet, 0).refillable());
}

#[test]
pub(crate) fn the_disk_with_a_volumes_only_copy_is_not_given_up() {
    let mut fleet = start(THREE);
    create(&mut fleet, "single", 1, None).unwrap();
    set_mode(&mut fleet, 1, Draining);
    fleet.nodes[0].kill();
    assert!(start_with_new_disk(&mut fleet, 0).unwrap().contains("volume `single`"));
}

#[test]
fn a_volume_that_is_deleted_before_it_is_refilled_leaves_nothing_behind() {
    let mut fleet = start(Layout { copy_time: MINUTE, ..THREE });
    set_mode(&mut fleet, 1, Draining);
    assert_eq!(start_with_new_disk(&mut fleet, 0), None);
    let asked =
        v1::DeleteVolumeRequest { name: "volume-4".to_owned(), force: true, now: true, ..Default::default() };
    fleet.ask(&Request::DeleteVolume(asked)).unwrap();
    fleet.until(MINUTE, |fleet| fleet.state().volumes().len() == 3);
}

#[test]
fn a_disk_is_not_to_be_replaced_while_it_may_have_blocks_that_the_others_lack() {
    let mut fleet = start(THREE);
    let is_advised = |fleet: &Fleet| {
        fleet.status(true).findings.iter().any(|it| it.command == "quoin disk replace node-1")
    };
    fleet.nodes[0].defect = Some(quoin_fleet::Defect::DiskHangs);
    fleet.until(MINUTE, is_advised);
    for copy in segments(&fleet)[0].voters().filter(|copy| copy.node != NodeId(1)) {
        let lacking = v1::LackingBlocks { replica: copy.id.0, blocks: 1, live: true, ..Default::default() };
        fleet.nodes[copy.node.0 as usize - 1].lacking.push(lacking);
    }
    set_mode(&mut fleet, 1, Draining);
    fleet.run(5 * SECOND);
    assert!(!is_advised(&fleet));
    assert!(
        drain_of(&fleet, 0).not_refillable.contains("blocks that the other copies of volume volume-1 lack")
    );

    fleet.nodes[0].kill();
    fleet.run(5 * SECOND);
    assert!(drain_of(&fleet, 0).refillable(), "the operator knows whether the disk is gone");
}
