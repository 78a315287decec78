//! The state as it is rebuilt from disks (rule C6).

use crate::repair::after;
use proptest::prelude::*;
use quoin_api::v1::{self, Catalog, FoundReplica, Inventory, Roster, RosterNode};
use quoin_cluster::commands::{AbortChange, Attach, RegisterNode};
use quoin_cluster::planner::repair::plan;
use quoin_cluster::rebuild::{Condition, Unfit, rebuild};
use quoin_cluster::{Access, Command, Manager, Node, Replica, State, apply};
use quoin_types::{
    ClusterId, DataKeyId, DiskId, GatewayId, HistoryId, InstanceId, KeyId, NodeId, ReplicaId, ReplicaRole,
    WrappedKey,
};

const SEGMENT: u64 = 1 << 16;

/// So many disks, each with an equal copy of the volume `db`, which wants `replicas`.
fn disks(count: u8, replicas: u32) -> Vec<Inventory> {
    let node = |n: u8| RosterNode {
        id: n.into(),
        name: format!("node-{n}"),
        disk: vec![n; 16],
        ..Default::default()
    };
    let volume = v1::Volume {
        id: 1,
        name: "db".to_owned(),
        size_bytes: SEGMENT,
        replicas,
        fewest_voters: replicas,
        ..Default::default()
    };
    let roster = Some(Roster { nodes: (1..=count).map(node).collect(), ..Default::default() });
    let catalog = Catalog { revision: 10, roster, volumes: vec![volume], ..Default::default() };
    let disk = |RosterNode { id, name, disk, .. }| {
        let copy = FoundReplica {
            id,
            volume: 1,
            segment_bytes: SEGMENT,
            promised_epoch: 2,
            epoch: 2,
            seq: 5,
            ..Default::default()
        };
        Inventory {
            cluster_id: vec![9; 16],
            disk,
            name,
            catalog: Some(catalog.clone()),
            replicas: vec![copy],
            ..Default::default()
        }
    };
    (1..=count).map(node).map(disk).collect()
}

/// A disk's catalog, which becomes the newest.
fn newest(disk: &mut Inventory) -> &mut Catalog {
    let catalog = disk.catalog.as_mut().unwrap();
    catalog.revision += 1;
    catalog
}

fn found(disks: &[Inventory]) -> Vec<String> {
    let volumes = rebuild(disks, 0).unwrap().volumes;
    volumes
        .iter()
        .map(|found| format!("{} {} {:?}", found.name, found.size_bytes / SEGMENT, found.condition))
        .collect()
}

proptest! {
    #[test]
    fn whoever_may_go_on_has_the_latest_state(
        points in prop::collection::vec((0..3_u64, 0..3_u64, any::<bool>()), 1..9),
        replicas in 1..8_u32,
        min_replicas in 0..2_u32,
    ) {
        let mut disks = disks(points.len() as u8, replicas);
        newest(&mut disks[0]).volumes[0].min_replicas = min_replicas;
        for (disk, (epoch, seq, is_unmixed)) in disks.iter_mut().zip(&points) {
            let copy = &mut disk.replicas[0];
            (copy.epoch, copy.seq, copy.mixed) = (*epoch, *seq, !is_unmixed);
        }
        let state = rebuild(&disks, 0).unwrap().state;
        let segment = &state.volume_named("db").unwrap().segments[0];
        let latest = points.iter().max();
        let is_behind = |voter: &Replica| points.get(voter.id.0 as usize - 1) != latest;
        prop_assert!(!segment.is_majority(is_behind));
        if min_replicas == 1 || segment.voters().count() == 2 {
            // Rule C3, which the owner can still allow after the rebuild.
            let mut may_be_left = segment.members().filter(|(_, role)| *role == ReplicaRole::Voter);
            prop_assert!(!may_be_left.any(|(voter, _)| is_behind(voter)));
        }
        if min_replicas == 0 && replicas > 1 && points.len() > 1 {
            prop_assert!(segment.voters().all(|alone| !segment.is_majority(|voter| voter.id == alone.id)));
        }
        prop_assert_eq!(segment.next_voters().count(), points.len().min(replicas as usize));
        let decoded = State::decode(&state.encode()).unwrap();
        prop_assert_eq!(decoded.volumes(), state.volumes());
    }
}

#[test]
fn the_description_of_an_unlisted_volume_counts_by_its_own_revision() {
    for (revision, expected) in [(9, "db 1 Whole"), (11, "db 2 Incomplete")] {
        let mut disks = disks(2, 2);
        let catalog = newest(&mut disks[0]);
        let volume = Some(v1::Volume { size_bytes: 2 * SEGMENT, ..catalog.volumes.remove(0) });
        catalog.unlisted.push(v1::UnlistedVolume { revision, volume });
        assert_eq!(found(&disks), [expected]);
    }
}

#[test]
fn policies_come_back_unless_they_make_no_sense_and_snapshots_remember_theirs() {
    let mut disks = disks(1, 1);
    let keep = Some(v1::Keep { last: 1, ..Default::default() });
    let policy = |name: &str, every_seconds| v1::Policy {
        name: name.into(),
        every_seconds,
        keep,
        ..Default::default()
    };
    let snapshot = v1::Snapshot { id: 4, size_bytes: SEGMENT, policy: "hourly".into(), ..Default::default() };
    disks[0].replicas[0].snapshots = vec![4];
    let catalog = newest(&mut disks[0]);
    catalog.roster.as_mut().unwrap().policies = vec![policy("broken", 0), policy("hourly", 3600)];
    catalog.volumes[0].snapshots = vec![snapshot];
    let state = State::decode(&rebuild(&disks, 0).unwrap().state.encode()).unwrap();
    assert_eq!(Vec::from_iter(state.policies().keys()), ["hourly"]);
    assert_eq!(state.volume_named("db").unwrap().snapshots[0].policy, "hourly");
}

#[test]
fn a_shared_volume_comes_back_shared_and_unpublished() {
    let mut disks = disks(1, 1);
    let described = &mut newest(&mut disks[0]).volumes[0];
    described.shared = true;
    described.guarded = true;
    let state = State::decode(&rebuild(&disks, 0).unwrap().state.encode()).unwrap();
    let volume = state.volume_named("db").unwrap();
    assert!(volume.settings.shared && volume.access == Access::Guarded);
}

#[test]
fn the_missing_one_of_two_copies_may_have_been_allowed_to_go_on_alone() {
    let disks = disks(2, 2);
    assert_eq!(found(&disks), ["db 1 Whole"]);
    assert_eq!(found(&disks[..1]), ["db 1 Doubtful"]);
}

#[test]
fn missing_disks_are_named_and_so_is_what_may_be_lost_with_them() {
    let mut disks = disks(3, 3);
    let rebuilt = rebuild(&disks[..2], 0).unwrap();
    assert_eq!(
        (rebuilt.missing, rebuilt.volumes[0].condition),
        (vec!["node-3".to_owned()], Condition::Whole)
    );
    assert_eq!(
        rebuilt.state.volume_named("db").unwrap().shrunk_segments().count(),
        1,
        "it gets a third copy"
    );
    assert_eq!(found(&disks[..1]), ["db 1 Doubtful"]);
    newest(&mut disks[0]).volumes[0].min_replicas = 1;
    assert_eq!(found(&disks[..2]), ["db 1 Doubtful"], "the missing copy may have gone on alone");
    newest(&mut disks[0]).volumes[0].size_bytes *= 2;
    assert_eq!(found(&disks), ["db 2 Incomplete"]);
    let state = rebuild(&disks, 0).unwrap().state;
    assert!(
        state.volumes().is_empty()
            && state.unwanted_on(NodeId(1), DiskId([1; 16]), &[ReplicaId(1)]).is_empty()
    );
}

#[test]
fn a_deleted_volume_stays_deleted_and_never_takes_the_name_of_a_newer_one() {
    let mut disks = disks(2, 1);
    disks[0].replicas[0].volume = 2;
    newest(&mut disks[0]).volumes[0].id = 2;
    assert_eq!(found(&disks), ["db 1 Whole", "recovered-1 1 Whole"]);
    newest(&mut disks[0]).deleted = vec![1];
    assert_eq!(found(&disks), ["db 1 Whole"]);
}

#[test]
fn data_counts_even_if_no_catalog_knows_it() {
    let mut disks = disks(3, 3);
    for disk in &mut disks {
        disk.replicas[0].snapshots = vec![4];
        disk.replicas.push(FoundReplica {
            id: disk.replicas[0].id + 3,
            segment: 1,
            ..disk.replicas[0].clone()
        });
    }
    assert_eq!(found(&disks), ["db 2 Whole"]);
    assert!(
        rebuild(&disks, 0).unwrap().state.volume_named("db").unwrap().snapshot_named("recovered-4").is_some()
    );
    disks.iter_mut().for_each(|disk| disk.catalog = None);
    assert_eq!(found(&disks[..1]), ["recovered-1 2 Doubtful"], "nothing says how many disks there were");
}

#[test]
fn disks_that_do_not_belong_together_are_refused() {
    let refused = |change: fn(&mut Vec<Inventory>)| {
        let mut disks = disks(3, 3);
        change(&mut disks);
        rebuild(&disks, 0).unwrap_err()
    };
    let name = |n| format!("node-{n}");
    assert_eq!(rebuild(&disks(3, 3), 7 * 3_600_000).unwrap_err(), Unfit::Outdated(name(1)));
    assert_eq!(refused(|disks| disks[1].cluster_id[0] = 0), Unfit::TwoClusters(name(1), name(2)));
    assert_eq!(refused(|disks| disks.push(disks[1].clone())), Unfit::Twice(name(2)));
    assert_eq!(
        refused(|disks| newest(&mut disks[0]).roster.as_mut().unwrap().nodes.truncate(2)),
        Unfit::Retired(name(3))
    );
    assert_eq!(refused(|disks| disks[0].replicas[0].segment = u32::MAX), Unfit::Invalid(name(1)));
    assert_eq!(refused(|disks| newest(&mut disks[0]).deleted.push(u64::MAX)), Unfit::Invalid(name(1)));
    assert_eq!(refused(|disks| newest(&mut disks[0]).revision = u64::MAX), Unfit::Invalid(name(1)));
}

#[test]
fn learners_and_former_voters_do_not_make_a_volume_whole() {
    assert_eq!(found(&disks(4, 3)[..2]), ["db 1 Doubtful"], "one of the two may have been replaced");
    let mut growing = disks(3, 3);
    newest(&mut growing[0]).volumes[0].fewest_voters = 1;
    assert_eq!(found(&growing[..2]), ["db 1 Doubtful"], "the missing copy may be the only voter");
    assert_eq!(found(&disks(2, 3)[..1]), ["db 1 Doubtful"], "it may have gone down to one copy");
}

#[test]
fn a_snapshot_without_a_catalog_is_kept_though_a_copy_is_behind_and_the_volume_has_grown() {
    let mut disks = disks(3, 3);
    for disk in &mut disks {
        disk.catalog = None;
        disk.replicas.push(FoundReplica {
            id: disk.replicas[0].id + 3,
            segment: 1,
            ..disk.replicas[0].clone()
        });
    }
    for disk in &mut disks[..2] {
        (disk.replicas[0].seq, disk.replicas[0].snapshots) = (6, vec![4]);
    }
    let state = rebuild(&disks, 0).unwrap().state;
    assert_eq!(state.volume_named("recovered-1").unwrap().snapshots[0].size_bytes, SEGMENT);
}

#[test]
fn a_learner_whose_node_never_starts_is_aborted_and_its_copy_is_still_wanted() {
    let mut disks = disks(5, 5);
    disks[..2].iter_mut().for_each(|disk| disk.replicas[0].seq += 1);
    let mut state = rebuild(&disks, 0).unwrap().state;
    let nodes: Vec<_> = state.volume_named("db").unwrap().segments[0]
        .voters()
        .map(|voter| state.nodes()[&voter.node].clone())
        .collect();
    for Node { name, disk, .. } in nodes {
        let start = RegisterNode {
            cluster_id: ClusterId([9; 16]),
            machine: name.clone(),
            name,
            disk,
            start_count: 1,
            ..Default::default()
        };
        apply(&mut state, &Command::RegisterNode(start)).unwrap();
    }
    let volume = state.volume_named("db").unwrap().clone();
    assert!(state.outline(&volume).is_weak);
    let aborted = |minutes| plan(&state, &after(&state, minutes, &[])).abort.remove(&volume.id);
    assert_eq!(aborted(9), None);
    let segments = aborted(11).unwrap();
    apply(
        &mut state,
        &Command::AbortChange(AbortChange { volume: volume.id, epoch: volume.epoch, segments }),
    )
    .unwrap();
    assert_eq!(state.volume_named("db").unwrap().shrunk_segments().count(), 1);
}

#[test]
fn a_snapshot_that_some_copies_have_deleted_does_not_come_back() {
    let kept = |is_listed: bool, ahead: u64| {
        let mut disks = disks(3, 3);
        disks[2].replicas[0].snapshots = vec![4];
        disks[2].replicas[0].seq += ahead;
        let listed = is_listed.then(|| v1::Snapshot { id: 4, size_bytes: SEGMENT, ..Default::default() });
        newest(&mut disks[0]).volumes[0].snapshots.extend(listed);
        rebuild(&disks, 0).unwrap().state.volume_named("db").unwrap().snapshots.len()
    };
    assert_eq!([kept(false, 0), kept(false, 1), kept(true, 0), kept(true, 1)], [0, 0, 0, 1]);
}

/// N8: a member of a group that was not ready may not fit the others.
#[test]
fn a_snapshot_stays_in_its_group_only_if_that_was_ready() {
    let kept = |state: v1::SnapshotState| {
        let mut disks = disks(3, 3);
        disks.iter_mut().for_each(|disk| disk.replicas[0].snapshots = vec![4]);
        let group =
            v1::SnapshotGroup { id: 2, members: 2, stage: v1::GroupStage::Released.into(), attempts: 1 };
        let (name, state, group) = ("monday".to_owned(), state.into(), Some(group));
        let listed = v1::Snapshot { id: 4, name, state, group, size_bytes: SEGMENT, ..Default::default() };
        newest(&mut disks[0]).volumes[0].snapshots.push(listed);
        let snapshot = recovered(&disks, 1).volume_named("db").unwrap().snapshots[0].clone();
        (snapshot.name, snapshot.group.map(|group| group.id.0))
    };
    assert_eq!(kept(v1::SnapshotState::Ready), ("monday".to_owned(), Some(2)));
    assert_eq!(kept(v1::SnapshotState::Taking), ("recovered-4".to_owned(), None));
}

fn recovered(disks: &[Inventory], history: u8) -> State {
    let mut state = rebuild(disks, 0).unwrap().state;
    state.recover(
        HistoryId([history; 16]),
        Manager { number: 1, address: String::new(), directory: None },
        0,
    );
    State::decode(&state.encode()).unwrap()
}

#[test]
fn volumes_keep_their_iscsi_names() {
    let mut disks = disks(3, 3);
    let default = v1::Naming { target_prefix: "iqn.2026-12.io.quoin.09090909".into(), ieee_company_id: None };
    assert_eq!(recovered(&disks, 1).naming(), Some(default));
    let chosen = v1::Naming { target_prefix: "iqn.2001-04.org.example".into(), ieee_company_id: Some(0) };
    newest(&mut disks[0]).roster.as_mut().unwrap().naming = Some(chosen.clone());
    let state = recovered(&disks, 1);
    assert_eq!(state.naming(), Some(chosen));
    assert_eq!((state.cluster_id(), state.volume_named("db").unwrap().id.0), (Some(ClusterId([9; 16])), 1));
}

/// Volumes, replicas and snapshots that were created and deleted between two rebuilds leave no trace on the disks.
#[test]
fn a_second_rebuild_does_not_give_out_the_ids_of_the_first() {
    let [first, second] = [1, 2].map(|history| recovered(&disks(3, 3), history));
    let ids = |state: &State| [state.counters().volume, state.counters().replica, state.counters().snapshot];
    for (first, second) in ids(&first).into_iter().zip(ids(&second)) {
        assert!(first.abs_diff(second) > 1 << 20, "{first} and {second}");
    }
    let of_the_first = ReplicaId(first.counters().replica + 1);
    assert_eq!(second.unwanted_on(NodeId(1), DiskId([1; 16]), &[of_the_first]), []);
}

/// The state after another recovery from this one.
fn again(state: &State, history: u8, unix_ms: u64) -> State {
    let (mut state, manager) =
        (state.clone(), Manager { number: 1, address: String::new(), directory: None });
    state.recover(HistoryId([history; 16]), manager, unix_ms);
    State::decode(&state.encode()).unwrap()
}

#[test]
fn a_second_recovery_from_the_same_state_continues_above_the_first() {
    const NOW_MS: u64 = 1_800_000_000_000;
    let attach = |state: &mut State| {
        let command = Command::Attach(Attach {
            volume: "db".to_owned(),
            gateway: GatewayId("gw".to_owned()),
            instance: InstanceId([1; 16]),
            expected_epoch: state.volume_named("db").unwrap().epoch,
            knows_sources: true,
        });
        apply(state, &command).unwrap();
        state.volume_named("db").unwrap().epoch
    };
    let saved = recovered(&disks(3, 3), 1);
    let once = again(&saved, 2, NOW_MS);
    let twice = again(&once, 3, NOW_MS + 5000);
    for mut first in [once, twice] {
        let used = (0..5).map(|_| attach(&mut first)).max().unwrap();
        let mut second = again(&saved, 4, NOW_MS + 10_000);
        let next = attach(&mut second);
        assert!(next > used, "epoch {next} after {used}");
        assert!(second.revision() > first.revision(), "members would ignore its views and revocations");
        assert!(next.0 < 1 << 53, "readers of JSON would round it");
    }
}

#[test]
fn each_recovery_supersedes_all_that_came_before() {
    let history = |state: &State| state.ranked_history().unwrap();
    let mut disks = disks(3, 3);
    let first = recovered(&disks, 9);
    let second = again(&first, 8, 5000);
    let with_a_slow_clock = again(&second, 7, 10);
    let from_an_abandoned_directory = again(&first, 6, 6000);
    disks[1].history_rank = history(&from_an_abandoned_directory).rank;
    let rebuilt = recovered(&disks, 5);
    let all =
        [first, second, with_a_slow_clock, from_an_abandoned_directory, rebuilt].map(|state| history(&state));
    for (at, one) in all.iter().enumerate() {
        for (other_at, other) in all.iter().enumerate() {
            assert_eq!(one.supersedes(other), at > other_at, "{at} and {other_at}");
        }
    }
}

/// `db` was deleted, and its hidden snapshot 4 is the source of volume 2, `test`.
fn with_clone() -> Vec<Inventory> {
    let mut disks = disks(3, 3);
    for disk in &mut disks {
        let clone = FoundReplica { id: disk.replicas[0].id + 3, volume: 2, ..disk.replicas[0].clone() };
        disk.replicas[0].snapshots = vec![4];
        disk.replicas.push(clone);
    }
    let volumes = &mut newest(&mut disks[0]).volumes;
    let source = Some(v1::Source { volume: 1, snapshot: 4, size_bytes: SEGMENT, ..Default::default() });
    volumes.push(v1::Volume { id: 2, name: "test".to_owned(), source, ..volumes[0].clone() });
    let (name, holds) = ("monday~4".to_owned(), vec!["backup".to_owned()]);
    volumes[0].snapshots =
        vec![v1::Snapshot { id: 4, name, holds, hidden: true, size_bytes: SEGMENT, ..Default::default() }];
    (volumes[0].name, volumes[0].retained) = ("db~1".to_owned(), true);
    disks
}

#[test]
fn sources_holds_and_hidden_names_are_restored() {
    let mut disks = with_clone();
    assert_eq!(found(&disks), ["db~1 1 Whole", "test 1 Whole"]);
    disks.iter_mut().for_each(|disk| disk.replicas[1].snapshots = vec![5]);
    let state = recovered(&disks, 1);
    let (db, test) = (state.volume_named("db~1").unwrap(), state.volume_named("test").unwrap());
    let monday = db.snapshot_named("monday~4").unwrap();
    assert!(db.retained.is_some() && monday.hidden && monday.holds.contains("backup"));
    assert_eq!(Vec::from_iter(state.dependents(monday.id)), [test]);
    assert!(test.source.is_some() && test.snapshot_named("recovered-5").unwrap().source == test.source);
}

/// The catalogs of version 0.3.0 call every retained volume open.
#[test]
fn a_retained_volume_comes_back_guarded() {
    let state = recovered(&with_clone(), 1);
    assert_eq!(state.volume_named("db~1").unwrap().access, Access::Guarded);
    assert_eq!(state.volume_named("test").unwrap().access, Access::Open);
}

#[test]
fn a_hidden_snapshot_goes_only_if_it_is_certain_that_nothing_needs_it() {
    let stays = |change: fn(&mut Vec<Inventory>)| {
        let mut disks = with_clone();
        newest(&mut disks[0]).volumes[0].snapshots[0].holds.clear();
        change(&mut disks);
        recovered(&disks, 1).volume_named("db~1").is_some_and(|db| !db.snapshots.is_empty())
    };
    assert!(stays(|_| {}));
    assert!(!stays(|disks| newest(&mut disks[0]).deleted = vec![2]));
    assert!(stays(|disks| newest(&mut disks[0]).volumes.truncate(1)), "volume 2 may be a clone");
    let with_a_missing_disk = |disks: &mut Vec<Inventory>| {
        newest(&mut disks[0]).deleted = vec![2];
        disks.truncate(2);
    };
    assert!(stays(with_a_missing_disk));
}

#[test]
fn a_clone_is_not_whole_without_its_source_and_keeps_what_is_left_of_that() {
    let mut disks = with_clone();
    disks.iter_mut().for_each(|disk| drop(disk.replicas.remove(0)));
    assert_eq!(found(&disks), ["test 1 LacksSource"]);

    let mut disks = with_clone();
    for disk in &mut disks {
        let second = FoundReplica { id: disk.replicas[0].id + 6, segment: 1, ..disk.replicas[0].clone() };
        disk.replicas[0].snapshots.clear();
        disk.replicas.push(second);
    }
    let db = &mut newest(&mut disks[0]).volumes[0];
    (db.size_bytes, db.snapshots[0].size_bytes, db.snapshots[0].holds) =
        (2 * SEGMENT, 2 * SEGMENT, Vec::new());
    assert_eq!(found(&disks), ["db~1 2 Whole", "test 1 LacksSource"]);
    assert!(recovered(&disks, 1).volume_named("db~1").unwrap().snapshots[0].incomplete);
}

#[test]
fn a_rollback_that_had_begun_still_keeps_clients_out() {
    let mut disks = disks(3, 3);
    disks.iter_mut().for_each(|disk| disk.replicas[0].snapshots = vec![4]);
    let db = &mut newest(&mut disks[0]).volumes[0];
    db.snapshots =
        vec![v1::Snapshot { id: 4, name: "monday".to_owned(), size_bytes: SEGMENT, ..Default::default() }];
    db.rollback = Some(v1::Rollback { id: 5, to: 4, mark_name: "mark".to_owned() });
    let state = recovered(&disks, 1);
    assert!(state.volume_named("db").unwrap().check_open_to_clients().is_err());
}

/// The snapshots that a rebuild offers, if the disks have 4, 6 and 8, and the catalog knows only 4.
fn offered(describe: fn(&mut Vec<v1::Volume>)) -> Vec<u64> {
    let mut disks = with_clone();
    disks.iter_mut().for_each(|disk| disk.replicas[0].snapshots = vec![4, 6, 8]);
    let volumes = &mut newest(&mut disks[0]).volumes;
    (volumes[0].name, volumes[0].retained, volumes[0].snapshots[0].hidden) = ("db".to_owned(), false, false);
    describe(volumes);
    let state = recovered(&disks, 1);
    let snapshots = state.volume_named("db").unwrap().snapshots.iter();
    snapshots.filter(|one| !one.hidden && state.is_complete(one)).map(|one| one.id.0).collect()
}

#[test]
fn a_snapshot_that_may_be_the_mark_of_an_interrupting_rollback_is_not_offered() {
    fn fill(volumes: &mut [v1::Volume]) {
        let mark = v1::Snapshot { id: 6, name: "mark".to_owned(), size_bytes: SEGMENT, ..Default::default() };
        volumes[0].snapshots.push(mark);
        volumes[0].source = volumes[1].source.map(|source| v1::Source { mark: 6, fill: true, ..source });
    }
    assert_eq!(offered(|_| {}), [4, 6, 8]);
    assert_eq!(offered(|volumes| fill(volumes)), [4, 6]);
    let begun = |volumes: &mut Vec<v1::Volume>| {
        volumes[0].rollback = Some(v1::Rollback { id: 5, to: 4, mark_name: "mark".to_owned() });
    };
    assert_eq!(offered(begun), [4, 6], "the first mark may be all that is left of the volume before");
    let cloned = |volumes: &mut Vec<v1::Volume>| {
        fill(volumes);
        volumes[1].source.as_mut().unwrap().snapshot = 8;
    };
    assert_eq!(offered(cloned), [4, 6, 8], "nobody can clone such a mark");
}

#[test]
fn standbys_and_demoted_volumes_still_keep_clients_out() {
    let rebuilt = |standby: Option<v1::Standby>, demotion: Option<v1::Demotion>| {
        let mut disks = disks(3, 3);
        let db = &mut newest(&mut disks[0]).volumes[0];
        (db.standby, db.demotion) = (standby, demotion);
        let volume = recovered(&disks, 1).volume_named("db").unwrap().clone();
        assert!(volume.check_open_to_clients().is_err());
        volume.standby
    };
    let series =
        Some(v1::BackupRef { repository_id: vec![1; 16], cluster_id: vec![2; 16], ..Default::default() });
    let standby = rebuilt(Some(v1::Standby { series, is_exact: true, ..Default::default() }), None).unwrap();
    assert!(!standby.is_exact && standby.keeps_mark, "the lost managers may have promoted it");
    assert!(rebuilt(Some(v1::Standby::default()), None).is_none(), "this one makes no sense");
    rebuilt(None, Some(v1::Demotion::default()));
}

#[test]
fn a_volume_still_knows_which_series_it_continues() {
    let mut disks = disks(3, 3);
    let ancestors = vec![v1::Ancestor { series: "old".into(), volume: "db".into(), until_unix_ms: 5 }];
    newest(&mut disks[0]).volumes[0].ancestors.clone_from(&ancestors);
    assert_eq!(recovered(&disks, 1).volume_named("db").unwrap().ancestors, ancestors);
}

fn wrapped_key(id: u8) -> WrappedKey {
    WrappedKey::new(1, DataKeyId([id; 16]), KeyId([1; 16]), "key".parse().unwrap(), vec![0])
}

#[test]
fn a_wrapped_key_is_kept_even_if_the_other_settings_make_no_sense() {
    for (replicas, durability) in [(3, 0), (0, 0), (3, 99)] {
        let mut disks = disks(3, 3);
        let db = &mut newest(&mut disks[0]).volumes[0];
        (db.wrapped_key, db.replicas, db.durability) = (wrapped_key(1).to_bytes(), replicas, durability);
        let state = recovered(&disks, 1);
        assert_eq!(state.volumes().values().next().unwrap().settings.wrapped_key, Some(wrapped_key(1)));
    }
}

#[test]
fn a_clone_with_a_new_key_keeps_its_sources_key_unless_a_snapshot_shows_that_it_is_filled() {
    let mut disks = with_clone();
    let test = &mut newest(&mut disks[0]).volumes[1];
    test.wrapped_key = wrapped_key(2).to_bytes();
    test.rekeying = Some(v1::Rekeying { source_key: wrapped_key(1).to_bytes() });
    let state = recovered(&disks, 1);
    assert!(state.volume_named("test").unwrap().wrapped_keys().eq(&[wrapped_key(2), wrapped_key(1)]));

    disks.iter_mut().for_each(|disk| disk.replicas[1].snapshots = vec![5]);
    let state = recovered(&disks, 1);
    let test = state.volume_named("test").unwrap();
    assert_eq!((test.source, &test.rekeying, test.snapshots[0].source), (None, &None, None));
}

#[test]
fn a_restore_comes_back_with_its_pin_and_without_the_mark_that_interrupted_it() {
    let backup = v1::BackupRef { repository_id: vec![1; 16], cluster_id: vec![2; 16], ..Default::default() };
    let restore = |id: u64| v1::Restore {
        id,
        backup: Some(backup.clone()),
        pin: vec![id as u8; 12],
        size_bytes: SEGMENT,
        base: 0,
    };
    let mut disks = disks(1, 1);
    disks[0].replicas[0].snapshots = vec![90];
    let described = &mut newest(&mut disks[0]).volumes[0];
    described.source =
        Some(v1::Source { volume: 1, snapshot: 70, size_bytes: SEGMENT, fill: true, ..Default::default() });
    described.rollback = Some(v1::Rollback { id: 81, to: 80, mark_name: "mark".to_owned() });
    described.restores = vec![restore(70), restore(80)];
    assert_eq!(found(&disks), ["db 1 Whole"]);
    let state = rebuild(&disks, 0).unwrap().state;
    let db = state.volume_named("db").unwrap();
    assert_eq!((db.restoring().unwrap().id.0, db.rollback.as_ref().unwrap().to.0), (70, 80));
    assert!(state.needs_pin([70; 12]) && state.needs_pin([80; 12]));
    assert_eq!(db.snapshots, [], "it would read as zeros where the backup was not copied yet");

    let mut clone = v1::Volume { id: 2, name: "test".to_owned(), ..newest(&mut disks[0]).volumes[0].clone() };
    (clone.rollback, clone.restores) = (None, Vec::new());
    clone.source = Some(v1::Source { volume: 1, snapshot: 90, size_bytes: SEGMENT, ..Default::default() });
    newest(&mut disks[0]).volumes.push(clone);
    let copy = FoundReplica { id: 2, volume: 2, snapshots: Vec::new(), ..disks[0].replicas[0].clone() };
    disks[0].replicas.push(copy);
    let state = rebuild(&disks, 0).unwrap().state;
    let cloned = &state.volume_named("db").unwrap().snapshots[0];
    assert_eq!(cloned.source, None, "a clone proves that the restore had ended");
}

#[test]
fn a_plain_label_does_not_become_a_pool() {
    let mut disks = disks(2, 2);
    let labels = quoin_cluster::Labels::from([(quoin_api::pools::LABEL.to_owned(), "hdd".to_owned())]);
    newest(&mut disks[0]).roster.as_mut().unwrap().nodes[0].labels.clone_from(&labels);
    let state = rebuild(&disks, 0).unwrap().state;
    let node = &state.nodes()[&NodeId(1)];
    assert_eq!((node.pool(), &node.labels), ("default", &labels));
}
