//! Decides what a new Kubernetes claim gets if its class returns the data of the last claim with its name (rule B14).
//!
//! [`deleted_volume`] looks in this cluster first. Unless that settles it, a [`Search`] goes through listings of the
//! repository, and [`Backups`] chooses among what it has found. Each [`Question`] means that the claim waits.

mod backups;
mod deleted;
mod labels;
mod race;

pub use backups::{Backups, Chosen};
pub use deleted::{Deleted, deleted_volume};
pub use labels::{
    Origin, PROVISIONED_LABEL, SITE_LABEL, Unbound, deletion_snapshot_name, is_deletion_snapshot,
};
pub use quoin_cluster::claims::{RETURNS_LABEL, UNBOUND_LABEL};
pub use race::Race;

use crate::claim_record::VOLUME_MODE;
use crate::{CLAIM_LABEL, NAMESPACE_LABEL, Obstacle, Question};
use quoin_cluster::Labels;
use quoin_mover::Listed;
use quoin_mover::current::is_unreadable;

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
    /// It has no backup of a later life than this.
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
        let mut found = Backups::find(claim, listed)?;
        if let Some((backups, deleted)) = found.as_mut().zip(deleted)
            && !backups.keep_later(claim, deleted)?
        {
            found = None;
        }
        match found {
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
mod model;
#[cfg(test)]
mod tests;
