//! Encrypts blocks where they go to a segment, and decrypts them where they come from a segment or a source (rule K1).
//! Everything in between sees plain data, and everything below, checksums included, sees ciphertext.
//!
//! An attachment for clients gets its keys before it begins (rule K2). A steward does without, unless it has to fill a
//! clone that has a new data key (rule K3).

use super::Volume;
use crate::core::Buffers;
use bytes::Bytes;
use quoin_cipher::Cipher;
use quoin_replication::writer::Operation;
use quoin_types::{Moment, WrappedKey, mark};

/// How long a steward waits before it asks for keys again, in units of [`quoin_replication::Timing::unanswered_max`].
const ASK_AGAIN_AFTER: u32 = 10;

/// The keys of an encrypted volume, as the cluster managers describe them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Encryption {
    /// Its data key.
    pub key: WrappedKey,
    /// That of its source.
    pub source: SourceKey,
}

/// How the source of an encrypted volume stores its blocks.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SourceKey {
    /// As the volume does, so they can be copied as they are. Also if there is no source.
    Same,
    /// They are not encrypted.
    Plain,
    /// With another data key.
    Other(WrappedKey),
}

impl Encryption {
    /// All keys that have to be unwrapped.
    pub fn wrapped_keys(&self) -> Vec<WrappedKey> {
        match &self.source {
            SourceKey::Same | SourceKey::Plain => vec![self.key.clone()],
            SourceKey::Other(source) => vec![self.key.clone(), source.clone()],
        }
    }

    /// Whether all of them are among these.
    pub fn is_unlocked_by(&self, ciphers: &[Cipher]) -> bool {
        self.choose(ciphers).is_some()
    }

    fn choose(&self, ciphers: &[Cipher]) -> Option<Ciphers> {
        let find = |key: &WrappedKey| ciphers.iter().find(|cipher| cipher.id() == key.id()).cloned();
        let source = match &self.source {
            SourceKey::Same => Some(find(&self.key)?),
            SourceKey::Plain => None,
            SourceKey::Other(key) => Some(find(key)?),
        };
        Some(Ciphers { own: find(&self.key)?, source })
    }
}

#[derive(Debug)]
struct Ciphers {
    own: Cipher,
    source: Option<Cipher>,
}

/// The state of an encrypted volume's keys.
#[derive(Debug)]
pub(super) struct Keys {
    /// `None` until they are unwrapped.
    ciphers: Option<Ciphers>,
    /// Whether the attachment began with a source under another key. No later source of the same attachment has one.
    is_rekeying: bool,
    ask_at: Moment,
    has_failed: bool,
    buffers: Buffers,
}

impl Keys {
    pub(super) fn new(encryption: &Encryption, buffers: &Buffers, now: Moment) -> Box<Self> {
        let is_rekeying = encryption.source != SourceKey::Same;
        Box::new(Self {
            ciphers: None,
            is_rekeying,
            ask_at: now,
            has_failed: false,
            buffers: buffers.clone(),
        })
    }

    fn ciphers(&self) -> &Ciphers {
        self.ciphers.as_ref().expect("a locked volume takes no requests, and encrypts nothing anew")
    }
}

impl Volume {
    /// Whether it is encrypted.
    pub(in crate::core) fn is_encrypted(&self) -> bool {
        self.keys.is_some()
    }

    /// Whether it is encrypted, and lacks its keys.
    pub(in crate::core) fn is_locked(&self) -> bool {
        self.keys.as_ref().is_some_and(|keys| keys.ciphers.is_none())
    }

    /// Takes its keys, or notes that these are not enough.
    pub(in crate::core) fn unlock(&mut self, ciphers: &[Cipher]) {
        if let (Some(keys), Some(encryption)) = (&mut self.keys, &self.spec.encryption)
            && keys.ciphers.is_none()
        {
            keys.ciphers = encryption.choose(ciphers);
            keys.has_failed = keys.ciphers.is_none();
        }
    }

    /// Whether its fill cannot go on without keys.
    pub(super) fn awaits_keys(&self) -> bool {
        self.keys.as_ref().is_some_and(|keys| keys.is_rekeying && keys.ciphers.is_none()) && self.is_filling()
    }

    /// Whether this gateway has tried to get those keys in vain.
    pub(super) fn lacks_keys(&self) -> bool {
        self.awaits_keys() && self.keys.as_ref().is_some_and(|keys| keys.has_failed)
    }

    /// The keys to ask for now, if any.
    pub(in crate::core) fn keys_due(&mut self, now: Moment) -> Option<Vec<WrappedKey>> {
        let is_awaited = self.awaits_keys();
        let keys = self.keys.as_mut().filter(|keys| is_awaited && now >= keys.ask_at)?;
        keys.ask_at = now + self.timing.unanswered_max * ASK_AGAIN_AFTER;
        self.spec.encryption.as_ref().map(Encryption::wrapped_keys)
    }

    /// The write that stores whole blocks of plain data at an offset in a segment.
    pub(super) fn write_of(&self, segment: usize, offset: u64, plain: Bytes) -> Operation {
        let data = match &self.keys {
            None => plain,
            Some(keys) => keys.buffers.encrypt(
                &keys.ciphers().own,
                self.bytes_of_volume(segment, offset, 0).start,
                plain,
            ),
        };
        Operation::Write {
            offset,
            checksums: quoin_wire::block_checksums(&data),
            data,
            marks: quoin_wire::Marks::NONE,
        }
    }

    /// The plain data of the volume's own blocks, which begin at this byte of the volume.
    pub(super) fn decrypt(&self, at: u64, stored: Bytes) -> Bytes {
        let Some(keys) = &self.keys else { return stored };
        keys.buffers.decrypt(&keys.ciphers().own, at, stored)
    }

    /// The same for blocks of its source.
    pub(super) fn decrypt_inherited(&self, at: u64, stored: Vec<Bytes>) -> Vec<Bytes> {
        let Some(keys) = &self.keys else { return stored };
        keys.buffers.decrypt_all(keys.ciphers().source.as_ref(), at, stored)
    }

    /// Blocks of its source, as the volume stores them.
    pub(super) fn rekey(&self, at: u64, mut data: Bytes) -> Bytes {
        let Some(keys) = self.keys.as_ref().filter(|keys| keys.is_rekeying) else { return data };
        mark!("encryption.rekeyed");
        let Ciphers { own, source } = keys.ciphers();
        if let Some(source) = source {
            data = keys.buffers.decrypt(source, at, data);
        }
        keys.buffers.encrypt(own, at, data)
    }
}
