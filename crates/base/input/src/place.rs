//! Describes where a parser has stopped in a text.

/// Characters that look like others or like nothing. Most come with text from web pages and word processors.
const DISGUISED: [(&str, &str); 4] = [
    ("\0", "zeros, like binary data or UTF-16 without a byte order mark"),
    ("\u{a0}\u{2007}\u{2009}\u{202f}\u{3000}", "an unusual kind of space"),
    ("\u{ad}\u{200b}\u{200e}\u{200f}\u{2060}\u{feff}", "an invisible character"),
    ("‘’“”„", "curly quotes"),
];

/// `line 7`, for the byte at `offset`. If that line has a character that only looks right, this says so too.
pub fn place(text: &str, offset: usize) -> String {
    let before = &text.as_bytes()[..offset.min(text.len())];
    let number = before.split(|byte| *byte == b'\n').count();
    let line = text.lines().nth(number - 1).unwrap_or_default();
    let found = DISGUISED.iter().find(|(characters, _)| line.contains(|one| characters.contains(one)));
    found.map_or_else(|| format!("line {number}"), |(_, name)| format!("line {number}, which has {name}"))
}
