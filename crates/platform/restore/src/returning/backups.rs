//! Chooses the backup for a returning claim, by the rules of `quoin backup restore --all` without any of its flags.

use super::{Claim, SITE_LABEL};
use crate::all::{Candidate, Wish, backup_for, candidates, instants, survivors};
use crate::fallback::Passes;
use crate::listing::describe;
use crate::{Obstacle, Question};
use quoin_api::v1::Volume;
use quoin_backup::{Backup, Series};
use quoin_mover::{Listed, latest};

/// The series that have had a claim's name, and those that may be in a group with them.
#[derive(Debug)]
pub struct Backups {
    listed: Vec<Listed>,
    passes: Passes,
}

/// The backup to restore.
#[derive(Debug)]
pub struct Chosen<'a> {
    /// Its series.
    pub series: Series,
    /// The backup.
    pub backup: &'a Backup,
    /// A newer one, which is damaged or lacks the others of its group.
    pub passed_over: Option<&'a Backup>,
    /// The backups of the rest of its group, if none of those has been restored yet. This choice binds them all, so they
    /// must be tried first.
    pub others: Vec<(Series, &'a Backup)>,
    /// Why the group may be incomplete.
    pub warnings: Vec<String>,
}

pub(super) fn all_of(listed: &Listed) -> impl DoubleEndedIterator<Item = &Backup> {
    listed.backups.iter().chain(&listed.unconfirmed)
}

fn is_of(claim: &Claim, listed: &Listed) -> bool {
    all_of(listed).next_back().is_some_and(|last| claim.may_own(&last.about.volume.labels))
}

fn is_grouped(listed: &Listed) -> bool {
    all_of(listed).any(|backup| backup.about.group.is_some())
}

/// The command that restores one series for the claim, which then binds to its PersistentVolume.
fn by_hand(claim: &Claim, volume: &str, series: impl std::fmt::Display) -> String {
    format!(
        "apply what `quoin backup restore --all --repository {} --prefix {volume} --choose {series} --manifests` prints",
        claim.repository
    )
}

impl Backups {
    /// Copies only the series that matter, because many claims share one listing.
    pub(super) fn find(claim: &Claim, all: &[Listed]) -> Result<Option<Self>, Question> {
        let own = Vec::from_iter(all.iter().filter(|one| is_of(claim, one)));
        for listed in &own {
            if let (Some(damage), Some(last)) = (&listed.damage, all_of(listed).next_back()) {
                let series = listed.series;
                let message = format!("the claim may have more backups than series {series} shows: {damage}");
                return Err(Question::new(Obstacle::Unreadable, message).hint(format!(
                    "run `quoin backup repair --repository {} --series {series}` in its cluster, or {}",
                    claim.repository,
                    by_hand(claim, &last.about.volume.name, series)
                )));
            }
        }
        let grouped = Vec::from_iter(own.iter().filter(|one| is_grouped(one)).map(|one| one.series.cluster));
        let matters =
            |one: &&Listed| is_of(claim, one) || (grouped.contains(&one.series.cluster) && is_grouped(one));
        let mut listed = Vec::from_iter(all.iter().filter(matters).cloned());
        listed.iter_mut().for_each(|one| one.backups.append(&mut one.unconfirmed));
        Ok((!own.is_empty()).then(|| Self { listed, passes: Passes::default() }))
    }

    /// When the claim's newest backup was taken.
    pub(super) fn last_unix_ms(&self, claim: &Claim) -> u64 {
        let backups = self.listed.iter().filter(|one| is_of(claim, one)).flat_map(all_of);
        backups.map(|backup| backup.about.created_unix_ms).max().unwrap_or(0)
    }

    /// Whether [`Backups::choose`] depends on what other claims have got.
    pub fn has_groups(&self) -> bool {
        self.listed.iter().any(is_grouped)
    }

    /// `restored` are this cluster's volumes that say from which backup they were restored.
    ///
    /// # Errors
    /// It is not clear which series is meant, or whether it has the claim's last data, or it has no usable backup.
    pub fn choose<'a>(&'a self, claim: &Claim, restored: &'a [Volume]) -> Result<Chosen<'a>, Question> {
        let mut all = candidates(&self.listed, restored);
        let one = current(claim, &all)?;
        let (series, wish, mut warnings) = (one.listed.series, Wish::default(), Vec::new());
        all.retain(|other| other.listed.series.cluster == series.cluster);
        let instants = instants(&all, &wish, &mut warnings);
        let backup = backup_for(&one, &instants, &wish)
            .map_err(|question| question.hint(by_hand(claim, one.contender.name(), series)))?;

        let instant = |backup: &Backup| backup.about.group.as_ref().map(|group| group.id);
        let with_same_instant = |other: &Candidate<'a>| {
            let theirs = (*instants.get(&other.listed.series.volume.0)?)?;
            let is_member = other.listed.series != series && instant(theirs) == Some(instant(backup)?);
            is_member.then_some((*other, theirs))
        };
        let members = Vec::from_iter(all.iter().filter_map(with_same_instant));
        let is_fixed = members.iter().any(|(other, _)| other.restored().is_some());
        let others =
            members.iter().filter(|_| !is_fixed).map(|(other, theirs)| (other.listed.series, *theirs));
        let passed_over = latest(&one.listed.backups).filter(|newer| newer.id != backup.id);
        Ok(Chosen { series, backup, passed_over, others: others.collect(), warnings })
    }

    /// Leaves out a backup that lacks objects from now on. Returns `false` if too many have been left out.
    pub fn pass_over(&mut self, series: Series, backup: quoin_backup::JobId) -> bool {
        self.passes.mark(&mut self.listed, &[(series, backup)])
    }
}

/// The one series in which the claim's data lives on.
fn current<'a>(claim: &Claim, all: &[Candidate<'a>]) -> Result<Candidate<'a>, Question> {
    let family = Vec::from_iter(all.iter().filter(|one| is_of(claim, one.listed)).copied());
    let left = survivors(&family);
    let [one] = left[..] else {
        let listed = Vec::from_iter(left.iter().map(|one| describe(one.contender))).join(", or ");
        let message = format!("{} unrelated volumes have had this claim's name", left.len());
        return Err(Question::new(Obstacle::Ambiguous, message)
            .hint(format!("{}, for series {listed}", by_hand(claim, "VOLUME", "SERIES"))));
    };
    let about = &one.contender.last.about;
    let doubt = if !one.volume().labels.contains_key(SITE_LABEL) {
        let (series, site) = (describe(one.contender), &claim.site);
        format!("series {series} has had this claim's name, but does not say whether it is from site {site}")
    } else if let Some(promotion) = one.contender.promotion_warning() {
        promotion
    } else if about.is_final {
        // B8: its standby can be promoted without force, and both would be written to.
        format!(
            "volume {} was demoted after backup {}, so that another site can take over",
            about.volume.name, about.name
        )
    } else {
        return claim.check_mode(&one.volume().labels).map(|()| one);
    };
    let command = by_hand(claim, one.contender.name(), one.listed.series);
    Err(Question::new(Obstacle::Ambiguous, doubt).hint(format!("to restore it anyway, {command}")))
}
