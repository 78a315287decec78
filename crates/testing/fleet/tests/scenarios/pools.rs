//! Pools of storage nodes, and volumes that get another placement.

use crate::lineage::reference;
use crate::*;
use quoin_api::pools::LABEL;
use quoin_cluster::State;
use quoin_types::random::Random;

const SMALL: Layout = Layout { nodes: 3, volumes: 2, attached: 1, capacity_bytes: 256 << 30, ..USUAL };

/// Gives the first machines another disk each.
fn add_pool(fleet: &mut Fleet, pool: &str, machines: u64, bytes: u64) {
    for machine in 1..=machines {
        fleet.add_node_with(|node| {
            node.set_pool(pool);
            node.set_machine(&format!("machine-{machine}"));
            node.set_capacity(bytes);
        });
    }
}

/// Nodes 4 to 6 are the pool `hdd`.
fn with_pools() -> Fleet {
    let mut fleet = start(SMALL);
    add_pool(&mut fleet, "hdd", 3, 4 << 40);
    fleet.until(MINUTE, is_healthy);
    fleet
}

fn in_pool(pool: &str) -> v1::Placement {
    v1::Placement { on: [(LABEL.to_owned(), pool.to_owned())].into(), local: false }
}

fn set_pool(fleet: &mut Fleet, name: &str, pool: &str) -> Result<v1::Volume, Refused> {
    let volume = reference(fleet, name);
    fleet.call(v1::ModifyVolumeRequest { volume, pool: Some(pool.to_owned()), ..Default::default() })
}

fn label_as(fleet: &mut Fleet, node: u64, pool: &str) -> Result<v1::Node, Refused> {
    fleet.call(v1::LabelNodeRequest {
        name: format!("node-{node}"),
        set: in_pool(pool).on,
        remove: Vec::new(),
    })
}

fn copies(fleet: &Fleet) -> Vec<usize> {
    (1..=fleet.nodes.len() as u64).map(|node| copies_on(fleet, node)).collect()
}

fn has_arrived(fleet: &Fleet) -> bool {
    fleet.state().relocating_volumes().len() == 0 && is_at_rest(fleet)
}

#[test]
fn balance_and_repairs_stay_in_their_pool() {
    let mut fleet = with_pools();
    create(&mut fleet, "db", 3, None).unwrap();
    create(&mut fleet, "archive", 3, Some(in_pool("hdd"))).unwrap();
    fleet.run(35 * MINUTE);
    assert_eq!(copies(&fleet), [12, 12, 12, 4, 4, 4]);

    // The large disks must not lower the mean up to which a new small one is filled.
    fleet.add_node();
    fleet.until(40 * MINUTE, |fleet| copies_on(fleet, 7) >= 5);

    fleet.nodes[4].kill();
    fleet.run(11 * MINUTE);
    assert_says(&fleet, "no other machine in pool hdd can take its copies");
    fleet.add_node_with(|node| node.set_pool("hdd"));
    fleet.until(5 * MINUTE, |fleet| copies_on(fleet, 8) == 4 && copies_on(fleet, 5) == 0);
}

#[test]
fn a_repair_prefers_the_emptier_disk_also_beside_a_pool_of_much_larger_ones() {
    let mut fleet = start(Layout { zones: 1, volumes: 1, segments: 1, replace_after: MINUTE, ..SMALL });
    add_pool(&mut fleet, "hdd", 1, 16 << 40);
    for bytes in [128 << 30, 256 << 30] {
        fleet.add_node_with(|node| node.set_capacity(bytes));
    }
    fleet.nodes[2].kill();
    fleet.until(5 * MINUTE, |fleet| copies_on(fleet, 3) == 0);
    assert_eq!(copies(&fleet), [1, 1, 0, 0, 0, 1]);
}

#[test]
fn a_move_leaves_room_for_the_volumes_that_are_still_on_their_way() {
    let mut fleet = start(SMALL);
    add_pool(&mut fleet, "one", 3, 120 << 30);
    add_pool(&mut fleet, "other", 3, 120 << 30);
    fleet.until(MINUTE, is_healthy);
    set_pool(&mut fleet, "volume-1", "one").unwrap();
    let refused = set_pool(&mut fleet, "volume-2", "one").unwrap_err();
    assert!(refused.code == "no_room" && refused.message.contains("moving there"), "{refused:?}");
    set_pool(&mut fleet, "volume-2", "other").unwrap();
    fleet.until(10 * MINUTE, has_arrived);
}

#[test]
fn the_rehearsal_of_a_drain_wants_a_working_disk_with_room_in_the_pool_and_away_from_the_other_copies() {
    let mut fleet = with_pools();
    let obstacle = |fleet: &mut Fleet, node: u64| {
        fleet.run(10 * SECOND);
        fleet
            .call(v1::GetNodeRequest { name: format!("node-{node}"), rehearse_drain: true })
            .unwrap()
            .drain_obstacle
    };
    let add = |fleet: &mut Fleet, machine: &str, bytes| {
        fleet.add_node_with(|node| {
            node.set_machine(machine);
            node.set_capacity(bytes);
        });
    };
    add(&mut fleet, "machine-2", 1 << 40);
    assert_eq!(obstacle(&mut fleet, 1), "no other disk of the pool default can take that of volume volume-1");
    assert_eq!([2, 4].map(|node| obstacle(&mut fleet, node)), ["", ""]);
    add(&mut fleet, "machine-1", 100 << 30);
    assert!(obstacle(&mut fleet, 1).contains("has room for that of volume volume-2"));

    fleet.nodes[1].kill();
    assert_eq!(obstacle(&mut fleet, 2), "");
    let spare = id_of(&fleet, 7).0;
    set_mode(&mut fleet, spare, v1::NodeMode::Cordoned);
    assert!(obstacle(&mut fleet, 2).contains("node-7 is cordoned"));
}

#[test]
fn capacity_and_overcommitment_are_those_of_the_pool() {
    let mut fleet = with_pools();
    let mut capacity = |pool| {
        fleet
            .call(v1::GetCapacityRequest { placement: Some(in_pool(pool)), ..Default::default() })
            .unwrap()
            .bytes
    };
    assert_eq!(["default", "hdd", "tape"].map(&mut capacity), [128 << 30, 4 << 40, 0]);
    let pools = fleet.status(true).pools;
    let figures =
        Vec::from_iter(pools.iter().map(|pool| (pool.name.as_str(), pool.machines, pool.free_bytes >> 30)));
    assert_eq!(figures, [("default", 3, 384), ("hdd", 3, 12288)]);

    fleet.call(v1::SetOvercommitRequest { percent: Some(60) }).unwrap();
    assert_eq!(create(&mut fleet, "db", 3, None).unwrap_err().code, "overcommitted");
    create(&mut fleet, "db", 3, Some(in_pool("hdd"))).unwrap();
    assert_eq!(set_pool(&mut fleet, "db", "default").unwrap_err().code, "overcommitted");
}

#[test]
fn a_move_that_cannot_be_finished_is_refused_and_changes_nothing() {
    let mut fleet = start(SMALL);
    add_pool(&mut fleet, "few", 2, 4 << 40);
    add_pool(&mut fleet, "tiny", 3, 66 << 30);
    fleet.until(MINUTE, is_healthy);
    let before = fleet.state().volumes().clone();
    for (pool, code) in [("tape", "pool_unknown"), ("few", "too_few_nodes"), ("tiny", "no_room")] {
        let refused = set_pool(&mut fleet, "volume-1", pool).unwrap_err();
        assert!(refused.code == code && refused.hint.contains("(default, few, tiny)"), "{refused:?}");
    }
    set_pool(&mut fleet, "volume-1", "Not a name").unwrap_err();
    let refused = create(&mut fleet, "db", 3, Some(in_pool("tape"))).unwrap_err();
    assert!(refused.message.contains("pool tape") && refused.hint.contains("--pool"), "{refused:?}");
    let (volume, from, to) = ("volume-1".to_owned(), "node-1".to_owned(), "node-4".to_owned());
    let moved = fleet.call(v1::MoveReplicaRequest { volume, segment: None, from, to });
    assert_eq!(moved.unwrap_err().code, "other_pool");
    assert_eq!(label_as(&mut fleet, 4, "tiny").unwrap_err().code, "pool_is_setting");
    assert_eq!(*fleet.state().volumes(), before);
}

#[test]
fn a_move_waits_for_a_machine_that_is_down_and_outlasts_the_leader() {
    let mut fleet = with_pools();
    for index in [2, 5] {
        fleet.nodes[index].kill();
    }
    fleet.run(10 * SECOND);
    for name in ["volume-1", "volume-2"] {
        assert_eq!(set_pool(&mut fleet, name, "hdd").unwrap().relocation.unwrap().copies, 12);
    }
    change_leader(&mut fleet);
    fleet.run(MINUTE);
    assert_says(&fleet, "volume volume-1 cannot move to its new place in pool hdd now: another copy");
    let stored = State::decode(&fleet.state().encode()).unwrap();
    assert!(stored.relocating_volumes().len() == 2 && stored.nodes() == fleet.state().nodes());
    for index in [2, 5] {
        fleet.nodes[index].start();
    }
    fleet.until(10 * MINUTE, has_arrived);
    assert_eq!(copies(&fleet), [0, 0, 0, 8, 8, 8]);
}

#[test]
fn a_move_that_is_reversed_gives_up_its_unfinished_copies() {
    let mut fleet = start(Layout { copy_time: 10 * MINUTE, ..SMALL });
    add_pool(&mut fleet, "hdd", 3, 4 << 40);
    set_pool(&mut fleet, "volume-1", "hdd").unwrap();
    fleet.until(MINUTE, |fleet| !made_for(fleet, Reason::Relocation).is_empty());
    assert_eq!(set_pool(&mut fleet, "volume-1", "default").unwrap().placement, None);
    fleet.until(MINUTE, has_arrived);
    assert_eq!(copies(&fleet), [8, 8, 8, 0, 0, 0]);
}

#[test]
fn new_labels_of_a_volume_move_it_but_those_of_a_node_do_not() {
    let mut fleet = start(Layout { nodes: 6, volumes: 1, ..SMALL });
    let class = |value: &str| [("class".to_owned(), value.to_owned())].into();
    let label = |fleet: &mut Fleet, node: u64, value| {
        fleet
            .call(v1::LabelNodeRequest { name: node.to_string(), set: class(value), remove: Vec::new() })
            .unwrap();
    };
    let on = Some(v1::NodeLabels { labels: class("ssd") });
    let request = v1::ModifyVolumeRequest { volume: reference(&fleet, "volume-1"), on, ..Default::default() };
    assert_eq!(fleet.call(request.clone()).unwrap_err().code, "too_few_nodes");
    (4..=6).for_each(|node| label(&mut fleet, node, "ssd"));
    fleet.call(request.clone()).unwrap();
    fleet.until(10 * MINUTE, has_arrived);
    label(&mut fleet, 1, "ssd");
    label(&mut fleet, 4, "hdd");
    fleet.run(2 * MINUTE);
    assert_eq!(copies(&fleet), [0, 0, 0, 4, 4, 4]);
    fleet.call(request).unwrap();
    fleet.until(10 * MINUTE, has_arrived);
    assert_eq!(copies(&fleet), [4, 0, 0, 0, 4, 4]);
}

#[test]
fn a_node_keeps_its_pool_until_it_is_drained() {
    let mut fleet = start(Layout { nodes: 4, ..SMALL });
    let restart = |fleet: &mut Fleet| {
        fleet.nodes[0].kill();
        fleet.nodes[0].start();
        fleet.run(5 * SECOND);
        fleet.single_node(NodeId(1)).pool().to_owned()
    };
    fleet.nodes[0].set_pool("hdd");
    assert_eq!(restart(&mut fleet), "default");
    assert_says(&fleet, "stays in pool default because it had copies; run `quoin node drain node-1`");
    set_mode(&mut fleet, 1, v1::NodeMode::Draining);
    fleet.until(10 * MINUTE, |fleet| copies_on(fleet, 1) == 0);
    assert_eq!(restart(&mut fleet), "hdd");
}

/// What a rebuild of the managers makes of the storage nodes' catalogs.
pub(crate) fn rebuilt(fleet: &Fleet) -> State {
    let nodes = fleet.state().nodes().clone();
    let inventories = nodes.values().map(|node| {
        let view = fleet.managers.leader().node_view(node.id, node.disk);
        let replicas = view.replicas.iter().map(|copy| v1::FoundReplica {
            id: copy.replica,
            volume: copy.volume,
            segment: copy.segment,
            segment_bytes: copy.segment_bytes,
            generation: copy.generation,
            ..Default::default()
        });
        v1::Inventory {
            cluster_id: vec![1; 16],
            disk: node.disk.0.to_vec(),
            name: node.name.clone(),
            replicas: replicas.collect(),
            catalog: Some(v1::Catalog { roster: view.roster, volumes: view.volumes, ..Default::default() }),
            ..Default::default()
        }
    });
    quoin_cluster::rebuild::rebuild(&Vec::from_iter(inventories), 0).unwrap().state
}

#[test]
fn the_label_of_a_pool_does_not_put_a_node_into_it() {
    let mut fleet = start(Layout { nodes: 4, ..SMALL });
    let labelled = label_as(&mut fleet, 1, "hdd").unwrap();
    assert_eq!((labelled.labels[LABEL].as_str(), labelled.pool()), ("hdd", "default"));
    let before = copies_on(&fleet, 1);
    create(&mut fleet, "archive", 1, Some(in_pool("hdd"))).unwrap();
    create(&mut fleet, "db", 4, None).unwrap();
    assert_eq!(copies_on(&fleet, 1), before + 8);

    let state = rebuilt(&fleet);
    assert!(!state.has_pools());
    assert_eq!(state.nodes()[&NodeId(1)].labels, labelled.labels);
}

#[test]
fn a_rebuild_of_the_managers_keeps_the_pools_and_continues_a_move() {
    let mut fleet = with_pools();
    set_pool(&mut fleet, "volume-1", "hdd").unwrap();
    let (nodes, state) = (fleet.state().nodes().clone(), rebuilt(&fleet));
    let is_same = |id| state.nodes()[id].pool == nodes[id].pool && state.nodes()[id].labels.is_empty();
    assert!(state.has_pools() && nodes.keys().all(is_same));
    let moving =
        state.relocating_volumes().map(|volume| (volume.name.as_str(), volume.settings.placement.pool()));
    assert_eq!(Vec::from_iter(moving), [("volume-1", "hdd")]);
}

#[test]
fn the_clone_of_a_mounted_snapshot_is_in_the_pool_of_its_source() {
    let mut fleet = with_pools();
    create(&mut fleet, "archive", 3, Some(in_pool("hdd"))).unwrap();
    let labels = [(quoin_cluster::rules::TEMPORARY_LABEL.to_owned(), "true".to_owned())].into();
    let clone = fleet.call(v1::CloneVolumeRequest {
        volume: Some(v1::CreateVolumeRequest { name: "mounted".into(), labels, ..Default::default() }),
        from: Some(v1::SnapshotRef { volume_name: "archive".into(), ..Default::default() }),
        ..Default::default()
    });
    assert_eq!(clone.unwrap().pool(), "hdd");
}

/// Checks that the copies after the first `old` ones are in their volumes' pools, and that no voters share a machine.
fn check_copies(fleet: &Fleet, old: usize) {
    let state = fleet.state();
    for volume in state.volumes().values() {
        assert!(state.misplaced(volume).all(|copy| copy.id.0 as usize <= old), "{volume:?}");
        for segment in &volume.segments {
            let machines =
                BTreeSet::from_iter(segment.next_voters().map(|copy| state.nodes()[&copy.node].machine()));
            assert_eq!(machines.len(), 3, "{segment:?}");
        }
    }
}

#[test]
fn under_random_faults_no_copy_is_made_outside_its_pool_and_all_moves_end() {
    for seed in 0..6 {
        let mut random = Random::new(seed);
        let mut fleet = start(Layout { nodes: 4, replace_after: MINUTE, ..SMALL });
        add_pool(&mut fleet, "hdd", 4, 4 << 40);
        let first = copies_begun(&fleet);
        for _ in 0..12 {
            set_pool(&mut fleet, random.pick(&["volume-1", "volume-2"]), random.pick(&["default", "hdd"]))
                .unwrap();
            let old = copies_begun(&fleet);
            let victim = random.index(fleet.nodes.len());
            for change in [quoin_fleet::Node::kill, quoin_fleet::Node::start] {
                for _ in 0..random.pick(&[2, 15, 90]) {
                    fleet.run(SECOND);
                    check_copies(&fleet, old);
                }
                change(&mut fleet.nodes[victim]);
            }
            if random.one_in(3) {
                fleet.managers.restart(random.index(3));
            }
        }
        fleet.until(20 * MINUTE, has_arrived);
        check_copies(&fleet, 0);
        assert!(copies_begun(&fleet) > first + 12, "seed {seed} has hardly moved anything");
    }
}
