//! Objects as a header and pieces, each of which is compressed and sealed by itself.

use super::keys::Key;
use super::{Kind, VERSION};
use crate::error::Error;
use aws_lc_rs::aead::{Aad, LessSafeKey, Nonce};
use bytes::{BufMut, Bytes};

const MAGIC: &[u8; 8] = b"QUOINBAK";
pub(crate) const HEADER_BYTES: usize = 12;
const VERSION_AT: usize = 10;
const TAG_BYTES: usize = 16;
/// What sealing adds to a piece at most: its encoding and the tag.
pub(crate) const OVERHEAD_BYTES: usize = 1 + TAG_BYTES;

const PLAIN: u8 = 0;
const ZSTD: u8 = 1;
const ZSTD_LEVEL: i32 = 1;

const UNVERIFIED: &str = "its content fails verification";
const UNDECODABLE: &str = "its content cannot be decoded";

pub(crate) fn header(kind: Kind) -> [u8; HEADER_BYTES] {
    let mut header = [0; HEADER_BYTES];
    header[..8].copy_from_slice(MAGIC);
    header[8..VERSION_AT].copy_from_slice(&(kind as u16).to_le_bytes());
    header[VERSION_AT..].copy_from_slice(&VERSION.to_le_bytes());
    header
}

/// What a piece's tag covers besides the piece. An index names pieces without their pack's format, and must be able to
/// share those of earlier formats, so that is left out for packs.
fn associated(kind: Kind) -> Aad<Vec<u8>> {
    let covered = if matches!(kind, Kind::Data | Kind::Index) { VERSION_AT } else { HEADER_BYTES };
    Aad::from(header(kind)[..covered].to_vec())
}

/// Checks the header of an object, and returns what follows it. Only `format` can say that a later release has written to
/// the repository. In any other object, a higher number may be damage.
pub(crate) fn body<'a>(name: &str, kind: Kind, object: &'a [u8]) -> Result<&'a [u8], Error> {
    let found = object
        .split_first_chunk::<HEADER_BYTES>()
        .filter(|(found, _)| found[..VERSION_AT] == header(kind)[..VERSION_AT]);
    match found.map(|(found, body)| (u16::from_le_bytes([found[VERSION_AT], found[VERSION_AT + 1]]), body)) {
        Some((VERSION, body)) => Ok(body),
        Some((version, _)) if version > VERSION && kind == Kind::Format => Err(Error::Newer { version }),
        _ => Err(Error::damaged(name, "its header is wrong")),
    }
}

fn nonce(offset: usize) -> Nonce {
    let mut nonce = [0; 12];
    nonce[..8].copy_from_slice(&(offset as u64).to_le_bytes());
    Nonce::assume_unique_for_key(nonce)
}

/// An object that is being put together. Pieces can only be appended, so no offset is used as a nonce twice.
pub(crate) struct Sealer {
    kind: Kind,
    cipher: LessSafeKey,
    compressor: zstd::bulk::Compressor<'static>,
    bytes: Vec<u8>,
}

impl Sealer {
    pub(crate) fn new(key: &Key, name: &str, kind: Kind) -> Self {
        let compressor = zstd::bulk::Compressor::new(ZSTD_LEVEL).expect("the level is valid");
        Self { kind, cipher: key.cipher(name), compressor, bytes: header(kind).to_vec() }
    }

    /// The offset of the next piece.
    pub(crate) fn offset(&self) -> usize {
        self.bytes.len()
    }

    /// Appends a piece, and returns its length.
    pub(crate) fn push(&mut self, content: &[u8]) -> usize {
        let offset = self.offset();
        // A key is random, and no copy of it should stay in the compressor's memory.
        let compressed = (self.kind != Kind::Key).then(|| self.compressor.compress(content).ok()).flatten();
        let (encoding, encoded) = match &compressed {
            Some(compressed) if compressed.len() < content.len() => (ZSTD, &compressed[..]),
            _ => (PLAIN, content),
        };
        self.bytes.reserve(encoded.len() + OVERHEAD_BYTES);
        self.bytes.put_u8(encoding);
        self.bytes.put_slice(encoded);
        let (aad, piece) = (associated(self.kind), &mut self.bytes[offset..]);
        let tag =
            self.cipher.seal_in_place_separate_tag(nonce(offset), aad, piece).expect("a piece is short");
        self.bytes.put_slice(tag.as_ref());
        self.offset() - offset
    }

    /// The object, with these bytes behind its last piece.
    pub(crate) fn finish(mut self, footer: &[u8]) -> Bytes {
        self.bytes.put_slice(footer);
        self.bytes.shrink_to_fit();
        self.bytes.into()
    }
}

/// What [`Opener::open_into`] reuses from piece to piece.
#[derive(Default)]
pub(crate) struct Scratch {
    decrypted: Vec<u8>,
    decompressor: zstd::bulk::Decompressor<'static>,
}

/// Opens the pieces of one object.
pub(crate) struct Opener {
    pub(crate) name: String,
    kind: Kind,
    cipher: LessSafeKey,
}

impl Opener {
    pub(crate) fn new(key: &Key, name: String, kind: Kind) -> Self {
        Self { cipher: key.cipher(&name), name, kind }
    }

    /// Verifies a piece, and leaves it encoded.
    pub(crate) fn decrypt(&self, offset: usize, piece: &[u8]) -> Result<Vec<u8>, Error> {
        let mut opened = piece.to_vec();
        let verified = self.cipher.open_in_place(nonce(offset), associated(self.kind), &mut opened);
        let length = verified.map_err(|_| Error::damaged(&self.name, UNVERIFIED))?.len();
        opened.truncate(length);
        Ok(opened)
    }

    /// Verifies a piece, and only then decompresses it, to at most `max` bytes.
    pub(crate) fn open_up_to(&self, offset: usize, piece: &[u8], max: usize) -> Result<Bytes, Error> {
        let opened = self.decrypt(offset, piece)?;
        let content = match opened.split_first() {
            Some((&PLAIN, content)) if content.len() <= max => Some(Bytes::from(opened).slice(1..)),
            Some((&ZSTD, frame)) => decompress(frame, max).map(Bytes::from),
            _ => None,
        };
        content.ok_or_else(|| Error::damaged(&self.name, UNDECODABLE))
    }

    /// The same with the limit of its kind.
    pub(crate) fn open(&self, offset: usize, piece: &[u8]) -> Result<Bytes, Error> {
        self.open_up_to(offset, piece, self.kind.content_bytes_max())
    }

    /// The same without an allocation, for a piece that must fill `content` exactly.
    pub(crate) fn open_into(
        &self,
        offset: usize,
        piece: &[u8],
        content: &mut [u8],
        Scratch { decrypted, decompressor }: &mut Scratch,
    ) -> Result<(), Error> {
        let unverified = || Error::damaged(&self.name, UNVERIFIED);
        let (sealed, tag) = piece.split_last_chunk::<TAG_BYTES>().ok_or_else(unverified)?;
        decrypted.resize(decrypted.len().max(sealed.len()), 0);
        let decrypted = &mut decrypted[..sealed.len()];
        self.cipher
            .open_separate_gather(nonce(offset), associated(self.kind), sealed, tag, decrypted)
            .map_err(|_| unverified())?;
        let length = match decrypted.split_first() {
            Some((&PLAIN, plain)) if plain.len() == content.len() => {
                content.copy_from_slice(plain);
                Some(plain.len())
            }
            Some((&ZSTD, frame)) if content_bytes(frame) == Some(content.len()) => {
                decompressor.decompress_to_buffer(frame, &mut *content).ok()
            }
            _ => None,
        };
        if length == Some(content.len()) { Ok(()) } else { Err(Error::damaged(&self.name, UNDECODABLE)) }
    }

    /// Opens an object that consists of one piece.
    pub(crate) fn open_whole(&self, object: &[u8]) -> Result<Vec<u8>, Error> {
        self.open(HEADER_BYTES, body(&self.name, self.kind, object)?).map(Vec::from)
    }
}

fn decompress(frame: &[u8], bytes_max: usize) -> Option<Vec<u8>> {
    zstd::bulk::decompress(frame, content_bytes(frame).filter(|bytes| *bytes <= bytes_max)?).ok()
}

fn content_bytes(frame: &[u8]) -> Option<usize> {
    usize::try_from(zstd::zstd_safe::get_frame_content_size(frame).ok()??).ok()
}
