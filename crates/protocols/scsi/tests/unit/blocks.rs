//! Which operations the commands of SBC-3 become, and where their limits are.

use crate::rig::*;
use bytes::Buf;
use quoin_scsi::{Access, Failure, Outcome, Transfer, WriteCache};

/// READ, WRITE, WRITE AND VERIFY and VERIFY.
const TRANSFERS: [u8; 12] = [0x28, 0xa8, 0x88, 0x2a, 0xaa, 0x8a, 0x2e, 0xae, 0x8e, 0x2f, 0xaf, 0x8f];

/// A CDB of 10, 12 or 16 bytes.
pub(crate) fn cdb(opcode: u8, flags: u8, lba: u64, count: u32) -> String {
    let short_lba = lba.min(u32::MAX.into());
    match opcode >> 5 {
        4 => format!("{opcode:02x} {flags:02x} {lba:016x} {count:08x}"),
        5 => format!("{opcode:02x} {flags:02x} {short_lba:08x} {count:08x}"),
        _ => format!("{opcode:02x} {flags:02x} {short_lba:08x} 00 {count:04x}"),
    }
}

pub(crate) fn unmap(rig: &mut Rig, ranges: &[(u64, u32)]) -> String {
    let length = 16 * ranges.len() as u32;
    let descriptors: Vec<_> =
        ranges.iter().map(|(lba, count)| format!("{lba:016x} {count:08x} 00*4")).collect();
    let list = format!("{:04x} {length:04x} 00*4 {}", length + 6, descriptors.join(" "));
    rig.status(&cdb(0x42, 0, 0, length + 8), &list)
}

#[test]
fn ranges_are_checked_even_if_they_are_empty_or_wrap() {
    let mut rig = Rig::new(100);
    let outside =
        [(100, 1), (101, 0), (1 << 31, 1), (1 << 55, 1), (1 << 63, 0), (u64::MAX, 0), (u64::MAX, 1)];
    for opcode in TRANSFERS.into_iter().chain([0x34, 0x90, 0x35, 0x91, 0x41, 0x93, 0x89]) {
        let data = if opcode == 0x89 { "00*1024" } else { "00*512" };
        rig.expect(&cdb(opcode, 0, 99, 1), data, GOOD);
        for (lba, count) in outside {
            rig.refuses(&cdb(opcode, 0, lba, count), data, OUT_OF_RANGE);
        }
    }
    for opcode in TRANSFERS {
        rig.refuses(&cdb(opcode, 0, 99, 2), "00*1024", OUT_OF_RANGE);
        rig.does(&cdb(opcode, 0, 100, 0), "", &[]);
    }
    for range in outside {
        assert_eq!(unmap(&mut rig, &[(0, 8), range]), OUT_OF_RANGE);
        assert!(rig.operations.is_empty());
        rig.refuses(&cdb(0x9e, 0x12, range.0, 24), "", OUT_OF_RANGE);
    }
}

#[test]
fn short_cdbs_have_21_bits_of_address_and_zero_means_256() {
    let mut rig = Rig::new(1 << 21);
    rig.login_with(1, Access::ReadWrite, WriteCache::Enabled);
    rig.does("08 1fff00 00", "", &["read 2096896+256"]);
    rig.does("0a 080000 01", "01*512", &["write 524288+1 volatile"]);
    rig.refuses("08 1fff01 00", "", OUT_OF_RANGE);
}

#[test]
fn unsupported_fields_are_pointed_at() {
    let mut rig = Rig::new(1 << 30);
    for opcode in TRANSFERS.into_iter().chain([0x41, 0x93, 0x89]) {
        for protect in 1..8 {
            rig.refuses(&cdb(opcode, protect << 5, 0, 1), "00*512", "05/24/00 cdb 1.7");
        }
    }
    for (opcode, flags, count, field) in [
        (0x28, 0x00, 0x8001, "7"),
        (0xaa, 0x00, 0x8001, "6"),
        (0x8f, 0x00, 1 << 23, "10"),
        (0x2f, 0x04, 1, "1.2"),
        (0x2e, 0x06, 1, "1.2"),
        (0x41, 0x00, 0, "7"),
        (0x93, 0x08, 0x8_0001, "10"),
        (0x93, 0x18, 1, "1.4"),
        (0x93, 0x02, 1, "1.1"),
        (0x93, 0x01, 1, "1.0"),
        (0x41, 0x01, 1, "1.0"),
        (0x42, 0x01, 24, "1.0"),
    ] {
        rig.refuses(&cdb(opcode, flags, 0, count), "00*512", &format!("05/24/00 cdb {field}"));
    }
    rig.refuses(&cdb(0x89, 0, 0, 2), "00*2048", "05/24/00 cdb 13");
    rig.refuses("1b 00 0000 41", "", "05/24/00 cdb 4.7");
}

#[test]
fn only_a_write_cache_makes_anything_volatile() {
    let mut rig = Rig::new(100);
    let (through, back) = (rig.nexus, rig.login_with(1, Access::ReadWrite, WriteCache::Enabled));
    let mut check = |cdb: &str, data, without: &[&str], with: &[&str]| {
        rig.by(through).does(cdb, data, without);
        rig.by(back).does(cdb, data, with);
    };
    check(&cdb(0x2a, 0x10, 3, 1), "01*512", &["write 3+1"], &["write 3+1 volatile"]);
    check(&cdb(0x2a, 0x08, 3, 1), "01*512", &["write 3+1"], &["write 3+1"]);
    check(&cdb(0x28, 0x10, 3, 1), "", &["read 3+1"], &["read 3+1"]);
    check(&cdb(0x28, 0x08, 3, 1), "", &["read 3+1"], &["flush", "read 3+1"]);
    check(&cdb(0x2f, 0x10, 3, 1), "", &["cache 3+1"], &["flush", "cache 3+1"]);
    check(&cdb(0x2e, 0x00, 3, 1), "01*512", &["write 3+1", "cache 3+1"], &["write 3+1", "cache 3+1"]);
    check(&cdb(0x2e, 0x02, 3, 1), "01*512", &["write 3+1", "read 3+1"], &["write 3+1", "read 3+1"]);
    check(&cdb(0x41, 0x08, 3, 2), "01*512", &["write 3+2"], &["write 3+2 volatile"]);
    check(&cdb(0x41, 0x08, 3, 2), "00*512", &["zero 3+2"], &["zero 3+2 volatile"]);
    check(&cdb(0x93, 0x09, 3, 2), "", &["zero 3+2"], &["zero 3+2 volatile"]);
    check("42 00*7 18", "0016 0010 00*15 01 00*4", &["zero 0+1"], &["zero 0+1 volatile"]);
    check("35", "", &["flush"], &["flush"]);
    check("1b 00 0000 00", "", &[], &["flush"]);
    check("1b 00 0000 04", "", &[], &[]);
    check("04", "", &["zero 0+100"], &["zero 0+100"]);
}

#[test]
fn buffers_of_another_length() {
    let mut rig = Rig::new(100);
    for (opcode, count, offered, status, own, operations) in [
        (0x2a, 2, 5000, GOOD, 1024, "write 0+2"),
        (0x2a, 2, 512, GOOD, 1024, "write 0+1"),
        (0x2a, 2, 0, GOOD, 1024, ""),
        (0x2a, 2, 700, "05/0e/03", 1024, ""),
        (0x2e, 2, 512, GOOD, 1024, "write 0+1, cache 0+1"),
        (0x41, 2, 256, "05/24/00 cdb 7", 512, ""),
        (0x41, 2, 1024, "05/24/00 cdb 7", 512, ""),
        (0x89, 1, 512, "05/24/00 cdb 13", 1024, ""),
        (0x89, 1, 2048, "05/24/00 cdb 13", 1024, ""),
        (0x89, 0, 1024, "05/24/00 cdb 13", 0, ""),
        (0x42, 24, 23, "05/0e/03", 24, ""),
    ] {
        let answer = rig.run(&hex(&cdb(opcode, 0, 0, count)), &vec![1; offered]);
        let found = (text(answer.status), answer.transfer, rig.operations.join(", "));
        assert_eq!(found, (status.into(), Transfer::Out(own), operations.into()), "{opcode:x} {offered}");
    }
    rig.does(&cdb(0x2f, 2, 0, 9), "01*1024", &["read 0+2"]);
}

#[test]
fn long_commands_take_aligned_steps() {
    let mut rig = Rig::new(3 << 22);
    let steps = ["write 3+2045 volatile", "write 2048+2048 volatile", "write 4096+7 volatile", "flush"];
    rig.does(&cdb(0x93, 0, 3, 4100), "0102*256", &steps);
    rig.does(&cdb(0x8f, 0, 3, 4100), "", &["cache 3+2045", "cache 2048+2048", "cache 4096+7"]);
    rig.does(&cdb(0x8f, 6, 3, 4100), "0102*256", &["read 3+2045", "read 2048+2048", "read 4096+7"]);
    rig.expect(&cdb(0x8f, 2, 3, 4100), "0102*1049599 0103", "0e/1d/00 at 2099199");
    rig.does("04", "", &["zero 0+8388608 volatile", "zero 8388608+4194304 volatile", "flush"]);
    rig.login_with(1, Access::ReadWrite, WriteCache::Enabled);
    rig.does(&cdb(0x93, 0, 3, 4100), "0102*256", &steps[..3]);
}

#[test]
fn unmap_lists() {
    let mut rig = Rig::new(1 << 30);
    assert_eq!(unmap(&mut rig, &[(300, 1), (64, 64), (200, 0), (0, 64), (3, 5)]), GOOD);
    assert_eq!(rig.operations, ["zero 0+128 volatile", "zero 300+1 volatile", "flush"]);
    assert_eq!(unmap(&mut rig, &[(0, 1 << 15); 256]), GOOD);
    assert_eq!(unmap(&mut rig, &[(0, 1); 257]), "05/26/00 list 2");
    assert_eq!(unmap(&mut rig, &[(0, 1 << 23), (0, 1)]), "05/26/00 list 32");
    rig.does("42", "", &[]);
    rig.does("42 00*7 08", "0006 00*6", &[]);
    rig.does("42 00*7 20", "001e 0018 00*15 01 00*4 ff*8", &["zero 0+1"]);
    rig.refuses("42 00*7 07", "00*7", "05/1a/00");
    rig.refuses("42 00*7 18", "0026 0020 00*20", "05/1a/00");
}

#[test]
fn format_unit_takes_only_an_empty_list() {
    let mut rig = Rig::new(8);
    rig.does("04 18", "00 a2 0000", &["zero 0+8"]);
    rig.does("04 38", "00*8", &["zero 0+8"]);
    rig.refuses("04 80", "", "05/24/00 cdb 1.7");
    rig.refuses("04 10", "", "05/0e/03");
    rig.refuses("04 10", "00 20 0000", "05/26/00 list 1.6");
    rig.refuses("04 10", "00 88 0000", "05/26/00 list 1.3");
    rig.refuses("04 10", "00 00 0004 00*4", "05/26/00 list 2");
    rig.refuses("04 30", "00*7 04 00*4", "05/26/00 list 4");
}

#[test]
fn write_same_of_zeros_keeps_the_space_unless_it_may_unmap() {
    let mut rig = Rig::new(256);
    for (opcode, flags, data) in [(0x41, 0x00, "00*512"), (0x93, 0x00, "00*512"), (0x93, 0x01, "")] {
        rig.does(&cdb(opcode, flags, 0, 128), data, &["allocate 0+128"]);
        assert_eq!(lba_status(&mut rig, 0, 4096), [(0, 128, MAPPED), (128, 128, DEALLOCATED)]);
        rig.does(&cdb(opcode, flags | 0x08, 0, 128), data, &["zero 0+128"]);
        assert_eq!(lba_status(&mut rig, 0, 4096), [(0, 256, DEALLOCATED)]);
    }
}

const MAPPED: u8 = 0;
const DEALLOCATED: u8 = 1;

/// The first block, the number of blocks and the state of each descriptor.
fn lba_status(rig: &mut Rig, lba: u64, allocation_bytes: u32) -> Vec<(u64, u32, u8)> {
    let data = rig.data(&cdb(0x9e, 0x12, lba, allocation_bytes));
    assert_eq!(data[..4], (data.len() as u32 - 4).to_be_bytes());
    let descriptors = data[8..].chunks(16);
    descriptors.map(|mut bytes| (bytes.get_u64(), bytes.get_u32(), bytes.get_u8())).collect()
}

#[test]
fn lba_status_describes_whole_units_from_where_it_is_asked() {
    let mut rig = Rig::new(400);
    rig.expect(&cdb(0x2a, 0, 8, 8), "01*4096", GOOD);
    assert_eq!(lba_status(&mut rig, 0, 4096), [(0, 128, MAPPED), (128, 272, DEALLOCATED)]);
    assert_eq!(lba_status(&mut rig, 100, 24), [(100, 28, MAPPED)], "the data lies before the LBA");
    rig.expect(&cdb(0x2a, 0, 399, 1), "01*512", GOOD);
    assert_eq!(lba_status(&mut rig, 131, 4096), [(131, 253, DEALLOCATED), (384, 16, MAPPED)]);
    rig.expect(&cdb(0x2a, 0, 255, 2), "01*1024", GOOD);
    assert_eq!(lba_status(&mut rig, 3, 4096), [(3, 397, MAPPED)]);
}

/// The rig tells of at most 600 blocks.
#[test]
fn a_unit_that_is_only_partly_known_is_not_called_deallocated() {
    let mut rig = Rig::new(1024);
    rig.expect(&cdb(0x2a, 0, 630, 1), "01*512", GOOD);
    assert_eq!(lba_status(&mut rig, 0, 4096), [(0, 512, DEALLOCATED), (512, 128, MAPPED)]);
}

#[test]
fn a_failure_ends_the_command() {
    let mut rig = Rig::new(1 << 20);
    for (outcome, status) in [
        (Err(Failure::NoSpace), "07/27/07"),
        (Err(Failure::Damaged), "03/11/00"),
        (Err(Failure::Busy), "busy"),
        (Ok(Outcome::Read(Vec::new())), "04/44/00"),
    ] {
        rig.outcome = Some(outcome);
        for (opcode, flags) in [(0x88, 0), (0x93, 0), (0x8f, 6), (0x9e, 0x12)] {
            rig.expect(&cdb(opcode, flags, 0, 5000), "01*512", status);
            assert_eq!(rig.operations.len(), 1);
        }
    }
}
