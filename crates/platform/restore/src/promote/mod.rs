//! Plans `quoin standby promote` (rules B8, B10, B12).

mod choice;
mod replaced;

use crate::fallback::until_whole;
use crate::groups::SETBACK_MS_MAX;
use crate::listing::admit_unconfirmed;
use crate::{Caller, Obstacle, Question};
use choice::{Listings, choose, member_of, members, series_of};
use quoin_api::v1::{self, StandbyStatus};
use quoin_backup::{JobId, Series};
use quoin_cluster::Labels;
use quoin_diagnosis::standbys::{age, name_of};
use quoin_mover::Listed;
use std::collections::BTreeSet;

/// The command's flags. No `names` means all.
#[derive(Clone, Copy, Debug, Default)]
#[expect(missing_docs, reason = "the command's help explains them")]
pub struct Wish<'a> {
    pub names: &'a [String],
    pub force: bool,
    pub offline: bool,
    pub ignore_groups: bool,
    pub ignore_replacement: bool,
}

/// What becomes of one standby.
#[derive(Debug)]
pub struct Choice<'a> {
    /// The standby.
    pub status: &'a StandbyStatus,
    /// The backup that it is promoted to.
    pub point: v1::StandbyPoint,
    /// That backup, if it was chosen from the listing.
    listed_as: Option<(Series, JobId)>,
    /// Why it does without the repository.
    pub offline: Option<String>,
    /// Those of its newest backup, if that is known. Its own are those of the backup that it began with.
    pub labels: Option<Labels>,
}

impl Choice<'_> {
    /// How much older its backup is than the newest that the standby has.
    fn setback_ms(&self) -> u64 {
        let newest = self.status.fallback.as_ref().map_or(0, |point| point.created_unix_ms);
        newest.saturating_sub(self.point.created_unix_ms)
    }
}

/// What has become of all of them.
#[derive(Debug)]
pub struct Ended<'a, E> {
    /// Those that were promoted.
    pub promoted: Vec<Choice<'a>>,
    /// The names of each group or standby that was not, and why.
    pub failures: Vec<(String, E)>,
}

/// The backup that a standby began with, which names its series and its repository.
pub fn origin(status: &StandbyStatus) -> v1::BackupRef {
    status.standby.as_ref().and_then(|standby| standby.series.clone()).unwrap_or_default()
}

/// The series that it follows.
pub fn followed(status: &StandbyStatus) -> Option<Series> {
    let origin = origin(status);
    Series::from_ids(&origin.cluster_id, origin.volume_id)
}

/// Plans from what `list` finds in each repository, and passes a request for each group to `promote`.
///
/// # Errors
/// A standby does not exist, or the caller has not confirmed the plan. Nothing was promoted then.
pub async fn carry_out<'a, C: Caller>(
    caller: &C,
    all: &'a [StandbyStatus],
    wish: &Wish<'_>,
    list: impl AsyncFn(&str) -> Result<Vec<Listed>, String>,
    mut promote: impl AsyncFnMut(v1::PromoteStandbysRequest) -> Result<(), C::Error>,
) -> Result<Ended<'a, C::Error>, C::Error> {
    let mut left = wanted(all, wish)?;
    let mut listings = read(caller, wish, &left, list).await;
    let mut ended = Ended { promoted: Vec::new(), failures: Vec::new() };
    let mut units = Vec::new();
    // Groups go first, so that none of their members is promoted by itself.
    left.sort_by_cached_key(|status| member_of(status, &listings).group.is_empty());
    while let Some(&first) = left.first() {
        let members = if wish.ignore_groups { vec![first] } else { members(first, all, &listings) };
        match plan(&members, &left, &listings, wish) {
            Ok(unit) => units.push(unit),
            Err(question) => ended.failures.push((names(members.iter().copied()), question.into())),
        }
        left.retain(|status| !members.contains(status));
    }
    if !wish.offline || units.iter().flatten().any(|one| one.setback_ms() > SETBACK_MS_MAX) {
        confirm(caller, units.iter().flatten()).await?;
    }
    for unit in units {
        let names = names(unit.iter().map(|choice| choice.status));
        match promote_to_whole(caller, wish.force, unit, &mut listings, &mut promote).await {
            Ok(unit) => ended.promoted.extend(unit),
            Err(error) => ended.failures.push((names, error)),
        }
    }
    for choice in &mut ended.promoted {
        choice.labels =
            series_of(choice.status, &listings).ok().map(|(_, last)| last.about.volume.labels.clone());
    }
    Ok(ended)
}

fn wanted<'a>(all: &'a [StandbyStatus], wish: &Wish<'_>) -> Result<Vec<&'a StandbyStatus>, Question> {
    if let Some(name) = wish.names.iter().find(|name| all.iter().all(|one| one.volume != **name)) {
        return Err(Question::new(Obstacle::NotFound, format!("there is no standby {name}"))
            .hint("see `quoin standby list`"));
    }
    if all.is_empty() {
        return Err(Question::new(Obstacle::NotFound, "there are no standbys")
            .hint("`quoin backup restore` brings back volumes that have only backups"));
    }
    Ok(all.iter().filter(|one| wish.names.is_empty() || wish.names.contains(&one.volume)).collect())
}

fn names<'a>(members: impl Iterator<Item = &'a StandbyStatus>) -> String {
    members.map(|status| status.volume.as_str()).collect::<Vec<_>>().join(" ")
}

async fn read(
    caller: &impl Caller,
    wish: &Wish<'_>,
    wanted: &[&StandbyStatus],
    list: impl AsyncFn(&str) -> Result<Vec<Listed>, String>,
) -> Listings {
    let mut listings = Listings::default();
    for name in wanted.iter().map(|status| origin(status).repository).collect::<BTreeSet<_>>() {
        let listing = if wish.offline { Err("--offline was given".to_owned()) } else { list(&name).await };
        listings.add(name, listing);
    }
    // A site that is lost will never write the head of its last backup.
    for one in listings.as_mut().iter_mut().filter(|one| wish.force && !one.unconfirmed.is_empty()) {
        if wanted.iter().any(|status| followed(status) == Some(one.series)) {
            admit_unconfirmed(caller, one);
        }
    }
    listings
}

/// The plan for a group, all of which must be `wanted`.
fn plan<'a>(
    members: &[&'a StandbyStatus],
    wanted: &[&StandbyStatus],
    listings: &Listings,
    wish: &Wish<'_>,
) -> Result<Vec<Choice<'a>>, Question> {
    for status in members.iter().filter(|_| !wish.ignore_replacement) {
        replaced::check(status, listings.of(status).ok())?;
    }
    if let Some(other) = members.iter().find(|member| !wanted.contains(member)) {
        let message = format!("{} is backed up together with {}", members[0].volume, other.volume);
        return Err(Question::new(Obstacle::Group, message)
            .hint("promote them in one command, or add --force --ignore-groups"));
    }
    choose(members, listings, wish.force)
}

/// Asks before standbys do without the repository.
async fn confirm<'a, C: Caller>(
    caller: &C,
    choices: impl Iterator<Item = &'a Choice<'a>>,
) -> Result<(), C::Error> {
    let warnings: String = choices.filter_map(warning).collect();
    if warnings.is_empty() { Ok(()) } else { caller.confirm(&warnings, "Promote anyway?").await }
}

fn warning(choice: &Choice<'_>) -> Option<String> {
    let Choice { status, point, offline, .. } = choice;
    let (name, backup) = (&status.volume, name_of(point));
    let age = age(status.behind_ms.saturating_add(choice.setback_ms()));
    let mut why = offline.clone()?;
    if choice.setback_ms() > 0 {
        why += ", and others of its group lack the newer one that it has; --ignore-groups uses that";
    }
    Some(format!(
        "{name} goes back to backup {backup}, which is {age} old. A newer one cannot be used: {why}\n"
    ))
}

/// With `force`, a backup that lacks objects takes all of the `unit` back to an earlier instant.
async fn promote_to_whole<'a, C: Caller>(
    caller: &C,
    force: bool,
    unit: Vec<Choice<'a>>,
    listings: &mut Listings,
    promote: &mut impl AsyncFnMut(v1::PromoteStandbysRequest) -> Result<(), C::Error>,
) -> Result<Vec<Choice<'a>>, C::Error> {
    let members = Vec::from_iter(unit.iter().map(|choice| choice.status));
    let mut confirmed = Some(unit);
    until_whole(caller, listings, async |listings, passes| {
        let unit = if let Some(unit) = confirmed.take() {
            unit
        } else {
            let unit = choose(&members, listings, force)?;
            confirm(caller, unit.iter()).await?;
            unit
        };
        let choices = unit.iter().map(|Choice { status, point, offline, .. }| v1::PromotionChoice {
            volume: status.volume.clone(),
            backup: point.backup.clone(),
            is_offline: offline.is_some(),
        });
        let ended = promote(v1::PromoteStandbysRequest { choices: choices.collect(), force }).await;
        let tried = unit.iter().filter_map(|choice| choice.listed_as).collect();
        passes.note::<C>(tried, ended.as_ref().err().filter(|_| force));
        ended.map(|()| unit)
    })
    .await
}
