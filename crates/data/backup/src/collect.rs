//! Deletes the objects that neither an accepted head nor a pin needs (B2, B3).
//!
//! It may pause for any time, and run beside later jobs and other collections: what it finds unneeded is never needed
//! again, because every later head descends from the accepted one.

use crate::bucket::Listed;
use crate::error::Error;
use crate::format::Kind;
use crate::format::names::{self, JobId, PackId, Series};
use crate::job::Accepted;
use crate::pin::pins;
use crate::repository::Repository;
use futures_util::{StreamExt, stream};
use quoin_types::invariant::ensure;
use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;

/// How many deletions are in flight.
const DELETIONS_MAX: usize = 16;
/// After this many refusals in a row, the other objects of a folder are left for the next collection.
const REFUSALS_MAX: usize = 1000;

/// What a collection has done.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Collected {
    /// How many objects it has deleted.
    pub objects: u64,
    /// Their size.
    pub bytes: u64,
    /// How many are left for the next collection, because deletions have failed.
    pub left: u64,
    /// Why the first of those did.
    pub refusal: Option<Error>,
    /// The lowest number above the head's of a job that has objects. Those were left alone (B3).
    pub next_job: Option<u64>,
}

/// Deletes what was written before an accepted head and is no longer needed. The head may be that of any job.
///
/// # Errors
/// It cannot find out what is needed, and so has deleted nothing; or a listing fails later.
pub async fn collect(repository: &Repository, series: Series, head: Accepted) -> Result<Collected, Error> {
    let (mut manifests, packs) = needed(repository, series, head.0).await?;
    let mut sweep = Sweep { repository, series, below: head.0.number, collected: Collected::default() };
    let own = |job: &JobId| *job;
    sweep.folder(Kind::Head, own, &BTreeSet::new()).await?;
    // A manifest goes before its usage, so that a pin's manifest without one is a sign of damage.
    let undeleted = sweep.folder(Kind::Manifest, own, &manifests).await?;
    manifests.extend(undeleted);
    sweep.folder(Kind::Usage, own, &manifests).await?;
    for kind in [Kind::Index, Kind::Data] {
        sweep.folder(kind, |pack: &PackId| pack.job, &packs).await?;
    }
    Ok(sweep.collected)
}

/// B3: the manifests and packs that the head or a pin needs.
async fn needed(
    repository: &Repository,
    series: Series,
    head: JobId,
) -> Result<(BTreeSet<JobId>, BTreeSet<PackId>), Error> {
    repository.confirm().await?;
    // B4: the head was written before the pins are listed.
    let pins = pins(repository, series).await?;
    let listed: BTreeSet<JobId> = repository.head_of(series, head).await?.manifests().collect();
    let (mut manifests, mut packs) = (listed.clone(), BTreeSet::new());
    manifests.extend(pins.iter().map(|pin| pin.backup));
    for id in &manifests {
        match repository.usage(series, *id).await {
            Ok(usage) => packs.extend(usage.rows().map(|row| row.pack)),
            // Somebody has pinned a backup that was collected before, and has stopped before noticing. That must not
            // block collections for ever.
            Err(Error::Missing { .. }) if !listed.contains(id) && is_gone(repository, series, *id).await => {}
            Err(error) => return Err(error),
        }
    }
    Ok((manifests, packs))
}

async fn is_gone(repository: &Repository, series: Series, manifest: JobId) -> bool {
    matches!(repository.manifest(series, manifest).await, Err(Error::Missing { .. }))
}

struct Sweep<'a> {
    repository: &'a Repository,
    series: Series,
    below: u64,
    collected: Collected,
}

impl Sweep<'_> {
    /// Deletes the unneeded objects of one kind, and returns those that may still exist. It leaves unknown names alone.
    async fn folder<T: FromStr + Ord + Copy>(
        &mut self,
        kind: Kind,
        job_of: impl Fn(&T) -> JobId,
        needed: &BTreeSet<T>,
    ) -> Result<BTreeSet<T>, Error> {
        let bucket = &self.repository.bucket;
        let mut next_job = self.collected.next_job;
        let unneeded = |found: Listed| {
            let unfinished = names::unfinished(&found.name);
            let (series, id) = names::parse::<T>(unfinished.unwrap_or(&found.name))?;
            let later = Some(job_of(&id).number).filter(|number| *number > self.below);
            next_job = next_job.into_iter().chain(later).min();
            let is_needed = unfinished.is_none() && needed.contains(&id);
            (series == self.series && job_of(&id).number < self.below && !is_needed).then_some((id, found))
        };
        let listed = bucket.list_with_unfinished(&self.series.folder(kind)).await?;
        let doomed: Vec<_> = listed.into_iter().filter_map(unneeded).enumerate().collect();
        self.collected.next_job = next_job;
        let folder = self.series.folder(kind);
        for (_, (id, found)) in &doomed {
            ensure(found.name.starts_with(&folder), "B3: a collection stays within its series")?;
            ensure(
                job_of(id).number < self.below,
                "B3: a collection deletes only what is older than its head",
            )?;
            ensure(
                !needed.contains(id) || names::unfinished(&found.name).is_some(),
                "B3: what is needed stays",
            )?;
        }
        let mut left: BTreeMap<usize, T> = doomed.iter().map(|(at, (id, _))| (*at, *id)).collect();
        let delete = |(at, (_, found)): (usize, (T, Listed))| async move {
            (at, found.bytes, bucket.delete(&found.name).await)
        };
        let (mut deletions, mut refusals) = (stream::iter(doomed).map(delete).buffered(DELETIONS_MAX), 0);
        while refusals < REFUSALS_MAX
            && let Some((at, bytes, result)) = deletions.next().await
        {
            match result {
                Ok(()) => {
                    left.remove(&at);
                    self.collected.objects += 1;
                    self.collected.bytes += bytes;
                    refusals = 0;
                }
                Err(error) => {
                    self.collected.refusal.get_or_insert(error);
                    refusals += 1;
                }
            }
        }
        self.collected.left += left.len() as u64;
        Ok(left.into_values().collect())
    }
}
