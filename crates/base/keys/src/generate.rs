//! Makes key files. Volumes and repositories of backups use the same kind.

use quoin_disk::draft::{self, Options};
use quoin_types::key::KEY_BYTES;
use std::io;
use std::path::Path;
use zeroize::Zeroizing;

/// Writes a new key file that only its owner can read, durably.
///
/// # Errors
/// The file cannot be written, or exists already. Replacing a key would make everything that it protects unreadable.
pub fn generate(path: &Path) -> io::Result<()> {
    let mut key = Zeroizing::new([0; KEY_BYTES]);
    getrandom::fill(key.as_mut_slice()).map_err(|error| io::Error::other(error.to_string()))?;
    let hex = Zeroizing::new(quoin_types::hex::encode(key.as_slice()));
    let line = Zeroizing::new([hex.as_str(), "\n"].concat());
    draft::write(path, line.as_bytes(), Options::PRIVATE)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn a_key_file_is_private_and_never_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let [path, other] = ["key", "other"].map(|name| dir.path().join(name));
        generate(&path).unwrap();
        let before = fs::read(&path).unwrap();
        assert!(quoin_cipher::WrappingKey::parse(&before).is_some());
        assert_eq!(generate(&path).unwrap_err().kind(), io::ErrorKind::AlreadyExists);
        generate(&other).unwrap();
        assert!(fs::read(&path).unwrap() == before && fs::read(&other).unwrap() != before);
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    }
}
