//! Makes key files. Volumes and repositories of backups use the same kind.

use quoin_types::key::KEY_BYTES;
use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::path::Path;
use zeroize::Zeroizing;

/// Writes a new key file that only its owner can read, durably.
///
/// # Errors
/// That fails, or the file exists: replacing a key would make all that it protects unreadable.
pub fn generate(path: &Path) -> io::Result<()> {
    let mut key = Zeroizing::new([0; KEY_BYTES]);
    getrandom::fill(key.as_mut_slice()).map_err(|error| io::Error::other(error.to_string()))?;
    let path = std::path::absolute(path)?;
    let dir = path.parent().ok_or(ErrorKind::IsADirectory)?;
    let mut file = tempfile::NamedTempFile::new_in(dir)?;
    writeln!(file, "{}", Zeroizing::new(quoin_types::hex::encode(key.as_slice())).as_str())?;
    file.as_file().sync_all()?;
    file.persist_noclobber(&path)?;
    File::open(dir)?.sync_all()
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
        assert_eq!(generate(&path).unwrap_err().kind(), ErrorKind::AlreadyExists);
        generate(&other).unwrap();
        assert!(fs::read(&path).unwrap() == before && fs::read(&other).unwrap() != before);
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    }
}
