//! Chooses the volumes that `quoin backup restore --all` restores, and the backup of each.

mod rehearsal;
mod rivals;

pub use rehearsal::{AT_ONCE, Rehearsed, rehearse};
pub(crate) use rivals::survivors;

use crate::claims::claim_name;
use crate::groups::{SETBACK_MS_MAX, backup_at, common_backups};
use crate::listing::LIST_HINT;
use crate::returning::RETURNS_LABEL;
use crate::{NAMESPACE_LABEL, Obstacle, Question};
use quoin_api::v1::{Volume, VolumeState};
use quoin_backup::{Backup, Group, Series};
use quoin_cluster::Labels;
use quoin_diagnosis::states::time;
use quoin_mover::current::{Contender, RESTORED_FROM};
use quoin_mover::{Listed, latest, newest};
use quoin_types::ClusterId;
use quoin_types::units::size::Size;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// The command's flags.
#[derive(Clone, Debug, Default)]
#[expect(missing_docs, reason = "the command's help explains them")]
pub struct Wish {
    pub from_cluster: Option<ClusterId>,
    pub namespace: Option<String>,
    pub prefix: Option<String>,
    pub choose: Vec<Series>,
    pub prefer_last: bool,
    pub before: Option<jiff::Timestamp>,
    pub ignore_groups: bool,
    pub keep_groups: bool,
}

struct Plan<'a> {
    /// By the volumes' names.
    choices: Vec<Choice<'a>>,
    warnings: Vec<String>,
}

/// What becomes of one volume.
#[derive(Debug)]
pub struct Choice<'a> {
    /// Its series.
    pub series: Series,
    /// The backup that says what the volume was called, and whose it was.
    last: &'a Backup,
    /// What to do. A question about it does not hold up the others.
    pub step: Result<Step<'a>, Question>,
}

/// What to do for a volume.
#[derive(Debug)]
pub enum Step<'a> {
    /// Restore this backup.
    Restore(&'a Backup),
    /// An earlier run has restored the backup with this name.
    Keep(&'a str),
    /// The volume itself is still in this cluster, or its claim has returned.
    Leave,
}

impl<'a> Choice<'a> {
    /// The volume's name.
    pub fn name(&self) -> &'a str {
        &self.last.about.volume.name
    }

    /// Its labels.
    pub fn labels(&self) -> &'a Labels {
        &self.last.about.volume.labels
    }

    /// Its claim, as `NAMESPACE/NAME`.
    pub fn claim(&self) -> Option<String> {
        claim_name(self.labels())
    }

    /// The label by which a later run knows that the volume was restored from this backup.
    pub fn label_for(&self, backup: &Backup) -> (String, String) {
        restored_from(self.series, backup)
    }
}

/// The label of a volume that was restored from this backup.
pub fn restored_from(series: Series, backup: &Backup) -> (String, String) {
    (RESTORED_FROM.to_owned(), format!("{series}/{}", backup.about.name))
}

/// The series and the backup that this label names.
pub(crate) fn origin_of(volume: &Volume) -> Option<(Series, &str)> {
    let (series, backup) = volume.labels.get(RESTORED_FROM)?.split_once('/')?;
    Some((series.parse().ok()?, backup))
}

/// A series with backups, and what has become of its volume here.
#[derive(Clone, Copy)]
pub(crate) struct Candidate<'a> {
    pub(crate) listed: &'a Listed,
    pub(crate) contender: Contender<'a>,
    last: &'a Backup,
    is_alive: bool,
    /// The volume that has its name.
    namesake: Option<&'a Volume>,
    /// The volume of its claim, if that has returned with one of its backups.
    returned: Option<&'a Volume>,
}

impl<'a> Candidate<'a> {
    fn time(&self) -> u64 {
        self.contender.last.about.created_unix_ms
    }

    fn id(&self) -> u64 {
        self.listed.series.volume.0
    }

    pub(crate) fn volume(&self) -> &'a quoin_backup::Volume {
        &self.last.about.volume
    }

    fn is_wanted(&self, wish: &Wish) -> bool {
        let volume = self.volume();
        volume.name.starts_with(wish.prefix.as_deref().unwrap_or(""))
            && wish.namespace.as_ref().is_none_or(|wanted| volume.labels.get(NAMESPACE_LABEL) == Some(wanted))
    }

    fn title(&self) -> String {
        let time = time(self.last.about.created_unix_ms).unwrap_or_else(|| "unknown".to_owned());
        let (name, series, data) = (&self.volume().name, self.listed.series, Size(self.last.data_bytes));
        format!("{name} (series {series}; last backup: {time}, {data})")
    }

    /// The name of the backup that an earlier run has restored, or that its claim has returned with.
    pub(crate) fn restored(&self) -> Option<&'a str> {
        let mut origins = self.namesake.into_iter().chain(self.returned).filter_map(origin_of);
        origins.find(|(series, _)| *series == self.listed.series).map(|(_, backup)| backup)
    }
}

/// The backup for each member of a group, by the volume's id. `None` if the group has none of the same instant.
pub(crate) type Instants<'a> = BTreeMap<u64, Option<&'a Backup>>;

/// Leaves the listing as it was at an earlier time. A backup whose time is unknown may be later.
fn keep_before(listed: &mut Vec<Listed>, unix_ms: u64) {
    listed.retain_mut(|one| {
        let was_empty = one.backups.is_empty();
        one.backups.retain(|backup| (1..unix_ms).contains(&backup.about.created_unix_ms));
        one.notices.retain(|(_, notice)| notice.as_ref().is_none_or(|one| one.created_unix_ms < unix_ms));
        was_empty || !one.backups.is_empty()
    });
}

pub(crate) fn candidates<'a>(listed: &'a [Listed], volumes: &'a [Volume]) -> Vec<Candidate<'a>> {
    let living =
        || volumes.iter().filter(|volume| !volume.retained && volume.state() != VolumeState::Deleting);
    let by_name: BTreeMap<&str, &Volume> = living().map(|volume| (volume.name.as_str(), volume)).collect();
    let ids: BTreeSet<(&[u8], u64)> = living().map(|volume| (&volume.cluster_id[..], volume.id)).collect();
    let returning = living().filter(|volume| volume.labels.contains_key(RETURNS_LABEL));
    let by_origin: BTreeMap<(Series, String), &Volume> = returning
        .filter_map(|volume| Some(((origin_of(volume)?.0, claim_name(&volume.labels)?), volume)))
        .collect();
    let candidate = |listed: &'a Listed| {
        let (last, Series { cluster, volume }) = (listed.backups.last()?, &listed.series);
        let namesake = by_name.get(last.about.volume.name.as_str()).copied();
        let is_alive = ids.contains(&(&cluster.0[..], volume.0));
        let returned = claim_name(&last.about.volume.labels)
            .and_then(|claim| by_origin.get(&(listed.series, claim)).copied())
            // One that this command has restored has the series' own name.
            .filter(|volume| volume.name != last.about.volume.name);
        Some(Candidate { listed, contender: Contender::of(listed)?, last, is_alive, namesake, returned })
    };
    listed.iter().filter_map(candidate).collect()
}

fn make<'a>(listed: &'a [Listed], volumes: &'a [Volume], wish: &Wish) -> Result<Plan<'a>, Question> {
    let all = candidates(listed, volumes);
    if let Some(series) =
        wish.choose.iter().find(|series| all.iter().all(|one| one.listed.series != **series))
    {
        return Err(Question::new(Obstacle::NotFound, format!("series {series} has no backup to choose"))
            .hint(LIST_HINT));
    }
    let families = rivals::families(&all);
    let cluster = cluster(&families, wish)?;
    let mut warnings = only_elsewhere(&all, cluster, wish);
    let mut choices = Vec::new();
    let mut by_cluster = BTreeMap::<ClusterId, Instants<'a>>::new();
    for family in &families {
        let is_asked_for = |one: &&Candidate<'a>| one.listed.series.cluster == cluster && one.is_wanted(wish);
        let Some(own) = family.iter().find(is_asked_for) else { continue };
        let one = match rivals::decide(family, cluster, listed, wish) {
            Ok(one) => one,
            Err(question) => {
                choices.push(Choice { series: own.listed.series, last: own.last, step: Err(question) });
                continue;
            }
        };
        let others = family.iter().filter(|other| other.is_wanted(wish));
        warnings.extend(others.filter_map(|other| left_out(other, &one, cluster)));
        if !one.is_wanted(wish) {
            continue;
        }
        // A group may span namespaces, and each of them must get the same instant.
        let home = one.listed.series.cluster;
        let instants = by_cluster.entry(home).or_insert_with(|| {
            let mut neighbours = all.clone();
            neighbours.retain(|other| other.listed.series.cluster == home);
            if wish.ignore_groups { Instants::new() } else { instants(&neighbours, wish, &mut warnings) }
        });
        let step = step(&one, instants, wish);
        if let Ok(Step::Restore(backup)) = &step {
            warnings.extend(one.contender.promotion_warning());
            warnings.extend(passed_over(&one, backup));
            let was_in_group = one.listed.backups.iter().any(|backup| backup.about.group.is_some());
            if was_in_group && backup.about.group.is_none() && !wish.ignore_groups {
                let name = &one.volume().name;
                warnings.push(format!(
                    "{name} has left its group, and may not get the same instant as the others"
                ));
            }
        }
        choices.push(Choice { series: one.listed.series, last: one.last, step });
    }
    choices.sort_by_key(Choice::name);
    if choices.is_empty() { Err(nothing(wish)) } else { Ok(Plan { choices, warnings }) }
}

fn nothing(wish: &Wish) -> Question {
    let parts = [
        wish.prefix.as_ref().map(|prefix| format!(" whose names begin with `{}`", prefix.escape_debug())),
        wish.namespace.as_ref().map(|name| format!(" in namespace `{}`", name.escape_debug())),
        wish.before.map(|time| format!(" before {time}")),
        wish.from_cluster.map(|cluster| format!(" from cluster {cluster}")),
    ];
    let which: String = parts.into_iter().flatten().collect();
    Question::new(Obstacle::NotFound, format!("the repository has no backups of missing volumes{which}"))
        .hint("`quoin backup list --output json` shows all backups, with their labels")
}

/// This cluster is a choice too, if it has lost volumes. One whose volumes all live on elsewhere is none.
fn cluster(families: &[Vec<Candidate<'_>>], wish: &Wish) -> Result<ClusterId, Question> {
    if let Some(cluster) = wish.from_cluster {
        return Ok(cluster);
    }
    let mut times = BTreeMap::<ClusterId, u64>::new();
    let missing = families.iter().flat_map(|family| {
        survivors(&Vec::from_iter(family.iter().filter(|one| one.is_wanted(wish) && !one.is_alive).copied()))
    });
    for one in missing {
        let time = times.entry(one.listed.series.cluster).or_default();
        *time = one.last.about.created_unix_ms.max(*time);
    }
    if times.len() > 1 {
        let choice = |(cluster, last): (&ClusterId, &u64)| {
            format!("--from-cluster {cluster} (last backup: {})", time(*last).as_deref().unwrap_or("unknown"))
        };
        return Err(Question::new(
            Obstacle::Ambiguous,
            format!("{} clusters have made such backups", times.len()),
        )
        .hint(format!("choose one: {}", times.iter().map(choice).collect::<Vec<_>>().join(", or "))));
    }
    times.into_keys().next().ok_or_else(|| nothing(wish))
}

/// Warns of missing volumes that only other clusters have backed up, for example because the chosen one was lost while it
/// was still restoring them.
fn only_elsewhere(all: &[Candidate<'_>], cluster: ClusterId, wish: &Wish) -> Vec<String> {
    let identity =
        |one: &Candidate<'_>| claim_name(&one.volume().labels).unwrap_or_else(|| one.volume().name.clone());
    let (own, others): (Vec<_>, Vec<_>) = all.iter().partition(|one| one.listed.series.cluster == cluster);
    let known: BTreeSet<String> = own.into_iter().map(identity).collect();
    let missing = others.into_iter().filter(|one| {
        one.is_wanted(wish) && !one.is_alive && one.namesake.is_none() && !known.contains(&identity(one))
    });
    missing.map(|one| format!("{} is left out: it is from another cluster", one.title())).collect()
}

/// Says why a volume with the same name or claim as the chosen one is not restored, unless that goes without saying.
fn left_out(other: &Candidate<'_>, chosen: &Candidate<'_>, cluster: ClusterId) -> Option<String> {
    let why = match other.listed.series {
        series if other.is_alive || series == chosen.listed.series => return None,
        series if series.cluster != cluster && other.time() <= chosen.time() => return None,
        _ if chosen.contender.continues(other.contender) => format!("it lives on as {}", chosen.title()),
        series if series.cluster != cluster => "it is newer, but from another cluster".to_owned(),
        _ => "another volume has had its name or claim".to_owned(),
    };
    Some(format!("{} is left out: {why}", other.title()))
}

/// A policy's group has the members of its last run. A volume that is in several stays with the one that ran last. If they
/// share no instant, the group may go back to one from before some of them joined, and those get none.
pub(crate) fn instants<'a>(all: &[Candidate<'a>], wish: &Wish, warnings: &mut Vec<String>) -> Instants<'a> {
    let backups = all.iter().flat_map(|one| &one.listed.backups);
    let mut runs: Vec<_> = backups.filter_map(|one| Some((&one.about, one.about.group.as_ref()?))).collect();
    runs.sort_by_key(|(about, group)| Reverse((about.created_unix_ms, group.id)));
    runs.dedup_by_key(|(_, group)| group.id);
    let (mut instants, mut policies) = (Instants::new(), BTreeSet::new());
    for (about, group) in runs.iter().filter(|(about, _)| policies.insert(about.policy.clone())) {
        let has_run = |one: &&Candidate<'a>| {
            let is_of_run =
                |backup: &Backup| backup.about.group.is_some() && backup.about.policy == about.policy;
            group.volumes.contains(&one.id()) && one.listed.backups.iter().any(is_of_run)
        };
        let mut members: Vec<&Candidate<'a>> = all.iter().filter(has_run).collect();
        if members.len() < group.volumes.len() && members.iter().any(|one| one.is_wanted(wish)) {
            let policy = about.policy.as_deref().unwrap_or_default();
            warnings.push(format!("policy {policy} has not backed up all volumes of its group"));
        }
        members.retain(|one| !instants.contains_key(&one.id()));
        // The cluster may have made more backups since an earlier run, whose choice then binds the other members.
        let usable = |one: &&Candidate<'a>| -> &'a [Backup] {
            let backups = &one.listed.backups[..];
            let Some(name) = one.restored() else { return backups };
            backups.iter().rfind(|backup| backup.about.name == name).map_or(&[], std::slice::from_ref)
        };
        let of_run = |run: &Group| {
            let bound =
                members.iter().filter(|one| run.volumes.contains(&one.id()) || one.restored().is_some());
            let found = bound.map(|one| Some((one.id(), backup_at(usable(one), run.id)?)));
            found.collect::<Option<BTreeMap<_, _>>>().filter(|found| !found.is_empty())
        };
        let together = match common_backups(&Vec::from_iter(members.iter().map(usable))) {
            Some(backups) => members.iter().map(|one| one.id()).zip(backups).collect(),
            None => {
                let mut own = runs.iter().filter(|(other, _)| other.policy == about.policy);
                own.find_map(|(_, run)| of_run(run)).unwrap_or_default()
            }
        };
        instants.extend(members.iter().map(|one| (one.id(), together.get(&one.id()).copied())));
    }
    instants
}

fn step<'a>(one: &Candidate<'a>, instants: &Instants<'a>, wish: &Wish) -> Result<Step<'a>, Question> {
    let name = &one.volume().name;
    if one.is_alive || one.returned.is_some() {
        return Ok(Step::Leave);
    }
    if let Some(backup) = one.restored() {
        return Ok(Step::Keep(backup));
    }
    if one.namesake.is_some() {
        return Err(Question::new(Obstacle::Other, format!("another volume is named {name}"))
            .hint("rename or delete it, or restore into it with --in-place"));
    }
    backup_for(one, instants, wish).map(Step::Restore)
}

/// The newest sound backup, or that of the group's instant.
pub(crate) fn backup_for<'a>(
    one: &Candidate<'a>,
    instants: &Instants<'a>,
    wish: &Wish,
) -> Result<&'a Backup, Question> {
    let name = &one.volume().name;
    let own = newest(&one.listed.backups).ok_or_else(|| {
        Question::new(Obstacle::Other, format!("all backups of {name} are damaged")).hint(format!(
            "`quoin backup restore {name}@latest --to {name} --allow-incomplete` restores what is left"
        ))
    })?;
    let backup = instants.get(&one.id()).copied().unwrap_or(Some(own));
    let backup = backup.ok_or_else(|| {
        Question::new(
            Obstacle::Group,
            format!("{name} and the others of its group have no backup of the same instant"),
        )
        .hint("--ignore-groups uses the newest backup of each")
    })?;
    if own.about.created_unix_ms.saturating_sub(backup.about.created_unix_ms) > SETBACK_MS_MAX
        && !wish.keep_groups
    {
        let (old, new) = (&backup.about.name, &own.about.name);
        return Err(Question::new(
            Obstacle::Group,
            format!("{name}@{old}, of its group, is more than a day older than {name}@{new}"),
        )
        .hint("choose with --keep-groups or --ignore-groups"));
    }
    Ok(backup)
}

/// Says why a newer backup is not used.
fn passed_over(one: &Candidate<'_>, chosen: &Backup) -> Option<String> {
    let newer = latest(&one.listed.backups).filter(|newer| newer.id != chosen.id)?;
    let why = match newer.is_damaged {
        true => "it is damaged",
        false => "the others of its group lack that instant; see --ignore-groups",
    };
    Some(format!("the newer backup {}@{} is not used: {why}", one.volume().name, newer.about.name))
}

#[cfg(test)]
pub(crate) mod tests;
