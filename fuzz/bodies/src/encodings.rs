//! The target for the encodings of the files that users name.

use quoin_input::{read_armored, read_text};
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::path::Path;

const MARK: char = '\u{feff}';
/// Even in UTF-16, this fits into the smallest pipe.
const INPUT_BYTES_MAX: usize = 2000;

/// Any bytes as a file, and any text in each encoding.
pub(crate) fn encodings(input: &[u8]) {
    let input = &input[..input.len().min(INPUT_BYTES_MAX)];
    if let Ok(text) = from_pipe(input, read_text) {
        assert!(!text.contains('\0') && !text.starts_with(MARK) && text.len() <= input.len() * 3 / 2);
    }
    assert!(from_pipe(input, read_armored).expect("any bytes will do").len() <= input.len() * 3 / 2);

    let text = String::from_utf8_lossy(input).replace(['\0', MARK], "");
    let text = &text[..text.floor_char_boundary(INPUT_BYTES_MAX)];
    let marked = format!("{MARK}{text}");
    let utf16 = |unit: fn(u16) -> [u8; 2]| Vec::from_iter(marked.encode_utf16().flat_map(unit));
    let armored = from_pipe(text.as_bytes(), read_armored).expect("any bytes will do");
    for file in [text.into(), marked.as_str().into(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
        assert_eq!(*from_pipe(&file, read_text).expect("a known encoding"), text);
        // A block of PEM among other bytes counts, even if those could be UTF-16.
        if !file.windows(5).any(|part| part == b"-----") {
            assert_eq!(from_pipe(&file, read_armored).expect("any bytes will do"), armored);
        }
    }
}

fn from_pipe<T>(content: &[u8], read: fn(&Path) -> io::Result<T>) -> io::Result<T> {
    let (reader, mut writer) = io::pipe().expect("a pipe");
    writer.write_all(content).expect("it has room");
    drop(writer);
    read(Path::new(&format!("/proc/self/fd/{}", reader.as_raw_fd())))
}
