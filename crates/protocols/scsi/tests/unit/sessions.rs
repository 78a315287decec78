//! Unit attentions, write protection, and LUNs that do not exist.

use crate::rig::*;
use quoin_scsi::{Access, Reset, WriteCache};

#[test]
fn three_commands_pass_a_unit_attention() {
    let mut rig = Rig::new(8);
    rig.unit.resize(8192);
    rig.expect("12", "", GOOD);
    rig.expect("a0", "", GOOD);
    rig.refuses("0a 000000 01", "00*512", "06/2a/09");
    rig.answers("25", "0000000f 00000200");
    rig.unit.resize(8192);
    rig.unit.commands_cleared(rig.nexus);
    rig.answers("03 01 0000 ff", "72 06 2f 00 00*4");
    rig.expect(TEST_UNIT_READY, "", GOOD);
}

#[test]
fn a_reset_is_reported_first_and_once_to_each_session() {
    let mut rig = Rig::new(8);
    let (a, b) = (rig.nexus, rig.login(1));
    rig.unit.resize(8192);
    rig.unit.commands_cleared(a);
    rig.unit.reset(Reset::LogicalUnit);
    assert_eq!(rig.by(a).attentions(), ["06/29/03", "06/2a/09"]);
    rig.unit.reset(Reset::Target);
    assert_eq!(rig.by(b).attentions(), ["06/29/00", "06/2a/09"]);
}

#[test]
fn a_conflict_comes_after_a_reset_and_before_other_attentions() {
    let mut rig = Rig::new(8);
    rig.expect("16", "", GOOD);
    rig.nexus = rig.unit.login(port(1), Access::ReadWrite, WriteCache::Disabled);
    rig.unit.resize(8192);
    rig.expect("28", "", "06/29/00");
    rig.expect("28", "", CONFLICT);
    assert_eq!(rig.attentions(), ["06/2a/09"]);
}

#[test]
fn a_reader_sees_a_protected_disk() {
    let mut rig = Rig::new(256);
    rig.login_with(1, Access::ReadOnly, WriteCache::Disabled);
    for opcode in "04 0a 2a aa 8a 2e ae 8e 41 93 42 89 16 56 5f".split(' ') {
        rig.refuses(opcode, "00*512", "07/27/00");
    }
    for opcode in "08 28 2f 35 5e 17".split(' ') {
        rig.expect(opcode, "", GOOD);
    }
}

#[test]
fn other_luns_only_point_to_lun_0() {
    let mut rig = Rig::new(8);
    rig.unit.resize(8192);
    rig.lun = 1 << 48;
    rig.answers("12 00 00 0010", "7f 00 06 12 5b 00 00 02 'QUOIN 20*3");
    rig.answers("12 01 00 0010", "7f 00 0001 00");
    rig.answers("a0 00*8 ff", "00000008 00*12");
    rig.answers("03 00 0000 ff", "70 00 05 00*4 0a 00*4 25 00 00*4");
    for cdb in ["00", "12 01 83 00ff", "0a", "ff"] {
        rig.refuses(cdb, "", "05/25/00");
    }
    rig.lun = 0;
    assert_eq!(rig.attentions(), ["06/2a/09"]);
}
