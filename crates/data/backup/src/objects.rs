//! Finds the backups that need an object which is lost. That takes three listings and each backup's usage, but no index
//! and no data, so it can be done for a whole series every day.

use crate::check::Findings;
use crate::error::Error;
use crate::format::Kind;
use crate::format::names::{self, JobId, PackId, Series};
use crate::repository::Repository;
use std::collections::{BTreeMap, BTreeSet};

/// What is wrong with those of `backups` that need an object which is missing or too short, or one of the `damaged`
/// packs. Such a backup may need only parts of a pack that are intact. Each has one problem, and each pack is named once.
///
/// # Errors
/// The store fails.
pub async fn check_objects(
    repository: &Repository,
    series: Series,
    backups: &[JobId],
    damaged: &BTreeSet<PackId>,
) -> Result<Vec<Findings>, Error> {
    if backups.is_empty() {
        return Ok(Vec::new());
    }
    let (manifests, mut sizes) =
        (repository.jobs(series, Kind::Manifest).await?, BTreeMap::<PackId, u64>::new());
    for kind in [Kind::Index, Kind::Data] {
        let listed = repository.bucket.list(&series.folder(kind)).await?;
        sizes.extend(listed.iter().filter_map(|found| Some((names::parse(&found.name)?.1, found.bytes))));
    }
    let (mut all, mut named) = (Vec::new(), damaged.clone());
    for backup in backups.iter().copied() {
        let mut problem = (!manifests.contains(&backup))
            .then(|| Error::Missing { object: series.object(Kind::Manifest, backup) });
        let usage = match repository.usage(series, backup).await {
            Err(error) if error.is_damage() => {
                problem.get_or_insert(error);
                Default::default()
            }
            usage => usage?,
        };
        let mut findings = Findings::new(backup);
        for row in usage.rows() {
            let object = || series.object(row.kind, row.pack);
            let error = match sizes.get(&row.pack) {
                None => Error::Missing { object: object() },
                Some(bytes) if *bytes < row.end.into() => Error::damaged(&object(), "it is too short"),
                _ if damaged.contains(&row.pack) => {
                    Error::damaged(&object(), "another backup cannot read it")
                }
                _ => continue,
            };
            problem.get_or_insert(error);
            findings.packs.extend(named.insert(row.pack).then_some(row.pack));
        }
        all.extend(problem.map(|problem| Findings { problems: vec![problem], ..findings }));
    }
    Ok(all)
}
