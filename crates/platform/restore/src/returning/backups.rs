//! Chooses the backup for a returning claim, by the rules of `quoin backup restore --all` without any of its flags.

use super::deleted::Life;
use super::labels::born_label;
use super::{Claim, Deleted, RETURNS_LABEL, SITE_LABEL, Unbound};
use crate::all::{Candidate, Wish, backup_for, candidates, instants, survivors};
use crate::fallback::Passes;
use crate::listing::describe;
use crate::{Obstacle, Question};
use quoin_api::v1::Volume;
use quoin_backup::{Backup, Series};
use quoin_cluster::rules::DELETED_LABEL;
use quoin_mover::{Listed, latest, newest};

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

impl Chosen<'_> {
    /// The label by which the new volume inherits its age.
    pub fn born_label(&self) -> (String, String) {
        born_label(self.backup.about.created_unix_ms, &self.backup.about.volume.labels)
    }
}

pub(super) fn all_of(listed: &Listed) -> impl DoubleEndedIterator<Item = &Backup> {
    listed.backups.iter().chain(&listed.unconfirmed)
}

fn is_of(claim: &Claim, listed: &Listed) -> bool {
    let labels = all_of(listed).next_back().map(|last| &last.about.volume.labels);
    labels.is_some_and(|labels| claim.may_own(labels) && Unbound::read(labels).is_none())
}

/// Whether its newest sound backup was made in the bin. It then has all that was ever written, and has left its group.
fn has_ended(listed: &Listed) -> bool {
    let deleted = newest(&listed.backups).and_then(|last| last.about.volume.labels.get(DELETED_LABEL));
    deleted.is_some_and(|handle| *handle == listed.series.to_string())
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

    /// Returns whether a series is of a later life than `deleted`. If so, [`Backups::choose`] takes no earlier one.
    ///
    /// # Errors
    /// That is not known.
    pub(super) fn keep_later(&mut self, claim: &Claim, deleted: Deleted<'_>) -> Result<bool, Question> {
        let all = candidates(&self.listed, &[]);
        let family = Vec::from_iter(all.into_iter().filter(|one| is_of(claim, one.listed)));
        let (mut later, current) = (Vec::new(), survivors(&family));
        for one in &family {
            let series = one.listed.series;
            match is_later(one, deleted) {
                Some(is_later) => later.extend(is_later.then_some(series)),
                None if current.iter().all(|other| other.listed.series != series) => {}
                None => {
                    let name = &deleted.volume.name;
                    let message = format!(
                        "both the deleted volume {name} and series {} may have the claim's data",
                        describe(one.contender)
                    );
                    let command = by_hand(claim, one.contender.name(), series);
                    return Err(Question::new(Obstacle::Ambiguous, message)
                        .hint(format!("for the series, {command}; {}", deleted.choices())));
                }
            }
        }
        self.listed.retain(|one| !is_of(claim, one) || later.contains(&one.series));
        Ok(!later.is_empty())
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
        all.retain(|other| other.listed.series.cluster == series.cluster && !has_ended(other.listed));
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

/// Whether a series is of a later life than a deleted volume. `None` if that is not known.
fn is_later(one: &Candidate<'_>, deleted: Deleted<'_>) -> Option<bool> {
    let (series, unix_ms) = (one.listed.series, one.contender.last.about.created_unix_ms);
    if series.cluster.0[..] == deleted.volume.cluster_id[..] {
        let life = Life::new(series.volume.0, &one.volume().labels, unix_ms);
        return if series.volume.0 == deleted.volume.id {
            Some(false)
        } else {
            life.is_after(deleted.life())
        };
    }
    match deleted.volume.ancestors.iter().find(|ancestor| ancestor.series == series.to_string()) {
        Some(ancestor) if unix_ms <= ancestor.until_unix_ms => Some(false),
        _ if unix_ms > deleted.unix_ms => Some(true),
        // A claim that returns has been through this choice. Another may have started empty when its cluster was rebuilt.
        _ => deleted.volume.labels.contains_key(RETURNS_LABEL).then_some(false),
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
