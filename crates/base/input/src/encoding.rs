//! Turns a file's bytes into text. It never guesses: only a byte order mark says that a file is in UTF-16.

use encoding_rs::{DecoderResult, UTF_8};
use std::io::{self, ErrorKind};
use zeroize::Zeroizing;

/// Decodes UTF-8, or UTF-16 with a byte order mark. The result has no such mark.
///
/// # Errors
/// [`ErrorKind::InvalidData`], with the encoding and the line.
pub fn text(bytes: &[u8]) -> io::Result<Zeroizing<String>> {
    let mut decoder = UTF_8.new_decoder();
    // The decoder never makes the text grow, so no copy of a secret is left behind.
    let room =
        decoder.max_utf8_buffer_length_without_replacement(bytes.len()).ok_or(ErrorKind::FileTooLarge)?;
    let mut text = Zeroizing::new(String::with_capacity(room));
    if decoder.decode_to_string_without_replacement(bytes, &mut text, true).0 == DecoderResult::InputEmpty {
        return Ok(text);
    }
    let (encoding, line) = (decoder.encoding().name(), text.split('\n').count());
    let why =
        format!("it is not {encoding}: line {line} has binary data, or a character in another encoding");
    Err(io::Error::new(ErrorKind::InvalidData, why))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn text_with_a_mark_is_the_same_in_every_encoding() {
        for plain in ["# für 🦀\r\nkey = 1", "", &"€".repeat(1000)] {
            let marked = format!("\u{feff}{plain}");
            let (little, big) = (utf16(&marked, u16::to_le_bytes), utf16(&marked, u16::to_be_bytes));
            for bytes in [plain.into(), marked.into(), little, big] {
                assert_eq!(*text(&bytes).unwrap(), plain);
            }
        }
    }

    #[test]
    fn a_refusal_names_the_encoding_and_the_line() {
        for (bytes, why) in [
            (&b"a\n# f\xfcr"[..], "not UTF-8: line 2"),
            (b"a\xc3", "not UTF-8: line 1"),
            (b"\xff\xfea\0\n\0b", "not UTF-16LE: line 2"),
            (b"\xfe\xff\xd8\0\0a", "not UTF-16BE: line 1"),
        ] {
            let said = text(bytes).unwrap_err().to_string();
            assert!(said.contains(why), "{said}");
        }
    }
}
