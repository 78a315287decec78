//! The keys of encrypted volumes, for commands that read data without a gateway.

use crate::client::DEV_DIR;
use crate::dev_cluster::layout::KEYS_DIR;
use crate::failure::Failure;
use crate::installed;
use clap::Args;
use quoin_cipher::Cipher;
use quoin_keys::KeyStore;
use quoin_types::WrappedKey;
use std::path::{Path, PathBuf};

#[derive(Debug, Args)]
pub(crate) struct KeyFlags {
    /// The directory with the key of an encrypted volume [default: that of this machine's gateway, or of a dev cluster]
    #[arg(long, value_name = "DIR", env = "QUOIN_KEYS_DIR")]
    keys_dir: Option<PathBuf>,
    /// A program that prints the key named by its one argument [default: that of this machine's gateway]
    #[arg(long, value_name = "PROGRAM", env = "QUOIN_KEY_COMMAND")]
    key_command: Option<PathBuf>,
}

impl KeyFlags {
    /// The cipher for what was stored under this key, if it is encrypted.
    pub(crate) async fn cipher(&self, key: Option<&WrappedKey>) -> Result<Option<Cipher>, Failure> {
        let Some(key) = key else { return Ok(None) };
        let store = self.store();
        let unwrapped = store.unwrap(key).await.map_err(|error| {
            if store == KeyStore::default() {
                return Failure::failed(format!("the volume is encrypted with key `{}`", key.name()))
                    .hint("give --keys-dir with a directory that has this key, or --key-command");
            }
            Failure::failed(format!("the volume is encrypted, and this command cannot use {error}"))
                .hint(error.hint())
        })?;
        Ok(Some(unwrapped.cipher()))
    }

    fn store(&self) -> KeyStore {
        let given = KeyStore { dir: self.keys_dir.clone(), command: self.key_command.clone() };
        match Path::new(DEV_DIR).join(KEYS_DIR) {
            _ if given != KeyStore::default() => given,
            of_dev_cluster if of_dev_cluster.is_dir() => {
                KeyStore { dir: Some(of_dev_cluster), command: None }
            }
            _ => installed::keys(&installed::dir()),
        }
    }
}
