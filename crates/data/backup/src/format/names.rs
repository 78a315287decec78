//! The names of objects. Each has exactly one spelling, because an object's key is derived from its name.

use super::Kind;
use bytes::{Buf, BufMut};
use quoin_types::{ClusterId, VolumeId, hex};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// The text is not a name of this kind.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("this is not the id of a {0}")]
pub struct BadName(&'static str);

/// The backups of one volume: `CLUSTER.VOLUME`. Only that cluster writes to it, apart from pins.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Series {
    /// The cluster.
    pub cluster: ClusterId,
    /// The volume.
    pub volume: VolumeId,
}

/// One attempt to change a series, and so also the head, manifest and backup that it writes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct JobId {
    /// Rises with every attempt (B1).
    pub number: u64,
    /// Must be drawn afresh for every attempt, from a secure source. Otherwise a nonce could be used twice.
    pub random: [u8; 16],
}

/// A pack of extents or of index nodes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct PackId {
    /// The job that wrote it.
    pub job: JobId,
    /// Counts that job's packs of both kinds.
    pub number: u32,
}

/// A pin. Its name says what it protects, so that it does so even if it is damaged.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct PinId {
    /// The backup.
    pub backup: JobId,
    /// Must be drawn afresh for every attempt to pin, because an attempt that fails removes its pin.
    pub random: [u8; 16],
}

impl Series {
    /// From the ids as messages carry them; `None` if the first is not the id of a cluster.
    pub fn from_ids(cluster: &[u8], volume: u64) -> Option<Self> {
        Some(Self { cluster: ClusterId::from_slice(cluster)?, volume: VolumeId(volume) })
    }

    pub(crate) fn folder(self, kind: Kind) -> String {
        format!("{}/{self}", kind.folder())
    }

    pub(crate) fn object(self, kind: Kind, id: impl fmt::Display) -> String {
        format!("{}/{self}/{id}", kind.folder())
    }
}

/// The series and id in the name of an object; `None` for a name that Quoin does not write.
pub(crate) fn parse<T: FromStr>(name: &str) -> Option<(Series, T)> {
    let (series, id) = name.split_once('/')?.1.split_once('/')?;
    Some((series.parse().ok()?, id.parse().ok()?))
}

/// The object that this is an unfinished write of. A store that is a directory writes `NAME#1`, and then renames it.
pub(crate) fn unfinished(name: &str) -> Option<&str> {
    let (object, attempt) = name.rsplit_once('#')?;
    attempt.parse::<u64>().is_ok().then_some(object)
}

impl PackId {
    pub(crate) const BYTES: usize = 28;

    pub(crate) fn put(self, out: &mut Vec<u8>) {
        out.put_u64_le(self.job.number);
        out.put_slice(&self.job.random);
        out.put_u32_le(self.number);
    }

    /// The caller has checked the length.
    pub(crate) fn get(input: &mut &[u8]) -> Self {
        let mut job = JobId { number: input.get_u64_le(), random: [0; 16] };
        input.copy_to_slice(&mut job.random);
        Self { job, number: input.get_u32_le() }
    }
}

impl fmt::Display for Series {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.cluster, self.volume)
    }
}

impl fmt::Display for JobId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}-{}", self.number, hex::encode(&self.random))
    }
}

impl fmt::Display for PackId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:08x}", self.job, self.number)
    }
}

impl fmt::Display for PinId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.backup, hex::encode(&self.random))
    }
}

/// Parses a name of two parts, and refuses other spellings than the one that is written.
fn from_parts<T: fmt::Display>(
    text: &str,
    separator: char,
    what: &'static str,
    build: impl FnOnce(&str, &str) -> Option<T>,
) -> Result<T, BadName> {
    let built = text.rsplit_once(separator).and_then(|(first, last)| build(first, last));
    built.filter(|name| name.to_string() == text).ok_or(BadName(what))
}

impl FromStr for Series {
    type Err = BadName;

    fn from_str(text: &str) -> Result<Self, BadName> {
        from_parts(text, '.', "series", |cluster, volume| {
            Some(Self { cluster: cluster.parse().ok()?, volume: VolumeId(volume.parse().ok()?) })
        })
    }
}

impl FromStr for JobId {
    type Err = BadName;

    fn from_str(text: &str) -> Result<Self, BadName> {
        from_parts(text, '-', "job", |number, random| {
            Some(Self { number: u64::from_str_radix(number, 16).ok()?, random: hex::decode_16(random).ok()? })
        })
    }
}

impl FromStr for PackId {
    type Err = BadName;

    fn from_str(text: &str) -> Result<Self, BadName> {
        from_parts(text, '-', "pack", |job, number| {
            Some(Self { job: job.parse().ok()?, number: u32::from_str_radix(number, 16).ok()? })
        })
    }
}

impl FromStr for PinId {
    type Err = BadName;

    fn from_str(text: &str) -> Result<Self, BadName> {
        from_parts(text, '-', "pin", |backup, random| {
            Some(Self { backup: backup.parse().ok()?, random: hex::decode_16(random).ok()? })
        })
    }
}

macro_rules! text_in_json {
    ($($name:ident),*) => {$(
        impl From<$name> for String {
            fn from(id: $name) -> String {
                id.to_string()
            }
        }

        impl TryFrom<String> for $name {
            type Error = BadName;

            fn try_from(text: String) -> Result<Self, BadName> {
                text.parse()
            }
        }
    )*};
}

text_in_json!(JobId, PackId);
