//! Both kinds of reservations: the conflict tables, the formats, and what survives what.

use crate::rig::*;
use quoin_scsi::{LogicalUnit, Nexus, REGISTRATIONS_MAX, Request, Reset, Step};

pub(crate) const REGISTER: u8 = 0;
pub(crate) const RESERVE: u8 = 1;
pub(crate) const RELEASE: u8 = 2;
pub(crate) const CLEAR: u8 = 3;
pub(crate) const PREEMPT: u8 = 4;
pub(crate) const PREEMPT_AND_ABORT: u8 = 5;
pub(crate) const REGISTER_IGNORING_KEY: u8 = 6;
pub(crate) const TYPES: [u8; 6] = [1, 3, 5, 6, 7, 8];

const HARMLESS: &str = "03 12 a0 25 9e10 1b00000001";
const PROBING: &str = "00 5e00 5e01 5e02 5e03";
const READING: &str = "08 28 a8 88 2f af 8f 34 90 9e12 1a 5a a30c a30d";
const WRITING: &str = "0a 2a aa 8a 2e ae 8e 41 93 42 89 04 35 91 15 55 1d 1b 1b00000011";

impl Rig {
    pub(crate) fn out(&mut self, action: u8, kind: u8, key: u64, action_key: u64) -> String {
        self.status(
            &format!("5f {action:02x} {kind:02x} 00*5 18"),
            &format!("{key:016x} {action_key:016x} 00*8"),
        )
    }

    #[track_caller]
    fn allows(&mut self, cdbs: &str, allowed: bool) {
        for cdb in cdbs.split(' ') {
            assert_eq!(self.status(cdb, "") != CONFLICT, allowed, "{cdb}: {:?}", self.unit.reservations());
        }
    }
}

/// The holder with key 1, a registrant with key 2, and a stranger.
fn reserved(kind: u8) -> (Rig, [Nexus; 3]) {
    let mut rig = Rig::new(8);
    let sessions = [rig.nexus, rig.login(1), rig.login(2)];
    assert_eq!(rig.by(sessions[0]).out(REGISTER, 0, 0, 1), GOOD);
    assert_eq!(rig.by(sessions[1]).out(REGISTER, 0, 0, 2), GOOD);
    assert_eq!(rig.by(sessions[0]).out(RESERVE, kind, 1, 0), GOOD);
    (rig, sessions)
}

#[test]
fn conflicts_with_persistent_reservations() {
    let rights = [["r", "r"], ["", ""], ["rw", "r"], ["rw", ""], ["rw", "r"], ["rw", ""]];
    for (kind, [registrant, stranger]) in TYPES.into_iter().zip(rights) {
        let (mut rig, sessions) = reserved(kind);
        for (nexus, rights) in sessions.into_iter().zip(["rw", registrant, stranger]) {
            rig.by(nexus).allows(HARMLESS, true);
            rig.allows(PROBING, true);
            rig.allows(READING, rights.contains('r'));
            rig.allows(WRITING, rights.contains('w'));
            // These change nothing, as the next session shows.
            rig.allows("17 57 16 56", rights.contains('w'));
        }
    }
}

#[test]
fn conflicts_with_reserve() {
    let mut rig = Rig::new(8);
    let (other, holder) = (rig.nexus, rig.login(1));
    ["16 56 00", HARMLESS, READING, WRITING].into_iter().for_each(|cdbs| rig.allows(cdbs, true));
    rig.allows("5e 5f", false);
    ["17 57", HARMLESS].into_iter().for_each(|cdbs| rig.by(other).allows(cdbs, true));
    ["16 56 5f", PROBING, READING, WRITING].into_iter().for_each(|cdbs| rig.allows(cdbs, false));
    rig.by(holder).refuses("56 10", "", "05/24/00 cdb 1.4");
    rig.expect("57", "", GOOD);
    assert_eq!(rig.by(other).out(REGISTER, 0, 0, 1), GOOD);
    rig.allows("16 17", false);
}

#[test]
fn reserve_ends_with_its_session_or_a_reset() {
    for reset in [None, Some(Reset::LogicalUnit), Some(Reset::Target)] {
        let mut rig = Rig::new(8);
        let (other, third, holder) = (rig.nexus, rig.login(1), rig.login(2));
        rig.expect("16", "", GOOD);
        rig.unit.logout(third);
        rig.by(other).expect("16", "", CONFLICT);
        match reset {
            Some(reset) => rig.unit.reset(reset),
            None => rig.unit.logout(holder),
        }
        rig.attentions();
        rig.expect("16", "", GOOD);
    }
}

#[test]
fn persistent_ones_outlive_sessions_resets_and_the_gateway() {
    let (mut rig, [holder, ..]) = reserved(3);
    rig.unit.logout(holder);
    rig.unit.reset(Reset::Target);
    rig.unit = LogicalUnit::new(identity(), 4096, rig.unit.reservations().clone());
    for number in 0..3 {
        rig.login(number);
        rig.allows(WRITING, number == 0);
    }
}

#[test]
fn reports() {
    let (mut rig, [.., stranger]) = reserved(5);
    rig.answers("5e 02 00*6 ff", "0008 15 b0 ea01 0000");
    rig.by(stranger).expect("5f 06 00*6 18", "ff*8 00*7 03 00*4 05 00*3", GOOD);
    rig.answers("5e 02 00*6 ff", "0008 15 b1 ea01 0000");
    let full_status = "00000003 000000a8
        00*7 01 00*4 01 05 00*4 0001 00000020 4500001c 'iqn.host0,i,0x80000000ab00 0000
        00*7 02 00*4 00 00 00*4 0001 00000020 4500001c 'iqn.host0,i,0x80000000ab01 0000
        00*7 03 00*4 02 00 00*4 0001 00000020 4500001c 'iqn.host1,i,0x80000000ab00 0000";
    rig.answers("5e 03 00*6 ff", full_status);
}

#[test]
fn malformed_commands_commit_nothing() {
    let (mut rig, _) = reserved(1);
    rig.refuses("5f 00", "", "05/1a/00");
    rig.refuses("5f 00 00*6 19", "00*25", "05/1a/00");
    rig.refuses("5f 00 00*3 ffffffff", "00*24", "05/1a/00");
    rig.refuses("5f 00 00*6 1c", "00*20 08 00*7", "05/26/00 list 20.3");
    rig.refuses("5f 01 02 00*5 18", "00*7 01 00*16", "05/24/00 cdb 2.3");
    rig.refuses("5f 04 11 00*5 18", "00*7 01 00*7 01 00*8", "05/24/00 cdb 2.7");
}

#[test]
fn registrations_are_bounded() {
    let mut rig = Rig::new(8);
    let last = rig.nexus;
    for number in 1..=REGISTRATIONS_MAX as u8 {
        rig.login(number);
        assert_eq!(rig.out(REGISTER, 0, 0, 1), GOOD);
    }
    assert_eq!(rig.out(REGISTER, 0, 1, 2), GOOD);
    assert_eq!(rig.by(last).out(REGISTER, 0, 0, 1), "05/55/04");
}

#[test]
fn register_and_move() {
    let (cdb, to) = ("5f 07 00*6 38", "IQN.host1,i,0x80000000AB00");
    let list =
        |key: u8, new: u8, to| format!("{key:016x} {new:016x} 00 02 0001 00000020 4500001c '{to} 0000");
    reserved(7).0.refuses(cdb, &list(1, 9, to), CONFLICT);
    let (mut rig, [holder, registrant, stranger]) = reserved(3);
    rig.by(registrant).refuses(cdb, &list(2, 9, to), CONFLICT);
    rig.by(holder).refuses(cdb, &list(1, 0, to), "05/26/00 list 8");
    rig.refuses("5f 07 00*6 34", &list(1, 9, to), "05/1a/00");
    for bad in ["iqn.host0,i,0x80000000ab00", "iqn.host1,i,0x+0000000ab00", "iqn.host1.without.its.isid"] {
        rig.refuses(cdb, &list(1, 9, bad), "05/26/00 list 24");
    }
    rig.does(cdb, &list(1, 9, to), &["commit"]);
    rig.answers("5e 00 00*6 ff", "00000003 00000010 00*7 02 00*7 09");
    rig.allows(READING, false);
    rig.by(stranger).allows(WRITING, true);
}

#[test]
fn a_change_counts_from_its_commit_even_if_the_asker_is_gone() {
    let (mut rig, [holder, registrant, stranger]) = reserved(5);
    let request = Request { lun: 0, cdb: &padded(&hex("5f 05 05 00*5 18")), data_out_bytes: 24 };
    let Step::Receive { then, .. } = rig.unit.begin(registrant, request) else { panic!() };
    let Step::Reserve(preempt) = rig.unit.received(then, hex("00*7 02 00*7 01 00*8").into()) else {
        panic!()
    };
    let change = rig.unit.plan(&preempt).unwrap();
    rig.by(holder).expect("2a", "", GOOD);
    let waits =
        |nexus, opcode| rig.unit.depends_on(&change, nexus, Request { cdb: &padded(&[opcode]), ..request });
    assert!(waits(holder, 0x2a) && waits(stranger, 0x5e) && waits(stranger, 0x16));
    assert!(!waits(holder, 0x28) && !waits(registrant, 0x2a) && !waits(stranger, 0x2a));
    rig.unit.logout(registrant);
    assert_eq!(rig.unit.commit(change).abort, [holder]);
    rig.expect("2a", "", CONFLICT);
}
