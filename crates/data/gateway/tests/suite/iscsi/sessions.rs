//! Initiators that leave and come back, and gateways that stop or give a volume away.

use super::rig::*;
use quoin_gateway::iscsi::{Ending, SessionId, Target};
use quoin_iscsi::initiator::Request;
use quoin_iscsi::pdu::{field, opcode};
use quoin_types::IscsiUsage;

fn async_event(rig: &mut Rig, id: SessionId) -> Option<u32> {
    let last = rig.heard(id).pop().filter(|pdu| pdu.header.opcode() == opcode::ASYNC_MESSAGE);
    last.map(|pdu| pdu.header.get(field::ASYNC_EVENT))
}

#[test]
fn the_same_isid_ends_the_former_session_while_storage_hangs() {
    let (mut rig, [old, other]) = Rig::with(["a", "b"]);
    rig.write(old);
    rig.ready("a");
    rig.write(old);
    assert_eq!(rig.withdrawals(), [true]);
    assert!(matches!(rig.ending(old), Some(Ending::Replaced)) && rig.ending(other).is_none());
    assert_eq!(rig.probes, []);
}

/// A session with a write in flight, and a new one with another ISID whose first command waits.
fn returned() -> (Rig, SessionId, SessionId) {
    let (mut rig, [old]) = Rig::with(["a"]);
    rig.write(old);
    let new = rig.log_in("a", 1);
    rig.command(new, &TEST_UNIT_READY, SIMPLE, 0);
    rig.pass_ms(1999);
    assert_eq!((rig.one(old).header.opcode(), rig.heard_besides_window(new)), (opcode::NOP_IN, vec![]));
    (rig, old, new)
}

#[test]
fn a_new_isid_waits_until_the_former_connection_is_gone() {
    for is_reset in [true, false] {
        let (mut rig, old, new) = returned();
        match is_reset {
            true => rig.event(|target, now| target.on_broken(old, now)),
            false => rig.pass_ms(1),
        }
        rig.write(old);
        assert_eq!((rig.withdrawals(), rig.answers(new).len()), (vec![true], 1));
        assert_eq!((rig.target.usage(rig.now).clients, rig.target.deadline()), (1, None));
    }
}

#[test]
fn a_second_path_leaves_the_first_alone() {
    let (mut rig, old, new) = returned();
    let probe = rig.probes[0];
    rig.event(|target, now| target.on_acknowledged(probe, now));
    rig.pass_ms(60_000);
    assert!(rig.answers(new).len() == 1 && rig.ending(old).is_none() && rig.withdrawn.is_empty());
}

#[test]
fn each_login_needs_fresh_signs_of_life_from_all_others() {
    let (mut rig, ..) = returned();
    let third = rig.log_in("a", 2);
    rig.command(third, &TEST_UNIT_READY, SIMPLE, 0);
    for (index, answers) in [(0, 0), (1, 0), (0, 0), (2, 1)] {
        let probe = rig.probes[index];
        rig.event(|target, now| target.on_acknowledged(probe, now));
        assert_eq!(rig.answers(third).len(), answers);
    }
}

#[test]
fn a_burst_of_logins_costs_at_most_two_probes_for_each_session() {
    let mut rig = Rig::new();
    let sessions: Vec<_> = (0..100).map(|isid| rig.log_in("a", isid)).collect();
    while let Some(probe) = rig.probes.pop() {
        rig.event(|target, now| target.on_acknowledged(probe, now));
    }
    assert!(sessions.into_iter().all(|id| rig.heard(id).len() <= 2 && rig.attentions(id).len() == 1));
}

#[test]
fn a_logout_waits_for_nothing_and_leaves_nothing() {
    let (mut rig, [a, b]) = Rig::with(["a", "b"]);
    rig.command(a, &RESERVE_6, SIMPLE, 0);
    rig.write(a);
    let refused = rig.write(b);
    assert_eq!(rig.answers(b), [(refused, CONFLICT)]);
    rig.send(a, &[Request::logout(999, rig.cmd_sn(a))]);
    assert_eq!(rig.heard(a).pop().unwrap().header.opcode(), opcode::LOGOUT_RESPONSE);
    rig.write(b);
    assert_eq!((rig.withdrawals(), rig.pipe(a).held.kept.data_bytes()), (vec![true, false], 0));
    assert_eq!(rig.target.usage(rig.now).clients, 1);
}

#[test]
fn a_broken_session_counts_for_30_seconds_or_until_it_is_back() {
    let (mut rig, sessions) = Rig::with(["a", "b"]);
    rig.event(|target, now| sessions.map(|id| target.on_broken(id, now)));
    rig.ready("a");
    rig.pass_ms(29_999);
    assert_eq!(
        rig.target.usage(rig.now),
        IscsiUsage { clients: 2, sole_initiator: None, logins: 3, ..Default::default() }
    );
    rig.pass_ms(1);
    let usage = rig.target.usage(rig.now);
    assert_eq!(
        usage,
        IscsiUsage { clients: 1, sole_initiator: Some(initiator("a")), logins: 3, ..Default::default() }
    );
    assert_eq!(usage.beside(1).sole_initiator, None, "an NBD client is somebody else");
}

#[test]
fn a_waiting_login_keeps_the_volume_for_a_moment() {
    let mut rig = Rig::new();
    rig.event(|target, now| ["a", "b"].map(|host| target.on_login_waits(&initiator(host), now)));
    rig.ready("a");
    assert_eq!(rig.target.usage(rig.now).clients, 2);
    rig.pass_ms(2000);
    assert_eq!(rig.target.usage(rig.now).clients, 1);
}

#[test]
fn a_stop_answers_what_is_in_flight_and_begins_nothing() {
    let (mut rig, [idle, busy, stuck]) = Rig::with(["idle", "busy", "stuck"]);
    rig.write(busy);
    rig.write(stuck);
    rig.event(Target::stop);
    rig.write(busy);
    assert_eq!((async_event(&mut rig, idle), rig.running.len()), (Some(3), 2));
    rig.finish();
    let heard: Vec<_> = rig.heard(busy).iter().map(|pdu| pdu.header.opcode()).collect();
    assert_eq!(heard, [opcode::RESPONSE, opcode::ASYNC_MESSAGE]);
    assert!(rig.ending(stuck).is_none());
    rig.pass_ms(4000);
    assert_eq!((async_event(&mut rig, stuck), rig.withdrawals()), (Some(3), vec![true]));
    assert_eq!((rig.target.deadline(), rig.releases), (None, 0));
}

#[test]
fn a_move_ends_with_the_last_logout_or_after_five_seconds() {
    for obeys in [true, false] {
        let (mut rig, [a]) = Rig::with(["a"]);
        rig.event(Target::hand_over);
        assert_eq!(async_event(&mut rig, a), Some(1));
        let (tag, late) = (rig.write(a), rig.log_in("late", 0));
        rig.finish();
        rig.pass_ms(4999);
        rig.event(Target::hand_over);
        assert_eq!((rig.answers(a), rig.releases), (vec![(tag, GOOD)], 0));
        match obeys {
            true => rig.send(a, &[Request::logout(999, rig.cmd_sn(a))]),
            false => rig.pass_ms(1),
        }
        assert!(rig.ending(a).is_some() && matches!(rig.ending(late), Some(Ending::Moved)));
        assert_eq!((rig.releases, rig.target.usage(rig.now).clients), (1, 0));
    }
}
