//! What an initiator can make a target hold.

use super::rig::*;
use bytes::BytesMut;
use quoin_gateway::iscsi::{SessionId, SessionMemory};
use quoin_iscsi::initiator::Request;
use quoin_iscsi::pdu::{field, flag, opcode};

const MIB: usize = 1 << 20;

/// How many more commands may be sent, as the answer to a NOP-Out tells.
fn open_places(rig: &mut Rig, id: SessionId) -> u32 {
    rig.heard(id);
    rig.send(id, &[Request::nop(1 << 20, rig.cmd_sn(id))]);
    rig.one(id).header.get(field::MAX_CMD_SN) + 1 - rig.cmd_sn(id)
}

fn fill_window(rig: &mut Rig, id: SessionId) -> usize {
    while open_places(rig, id) > 0 {
        rig.write(id);
    }
    rig.running.len()
}

fn announce(rig: &mut Rig, id: SessionId, bytes: usize) -> u32 {
    rig.command(id, &write_10((bytes / 512) as u16), flag::WRITE, bytes as u32)
}

fn solicited(rig: &mut Rig, id: SessionId) -> Vec<u32> {
    rig.heard(id)
        .iter()
        .filter(|pdu| pdu.header.opcode() == opcode::R2T)
        .map(|pdu| pdu.header.tag())
        .collect()
}

#[test]
fn the_window_grows_with_use_and_nops_pass_when_it_is_closed() {
    let (mut rig, [a]) = Rig::with(["a"]);
    assert_eq!((open_places(&mut rig, a), fill_window(&mut rig, a)), (32, 128));
    assert_eq!(rig.pipe(a).held, SessionMemory { bytes: 128 * 4096, ..SessionMemory::default() });
}

#[test]
fn the_window_fits_the_memory_but_never_stays_closed() {
    let mut rig = Rig::new();
    rig.room.share_bytes = 4 * MIB;
    let a = rig.ready("a");
    assert_eq!(fill_window(&mut rig, a), 16);
    rig.pipe(a).room.free_bytes = 0;
    for _ in 0..20 {
        rig.finish();
        fill_window(&mut rig, a);
    }
    assert_eq!(rig.running.len(), 1);
}

#[test]
fn large_writes_get_memory_in_turn_and_small_ones_pass() {
    let mut rig = Rig::new();
    rig.room.share_bytes = 4 * MIB;
    let a = rig.ready("a");
    let [first, huge, last, small] = [2 * MIB, 16 * MIB, MIB, 4096].map(|bytes| announce(&mut rig, a, bytes));
    assert_eq!(solicited(&mut rig, a), [first, small]);
    assert_eq!(
        rig.pipe(a).held,
        SessionMemory { bytes: 2 * MIB + 4096, is_receiving: true, is_starved: true }
    );
    for (gone, next) in [(first, huge), (huge, last)] {
        rig.send(a, &[Request::abort(999, rig.cmd_sn(a), gone, gone)]);
        assert_eq!(solicited(&mut rig, a), [next]);
    }
}

#[test]
fn a_write_waits_for_memory_that_others_hold() {
    let (mut rig, [a]) = Rig::with(["a"]);
    rig.pipe(a).room.free_bytes = MIB;
    let tag = announce(&mut rig, a, MIB);
    assert!(solicited(&mut rig, a).is_empty());
    rig.pipe(a).room.free_bytes = 2 * MIB;
    rig.send(a, &[]);
    assert_eq!(solicited(&mut rig, a), [tag]);
}

#[test]
fn input_waits_while_answers_are_not_fetched() {
    let (mut rig, [a]) = Rig::with(["a"]);
    rig.pipe(a).unsent_max = 9 * 48;
    let mut input: BytesMut =
        (0..15).flat_map(|_| rig.request(a, &TEST_UNIT_READY, SIMPLE, 0).encode()).collect();
    for answers in [10, 5] {
        rig.event(|target, now| target.on_input(a, &mut input, now));
        assert_eq!(rig.answers(a).len(), answers);
    }
}
