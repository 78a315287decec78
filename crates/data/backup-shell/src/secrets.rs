//! Key files and random numbers. No message shows what a file contains.

use crate::Error;
use quoin_backup::Key;
use std::path::Path;
use zeroize::Zeroizing;

/// Bytes from the kernel's secure source, for keys and for the ids of jobs and pins.
///
/// # Panics
/// If the kernel has no such source.
pub fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).expect("the kernel provides random numbers");
    bytes
}

pub(crate) fn read_key(path: &Path) -> Result<Key, Error> {
    const HINT: &str = "`key_file` must name a file with 64 hexadecimal digits, as from `quoin key generate`; a new \
                        key cannot open existing backups";
    quoin_os::resources::forbid_core_dumps();
    let key = Key::from_file(&read_text(path, HINT)?);
    key.ok_or_else(|| Error::settings(format!("{} is not a key file", path.display()), HINT))
}

/// The key with which the server encrypts (SSE-C), in base64.
pub(crate) fn read_customer_key(path: &Path) -> Result<String, Error> {
    const HINT: &str = "`customer_key_file` must have 32 bytes in base64, as from `openssl rand -base64 32`; a new key \
                        cannot open existing backups";
    let text = read_text(path, HINT)?;
    let digits = text.trim().strip_suffix('=').unwrap_or_default();
    if digits.len() != 43 || !digits.chars().all(|c| c.is_ascii_alphanumeric() || "+/".contains(c)) {
        return Err(Error::settings(format!("{} is not a key in base64", path.display()), HINT));
    }
    Ok(text.trim().to_owned())
}

pub(crate) fn read_text(path: &Path, hint: &'static str) -> Result<Zeroizing<String>, Error> {
    quoin_input::read_text(path)
        .map_err(|error| Error::settings(format!("cannot read {}: {error}", path.display()), hint))
}
