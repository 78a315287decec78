//! The data keys of the world's volumes.

use super::World;
use quoin_cipher::{Cipher, DataKey, WrappingKey};
use quoin_gateway::core::{Buffers, Encryption, SourceKey, SourceSpec};
use quoin_types::WrappedKey;
use std::convert::Infallible;

#[derive(Default)]
pub(crate) struct Keys {
    /// All that there have been, the present volume's last.
    pub(crate) ciphers: Vec<Cipher>,
    /// For the gateway's next process.
    pub(crate) buffers: Buffers,
    /// How often a steward has asked for keys.
    pub(crate) asked: usize,
}

impl World {
    fn new_key(&mut self) -> WrappedKey {
        let Ok(key) = DataKey::generate(|bytes| {
            bytes.fill_with(|| self.random.next() as u8);
            Ok::<_, Infallible>(())
        });
        self.keys.ciphers.push(key.cipher());
        WrappingKey::parse(&[b'7'; 64]).unwrap().wrap("key".parse().unwrap(), &key)
    }

    /// Makes the volume an encrypted one. Nothing may have been written to it.
    pub(crate) fn encrypt(&mut self) {
        self.spec.encryption = Some(Encryption { key: self.new_key(), source: SourceKey::Same });
        self.restart_gateway();
    }

    /// Like [`World::clone_from`], for a clone with a new data key.
    pub(crate) fn rekey_from(&mut self, snapshot: SourceSpec) {
        let source = self.spec.encryption.take().map_or(SourceKey::Plain, |own| SourceKey::Other(own.key));
        self.spec.encryption = Some(Encryption { key: self.new_key(), source });
        self.clone_from(snapshot);
    }

    /// The managers remove the source of such a clone.
    pub(crate) fn end_rekeying(&mut self) {
        self.spec.encryption.as_mut().expect("it is encrypted").source = SourceKey::Same;
        self.show_source(None);
    }

    /// Gives the gateway all keys.
    pub(crate) fn unlock(&mut self) {
        self.core.unlock(self.spec.id, &self.keys.ciphers);
    }

    /// Gives the gateway the volume's own key, but not its source's.
    pub(crate) fn unlock_in_part(&mut self) {
        self.core.unlock(self.spec.id, &self.keys.ciphers[self.keys.ciphers.len() - 1..]);
    }
}
