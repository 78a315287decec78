//! Decides what a new Kubernetes claim gets if its class returns the data of the last claim with its name (rule B14).
//!
//! [`deleted_volume`] looks in this cluster first. Unless that settles it, a [`Search`] goes through listings of the
//! repository, and [`Backups`] chooses among what it has found. Each [`Question`] means that the claim waits.

mod backups;
mod labels;
mod race;

pub use backups::{Backups, Chosen};
pub use labels::{Origin, RETURNS_LABEL, SITE_LABEL, deletion_snapshot_name, is_deletion_snapshot};
pub use race::Race;

use crate::claim_record::VOLUME_MODE;
use crate::{CLAIM_LABEL, ClaimRecord, NAMESPACE_LABEL, Obstacle, Question};
use quoin_api::v1::{Snapshot, SnapshotState, Volume, VolumeState};
use quoin_cluster::{Labels, rules};
use quoin_mover::Listed;
use quoin_mover::current::is_unreadable;

/// For so long, the snapshot of a deleted claim is used without a look at the repository.
const FRESH_MS: u64 = 24 * 3600 * 1000;
/// So many listings in a row must lack a claim before it starts empty.
const LISTINGS_FOR_NOTHING: u32 = 2;

/// A new claim, and what its class says.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Claim {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Whether it is a block device rather than a filesystem.
    pub is_block: bool,
    /// The repository with its backups.
    pub repository: String,
    /// What tells its cluster, and those that were rebuilt in its place, from others that use the repository.
    pub site: String,
}

impl Claim {
    /// The labels of its volume. They must reach its first backup, even if the operator is down.
    pub fn labels(&self) -> Labels {
        let all = [
            (NAMESPACE_LABEL, self.namespace.as_str()),
            (CLAIM_LABEL, &self.name),
            (VOLUME_MODE, self.mode()),
            (SITE_LABEL, &self.site),
            (RETURNS_LABEL, "true"),
        ];
        all.map(|(key, value)| (key.to_owned(), value.to_owned())).into()
    }

    fn mode(&self) -> &'static str {
        if self.is_block { "Block" } else { "Filesystem" }
    }

    /// Whether a volume with these labels had a claim of this name, and is not known to be from another site.
    fn may_own(&self, labels: &Labels) -> bool {
        labels.get(NAMESPACE_LABEL) == Some(&self.namespace)
            && labels.get(CLAIM_LABEL) == Some(&self.name)
            && labels.get(SITE_LABEL).is_none_or(|site| *site == self.site)
    }

    fn check_mode(&self, labels: &Labels) -> Result<(), Question> {
        match labels.get(VOLUME_MODE).filter(|mode| *mode != self.mode()) {
            None => Ok(()),
            Some(mode) => {
                let message =
                    format!("the last claim of this name had volumeMode {mode}, not {}", self.mode());
                Err(Question::new(Obstacle::Other, message)
                    .hint("create it with that mode, or with another class to start empty"))
            }
        }
    }
}

/// The snapshot that was taken when a claim was deleted.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Deleted<'a> {
    /// The claim's volume, which is retained for it.
    pub volume: &'a Volume,
    /// The snapshot.
    pub snapshot: &'a Snapshot,
}

impl<'a> Deleted<'a> {
    /// `None` unless the volume is deleted, and still has that snapshot.
    pub fn of(volume: &'a Volume) -> Option<Self> {
        let is_usable = |one: &&Snapshot| one.state() == SnapshotState::Ready && !one.hidden;
        let snapshot =
            volume.snapshots.iter().filter(is_usable).rfind(|one| is_deletion_snapshot(&one.name))?;
        volume.retained.then_some(Self { volume, snapshot })
    }

    /// An older one is only left because somebody has kept it, and the claim may have had other volumes since.
    pub fn is_fresh(self, unix_ms: u64) -> bool {
        unix_ms.saturating_sub(self.snapshot.created_unix_ms) < FRESH_MS
    }
}

/// The last snapshot of a deleted claim with this name, among `volumes`, which include the retained ones.
///
/// # Errors
/// The claim's former volume or a standby of it is here, which is newer than any snapshot or backup.
pub fn deleted_volume<'a>(claim: &Claim, volumes: &'a [Volume]) -> Result<Option<Deleted<'a>>, Question> {
    let is_own = |volume: &&Volume| {
        claim.may_own(&volume.labels)
            && volume.state() != VolumeState::Deleting
            && !volume.labels.contains_key(rules::TEMPORARY_LABEL)
    };
    let own = || volumes.iter().filter(is_own);
    let deleted = own().filter_map(Deleted::of).max_by_key(|one| one.snapshot.id);
    // A restored copy inherits the claim's record from the claim's own volume, which is older.
    let created = |volume: &Volume| ClaimRecord::read(&volume.labels).map(|record| record.created);
    let is_copy = |volume: &Volume| {
        deleted.is_some_and(|Deleted { volume: original, .. }| {
            original.id < volume.id && created(original).is_some() && created(original) == created(volume)
        })
    };
    match own().find(|volume| !volume.retained && (volume.standby.is_some() || !is_copy(volume))) {
        Some(Volume { name, standby: Some(_), .. }) => {
            Err(Question::new(Obstacle::Other, format!("standby {name} follows the last claim of this name"))
                .hint(format!("run `quoin standby promote {name} --manifests`, and apply what it prints")))
        }
        Some(Volume { name, .. }) => {
            Err(Question::new(Obstacle::Other, format!("volume {name} of the last claim of this name still exists"))
                .hint(format!(
                    "if Kubernetes is deleting it, wait; otherwise delete its Released PersistentVolume, and apply what \
                     `quoin csi manifest {name}` prints"
                )))
        }
        None => deleted.map(|one| claim.check_mode(&one.volume.labels).map(|()| one)).transpose(),
    }
}

/// What is known about a claim from the listings that began after it was asked for.
#[derive(Clone, Copy, Default, Debug)]
pub struct Search {
    listings_without: u32,
}

/// What a listing has shown.
#[derive(Debug)]
pub enum Finding<'a> {
    /// It takes another listing, which begins after this one, to be sure.
    Unsure,
    /// The claim has no backup, and starts empty.
    Nothing,
    /// It has no backup that is newer than this snapshot.
    Deleted(Deleted<'a>),
    /// It has backups.
    Backups(Backups),
}

impl Search {
    /// Takes the next listing of the whole repository, or the reason why there is none.
    ///
    /// # Errors
    /// The listing has failed, or a part of the repository that may be the claim's cannot be read.
    pub fn note<'a>(
        &mut self,
        claim: &Claim,
        deleted: Option<Deleted<'a>>,
        listing: Result<&[Listed], &str>,
    ) -> Result<Finding<'a>, Question> {
        let listings_without = std::mem::take(&mut self.listings_without) + 1;
        let repository = &claim.repository;
        let listed = listing.map_err(|why| {
            let message = format!(
                "repository {repository}, which the class names in `restoreFrom`, cannot be listed: {why}"
            );
            Question::new(Obstacle::Unreadable, message)
        })?;
        if let Some(Listed { series, .. }) =
            listed.iter().find(|one| is_unreadable(one) && one.unconfirmed.is_empty())
        {
            let message = format!("series {series} in {repository} is so damaged that its claim is unknown");
            let flags = format!("--repository {repository} --series {series}");
            return Err(Question::new(Obstacle::Unreadable, message).hint(format!(
                "run `quoin backup repair {flags}` in its cluster, bring its objects back, or give it up with \
                 `quoin backup delete {flags}`"
            )));
        }
        let taken = deleted.map(|one| one.snapshot.created_unix_ms);
        match Backups::find(claim, listed)?.filter(|found| Some(found.last_unix_ms(claim)) > taken) {
            Some(found) => Ok(Finding::Backups(found)),
            None if listings_without < LISTINGS_FOR_NOTHING => {
                self.listings_without = listings_without;
                Ok(Finding::Unsure)
            }
            None => Ok(deleted.map_or(Finding::Nothing, Finding::Deleted)),
        }
    }
}

#[cfg(test)]
mod tests;
