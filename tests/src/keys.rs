//! Keys for encrypted volumes.

use std::fs;
use std::path::Path;

/// The 64 digits of the key with this name.
pub fn digits(name: &str) -> String {
    let seed = name.bytes().fold(0, |state, byte| crate::pattern::mix(state ^ u64::from(byte)));
    (0..4).map(|part| format!("{:016x}", crate::pattern::mix(seed ^ part))).collect()
}

/// Puts keys into a directory, and returns the gateway's setting for it.
///
/// # Panics
/// If they cannot be written.
pub fn provide(dir: &Path, names: &[&str]) -> String {
    fs::create_dir_all(dir).expect("a directory for keys");
    names.iter().for_each(|name| fs::write(dir.join(name), digits(name) + "\n").expect("a key's file"));
    format!("keys_dir = '{}'", dir.display())
}
