//! Replies in both styles, as a client receives them (proto.md, "Structured reply chunk message").

use super::SimpleReply;
use crate::StatusExtent;
use crate::limits::PAYLOAD_BYTES_DEFAULT;
use crate::spec::{chunk, magic};
use bytes::Buf;

/// Every type of chunk with this bit is an error, also one that the client does not know.
const ERROR_BIT: u16 = 1 << 15;

/// The server has violated the protocol.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the server's reply is not valid NBD")]
pub struct Malformed;

/// A simple reply, or one chunk of a structured one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReplyPart {
    /// The cookie of the request.
    pub cookie: u64,
    /// Whether it completes the reply.
    pub is_last: bool,
    /// What it says.
    pub content: Content,
}

/// What a part of a reply says. Offsets and lengths are in bytes, and nothing has compared them with the request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Content {
    /// A simple reply without an error. If the request was a read, all its data follows.
    Simple,
    /// Nothing.
    None,
    /// So much data follows.
    Data {
        /// Its place in the export.
        offset: u64,
        /// Its length.
        len: u32,
    },
    /// This range reads as zeroes.
    Hole {
        /// Its place in the export.
        offset: u64,
        /// Its length.
        len: u32,
    },
    /// The status of the ranges from the request's offset on. There is at least one, and none is empty.
    Extents(Vec<StatusExtent>),
    /// The request has failed with this error number.
    Error(u32),
}

impl ReplyPart {
    /// Takes one part, except for the data of a read. `receive` fills a buffer with the next bytes from the server.
    ///
    /// # Errors
    /// One of `receive`, or [`Malformed`]. The connection is of no more use.
    pub fn read<E: From<Malformed>>(mut receive: impl FnMut(&mut [u8]) -> Result<(), E>) -> Result<Self, E> {
        let mut header = [0; SimpleReply::BYTES];
        receive(&mut header)?;
        if let Ok(SimpleReply { errno, cookie }) = SimpleReply::parse(&header) {
            let content = if errno == 0 { Content::Simple } else { Content::Error(errno) };
            return Ok(Self { cookie, is_last: true, content });
        }
        let mut header = &header[..];
        if header.get_u32() != magic::STRUCTURED_REPLY {
            return Err(Malformed.into());
        }
        let (flags, kind, cookie) = (header.get_u16(), header.get_u16(), header.get_u64());
        let mut len = [0; 4];
        receive(&mut len)?;
        let len = u32::from_be_bytes(len);
        let taken = if kind == chunk::OFFSET_DATA { len.min(8) } else { len };
        if taken > PAYLOAD_BYTES_DEFAULT {
            return Err(Malformed.into());
        }
        let mut payload = vec![0; taken as usize];
        receive(&mut payload)?;
        let content = content(kind, &payload, len - taken).ok_or(Malformed)?;
        Ok(Self { cookie, is_last: flags & chunk::FLAG_DONE != 0, content })
    }
}

fn content(kind: u16, mut payload: &[u8], following_bytes: u32) -> Option<Content> {
    Some(match (kind, payload.len()) {
        (chunk::NONE, 0) => Content::None,
        (chunk::OFFSET_DATA, 8) => Content::Data { offset: payload.get_u64(), len: following_bytes },
        (chunk::OFFSET_HOLE, 12) => Content::Hole { offset: payload.get_u64(), len: payload.get_u32() },
        (chunk::BLOCK_STATUS, 12..) if payload.len() % 8 == 4 => {
            let extent = |mut pair: &[u8]| {
                let (len, flags) = (pair.get_u32(), pair.get_u32());
                (len > 0).then_some(StatusExtent { len: len.into(), flags })
            };
            Content::Extents(payload[4..].chunks(8).map(extent).collect::<Option<_>>()?)
        }
        (_, 6..) if kind & ERROR_BIT != 0 => Content::Error(payload.get_u32()),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(mut bytes: &[u8]) -> Result<ReplyPart, Malformed> {
        ReplyPart::read(|buffer| bytes.try_copy_to_slice(buffer).map_err(|_| Malformed))
    }

    fn chunk(kind: u16, len: u32, payload: &[u8]) -> Result<Content, Malformed> {
        let header =
            [&b"\x66\x8e\x33\xef\0\0"[..], &kind.to_be_bytes(), &7u64.to_be_bytes(), &len.to_be_bytes()];
        let part = parsed(&[&header.concat(), payload].concat())?;
        assert_eq!((part.cookie, part.is_last), (7, false));
        Ok(part.content)
    }

    #[test]
    fn both_styles_are_understood() {
        let simple = parsed(b"\x67\x44\x66\x98\0\0\0\x05\0\0\0\0\0\0\0\x07");
        assert_eq!(simple, Ok(ReplyPart { cookie: 7, is_last: true, content: Content::Error(5) }));
        assert_eq!(chunk(1, 520, b"\0\0\0\0\0\0\x10\0"), Ok(Content::Data { offset: 4096, len: 512 }));
        assert_eq!(
            chunk(2, 12, b"\0\0\0\0\0\0\x10\0\0\0\x02\0"),
            Ok(Content::Hole { offset: 4096, len: 512 })
        );
        let extents = vec![StatusExtent { len: 512, flags: 3 }];
        assert_eq!(chunk(5, 12, b"\0\0\0\x09\0\0\x02\0\0\0\0\x03"), Ok(Content::Extents(extents)));
        assert_eq!(chunk(0x80ff, 8, b"\0\0\0\x05\0\x02no"), Ok(Content::Error(5)));
    }

    #[test]
    fn chunks_of_impossible_lengths_or_unknown_types_are_refused() {
        for (kind, len) in
            [(0, 1), (1, 7), (2, 8), (5, 4), (5, 12), (5, 16), (5, u32::MAX), (0x8001, 5), (9, 8)]
        {
            assert_eq!(chunk(kind, len, &[0; 16]), Err(Malformed), "type {kind} with {len} bytes");
        }
    }
}
