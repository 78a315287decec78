//! Key files and random numbers. No message shows what a file contains.

use crate::Error;
use quoin_backup::Key;
use std::fs::File;
use std::io::Read;
use std::path::Path;
use zeroize::Zeroizing;

pub(crate) const SECRET_BYTES_MAX: u64 = 64 << 10;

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
    let key = Key::from_file(&read_text(path, SECRET_BYTES_MAX, HINT)?);
    key.ok_or_else(|| Error::settings(format!("{} is not a key file", path.display()), HINT))
}

/// The key with which the server encrypts (SSE-C), in base64.
pub(crate) fn read_customer_key(path: &Path) -> Result<String, Error> {
    const HINT: &str = "`customer_key_file` must have 32 bytes in base64, as from `openssl rand -base64 32`; a new key \
                        cannot open existing backups";
    let text = read_text(path, SECRET_BYTES_MAX, HINT)?;
    let digits = text.trim().strip_suffix('=').unwrap_or_default();
    if digits.len() != 43 || !digits.chars().all(|c| c.is_ascii_alphanumeric() || "+/".contains(c)) {
        return Err(Error::settings(format!("{} is not a key in base64", path.display()), HINT));
    }
    Ok(text.trim().to_owned())
}

/// The text of a small file, without the byte order mark that some editors write.
pub(crate) fn read_text(path: &Path, bytes_max: u64, hint: &'static str) -> Result<Zeroizing<String>, Error> {
    let refusal =
        |why: &dyn std::fmt::Display| Error::settings(format!("cannot read {}: {why}", path.display()), hint);
    let mut bytes = Zeroizing::new(Vec::with_capacity(bytes_max as usize + 1));
    let read = File::open(path).and_then(|file| file.take(bytes_max + 1).read_to_end(&mut bytes));
    if read.map_err(|error| refusal(&error))? as u64 > bytes_max {
        return Err(refusal(&format!("it has more than {bytes_max} bytes")));
    }
    let text = str::from_utf8(&bytes).ok().filter(|text| !text.contains('\0'));
    let text = text.ok_or_else(|| refusal(&"it is not text in UTF-8"))?;
    Ok(Zeroizing::new(text.trim_start_matches('\u{feff}').to_owned()))
}
