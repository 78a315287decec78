//! Reads the files that users name: up to a limit, and in the encodings in which editors and shells save them.
//!
//! It parses only [`fstab`] and [`mountinfo`]. Any file may have a secret, so no error repeats its content, and its
//! buffers are wiped. An error continues "cannot read FILE: ".

mod encoding;
pub mod fstab;
pub mod mountinfo;
mod place;

pub use encoding::text;
pub use place::place;

use std::fs::File;
use std::io::{self, ErrorKind, IsTerminal, Read, Seek, SeekFrom};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::Path;
use zeroize::Zeroizing;

/// The limit for all text. The largest that people have are bundles of CAs with a quarter of a MiB, and this is enough
/// for an identity with some 100,000 revocations.
pub const TEXT_BYTES_MAX: u64 = 8 << 20;
/// The room for input of unknown size. A buffer that grows leaves copies behind, and every key fits into this one.
const STREAM_BYTES: u64 = 16 << 10;
/// The device number of `/dev/null`, which people give for an empty file.
const NULL_DEVICE: u64 = 0x103;

/// Reads a file or a pipe as it is.
///
/// # Errors
/// Those of the kernel; or it is a directory, a device like `/dev/zero`, or larger than `bytes_max`.
pub fn read(path: &Path, bytes_max: u64) -> io::Result<Zeroizing<Vec<u8>>> {
    let mut file = File::open(path)?;
    let metadata = file.metadata()?;
    let kind = metadata.file_type();
    if kind.is_dir() {
        return Err(io::Error::new(ErrorKind::IsADirectory, "it is a directory, and not a file"));
    }
    if kind.is_char_device() && metadata.rdev() != NULL_DEVICE && !file.is_terminal() {
        return Err(io::Error::new(ErrorKind::InvalidInput, "it is a device, and not a file"));
    }
    // A small disk is one of the ways to hand a token to a virtual machine.
    if kind.is_block_device() {
        if file.seek(SeekFrom::End(0))? > bytes_max {
            return Err(io::Error::new(ErrorKind::InvalidInput, "it is a disk, and not a file"));
        }
        file.rewind()?;
    }
    match metadata.len() {
        0 => read_stream(file, bytes_max),
        bytes if bytes > bytes_max => Err(too_large(bytes_max)),
        bytes => read_up_to(file, bytes, bytes_max),
    }
}

/// The same for what is already open, such as standard input.
///
/// # Errors
/// Those of the stream; or it has more than `bytes_max`.
pub fn read_stream(stream: impl Read, bytes_max: u64) -> io::Result<Zeroizing<Vec<u8>>> {
    read_up_to(stream, STREAM_BYTES, bytes_max)
}

/// Reads a file or a pipe as [`text`].
///
/// # Errors
/// Those of [`read`] and [`text`].
pub fn read_text(path: &Path) -> io::Result<Zeroizing<String>> {
    text(&read(path, TEXT_BYTES_MAX)?)
}

fn read_up_to(stream: impl Read, bytes_expected: u64, bytes_max: u64) -> io::Result<Zeroizing<Vec<u8>>> {
    let mut bytes = Zeroizing::new(Vec::with_capacity(bytes_expected as usize + 1));
    let length = stream.take(bytes_max + 1).read_to_end(&mut bytes)?;
    if length as u64 > bytes_max { Err(too_large(bytes_max)) } else { Ok(bytes) }
}

fn too_large(bytes_max: u64) -> io::Error {
    io::Error::new(ErrorKind::FileTooLarge, format!("it is larger than the limit of {} MiB", bytes_max >> 20))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn the_limit_is_exact_for_files_and_streams() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (bytes, expected) in [(MIB, Ok(MIB)), (MIB + 1, Err(ErrorKind::FileTooLarge))] {
            file.as_file().set_len(bytes).unwrap();
            for read in [read(file.path(), MIB), read_stream(io::repeat(0).take(bytes), MIB)] {
                assert_eq!(read.map(|bytes| bytes.len() as u64).map_err(|error| error.kind()), expected);
            }
        }
        assert!(read_stream(io::repeat(0), MIB).unwrap_err().to_string().contains("limit of 1 MiB"));
    }

    #[test]
    fn the_null_device_is_an_empty_file() {
        assert_eq!(*read_text(Path::new("/dev/null")).unwrap(), "");
    }
}
