//! The target for the encodings of the files that users name.

const MARK: char = '\u{feff}';

/// Any bytes as a file, and any text in each encoding.
pub(crate) fn encodings(input: &[u8]) {
    if let Ok(text) = quoin_input::text(input) {
        assert!(text.len() <= input.len() * 3 / 2);
    }
    let text = String::from_utf8_lossy(input).replace(MARK, "");
    let marked = format!("{MARK}{text}");
    let utf16 = |unit: fn(u16) -> [u8; 2]| Vec::from_iter(marked.encode_utf16().flat_map(unit));
    for file in
        [text.as_str().into(), marked.as_str().into(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)]
    {
        assert_eq!(*quoin_input::text(&file).expect("a known encoding"), text);
    }
}
