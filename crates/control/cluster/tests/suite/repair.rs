//! What the managers do about storage nodes that do not come back or are drained, and about failed copies.

use crate::support::{candidates, founded, gone_or_back, node, settle};
use quoin_cluster::commands::{
    AbortChange, AnnounceMaintenance, Attach, BeginChange, ChangeHealth, CreateVolume, DeleteVolume,
    EnterJoint, FinishChange, RegisterNode, SetNodeMode, Shrink,
};
use quoin_cluster::planner::repair::{
    Gateways, Obstacle, Outage, Outlook, Plan, Replicas, Situation, is_uneven, plan,
};
use quoin_cluster::planner::sizes::{CopySize, Sizes};
use quoin_cluster::{
    Candidate, ClusterTime, Command, Mode, Refusal, SegmentAt, State, VolumeSettings, apply,
};
use quoin_types::{DiskId, Epoch, GatewayId, InstanceId, NodeId, ReplicaId, SegmentId, VolumeId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const MINUTE: Duration = Duration::from_secs(60);

/// A machine with one node in each of these zones, and a volume of so many segments with three copies on `holders`.
pub(crate) fn cluster(zones: &str, segments: u64, holders: &[u64]) -> State {
    let mut state = founded();
    for (number, zone) in (1..).zip(zones.chars()) {
        let (zone, machine) = (zone.to_string(), format!("machine-{number}"));
        let node = RegisterNode { zone, machine, ..node(number, number, 1) };
        apply(&mut state, &Command::RegisterNode(node)).unwrap();
    }
    create(&mut state, "v", segments, holders);
    state
}

pub(crate) fn create(state: &mut State, name: &str, segments: u64, holders: &[u64]) {
    create_with(state, name, segments, holders, None);
}

fn create_with(state: &mut State, name: &str, segments: u64, holders: &[u64], min_replicas: Option<u32>) {
    let create = Command::CreateVolume(CreateVolume {
        name: name.to_owned(),
        size_bytes: segments << 16,
        segment_bytes: 1 << 16,
        candidates: candidates(holders.iter().copied()),
        settings: VolumeSettings {
            replicas: u32::try_from(holders.len()).unwrap(),
            min_replicas,
            ..Default::default()
        },
        ..Default::default()
    });
    apply(state, &create).unwrap();
    settle(state);
}

pub(crate) fn lose(state: &mut State, nodes: &[u64]) {
    for node in nodes {
        let gone = gone_or_back(state, *node);
        apply(state, &gone).unwrap();
    }
}

pub(crate) fn set_mode(state: &mut State, node: u64, mode: Mode) {
    apply(state, &Command::SetNodeMode(SetNodeMode { node: NodeId(node), mode })).unwrap();
}

/// Lets so many minutes of cluster time pass.
fn pass(state: &mut State, minutes: u32) {
    let at = state.time().after(MINUTE * minutes);
    apply(state, &Command::ChangeHealth(ChangeHealth { at, changes: Vec::new() })).unwrap();
}

/// Gateways that treat all volumes alike.
struct AllVolumes {
    can_copy: bool,
    use_copies: bool,
}

impl Gateways for AllVolumes {
    fn can_copy(&self, _: &quoin_cluster::Volume) -> bool {
        self.can_copy
    }

    fn use_copy(&self, _: &quoin_cluster::Volume, _: SegmentAt, _: &quoin_cluster::Replica) -> bool {
        self.use_copies
    }

    fn client_machine(&self, _: &quoin_cluster::Volume) -> Option<&str> {
        None
    }
}

const NO_GATEWAYS: &AllVolumes = &AllVolumes { can_copy: false, use_copies: false };

/// The situation this many minutes after the last loss, if copies are replaced after ten.
pub(crate) fn after<'a>(state: &State, minutes: u32, candidates: &'a [Candidate]) -> Situation<'a> {
    Situation {
        now: state.time().after(MINUTE * minutes),
        replace_after: MINUTE * 10,
        grace: Duration::ZERO,
        candidates,
        filesystems: Default::default(),
        conditions: BTreeMap::new(),
        failed: Replicas::new(),
        useless: Replicas::new(),
        resting: BTreeSet::new(),
        sizes: Sizes::default(),
        gateways: &AllVolumes { can_copy: true, use_copies: false },
        balances: false,
    }
}

pub(crate) fn as_reported(sizes: &BTreeMap<NodeId, Vec<CopySize>>) -> Sizes<'_> {
    Sizes(sizes.iter().map(|(node, sizes)| (*node, sizes.as_slice())).collect())
}

/// What the nodes report if all copies have this size.
pub(crate) fn sizes(state: &State, bytes: u64) -> BTreeMap<NodeId, Vec<CopySize>> {
    let of_node = |node| {
        state
            .replicas_on(node)
            .map(|(_, segment, _, copy)| CopySize { segment, replica: copy.id, bytes })
            .collect()
    };
    state.nodes().keys().map(|node| (*node, of_node(*node))).collect()
}

fn plan_after(state: &State, minutes: u32, candidates: &[Candidate]) -> Plan {
    plan(state, &after(state, minutes, candidates))
}

/// Each segment that gets new copies: volume, index, and their nodes.
fn begun(plan: &Plan) -> Vec<(u64, u32, Vec<u64>)> {
    let changes =
        plan.begin.iter().flat_map(|(volume, changes)| changes.iter().map(|change| (volume.0, change)));
    changes
        .map(|(volume, change)| (volume, change.at.index, change.add.iter().map(|node| node.0).collect()))
        .collect()
}

pub(crate) fn carry_out(state: &mut State, plan: &Plan) {
    for (volume, segments) in &plan.begin {
        let (volume, segments) = (*volume, segments.clone());
        apply(
            state,
            &Command::BeginChange(BeginChange { volume, epoch: Epoch(0), replicas: None, segments }),
        )
        .unwrap();
    }
    settle(state);
}

#[test]
fn copies_are_rebuilt_in_the_free_zone_once_their_node_is_lost() {
    let mut state = cluster("abcac", 1, &[1, 2, 3]);
    let all = candidates(1..=5);
    assert_eq!(plan_after(&state, 60, &all), Plan::default());
    lose(&mut state, &[3]);
    let early = plan_after(&state, 4, &all);
    assert_eq!((begun(&early), early.outlook[&NodeId(3)]), (vec![], Outlook::Waits(MINUTE * 6)));
    let due = plan_after(&state, 10, &all);
    assert_eq!(begun(&due), [(1, 0, vec![5])]);
    assert_eq!((due.lost, due.outlook[&NodeId(3)]), (1, Outlook::Rebuilding));
    // Meanwhile, nothing else begins. When it is done, nobody needs the node.
    carry_out(&mut state, &due);
    let next = plan_after(&state, 11, &all);
    assert_eq!((begun(&next), next.outlook[&NodeId(3)]), (vec![], Outlook::Rebuilding));
    apply(
        &mut state,
        &Command::DeleteVolume(DeleteVolume { name: "v".to_owned(), expected_epoch: None, bin_ms: 0 }),
    )
    .unwrap();
    assert_eq!(plan_after(&state, 11, &all).outlook[&NodeId(3)], Outlook::Empty);
}

#[test]
fn a_copy_that_is_used_or_rests_or_that_nobody_can_make_is_not_replaced() {
    let mut state = cluster("abcd", 1, &[1, 2, 3]);
    lose(&mut state, &[3]);
    let all = candidates(1..=4);
    let due = after(&state, 10, &all);
    assert_eq!(begun(&plan(&state, &due)), [(1, 0, vec![4])]);
    let used = Situation { gateways: &AllVolumes { can_copy: true, use_copies: true }, ..due.clone() };
    let rests = Situation { resting: [SegmentId { volume: VolumeId(1), index: 0 }].into(), ..due.clone() };
    let untended = Situation { gateways: NO_GATEWAYS, ..due };
    for (situation, outlook) in [(&used, None), (&rests, None), (&untended, Some(&Outlook::NoGateway))] {
        let plan = plan(&state, situation);
        assert_eq!((begun(&plan), plan.outlook.get(&NodeId(3)), plan.lost), (vec![], outlook, 1));
    }
    // If its operator has written the node off, it does not matter who still uses it.
    set_mode(&mut state, 3, Mode::Draining);
    assert_eq!(begun(&plan(&state, &used)), [(1, 0, vec![4])]);
}

#[test]
fn the_most_endangered_segments_come_first_and_no_node_gets_too_much_at_once() {
    let mut state = cluster("abcdefg", 1, &[1, 2, 3, 4, 5]);
    create(&mut state, "three", 8, &[1, 2, 3]);
    lose(&mut state, &[3]);
    // Five copies without one can still lose another one; three without one cannot.
    let due = plan_after(&state, 10, &candidates([1, 2, 4, 5, 6, 7]));
    assert_eq!(
        begun(&due).iter().map(|(volume, index, _)| (*volume, *index)).collect::<Vec<_>>(),
        [(2, 0), (2, 1), (2, 2), (2, 3)]
    );
    // Nodes 1 and 2 are read for four copies, so nothing else begins.
    carry_out(&mut state, &due);
    assert_eq!(begun(&plan_after(&state, 10, &candidates([1, 2, 4, 5, 6, 7]))), []);
    // One node takes two copies at once.
    let mut state = cluster("abcd", 8, &[1, 2, 3]);
    lose(&mut state, &[3]);
    assert_eq!(begun(&plan_after(&state, 10, &candidates([1, 2, 4]))), [(1, 0, vec![4]), (1, 1, vec![4])]);
}

#[test]
fn without_room_on_another_machine_nothing_is_rebuilt() {
    let mut state = cluster("abc", 1, &[1, 2, 3]);
    lose(&mut state, &[3]);
    for minutes in [1, 10] {
        let plan = plan_after(&state, minutes, &candidates(1..=2));
        assert_eq!((begun(&plan), plan.outlook[&NodeId(3)]), (vec![], Outlook::NoRoom));
    }
    let mut state = cluster("abcd", 1, &[1, 2, 3]);
    lose(&mut state, &[3]);
    let full = [Candidate { node: NodeId(4), free_bytes: (1 << 40) / 25, replicas_max: None }];
    assert_eq!(plan_after(&state, 10, &full).outlook[&NodeId(3)], Outlook::NoRoom);
    // Another node of a machine that has a copy is no place either.
    let beside = RegisterNode { machine: "machine-1".to_owned(), ..node(4, 4, 2) };
    apply(&mut state, &Command::RegisterNode(beside)).unwrap();
    assert_eq!(plan_after(&state, 10, &candidates([1, 2, 4])).outlook[&NodeId(3)], Outlook::NoRoom);
}

#[test]
fn a_node_gets_only_as_many_copies_as_it_can_hold() {
    let mut state = cluster("abcd", 2, &[1, 2, 3]);
    lose(&mut state, &[3]);
    let holding = |max| [Candidate { node: NodeId(4), free_bytes: 1 << 40, replicas_max: Some(max) }];
    assert_eq!([0, 1, 2].map(|max| begun(&plan_after(&state, 10, &holding(max))).len()), [0, 1, 2]);
    assert_eq!(plan_after(&state, 10, &holding(0)).outlook[&NodeId(3)], Outlook::NoRoom);
}

#[test]
fn a_segment_without_a_majority_waits_for_its_nodes() {
    let mut state = cluster("abcdefgh", 1, &[1, 2, 3]);
    lose(&mut state, &[2, 3]);
    let plan = plan_after(&state, 10, &candidates([1, 4, 5, 6, 7, 8]));
    assert_eq!((begun(&plan), plan.lost), (vec![], 2));
    assert_eq!(plan.outlook, [2, 3].map(|node| (NodeId(node), Outlook::NoMajority)).into());
}

#[test]
fn another_place_is_chosen_if_the_new_copys_node_is_lost_too() {
    let mut state = cluster("abcdefgh", 1, &[1, 2, 3]);
    lose(&mut state, &[3]);
    let due = plan_after(&state, 10, &candidates([4]));
    carry_out(&mut state, &due);
    pass(&mut state, 10);
    lose(&mut state, &[4]);
    let others = candidates([1, 2, 5]);
    assert_eq!(plan_after(&state, 0, &others).abort.len(), 0);
    let plan = plan_after(&state, 1, &others);
    let at = SegmentAt { index: 0, generation: state.volume_named("v").unwrap().segments[0].generation };
    assert_eq!(plan.abort, [(VolumeId(1), vec![at])].into());
    apply(
        &mut state,
        &Command::AbortChange(AbortChange { volume: VolumeId(1), epoch: Epoch(0), segments: vec![at] }),
    )
    .unwrap();
    assert_eq!(begun(&plan_after(&state, 1, &others)), [(1, 0, vec![5])]);
}

#[test]
fn nothing_is_rebuilt_while_the_network_or_the_power_seems_to_have_failed() {
    let outage = |zones: &str, holders: &[u64], lost: &[u64]| {
        let mut state = cluster(zones, 1, holders);
        lose(&mut state, lost);
        let others = (1..=zones.len() as u64).filter(|node| !lost.contains(node));
        let plan = plan_after(&state, 10, &candidates(others));
        (plan.outage.clone(), begun(&plan).len())
    };
    // A third of all machines.
    let all_of_nine = [1, 2, 3, 4, 5, 6, 7];
    let silent = Outage { silent: 3, of: 9, zone: None };
    assert_eq!(outage("abcdefghi", &all_of_nine, &[1, 2, 3]), (Some(silent), 0));
    assert_eq!(outage("abcdefghi", &all_of_nine, &[1, 2]), (None, 1));
    // A zone with two machines. A zone with one machine fails like any other machine.
    let dark = Outage { silent: 2, of: 7, zone: Some("a".to_owned()) };
    assert_eq!(outage("aabbccd", &[1, 2, 3, 5, 7], &[1, 2]), (Some(dark), 0));
    assert_eq!(outage("aabbccd", &[1, 2, 3, 5, 7], &[7]), (None, 1));
    // Lost machines that nobody needs do not count.
    assert_eq!(outage("abcdefghi", &[1, 2, 3], &[3, 8, 9]), (None, 1));
}

#[test]
fn a_drained_node_keeps_each_copy_until_another_one_counts() {
    let mut state = cluster("abcabc", 2, &[1, 2, 3]);
    set_mode(&mut state, 3, Mode::Draining);
    let all = candidates(1..=6);
    // Moves leave half of the copies in progress to repairs: node 6, in the same zone, makes one copy at a time.
    let due = plan_after(&state, 0, &all);
    assert_eq!(begun(&due), [(1, 0, vec![6])], "the second copy waits for its zone");
    assert_eq!((due.lost, due.outlook.len(), due.blocked.len()), (0, 0, 0));
    carry_out(&mut state, &due);
    assert_eq!(state.needed_on(NodeId(3)).count(), 2);
    // It gets nothing new, and neither does a cordoned node, which keeps what it has.
    create(&mut state, "w", 1, &[1, 2, 4]);
    let to_it = Command::CreateVolume(CreateVolume {
        name: "x".to_owned(),
        size_bytes: 1 << 16,
        segment_bytes: 1 << 16,
        candidates: candidates([3, 5]),
        settings: VolumeSettings::with_replicas(2),
        ..Default::default()
    });
    assert!(matches!(apply(&mut state, &to_it), Err(Refusal::TooFewNodes { candidates: 1, .. })));
    set_mode(&mut state, 1, Mode::Cordoned);
    assert_eq!(begun(&plan_after(&state, 0, &all)), []);
    // With another disk, a drained node is meant to be used; a cordoned one stays as it is.
    set_mode(&mut state, 5, Mode::Draining);
    for (number, mode) in [(5, Mode::Open), (1, Mode::Cordoned)] {
        let next = RegisterNode { disk: DiskId([number + 40; 16]), ..node(number, number, 1) };
        let is_free = state.needed_on(NodeId(number.into())).count() == 0;
        assert_eq!(apply(&mut state, &Command::RegisterNode(next)).is_ok(), is_free);
        assert_eq!(state.nodes()[&NodeId(number.into())].mode, mode);
    }
}

#[test]
fn a_drain_says_what_cannot_move() {
    let mut state = cluster("abc", 2, &[1, 2, 3]);
    set_mode(&mut state, 3, Mode::Draining);
    let held = |state: &State, situation: &Situation<'_>| {
        let plan = plan(state, situation);
        assert_eq!(begun(&plan), []);
        plan.blocked[&NodeId(3)].clone()
    };
    let all = candidates(1..=3);
    let now = after(&state, 0, &all);
    assert_eq!(held(&state, &now), [(Obstacle::NoRoom, (2, VolumeId(1)))].into());
    let untended = Situation { gateways: NO_GATEWAYS, ..now };
    assert_eq!(held(&state, &untended), [(Obstacle::NoGateway, (2, VolumeId(1)))].into());
    lose(&mut state, &[1]);
    let now = after(&state, 0, &all);
    assert_eq!(held(&state, &now), [(Obstacle::OthersMissing, (2, VolumeId(1)))].into());
}

#[test]
fn copies_on_an_absent_node_that_is_drained_are_rebuilt_at_once_even_during_an_outage() {
    let mut state = cluster("abcdefghi", 1, &[1, 2, 3, 4, 5, 6, 7]);
    create(&mut state, "w", 1, &[4, 8, 9]);
    lose(&mut state, &[1, 2, 3, 8]);
    let others = candidates([4, 5, 6, 7, 9]);
    assert_eq!(plan_after(&state, 0, &others).outage.map(|outage| outage.silent), Some(4));
    set_mode(&mut state, 1, Mode::Draining);
    let due = plan_after(&state, 0, &others);
    assert_eq!((begun(&due), due.outage.map(|outage| outage.silent)), (vec![(1, 0, vec![9])], Some(3)));
}

#[test]
fn announced_maintenance_does_not_count_as_absence() {
    let mut state = cluster("abcd", 1, &[1, 2, 3]);
    let (at, until) = (state.time(), state.time().after(MINUTE * 30));
    apply(
        &mut state,
        &Command::AnnounceMaintenance(AnnounceMaintenance {
            nodes: vec![NodeId(3)],
            at,
            until,
            owner: String::new(),
        }),
    )
    .unwrap();
    lose(&mut state, &[3]);
    let all = candidates([1, 2, 4]);
    assert_eq!(plan_after(&state, 20, &all).outlook[&NodeId(3)], Outlook::Waits(MINUTE * 20));
    assert_eq!(begun(&plan_after(&state, 39, &all)), []);
    assert_eq!(begun(&plan_after(&state, 40, &all)), [(1, 0, vec![4])]);
    pass(&mut state, 5);
    let at = state.time();
    apply(
        &mut state,
        &Command::AnnounceMaintenance(AnnounceMaintenance {
            nodes: vec![NodeId(3)],
            at,
            until: at,
            owner: String::new(),
        }),
    )
    .unwrap();
    assert_eq!(plan_after(&state, 0, &all).outlook[&NodeId(3)], Outlook::Waits(MINUTE * 10));
    // A whole zone under maintenance is no outage, and others are still repaired.
    let mut state = cluster("aabcd", 1, &[1, 2, 3, 4]);
    let (at, nodes) = (state.time(), vec![NodeId(1), NodeId(2)]);
    apply(
        &mut state,
        &Command::AnnounceMaintenance(AnnounceMaintenance {
            nodes,
            at,
            until: at.after(MINUTE * 30),
            owner: String::new(),
        }),
    )
    .unwrap();
    lose(&mut state, &[1, 2]);
    assert_eq!(plan_after(&state, 29, &candidates(3..=5)).outage, None);
    assert!(plan_after(&state, 30, &candidates(3..=5)).outage.is_some());
}

#[test]
fn a_node_that_goes_up_and_down_is_replaced_and_gets_nothing_until_it_is_steady() {
    let mut state = cluster("abcd", 1, &[1, 2, 3]);
    let all = candidates([1, 2, 4]);
    for _ in 0..2 {
        lose(&mut state, &[3]);
        pass(&mut state, 4);
        lose(&mut state, &[3]);
        pass(&mut state, 1);
    }
    lose(&mut state, &[3]);
    assert_eq!(plan_after(&state, 0, &all).outlook[&NodeId(3)], Outlook::Waits(MINUTE * 2));
    assert_eq!(begun(&plan_after(&state, 2, &all)), [(1, 0, vec![4])]);
    pass(&mut state, 2);
    lose(&mut state, &[3]);
    // It is back, but node 4 is lost now, and node 3 would be the only place for another copy.
    let is_flapping = |state: &State, minutes: u32| {
        state.nodes()[&NodeId(3)].is_flapping(MINUTE * 10, state.time().after(MINUTE * minutes))
    };
    assert!(is_flapping(&state, 9) && !is_flapping(&state, 10));
    pass(&mut state, 10);
    lose(&mut state, &[3]);
    assert_eq!(plan_after(&state, 0, &all).outlook[&NodeId(3)], Outlook::Waits(MINUTE * 10));
}

#[test]
fn a_volume_that_continues_with_one_of_two_copies_gets_another_one() {
    let mut state = cluster("abcd", 1, &[3]);
    create_with(&mut state, "pair", 1, &[1, 2], Some(1));
    let volume = VolumeId(2);
    let gateway = GatewayId("gw".to_owned());
    let attach = Command::Attach(Attach {
        volume: "pair".to_owned(),
        gateway,
        instance: InstanceId([1; 16]),
        expected_epoch: Epoch(0),
        knows_sources: false,
    });
    apply(&mut state, &attach).unwrap();
    lose(&mut state, &[2]);
    let segment = &state.volumes()[&volume].segments[0];
    let at = SegmentAt { index: 0, generation: segment.generation };
    let remove = segment.replicas.iter().find(|replica| replica.node == NodeId(2)).unwrap().id;
    assert_eq!(begun(&plan_after(&state, 0, &candidates([1, 3, 4]))), []);
    apply(&mut state, &Command::Shrink(Shrink { volume, epoch: Epoch(1), segment: at, remove })).unwrap();
    assert_eq!(begun(&plan_after(&state, 0, &candidates([1, 3, 4]))), [], "its outdated copy may come back");
    let plan = plan_after(&state, 11, &candidates([1, 3, 4]));
    assert_eq!(begun(&plan), [(2, 0, vec![4])]);
    assert_eq!(plan.begin[&volume][0].remove, []);
}

#[test]
fn a_failed_copy_is_made_again_where_it_is_unless_its_node_is_drained() {
    let mut state = cluster("abcd", 3, &[1, 2, 3]);
    let all = candidates(1..=4);
    let on_node_2 = state.needed_on(NodeId(2)).map(|(id, _, replica)| (id, [replica.id].into()));
    let failed = Situation { failed: on_node_2.collect(), ..after(&state, 0, &all) };
    // Not all at once.
    let due = plan(&state, &failed);
    assert_eq!(begun(&due), [(1, 0, vec![2]), (1, 1, vec![2])]);
    set_mode(&mut state, 2, Mode::Draining);
    assert_eq!(begun(&plan(&state, &failed))[0], (1, 0, vec![4]));
}

#[test]
fn a_new_node_gets_copies_until_it_is_about_as_full_as_the_others() {
    let mut state = cluster("abcccd", 40, &[1, 2, 3]);
    // Neither a drained node nor one that is gone keeps the others from being used.
    set_mode(&mut state, 6, Mode::Draining);
    lose(&mut state, &[6]);
    // Each copy takes a hundredth of a disk.
    let copies_on = |state: &State, node: u64| state.needed_on(NodeId(node)).count() as u64;
    let free = |state: &State, nodes: &[u64]| -> Vec<Candidate> {
        let free = |node: &u64| (1 << 40) / 100 * (100 - copies_on(state, *node));
        nodes
            .iter()
            .map(|node| Candidate { node: NodeId(*node), free_bytes: free(node), replicas_max: None })
            .collect()
    };
    let of_three = free(&state, &[1, 2, 3]);
    assert!(!is_uneven(&state, &of_three, false) && is_uneven(&state, &free(&state, &[1, 2, 3, 4]), false));
    let (mut moved, mut second) = (BTreeSet::new(), 0);
    loop {
        let candidates = free(&state, &[1, 2, 3, 4, 5]);
        second += 1;
        let now = ClusterTime::from_millis(1000 * second);
        let sizes = sizes(&state, (1 << 40) / 100);
        let balance =
            Situation { now, balances: true, sizes: as_reported(&sizes), ..after(&state, 0, &candidates) };
        let plan = plan(&state, &balance);
        if plan.begin.is_empty() {
            break;
        }
        for (volume, index, nodes) in begun(&plan) {
            // Only the nodes of zone c can take copies of each other without loss.
            assert!(nodes.len() == 1 && [4, 5].contains(&nodes[0]), "{nodes:?}");
            assert!(moved.insert((volume, index)), "segment {index} moved twice");
        }
        let epoch = state.volumes()[&VolumeId(1)].epoch;
        let segments = plan.begin[&VolumeId(1)].clone();
        let remove: Vec<ReplicaId> = segments.iter().flat_map(|change| change.remove.clone()).collect();
        apply(
            &mut state,
            &Command::BeginChange(BeginChange { volume: VolumeId(1), epoch, replicas: None, segments }),
        )
        .unwrap();
        settle(&mut state);
        finish(&mut state, &remove);
    }
    let on = [3, 4, 5].map(|node| copies_on(&state, node));
    assert_eq!(on.iter().sum::<u64>(), 40);
    assert!(on.iter().all(|copies| (10..=18).contains(copies)), "{on:?}");
    assert_eq!(moved.len() as u64, on[1] + on[2]);
}

/// Completes the changes that remove these copies.
fn finish(state: &mut State, removed: &[ReplicaId]) {
    let volume = VolumeId(1);
    let (gateway, instance) = (GatewayId("gw".to_owned()), InstanceId([1; 16]));
    let expected_epoch = state.volumes()[&volume].epoch;
    apply(
        state,
        &Command::Attach(Attach {
            volume: "v".to_owned(),
            gateway,
            instance,
            expected_epoch,
            knows_sources: false,
        }),
    )
    .unwrap();
    let epoch = state.volumes()[&volume].epoch;
    let changing = |state: &State| -> Vec<SegmentAt> {
        let segments = state.volumes()[&volume].segments_at();
        segments.filter(|(_, segment)| segment.change.is_some()).map(|(at, _)| at).collect()
    };
    let segments = changing(state);
    assert_eq!(segments.len(), removed.len());
    apply(state, &Command::EnterJoint(EnterJoint { volume, epoch, segments })).unwrap();
    let segments = changing(state);
    apply(state, &Command::FinishChange(FinishChange { volume, epoch, segments })).unwrap();
    settle(state);
}

#[test]
fn a_removal_that_would_leave_no_majority_is_aborted_once_it_holds_up_a_repair() {
    let is_aborted = |removed: u64, minutes| {
        let mut state = cluster("abcd", 1, &[1, 2, 3]);
        let (at, segment) = state.volumes()[&VolumeId(1)].segments_at().next().unwrap();
        let remove = segment.voters().filter(|voter| voter.node.0 == removed).map(|voter| voter.id).collect();
        let change = quoin_cluster::SegmentChange {
            at,
            add: Vec::new(),
            remove,
            reason: quoin_cluster::Reason::Requested,
        };
        let begin =
            BeginChange { volume: VolumeId(1), epoch: Epoch(0), replicas: Some(2), segments: vec![change] };
        apply(&mut state, &begin.into()).unwrap();
        lose(&mut state, &[3]);
        !plan_after(&state, minutes, &candidates([1, 2, 4])).abort.is_empty()
    };
    assert!(is_aborted(1, 10), "only one of the two copies that would stay is online");
    assert!(!is_aborted(1, 9), "the node may still come back");
    assert!(!is_aborted(3, 10), "both copies that stay are online");
}
