//! Snapshots of several volumes at one instant (rule N8).

use crate::*;
use quoin_cluster::{GroupStage, Snapshot, SnapshotState, State};
use quoin_fleet::Life;

const SMALL: Layout = Layout { nodes: 3, volumes: 3, attached: 2, segments: 1, ..USUAL };

fn names(volumes: &[u64]) -> Vec<String> {
    volumes.iter().map(|number| format!("volume-{number}")).collect()
}

fn begin(fleet: &mut Fleet, volumes: &[u64], name: &str) -> Result<u64, &'static str> {
    let request =
        v1::CreateSnapshotGroupRequest { volumes: names(volumes), name: name.to_owned(), no_wait: true };
    fleet.call(request).map(|reply| reply.id).map_err(|refused| refused.code)
}

fn snapshots(fleet: &Fleet) -> Vec<Snapshot> {
    fleet.state().volumes().values().flat_map(|volume| volume.snapshots.clone()).collect()
}

/// Waits until no group is in progress, and returns the snapshots. Members never become ready one by one.
fn finish(fleet: &mut Fleet) -> Vec<Snapshot> {
    fleet.until(2 * MINUTE, |fleet| {
        let all = snapshots(fleet);
        assert!(
            all.iter()
                .all(|a| all.iter().all(|b| a.name != b.name || (a.state, a.group) == (b.state, b.group)))
        );
        fleet.state().unfinished_groups().next().is_none()
    });
    snapshots(fleet)
}

fn run_to(fleet: &mut Fleet, stage: GroupStage) {
    for _ in 0..100 {
        if fleet.state().unfinished_groups().any(|(group, _)| group.stage == stage) {
            return;
        }
        fleet.run(SECOND / 10);
    }
    panic!("no group reaches {stage:?}");
}

/// The gateway that has a volume.
fn gateway(fleet: &mut Fleet, volume: u64) -> &mut quoin_fleet::Gateway {
    let name =
        fleet.state().volume_named(&format!("volume-{volume}")).unwrap().serving().unwrap().gateway.0.clone();
    &mut fleet.gateways[name["gateway-".len()..].parse::<usize>().unwrap() - 1]
}

#[track_caller]
fn assert_given_up(fleet: &mut Fleet, words: &str) {
    assert_eq!(finish(fleet), []);
    let state = fleet.state();
    let event = state.events().after(0).rfind(|event| event.kind == "snapshot_group_failed").unwrap();
    assert!(event.text.contains(words), "{event:?}");
}

#[test]
pub(crate) fn a_group_becomes_ready_as_a_whole_and_is_deleted_as_a_whole() {
    let mut fleet = start(SMALL);
    let request =
        v1::CreateSnapshotGroupRequest { volumes: names(&[3, 1, 2]), name: "a".to_owned(), no_wait: false };
    let group = fleet.call(request).unwrap().id;
    let taken = finish(&mut fleet);
    assert!(taken.len() == 3 && taken.iter().all(|one| one.state == SnapshotState::Ready), "{taken:?}");
    assert!(State::decode(&fleet.state().encode()).unwrap().volumes() == fleet.state().volumes());
    begin(&mut fleet, &[1, 2], "b").unwrap();
    let listed = fleet.call(v1::ListSnapshotsRequest { group, ..Default::default() }).unwrap().snapshots;
    assert_eq!(listed.into_iter().map(|one| one.volume_name).collect::<Vec<_>>(), names(&[1, 2, 3]));
    let delete =
        |name: &str| v1::DeleteSnapshotsRequest { volumes: names(&[1, 2, 3]), name: name.to_owned() };
    assert_eq!(fleet.call(delete("b")).unwrap_err().code, "snapshot_unknown");
    assert_eq!(finish(&mut fleet).len(), 5);
    fleet.call(delete("a")).unwrap();
    assert!(snapshots(&fleet).iter().all(|one| one.name == "b"));
    fleet.until(MINUTE, is_at_rest);
}

#[test]
fn no_member_is_paused_until_all_are_frozen_and_a_failure_to_freeze_is_only_recorded() {
    use v1::Freeze::{Frozen, TimedOut, Unspecified};
    for (freeze, recorded, events) in
        [(Frozen, Some(Frozen), 0), (TimedOut, Some(TimedOut), 2), (Unspecified, None, 0)]
    {
        let mut fleet = start(SMALL);
        gateway(&mut fleet, 1).freeze = Some(Unspecified);
        fleet.run(2 * SECOND);
        begin(&mut fleet, &[1, 2], "group").unwrap();
        fleet.run(8 * SECOND);
        assert!(snapshots(&fleet).iter().all(|one| one.group.unwrap().attempts == 0));
        gateway(&mut fleet, 1).freeze = Some(freeze);
        assert_eq!(finish(&mut fleet).len(), 2);
        let alone = v1::CreateSnapshotRequest {
            volume: "volume-1".to_owned(),
            name: "alone".to_owned(),
            no_wait: false,
        };
        assert_eq!(fleet.call(alone).unwrap().freeze(), freeze);
        let state = State::decode(&fleet.state().encode()).unwrap();
        let stored = state.volume_named("volume-1").unwrap().snapshots.iter().map(|one| one.freeze);
        assert_eq!(stored.collect::<Vec<_>>(), [recorded; 2]);
        let told = state
            .events()
            .after(0)
            .filter(|event| event.kind == "snapshot_not_frozen" && event.subject == "volume-1");
        assert_eq!(told.count(), events);
    }
}

#[test]
fn a_wrong_request_changes_nothing() {
    let mut fleet = start(SMALL);
    begin(&mut fleet, &[2], "taken").unwrap();
    assert_eq!(begin(&mut fleet, &[1, 2], "taken"), Err("snapshot_exists"));
    assert_eq!(begin(&mut fleet, &[1, 9], "a"), Err("volume_unknown"));
    for (volumes, name) in
        [(vec![], "a"), (vec![1, 2, 1], "a"), ((1..=65).collect(), "a"), (vec![1, 2], "-a")]
    {
        assert_eq!(begin(&mut fleet, &volumes, name), Err("invalid"));
    }
    assert_eq!(finish(&mut fleet).len(), 1);
}

#[test]
fn one_gateway_is_the_steward_of_a_whole_group() {
    let mut fleet = start(Layout { gateways: 1, volumes: 64, attached: 0, capacity_bytes: 4 << 40, ..SMALL });
    begin(&mut fleet, &(1..=64).collect::<Vec<_>>(), "a").unwrap();
    assert_eq!(finish(&mut fleet).len(), 64);
    fleet.until(MINUTE, is_at_rest);
}

#[test]
fn a_new_leader_continues_from_every_stage() {
    for stage in [GroupStage::Waiting, GroupStage::Pausing, GroupStage::Released] {
        let mut fleet = start(SMALL);
        begin(&mut fleet, &[1, 2, 3], "a").unwrap();
        run_to(&mut fleet, stage);
        change_leader(&mut fleet);
        let attempts: Vec<_> = finish(&mut fleet).iter().map(|one| one.group.unwrap().attempts).collect();
        assert_eq!(attempts, [1; 3], "{stage:?}");
    }
}

#[test]
fn nobody_is_released_before_all_have_placed_and_a_takeover_means_new_ids_for_all() {
    let mut fleet = start(SMALL);
    gateway(&mut fleet, 2).is_watch_stalled = true;
    begin(&mut fleet, &[1, 2], "a").unwrap();
    fleet.run(10 * SECOND);
    let first = snapshots(&fleet);
    assert!(first.iter().all(|one| one.group.unwrap().stage == GroupStage::Pausing), "{first:?}");
    let other = fleet.gateways.iter().find(|one| !one.is_watch_stalled).unwrap().attach("volume-2");
    fleet.ask(&other).unwrap();
    let second = finish(&mut fleet);
    assert_eq!(
        second.iter().map(|one| (one.id > first[1].id, one.group.unwrap().attempts)).collect::<Vec<_>>(),
        [(true, 2); 2]
    );
}

#[test]
fn a_group_outlasts_clients_that_open_its_volumes_one_after_the_other() {
    let mut fleet = start(Layout { attached: 0, ..SMALL });
    begin(&mut fleet, &[1, 2, 3], "a").unwrap();
    for name in names(&[1, 2, 3]) {
        run_to(&mut fleet, GroupStage::Pausing);
        let attach = fleet.gateways[0].attach(&name);
        fleet.ask(&attach).unwrap();
        run_to(&mut fleet, GroupStage::Waiting);
    }
    let attempts: Vec<_> = finish(&mut fleet).iter().map(|one| one.group.unwrap().attempts).collect();
    assert_eq!(attempts, [4; 3]);
}

/// The leader released the group on a report that was no longer true.
#[test]
fn a_gateway_that_gave_up_after_its_report_spoils_the_attempt() {
    let mut fleet = start(SMALL);
    begin(&mut fleet, &[1, 2], "a").unwrap();
    run_to(&mut fleet, GroupStage::Pausing);
    fleet.run(SECOND / 10);
    gateway(&mut fleet, 1).is_impatient = true;
    run_to(&mut fleet, GroupStage::Released);
    assert_given_up(&mut fleet, "could not wait for the others");
    let retries =
        fleet.state().events().after(0).filter(|event| event.kind == "snapshot_group_retried").count();
    assert_eq!(retries, 2);
}

#[test]
fn groups_that_share_a_volume_take_turns() {
    let mut fleet = start(SMALL);
    for name in ["a", "b", "c"] {
        begin(&mut fleet, &[1, 2], name).unwrap();
    }
    for _ in 0..200 {
        assert!(
            fleet.state().unfinished_groups().filter(|(group, _)| group.stage != GroupStage::Waiting).count()
                <= 1
        );
        fleet.run(SECOND / 10);
    }
    assert_eq!(finish(&mut fleet).len(), 6);
}

#[test]
fn a_group_that_loses_a_member_or_cannot_go_on_is_given_up() {
    let mut fleet = start(SMALL);
    gateway(&mut fleet, 2).life = Life::CutOff;
    fleet.run(5 * SECOND);
    begin(&mut fleet, &[1, 2, 3], "a").unwrap();
    fleet.call(v1::DeleteSnapshotRequest { volume: "volume-1".to_owned(), name: "a".to_owned() }).unwrap();
    assert_given_up(&mut fleet, "was deleted");
    begin(&mut fleet, &[1, 2, 3], "a").unwrap();
    assert_given_up(
        &mut fleet,
        "waited too long for a gateway and a majority of the copies of volume volume-2",
    );
    fleet.until(MINUTE, |fleet| fleet.state().volume_named("volume-3").unwrap().attachment.is_none());
}

#[test]
fn a_member_that_gets_a_new_id_moves_behind_the_snapshots_that_were_begun_meanwhile() {
    let mut fleet = lineage::with_monday(lineage::SMALL);
    fleet.gateways.iter_mut().for_each(|gateway| gateway.life = Life::CutOff);
    let (volume, name) = ("db".to_owned(), "group".to_owned());
    fleet
        .call(v1::CreateSnapshotGroupRequest { volumes: vec![volume.clone()], name, no_wait: true })
        .unwrap();
    fleet.call(v1::CreateSnapshotRequest { volume, name: "single".to_owned(), no_wait: true }).unwrap();
    fleet.gateways.iter_mut().for_each(|gateway| gateway.life = Life::Running);
    lineage::rest(&mut fleet);
    assert_eq!(lineage::everything(&fleet), ["db", "db@monday", "db@single", "db@group"]);
    assert!(lineage::named(&fleet, "db").snapshots.is_sorted_by_key(|snapshot| snapshot.id));
}

#[test]
fn a_group_of_clones_keeps_their_sources_and_is_rolled_back_as_one() {
    use crate::lineage::{SMALL, at, clone, delete, everything, flatten, named, rest, with_monday};
    let (mut fleet, clones) = (with_monday(SMALL), ["data", "wal"]);
    clone(&mut fleet, "data", "db@monday").unwrap();
    clone(&mut fleet, "wal", "data").unwrap();
    rest(&mut fleet);
    let sources = clones.map(|name| named(&fleet, name).source);
    let (volumes, name) = (clones.map(String::from).to_vec(), "both".to_owned());
    let group = fleet.call(v1::CreateSnapshotGroupRequest { volumes, name, no_wait: false }).unwrap().id;
    for (name, source) in clones.into_iter().zip(sources) {
        let member = named(&fleet, name).snapshot_named("both").unwrap().clone();
        assert_eq!((member.state, member.source), (SnapshotState::Ready, source));
        assert_eq!(member.group.unwrap().id.0, group);
        flatten(&mut fleet, name).unwrap();
    }
    delete(&mut fleet, "db");
    rest(&mut fleet);
    assert_eq!(clones.map(|name| named(&fleet, name).source), [None; 2]);
    assert_eq!(
        everything(&fleet),
        ["db~", "db~@monday~", "data", "data@clone~", "data@both", "wal", "wal@both"]
    );

    let to = vec![at("data@both"), at("wal@both")];
    assert!(fleet.call(v1::RollBackRequest { to, ..Default::default() }).unwrap().done);
    rest(&mut fleet);
    assert_eq!(clones.map(|name| named(&fleet, name).source), sources);
}
