//! Undoes what Windows and editors do to text. It never guesses: only a byte order mark says that a file is in UTF-16.

use std::io::{self, ErrorKind};
use zeroize::Zeroizing;

const MARK: &str = "\u{feff}";
const PEM_BEGIN: &[u8] = b"-----BEGIN ";

/// The text of a file, without a byte order mark.
pub(crate) fn text(bytes: &[u8]) -> io::Result<Zeroizing<String>> {
    let converted = from_utf16(bytes);
    let bytes = converted.as_ref().map_or(bytes, |text| text.as_bytes());
    let not_utf8 = |why: String| io::Error::new(ErrorKind::InvalidData, format!("it is not UTF-8: {why}"));
    if bytes.contains(&0) {
        // In UTF-16, every other byte of simple text is zero.
        return Err(match bytes {
            [1..=0x7f, 0, 1..=0x7f, 0, ..] | [0, 1..=0x7f, 0, 1..=0x7f, ..] => {
                not_utf8("it looks like UTF-16 without a byte order mark".to_owned())
            }
            _ => io::Error::new(ErrorKind::InvalidInput, "it has binary data, and not text"),
        });
    }
    let text = str::from_utf8(bytes).map_err(|error| {
        let line = bytes[..error.valid_up_to()].split(|byte| *byte == b'\n').count();
        not_utf8(format!("line {line} has a character in another encoding"))
    })?;
    Ok(Zeroizing::new(text.trim_start_matches(MARK).to_owned()))
}

/// Parsers of PEM pass over a block whose first line begins with a mark or with spaces. In a chain that was joined with
/// `cat`, each part may have a mark. Beside plain blocks, an indented one stays as it is: it may be meant as a comment.
pub(crate) fn armored(bytes: &[u8]) -> Zeroizing<Vec<u8>> {
    let converted =
        from_utf16(bytes).filter(|_| !bytes.windows(PEM_BEGIN.len()).any(|part| part == PEM_BEGIN));
    let bytes = converted.as_ref().map_or(bytes, |text| text.as_bytes());
    let may_be_indented = !lines(bytes).any(|line| line.starts_with(PEM_BEGIN));
    let mut plain = Zeroizing::new(Vec::with_capacity(bytes.len()));
    for line in lines(bytes) {
        let indent = line.iter().take_while(|byte| may_be_indented && b" \t".contains(byte)).count();
        plain.extend_from_slice(&line[indent..]);
    }
    plain
}

/// With their ends, but without byte order marks.
fn lines(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    let lines = bytes.split_inclusive(|byte| *byte == b'\n');
    lines.map(|line| line.strip_prefix(MARK.as_bytes()).unwrap_or(line))
}

/// `None` unless it is valid UTF-16 with a byte order mark.
fn from_utf16(bytes: &[u8]) -> Option<Zeroizing<String>> {
    let (unit, rest): (fn([u8; 2]) -> u16, _) = match bytes {
        [0xff, 0xfe, rest @ ..] => (u16::from_le_bytes, rest),
        [0xfe, 0xff, rest @ ..] => (u16::from_be_bytes, rest),
        _ => return None,
    };
    let (pairs, []) = rest.as_chunks::<2>() else { return None };
    // A unit becomes at most three bytes.
    let mut text = Zeroizing::new(String::with_capacity(3 * pairs.len()));
    for character in char::decode_utf16(pairs.iter().copied().map(unit)) {
        text.push(character.ok()?);
    }
    Some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn text_with_a_mark_is_the_same_in_every_encoding() {
        let plain = "# für 🦀\r\nkey = 1";
        let marked = format!("{MARK}{plain}");
        for bytes in
            [marked.clone().into(), utf16(&marked, u16::to_le_bytes), utf16(&marked, u16::to_be_bytes)]
        {
            assert_eq!(*text(&bytes).unwrap(), plain);
            assert_eq!(*armored(&bytes), plain.as_bytes());
        }
    }

    #[test]
    fn a_refusal_says_what_the_file_has() {
        for (bytes, why) in [
            (utf16("key", u16::to_le_bytes), "UTF-16 without"),
            (utf16("key", u16::to_be_bytes), "UTF-16 without"),
            (b"a\n# f\xfcr".to_vec(), "line 2"),
            (vec![0; 512], "binary data"),
            (b"\xff\xfea\0b".to_vec(), "binary data"),
        ] {
            let said = text(&bytes).unwrap_err().to_string();
            assert!(said.contains(why), "{said}");
        }
    }

    #[test]
    fn blocks_are_made_plain_and_what_is_beside_them_stays() {
        let block = "-----BEGIN A-----\r\nAA==\r\n-----END A-----\r\n";
        assert_eq!(*armored(format!("{MARK}{block}").repeat(2).as_bytes()), block.repeat(2).as_bytes());
        let indented: String = block.split_inclusive('\n').flat_map(|line| [" \t", line]).collect();
        assert_eq!(*armored(indented.as_bytes()), block.as_bytes());
        for before in [&b"f\xfcr\n\0"[..], b"\xff\xfe#\0\n\0", b" -----BEGIN B-----\n"] {
            let file = [before, block.as_bytes()].concat();
            assert_eq!(*armored(&file), file);
        }
    }
}
