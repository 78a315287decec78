//! A protobuf message as a file: a magic number, the format's version, a checksum of the message, and the message.

use prost::Message;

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

pub(crate) fn encode(magic: &[u8; 8], message: &impl Message) -> Vec<u8> {
    let body = message.encode_to_vec();
    [magic.as_slice(), &VERSION, &crc32fast::hash(&body).to_le_bytes(), &body].concat()
}

pub(crate) fn decode<M: Message + Default>(magic: &[u8; 8], bytes: &[u8]) -> Result<M, Unreadable> {
    let rest = bytes.strip_prefix(magic).ok_or(Unreadable::OtherKind)?;
    let (header, body) = rest.split_at_checked(8).ok_or(Unreadable::Damaged)?;
    let checksum = header.strip_prefix(&VERSION).ok_or(Unreadable::Later)?;
    if checksum != crc32fast::hash(body).to_le_bytes() {
        return Err(Unreadable::Damaged);
    }
    M::decode(body).map_err(|_| Unreadable::Damaged)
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
