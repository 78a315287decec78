//! Identity files: a key, its certificate, the cluster's CAs, and a block of our own, all in PEM. Other programs ignore
//! that block, so an ordinary gRPC client can use the file as its key, its certificate and its CAs.

use crate::{Credentials, Error, Key, Trust};
use prost::Message;
use quoin_api::v1;
use quoin_disk::draft::{self, Options};
use std::io;
use std::path::Path;
use zeroize::Zeroizing;

const NOTES: &str = "QUOIN IDENTITY";

/// What an identity file contains.
#[derive(Clone, Debug)]
pub struct IdentityFile {
    /// The key, which never leaves its machine.
    pub key: Key,
    /// `None` until its owner has joined.
    pub certificate: Option<Vec<u8>>,
    /// The cluster's trust, and more.
    pub notes: v1::IdentityNotes,
}

impl IdentityFile {
    /// With a new key, and nothing else.
    pub fn generate() -> Result<Self, Error> {
        Ok(Self { key: Key::generate()?, certificate: None, notes: v1::IdentityNotes::default() })
    }

    /// Whether a text is meant as an identity file, and not as a CA's.
    pub fn is_one(text: &[u8]) -> bool {
        blocks(text).is_ok_and(|blocks| blocks.iter().any(|block| block.tag() == NOTES))
    }

    /// Reads a file's content.
    pub fn parse(text: &[u8]) -> Result<Self, Error> {
        let blocks = blocks(text)?;
        let first = |tag| blocks.iter().find(|block| block.tag() == tag).map(pem::Pem::contents);
        let (Some(key), Some(notes)) = (first("PRIVATE KEY"), first(NOTES)) else {
            return Err(Error::Invalid("it is not an identity file of Quoin".to_owned()));
        };
        let notes = v1::IdentityNotes::decode(notes).map_err(Error::invalid("it is damaged"))?;
        let file =
            Self { key: Key::from_der(key)?, certificate: first("CERTIFICATE").map(<[u8]>::to_vec), notes };
        file.open().map(|_| file)
    }

    /// Reads a file.
    pub fn load(path: &Path) -> Result<Self, Error> {
        Self::parse(read_file(path)?.as_bytes()).map_err(Error::in_file(path))
    }

    /// Its credentials, if it has a certificate, and its trust.
    pub fn open(&self) -> Result<(Option<Credentials>, Trust), Error> {
        let credentials = self.certificate.clone().map(|own| Credentials::new(self.key.clone(), vec![own]));
        Ok((credentials.transpose()?, Trust::new(self.notes.trust.clone().unwrap_or_default())?))
    }

    /// Replaces the file durably.
    pub fn save(&self, path: &Path) -> Result<(), Error> {
        write_private(path, self.to_text().as_bytes(), true)
    }

    /// The file's content.
    pub fn to_text(&self) -> Zeroizing<String> {
        let mut text = Zeroizing::new(to_pem("PRIVATE KEY", self.key.der()));
        if let Some(own) = &self.certificate {
            let authorities = self.notes.trust.iter().flat_map(|trust| &trust.authorities);
            let certificates =
                std::iter::once(own).chain(authorities.map(|authority| &authority.certificate));
            text.extend(certificates.map(|certificate| to_pem("CERTIFICATE", certificate)));
        }
        // OpenSSL stumbles over an empty block.
        let notes = v1::IdentityNotes {
            trust: Some(self.notes.trust.clone().unwrap_or_default()),
            ..self.notes.clone()
        };
        text.push_str(&to_pem(NOTES, &notes.encode_to_vec()));
        text
    }
}

pub(crate) fn blocks(text: &[u8]) -> Result<Vec<pem::Pem>, Error> {
    pem::parse_many(text).map_err(|_| Error::Invalid("it is not valid PEM".to_owned()))
}

pub(crate) fn to_pem(tag: &str, contents: &[u8]) -> String {
    pem::encode_config(
        &pem::Pem::new(tag, contents),
        pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF),
    )
}

/// Reads a file with PEM or a token.
pub fn read_file(path: &Path) -> Result<Zeroizing<String>, Error> {
    quoin_input::read_text(path).map_err(|source| Error::File {
        action: "read",
        path: path.to_owned(),
        source,
    })
}

/// Writes a file that only its owner can read, durably, and completely or not at all.
pub fn write_private(path: &Path, bytes: &[u8], may_replace: bool) -> Result<(), Error> {
    let write = || {
        let path = std::path::absolute(path)?;
        let dir = path.parent().ok_or(io::ErrorKind::IsADirectory)?;
        std::fs::create_dir_all(dir)?;
        draft::write(&path, bytes, Options { may_replace, ..Options::PRIVATE })
    };
    write().map_err(|source| Error::File { action: "write", path: path.to_owned(), source })
}
