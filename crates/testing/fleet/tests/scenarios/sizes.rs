//! Disks and copies of different sizes.

use crate::*;

const MIB: u64 = 1 << 20;

/// Three disks of 512 MiB with thirteen volumes of 1 MiB.
const TINY: Layout = Layout {
    nodes: 3,
    zones: 1,
    volumes: 13,
    attached: 4,
    segments: 1,
    capacity_bytes: 512 * MIB,
    copy_bytes: MIB,
    replace_after: Duration::from_secs(60),
    ..USUAL
};

fn has_copy(fleet: &Fleet, volume: &str, node: u64) -> bool {
    let state = fleet.state();
    state.replicas_of(state.volume_named(volume).unwrap().id, id_of(fleet, node)).next().is_some()
}

#[test]
fn a_rebuild_only_goes_where_it_fits() {
    let mut fleet = start(TINY);
    fleet.set_copy_bytes("volume-1", 300 * MIB);
    fleet.add_node_with(|node| node.set_capacity(256 * MIB));
    fleet.nodes[0].kill();
    fleet.until(5 * MINUTE, |fleet| {
        assert!(!has_copy(fleet, "volume-1", 4));
        copies_on(fleet, 1) == 1
    });
    assert_says(&fleet, "no other machine can take its copies");
    fleet.add_node();
    fleet.until(MINUTE, |fleet| has_copy(fleet, "volume-1", 5) && is_at_rest(fleet));
}

#[test]
fn copies_that_each_fit_do_not_fill_a_disk_together() {
    let mut fleet = start(Layout { volumes: 3, attached: 3, copy_bytes: 120 * MIB, ..TINY });
    fleet.add_node_with(|node| node.set_capacity(256 * MIB));
    fleet.nodes[0].kill();
    fleet.run(5 * MINUTE);
    assert_eq!((copies_on(&fleet, 4), made_for(&fleet, Reason::Repair).len()), (1, 1));
}

#[test]
fn a_move_to_a_disk_that_is_too_small_is_refused() {
    let mut fleet = start(TINY);
    fleet.set_copy_bytes("volume-1", 300 * MIB);
    fleet.add_node_with(|node| node.set_capacity(256 * MIB));
    let mut ask = |volume: &str| {
        let (volume, from, to) = (volume.to_owned(), "1".to_owned(), "node-4".to_owned());
        fleet.ask(&Request::MoveReplica(v1::MoveReplicaRequest { volume, segment: None, from, to }))
    };
    let refused = ask("volume-1").unwrap_err();
    assert!(refused.message.contains("300 MiB"), "{refused:?}");
    ask("volume-2").unwrap();
}

#[test]
fn balancing_comes_to_rest_although_one_copy_is_much_larger_than_the_others() {
    let mut fleet = start(TINY);
    fleet.set_copy_bytes("volume-1", 100 * MIB);
    let begun = copies_begun(&fleet);
    fleet.add_node();
    fleet.run(20 * MINUTE);
    let moved = made_for(&fleet, Reason::Balance).len();
    assert!(is_at_rest(&fleet) && !has_copy(&fleet, "volume-1", 4));
    assert_eq!((moved, copies_begun(&fleet) - begun), (12, 12));
}
