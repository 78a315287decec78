//! Commands, their order, and how they are aborted.

use super::rig::*;
use quoin_gateway::core::{ClientOperation, Reply};
use quoin_gateway::iscsi::Ending;
use quoin_iscsi::Lun;
use quoin_iscsi::initiator::Request;
use quoin_iscsi::pdu::{field, flag, opcode};
use quoin_replication::writer::Failure;
use quoin_scsi::Access;

const ORDERED: u8 = 2;
const HEAD_OF_QUEUE: u8 = 3;
const ACA: u8 = 4;
const ABORT_TASK_SET: u8 = 2;
const CLEAR_TASK_SET: u8 = 4;
const LUN_RESET: u8 = 5;
const WARM_RESET: u8 = 6;
const COLD_RESET: u8 = 7;

#[test]
fn a_write_is_durable_before_its_answer_and_a_read_takes_one_pdu() {
    let (mut rig, [a]) = Rig::with(["a"]);
    let tag = rig.write(a);
    assert_eq!(
        rig.running[0].2,
        ClientOperation::Write { offset: 4096, data: vec![7; 4096].into(), durable: true }
    );
    assert_eq!(rig.heard(a), []);
    rig.finish();
    assert_eq!(rig.answers(a), [(tag, GOOD)]);
    rig.read(a, SIMPLE);
    rig.finish();
    let answer = rig.one(a);
    assert_eq!((answer.status(), &answer.data[..]), (Some(GOOD), &[9; 4096][..]));
}

#[test]
fn failures_get_their_status_and_a_fenced_command_gets_none() {
    let (mut rig, [a]) = Rig::with(["a"]);
    for (failure, status, sense) in [
        (Failure::NoSpace, 2, Some([7, 0x27, 7])),
        (Failure::Damaged, 2, Some([3, 0x11, 0])),
        (Failure::DamagedInReach, 8, None),
    ] {
        rig.write(a);
        rig.reply(Err(failure));
        let answer = rig.one(a);
        assert_eq!((answer.status(), answer.sense()), (Some(status), sense));
    }
    rig.write(a);
    rig.reply(Err(Failure::Fenced));
    assert!(rig.heard(a).is_empty() && matches!(rig.ending(a), Some(Ending::Fenced)));
}

#[test]
fn a_miscompare_names_the_first_different_byte() {
    let (mut rig, [a]) = Rig::with(["a"]);
    rig.command_with(a, &[0x89, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 1], &[[1; 512], [2; 512]].concat());
    let (expected, data) = (vec![1; 512].into(), vec![2; 512].into());
    assert_eq!(rig.running[0].2, ClientOperation::CompareAndWrite { offset: 512, expected, data });
    rig.reply(Ok(Reply::Differs { at: 77 }));
    let answer = rig.one(a);
    assert_eq!((answer.sense(), &answer.data[5..9]), (Some([0x0e, 0x1d, 0]), &[0, 0, 0, 77][..]));
}

#[test]
fn attributes_order_the_commands_of_a_session() {
    let (mut rig, [a]) = Rig::with(["a"]);
    let [first, ordered, last, head] = [SIMPLE, ORDERED, SIMPLE, HEAD_OF_QUEUE].map(|kind| rig.read(a, kind));
    for (running, tag) in [(2, first), (2, head), (1, ordered), (1, last)] {
        assert_eq!(rig.running.len(), running);
        rig.finish();
        assert_eq!(rig.answers(a), [(tag, GOOD)]);
    }
    rig.read(a, ACA);
    assert_eq!(rig.one(a).sense(), Some([5, 0x49, 0]));
}

#[test]
fn an_abort_does_not_wait_for_storage_and_lets_the_next_command_begin() {
    let (mut rig, [a]) = Rig::with(["a"]);
    let (aborted, next) = (rig.write(a), rig.read(a, ORDERED));
    rig.send(a, &[Request::abort(999, rig.cmd_sn(a), aborted, aborted)]);
    assert_eq!(rig.one(a).header.opcode(), opcode::MANAGEMENT_RESPONSE);
    assert_eq!(rig.withdrawals(), [true, false]);
    rig.reply(Ok(Reply::Withdrawn));
    rig.finish();
    assert_eq!(rig.answers(a), [(next, GOOD)]);
}

#[test]
fn a_write_that_arrives_with_its_abort_never_reaches_the_core() {
    let (mut rig, [a]) = Rig::with(["a"]);
    let tag = rig.cmd_sn(a);
    let write = rig.request(a, &write_10(1), flag::WRITE, 512).with_data(vec![1; 512]);
    rig.send(a, &[write, Request::abort(999, tag + 1, tag, tag)]);
    assert!(rig.running.is_empty() && rig.withdrawn.is_empty());
    assert_eq!(rig.one(a).header.get(field::RESPONSE), 0);
}

#[test]
fn a_long_command_takes_no_step_after_its_abort() {
    let (mut rig, [a]) = Rig::with(["a"]);
    rig.command_with(a, &[0x41, 0, 0, 0, 0, 0, 0, 0x80, 0, 0], &[5; 512]);
    rig.finish();
    assert_eq!(rig.manage(a, ABORT_TASK_SET), 0);
    rig.finish();
    assert!(rig.running.is_empty() && rig.heard(a).is_empty());
}

#[test]
fn each_function_reaches_as_far_as_it_should() {
    for (function, told) in [
        (ABORT_TASK_SET, None),
        (CLEAR_TASK_SET, Some(0x2f)),
        (LUN_RESET, Some(0x29)),
        (WARM_RESET, Some(0x29)),
    ] {
        let (mut rig, [a, b, idle]) = Rig::with(["a", "b", "idle"]);
        rig.write(a);
        rig.write(b);
        assert_eq!(rig.manage(a, function), 0);
        assert_eq!(rig.withdrawals(), [true, told.is_some()]);
        assert_eq!(rig.attentions(b).first().map(|sense| sense[1]), told);
        assert_eq!(rig.attentions(idle).is_empty(), function < LUN_RESET);
    }
}

#[test]
fn a_cold_reset_is_answered_and_ends_all_sessions() {
    let (mut rig, sessions) = Rig::with(["a", "b"]);
    assert_eq!(rig.manage(sessions[0], COLD_RESET), 0);
    assert!(sessions.iter().all(|id| matches!(rig.ending(*id), Some(Ending::Reset))));
    rig.ready("a");
}

#[test]
fn resets_by_readers_or_of_other_units_disturb_nobody() {
    let (mut rig, [a]) = Rig::with(["a"]);
    rig.access = Access::ReadOnly;
    let reader = rig.ready("reader");
    rig.write(a);
    let functions = [ABORT_TASK_SET, CLEAR_TASK_SET, LUN_RESET, WARM_RESET, COLD_RESET];
    assert_eq!(functions.map(|function| rig.manage(reader, function)), [0, 6, 6, 6, 6]);
    rig.send(a, &[Request::manage(999, rig.cmd_sn(a), LUN_RESET).with_lun(Lun(1 << 48))]);
    assert_eq!(rig.one(a).header.get(field::RESPONSE), 2);
    assert!(rig.withdrawn.is_empty() && rig.attentions(a).is_empty());
}

#[test]
fn every_session_hears_of_growth() {
    let (mut rig, sessions) = Rig::with(["a", "b"]);
    rig.target.resize(2 << 30);
    assert_eq!(sessions.map(|id| rig.attentions(id)), [[[6, 0x2a, 9]]; 2]);
}

#[test]
fn a_session_is_told_of_its_own_target() {
    let (mut rig, [a]) = Rig::with(["a"]);
    rig.send(a, &[Request::text(999, rig.cmd_sn(a), &["SendTargets="])]);
    let answer = rig.one(a);
    assert_eq!(
        (answer.value("TargetName"), answer.value("TargetAddress")),
        (Some(NAME), Some("192.0.2.1:3260,1"))
    );
}
