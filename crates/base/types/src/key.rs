//! The form of key files, and what anybody may know about the keys of an encrypted volume. No type here holds a
//! secret, and nothing here can unwrap a key: `quoin_cipher` does that.

use crate::{DataKeyId, KeyId, hex};
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

const MAGIC: &[u8; 4] = b"QKEY";
const NAME_BYTES_MAX: usize = 63;
/// Leaves room for other schemes, and bounds what the managers store.
const SEALED_BYTES_MAX: usize = 1024;
/// The magic, the scheme, the two ids and the length of the name.
const HEAD_BYTES: usize = MAGIC.len() + 1 + size_of::<DataKeyId>() + size_of::<KeyId>() + 1;

/// The length of the key in a key file.
pub const KEY_BYTES: usize = 32;

/// Reads a key file, for volumes or for a repository: 64 hexadecimal digits, with any white space around them.
pub fn parse_key_file(text: &[u8], into: &mut [u8; KEY_BYTES]) -> Option<()> {
    hex::decode_into(text.trim_ascii(), into)
}

/// The name of a key that wraps data keys. It is safe as a file's name, as an argument, and as a key in a Secret.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct KeyName(String);

/// The text is not a [`KeyName`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("a key's name has 1 to 63 ASCII letters, digits and . _ - and begins with a letter or digit")]
pub struct KeyNameError;

impl KeyName {
    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for KeyName {
    type Err = KeyNameError;

    fn from_str(text: &str) -> Result<Self, KeyNameError> {
        let is_valid = text.len() <= NAME_BYTES_MAX
            && text.starts_with(|first: char| first.is_ascii_alphanumeric())
            && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
        is_valid.then(|| Self(text.to_owned())).ok_or(KeyNameError)
    }
}

impl fmt::Display for KeyName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A volume's data key, encrypted with a named key. It is one byte string that describes itself, so it can be stored
/// and passed on as it is. `docs/internals/encryption.md` has the byte table.
///
/// Everything before the sealed part is the same in all schemes, so a program can keep a key that it could not unwrap.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct WrappedKey(Arc<Parts>);

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Parts {
    scheme: u8,
    id: DataKeyId,
    key_id: KeyId,
    name: KeyName,
    sealed: Vec<u8>,
}

/// The bytes are not a [`WrappedKey`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the wrapped key is damaged")]
pub struct WrappedKeyError;

impl WrappedKey {
    /// Puts one together. `sealed` is the data key, encrypted as `scheme` says.
    pub fn new(scheme: u8, id: DataKeyId, key_id: KeyId, name: KeyName, sealed: Vec<u8>) -> Self {
        assert!((1..=SEALED_BYTES_MAX).contains(&sealed.len()), "a sealed key of {} bytes", sealed.len());
        Self(Arc::new(Parts { scheme, id, key_id, name, sealed }))
    }

    /// Reads what [`WrappedKey::to_bytes`] has written.
    pub fn parse(bytes: &[u8]) -> Result<Self, WrappedKeyError> {
        let parse = || {
            let (&scheme, rest) = bytes.strip_prefix(MAGIC)?.split_first()?;
            let (&id, rest) = rest.split_first_chunk()?;
            let (&key_id, rest) = rest.split_first_chunk()?;
            let (&name_bytes, rest) = rest.split_first()?;
            let (name, sealed) = rest.split_at_checked(name_bytes.into())?;
            let name = str::from_utf8(name).ok()?.parse().ok()?;
            let fits = (1..=SEALED_BYTES_MAX).contains(&sealed.len());
            fits.then(|| Self::new(scheme, DataKeyId(id), KeyId(key_id), name, sealed.to_vec()))
        };
        parse().ok_or(WrappedKeyError)
    }

    /// Reads a field that is empty if nothing is encrypted.
    pub fn parse_optional(bytes: &[u8]) -> Result<Option<Self>, WrappedKeyError> {
        if bytes.is_empty() { Ok(None) } else { Self::parse(bytes).map(Some) }
    }

    /// The byte string.
    pub fn to_bytes(&self) -> Vec<u8> {
        let Parts { scheme, id, key_id, name: KeyName(name), sealed } = &*self.0;
        let mut bytes = Vec::with_capacity(HEAD_BYTES + name.len() + sealed.len());
        for part in [
            &MAGIC[..],
            &[*scheme],
            id.as_bytes(),
            key_id.as_bytes(),
            &[name.len() as u8],
            name.as_bytes(),
            sealed,
        ] {
            bytes.extend_from_slice(part);
        }
        bytes
    }

    /// How the data key is wrapped, and how it encrypts data.
    pub fn scheme(&self) -> u8 {
        self.0.scheme
    }

    /// Which data key it is. Volumes with the same one can share their blocks.
    pub fn id(&self) -> DataKeyId {
        self.0.id
    }

    /// The key that unwraps it.
    pub fn name(&self) -> &KeyName {
        &self.0.name
    }

    /// The id of that key.
    pub fn key_id(&self) -> KeyId {
        self.0.key_id
    }

    /// Whether it takes the same key, under the same name, to unwrap both.
    pub fn has_same_wrapper(&self, other: &Self) -> bool {
        self.name() == other.name() && self.key_id() == other.key_id()
    }

    /// The encrypted data key.
    pub fn sealed(&self) -> &[u8] {
        &self.0.sealed
    }
}

impl fmt::Debug for WrappedKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "WrappedKey({} under {})", self.id(), self.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_file_survives_an_editor_but_nothing_else_passes_for_one() {
        let (digits, mut key) = ("0f".repeat(32), [0; KEY_BYTES]);
        parse_key_file(format!(" {}\r\n", digits.to_uppercase()).as_bytes(), &mut key).unwrap();
        assert_eq!(key, [0x0f; KEY_BYTES]);
        let (long, letters, signs) =
            (format!("{digits}00"), digits.replace('f', "g"), digits.replace('0', "+"));
        for bad in ["", "correct horse", &digits[1..], &digits[2..], &long, &letters, &signs] {
            assert_eq!(parse_key_file(bad.as_bytes(), &mut key), None, "{bad}");
        }
    }

    #[test]
    fn no_name_can_leave_its_directory_or_pass_for_an_option() {
        for good in ["a", "tenant-a", "2027.prod_EU", &"k".repeat(63)] {
            assert_eq!(good.parse::<KeyName>().unwrap().as_str(), good);
        }
        for bad in ["", ".", "..", "../a", "a/b", "/a", "-a", "a b", "a\n", "a\0", "é", &"k".repeat(64)] {
            assert_eq!(bad.parse::<KeyName>(), Err(KeyNameError), "{bad:?}");
        }
    }

    #[test]
    fn a_wrapped_key_of_any_scheme_is_read_back_and_a_damaged_one_is_not() {
        let key = WrappedKey::new(9, DataKeyId([7; 16]), KeyId([8; 16]), "ab".parse().unwrap(), vec![1]);
        let bytes = key.to_bytes();
        assert_eq!(WrappedKey::parse_optional(&bytes), Ok(Some(key)));
        assert_eq!(WrappedKey::parse_optional(&[]), Ok(None));
        for length in 1..bytes.len() {
            assert_eq!(WrappedKey::parse_optional(&bytes[..length]), Err(WrappedKeyError), "{length}");
        }
        for (at, byte) in [(0, b'X'), (HEAD_BYTES - 1, 200), (HEAD_BYTES, b'/')] {
            let mut damaged = bytes.clone();
            damaged[at] = byte;
            assert_eq!(WrappedKey::parse(&damaged), Err(WrappedKeyError), "{at}");
        }
        assert_eq!(WrappedKey::parse(&[bytes, vec![0; SEALED_BYTES_MAX]].concat()), Err(WrappedKeyError));
    }
}
