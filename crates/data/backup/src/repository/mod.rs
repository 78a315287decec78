//! An open repository: its key, its series and their heads.

mod key_files;
mod setup;

pub use key_files::KeyState;

use crate::bucket::{Action, Bucket, Cause, Listed};
use crate::error::Error;
use crate::format::Kind;
use crate::format::head::{BACKUPS_MAX, Backup, Head};
use crate::format::keys::{Hash, Hasher, Key};
use crate::format::manifest::Manifest;
use crate::format::names::{self, JobId, Series};
use crate::format::seal::{self, HEADER_BYTES, OVERHEAD_BYTES, Opener, Sealer};
use crate::format::usage::Usage;
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

/// How often the heads are listed if the highest one is collected before it is read.
const LISTINGS_MAX: usize = 3;
/// The most manifests that are read in place of a head.
pub(crate) const MANIFESTS_MAX: usize = 2 * BACKUPS_MAX;
/// After this many manifests of a series that the store refuses, older ones are not tried. Each may take long.
const UNREADABLE_MAX: usize = 4;
/// How many series are read at once.
pub const SERIES_AT_ONCE: usize = 16;

/// A repository whose key is known. Clones are cheap, and may go to other threads.
#[derive(Clone)]
pub struct Repository {
    pub(crate) bucket: Bucket,
    keys: Arc<Keys>,
}

struct Keys {
    key: Key,
    hasher: Hasher,
    /// The id of the key file that it was opened with.
    file: [u8; 16],
    /// The objects in `keys/` that wrap it, with their names.
    copies: [(String, Bytes); 2],
}

impl fmt::Debug for Repository {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Repository")
            .field("id", &quoin_types::hex::encode(&self.id()))
            .finish_non_exhaustive()
    }
}

/// The backups of a series, for somebody who wants to restore one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Listing {
    /// In the order of their jobs.
    pub backups: Vec<Backup>,
    /// The complete backups that are newer than the highest head. Their own heads are lost, or not written yet. They can
    /// be restored, but the next job may ignore them.
    pub unconfirmed: Vec<Backup>,
    /// What could not be read, so that backups may be lacking. Without the head, they were found by their manifests, and
    /// may include deleted ones.
    pub damage: Option<Error>,
}

/// What a listing of all series has shown of one.
#[derive(Default)]
struct Seen {
    manifests: BTreeSet<JobId>,
    highest_head: Option<JobId>,
}

impl Repository {
    fn new(bucket: Bucket, key: Key, file: [u8; 16], copies: [(String, Bytes); 2]) -> Self {
        let hasher = key.hasher();
        Self { bucket, keys: Arc::new(Keys { key, hasher, file, copies }) }
    }

    /// The same, but it believes a single listing; see [`Bucket::listing_once`].
    #[must_use]
    pub fn listing_once(mut self) -> Self {
        self.bucket = self.bucket.listing_once();
        self
    }

    /// Its id, which is the same under any name and URL.
    pub fn id(&self) -> [u8; 16] {
        self.key().id()
    }

    /// The hash that an extent with this content has. Pad a volume's last extent with zeros to 64 KiB first.
    pub fn hash(&self, content: &[u8]) -> Hash {
        self.keys.hasher.hash(content)
    }

    pub(crate) fn key(&self) -> &Key {
        &self.keys.key
    }

    /// All series, even those that have lost their heads.
    ///
    /// # Errors
    /// The store fails.
    pub async fn series(&self) -> Result<BTreeSet<Series>, Error> {
        Ok(self.overview().await?.into_keys().collect())
    }

    async fn overview(&self) -> Result<BTreeMap<Series, Seen>, Error> {
        let parse = |found: &Listed| names::parse::<JobId>(&found.name);
        // In this order, a job that ends meanwhile does not look as if its head were lost.
        let manifests = self.bucket.list(Kind::Manifest.folder()).await?;
        // One folder that cannot be read fails the listing of a directory. Every backup has a manifest, so none is missed.
        let heads = self.confine(self.bucket.list(Kind::Head.folder()).await).await?.unwrap_or_default();
        let mut all = BTreeMap::<Series, Seen>::new();
        for (series, job) in manifests.iter().filter_map(parse) {
            all.entry(series).or_default().manifests.insert(job);
        }
        for (series, job) in heads.iter().filter_map(parse) {
            let seen = all.entry(series).or_default();
            seen.highest_head = seen.highest_head.max(Some(job));
        }
        Ok(all)
    }

    /// Tells the trouble of one object or folder, which stays in the inner result, from that of the whole store.
    ///
    /// # Errors
    /// The error in `result`, if the store does not serve other objects either.
    pub async fn confine<T>(&self, result: Result<T, Error>) -> Result<Result<T, Error>, Error> {
        if let Err(error @ Error::Bucket { action, trouble, .. }) = &result {
            // Asking again would double the time that it takes to report an outage.
            let is_away = *action == Action::List && trouble.cause == Cause::Unreachable;
            if is_away || self.confirm().await.is_err() {
                return Err(error.clone());
            }
        }
        Ok(result)
    }

    /// The highest head of a series, and its job. `None` if there is none.
    ///
    /// # Errors
    /// It cannot be read. A lower head is no substitute: it may list what has been collected.
    pub async fn head(&self, series: Series) -> Result<Option<(JobId, Head)>, Error> {
        self.chosen_head(series, |heads| Ok(heads.last().copied())).await
    }

    /// The same, if a listing has just shown that job.
    pub(crate) async fn listed_head(
        &self,
        series: Series,
        job: JobId,
    ) -> Result<Option<(JobId, Head)>, Error> {
        match self.head_of(series, job).await {
            // It was collected since the listing.
            Err(Error::Missing { .. }) => self.head(series).await,
            head => head.map(|head| Some((job, head))),
        }
    }

    /// Lists the heads, and reads the one that `choose` picks.
    pub(crate) async fn chosen_head(
        &self,
        series: Series,
        choose: impl Fn(&BTreeSet<JobId>) -> Result<Option<JobId>, Error>,
    ) -> Result<Option<(JobId, Head)>, Error> {
        let mut listings = 0;
        loop {
            listings += 1;
            let Some(job) = choose(&self.jobs(series, Kind::Head).await?)? else { return Ok(None) };
            match self.head_of(series, job).await {
                Err(Error::Missing { .. }) if listings < LISTINGS_MAX => {}
                head => return head.map(|head| Some((job, head))),
            }
        }
    }

    /// The backups of a series, even if its head is damaged, missing or unreadable.
    ///
    /// # Errors
    /// The store fails as a whole.
    pub async fn backups(&self, series: Series) -> Result<Listing, Error> {
        self.backups_from(series, Seen::default()).await
    }

    async fn backups_from(&self, series: Series, seen: Seen) -> Result<Listing, Error> {
        let (manifests, head) = match seen.highest_head {
            Some(job) if !seen.manifests.is_empty() => {
                (Ok(seen.manifests), self.listed_head(series, job).await)
            }
            // Only its own folders tell what is absent from what is refused. The order is that of the overview.
            _ => (self.confine(self.jobs(series, Kind::Manifest).await).await?, self.head(series).await),
        };
        let head = self.confine(head).await?;
        let unlisted = manifests.as_ref().err().cloned();
        let mut manifests = manifests.unwrap_or_default();
        if let Ok(Some((highest, _))) = &head {
            manifests.retain(|manifest| manifest.number > highest.number);
        }
        let (found, unread) = self.completed_by(series, &manifests).await?;
        let trouble = unlisted.or(unread);
        let damage = match head {
            Ok(Some((_, head))) => {
                return Ok(Listing { backups: head.backups, unconfirmed: found, damage: trouble });
            }
            Ok(None) if manifests.is_empty() => trouble,
            // A refusal may pass, so nobody must conclude that the backup behind it is gone.
            _ if matches!(trouble, Some(Error::Bucket { .. })) => trouble,
            Ok(None) => Some(Error::Missing { object: series.object(Kind::Head, "*") }),
            Err(error) => Some(error),
        };
        Ok(Listing { backups: found, unconfirmed: Vec::new(), damage })
    }

    /// The backups in these manifests, or in the newest of them if there are far too many. It passes over those that
    /// cannot be read, and names the newest one that the store refuses, or else the newest damaged one.
    pub(crate) async fn completed_by(
        &self,
        series: Series,
        manifests: &BTreeSet<JobId>,
    ) -> Result<(Vec<Backup>, Option<Error>), Error> {
        let mut backups = Vec::new();
        let mut errors = Vec::new();
        let mut damaged = None;
        for job in manifests.iter().rev().take(MANIFESTS_MAX) {
            match self.confine(self.manifest(series, *job).await).await? {
                Ok(manifest) => backups.extend(manifest.backup),
                // It was collected since the listing.
                Err(Error::Missing { .. }) => {}
                Err(error) if error.is_damage() => damaged = damaged.or(Some(error)),
                Err(error) => errors.push(error),
            }
            if errors.len() == UNREADABLE_MAX {
                break;
            }
        }
        backups.reverse();
        Ok((backups, errors.into_iter().next().or(damaged)))
    }

    /// The backups of one series or of all, and only of those whose volume has ever had this name. A volume's name is in
    /// its series' head, so a series that cannot be read is included even then.
    ///
    /// # Errors
    /// The store fails as a whole.
    pub async fn listings(
        &self,
        series: Option<Series>,
        volume: Option<&str>,
    ) -> Result<Vec<(Series, Listing)>, Error> {
        let series = match series {
            Some(series) => BTreeMap::from([(series, Seen::default())]),
            None => self.overview().await?,
        };
        let read = stream::iter(series).map(async |(series, seen): (Series, Seen)| {
            self.backups_from(series, seen).await.map(|listing| (series, listing))
        });
        let is_wanted = |listing: &Listing| {
            let has_name = |name| {
                listing
                    .backups
                    .iter()
                    .chain(&listing.unconfirmed)
                    .any(|backup| backup.about.volume.name == name)
            };
            volume.is_none_or(has_name) || listing.backups.is_empty() && listing.damage.is_some()
        };
        let wanted =
            read.buffered(SERIES_AT_ONCE).try_filter(|(_, listing)| std::future::ready(is_wanted(listing)));
        wanted.try_collect().await
    }

    pub(crate) async fn jobs(&self, series: Series, kind: Kind) -> Result<BTreeSet<JobId>, Error> {
        let listed = self.bucket.list(&series.folder(kind)).await?;
        Ok(listed.iter().filter_map(|found| Some(names::parse(&found.name)?.1)).collect())
    }

    /// The head that a job has written.
    ///
    /// # Errors
    /// It cannot be read, or has been collected.
    pub async fn head_of(&self, series: Series, job: JobId) -> Result<Head, Error> {
        let is_own = |head: &Head| head.manifests().all(|manifest| manifest.number <= job.number);
        self.get(series, Kind::Head, job, |bytes| Head::decode(bytes).filter(is_own)).await
    }

    pub(crate) async fn manifest(&self, series: Series, job: JobId) -> Result<Manifest, Error> {
        let is_own = |manifest: &Manifest| manifest.backup.as_ref().is_none_or(|backup| backup.id == job);
        self.get(series, Kind::Manifest, job, |bytes| Manifest::decode(bytes).filter(is_own)).await
    }

    pub(crate) async fn usage(&self, series: Series, job: JobId) -> Result<Usage, Error> {
        self.get(series, Kind::Usage, job, Usage::decode).await
    }

    /// Reads an object that consists of one piece.
    pub(crate) async fn get<T>(
        &self,
        series: Series,
        kind: Kind,
        id: impl fmt::Display,
        decode: impl FnOnce(&[u8]) -> Option<T>,
    ) -> Result<T, Error> {
        let opener = Opener::new(self.key(), series.object(kind, id), kind);
        let object = self.bucket.get(&opener.name, whole(kind)).await?;
        if seal::body(&opener.name, kind, &object).is_err() {
            // It is not damaged if a later release has raised the repository's format since we opened it.
            self.confirm().await?;
        }
        let content = opener.open_whole(&object)?;
        decode(&content).ok_or_else(|| Error::damaged(&opener.name, "its content is invalid"))
    }

    /// Writes an object that consists of one piece, unless it would be too large to read.
    pub(crate) async fn put(
        &self,
        series: Series,
        kind: Kind,
        id: impl fmt::Display,
        content: &[u8],
    ) -> Result<(), Error> {
        let (name, max) = (series.object(kind, id), kind.content_bytes_max());
        if content.len() > max {
            return Err(Error::Refused(format!("the object {name} would have more than {max} bytes")));
        }
        let mut sealer = Sealer::new(self.key(), &name, kind);
        sealer.push(content);
        self.bucket.put(&name, sealer.finish(&[])).await
    }
}

/// The range that covers any valid object of one piece. A longer one is cut off, and so fails verification.
fn whole(kind: Kind) -> std::ops::Range<u64> {
    0..(HEADER_BYTES + kind.content_bytes_max() + OVERHEAD_BYTES) as u64
}
