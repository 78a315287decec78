//! Creates a repository, and opens it with a key file.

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
        let key = unwrap(&bucket, key_file).await?.ok_or(Error::Missing { object: "keys/*".to_owned() })?;
        matches(&id, &key).map(|()| Self::new(bucket, key))
    }

    /// Fails unless the location still has this repository, in a known format.
    pub(crate) async fn confirm(&self) -> Result<(), Error> {
        matches(&stored_id(&self.bucket).await?, self.key())
    }

    /// Creates a repository with the key `fresh`, and tries every kind of call. Also returns whether it is new: one that
    /// the key file opens is kept, and completed if it lacks `format`. Both `fresh` and `random` must come from a
    /// secure random source.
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
            return Ok((existing, false));
        }
        let (key, is_new) = match unwrap(&bucket, key_file).await? {
            Some(key) => (key, false),
            None => (add_first_key(&bucket, key_file, fresh, random).await?, true),
        };
        bucket.put("README.txt", Bytes::from_static(include_bytes!("README.txt"))).await?;
        bucket.put(FORMAT, [&seal::header(Kind::Format)[..], &key.id()].concat().into()).await?;
        Ok((Self::open(bucket, key_file).await?, is_new))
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

/// Shows now, and not in the first collection, if a permission is missing or the store lists objects late.
async fn probe(bucket: &Bucket, random: [u8; 16]) -> Result<(), Error> {
    let (name, content) = (format!("probes/{}", hex::encode(&random)), Bytes::copy_from_slice(&random));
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
fn key_prefix(key_file: &Key) -> String {
    format!("{}/{}-", Kind::Key.folder(), hex::encode(&key_file.id()))
}

async fn key_names(bucket: &Bucket) -> Result<Vec<String>, Error> {
    let mut names: Vec<_> =
        bucket.list(Kind::Key.folder()).await?.into_iter().map(|found| found.name).collect();
    names.sort();
    Ok(names)
}

/// The repository key; `None` if there are no keys at all.
async fn unwrap(bucket: &Bucket, key_file: &Key) -> Result<Option<Key>, Error> {
    let (names, prefix) = (key_names(bucket).await?, key_prefix(key_file));
    let mut result = if names.is_empty() { Ok(None) } else { Err(Error::WrongKey) };
    let is_own = |name: &String| name.strip_prefix(&prefix).is_some_and(|id| hex::decode_16(id).is_ok());
    for name in names.into_iter().filter(is_own).take(KEYS_MAX) {
        let (object, opener) =
            (bucket.get(&name, whole(Kind::Key)).await?, Opener::new(key_file, name, Kind::Key));
        match opener.open_whole(&object).map(Zeroizing::new).map(|key| key[..].try_into()) {
            Ok(Ok(key)) => return Ok(Some(Key::new(key))),
            Ok(Err(_)) => result = Err(Error::damaged(&opener.name, "its content makes no sense")),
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
    let name = key_prefix(key_file) + &hex::encode(&random);
    let mut sealer = Sealer::new(key_file, &name, Kind::Key);
    sealer.push(key.bytes());
    bucket.put(&name, sealer.finish(&[])).await?;
    if key_names(bucket).await?.iter().any(|other| *other != name) {
        bucket.delete(&name).await?;
        return Err(Error::Occupied("somebody else is creating one"));
    }
    Ok(key)
}
