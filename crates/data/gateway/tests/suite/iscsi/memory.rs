//! What an initiator can make a target hold.

use super::rig::*;
use bytes::BytesMut;
use quoin_gateway::iscsi::{SessionId, SessionMemory};
use quoin_iscsi::initiator::Request;
use quoin_iscsi::pdu::{field, flag, opcode};

const MIB: usize = 1 << 20;
const FIRST_BURST_BYTES: usize = 256 << 10;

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
    assert_eq!(rig.pipe(a).held.kept.data_bytes(), 128 * 4096);
}

#[test]
fn the_window_fits_the_memory_but_never_stays_closed() {
    let mut rig = Rig::new();
    rig.room.share_bytes = 4 * MIB;
    let a = rig.ready("a");
    assert_eq!(open_places(&mut rig, a), 16, "each may bring a first burst");
    fill_window(&mut rig, a);
    rig.pipe(a).room.pool_bytes = 0;
    for _ in 0..200 {
        rig.finish();
        fill_window(&mut rig, a);
    }
    assert_eq!(rig.running.len(), 1);
}

/// Each could use all its places at the same moment, and none may be disconnected for that.
#[test]
fn all_sessions_together_are_promised_no_more_than_there_is() {
    let mut rig = Rig::new();
    rig.room.pool_bytes = 32 * MIB;
    let sessions: Vec<_> = (0..48).map(|host| rig.ready(&format!("host{host}"))).collect();
    let places: Vec<_> = sessions.iter().map(|id| open_places(&mut rig, *id)).collect();
    assert!(places.iter().all(|places| *places >= 1), "{places:?}");
    let promised_bytes = places.iter().sum::<u32>() as usize * FIRST_BURST_BYTES;
    assert!(promised_bytes <= rig.all.get().reserved_bytes && rig.all.get().reserved_bytes <= 32 * MIB);
}

#[test]
fn large_writes_get_memory_in_turn_and_small_ones_pass() {
    let mut rig = Rig::new();
    rig.room.share_bytes = 4 * MIB;
    let a = rig.ready("a");
    let [first, huge, last, small] = [2 * MIB, 16 * MIB, MIB, 4096].map(|bytes| announce(&mut rig, a, bytes));
    assert_eq!(solicited(&mut rig, a), [first, small]);
    let SessionMemory { kept, is_receiving, is_starved } = rig.pipe(a).held;
    assert_eq!((kept.data_bytes(), is_receiving, is_starved), (2 * MIB + 4096, true, true));
    for (gone, next) in [(first, huge), (huge, last)] {
        rig.send(a, &[Request::abort(999, rig.cmd_sn(a), gone, gone)]);
        assert_eq!(solicited(&mut rig, a), [next]);
    }
}

#[test]
fn a_write_waits_for_memory_that_others_hold() {
    let mut rig = Rig::new();
    rig.room.pool_bytes = 4 * MIB;
    let [a, b] = ["a", "b"].map(|host| rig.ready(host));
    let other = announce(&mut rig, b, 3 * MIB);
    assert_eq!(solicited(&mut rig, b), [other]);
    let tag = announce(&mut rig, a, MIB);
    assert!(solicited(&mut rig, a).is_empty());
    rig.send(b, &[Request::abort(999, rig.cmd_sn(b), other, other)]);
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
