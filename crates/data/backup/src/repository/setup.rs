//! Creates a repository, and opens it with a key file.

use super::key_files::{REMOVED, is_removed, removal, removed};
use super::{Repository, whole};
use crate::bucket::Bucket;
use crate::error::Error;
use crate::format::Kind;
use crate::format::keys::Key;
use crate::format::seal::{self, Opener, Sealer};
use bytes::Bytes;
use quoin_types::hex;
use zeroize::Zeroizing;

const FORMAT: &str = Kind::Format.folder();
/// The most wrapped keys that are tried.
const KEYS_MAX: usize = 64;

impl Repository {
    /// Opens a repository.
    ///
    /// # Errors
    /// There is none, its format is newer, or the key file is not its own.
    pub async fn open(bucket: Bucket, key_file: &Key) -> Result<Self, Error> {
        let id = stored_id(&bucket).await?;
        let (key, random) =
            unwrap(&bucket, key_file).await?.ok_or(Error::Missing { object: "keys/*".to_owned() })?;
        matches(&id, &key)?;
        let copies = [random, twin(random)].map(|random| wrap(key_file, &key, random));
        Ok(Self::new(bucket, key, key_file.id(), copies))
    }

    /// Fails unless the location still has this repository, in a known format.
    pub(crate) async fn confirm(&self) -> Result<(), Error> {
        matches(&stored_id(&self.bucket).await?, self.key())
    }

    /// Writes the wrapped repository key again where it is damaged or missing. Without it no backup can be read, but
    /// whoever has the repository open would not notice. A key file that was removed stays so.
    ///
    /// # Errors
    /// The store fails, or the location no longer has this repository.
    pub async fn mend_keys(&self) -> Result<(), Error> {
        self.mend_unless_removed().await.map(drop)
    }

    /// Whether this key file would open the repository again, after [mending](Self::mend_keys). It takes no listing.
    pub async fn still_opens_with(&self, key_file: &Key) -> bool {
        key_file.id() == self.key_file_id() && self.mend_unless_removed().await == Ok(true)
    }

    /// Returns whether both copies exist now.
    async fn mend_unless_removed(&self) -> Result<bool, Error> {
        self.confirm().await?;
        for (name, object) in &self.keys.copies {
            match self.bucket.get(name, whole(Kind::Key)).await {
                Ok(found) if found == *object => {}
                Ok(_) | Err(Error::Missing { .. }) => {
                    if is_removed(&self.bucket, self.key_file_id()).await? {
                        return Ok(false);
                    }
                    self.bucket.put(name, object.clone()).await?;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(true)
    }

    /// Writes and reads a test object, under a name from these fresh `random` bytes.
    ///
    /// # Errors
    /// One of those fails. Backups also work where nothing may be deleted, so the object may stay.
    pub async fn try_writing(&self, random: [u8; 16]) -> Result<(), Error> {
        let (name, content) = test_object(random);
        self.bucket.put(&name, content.clone()).await?;
        let read = self.bucket.get(&name, 0..64).await;
        let _ = self.bucket.delete(&name).await;
        if read? == content {
            Ok(())
        } else {
            Err(Error::damaged(&name, "it differs from what was just written"))
        }
    }

    /// Creates a repository with the key `fresh`, and tries every kind of call. Also returns whether it is new: one that
    /// the key file opens is kept, and completed if it lacks `format` or a copy of its key. Both `fresh` and
    /// `random` must come from a secure random source.
    ///
    /// # Errors
    /// A call fails, or something else is at this location.
    pub async fn init(
        bucket: Bucket,
        key_file: &Key,
        fresh: Key,
        random: [u8; 16],
    ) -> Result<(Self, bool), Error> {
        let existing = match Self::open(bucket.clone(), key_file).await {
            Ok(existing) => Some(existing),
            Err(Error::NoRepository) => None,
            Err(error) => return Err(error),
        };
        probe(&bucket, random).await?;
        if let Some(existing) = existing {
            return existing.mend_keys().await.map(|()| (existing, false));
        }
        let (key, is_new) = match unwrap(&bucket, key_file).await? {
            Some((key, _)) => (key, false),
            None => (add_first_key(&bucket, key_file, fresh, random).await?, true),
        };
        bucket.put("README.txt", Bytes::from_static(include_bytes!("README.txt"))).await?;
        bucket.put(FORMAT, [&seal::header(Kind::Format)[..], &key.id()].concat().into()).await?;
        let created = Self::open(bucket, key_file).await?;
        created.mend_keys().await.map(|()| (created, is_new))
    }
}

async fn stored_id(bucket: &Bucket) -> Result<Vec<u8>, Error> {
    match bucket.get(FORMAT, whole(Kind::Format)).await {
        Err(Error::Missing { .. }) => Err(Error::NoRepository),
        format => seal::body(FORMAT, Kind::Format, &format?).map(<[u8]>::to_vec),
    }
}

fn matches(id: &[u8], key: &Key) -> Result<(), Error> {
    if id == key.id() {
        Ok(())
    } else {
        Err(Error::damaged(FORMAT, "it does not match the repository's key"))
    }
}

/// Like every object that is read, it has a zero byte, and so cannot be taken for a server's message.
fn test_object(random: [u8; 16]) -> (String, Bytes) {
    (format!("probes/{}", hex::encode(&random)), [&random[..], &[0]].concat().into())
}

/// Shows now, and not in the first collection, if a permission is missing or the store lists objects late.
async fn probe(bucket: &Bucket, random: [u8; 16]) -> Result<(), Error> {
    let (name, content) = test_object(random);
    bucket.put(&name, content.clone()).await?;
    let (read, listed) = (bucket.get(&name, 1..64).await, bucket.list("probes").await);
    let deleted = bucket.delete(&name).await;
    if read? != content[1..] || !listed?.iter().any(|found| found.name == name) {
        return Err(Error::Refused(
            "the store does not return and list an object once it is written".to_owned(),
        ));
    }
    deleted
}

/// The name of a wrapped key begins with the id of the key file, which tells a wrong key from a damaged object.
pub(super) fn key_prefix(id: [u8; 16]) -> String {
    format!("{}/{}-", Kind::Key.folder(), hex::encode(&id))
}

pub(super) async fn key_names(bucket: &Bucket) -> Result<Vec<String>, Error> {
    let mut names: Vec<_> =
        bucket.list(Kind::Key.folder()).await?.into_iter().map(|found| found.name).collect();
    names.sort();
    Ok(names)
}

/// The random part in the name of a key's other copy.
fn twin(mut random: [u8; 16]) -> [u8; 16] {
    random[15] ^= 1;
    random
}

/// The name and the bytes of a wrapped key. They are the same each time, so writing them again reuses no nonce.
pub(super) fn wrap(key_file: &Key, key: &Key, random: [u8; 16]) -> (String, Bytes) {
    let name = key_prefix(key_file.id()) + &hex::encode(&random);
    let mut sealer = Sealer::new(key_file, &name, Kind::Key);
    sealer.push(key.bytes());
    (name, sealer.finish(&[]))
}

/// The repository key, and the random part of its object's name; `None` if there are no keys at all.
async fn unwrap(bucket: &Bucket, key_file: &Key) -> Result<Option<(Key, [u8; 16])>, Error> {
    let (names, prefix) = (key_names(bucket).await?, key_prefix(key_file.id()));
    let mut result = if names.contains(&removal(key_file.id())) {
        Err(removed(key_file.id()))
    } else if names.iter().all(|name| name.starts_with(REMOVED)) {
        Ok(None)
    } else {
        Err(Error::WrongKey)
    };
    let own = |name: String| Some((hex::decode_16(name.strip_prefix(&prefix)?).ok()?, name));
    for (random, name) in names.into_iter().filter_map(own).take(KEYS_MAX) {
        let (object, opener) =
            (bucket.get(&name, whole(Kind::Key)).await, Opener::new(key_file, name, Kind::Key));
        let content = object.and_then(|object| opener.open_whole(&object)).map(Zeroizing::new);
        match content.map(|key| key[..].try_into()) {
            Ok(Ok(key)) => return Ok(Some((Key::new(key), random))),
            Ok(Err(_)) => result = Err(Error::damaged(&opener.name, "its content is invalid")),
            Err(error) => result = Err(error),
        }
    }
    result
}

/// Of two who do this at once, at least one sees the other's key and withdraws.
async fn add_first_key(bucket: &Bucket, key_file: &Key, key: Key, random: [u8; 16]) -> Result<Key, Error> {
    if !bucket.list(Kind::Head.folder()).await?.is_empty() {
        return Err(Error::Occupied("there are backups whose key is missing"));
    }
    let (name, object) = wrap(key_file, &key, random);
    bucket.put(&name, object).await?;
    if key_names(bucket).await?.iter().any(|other| *other != name) {
        bucket.delete(&name).await?;
        return Err(Error::Occupied("somebody else is creating one"));
    }
    Ok(key)
}
