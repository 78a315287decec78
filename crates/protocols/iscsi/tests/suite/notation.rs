//! PDUs as lines of text. The layout and the digest are written down again here, so that they check the crate's.
//!
//! A line is `KIND FLAGS field=value … | DATA`. `!` after the kind means immediate, and flags are hexadecimal. A
//! value is decimal, `0x…`, or `-` for the reserved tag; other fields are zero. Data is `key=value` (which gets its
//! zero byte), `'text` (which does not) or hexadecimal, each with an optional `*COUNT`.

use quoin_iscsi::pdu::Digests;

const KINDS: &str = "nop-out:00 command:01 manage:02 login:03 text:04 data-out:05 logout:06 snack:10 vendor:1c \
    nop-in:20 response:21 managed:22 logged-in:23 text-in:24 data-in:25 logged-out:26 r2t:31 async:32 reject:3f";
/// Name, first byte and width.
const FIELDS: &str = "response:2:1 reason:2:1 status:3:1 version:3:1 ahs:4:1 length:5:3 lun:8:2 isid:8:6 tsih:14:2 \
    itt:16:4 ttt:20:4 expected:20:4 ref:20:4 cid:20:2 sn:24:4 stat:24:4 exp:28:4 max:32:4 refsn:32:4 cdb:32:1 \
    datasn:36:4 r2tsn:36:4 code:36:2 event:36:1 offset:40:4 seconds:42:2 residual:44:4 desired:44:4";
/// In a PDU of the target, these are only compared if the line names them.
const COUNTERS: [(&str, usize); 3] = [(" stat=", 24), (" exp=", 28), (" max=", 32)];

fn look_up(table: &'static str, name: &str) -> &'static str {
    let entry = table.split(' ').find_map(|entry| entry.strip_prefix(name)?.strip_prefix(':'));
    entry.unwrap_or_else(|| panic!("unknown word {name}"))
}

pub(crate) fn data(text: &str) -> Vec<u8> {
    let item = |word: &str| {
        let (word, count) = word.split_once('*').unwrap_or((word, "1"));
        let bytes = match word.strip_prefix('\'') {
            Some(text) => text.into(),
            None if word.contains('=') => format!("{word}\0").into(),
            None => hex::decode(word).unwrap(),
        };
        bytes.repeat(count.parse().unwrap())
    };
    text.split_whitespace().flat_map(item).collect()
}

/// The bytes of a line. `sent` is what the target has sent, from which the counters come that the line leaves out.
pub(crate) fn encode(line: &str, digests: Digests, sent: &[u8]) -> Vec<u8> {
    let (fields, segment) = line.split_once('|').unwrap_or((line, ""));
    let mut segment = data(segment);
    let mut header = header(fields, segment.len());
    for (_, at) in COUNTERS.into_iter().filter(|(name, _)| !fields.contains(name) && sent.len() >= 48) {
        header[at..at + 4].copy_from_slice(&sent[at..at + 4]);
    }
    header.resize(48 + 4 * usize::from(header[4]), 0xa5);
    segment.resize(segment.len().next_multiple_of(4), 0);
    for (part, has_digest) in [(&mut header, digests.header), (&mut segment, digests.data)] {
        if has_digest && !part.is_empty() {
            part.extend(crc32c(part));
        }
    }
    [header, segment].concat()
}

fn header(fields: &str, data_bytes: usize) -> Vec<u8> {
    let mut words = fields.split_whitespace();
    let (kind, flags) = (words.next().unwrap(), words.next().unwrap());
    let mut header = data(&format!(
        "{} {flags} 000000 {data_bytes:06x} 00*40",
        look_up(KINDS, kind.trim_end_matches('!'))
    ));
    header[0] |= if kind.ends_with('!') { 0x40 } else { 0 };
    for (name, value) in words.map(|word| word.split_once('=').unwrap()) {
        let (at, width) = look_up(FIELDS, name).split_once(':').unwrap();
        let (at, width): (usize, usize) = (at.parse().unwrap(), width.parse().unwrap());
        let value = match value.strip_prefix("0x") {
            Some(digits) => u64::from_str_radix(digits, 16).unwrap(),
            None if value == "-" => u64::MAX,
            None => value.parse().unwrap(),
        };
        header[at..at + width].copy_from_slice(&value.to_be_bytes()[8 - width..]);
    }
    header
}

fn crc32c(bytes: &[u8]) -> [u8; 4] {
    let shift = |crc: u32, _| (crc >> 1) ^ ((crc & 1) * 0x82f6_3b78);
    (!bytes.iter().fold(u32::MAX, |crc, byte| (0..8).fold(crc ^ u32::from(*byte), shift))).to_le_bytes()
}

/// A header in words and what follows as text, for the message of a failed test.
pub(crate) fn show(bytes: &[u8]) -> String {
    let (header, rest) = bytes.split_at(bytes.len().min(48));
    let words: Vec<_> = header.chunks(4).map(hex::encode).collect();
    format!("{} | {}", words.join(" "), rest[..rest.len().min(400)].escape_ascii())
}

#[test]
fn the_digest_is_that_of_the_examples_in_appendix_a() {
    assert_eq!(crc32c(&[0; 32]), [0xaa, 0x36, 0x91, 0x8a]);
    assert_eq!(crc32c(&[0xff; 32]), [0x43, 0xab, 0xa8, 0x62]);
}
