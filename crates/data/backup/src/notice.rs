//! Notices that a standby was promoted (B9). Anybody with the key may write one, without a job. Nothing deletes them.

use crate::error::Error;
use crate::format::Kind;
use crate::format::names::{self, PinId, Series};
use crate::repository::Repository;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const TEXT_BYTES_MAX: usize = 255;

/// A notice is named like a pin, after the backup that the standby was promoted to.
pub type NoticeId = PinId;

/// Who has taken over.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Notice {
    /// The series that the promoted volume writes.
    pub series: String,
    /// That volume's name.
    pub volume: String,
    /// When it was promoted.
    pub created_unix_ms: u64,
}

impl Notice {
    fn is_valid(&self) -> bool {
        let is_plain = self.volume.len() <= TEXT_BYTES_MAX && !self.volume.contains(char::is_control);
        is_plain && self.series.parse::<Series>().is_ok()
    }
}

/// Writes a notice into the series that the standby has followed. The id must be fresh.
///
/// # Errors
/// The notice makes no sense, or the store fails.
pub async fn announce(
    repository: &Repository,
    series: Series,
    id: NoticeId,
    notice: &Notice,
) -> Result<(), Error> {
    if !notice.is_valid() {
        return Err(Error::Refused("a notice names a series and a volume".to_owned()));
    }
    repository.put(series, Kind::Notice, id, &serde_json::to_vec(notice).expect("all keys are strings")).await
}

/// The notices of all series, with one listing. Objects with other names are ignored.
///
/// # Errors
/// The store fails.
pub async fn notices(repository: &Repository) -> Result<BTreeMap<Series, Vec<NoticeId>>, Error> {
    let mut all = BTreeMap::<Series, Vec<NoticeId>>::new();
    for found in repository.bucket.list(Kind::Notice.folder()).await? {
        if let Some((series, id)) = names::parse(&found.name) {
            all.entry(series).or_default().push(id);
        }
    }
    Ok(all)
}

/// Reads a notice.
///
/// # Errors
/// The store fails, or the notice is damaged or has been removed.
pub async fn read_notice(repository: &Repository, series: Series, id: NoticeId) -> Result<Notice, Error> {
    let decode = |bytes: &[u8]| serde_json::from_slice(bytes).ok().filter(Notice::is_valid);
    repository.get(series, Kind::Notice, id, decode).await
}
