//! The buffers of fills' replies. They are used again, because new memory must be mapped and cleared.

use bytes::{Bytes, BytesMut};
use quoin_types::limits::READ_BYTES_MAX;

/// As many as there can be full-sized fills under way.
const KEPT_MAX: usize = (super::FILLS_BYTES_MAX / (2 * READ_BYTES_MAX)) as usize;

/// A buffer is free once its reply has been dropped.
#[derive(Default)]
pub(super) struct Buffers(Vec<Bytes>);

impl Buffers {
    /// It may contain another volume's data, so all of it must be overwritten.
    pub(super) fn take(&mut self, length: usize) -> BytesMut {
        let free = self.0.iter().rposition(Bytes::is_unique);
        let mut buffer = match free.and_then(|at| self.0.remove(at).try_into_mut().ok()) {
            Some(buffer) if buffer.capacity() >= length => buffer,
            _ => BytesMut::with_capacity(length),
        };
        buffer.resize(length, 0);
        buffer
    }

    pub(super) fn lend(&mut self, buffer: BytesMut) -> Bytes {
        let data = buffer.freeze();
        if self.0.len() < KEPT_MAX {
            self.0.push(data.clone());
        }
        data
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buffer_is_used_again_once_its_reply_is_gone() {
        let mut buffers = Buffers::default();
        let reply = buffers.lend(BytesMut::from(&b"used"[..]));
        assert_eq!(buffers.take(3).to_vec(), b"\0\0\0");
        drop(reply);
        assert_eq!(buffers.take(3).to_vec(), b"use");
    }
}
