//! Where the data of one command is kept while it arrives. It always arrives in order.

use super::event::Buffer;
use bytes::{Buf, Bytes, BytesMut};

/// The data of one command.
pub(super) enum Store {
    /// Unsolicited data that the caller has not asked for yet.
    Held(BytesMut),
    /// The caller wants this many bytes, and has given no memory.
    Heap(BytesMut, usize),
    /// The caller wants this memory filled.
    Landing(Box<dyn Buffer>),
    /// Nobody wants any more.
    Closed,
}

impl Store {
    /// Takes what it can of the `left` bytes of a data segment from the input, and says how much that was. A first
    /// segment is only taken whole, because then it needs no copy.
    pub(super) fn take(&mut self, input: &mut BytesMut, left: usize) -> usize {
        let bytes = left.min(input.len());
        match self {
            Self::Held(data) | Self::Heap(data, _) if data.capacity() == 0 => {
                if bytes == left && left > 0 {
                    *data = input.split_to(bytes);
                }
                return data.len();
            }
            Self::Held(data) | Self::Heap(data, _) => data.extend_from_slice(&input[..bytes]),
            Self::Landing(buffer) => fill(&mut **buffer, &input[..bytes]),
            Self::Closed => {}
        }
        input.advance(bytes);
        bytes
    }

    /// The caller wants `bytes`, of which `unsolicited_bytes` come without being asked for.
    pub(super) fn grant(&mut self, bytes: usize, unsolicited_bytes: usize, buffer: Option<Box<dyn Buffer>>) {
        let Self::Held(mut data) = std::mem::replace(self, Self::Closed) else {
            panic!("the data was asked for before");
        };
        *self = if let Some(mut buffer) = buffer {
            assert_eq!(buffer.unfilled().len(), bytes, "the buffer has the length of the data");
            fill(&mut *buffer, &data);
            Self::Landing(buffer)
        } else {
            if bytes > unsolicited_bytes {
                data.reserve(bytes - data.len());
            }
            Self::Heap(data, bytes)
        };
    }

    /// The data that the caller wants, when all of it has arrived.
    pub(super) fn finish(&mut self) -> Option<Bytes> {
        match std::mem::replace(self, Self::Closed) {
            Self::Heap(mut data, bytes) => {
                data.truncate(bytes);
                Some(data.freeze())
            }
            Self::Landing(buffer) => Some(buffer.freeze()),
            unwanted => {
                *self = unwanted;
                None
            }
        }
    }

    /// How much is held that the caller has not asked for.
    pub(super) fn held_bytes(&self) -> usize {
        if let Self::Held(data) = self { data.len() } else { 0 }
    }
}

/// What does not fit is more than the command needs.
fn fill(buffer: &mut dyn Buffer, data: &[u8]) {
    let room = buffer.unfilled();
    let bytes = room.len().min(data.len());
    room[..bytes].copy_from_slice(&data[..bytes]);
    buffer.advance(bytes);
}
