//! The text format of logins and text requests (6.1): `key=value`, each ended by a zero byte. It knows no keys.

use crate::limits::TEXT_BYTES_MAX;
use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use bytes::{BufMut, BytesMut};
use std::fmt::{Display, Write};

const KEY_BYTES_MAX: usize = 63;

/// The answer to an offer that is not acceptable.
pub(crate) const REJECT: &str = "Reject";
/// The answer to a key that has no meaning in this session.
pub(crate) const IRRELEVANT: &str = "Irrelevant";
/// The answer to an unknown key.
pub(crate) const NOT_UNDERSTOOD: &str = "NotUnderstood";

/// Collects the text of requests, which may be cut anywhere, and bounds how much a negotiation has in all.
#[derive(Default)]
pub(crate) struct Collector {
    text: Vec<u8>,
    total_bytes: usize,
}

impl Collector {
    /// Adds a data segment. `false`: it is too much.
    pub(crate) fn add(&mut self, segment: &[u8]) -> bool {
        self.total_bytes += segment.len();
        let fits = self.total_bytes <= TEXT_BYTES_MAX;
        if fits {
            self.text.extend_from_slice(segment);
        }
        fits
    }

    /// Takes what was collected. `None`: it is malformed.
    pub(crate) fn take(&mut self) -> Option<Pairs> {
        let text = String::from_utf8(std::mem::take(&mut self.text)).ok()?;
        let is_ended = text.is_empty() || text.ends_with('\0');
        let is_pair = |item: &str| item.split_once('=').is_some_and(|(key, _)| is_key(key));
        // Some initiators count the padding as data, which looks like empty items.
        (is_ended && text.split('\0').all(|item| item.is_empty() || is_pair(item))).then_some(Pairs(text))
    }
}

/// Well-formed text.
#[derive(Default)]
pub(crate) struct Pairs(String);

impl Pairs {
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.split('\0').filter_map(|item| item.split_once('='))
    }

    pub(crate) fn get(&self, key: &str) -> Option<&str> {
        self.iter().find(|(other, _)| *other == key).map(|(_, value)| value)
    }
}

fn is_key(key: &str) -> bool {
    (1..=KEY_BYTES_MAX).contains(&key.len())
        && key.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-+@_#".contains(&byte))
}

/// Appends a pair. A zero byte in the value ends it, so that it cannot begin another key.
pub(crate) fn put(out: &mut BytesMut, key: &str, value: impl Display) {
    let start = out.len();
    write!(out, "{key}={value}").expect("the buffer grows");
    if let Some(length) = out[start..].iter().position(|byte| *byte == 0) {
        out.truncate(start + length);
    }
    out.put_u8(0);
}

/// Appends a pair with a binary value.
pub(crate) fn put_binary(out: &mut BytesMut, key: &str, value: &[u8]) {
    put(out, key, format_args!("0x{}", hex::encode(value)));
}

/// A decimal or hexadecimal number.
pub(crate) fn number(value: &str) -> Option<u32> {
    let (digits, radix) = match value.split_at_checked(2) {
        Some(("0x" | "0X", digits)) => (digits, 16),
        _ => (value, 10),
    };
    u32::from_str_radix(digits, radix).ok().filter(|_| !digits.starts_with('+'))
}

pub(crate) fn boolean(value: &str) -> Option<bool> {
    match value {
        "Yes" => Some(true),
        "No" => Some(false),
        _ => None,
    }
}

/// Bytes in hexadecimal or base64.
pub(crate) fn binary(value: &str) -> Option<Vec<u8>> {
    let bytes = match value.split_at_checked(2)? {
        ("0x" | "0X", digits) => hex::decode("0".repeat(digits.len() % 2) + digits).ok(),
        ("0b" | "0B", digits) => STANDARD_NO_PAD.decode(digits.trim_end_matches('=')).ok(),
        _ => None,
    };
    bytes.filter(|bytes| !bytes.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_have_several_spellings() {
        assert_eq!(["512", "0x200", "0X0200"].map(number), [Some(512); 3]);
        assert_eq!(["", "0x", "+1", "-1", "1 ", "4294967296", "€"].map(number), [None; 7]);
        for value in ["0x0aFF", "0Xaff", "0bCv8=", "0BCv8"] {
            assert_eq!(binary(value), Some(vec![0x0a, 0xff]), "{value}");
        }
        for value in ["", "0x", "0b", "0xg0", "aff", "0b*"] {
            assert_eq!(binary(value), None, "{value}");
        }
    }

    #[test]
    fn a_value_cannot_begin_another_key() {
        let mut out = BytesMut::new();
        put(&mut out, "A", "1");
        put(&mut out, "B", "2\0C=3");
        assert_eq!(&out[..], b"A=1\0B=2\0");
    }
}
