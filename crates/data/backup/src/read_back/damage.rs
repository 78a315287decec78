//! Finds out which backups a damaged object spoils, and notes that in a head.

use crate::check::Findings;
use crate::error::{Error, unless_lost};
use crate::format::head::Head;
use crate::format::names::{JobId, PackId, Series};
use crate::job::{Order, edit};
use crate::objects::check_objects;
use crate::repository::Repository;
use crate::scan::{Content, Sample, Scan};
use std::collections::{BTreeMap, BTreeSet};

/// After so many damaged packs in one part, the next backup uses no old pack at all.
const PACKS_MAX: usize = 64;

/// Damage that no head notes yet.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Damage {
    /// The numbers of the backups that cannot be read completely.
    pub backups: BTreeSet<u64>,
    /// The packs that later backups must not use.
    pub packs: BTreeSet<PackId>,
    /// Whether they must use no old one, because too many are damaged, or because they cannot be found.
    pub has_more_packs: bool,
    /// Backups with higher numbers were not examined.
    pub examined: u64,
    /// What is wrong with the first object, for people.
    pub cause: String,
}

/// Objects that could not be verified, and may have been collected.
#[derive(Default)]
pub(super) struct Suspects {
    packs: BTreeMap<PackId, Error>,
    /// Those whose manifest or usage it is.
    backups: BTreeMap<JobId, Error>,
    /// The newest backup, if it is its usage. Nothing else names the packs that the next backup would build on.
    base: Option<JobId>,
}

impl Suspects {
    pub(super) fn add_pack(&mut self, pack: PackId, error: Error) {
        self.packs.insert(pack, error);
    }

    pub(super) fn add_backup(&mut self, backup: JobId, error: Error) {
        self.backups.insert(backup, error);
    }

    pub(super) fn add_base(&mut self, backup: JobId, error: Error) {
        self.base = Some(backup);
        self.add_backup(backup, error);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.packs.is_empty() && self.backups.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.packs.len() >= PACKS_MAX
    }

    /// What the highest head still needs of them, and does not note. It is read now, so none of that had been collected.
    pub(super) async fn examine(
        self,
        repository: &Repository,
        series: Series,
    ) -> Result<Option<Damage>, Error> {
        if self.is_empty() {
            return Ok(None);
        }
        let Some((job, head)) = repository.head(series).await? else { return Ok(None) };
        let mut damage = Damage { examined: job.number, ..Damage::default() };
        let mut cause = None;
        for backup in &head.backups {
            // If its usage cannot be read, it is a suspect itself, or refused, or has been deleted since.
            let usage =
                repository.confine(repository.usage(series, backup.id).await).await?.unwrap_or_default();
            let used = Vec::from_iter(self.packs.iter().filter(|(pack, _)| usage.row(**pack).is_some()));
            for (pack, error) in used.iter().filter(|(pack, _)| !head.is_damaged(**pack)) {
                damage.packs.insert(**pack);
                cause.get_or_insert(*error);
            }
            let reason = match (self.backups.get(&backup.id), used.first()) {
                _ if backup.is_damaged => None,
                (Some(own), _) => Some(own),
                (None, Some((_, error))) if self.spoil(repository, series, backup.id).await? => Some(*error),
                (None, _) => None,
            };
            if let Some(error) = reason {
                damage.backups.insert(backup.id.number);
                cause.get_or_insert(error);
            }
        }
        let unverified = head.backups.last().filter(|last| self.base == Some(last.id));
        let unverified = unverified.map(|last| &self.backups[&last.id]);
        damage.has_more_packs = damage.packs.len() >= PACKS_MAX || unverified.is_some();
        Ok(cause.or(unverified).map(|cause| Damage { cause: cause.to_string(), ..damage }))
    }

    /// Whether a backup needs a damaged part of these packs. It counts as spoiled if a refusal keeps that from being known.
    async fn spoil(&self, repository: &Repository, series: Series, backup: JobId) -> Result<bool, Error> {
        let meets_loss = async {
            let mut scan = Scan::open(repository, series, backup, Sample { per_million: 0, seed: 0 }).await?;
            scan.suspects =
                Head { damaged: self.packs.keys().map(|pack| (*pack, 0)).collect(), ..Head::default() };
            while let Some(scanned) = scan.next().await? {
                if let Content::Lost(error) = scanned.content {
                    return Err(error);
                }
            }
            Ok(())
        };
        let intact = repository.confine(unless_lost(meets_loss.await)).await?;
        Ok(!matches!(intact, Ok(Some(()))))
    }
}

/// Writes a head that notes the damage. A backup that was made since it was found is marked if it uses one of the packs.
///
/// # Errors
/// As for [`edit`].
pub async fn mark(repository: &Repository, order: Order, damage: &Damage) -> Result<(), Error> {
    let head = order.begin(repository).await?;
    let later = head.backups.iter().filter(|backup| backup.id.number > damage.examined && !backup.is_damaged);
    let later = Vec::from_iter(later.map(|backup| backup.id));
    let inherited = check_objects(repository, order.series, &later, &damage.packs).await?;
    let edited = edit(repository, order, |draft| {
        draft.mark(|backup| damage.backups.contains(&backup.id.number));
        let (packs, has_more_packs) = (damage.packs.clone(), damage.has_more_packs);
        draft.note(&Findings { packs, has_more_packs, ..Findings::new(order.job) });
        inherited.iter().for_each(|findings| draft.note(findings));
    });
    edited.await.map(drop)
}
