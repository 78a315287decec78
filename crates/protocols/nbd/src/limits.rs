//! The bounds on what a client can make the server hold, and on strings that are sent.

/// The longest string of the protocol, in bytes (proto.md, "Conventions"): names, descriptions, messages.
pub const STRING_BYTES_MAX: usize = 4096;

/// The maximum payload that every client may assume without being told, in bytes (proto.md, "Size constraints").
pub const PAYLOAD_BYTES_DEFAULT: u32 = 32 << 20;

/// The greatest maximum payload that an export can advertise, in bytes. A session never waits with more than this and a
/// header in its input.
pub const PAYLOAD_BYTES_MAX: u32 = 64 << 20;

/// The limits of one session. An option or payload that is only slightly too long is refused with an answer. Beyond the
/// limits the session ends, because the client seems hostile or speaks another protocol (proto.md, "Termination of the
/// session during option haggling").
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limits {
    /// The most option data that is kept until it is complete, in bytes. A longer `NBD_OPT_INFO` or `NBD_OPT_GO` is
    /// discarded as it arrives, then answered with `NBD_REP_ERR_TOO_BIG`. A longer `NBD_OPT_EXPORT_NAME` ends the
    /// session, because it cannot be answered with an error.
    pub option_bytes_max: u32,
    /// The most option data that is discarded in order to answer, in bytes. A longer option ends the session.
    pub option_discard_bytes_max: u32,
    /// The most options in one handshake. One more ends the session, which might otherwise never end.
    pub options_max: u32,
    /// The most payload of a refused write that is discarded in order to answer, in bytes. A longer payload ends the
    /// session, unless the export's maximum payload allows it. The specification asks servers to tolerate 32 MiB.
    pub payload_discard_bytes_max: u32,
}

impl Default for Limits {
    /// 8 KiB of an option are kept (the longest name and 2,045 information requests), and 64 KiB discarded. 16,384
    /// options, for clients that list thousands of exports and ask about each. 64 MiB of payload are discarded: twice
    /// what the specification asks servers to tolerate.
    fn default() -> Self {
        Self {
            option_bytes_max: 8 << 10,
            option_discard_bytes_max: 64 << 10,
            options_max: 16 << 10,
            payload_discard_bytes_max: 64 << 20,
        }
    }
}

/// The longest prefix of `text` that the protocol allows: without NUL, at most [`STRING_BYTES_MAX`] bytes, and cut
/// between characters.
pub(crate) fn sendable(text: &str) -> &str {
    let text = text.split('\0').next().unwrap_or_default();
    &text[..text.floor_char_boundary(STRING_BYTES_MAX)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_cut_between_characters_and_before_a_nul() {
        assert_eq!(sendable("plain"), "plain");
        assert_eq!(sendable("before\0after"), "before");
        let long = format!("x{}", "ü".repeat(STRING_BYTES_MAX));
        assert_eq!(sendable(&long).len(), STRING_BYTES_MAX - 1);
    }
}
