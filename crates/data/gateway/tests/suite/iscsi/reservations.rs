//! Persistent reservations on their way through the cluster managers.

use super::rig::*;
use quoin_gateway::iscsi::{Commit, Ending, SessionId};
use quoin_iscsi::initiator::Request;
use quoin_iscsi::pdu::{field, flag};

const REGISTER: u8 = 0;
const RESERVE: u8 = 1;
const PREEMPT_AND_ABORT: u8 = 5;
const WRITE_EXCLUSIVE: u8 = 1;
const READ_KEYS: [u8; 10] = [0x5e, 0, 0, 0, 0, 0, 0, 1, 0, 0];

fn change(rig: &mut Rig, id: SessionId, action: u8, own_key: u64, other_key: u64) -> u32 {
    let parameters = [own_key, other_key, 0].map(u64::to_be_bytes).concat();
    rig.command_with(id, &[0x5f, action, WRITE_EXCLUSIVE, 0, 0, 0, 0, 0, 24, 0], &parameters)
}

fn store(rig: &mut Rig) {
    rig.event(|target, now| target.on_committed(Commit::Stored, now));
}

/// Two sessions with the keys 1 and 2.
fn registered() -> (Rig, [SessionId; 2]) {
    let (mut rig, sessions) = Rig::with(["a", "b"]);
    for (id, key) in sessions.into_iter().zip(1..) {
        let tag = change(&mut rig, id, REGISTER, 0, key);
        store(&mut rig);
        assert_eq!(rig.answers(id), [(tag, GOOD)]);
    }
    (rig, sessions)
}

#[test]
fn changes_are_committed_one_at_a_time_and_answered_afterwards() {
    let (mut rig, [a, b]) = Rig::with(["a", "b"]);
    let tag = change(&mut rig, b, REGISTER, 0, 2);
    change(&mut rig, a, REGISTER, 0, 1);
    assert_eq!((rig.commits.len(), rig.answers(b)), (1, vec![]));
    store(&mut rig);
    assert_eq!((rig.answers(b), rig.answers(a)), (vec![(tag, GOOD)], vec![]));
    let sizes: Vec<_> =
        rig.commits.iter().map(|(revision, table)| (*revision, table.registrations.len())).collect();
    assert_eq!(sizes, [(REVISION, 1), (REVISION + 1, 2)]);
}

#[test]
fn only_one_of_two_rivals_gets_the_reservation() {
    let (mut rig, [a, b]) = registered();
    let (won, lost) = (change(&mut rig, a, RESERVE, 1, 0), change(&mut rig, b, RESERVE, 2, 0));
    store(&mut rig);
    assert_eq!((rig.answers(a), rig.answers(b)), (vec![(won, GOOD)], vec![(lost, CONFLICT)]));
}

#[test]
fn while_the_outcome_is_unknown_only_commands_that_depend_on_it_wait() {
    let (mut rig, [a, b]) = registered();
    change(&mut rig, a, RESERVE, 1, 0);
    rig.event(|target, now| target.on_broken(a, now));
    let (write, keys, read) =
        (rig.write(b), rig.command(b, &READ_KEYS, flag::READ, 256), rig.read(b, SIMPLE));
    rig.finish();
    assert_eq!((rig.answers(b), rig.running.len()), (vec![(read, GOOD)], 0));
    store(&mut rig);
    assert_eq!(rig.answers(b), [(write, CONFLICT), (keys, GOOD)], "it counts although its asker is gone");
}

#[test]
fn a_refusal_ends_the_attachment_without_an_answer() {
    let (mut rig, [a, b]) = registered();
    change(&mut rig, a, RESERVE, 1, 0);
    rig.write(b);
    rig.event(|target, now| target.on_committed(Commit::Refused, now));
    for id in [a, b, rig.log_in("late", 0)] {
        assert!(rig.heard(id).is_empty() && matches!(rig.ending(id), Some(Ending::Fenced)));
    }
    assert_eq!((rig.releases, rig.running.len()), (1, 0));
}

#[test]
fn preempt_and_abort_ends_the_commands_of_its_victim_in_every_stage() {
    let (mut rig, [a, b]) = registered();
    rig.write(a);
    rig.write(b);
    let incomplete = rig.command(b, &write_10(1), flag::WRITE, 512);
    let transfer_tag = rig.one(b).header.get(field::TRANSFER_TAG);
    let preempt = change(&mut rig, a, PREEMPT_AND_ABORT, 1, 2);
    change(&mut rig, b, PREEMPT_AND_ABORT, 2, 1);
    store(&mut rig);
    rig.send(b, &[Request::data_out(incomplete, transfer_tag, 0, 0, vec![1; 512])]);
    assert_eq!((rig.answers(a), rig.answers(b)), (vec![(preempt, GOOD)], vec![]));
    assert_eq!((rig.withdrawals(), rig.commits.len()), (vec![false, true], 3));
    assert!(rig.attentions(b).contains(&[6, 0x2a, 5]));
}

#[test]
fn a_write_that_has_waited_for_its_own_preemption_is_refused_at_once() {
    let (mut rig, [a, b]) = registered();
    change(&mut rig, b, RESERVE, 2, 0);
    store(&mut rig);
    change(&mut rig, a, PREEMPT_AND_ABORT, 1, 2);
    let late = rig.write(b);
    store(&mut rig);
    let (tag, status) = rig.answers(b).pop().unwrap();
    assert!(tag == late && status != GOOD && rig.running.is_empty());
}
