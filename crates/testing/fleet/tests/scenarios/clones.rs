//! Clones, and filling them from their sources (rule F4).

use crate::lineage::*;
use crate::*;
use quoin_cluster::Content;
use quoin_cluster::rules::TEMPORARY_LABEL;
use quoin_fleet::Life;

fn sized(name: &str, from: &str, size_bytes: u64) -> v1::CloneVolumeRequest {
    let mut request = cloning(name, from);
    request.volume.as_mut().unwrap().size_bytes = size_bytes;
    request
}

#[test]
fn a_clone_is_like_its_source_unless_told_otherwise_and_needs_no_steward() {
    let mut fleet = with_monday(SMALL);
    let test = clone(&mut fleet, "test", "db@monday").unwrap();
    assert_eq!((test.state(), test.size_bytes, test.replicas), (v1::VolumeState::Ready, 64 << 30, 3));
    assert_eq!((test.source_name.as_str(), test.fill), ("db@monday", None));
    let mut request = sized("large", "db@monday", 100 << 30);
    request.volume.as_mut().unwrap().replicas = 1;
    let large = fleet.call(request).unwrap();
    assert_eq!(
        (large.size_bytes, large.replicas, large.source.unwrap().size_bytes),
        (100 << 30, 1, 64 << 30)
    );
    rest(&mut fleet);
    assert_eq!(named(&fleet, "test").epoch.0, 0);
    let dependents = shown(&mut fleet, "db").dependents;
    assert_eq!(Vec::from_iter(dependents.iter().map(|one| one.volume.as_str())), ["test", "large"]);
    assert_eq!(last_event(&fleet, "volume_created").unwrap(), "volume large was created from db@monday");
}

#[test]
fn wrong_requests_are_refused_and_take_no_snapshot() {
    let mut fleet = with_monday(SMALL);
    assert_eq!(refusal(&mut fleet, cloning("test", "db@sunday")), "snapshot_unknown");
    for from in ["db@monday", "db"] {
        assert_eq!(refusal(&mut fleet, cloning("test", &format!("x{from}"))), "volume_unknown");
        assert_eq!(refusal(&mut fleet, cloning("db", from)), "volume_exists");
        assert_eq!(refusal(&mut fleet, cloning("te~st", from)), "invalid");
        assert_eq!(refusal(&mut fleet, sized("test", from, 63 << 30)), "smaller_than_source");
        fleet.call(v1::SetQuotaRequest { prefix: "team/".to_owned(), bytes: Some(63 << 30) }).unwrap();
        assert_eq!(refusal(&mut fleet, cloning("team/test", from)), "over_quota");
    }
    fleet.gateways.iter_mut().for_each(|gateway| gateway.life = Life::Dead);
    fleet.run(10 * SECOND);
    assert_eq!(refusal(&mut fleet, cloning("test", "db")), "no_gateway");
    fleet
        .call(v1::CreateSnapshotRequest { volume: "db".into(), name: "late".into(), no_wait: true })
        .unwrap();
    assert_eq!(refusal(&mut fleet, cloning("test", "db@late")), "snapshot_not_ready");
}

#[test]
fn a_clone_of_a_volume_has_a_hidden_snapshot_that_goes_with_it() {
    let mut fleet = with_monday(SMALL);
    fleet.ask(&fleet.gateways[0].attach("db")).unwrap();
    let [one, two] = ["one", "two"].map(|name| clone(&mut fleet, name, "db").unwrap().source.unwrap());
    assert_ne!(one.snapshot, two.snapshot, "the second must see what was written in between");
    fleet.run(2 * MINUTE);
    assert_eq!(everything(&fleet), ["db", "db@monday", "db@clone~", "db@clone~", "one", "two"]);
    assert_eq!(fleet.call(v1::ListSnapshotsRequest::default()).unwrap().snapshots.len(), 1);
    delete(&mut fleet, "one");
    flatten(&mut fleet, "two").unwrap();
    rest(&mut fleet);
    assert_eq!(everything(&fleet), ["db", "db@monday", "two"]);
}

#[test]
fn the_snapshot_of_a_request_that_is_never_repeated_is_given_up_by_the_next_leader() {
    let mut fleet = with_monday(SMALL);
    fleet.ask(&fleet.gateways[0].attach("db")).unwrap();
    fleet.gateways[0].is_watch_stalled = true;
    fleet.managers.request(cloning("test", "db").into());
    fleet.run(SECOND);
    next_leader(&mut fleet);
    fleet.gateways[0].is_watch_stalled = false;
    fleet.run(30 * SECOND);
    assert_eq!(everything(&fleet), ["db", "db@monday", "db@clone~"]);
    fleet.until(MINUTE, |fleet| everything(fleet) == ["db", "db@monday"]);
}

#[test]
fn a_clone_of_what_was_handed_out_is_never_formatted() {
    let mut fleet = with_monday(SMALL);
    let id = named(&fleet, "db").id.0;
    publications::publish(&mut fleet, id, 1).unwrap();
    for (content, name) in [(v1::Content::Formatting, "early"), (v1::Content::HandedOut, "late")] {
        let (volume, gateway) = (reference(&fleet, "db"), "gateway-1".to_owned());
        fleet.call(v1::SetContentRequest { volume, gateway, content: content.into() }).unwrap();
        snapshot(&mut fleet, "db", name).unwrap();
    }
    let contents = ["monday", "early", "late"].map(|name| {
        clone(&mut fleet, name, &format!("db@{name}")).unwrap();
        named(&fleet, name).content
    });
    assert_eq!(contents, [Content::Unknown, Content::Unknown, Content::HandedOut]);
}

#[test]
fn a_clone_is_filled_once_there_is_a_gateway() {
    let mut fleet = with_monday(SMALL);
    clone(&mut fleet, "test", "db@monday").unwrap();
    fleet.gateways.iter_mut().for_each(|gateway| gateway.life = Life::CutOff);
    fleet.run(10 * SECOND);
    flatten(&mut fleet, "test").unwrap();
    fleet.run(MINUTE);
    assert_eq!(named(&fleet, "test").epoch.0, 0);
    assert_says(&fleet, "volume test is being filled from db@monday: it waits for a gateway");

    fleet.gateways[1].life = Life::Running;
    fleet.until(MINUTE, |fleet| named(fleet, "test").attachment.is_some());
    assert_eq!(named(&fleet, "test").attachment.unwrap().gateway.0, "gateway-2");
}

#[test]
fn a_flatten_shows_its_progress_and_survives_its_steward_and_the_leader() {
    let mut fleet = with_monday(SMALL);
    clone(&mut fleet, "test", "db@monday").unwrap();
    delete(&mut fleet, "db");
    flatten(&mut fleet, "test").unwrap();
    fleet.run(5 * SECOND);
    assert!((1..100).contains(&shown(&mut fleet, "test").fill.unwrap().done_bytes));
    assert_says(&fleet, "% done");
    assert!(is_healthy(&fleet));
    let steward = named(&fleet, "test").attachment.unwrap().gateway;
    fleet.gateways[usize::from(steward.0 == "gateway-2")].stop(&mut fleet.managers);
    next_leader(&mut fleet);
    fleet.until(MINUTE, |fleet| named(fleet, "test").source.is_none());
    assert_eq!(everything(&fleet), ["test"]);
    assert!(
        last_event(&fleet, "volume_flattened").is_some() && last_event(&fleet, "volume_released").is_some()
    );
    flatten(&mut fleet, "test").unwrap();
}

#[test]
fn fills_leave_stewards_for_other_work_and_those_that_stand_still_make_way() {
    let mut fleet = with_monday(Layout { gateways: 1, ..SMALL });
    let names = ["a", "b", "c", "d", "e"];
    let ids = names.map(|name| clone(&mut fleet, name, "db@monday").unwrap().id);
    fleet.gateways[0].stalled_fills.extend(&ids[..2]);
    names.iter().for_each(|name| drop(flatten(&mut fleet, name).unwrap()));
    fleet.run(5 * SECOND);
    assert_says(&fleet, "volume a is being filled from db@monday, 0 % done: no room");
    snapshot(&mut fleet, "db", "tuesday").unwrap();
    fleet.until(3 * MINUTE, |fleet| {
        let stewarded = names
            .iter()
            .filter(|name| named(fleet, name).is_filling() && named(fleet, name).attachment.is_some());
        assert!(stewarded.count() <= 2);
        names[2..].iter().all(|name| named(fleet, name).source.is_none())
    });
    assert!(named(&fleet, "a").source.is_some());
    fleet.gateways[0].stalled_fills.clear();
    rest(&mut fleet);
    assert!(names.iter().all(|name| named(&fleet, name).source.is_none()));
}

#[test]
fn a_deep_clone_is_filled_at_once_and_a_chain_has_an_end() {
    let mut fleet = with_monday(SMALL);
    let mut from = "db@monday".to_owned();
    for depth in 1..=16 {
        let name = format!("clone-{depth}");
        let volume = clone(&mut fleet, &name, &from).unwrap();
        assert_eq!(volume.source.unwrap().fill, depth > 8);
        fleet.gateways.iter_mut().for_each(|gateway| gateway.stalled_fills.extend([volume.id]));
        snapshot(&mut fleet, &name, "s").unwrap();
        from = format!("{name}@s");
        if depth == 8 {
            let mut request = cloning("mounted", &from);
            request.volume.as_mut().unwrap().labels =
                [(TEMPORARY_LABEL.to_owned(), "true".to_owned())].into();
            assert!(fleet.call(request).unwrap().temporary, "a fill would keep it from being deleted");
            assert!(!flatten(&mut fleet, "mounted").unwrap().temporary);
            delete(&mut fleet, "mounted");
        }
    }
    let request = v1::LocateRequest { volume: "clone-16".into(), snapshot: "s".into(), ..Default::default() };
    assert_eq!(fleet.call(request).unwrap().levels.len(), 17);
    assert_eq!(fleet.call(cloning("more", &from)).unwrap_err().code, "too_many_sources");
    delete(&mut fleet, "db");
    (1..16).for_each(|depth| delete(&mut fleet, &format!("clone-{depth}")));
    assert_eq!(everything(&fleet).len(), 34);
    delete(&mut fleet, "clone-16");
    assert_eq!(everything(&fleet), [""; 0]);
}

#[test]
fn a_clone_is_only_healthy_while_a_copy_of_its_source_is_online() {
    let mut fleet = start(Layout { nodes: 4, ..SMALL });
    let db =
        v1::CreateVolumeRequest { name: "db".into(), size_bytes: 1 << 30, replicas: 1, ..Default::default() };
    let node = fleet.call(db).unwrap().segments[0].replicas[0].node;
    set_mode(&mut fleet, node, v1::NodeMode::Cordoned);
    clone(&mut fleet, "test", "db").unwrap();
    rest(&mut fleet);
    fleet.nodes[node as usize - 1].kill();
    fleet.run(10 * SECOND);
    assert!(!is_healthy(&fleet));
    assert_says(&fleet, "volume test: no copy of a part of its source db@clone~");

    // The node is gone for good, and with it the source.
    delete(&mut fleet, "db");
    let (volume, source) = (reference(&fleet, "test"), named(&fleet, "test").source.unwrap().snapshot.0);
    assert_eq!(
        refusal(&mut fleet, v1::ForgetSourceRequest { volume: volume.clone(), snapshot: source + 1 }),
        "source_changed"
    );
    let forget = v1::ForgetSourceRequest { volume, snapshot: source };
    fleet.ask(&fleet.gateways[0].attach("test")).unwrap();
    assert_eq!(refusal(&mut fleet, forget.clone()), "volume_in_use");
    (fleet.gateways[0].is_idle, fleet.gateways[0].is_watch_stalled) = (true, true);
    fleet.run(2 * SECOND);
    // The gateway would let a client in, and disconnect it when it hears the news.
    assert_eq!(fleet.call(forget.clone()).unwrap_err().code, "volume_still_open");
    assert!(named(&fleet, "test").source.is_some());
    fleet.gateways[0].is_watch_stalled = false;
    assert_eq!(fleet.call(forget).unwrap().source, None);
    assert_eq!((everything(&fleet), named(&fleet, "test").run), (vec!["test".to_owned()], None));
}

#[test]
fn a_clone_that_has_lost_its_source_takes_no_snapshots_and_those_that_it_has_are_incomplete() {
    let mut fleet = with_monday(SMALL);
    let source = clone(&mut fleet, "test", "db@monday").unwrap().source.unwrap().snapshot;
    snapshot(&mut fleet, "test", "old").unwrap();
    rest(&mut fleet);
    lose_snapshots(&mut fleet, "db");
    fleet.until(MINUTE, |fleet| fleet.state().tended_volumes().next().is_none());
    let (volume, name) = ("test".to_owned(), "new".to_owned());
    let single = v1::CreateSnapshotRequest { volume: volume.clone(), name: name.clone(), no_wait: false };
    let group = v1::CreateSnapshotGroupRequest { volumes: vec!["db".into(), volume], name, no_wait: false };
    for request in [Request::from(single), group.into(), cloning("more", "test").into()] {
        assert_eq!(refusal(&mut fleet, request), "source_lost");
    }
    let (keep, prefix) = (Some(v1::Keep { last: 1, ..Default::default() }), Some("test".to_owned()));
    let policy = v1::Policy { name: "p".into(), every_seconds: 60, keep, prefix, ..Default::default() };
    fleet.call(v1::SetPolicyRequest { policy: Some(policy) }).unwrap();
    fleet.run(70 * SECOND);
    assert_says(&fleet, "policy p is late for volume test: a volume that has lost its source takes no");

    fleet.call(v1::ForgetSourceRequest { volume: reference(&fleet, "test"), snapshot: source }).unwrap();
    fleet.run(20 * SECOND);
    let listed = fleet.call(v1::ListSnapshotsRequest::default()).unwrap().snapshots;
    let listed = Vec::from_iter(listed.into_iter().filter_map(|one| one.snapshot));
    assert_eq!(Vec::from_iter(listed.iter().map(|one| one.incomplete)), [true, false]);
    assert_eq!(shown(&mut fleet, "test").snapshots, listed);
}

/// Clones `db` twice, and returns the snapshot that both clones must have.
#[track_caller]
fn common_source(fleet: &mut Fleet) -> u64 {
    let [one, two] = [(); 2].map(|()| {
        let name = format!("vm-{}", fleet.state().counters().volume);
        let source = clone(fleet, &name, "db").unwrap().source.unwrap();
        rest(fleet);
        source.snapshot
    });
    assert_eq!(one, two);
    one
}

#[test]
fn clones_of_a_detached_volume_share_a_snapshot_until_it_may_have_changed() {
    let mut fleet = with_monday(SMALL);
    let changes: [fn(&mut Fleet); 4] = [
        |fleet| {
            let id = named(fleet, "db").id.0;
            publications::publish(fleet, id, 1).unwrap();
            fleet.ask(&fleet.gateways[0].attach("db")).unwrap();
            fleet.call(v1::FenceRequest { volume: reference(fleet, "db"), ..Default::default() }).unwrap();
        },
        |fleet| {
            fleet.call(v1::ResizeVolumeRequest { name: "db".into(), size_bytes: 65 << 30 }).unwrap();
        },
        |fleet| {
            fleet.call(v1::RollBackRequest { to: vec![at("db@monday")], ..Default::default() }).unwrap();
        },
        |fleet| fleet.managers.recover_from_first(),
    ];
    let mut sources = BTreeSet::from([common_source(&mut fleet)]);
    // The first publication also hands the volume out, which alone would need a new snapshot.
    for index in [0, 0, 1, 2, 3] {
        changes[index](&mut fleet);
        fleet.run(10 * SECOND);
        rest(&mut fleet);
        assert!(sources.insert(common_source(&mut fleet)), "change {index}");
    }
    delete(&mut fleet, "db");
    everything(&fleet)
        .iter()
        .filter(|name| name.starts_with("vm-"))
        .for_each(|name| delete(&mut fleet, name));
    assert_eq!(everything(&fleet), [""; 0]);
}

#[test]
fn clones_of_an_attached_volume_share_a_snapshot_only_on_a_report_that_is_newer_than_the_request() {
    let mut fleet = with_monday(SMALL);
    fleet.ask(&fleet.gateways[0].attach("db")).unwrap();
    fleet.gateways[0].is_idle = true;
    let common = common_source(&mut fleet);
    fleet.gateways[0].is_idle = false;
    assert_ne!(clone(&mut fleet, "late", "db").unwrap().source.unwrap().snapshot, common);
}

#[test]
fn clones_that_are_requested_together_share_a_snapshot_but_never_one_that_began_before_them() {
    let mut fleet = with_monday(SMALL);
    fleet.ask(&fleet.gateways[0].attach("db")).unwrap();
    fleet.gateways[0].is_watch_stalled = true;
    let waves =
        ["early", "late"].map(|wave| Vec::from_iter((0..50).map(|number| format!("{wave}-{number}"))));
    for wave in &waves {
        for name in wave {
            let mut request = cloning(name, "db");
            request.volume.as_mut().unwrap().replicas = 1;
            fleet.managers.request(request.into());
        }
        fleet.run(SECOND / 2);
        assert_eq!(everything(&fleet), ["db", "db@monday", "db@clone~"], "nothing queues behind the first");
    }
    fleet.gateways[0].is_watch_stalled = false;
    // No request is repeated, so each has to succeed before its time is up.
    fleet.until(MINUTE, |fleet| fleet.state().volumes().len() == 101);
    let [early, late] = waves.map(|wave| {
        BTreeSet::from_iter(wave.iter().map(|name| named(&fleet, name).source.unwrap().snapshot))
    });
    assert_eq!((early.len(), late.len()), (1, 1));
    assert!(early < late, "the late ones must see what was written in between");
}
