//! Volumes that go back to a snapshot (rules F5, F7).

use crate::lineage::*;
use crate::*;
use quoin_cluster::RequestId;
use quoin_cluster_manager::member::Method;
use quoin_fleet::Life;

fn to(snapshots: &[&str]) -> v1::RollBackRequest {
    v1::RollBackRequest { to: snapshots.iter().copied().map(at).collect(), ..Default::default() }
}

#[track_caller]
fn roll_back(fleet: &mut Fleet, snapshot: &str) -> v1::RollbackPlan {
    let mut reply = fleet.call(to(&[snapshot])).unwrap();
    assert!(reply.done);
    reply.volumes.remove(0)
}

fn ask_as(
    fleet: &mut Fleet,
    id: RequestId,
    request: v1::RollBackRequest,
) -> Result<v1::RollBackReply, Refused> {
    Ok(v1::RollBackRequest::reply(fleet.ask_as(id, &request.into())?).unwrap())
}

fn set_awaits_leases(fleet: &mut Fleet, awaits: bool) {
    fleet.gateways.iter_mut().for_each(|gateway| gateway.awaits_leases = awaits);
}

#[test]
pub(crate) fn a_rollback_ends_the_run_keeps_a_mark_and_can_be_undone() {
    let mut fleet = with_monday(SMALL);
    fleet.ask(&fleet.gateways[0].attach("db")).unwrap();
    fleet.call(v1::ResizeVolumeRequest { name: "db".into(), size_bytes: 80 << 30 }).unwrap();
    fleet.gateways[0].is_idle = true;
    fleet.run(2 * SECOND);
    let since = named(&fleet, "db").unbroken_since();
    let plan =
        fleet.call(v1::RollBackRequest { plan_only: true, ..to(&["db@monday"]) }).unwrap().volumes.remove(0);
    assert_eq!(
        (plan.space_bytes, plan.undoable, named(&fleet, "db").unbroken_since()),
        (4 << 30, true, since)
    );

    let mark = roll_back(&mut fleet, "db@monday").mark_name;
    assert!(mark.starts_with("before-rollback-"), "{mark}");
    fleet.ask(&fleet.gateways[0].attach("db")).unwrap();
    let db = named(&fleet, "db");
    let source = db.source.unwrap();
    assert!(db.unbroken_since() > since);
    assert_eq!((db.size_bytes, source.size_bytes, source.mark_bytes), (80 << 30, 64 << 30, 80 << 30));
    assert_eq!(source.mark, Some(db.snapshot_named(&mark).unwrap().id));
    assert_eq!(snapshot(&mut fleet, "db", "s").unwrap_err().code, "rollback_unfinished");
    assert_eq!(clone(&mut fleet, "test", "db").unwrap_err().code, "rollback_unfinished");
    fleet.until(MINUTE, |fleet| named(fleet, "db").source.is_none());

    let second = roll_back(&mut fleet, &format!("db@{mark}")).mark_name;
    rest(&mut fleet);
    assert_eq!(
        everything(&fleet),
        ["db".to_owned(), "db@monday".into(), format!("db@{mark}"), format!("db@{second}")]
    );
    assert!(last_event(&fleet, "volume_rolled_back").unwrap().contains(&second));
}

#[test]
fn wrong_requests_are_refused_for_all_their_volumes() {
    let mut fleet = with_monday(SMALL);
    create(&mut fleet, "wal", 3, None).unwrap();
    let both = to(&["db@monday", "wal@monday"]);
    assert_eq!(refusal(&mut fleet, both.clone()), "snapshot_unknown");
    assert_eq!(refusal(&mut fleet, to(&["db@monday", "db@monday"])), "invalid");
    assert_eq!(refusal(&mut fleet, to(&[])), "invalid");
    assert_eq!(refusal(&mut fleet, to(&["unknown@monday"; 65])), "invalid");
    fleet.ask(&fleet.gateways[0].attach("wal")).unwrap();
    snapshot(&mut fleet, "wal", "monday").unwrap();
    assert_eq!(refusal(&mut fleet, both.clone()), "volume_in_use");
    fleet.gateways[0].life = Life::CutOff;
    fleet.run(5 * SECOND);
    assert_eq!(refusal(&mut fleet, both.clone()), "gateway_silent");
    fleet.gateways[1].life = Life::CutOff;
    fleet.run(5 * SECOND);
    assert_eq!(refusal(&mut fleet, to(&["db@monday"])), "no_gateway");
    fleet.gateways[1].life = Life::Running;
    (fleet.gateways[0].life, fleet.gateways[0].is_idle) = (Life::Running, true);
    fleet.run(2 * SECOND);

    let wal = named(&fleet, "wal");
    let registration = v1::Registration {
        initiator: "iqn.2026-01.example:a".into(),
        isid: vec![1; 6],
        key: 1,
        ..Default::default()
    };
    let reservations =
        Some(v1::Reservations { version: 1, registrations: vec![registration], ..Default::default() });
    fleet.call(v1::SetReservationsRequest { volume: wal.id.0, epoch: wal.epoch.0, reservations }).unwrap();
    assert_eq!(refusal(&mut fleet, both.clone()), "has_registrations");
    fleet.call(v1::ClearReservationsRequest { volume: reference(&fleet, "wal"), force: true }).unwrap();
    rest(&mut fleet);
    publications::publish(&mut fleet, wal.id.0, 1).unwrap();
    assert_eq!(refusal(&mut fleet, both.clone()), "published");
    fleet.call(v1::FenceRequest { volume: reference(&fleet, "wal"), ..Default::default() }).unwrap();

    let reply = fleet.call(both).unwrap();
    assert!(reply.done && reply.volumes[0].mark_name == reply.volumes[1].mark_name, "{reply:?}");
}

#[test]
fn a_rollback_that_may_not_fit_needs_the_operators_word() {
    let mut fleet = with_monday(Layout { capacity_bytes: 100 << 30, ..SMALL });
    fleet.set_copy_bytes("db", 14 << 30);
    fleet.run(2 * SECOND);
    assert_eq!(refusal(&mut fleet, to(&["db@monday"])), "no_room");
    let plan = v1::RollBackRequest { plan_only: true, ..to(&["db@monday"]) };
    let reply = fleet.call(v1::RollBackRequest { despite_space: true, ..plan.clone() }).unwrap();
    assert_eq!(reply.volumes[0].space_bytes, 56 << 30);

    let db = named(&fleet, "db");
    let monday = v1::SnapshotSpace { id: db.snapshots[0].id.0, changed_bytes: 1 << 30, ..Default::default() };
    for node in &mut fleet.nodes {
        node.space.insert(db.id.0, v1::VolumeSpace { snapshots: vec![monday], ..Default::default() });
    }
    fleet.run(2 * SECOND);
    assert_eq!(fleet.call(plan).unwrap().volumes[0].space_bytes, 1 << 30, "only what has changed counts");
}

#[test]
fn clients_wait_for_an_exclusive_mark_through_changes_of_steward_and_leader() {
    let mut fleet = with_monday(SMALL);
    set_awaits_leases(&mut fleet, true);
    let reply = fleet.call(to(&["db@monday"])).unwrap();
    assert!(!reply.done);
    assert_says(
        &fleet,
        "volume db admits no clients until its rollback has begun: its leases have not ended",
    );
    // The answer comes at once, because the gateway attaches no other volume meanwhile.
    let attached = v1::AttachRequest::reply(fleet.ask(&fleet.gateways[0].attach("db")).unwrap()).unwrap();
    assert_eq!(attached.queued.unwrap().detail, "it is being rolled back");
    assert_eq!(refusal(&mut fleet, to(&["db@monday"])), "rolling_back");
    delete_snapshot(&mut fleet, "db", "monday");
    let db = named(&fleet, "db");
    let (first, steward) = (db.snapshots[1].id, db.attachment.unwrap().gateway);
    fleet.gateways[usize::from(steward.0 == "gateway-2")].life = Life::Dead;
    next_leader(&mut fleet);
    set_awaits_leases(&mut fleet, false);
    fleet.until(MINUTE, |fleet| named(fleet, "db").rollback.is_none());
    let db = named(&fleet, "db");
    let mark = db.snapshot(db.source.unwrap().mark.unwrap()).unwrap();
    assert!(mark.id != first && mark.name == reply.volumes[0].mark_name && db.snapshots.len() == 2, "{db:?}");

    delete_snapshot(&mut fleet, "db", &mark.name);
    assert_eq!(named(&fleet, "db").snapshots.len(), 2, "the fill needs both");
    next_leader(&mut fleet);
    fleet.until(MINUTE, |fleet| everything(fleet) == ["db"]);
}

#[test]
fn a_rollback_is_finished_whenever_the_leader_crashes() {
    for tenths in (1..30).step_by(3) {
        let mut fleet = with_monday(SMALL);
        fleet.managers.request(to(&["db@monday"]).into());
        fleet.run(SECOND / 10 * tenths);
        let has_begun = named(&fleet, "db").is_rolling_back();
        let leader = fleet.managers.network.leader().unwrap();
        fleet.managers.restart(leader as usize - 1);
        fleet.run(10 * SECOND);
        rest(&mut fleet);
        let db = named(&fleet, "db");
        assert!(!db.is_rolling_back() && db.snapshots.len() <= 2, "{db:?}");
        assert!(
            !has_begun || (db.snapshots.len() == 2 && last_event(&fleet, "volume_filled").is_some()),
            "{tenths}"
        );
    }
}

#[test]
fn a_rollback_during_another_stops_that_fill_and_has_a_mark_that_nobody_can_use() {
    let mut fleet = with_monday(SMALL);
    let mark = roll_back(&mut fleet, "db@monday").mark_name;
    fleet.run(3 * SECOND);
    set_awaits_leases(&mut fleet, true);
    let undo = to(&[&format!("db@{mark}")]);
    assert!(
        !fleet.call(v1::RollBackRequest { plan_only: true, ..undo.clone() }).unwrap().volumes[0].undoable
    );
    let id = named(&fleet, "db").id.0;
    for accept_loss in [vec![], vec![id + 1]] {
        assert_eq!(
            refusal(&mut fleet, v1::RollBackRequest { accept_loss, ..undo.clone() }),
            "rollback_loses_data"
        );
    }
    let undo = v1::RollBackRequest { accept_loss: vec![id], ..undo };
    assert_eq!(fleet.call(undo).unwrap().volumes[0].mark_name, "");
    let viewed = Vec::from_iter(fleet.gateways.iter().flat_map(|gateway| &gateway.view().volumes));
    assert!(viewed.len() == 1 && viewed[0].source.is_none(), "{viewed:?}");
    set_awaits_leases(&mut fleet, false);
    fleet.until(MINUTE, |fleet| named(fleet, "db").rollback.is_none());
    let hidden = named(&fleet, "db").snapshots.pop().unwrap();
    assert!(hidden.hidden && hidden.incomplete);
    assert_eq!(fleet.call(to(&[&format!("db@{}", hidden.name)])).unwrap_err().code, "snapshot_unknown");
    rest(&mut fleet);
    assert_eq!(everything(&fleet), ["db".to_owned(), "db@monday".into(), format!("db@{mark}")]);
}

#[test]
fn a_volume_gets_the_source_of_the_snapshot_that_it_went_back_to() {
    let mut fleet = with_monday(SMALL);
    let source = clone(&mut fleet, "test", "db@monday").unwrap().source;
    snapshot(&mut fleet, "test", "thin").unwrap();
    flatten(&mut fleet, "test").unwrap();
    rest(&mut fleet);
    roll_back(&mut fleet, "test@thin");
    rest(&mut fleet);
    assert_eq!(shown(&mut fleet, "test").source, source);

    roll_back(&mut fleet, "test@thin");
    flatten(&mut fleet, "test").unwrap();
    rest(&mut fleet);
    assert_eq!(named(&fleet, "test").source, None);
}

#[test]
fn no_mark_is_promised_that_would_inherit_from_a_lost_source() {
    let mut fleet = with_monday(SMALL);
    let id = clone(&mut fleet, "test", "db@monday").unwrap().id;
    snapshot(&mut fleet, "test", "thin").unwrap();
    flatten(&mut fleet, "test").unwrap();
    rest(&mut fleet);
    snapshot(&mut fleet, "test", "flat").unwrap();
    roll_back(&mut fleet, "test@thin");
    rest(&mut fleet);
    lose_snapshots(&mut fleet, "db");
    fleet.until(MINUTE, |fleet| fleet.state().tended_volumes().next().is_none());
    assert_eq!(refusal(&mut fleet, to(&["test@flat"])), "rollback_loses_data");
    let reply = fleet.call(v1::RollBackRequest { accept_loss: vec![id], ..to(&["test@flat"]) }).unwrap();
    assert!(reply.done && !reply.volumes[0].undoable, "{reply:?}");
}

#[test]
fn a_salvage_cancels_a_waiting_rollback_only_if_it_loses_its_snapshot_and_says_so() {
    for is_lost in [true, false] {
        let mut fleet = with_monday(SMALL);
        let snapshots = if is_lost { Vec::new() } else { vec![named(&fleet, "db").snapshots[0].id.0] };
        fleet.nodes[2].contents =
            v1::ReplicaContents { exists: true, epoch: 1, snapshots, ..Default::default() };
        set_awaits_leases(&mut fleet, true);
        assert!(!fleet.call(to(&["db@monday"])).unwrap().done);
        (0..2).for_each(|index| fleet.nodes[index].kill());
        fleet.run(15 * SECOND);
        let volume = reference(&fleet, "db");
        let plan = fleet.call(v1::SalvageVolumeRequest { volume: volume.clone(), accepted: None }).unwrap();
        fleet.call(v1::SalvageVolumeRequest { volume, accepted: Some(plan) }).unwrap();
        let text = "volume db is not rolled back, because its salvage has lost snapshot monday";
        assert_eq!(last_event(&fleet, "volume_rollback_cancelled").as_deref(), is_lost.then_some(text));
        assert_eq!(named(&fleet, "db").rollback.is_none(), is_lost);
    }
}

#[test]
fn a_volume_can_be_deleted_at_any_step_of_its_rollback() {
    for is_waiting in [true, false] {
        let mut fleet = with_monday(SMALL);
        set_awaits_leases(&mut fleet, is_waiting);
        fleet.call(to(&["db@monday"])).unwrap();
        delete(&mut fleet, "db");
        assert_eq!(everything(&fleet), [""; 0]);
    }
}

#[test]
fn a_request_that_is_repeated_after_the_fill_still_names_the_mark() {
    let mut fleet = with_monday(SMALL);
    let request_id = fleet.managers.network.request_id();
    let first = ask_as(&mut fleet, request_id, to(&["db@monday"])).unwrap();
    rest(&mut fleet);
    assert!(named(&fleet, "db").source.is_none() && first.done && first.volumes[0].undoable);
    assert_eq!(ask_as(&mut fleet, request_id, to(&["db@monday"])).unwrap(), first);
}

#[test]
fn a_rollback_that_a_salvage_cancels_fails_and_says_how_to_undo_that_of_the_others() {
    let mut fleet = with_monday(SMALL);
    create(&mut fleet, "wal", 3, None).unwrap();
    snapshot(&mut fleet, "wal", "monday").unwrap();
    // An earlier rollback must not be taken for this one.
    roll_back(&mut fleet, "wal@monday");
    rest(&mut fleet);
    set_awaits_leases(&mut fleet, true);
    let (request_id, both) = (fleet.managers.network.request_id(), to(&["db@monday", "wal@monday"]));
    let begun = ask_as(&mut fleet, request_id, both.clone()).unwrap();
    let wait = v1::RollBackRequest { wait_for: begun.id, ..both.clone() };
    assert!(!begun.done && fleet.call(wait.clone()).unwrap() == begun);

    lose_snapshots(&mut fleet, "wal");
    set_awaits_leases(&mut fleet, false);
    rest(&mut fleet);
    for refused in [fleet.call(wait).unwrap_err(), ask_as(&mut fleet, request_id, both).unwrap_err()] {
        assert!(
            refused.message.contains("`wal` was cancelled: a salvage has lost its snapshot"),
            "{refused:?}"
        );
        assert!(
            refused.hint.ends_with(&format!("rollback db {}", begun.volumes[0].mark_name)),
            "{refused:?}"
        );
    }
    let done = fleet.call(v1::RollBackRequest { wait_for: begun.id, ..to(&["db@monday"]) }).unwrap();
    assert!(done.done && done.volumes[0] == begun.volumes[0], "{done:?}");
}

#[test]
fn a_plan_can_ignore_clients_but_not_the_space_that_all_volumes_need_together() {
    let mut fleet = with_monday(Layout { capacity_bytes: 100 << 30, ..SMALL });
    create(&mut fleet, "wal", 3, None).unwrap();
    snapshot(&mut fleet, "wal", "monday").unwrap();
    for name in ["db", "wal"] {
        let id = named(&fleet, name).id.0;
        publications::publish(&mut fleet, id, 1).unwrap();
        fleet.ask(&fleet.gateways[0].attach(name)).unwrap();
        fleet.set_copy_bytes(name, 7 << 30);
    }
    fleet.run(2 * SECOND);
    let plan =
        |snapshots: &[&str]| v1::RollBackRequest { plan_only: true, despite_clients: true, ..to(snapshots) };
    for one in ["db@monday", "wal@monday"] {
        assert!(!fleet.call(plan(&[one])).unwrap().done);
        assert_eq!(
            refusal(&mut fleet, v1::RollBackRequest { despite_clients: false, ..plan(&[one]) }),
            "published"
        );
        assert_eq!(
            fleet.call(v1::RollBackRequest { plan_only: false, ..plan(&[one]) }).unwrap_err().code,
            "invalid"
        );
    }
    assert_eq!(refusal(&mut fleet, plan(&["db@monday", "wal@monday"])), "no_room");
}
