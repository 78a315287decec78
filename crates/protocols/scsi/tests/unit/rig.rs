//! A logical unit on a volume in memory, with answers as text.

use bytes::Bytes;
use quoin_scsi::*;
use std::collections::BTreeMap;

pub(crate) const GOOD: &str = "good";
pub(crate) const CONFLICT: &str = "conflict";
pub(crate) const OUT_OF_RANGE: &str = "05/21/00";
pub(crate) const TEST_UNIT_READY: &str = "00";

/// Bytes from words of hexadecimal digits. `00*4` repeats, and `'text` is ASCII.
pub(crate) fn hex(text: &str) -> Vec<u8> {
    let word = |word: &str| -> Vec<u8> {
        match (word.strip_prefix('\''), word.split_once('*')) {
            (Some(text), _) => text.into(),
            (_, Some((bytes, times))) => hex(bytes).repeat(times.parse().unwrap()),
            _ => (0..word.len())
                .step_by(2)
                .map(|at| u8::from_str_radix(&word[at..at + 2], 16).unwrap())
                .collect(),
        }
    };
    text.split_whitespace().flat_map(word).collect()
}

pub(crate) fn padded(cdb: &[u8]) -> [u8; 16] {
    std::array::from_fn(|at| cdb.get(at).copied().unwrap_or(0))
}

pub(crate) fn identity() -> Identity {
    let cluster = hex("00112233445566778899aabbccddeeff").try_into().unwrap();
    Identity { cluster, volume: 7, company: None, target_name: "iqn.2026-12.org.example:7.vol1".into() }
}

/// Ports 0 and 1 belong to one initiator, 2 and 3 to the next.
pub(crate) fn port(number: u8) -> InitiatorPort {
    InitiatorPort { name: format!("iqn.host{}", number / 2), isid: [0x80, 0, 0, 0, 0xab, number % 2] }
}

/// The status, decoded from the bytes that an initiator gets.
pub(crate) fn text(status: Status) -> String {
    let sense = match (status.code(), status.sense()) {
        (0x00, None) => return GOOD.into(),
        (0x08, None) => return "busy".into(),
        (0x18, None) => return CONFLICT.into(),
        (0x02, Some(sense)) => sense,
        other => panic!("{other:?}"),
    };
    assert_eq!((sense[0] & 0x7f, sense[7]), (0x70, 10));
    let mut text = format!("{:02x}/{:02x}/{:02x}", sense[2], sense[12], sense[13]);
    if sense[0] & 0x80 != 0 {
        text += &format!(" at {}", u32::from_be_bytes(sense[3..7].try_into().unwrap()));
    }
    if sense[15] & 0x80 != 0 {
        let place = if sense[15] & 0x40 != 0 { "cdb" } else { "list" };
        text += &format!(" {place} {}", u16::from_be_bytes([sense[16], sense[17]]));
    }
    if sense[15] & 0x08 != 0 {
        text += &format!(".{}", sense[15] & 7);
    }
    text
}

pub(crate) struct Rig {
    pub(crate) unit: LogicalUnit,
    /// Who sends the next command, and where to.
    pub(crate) nexus: Nexus,
    pub(crate) lun: u64,
    /// How every operation ends, instead of being carried out.
    pub(crate) outcome: Option<Result<Outcome, Failure>>,
    /// What the last command did.
    pub(crate) operations: Vec<String>,
    pub(crate) aborted: Vec<Nexus>,
    size_bytes: u64,
    /// The mapped blocks by their offsets.
    blocks: BTreeMap<u64, Bytes>,
}

impl Rig {
    /// A disk with a session of port 0.
    pub(crate) fn new(blocks: u64) -> Self {
        let size_bytes = blocks * 512;
        let mut unit = LogicalUnit::new(identity(), size_bytes, Reservations::default());
        let nexus = unit.login(port(0), Access::ReadWrite, WriteCache::Disabled);
        let (operations, aborted, blocks) = Default::default();
        let mut rig = Self { unit, nexus, lun: 0, outcome: None, operations, aborted, size_bytes, blocks };
        assert_eq!(rig.attentions(), ["06/29/00"]);
        rig
    }

    pub(crate) fn login_with(&mut self, number: u8, access: Access, cache: WriteCache) -> Nexus {
        self.nexus = self.unit.login(port(number), access, cache);
        assert_eq!(self.attentions(), ["06/29/00"]);
        self.nexus
    }

    pub(crate) fn login(&mut self, number: u8) -> Nexus {
        self.login_with(number, Access::ReadWrite, WriteCache::Disabled)
    }

    pub(crate) fn by(&mut self, nexus: Nexus) -> &mut Self {
        self.nexus = nexus;
        self
    }

    /// Fetches all unit attentions, with a command that never conflicts.
    pub(crate) fn attentions(&mut self) -> Vec<String> {
        (0..10).map(|_| self.status("25", "")).take_while(|status| status != GOOD).collect()
    }

    pub(crate) fn status(&mut self, cdb: &str, data: &str) -> String {
        text(self.run(&hex(cdb), &hex(data)).status)
    }

    #[track_caller]
    pub(crate) fn expect(&mut self, cdb: &str, data: &str, status: &str) {
        assert_eq!(self.status(cdb, data), status, "{cdb} with {data}");
    }

    /// The command fails before it touches the volume.
    #[track_caller]
    pub(crate) fn refuses(&mut self, cdb: &str, data: &str, status: &str) {
        self.expect(cdb, data, status);
        assert!(self.operations.is_empty(), "{cdb}: {:?}", self.operations);
    }

    #[track_caller]
    pub(crate) fn does(&mut self, cdb: &str, data: &str, operations: &[&str]) {
        self.expect(cdb, data, GOOD);
        assert_eq!(self.operations, operations, "{cdb}");
    }

    #[track_caller]
    pub(crate) fn data(&mut self, cdb: &str) -> Vec<u8> {
        let answer = self.run(&hex(cdb), &[]);
        assert_eq!(text(answer.status), GOOD, "{cdb}");
        answer.data.concat()
    }

    #[track_caller]
    pub(crate) fn answers(&mut self, cdb: &str, data: &str) {
        assert_eq!(self.data(cdb), hex(data), "{cdb}");
    }

    pub(crate) fn run(&mut self, cdb: &[u8], data: &[u8]) -> Answer {
        self.operations.clear();
        self.aborted.clear();
        let request = Request { lun: self.lun, cdb: &padded(cdb), data_out_bytes: data.len() as u32 };
        let mut step = self.unit.begin(self.nexus, request);
        let answer = loop {
            step = match step {
                Step::Answer(answer) => break answer,
                Step::Receive { bytes, then } => {
                    assert!((1..=request.data_out_bytes).contains(&bytes));
                    self.unit.received(then, Bytes::copy_from_slice(data))
                }
                Step::Run { operation, then } => {
                    self.note(&operation);
                    then.advance(self.outcome.clone().unwrap_or_else(|| Ok(self.carry_out(operation))))
                }
                Step::Reserve(command) => {
                    match self.unit.plan(&command).map(|change| self.unit.commit(change)) {
                        Ok(Committed { answer, abort }) => {
                            self.operations.push("commit".into());
                            self.aborted = abort;
                            break answer;
                        }
                        Err(answer) => break answer,
                    }
                }
            };
        };
        let announced = if let Transfer::In(bytes) = answer.transfer { bytes as usize } else { 0 };
        assert_eq!(answer.data.iter().map(Bytes::len).sum::<usize>(), announced);
        answer
    }

    fn note(&mut self, operation: &Operation) {
        let (name, offset, length, durable) = match *operation {
            Operation::Flush => return self.operations.push("flush".into()),
            Operation::Read { offset, length } => ("read", offset, length.into(), true),
            Operation::Write { offset, ref data, durable } => ("write", offset, data.len() as u64, durable),
            Operation::Zero { offset, length, durable, allocate } => {
                (if allocate { "allocate" } else { "zero" }, offset, length, durable)
            }
            Operation::Cache { offset, length } => ("cache", offset, length, true),
            Operation::Status { offset, length } => ("status", offset, length, true),
            Operation::CompareAndWrite { offset, ref data, .. } => ("swap", offset, data.len() as u64, true),
        };
        assert!(length > 0 && (offset | length).is_multiple_of(512) && offset + length <= self.size_bytes);
        let durability = if durable { "" } else { " volatile" };
        self.operations.push(format!("{name} {}+{}{durability}", offset / 512, length / 512));
    }

    pub(crate) fn read(&self, offset: u64, length: u64) -> Vec<u8> {
        let block = |at| self.blocks.get(&at).map_or(&[0; 512][..], |block| block);
        (offset..offset + length).step_by(512).map(block).collect::<Vec<_>>().concat()
    }

    fn carry_out(&mut self, operation: Operation) -> Outcome {
        match operation {
            Operation::Read { offset, length } => {
                // Pieces need not end where blocks do.
                let data = self.read(offset, length.into());
                return Outcome::Read(data.chunks(700).map(Bytes::copy_from_slice).collect());
            }
            Operation::Status { offset, length } => {
                let extent = |at| Extent { length: 512, mapped: self.blocks.contains_key(&at) };
                return Outcome::Status(
                    (offset..offset + length).step_by(512).take(600).map(extent).collect(),
                );
            }
            Operation::Write { offset, data, .. } => {
                self.blocks
                    .extend((offset..).step_by(512).zip(data.chunks(512).map(|block| data.slice_ref(block))));
            }
            Operation::Zero { offset, length, allocate: true, .. } => {
                let zeros = Bytes::from_static(&[0; 512]);
                self.blocks.extend((offset..offset + length).step_by(512).map(|at| (at, zeros.clone())));
            }
            Operation::Zero { offset, length, allocate: false, .. } => {
                self.blocks.retain(|at, _| !(offset..offset + length).contains(at));
            }
            Operation::CompareAndWrite { offset, expected, data } => {
                if let Some(at) = self.read(offset, 512).iter().zip(&expected).position(|(a, b)| a != b) {
                    return Outcome::Differs { at: at as u32 };
                }
                self.blocks.insert(offset, data);
            }
            Operation::Cache { .. } | Operation::Flush => {}
        }
        Outcome::Done
    }
}
