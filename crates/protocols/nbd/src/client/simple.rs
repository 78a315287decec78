//! The headers of requests and of simple replies (proto.md, "Request message" and "Simple reply message").

use super::RelayError;
use super::relay::{REPLY_BYTES, REQUEST_BYTES};
use crate::spec::{command, command_flag, magic};
use bytes::{Buf, BufMut, BytesMut};

/// What a client asks for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Command {
    /// `NBD_CMD_READ`.
    Read,
    /// `NBD_CMD_WRITE`.
    Write {
        /// Whether the data must be durable before the reply.
        fua: bool,
    },
    /// `NBD_CMD_FLUSH`.
    Flush,
    /// `NBD_CMD_TRIM`.
    Trim,
    /// `NBD_CMD_WRITE_ZEROES`.
    WriteZeroes,
    /// `NBD_CMD_BLOCK_STATUS`.
    BlockStatus,
}

impl Command {
    /// The header of a request. The data of a write follows it.
    pub fn header(self, cookie: u64, offset: u64, length: u32) -> BytesMut {
        let mut header = BytesMut::with_capacity(REQUEST_BYTES);
        header.put_u32(magic::REQUEST);
        header.put_u16(if matches!(self, Self::Write { fua: true }) { command_flag::FUA } else { 0 });
        header.put_u16(match self {
            Self::Read => command::READ,
            Self::Write { .. } => command::WRITE,
            Self::Flush => command::FLUSH,
            Self::Trim => command::TRIM,
            Self::WriteZeroes => command::WRITE_ZEROES,
            Self::BlockStatus => command::BLOCK_STATUS,
        });
        header.put_u64(cookie);
        header.put_u64(offset);
        header.put_u32(length);
        header
    }
}

/// The header of a simple reply. The data of a successful read follows it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SimpleReply {
    /// The server's error, or 0.
    pub errno: u32,
    /// The cookie of the request.
    pub cookie: u64,
}

impl SimpleReply {
    /// The length of the header.
    pub const BYTES: usize = REPLY_BYTES;

    /// Parses a header.
    ///
    /// # Errors
    ///
    /// It is not that of a simple reply.
    pub fn parse(header: &[u8; REPLY_BYTES]) -> Result<Self, RelayError> {
        let mut rest = &header[..];
        match rest.get_u32() {
            magic::SIMPLE_REPLY => Ok(Self { errno: rest.get_u32(), cookie: rest.get_u64() }),
            found => Err(RelayError::ReplyMagic(found)),
        }
    }
}
