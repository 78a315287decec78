//! An initiator that sends single PDUs (RFC 7143, section 11), right or wrong. It knows neither CHAP nor digests.

use super::Disk;
use crate::dev::PATIENCE;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicU32, Ordering};

/// The first byte of a PDU (11.2.1.2).
#[expect(missing_docs, reason = "the standard's names")]
pub mod opcode {
    pub const IMMEDIATE: u8 = 0x40;
    pub const COMMAND: u8 = 0x01;
    pub const LOGIN: u8 = IMMEDIATE | 0x03;
    pub const DATA_OUT: u8 = 0x05;
    pub const NOP_IN: u8 = 0x20;
    pub const RESPONSE: u8 = 0x21;
    pub const LOGIN_RESPONSE: u8 = 0x23;
    pub const DATA_IN: u8 = 0x25;
    pub const R2T: u8 = 0x31;
    pub const REJECT: u8 = 0x3f;
}

/// The second byte.
#[expect(missing_docs, reason = "the standard's names")]
pub mod flag {
    pub const FINAL: u8 = 0x80;
    pub const READ: u8 = 0x40;
    pub const WRITE: u8 = 0x20;
    pub const SIMPLE: u8 = 0x01;
    pub const LOGIN_CONTINUES: u8 = 0x44;
    pub const LOGIN_TO_FULL_FEATURE: u8 = 0x87;
}

/// The offsets of the header's words.
#[expect(missing_docs, reason = "the standard's names")]
pub mod field {
    pub const LENGTHS: usize = 4;
    pub const ISID: usize = 8;
    pub const TSIH: usize = 12;
    pub const TASK_TAG: usize = 16;
    pub const EXPECTED_LENGTH: usize = 20;
    pub const TRANSFER_TAG: usize = 20;
    pub const CMD_SN: usize = 24;
    pub const CDB: usize = 32;
    pub const LOGIN_STATUS: usize = 36;
    pub const BUFFER_OFFSET: usize = 40;
}

/// A PDU in either direction.
#[derive(Clone, Debug)]
pub struct Pdu {
    /// The basic header segment.
    pub header: [u8; 48],
    /// The data segment, without padding.
    pub data: Vec<u8>,
}

impl Pdu {
    /// A PDU whose other fields are zero.
    pub fn new(opcode: u8, flags: u8, data: &[u8]) -> Self {
        let mut header = [0; 48];
        (header[0], header[1]) = (opcode, flags);
        Self { header, data: data.to_vec() }.with(field::LENGTHS, data.len() as u32)
    }

    /// A whole login in one PDU, with a new ISID. Spaces separate the keys.
    pub fn login(keys: &str) -> Self {
        static ISID: AtomicU32 = AtomicU32::new(0x8000_0000);
        let text = keys.replace(' ', "\0") + "\0";
        Self::new(opcode::LOGIN, flag::LOGIN_TO_FULL_FEATURE, text.as_bytes())
            .with(field::ISID, ISID.fetch_add(1, Ordering::Relaxed))
    }

    /// Sets a word of the header.
    pub fn with(mut self, field: usize, value: u32) -> Self {
        self.header[field..field + 4].copy_from_slice(&value.to_be_bytes());
        self
    }

    /// A word of the header.
    pub fn word(&self, field: usize) -> u32 {
        u32::from_be_bytes(self.header[field..field + 4].try_into().expect("four bytes"))
    }

    /// The opcode of a target's PDU.
    pub fn opcode(&self) -> u8 {
        self.header[0]
    }

    /// The class and the detail of a login response's status.
    pub fn login_status(&self) -> [u8; 2] {
        [self.header[field::LOGIN_STATUS], self.header[field::LOGIN_STATUS + 1]]
    }

    /// The value of a key in a login response.
    pub fn key(&self, name: &str) -> Option<&str> {
        let mut pairs = str::from_utf8(&self.data).ok()?.split('\0');
        pairs.find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
    }

    /// The sense key, code and qualifier of a SCSI response; `None` if its status is GOOD.
    #[track_caller]
    pub fn sense(&self) -> Option<[u8; 3]> {
        assert_eq!(self.opcode(), opcode::RESPONSE, "{self:?}");
        (self.header[3] != 0).then(|| [self.data[4] & 0x0f, self.data[14], self.data[15]])
    }
}

/// A connection to a portal.
pub struct Connection {
    stream: TcpStream,
    cmd_sn: u32,
}

impl Connection {
    /// Connects, and sends nothing.
    #[track_caller]
    pub fn open(portal: SocketAddr) -> Self {
        let stream = TcpStream::connect(portal).expect("the portal listens");
        let timed = stream.set_read_timeout(Some(PATIENCE)).and(stream.set_write_timeout(Some(PATIENCE)));
        timed.and(stream.set_nodelay(true)).expect("a socket takes options");
        Self { stream, cmd_sn: 0 }
    }

    /// Tries to log in, and returns the response.
    #[track_caller]
    pub fn login(disk: &Disk, initiator: &str) -> (Self, Pdu) {
        let mut connection = Self::open(disk.portal);
        connection.send(&Pdu::login(&format!("InitiatorName={initiator} TargetName={}", disk.target)));
        let response = connection.receive().expect("a login response");
        (connection, response)
    }

    /// Logs in, and takes the unit attention of a new session.
    #[track_caller]
    pub fn session(disk: &Disk, initiator: &str) -> Self {
        let (mut connection, response) = Self::login(disk, initiator);
        assert_eq!(response.login_status(), [0, 0]);
        assert_eq!(connection.test_unit_ready(), Some([0x06, 0x29, 0x00]));
        connection
    }

    /// Sends bytes. If the target has closed the connection, [`Connection::receive`] shows it.
    pub fn send_bytes(&mut self, bytes: &[u8]) {
        let _ = self.stream.write_all(bytes);
    }

    /// The same for a PDU.
    pub fn send(&mut self, pdu: &Pdu) {
        let mut bytes = [&pdu.header[..], &pdu.data].concat();
        bytes.resize(bytes.len().next_multiple_of(4), 0);
        self.send_bytes(&bytes);
    }

    /// The next PDU that is no NOP-In; `None` if the target has closed the connection.
    ///
    /// # Panics
    /// If the target stays silent.
    #[track_caller]
    pub fn receive(&mut self) -> Option<Pdu> {
        loop {
            match self.read() {
                Ok(pdu) if pdu.opcode() == opcode::NOP_IN => {}
                Ok(pdu) => return Some(pdu),
                Err(error) if error.kind() == ErrorKind::WouldBlock => panic!("the target stays silent"),
                Err(_) => return None,
            }
        }
    }

    fn read(&mut self) -> io::Result<Pdu> {
        let mut pdu = Pdu::new(0, 0, &[]);
        self.stream.read_exact(&mut pdu.header)?;
        let length = pdu.word(field::LENGTHS) as usize;
        pdu.data.resize(length.next_multiple_of(4), 0);
        self.stream.read_exact(&mut pdu.data)?;
        pdu.data.truncate(length);
        Ok(pdu)
    }

    /// Sends a SCSI command with immediate data.
    pub fn command(&mut self, cdb: &[u8], direction: u8, expected_bytes: u32, data: &[u8]) {
        let mut pdu = Pdu::new(opcode::COMMAND, flag::FINAL | flag::SIMPLE | direction, data)
            .with(field::TASK_TAG, self.cmd_sn)
            .with(field::EXPECTED_LENGTH, expected_bytes)
            .with(field::CMD_SN, self.cmd_sn);
        pdu.header[field::CDB..][..cdb.len()].copy_from_slice(cdb);
        self.cmd_sn += 1;
        self.send(&pdu);
    }

    /// Sends READ (10).
    pub fn send_read(&mut self, block: u32, blocks: u16) {
        self.command(&cdb_10(0x28, block, blocks), flag::READ, u32::from(blocks) * 512, &[]);
    }

    /// Sends WRITE (10) with the beginning of its data.
    pub fn send_write(&mut self, block: u32, blocks: u16, data: &[u8]) {
        self.command(&cdb_10(0x2a, block, blocks), flag::WRITE, u32::from(blocks) * 512, data);
    }

    /// The [`Pdu::sense`] of the next response.
    #[track_caller]
    pub fn sense(&mut self) -> Option<[u8; 3]> {
        self.receive().expect("a response").sense()
    }

    /// Reads a page with INQUIRY.
    #[track_caller]
    pub fn vital_product_data(&mut self, page: u8) -> Vec<u8> {
        self.command(&[0x12, 1, page, 4, 0, 0], flag::READ, 1024, &[]);
        self.receive().filter(|answer| answer.opcode() == opcode::DATA_IN).expect("the page").data
    }

    /// Sends WRITE SAME (10) with zeros.
    pub fn send_zeros(&mut self, block: u32, blocks: u16, unmap: bool) {
        let mut cdb = cdb_10(0x41, block, blocks);
        cdb[1] = u8::from(unmap) << 3;
        self.command(&cdb, flag::WRITE, 512, &[0; 512]);
    }

    /// The first descriptor of GET LBA STATUS: its number of blocks, and whether they are mapped.
    #[track_caller]
    pub fn lba_status(&mut self, block: u64) -> (u32, bool) {
        self.command(
            &[&[0x9e, 0x12][..], &block.to_be_bytes(), &[0, 0, 0, 24]].concat(),
            flag::READ,
            24,
            &[],
        );
        let data = self.receive().filter(|answer| answer.opcode() == opcode::DATA_IN).expect("a status").data;
        assert_eq!(data[8..16], block.to_be_bytes());
        (u32::from_be_bytes([data[16], data[17], data[18], data[19]]), data[20] == 0)
    }

    /// Sends TEST UNIT READY, and returns its sense.
    #[track_caller]
    pub fn test_unit_ready(&mut self) -> Option<[u8; 3]> {
        self.command(&[0; 6], 0, 0, &[]);
        self.sense()
    }
}

fn cdb_10(operation: u8, block: u32, blocks: u16) -> Vec<u8> {
    [&[operation, 0][..], &block.to_be_bytes(), &[0], &blocks.to_be_bytes(), &[0]].concat()
}
