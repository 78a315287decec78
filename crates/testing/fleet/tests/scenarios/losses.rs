//! Outdated copies are kept until they are no longer needed (rule D1), and volumes are salvaged (rule D2).

use crate::*;
use quoin_api::v1::{Remedy, ReplicaContents, SalvageLoss, SalvagePlan};
use quoin_cluster::commands::{BeginSnapshot, CommitSnapshot, Shrink};
use quoin_cluster::{Command, Volume};
use quoin_cluster_manager::member::Method;
use quoin_fleet::Life;

/// Volume `db` has four segments on the first nodes, and a client on gateway 1. Further nodes are empty.
fn with_volume(replicas: u32, min_replicas: u32, spare: u64) -> Fleet {
    let nodes = replicas.into();
    let mut fleet =
        start(Layout { nodes, gateways: 2, volumes: 0, attached: 0, copy_bytes: 1 << 30, ..USUAL });
    let (name, size_bytes) = ("db".to_owned(), 64 << 30);
    let create = v1::CreateVolumeRequest { name, size_bytes, replicas, min_replicas, ..Default::default() };
    fleet.ask(&Request::CreateVolume(create)).unwrap();
    (0..spare).for_each(|_| fleet.add_node());
    fleet.ask(&fleet.gateways[0].attach("db")).unwrap();
    (0..fleet.nodes.len()).for_each(|index| fleet.nodes[index].contents = at(1, 100));
    fleet.until(MINUTE, is_at_rest);
    fleet
}

fn at(epoch: u64, seq: u64) -> ReplicaContents {
    ReplicaContents { exists: true, epoch, seq, ..Default::default() }
}

fn db(fleet: &Fleet) -> Volume {
    fleet.state().volume_named("db").unwrap().clone()
}

/// The numbers of the nodes of the voters and of the outdated copies, which must be the same in all segments.
#[track_caller]
fn places(fleet: &Fleet) -> (Vec<u64>, Vec<u64>) {
    let number = |copy: &&Replica| fleet.state().nodes()[&copy.node].name["node-".len()..].parse().unwrap();
    let nodes = |copies: Vec<&Replica>| Vec::from_iter(BTreeSet::from_iter(copies.iter().map(number)));
    let of = |segment: &Segment| (nodes(segment.voters().collect()), nodes(segment.outdated().collect()));
    let mut all: BTreeSet<_> = segments(fleet).iter().map(of).collect();
    assert_eq!(all.len(), 1, "{all:?}");
    all.pop_first().unwrap()
}

fn lose(fleet: &mut Fleet, nodes: &[usize]) {
    nodes.iter().for_each(|number| fleet.nodes[number - 1].kill());
    fleet.run(15 * SECOND);
}

fn bring_back(fleet: &mut Fleet, number: usize) {
    fleet.nodes[number - 1].start();
    fleet.run(2 * SECOND);
}

fn detach(fleet: &mut Fleet) {
    let (volume, gateway, epoch) = ("db".to_owned(), "gateway-1".to_owned(), db(fleet).epoch.0);
    fleet.ask(&Request::Detach(v1::DetachRequest { volume, gateway, epoch, clean: true })).unwrap();
}

fn set_replicas(fleet: &mut Fleet, replicas: u32) -> Result<Reply, Refused> {
    fleet.ask(&Request::SetReplicas(v1::SetReplicasRequest { volume: "db".to_owned(), replicas }))
}

fn remove(fleet: &mut Fleet, node: u64) -> Result<Reply, Refused> {
    fleet.ask(&Request::RemoveNode(v1::RemoveNodeRequest { name: node.to_string() }))
}

fn abort(fleet: &mut Fleet) {
    fleet.ask(&Request::AbortChange(v1::AbortChangeRequest { volume: "db".to_owned() })).unwrap();
}

fn move_from(fleet: &mut Fleet, node: u64) {
    let (volume, from) = ("db".to_owned(), node.to_string());
    fleet.ask(&Request::MoveReplica(v1::MoveReplicaRequest { volume, from, ..Default::default() })).unwrap();
}

fn remedy(fleet: &Fleet) -> Remedy {
    fleet.status(false).volumes[0].remedy()
}

fn salvage(fleet: &mut Fleet, accepted: Option<SalvagePlan>) -> Result<SalvagePlan, Refused> {
    let volume = publications::volume(fleet, db(fleet).id.0);
    fleet.call(v1::SalvageVolumeRequest { volume, accepted })
}

/// Salvages the volume, whose segments must all continue from this node with this loss.
#[track_caller]
fn salvage_from(fleet: &mut Fleet, node: &str, loss: SalvageLoss) -> SalvagePlan {
    let before = db(fleet);
    let plan = salvage(fleet, None).unwrap();
    assert_eq!(db(fleet).segments, before.segments, "a plan changes nothing");
    let sources: Vec<_> = plan.sources.iter().map(|source| (source.node.as_str(), source.loss())).collect();
    assert_eq!(sources, [(node, loss); 4]);
    salvage(fleet, Some(plan)).unwrap()
}

fn set_minimum(fleet: &mut Fleet, min: u32) -> Result<v1::Volume, Refused> {
    let volume = publications::volume(fleet, db(fleet).id.0);
    fleet.call(v1::ModifyVolumeRequest { volume, min_replicas: Some(min), ..Default::default() })
}

#[test]
fn a_lower_minimum_ends_a_wait_and_a_higher_one_holds_from_the_next_failure() {
    let mut fleet = with_volume(2, 0, 0);
    lose(&mut fleet, &[2]);
    assert!(set_minimum(&mut fleet, 3).is_err());
    assert_eq!(places(&fleet), (vec![1, 2], vec![]));
    assert_eq!(set_minimum(&mut fleet, 1).unwrap().min_replicas, 1);
    fleet.run(5 * SECOND);
    assert_eq!(set_minimum(&mut fleet, 0).unwrap().min_replicas, 0);
    assert_eq!(places(&fleet), (vec![1], vec![2]));
    bring_back(&mut fleet, 2);
    fleet.until(5 * MINUTE, is_at_rest);
    lose(&mut fleet, &[1]);
    assert_eq!(places(&fleet), (vec![1, 2], vec![]));
}

#[test]
fn a_copy_that_is_alone_gets_a_new_partner_after_the_minimum_was_raised() {
    let mut fleet = with_volume(2, 1, 0);
    lose(&mut fleet, &[2]);
    set_minimum(&mut fleet, 2).unwrap();
    remove(&mut fleet, 2).unwrap();
    fleet.add_node();
    fleet.until(5 * MINUTE, is_at_rest);
    assert_eq!(places(&fleet), (vec![1, 3], vec![]));
}

#[test]
fn after_a_reboot_the_outdated_copy_catches_up_and_no_other_is_made() {
    for is_detached in [false, true] {
        let mut fleet = with_volume(2, 1, 1);
        let begun = copies_begun(&fleet);
        lose(&mut fleet, &[1]);
        if is_detached {
            detach(&mut fleet);
        }
        fleet.run(9 * MINUTE);
        assert_eq!(places(&fleet), (vec![2], vec![1]));
        assert_says(&fleet, "the outdated copy on node-1 catches up");
        bring_back(&mut fleet, 1);
        fleet.until(MINUTE, is_at_rest);
        assert_eq!((places(&fleet), copies_begun(&fleet)), ((vec![1, 2], vec![]), begun));
    }
}

#[test]
fn an_outdated_copy_that_never_returns_is_dropped_only_when_another_one_votes() {
    let mut fleet = with_volume(2, 1, 1);
    lose(&mut fleet, &[1]);
    fleet.until(10 * MINUTE, |fleet| db(fleet).is_changing());
    abort(&mut fleet);
    fleet.until(5 * MINUTE, |fleet| {
        let is_kept = |segment: &Segment| segment.voters().count() == 2 || segment.outdated().count() == 1;
        assert!(segments(fleet).iter().all(is_kept));
        !db(fleet).has_outdated()
    });
    assert_eq!(places(&fleet), (vec![2, 3], vec![]));
    remove(&mut fleet, 1).unwrap();
}

#[test]
fn an_outdated_copy_that_catches_up_first_ends_the_rebuild() {
    let mut fleet = with_volume(2, 1, 1);
    lose(&mut fleet, &[1]);
    fleet.until(10 * MINUTE, |fleet| db(fleet).is_changing());
    bring_back(&mut fleet, 1);
    fleet.until(MINUTE, is_at_rest);
    assert_eq!(places(&fleet), (vec![1, 2], vec![]));
}

#[test]
fn a_list_without_segments_tells_of_a_detached_volume_without_a_majority() {
    let mut fleet = with_volume(3, 0, 0);
    detach(&mut fleet);
    for (node, expected) in [(1, Remedy::Unspecified), (2, Remedy::Salvage)] {
        lose(&mut fleet, &[node]);
        let request = v1::ListVolumesRequest { without_segments: true, ..Default::default() };
        assert_eq!(fleet.call(request).unwrap().volumes[0].remedy(), expected);
    }
}

#[test]
fn an_outdated_copy_that_has_failed_is_made_again_on_its_node() {
    let mut fleet = with_volume(2, 1, 0);
    let failed: BTreeSet<u64> =
        fleet.state().replicas_on(NodeId(1)).map(|(.., replica)| replica.id.0).collect();
    fleet.gateways[0].failed.clone_from(&failed);
    lose(&mut fleet, &[1]);
    bring_back(&mut fleet, 1);
    fleet.until(2 * MINUTE, is_at_rest);
    assert_eq!(places(&fleet), (vec![1, 2], vec![]));
    assert!(segments(&fleet).iter().flat_map(Segment::voters).all(|voter| !failed.contains(&voter.id.0)));
}

#[test]
fn operators_can_do_without_an_outdated_copy_while_the_other_one_is_there() {
    let mut fleet = with_volume(2, 1, 1);
    lose(&mut fleet, &[1]);
    move_from(&mut fleet, 2);
    abort(&mut fleet);
    assert_eq!((db(&fleet).settings.replicas, places(&fleet)), (2, (vec![2], vec![1])));
    remove(&mut fleet, 1).unwrap();
    fleet.until(2 * MINUTE, is_at_rest);
    assert_eq!(places(&fleet), (vec![2, 3], vec![]));

    lose(&mut fleet, &[2]);
    detach(&mut fleet);
    fleet.run(MINUTE);
    set_replicas(&mut fleet, 1).unwrap();
    fleet.until(MINUTE, |fleet| !db(fleet).has_outdated() && !db(fleet).dirty);
    assert_eq!(places(&fleet), (vec![3], vec![]));
}

#[test]
fn no_gateway_is_blamed_for_copies_that_a_salvage_leaves_unchecked() {
    let mut fleet = with_volume(3, 0, 0);
    detach(&mut fleet);
    fleet.gateways.iter_mut().for_each(|gateway| gateway.life = Life::Dead);
    lose(&mut fleet, &[1, 2]);
    let plan = salvage(&mut fleet, None).unwrap();
    salvage(&mut fleet, Some(plan)).unwrap();
    assert_says(&fleet, "volume db: its copies may differ, and no gateway has checked them yet");
}

#[test]
pub(crate) fn the_last_copy_outlives_whatever_is_tried_and_is_salvaged() {
    let mut fleet = with_volume(2, 1, 1);
    lose(&mut fleet, &[1]);
    lose(&mut fleet, &[2]);
    assert_eq!(remedy(&fleet), Remedy::None);
    assert!(salvage(&mut fleet, None).unwrap_err().hint.contains("volume delete db --force"));
    assert!(remove(&mut fleet, 1).unwrap_err().message.contains("outdated copy of volume `db`"));
    detach(&mut fleet);
    bring_back(&mut fleet, 1);
    assert!(set_replicas(&mut fleet, 1).unwrap_err().hint.contains("volume salvage db"));
    abort(&mut fleet);
    set_mode(&mut fleet, 1, v1::NodeMode::Draining);
    fleet.run(30 * MINUTE);
    let drain = fleet.single_node(NodeId(1)).drain.unwrap();
    assert!(drain.held == 4 && !drain.refillable() && drain.detail.contains("all that is left"), "{drain:?}");
    set_mode(&mut fleet, 1, v1::NodeMode::Open);
    assert_eq!(places(&fleet), (vec![2], vec![1]));
    assert_says(&fleet, "`quoin volume salvage db`");

    salvage_from(&mut fleet, "node-1", SalvageLoss::Outdated);
    fleet.until(2 * MINUTE, |fleet| !db(fleet).has_outdated());
    assert_eq!(places(&fleet), (vec![1, 3], vec![]));
}

#[test]
fn a_volume_with_an_outdated_copy_is_not_said_to_have_only_one() {
    let mut fleet = with_volume(2, 1, 0);
    lose(&mut fleet, &[1]);
    lose(&mut fleet, &[2]);
    assert_says(
        &fleet,
        "its only up-to-date copy is missing (node-2 unreachable): writes wait until it is back",
    );
}

#[test]
fn another_disk_does_not_push_out_the_last_copy() {
    let mut fleet = with_volume(2, 1, 0);
    lose(&mut fleet, &[1]);
    lose(&mut fleet, &[2]);
    fleet.nodes[0].swap_disk();
    bring_back(&mut fleet, 1);
    assert!(fleet.nodes[0].refused.as_ref().unwrap().contains("outdated copy"));
    bring_back(&mut fleet, 2);
    bring_back(&mut fleet, 1);
    fleet.until(2 * MINUTE, is_at_rest);
    assert_eq!(places(&fleet), (vec![1, 2], vec![]));
}

#[test]
fn a_move_that_is_given_up_after_its_source_was_lost_keeps_what_it_copied() {
    let mut fleet = with_volume(1, 0, 1);
    fleet.gateways[0].life = Life::Dead;
    move_from(&mut fleet, 1);
    lose(&mut fleet, &[1]);
    abort(&mut fleet);
    assert_eq!(places(&fleet), (vec![1], vec![2]));
    fleet.nodes[1].contents = ReplicaContents { mixed: true, ..at(0, 0) };
    assert!(
        salvage(&mut fleet, None).unwrap_err().message.contains("usable copy of segment 0"),
        "never filled"
    );
    fleet.nodes[1].contents = at(1, 100);
    fleet.run(2 * SECOND);
    assert_eq!(salvage_from(&mut fleet, "node-2", SalvageLoss::Outdated).silent_gateway, "gateway-1");
}

#[test]
pub(crate) fn a_salvage_takes_the_best_copy_marks_the_volume_and_gets_it_new_copies() {
    let mut fleet = with_volume(5, 0, 3);
    lose(&mut fleet, &[1, 2]);
    assert!(salvage(&mut fleet, None).unwrap_err().message.contains("needs no salvage"));
    detach(&mut fleet);
    lose(&mut fleet, &[3]);
    assert_eq!(remedy(&fleet), Remedy::Salvage);
    (fleet.nodes[3].contents, fleet.nodes[4].contents) = (at(1, 100), at(1, 90));
    let outdone = salvage(&mut fleet, None).unwrap();
    fleet.nodes[4].contents = at(2, 95);
    fleet.run(2 * SECOND);
    assert!(salvage(&mut fleet, Some(outdone)).unwrap_err().message.contains("changed in the meantime"));

    salvage_from(&mut fleet, "node-5", SalvageLoss::LastWrites);
    assert_eq!(places(&fleet), (vec![5], vec![1, 2, 3, 4]));
    assert!(fleet.state().events().after(0).any(|event| event.kind == "volume_salvaged"));
    assert_says(&fleet, "volume db was salvaged");
    for is_first in [true, false] {
        let reply = v1::AttachRequest::reply(fleet.ask(&fleet.gateways[0].attach("db")).unwrap()).unwrap();
        let attachment = reply.volume.unwrap().attachment.unwrap();
        assert_eq!((attachment.lossy, attachment.unbroken_since == attachment.epoch), (is_first, is_first));
    }
    fleet.until(5 * MINUTE, |fleet| !db(fleet).has_outdated());
    assert_eq!(places(&fleet), (vec![4, 5, 6, 7, 8], vec![]));
}

#[test]
fn a_salvage_ends_the_attachment_and_the_snapshots_that_its_copy_lacks() {
    let mut fleet = with_volume(3, 0, 0);
    for name in ["kept", "lost"] {
        let begin = Command::BeginSnapshot(BeginSnapshot { volume: "db".to_owned(), name: name.to_owned() });
        fleet.ask(&Request::Propose(begin)).unwrap();
        let (volume, snapshot) = (db(&fleet), db(&fleet).snapshot_named(name).unwrap().id);
        let commit = Command::CommitSnapshot(CommitSnapshot {
            volume: volume.id,
            snapshot,
            epoch: volume.epoch,
            freeze: None,
            size_bytes: None,
        });
        fleet.ask(&Request::Propose(commit)).unwrap();
    }
    let snapshots = vec![db(&fleet).snapshots[0].id.0];
    fleet.nodes[2].contents = ReplicaContents { snapshots, mixed: true, ..at(1, 50) };
    lose(&mut fleet, &[1, 2]);
    let plan = salvage_from(&mut fleet, "node-3", SalvageLoss::Mixed);
    assert_eq!(Vec::from_iter(plan.lost_snapshots.iter().map(|lost| &lost.name)), ["lost"]);
    assert_eq!(Vec::from_iter(db(&fleet).snapshots.iter().map(|kept| &kept.name)), ["kept"]);
    assert!(db(&fleet).serving().is_none());
    // There is no other machine, so the nodes that were given up get their copies back if they return.
    let begun = copies_begun(&fleet);
    (1..=2).for_each(|number| bring_back(&mut fleet, number));
    fleet.until(2 * MINUTE, is_at_rest);
    assert_eq!((places(&fleet), copies_begun(&fleet)), ((vec![1, 2, 3], vec![]), begun));
}

#[test]
fn one_of_two_copies_has_everything_unless_it_lost_power() {
    let one_left = || {
        let mut fleet = with_volume(2, 0, 0);
        detach(&mut fleet);
        lose(&mut fleet, &[1]);
        fleet
    };
    let mut fleet = one_left();
    assert_says(&fleet, "volume db: bring back node-1, and it continues by itself");
    fleet.run(10 * MINUTE);
    assert_says(&fleet, "`quoin volume set-copies db 1`");
    set_replicas(&mut fleet, 1).unwrap();
    fleet.until(MINUTE, |fleet| segments(fleet).iter().all(|segment| segment.members().count() == 1));
    remove(&mut fleet, 1).unwrap();

    let mut fleet = one_left();
    salvage_from(&mut fleet, "node-2", SalvageLoss::Nothing);
    assert_eq!(db(&fleet).salvaged, None);

    let mut fleet = one_left();
    fleet.nodes[1].contents.shaken = true;
    salvage_from(&mut fleet, "node-2", SalvageLoss::LastWrites);
}

#[test]
fn a_copy_that_is_readmitted_and_lost_again_at_once_does_not_stop_the_volume() {
    let mut fleet = with_volume(2, 1, 0);
    lose(&mut fleet, &[1]);
    fleet.nodes[0].start();
    while !db(&fleet).is_changing() {
        fleet.run(Duration::from_millis(100));
    }
    fleet.gateways[0].life = Life::CutOff;
    lose(&mut fleet, &[1]);
    // The model of a gateway always settles, which a real one cannot do without both copies.
    let (volume, epoch) = (db(&fleet).id, db(&fleet).epoch);
    let (segment, remove) = db(&fleet)
        .segments_at()
        .find_map(|(at, segment)| Some((at, *segment.change.as_ref()?.add.first()?)))
        .unwrap();
    let survivor = db(&fleet).segments[0].voters().find(|voter| voter.id != remove).unwrap().id;
    let shrink = |remove| Request::Propose(Command::Shrink(Shrink { volume, epoch, segment, remove }));
    fleet.ask(&shrink(survivor)).unwrap_err();
    fleet.ask(&shrink(remove)).unwrap();
    let segment = &db(&fleet).segments[segment.index as usize];
    assert_eq!(
        (segment.change.is_some(), segment.voters().count(), segment.outdated().count()),
        (false, 1, 1)
    );
}
