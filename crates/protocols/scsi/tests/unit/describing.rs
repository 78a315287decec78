//! Golden answers of the commands that describe the disk. Hosts store some of these bytes: they must not change.

use crate::rig::*;
use proptest::prelude::*;
use quoin_scsi::{Access, Identity, WriteCache};

const CACHING: &str = "08 12 00*18";
const CONTROL: &str = "0a 0a 02 10 00*4 ffff 0000";

#[test]
fn inquiry() {
    let mut rig = Rig::new(4096);
    let (serial, name) = ("'7-00112233445566778899aabbccddeeff", "'iqn.2026-12.org.example:7.vol1");
    rig.answers(
        "12 00 00 0100",
        "00 00 06 12 5b 00 00 02 'QUOIN 20*3 'VOLUME 20*10 '0001 00*22 00a0 0960 0460 04c0 00*30",
    );
    rig.answers("12 01 00 0100", "00 00 0007 00 80 83 86 b0 b1 b2");
    rig.answers("12 01 80 0100", &format!("00 80 0022 {serial}"));
    let designators = format!(
        "00 83 009a  0201002a 'QUOIN 20*3 {serial}  01030008 3899aabbccddef06
         51940004 00000001  51950004 00000001  53980028 {name},t,0x0001 00  53a80020 {name} 0000"
    );
    rig.answers("12 01 83 0100", &designators);
    rig.answers("12 01 86 0100", "00 86 003c 00 01 00*58");
    let limits = "00 b0 003c 01 01 0008 00008000 00000800 00000000 00100000 00000100 00000080 80000000";
    rig.answers("12 01 b0 0100", &format!("{limits} 0000000000080000 00*20"));
    rig.answers("12 01 b1 0100", "00 b1 003c 0001 00*58");
    rig.answers("12 01 b2 0100", "00 b2 0004 00 e4 02 00");
    rig.refuses("12 01 81 0100", "", "05/24/00 cdb 2");
    rig.refuses("12 00 80 0100", "", "05/24/00 cdb 2");
    rig.refuses("12 02 00 0100", "", "05/24/00 cdb 1.1");
}

#[test]
fn a_company_id_makes_an_naa_of_type_6() {
    let registered = Identity { company: Some(0xabcdef), ..identity() };
    assert_eq!(registered.naa(), hex("6abcdef3 445566778899aabbccddef06"));
    let wrapping = Identity { cluster: [0xff; 16], ..registered };
    assert_eq!(wrapping.naa(), hex("6abcdef0 00*11 06"));
    assert_eq!(Identity { company: None, ..wrapping }.naa(), hex("30 00*6 06"));
}

proptest! {
    #[test]
    fn every_bit_of_a_volume_number_counts(cluster: [u8; 16], company: Option<u32>, volume in 0..1u64 << 60) {
        let one = Identity { cluster, company, volume, ..identity() };
        for bit in 0..60 {
            let other = Identity { volume: volume ^ (1 << bit), ..one.clone() };
            prop_assert_ne!(one.naa(), other.naa());
            prop_assert_ne!(&one.serial()[..20], &other.serial()[..20]);
        }
    }
}

#[test]
fn capacity() {
    Rig::new(4096).answers("25", "00000fff 00000200");
    let mut large = Rig::new(1 << 33 | 8);
    large.answers("25", "ffffffff 00000200");
    large.answers("9e 10 00*8 00000100", "0000000200000007 00000200 00 03 c0 00*17");
    large.answers("1a 00 08 00 0c", "1f 00 10 08 ffffffff 00000200");
}

#[test]
fn allocation_lengths_only_cut() {
    let mut rig = Rig::new(8);
    let until_last_byte_of_length = [
        "03 00*3",
        "12 00*3",
        "12 01 83 00",
        "1a 00 3f 00",
        "5a 10 3f 00*5",
        "5e 00 00*6",
        "5e 02 00*6",
        "9e 10 00*11",
        "9e 12 00*11",
        "a0 00*8",
        "a3 0c 80 00*6",
        "a3 0d 80 00*6",
    ];
    for cdb in until_last_byte_of_length {
        let whole = rig.data(&format!("{cdb} ff"));
        assert!(whole.len() >= 8, "{cdb}");
        for length in 0..255 {
            assert_eq!(rig.data(&format!("{cdb} {length:02x}")), whole[..whole.len().min(length)], "{cdb}");
        }
    }
}

#[test]
fn mode_sense() {
    let mut rig = Rig::new(4096);
    rig.answers("1a 00 3f 00 ff", &format!("2b 00 10 08 00001000 00000200 {CACHING} {CONTROL}"));
    rig.answers("1a 08 8a ff ff", &format!("0f 00 10 00 {CONTROL}"));
    rig.answers("1a 08 4a 00 ff", "0f 00 10 00 0a 0a 00*10");
    rig.answers("5a 10 08 00*4 0100", &format!("002a 00 10 01 00 0010 00*6 1000 00*6 0200 {CACHING}"));
    rig.answers("5a 18 08 00*4 0100", &format!("001a 00 10 00 00 0000 {CACHING}"));
    rig.refuses("1a 00 c8 00 ff", "", "05/39/00");
    rig.refuses("1a 00 1c 00 ff", "", "05/24/00 cdb 2.5");
    rig.refuses("1a 00 0a 01 ff", "", "05/24/00 cdb 3");
    rig.login_with(1, Access::ReadOnly, WriteCache::Enabled);
    rig.answers("1a 08 08 00 ff", "17 00 90 00 08 12 04 00*17");
    rig.answers("12 01 86 0007", "00 86 003c 00 01 01");
}

#[test]
fn mode_select_takes_only_what_is_so_already() {
    let mut rig = Rig::new(4096);
    for (sense, select) in [("1a 00 3f 00 ff", "15 10 0000 2c"), ("5a 10 3f 00*4 0100", "55 10 00*5 0038")] {
        let list = rig.data(sense);
        assert_eq!(text(rig.run(&hex(select), &list).status), GOOD);
    }
    for (list, status) in [
        ("", GOOD),
        ("00 00 00 08 00000000 00000200", GOOD),
        ("00 00 00 08 ffffffff 00000200", GOOD),
        ("00 00 00", "05/1a/00"),
        ("00 00 00 08 00*7", "05/1a/00"),
        ("00*4 08", "05/1a/00"),
        ("00*4 08 12 00*17", "05/1a/00"),
        ("00 01 00 00", "05/26/00 list 1"),
        ("00 00 00 04 00*4", "05/26/00 list 3"),
        ("00 00 00 08 00000fff 00000200", "05/26/00 list 4"),
        ("00 00 00 08 00001000 00001000", "05/26/00 list 9"),
        ("00*4 1c 0a 00*10", "05/26/00 list 4.5"),
        ("00*4 4a 01 001c 00*28", "05/26/00 list 4.6"),
        ("00*4 08 0a 00*10", "05/26/00 list 5"),
        ("00*4 08 12 04 00*17", "05/26/00 list 6.2"),
        ("00*4 08 12 00*18 0a 0a 02 10 08 00*3 ffff 0000", "05/26/00 list 28.3"),
    ] {
        rig.expect(&format!("15 10 0000 {:02x}", hex(list).len()), list, status);
    }
    rig.refuses("15 11", "", "05/24/00 cdb 1.0");
    rig.refuses("15 00 0000 18", &format!("00*4 {CACHING}"), "05/24/00 cdb 1.4");
}

#[test]
fn small_reports() {
    let mut rig = Rig::new(8);
    rig.answers("a0 00 00 00*6 ff", "00000008 00*12");
    rig.answers("a0 00 01 00*6 ff", "00*8");
    rig.refuses("a0 00 03 00*6 ff", "", "05/24/00 cdb 2");
    rig.answers("03 00 0000 ff", "70 00*6 0a 00*10");
    rig.answers("a3 0d 00 00*6 ff", "da 00 00 00");
    rig.answers("a3 0d 80 00*6 ff", "da 00 00 0c 00*12");
    rig.does("1d 04", "", &[]);
    rig.refuses("1d 20", "", "05/24/00 cdb 1.7");
    rig.refuses("1d 10 00 0004", "00*4", "05/24/00 cdb 3");
}

#[test]
fn reporting_options() {
    let mut rig = Rig::new(8);
    let cdb = |question| format!("a3 0c {question} 00001000");
    rig.answers(&cdb("01 28 0005"), "00 03 000a 28 f8 ff*4 00 ffff 04");
    rig.answers(&cdb("82 9e 0012"), "00 83 0010 9e 12 ff*12 00 04 000a 00*10");
    for unsupported in ["01 83 0000", "02 83 0000", "02 9e 0011", "02 9e 0110", "03 28 0001"] {
        rig.answers(&cdb(unsupported), "00 01 0000");
    }
    for invalid in ["01 9e 0010", "01 5e 0000", "02 28 0000", "04 28 0000"] {
        rig.refuses(&cdb(invalid), "", "05/24/00 cdb 2.2");
    }
    let (plain, timed) = (rig.data(&cdb("00 00 0000")), rig.data(&cdb("80 00 0000")));
    assert_eq!(timed[..4], ((plain.len() as u32 - 4) / 8 * 20).to_be_bytes());
    for (plain, timed) in plain[4..].chunks(8).zip(timed[4..].chunks(20)) {
        assert_eq!(timed, [&plain[..5], &[plain[5] | 2], &plain[6..], &hex("000a 00*10")].concat());
    }
}

#[test]
fn exactly_the_reported_commands_are_known() {
    let list = Rig::new(8).data("a3 0c 00*4 00001000");
    assert_eq!(list[..4], (list.len() as u32 - 4).to_be_bytes());
    for (opcode, action) in (0..=255).flat_map(|opcode| (0..32).map(move |action| (opcode, action))) {
        let mut rig = Rig::new(8);
        let rows: Vec<_> = list[4..].chunks(8).filter(|row| row[0] == opcode).collect();
        let cdb = format!("{opcode:02x} {action:02x}");
        let Some(row) = rows.iter().find(|row| row[5] == 0 || row[3] == action) else {
            rig.refuses(&cdb, "", if rows.is_empty() { "05/20/00 cdb 0" } else { "05/24/00 cdb 1.4" });
            continue;
        };
        let length = [6, 10, 10, 0, 16, 12][usize::from(opcode >> 5)];
        let usage = rig.data(&format!("a3 0c 03 {opcode:02x} 00 {:02x} 00001000", row[3]));
        assert_eq!((row[7], &usage[..5]), (length, &[0, 3, 0, length, opcode][..]));
        rig.refuses(&format!("{cdb} 00*{} 04", length - 3), "", &format!("05/24/00 cdb {}.2", length - 1));
    }
}
