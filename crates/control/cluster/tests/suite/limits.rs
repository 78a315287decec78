//! No plan gives a node more replicas than it can hold.

use crate::support::{initialised_with, settle};
use quoin_cluster::commands::{BeginSnapshot, CreateVolume, ResizeVolume};
use quoin_cluster::planner::capacity::{largest_growth, largest_volume, snapshots_with_another};
use quoin_cluster::planner::changes::{Move, plan_count, plan_move};
use quoin_cluster::planner::placement::{loads, place};
use quoin_cluster::planner::sizes::{CopySize, Sizes};
use quoin_cluster::{Candidate, Command, Placement, Refusal, State, VolumeSettings, apply};
use quoin_types::limits::SEGMENT_BYTES_DEFAULT as SEGMENT;
use quoin_types::{Durability, NodeId};

/// Nodes from 1 on, with these limits and plenty of space.
fn holding(limits: &[u32]) -> Vec<Candidate> {
    let candidate = |(node, max): (u64, &u32)| Candidate {
        node: NodeId(node),
        free_bytes: 1 << 50,
        replicas_max: Some(*max),
    };
    (1..).zip(limits).map(candidate).collect()
}

fn create(state: &mut State, name: &str, segments: u64, limits: &[u32]) -> Result<(), Refusal> {
    let command = Command::CreateVolume(CreateVolume {
        name: name.to_owned(),
        size_bytes: segments * SEGMENT,
        segment_bytes: SEGMENT,
        candidates: holding(limits),
        settings: VolumeSettings { replicas: 3, durability: Durability::WriteThrough, ..Default::default() },
        ..Default::default()
    });
    apply(state, &command).map(drop)
}

fn counts(state: &State) -> Vec<usize> {
    state.nodes().keys().map(|node| state.replica_count_on(*node)).collect()
}

#[test]
fn volumes_are_created_and_grown_up_to_the_limits() {
    let (mut state, limits) = (initialised_with(4), [10, 10, 10, 3]);
    assert_eq!(largest_volume(&loads(&state, &holding(&limits), &Placement::default()), 3), 11 * SEGMENT);
    assert_eq!(create(&mut state, "a", 12, &limits), Err(Refusal::TooManyCopies));
    assert_eq!(counts(&state), [0; 4]);
    create(&mut state, "a", 8, &limits).unwrap();
    assert_eq!(counts(&state)[3], 3);
    assert_eq!(create(&mut state, "b", 4, &limits), Err(Refusal::TooManyCopies), "the first volume counts");
    settle(&mut state);
    let mut resize = |segments| {
        let candidates = holding(&limits);
        apply(
            &mut state,
            &Command::ResizeVolume(ResizeVolume {
                name: "a".into(),
                size_bytes: segments * SEGMENT,
                candidates,
            }),
        )
        .map(drop)
    };
    assert_eq!([12, 10].map(&mut resize), [Err(Refusal::TooManyCopies), Ok(())]);
}

#[test]
fn a_volume_can_grow_into_the_free_space_and_what_it_takes_itself() {
    let mut state = initialised_with(3);
    create(&mut state, "a", 2, &[9; 3]).unwrap();
    settle(&mut state);
    let volume = state.volume_named("a").unwrap();
    let loads = |nodes| {
        let candidates = holding(&[9; 3]).into_iter().map(|it| Candidate { free_bytes: SEGMENT, ..it });
        loads(&state, &candidates.take(nodes).collect::<Vec<_>>(), &Placement::default())
    };
    let mut sizes: Vec<_> = volume
        .replicas()
        .map(|(segment, _, copy)| CopySize { segment, replica: copy.id, bytes: 500 })
        .collect();
    sizes.sort();
    let sizes = Sizes(state.nodes().keys().map(|node| (*node, sizes.as_slice())).collect());
    let growths = [3, 2, 0].map(|nodes| largest_growth(loads(nodes), volume, &sizes));
    assert_eq!(growths, [SEGMENT + 1000, SEGMENT + 1000, 0]);
    assert_eq!(
        largest_growth(loads(3), volume, &Sizes::default()),
        3 * SEGMENT,
        "copies of unknown size count as full"
    );
}

#[test]
fn copies_are_added_and_moved_only_up_to_the_limits() {
    let mut state = initialised_with(4);
    create(&mut state, "a", 5, &[5, 5, 5]).unwrap();
    settle(&mut state);
    let volume = state.volume_named("a").unwrap();
    for (limit, expected) in [(4, Err(Refusal::TooManyCopies)), (5, Ok(5))] {
        let candidates = holding(&[5, 5, 5, limit]);
        assert_eq!(plan_count(&state, volume, &candidates, 4, |_| 0).map(|changes| changes.len()), expected);
        for to in [None, Some(NodeId(4))] {
            let wish = Move { segment: None, from: NodeId(1), to };
            assert_eq!(plan_move(&state, volume, &candidates, wish).map(|changes| changes.len()), expected);
        }
    }
}

#[test]
fn a_snapshot_counts_once_for_each_replica() {
    let mut state = initialised_with(3);
    create(&mut state, "a", 5, &[9; 3]).unwrap();
    create(&mut state, "b", 2, &[9; 3]).unwrap();
    settle(&mut state);
    apply(&mut state, &Command::BeginSnapshot(BeginSnapshot { volume: "a".into(), name: "first".into() }))
        .unwrap();
    let with_another = |name| snapshots_with_another(&state, NodeId(1), &[state.volume_named(name).unwrap()]);
    assert_eq!(["a", "b"].map(with_another), [10, 7]);
}

/// So many nodes get four neighbouring segments at once.
#[test]
fn segments_that_are_placed_together_count_one_by_one() {
    let nodes = loads(&initialised_with(64), &holding(&[6; 64]), &Placement::default());
    let placed = place(nodes.clone(), 3, &[SEGMENT; 120]).unwrap();
    assert_eq!(placed[0], placed[3]);
    for node in (1..=64).map(NodeId) {
        assert!(placed.iter().filter(|nodes| nodes.contains(&node)).count() <= 6, "{node}");
    }
    assert_eq!(place(nodes, 3, &[SEGMENT; 129]), None);
}
