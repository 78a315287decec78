//! Where received bytes go. Requests stay in that memory until they are answered, and keep all of it alive.

use crate::upstream::READ_BYTES;
use bytes::BytesMut;

/// The least room for a read, if it is unknown how much will arrive.
const ROOM_BYTES_MIN: usize = 16 * 1024;

/// Makes room for the `missing` bytes of a message that has begun, or for new messages if that is zero.
pub(crate) fn make(input: &mut BytesMut, missing: usize) {
    // Memory that nothing refers to is used again from its start, which is still in the processor's cache.
    if input.is_empty() && input.try_reclaim(READ_BYTES) {
        return;
    }
    let needed = if missing > 0 { missing } else { ROOM_BYTES_MIN };
    // Little room follows a large message, so that little of the next one has to be moved.
    let wanted = READ_BYTES.max(missing + ROOM_BYTES_MIN);
    if input.capacity() - input.len() < needed && !input.try_reclaim(wanted) {
        // `reserve` might double the memory, and copy what has been passed on already.
        let mut larger = BytesMut::with_capacity(input.len() + wanted);
        larger.extend_from_slice(&input[..]);
        *input = larger;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unanswered_requests_share_memory_which_is_then_used_again() {
        let mut input = BytesMut::new();
        let mut receive = || {
            make(&mut input, 0);
            input.resize(4096, 0);
            input.split().freeze()
        };
        let first = receive();
        let second = receive();
        assert_eq!(second.as_ptr(), first.as_ptr_range().end);
        let start = first.as_ptr();
        drop((first, second));
        let third = receive();
        assert_eq!(third.as_ptr(), start);
    }

    #[test]
    fn a_large_message_is_moved_only_at_its_beginning() {
        const BYTES: usize = 1 << 20;
        let mut input = BytesMut::from(&b"head"[..]);
        make(&mut input, BYTES - 4);
        let memory = (input.as_ptr(), input.capacity());
        for missing in [BYTES / 2, 28, 1] {
            input.resize(BYTES - missing, 0);
            make(&mut input, missing);
            assert_eq!((input.as_ptr(), input.capacity()), memory);
        }
        assert!(input.starts_with(b"head"));
    }
}
