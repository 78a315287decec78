//! Recoveries from a manager that has missed what the disks know (rule C10).

use crate::lineage::*;
use crate::*;
use quoin_cluster::Volume;
use quoin_fleet::Node;

/// The first manager hears of nothing that happens from now on.
fn lose_first_manager(fleet: &mut Fleet) {
    change_leader(fleet);
    fleet.run(SECOND);
    fleet.managers.network.lose(1);
}

#[track_caller]
fn until_adopted(fleet: &mut Fleet) {
    fleet.until(MINUTE, |fleet| fleet.state().adoption().is_none());
}

#[track_caller]
fn recover(fleet: &mut Fleet) {
    fleet.managers.recover_from_first();
    until_adopted(fleet);
    rest(fleet);
}

/// What an owner would miss of each volume, and where its copies are.
fn essentials(fleet: &Fleet) -> Vec<String> {
    let describe = |volume: &Volume| {
        let Volume { id, name, size_bytes, settings, source, snapshots, retained, .. } = volume;
        let voters = volume.segments.iter().flat_map(Segment::voters);
        let voters: BTreeSet<_> = voters.map(|voter| (voter.id, voter.disk)).collect();
        format!("{id} {name} {size_bytes} {settings:?} {source:?} {snapshots:?} {retained:?} {voters:?}")
    };
    fleet.state().volumes().values().map(describe).collect()
}

fn rename(fleet: &mut Fleet, from: &str, to: &str) {
    fleet.call(v1::RenameVolumeRequest { volume: reference(fleet, from), name: to.to_owned() }).unwrap();
}

fn move_copies(fleet: &mut Fleet, volume: &str, from: &str, to: &str) {
    let (volume, from, to) = (volume.to_owned(), from.to_owned(), to.to_owned());
    fleet.call(v1::MoveReplicaRequest { volume, segment: None, from, to }).unwrap();
    rest(fleet);
}

#[test]
fn whatever_the_lost_managers_did_to_volumes_is_adopted() {
    type Change = fn(&mut Fleet);
    let changes: [(&str, Change); 11] = [
        ("nothing", |_| {}),
        ("a snapshot", |fleet| drop(snapshot(fleet, "db", "tuesday").unwrap())),
        ("a deleted snapshot", |fleet| delete_snapshot(fleet, "db", "monday")),
        ("a hold", |fleet| {
            let snapshot = Some(at("db@monday"));
            fleet.call(v1::HoldSnapshotRequest { snapshot, hold: "audit".into(), release: false }).unwrap();
        }),
        ("a volume", |fleet| drop(create(fleet, "new", 3, None).unwrap())),
        ("a clone of a snapshot that is then deleted", |fleet| {
            clone(fleet, "test", "db@monday").unwrap();
            delete_snapshot(fleet, "db", "monday");
        }),
        ("growth", |fleet| {
            fleet.call(v1::ResizeVolumeRequest { name: "db".into(), size_bytes: 100 << 30 }).unwrap();
        }),
        ("a rollback", |fleet| {
            fleet.call(v1::RollBackRequest { to: vec![at("db@monday")], ..Default::default() }).unwrap();
        }),
        ("fewer copies", |fleet| {
            let request = v1::SetReplicasRequest { volume: "db".into(), replicas: 2 };
            fleet.call(request).unwrap();
        }),
        ("copies on a new node", |fleet| {
            fleet.add_node();
            move_copies(fleet, "db", "node-1", "node-4");
        }),
        ("swapped names", |fleet| {
            for (from, to) in [("db", "spare"), ("logs", "db"), ("spare", "logs")] {
                rename(fleet, from, to);
            }
        }),
    ];
    for (what, change) in changes {
        let mut fleet = with_monday(SMALL);
        create(&mut fleet, "logs", 3, None).unwrap();
        lose_first_manager(&mut fleet);
        change(&mut fleet);
        rest(&mut fleet);
        let before = essentials(&fleet);
        fleet.managers.recover_from_first();
        // The model of a node does not register again by itself.
        fleet.nodes.iter_mut().skip(3).for_each(Node::start);
        until_adopted(&mut fleet);
        rest(&mut fleet);
        assert_eq!(essentials(&fleet), before, "{what}");
        assert_eq!(last_event(&fleet, "volumes_adopted").is_some(), what != "nothing", "{what}");
    }
}

/// The lost managers have given the same ids to other copies.
#[test]
fn copies_that_only_the_survivor_has_planned_do_not_displace_real_ones() {
    type Change = fn(&mut Fleet);
    let changes: [Change; 2] = [
        |fleet| move_copies(fleet, "db", "node-1", "node-4"),
        |fleet| {
            set_mode(fleet, 2, v1::NodeMode::Cordoned);
            create(fleet, "new", 3, None).unwrap();
        },
    ];
    for change in changes {
        let mut fleet = with_monday(SMALL);
        fleet.add_node();
        rest(&mut fleet);
        let forever = fleet.managers.now() + MINUTE * 1000;
        fleet.managers.network.cut_until.extend([((1, 2), forever), ((1, 3), forever)]);
        let unborn =
            v1::CreateVolumeRequest { name: "unborn".into(), size_bytes: 64 << 30, ..Default::default() };
        fleet.managers.request(unborn.into());
        fleet.run(SECOND / 2);
        fleet.managers.network.lose(1);
        fleet.until(MINUTE, is_healthy);
        change(&mut fleet);
        rest(&mut fleet);
        let before = essentials(&fleet);
        recover(&mut fleet);
        assert_eq!(essentials(&fleet), before);
    }
}

#[test]
fn a_rollback_that_is_being_filled_is_finished() {
    let mut fleet = with_monday(SMALL);
    lose_first_manager(&mut fleet);
    let id = named(&fleet, "db").id.0;
    fleet.gateways.iter_mut().for_each(|gateway| gateway.stalled_fills = [id].into());
    fleet.call(v1::RollBackRequest { to: vec![at("db@monday")], ..Default::default() }).unwrap();
    fleet.run(SECOND);
    let source = named(&fleet, "db").source;
    assert!(source.is_some_and(|source| source.mark.is_some()));
    fleet.managers.recover_from_first();
    until_adopted(&mut fleet);
    assert_eq!(named(&fleet, "db").source, source);
    fleet.gateways.iter_mut().for_each(|gateway| gateway.stalled_fills.clear());
    rest(&mut fleet);
    assert_eq!(named(&fleet, "db").source, None);
}

#[test]
fn a_policy_that_was_told_to_keep_more_does_so() {
    let mut fleet = with_monday(SMALL);
    policies::set(&mut fleet, policies::hourly(1));
    lose_first_manager(&mut fleet);
    policies::set(&mut fleet, policies::hourly(24));
    fleet.run(SECOND);
    let before = fleet.state().policies().clone();
    recover(&mut fleet);
    assert_eq!(*fleet.state().policies(), before);
}

#[test]
fn a_deleted_volume_gives_way_to_the_one_that_has_its_name() {
    let mut fleet = with_monday(SMALL);
    lose_first_manager(&mut fleet);
    let old = named(&fleet, "db").id;
    fleet.call(v1::DeleteVolumeRequest { name: "db".into(), now: true, ..Default::default() }).unwrap();
    rest(&mut fleet);
    create(&mut fleet, "db", 3, None).unwrap();
    let new = named(&fleet, "db").id;
    fleet.managers.recover_from_first();
    until_adopted(&mut fleet);
    assert_eq!([named(&fleet, "db").id, named(&fleet, &format!("recovered-{old}")).id], [new, old]);
}

#[test]
fn a_volume_that_was_undeleted_stays_out_of_the_bin_and_one_that_was_deleted_gets_a_new_day() {
    let mut fleet = with_monday(SMALL);
    create(&mut fleet, "logs", 3, None).unwrap();
    bin::to_bin(&mut fleet, "db");
    lose_first_manager(&mut fleet);
    bin::undelete(&mut fleet, "db", "").unwrap();
    let logs = bin::to_bin(&mut fleet, "logs");
    rest(&mut fleet);
    fleet.managers.recover_from_first();
    until_adopted(&mut fleet);
    assert_eq!(everything(&fleet), ["db", "db@monday", "logs~"]);
    assert!(named(&fleet, &logs).bin().unwrap().in_doubt);
}

#[test]
fn clients_keep_a_volume_that_has_only_got_a_snapshot() {
    let mut fleet = with_monday(SMALL);
    fleet.ask(&fleet.gateways[0].attach("db")).unwrap();
    lose_first_manager(&mut fleet);
    snapshot(&mut fleet, "db", "tuesday").unwrap();
    fleet.run(SECOND);
    let before = named(&fleet, "db");
    fleet.managers.recover_from_first();
    until_adopted(&mut fleet);
    let after = named(&fleet, "db");
    assert_eq!(
        (after.attachment, after.run, after.snapshots),
        (before.attachment, before.run, before.snapshots)
    );
}

#[test]
fn nothing_is_changed_or_told_to_the_nodes_until_each_has_answered_or_is_given_up() {
    let mut fleet = with_monday(SMALL);
    lose_first_manager(&mut fleet);
    snapshot(&mut fleet, "db", "tuesday").unwrap();
    rest(&mut fleet);
    fleet.nodes[2].kill();
    fleet.managers.recover_from_first();
    fleet.run(20 * MINUTE);
    assert_says(&fleet, "have not said what their disks have: node-3");
    let refused = create(&mut fleet, "new", 1, None).unwrap_err();
    assert!(refused.code == "recovery_unfinished" && refused.hint.contains("`--lost node-3`"), "{refused:?}");
    let add = v1::AddManagerRequest { id: 2, address: quoin_fleet::network::address(2) };
    fleet.managers.add(Box::new(MemDir::new()));
    assert_eq!(fleet.call(add).unwrap_err().code, "recovery_unfinished");
    let disk = fleet.state().nodes()[&NodeId(1)].disk;
    assert_eq!(fleet.managers.leader().node_view(NodeId(1), disk), Default::default());

    fleet.managers.recover_without(&["node-3"], false);
    until_adopted(&mut fleet);
    assert_eq!(everything(&fleet), ["db", "db@monday", "db@tuesday"]);
}

fn with_pair() -> Fleet {
    let mut fleet = start(Layout { nodes: 2, ..SMALL });
    let request = v1::CreateVolumeRequest {
        name: "pair".into(),
        size_bytes: 4096,
        replicas: 2,
        min_replicas: 1,
        ..Default::default()
    };
    fleet.call(request).unwrap();
    fleet
}

/// The first manager knows that the copy on `node-1` has gone on alone, but not that the one on `node-2` has since.
fn with_newer_outdated_copy() -> Fleet {
    let mut fleet = with_pair();
    fleet.ask(&fleet.gateways[0].attach("pair")).unwrap();
    let go_on_without = |fleet: &mut Fleet, index: usize| {
        fleet.nodes[index].kill();
        fleet.until(MINUTE, |fleet| named(fleet, "pair").has_outdated());
        fleet.run(SECOND);
    };
    go_on_without(&mut fleet, 1);
    lose_first_manager(&mut fleet);
    fleet.nodes[1].start();
    fleet.until(5 * MINUTE, is_at_rest);
    go_on_without(&mut fleet, 0);
    fleet.nodes[1].contents.seq = 9;
    fleet
}

fn voters(fleet: &Fleet, name: &str) -> Vec<NodeId> {
    named(fleet, name).segments[0].voters().map(|voter| voter.node).collect()
}

#[test]
fn a_copy_that_was_outdated_and_has_become_the_newer_one_wins() {
    let mut fleet = with_newer_outdated_copy();
    fleet.managers.recover_from_first();
    assert_eq!(voters(&fleet, "pair"), [NodeId(1)]);
    fleet.nodes.iter_mut().for_each(Node::start);
    until_adopted(&mut fleet);
    assert_eq!(voters(&fleet, "pair"), [NodeId(2)]);
}

#[test]
pub(crate) fn only_the_operator_gives_up_a_copy_that_may_be_the_newer_one() {
    let mut fleet = with_newer_outdated_copy();
    fleet.nodes[1].kill();
    fleet.managers.recover_without(&["node-2"], false);
    fleet.nodes[0].start();
    fleet.run(20 * MINUTE);
    assert_says(&fleet, "the last writes of pair may be only on node-2");
    assert_says(&fleet, "`--lost node-2 --accept-loss`");
    fleet.managers.recover_without(&["node-2"], true);
    until_adopted(&mut fleet);
    assert_eq!(voters(&fleet, "pair"), [NodeId(1)]);
}

#[test]
fn one_of_two_voters_does_not_go_on_alone_unasked() {
    let mut fleet = with_pair();
    fleet.run(SECOND);
    fleet.nodes[1].kill();
    fleet.managers.recover_without(&["node-2"], false);
    fleet.run(MINUTE);
    assert_says(&fleet, "the last writes of pair may be only on node-2");
}

#[test]
fn no_voters_are_chosen_while_somebody_writes() {
    let mut fleet = with_monday(SMALL);
    fleet.add_node();
    fleet.ask(&fleet.gateways[0].attach("db")).unwrap();
    lose_first_manager(&mut fleet);
    move_copies(&mut fleet, "db", "node-1", "node-4");
    fleet.managers.recover_from_first();
    for _ in 0..30 {
        fleet.nodes[1].contents.seq += 1;
        fleet.run(SECOND);
    }
    assert_says(&fleet, "still writes to db");
    assert_eq!(named(&fleet, "db").attachment, None);
    until_adopted(&mut fleet);
}
