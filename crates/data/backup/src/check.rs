//! Verifies a backup: its whole index, that all its packs exist, that a collection would keep them, and its data or a
//! sample of it. It changes nothing; [`Draft::note`](crate::Draft::note) records what it has found.

use crate::error::Error;
use crate::format::Kind;
use crate::format::head::{DAMAGED_MAX, Head};
use crate::format::names::{self, JobId, PackId, Series};
use crate::format::usage::{Row, Usage};
use crate::repository::Repository;
use crate::scan::{Content, Sample, Scan, Scanned};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// The most problems and ranges that are reported one by one.
const REPORTED_MAX: usize = 1000;

/// What is wrong with a backup, if anything.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Findings {
    /// The backup.
    pub backup: JobId,
    /// How much data was read and found intact.
    pub verified_bytes: u64,
    /// How much of the volume is known to be lost.
    pub lost_bytes: u64,
    /// The first thousand ranges of that.
    pub lost: Vec<Range<u64>>,
    /// The first thousand problems, at most one for each object.
    pub problems: Vec<Error>,
    /// The packs that later backups must not use.
    pub packs: BTreeSet<PackId>,
    /// Whether there are too many of those to list.
    pub has_more_packs: bool,
}

impl Findings {
    /// Nothing so far.
    pub fn new(backup: JobId) -> Self {
        let (lost, problems, packs) = Default::default();
        Self { backup, verified_bytes: 0, lost_bytes: 0, lost, problems, packs, has_more_packs: false }
    }

    /// Whether nothing is wrong with what was examined.
    pub fn is_sound(&self) -> bool {
        self.problems.is_empty()
    }

    /// Takes note of a piece that a [`Scan`] has returned.
    pub fn add(&mut self, scanned: &Scanned) {
        let range = &scanned.range;
        match &scanned.content {
            Content::Data(data) => self.verified_bytes += data.len() as u64,
            Content::Skipped | Content::Index => {}
            Content::Lost(error) => {
                self.blame(scanned.entry.pack, error);
                self.lost_bytes += range.end - range.start;
                if let Some(last) = self.lost.last_mut().filter(|last| last.end == range.start) {
                    last.end = range.end;
                } else if self.lost.len() < REPORTED_MAX {
                    self.lost.push(range.clone());
                }
            }
        }
    }

    fn blame(&mut self, pack: PackId, error: &Error) {
        if self.packs.len() == DAMAGED_MAX {
            self.has_more_packs |= !self.packs.contains(&pack);
        } else if self.packs.insert(pack) {
            self.report(error);
        }
    }

    fn report(&mut self, error: &Error) {
        if self.problems.len() < REPORTED_MAX && !self.problems.contains(error) {
            self.problems.push(error.clone());
        }
    }
}

/// Checks a backup. `on_progress` gets the offset that it has reached. Unless the backup is pinned, a collection may
/// delete it meanwhile, which looks like damage.
///
/// # Errors
/// The manifest cannot be read, or the store fails.
pub async fn check(
    repository: &Repository,
    series: Series,
    backup: JobId,
    sample: Sample,
    on_progress: impl FnMut(u64),
) -> Result<Findings, Error> {
    verify(repository, series, backup, Scan::open(repository, series, backup, sample).await?, on_progress)
        .await
}

/// Checks a backup's index, and all that it has in the packs which `head` notes as damaged.
pub(crate) async fn check_suspects(
    repository: &Repository,
    series: Series,
    backup: JobId,
    head: &Head,
) -> Result<Findings, Error> {
    let mut scan = Scan::open(repository, series, backup, Sample { per_million: 0, seed: 0 }).await?;
    scan.suspects = head.clone();
    verify(repository, series, backup, scan, drop).await
}

async fn verify(
    repository: &Repository,
    series: Series,
    backup: JobId,
    mut scan: Scan,
    mut on_progress: impl FnMut(u64),
) -> Result<Findings, Error> {
    let mut sizes = BTreeMap::<PackId, u64>::new();
    for found in repository.bucket.list(&series.folder(Kind::Data)).await? {
        sizes.extend(names::parse(&found.name).map(|(_, pack)| (pack, found.bytes)));
    }
    let (mut findings, mut counted) = (Findings::new(backup), Usage::default());
    while let Some(mut scanned) = scan.next().await? {
        let (entry, object) = (scanned.entry, || series.object(Kind::Data, scanned.entry.pack));
        match (&scanned.content, sizes.get(&entry.pack)) {
            (Content::Skipped, None) => scanned.content = Content::Lost(Error::Missing { object: object() }),
            (Content::Skipped, Some(bytes)) if *bytes < entry.end().into() => {
                scanned.content = Content::Lost(Error::damaged(&object(), "it is too short"));
            }
            _ => {}
        }
        counted.add(scanned.place, &entry);
        findings.add(&scanned);
        on_progress(scanned.range.start);
    }
    match repository.usage(series, backup).await {
        Ok(usage) => {
            let wrong = Error::damaged(&series.object(Kind::Usage, backup), "it does not match the index");
            // What a lost part of the index refers to has not been counted.
            let is_all_counted = findings.is_sound();
            let covers = |stored: &Row, row: &Row| {
                (stored.live_bytes == row.live_bytes || stored.live_bytes > row.live_bytes && !is_all_counted)
                    && (stored.kind == row.kind && stored.first <= row.first && row.last <= stored.last)
            };
            let uncovered =
                counted.rows().filter(|row| !usage.row(row.pack).is_some_and(|stored| covers(stored, row)));
            let unused = usage.rows().filter(|row| is_all_counted && counted.row(row.pack).is_none());
            uncovered.chain(unused).for_each(|row| findings.blame(row.pack, &wrong));
        }
        Err(error) if error.is_damage() => findings.report(&error),
        Err(error) => return Err(error),
    }
    Ok(findings)
}
