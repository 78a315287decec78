//! A protobuf message as a file: a magic number, the format's version, a checksum of the message, and the message.

use crate::ANSWER_BYTES_MAX;
use prost::Message;
use quoin_disk::{Dir, OpenMode};
use std::io;

const VERSION: [u8; 4] = 1_u32.to_le_bytes();

/// Why a file cannot be read.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Unreadable {
    /// Its magic number is another one.
    #[error("it is another kind of file")]
    OtherKind,
    /// Its version is unknown.
    #[error("it was written by a later version")]
    Later,
    /// It does not match its checksum.
    #[error("it is damaged or incomplete")]
    Damaged,
}

/// The contents of a file.
pub fn encode(magic: &[u8; 8], message: &impl Message) -> Vec<u8> {
    let body = message.encode_to_vec();
    [magic.as_slice(), &VERSION, &crc32fast::hash(&body).to_le_bytes(), &body].concat()
}

/// The message in a file.
pub fn decode<M: Message + Default>(magic: &[u8; 8], bytes: &[u8]) -> Result<M, Unreadable> {
    let rest = bytes.strip_prefix(magic).ok_or(Unreadable::OtherKind)?;
    let (header, body) = rest.split_at_checked(8).ok_or(Unreadable::Damaged)?;
    let checksum = header.strip_prefix(&VERSION).ok_or(Unreadable::Later)?;
    if checksum != crc32fast::hash(body).to_le_bytes() {
        return Err(Unreadable::Damaged);
    }
    M::decode(body).map_err(|_| Unreadable::Damaged)
}

/// Reads a file whose message came in one answer of the managers.
pub fn load<M: Message + Default>(dir: &dyn Dir, name: &str, magic: &[u8; 8]) -> io::Result<M> {
    let file = dir.open(name, OpenMode::Existing)?;
    let length = usize::try_from(file.len()?).ok().filter(|length| *length <= ANSWER_BYTES_MAX);
    let mut bytes = vec![0; length.ok_or_else(|| io::Error::other(Unreadable::OtherKind))?];
    file.read_at(&mut bytes, 0)?;
    decode(magic, &bytes).map_err(io::Error::other)
}

/// Replaces a file durably.
///
/// # Errors
/// The disk is full or has failed. It then has the former file or this one.
pub fn save(dir: &dyn Dir, name: &str, magic: &[u8; 8], message: &impl Message) -> io::Result<()> {
    let new_name = format!("{name}.new");
    let file = dir.open(&new_name, OpenMode::OpenOrCreate)?;
    file.set_len(0)?;
    file.write_at(&encode(magic, message), 0)?;
    file.sync()?;
    dir.rename(&new_name, name)?;
    dir.sync()
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_api::v1::Catalog;

    #[test]
    fn a_file_that_is_cut_short_or_changed_anywhere_is_refused() {
        let catalog = Catalog { revision: 7, deleted: vec![1, 2], ..Catalog::default() };
        let bytes = encode(b"12345678", &catalog);
        let read = |bytes: &[u8]| decode::<Catalog>(b"12345678", bytes);
        assert_eq!(read(&bytes), Ok(catalog));
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            assert!(read(&changed).is_err() && read(&bytes[..at]).is_err(), "{at}");
        }
    }
}
