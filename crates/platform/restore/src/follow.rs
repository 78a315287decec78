//! Chooses the series that `quoin standby create` follows, and the backup that each standby begins with.

use crate::fallback::until_whole;
use crate::groups::first_backup;
use crate::listing::{last_promotion, unreadable, warn_of};
use crate::one::choose;
use crate::{Caller, Obstacle, Question};
use quoin_api::v1;
use quoin_backup::{Backup, Description, Series};
use quoin_mover::current::{Contender, IfDamaged, current};
use quoin_mover::{Listed, newest};
use quoin_types::ClusterId;
use std::collections::{BTreeMap, BTreeSet};

/// The command's flags. No `volume` means all.
#[derive(Clone, Debug, Default)]
#[expect(missing_docs, reason = "the command's help explains them")]
pub struct Wish<'a> {
    pub volume: Option<&'a str>,
    pub prefix: Option<&'a str>,
    pub from_cluster: Option<ClusterId>,
    pub to: Option<&'a str>,
    pub series: Option<Series>,
    pub in_place: bool,
}

/// A standby to be made.
#[derive(Debug)]
pub struct Plan<'a> {
    /// Its name.
    pub name: String,
    /// What it follows.
    pub series: Series,
    /// What it begins with.
    pub backup: Backup,
    /// The volume that becomes it.
    pub existing: Option<&'a v1::Volume>,
}

/// Has the standbys made by `create`, and returns those that have failed. `trial` fails in the same way, but creates nothing.
///
/// # Errors
/// The caller has not confirmed the plan.
pub async fn carry_out<C: Caller>(
    caller: &C,
    mut listed: Vec<Listed>,
    volumes: &[v1::Volume],
    wish: &Wish<'_>,
    trial: impl AsyncFn(&Plan<'_>) -> Result<(), C::Error>,
    mut create: impl AsyncFnMut(&Plan<'_>) -> Result<(), C::Error>,
) -> Result<Vec<(String, C::Error)>, C::Error> {
    listed.iter().filter_map(|one| one.damage.as_ref()).for_each(|damage| warn_of(caller, damage));
    // After a move, both sites have backups under the same name.
    let is_local = |one: &Listed| volumes.iter().any(|volume| volume.cluster_id == one.series.cluster.0);
    listed.retain(|one| wish.series.map_or_else(|| !is_local(one), |series| series == one.series));
    listed.retain(|one| wish.from_cluster.is_none_or(|cluster| cluster == one.series.cluster));
    let (names, mut failures) = match wish.volume {
        Some(name) => (vec![name], Vec::new()),
        None => (not_followed(&listed, volumes, wish.prefix.unwrap_or("")), unreadable(&listed)),
    };
    let mut plans = Vec::new();
    for name in names {
        match plan(caller, wish, name, &listed, volumes) {
            Ok(plan) => plans.push(plan),
            Err(question) => failures.push((name.to_owned(), question.into())),
        }
    }
    let consequences: String = plans.iter().filter(|plan| plan.existing.is_some()).map(consequence).collect();
    if !consequences.is_empty() {
        caller.confirm(&consequences, "Continue?").await?;
    }
    if plans.len() > 1 {
        rehearse_groups(caller, &mut listed, &mut plans, trial).await;
    }
    for mut plan in plans {
        let ended = create_from_whole(caller, &listed, &mut plan, &mut create).await;
        failures.extend(ended.err().map(|error| (plan.name, error)));
    }
    Ok(failures)
}

/// The names of the volumes that have no standby here yet.
fn not_followed<'a>(listed: &'a [Listed], volumes: &[v1::Volume], prefix: &str) -> Vec<&'a str> {
    let living = volumes.iter().filter(|volume| volume.state() != v1::VolumeState::Deleting);
    let origins = living.filter_map(|volume| volume.standby.as_ref()?.series.as_ref());
    let followed =
        BTreeSet::from_iter(origins.filter_map(|one| Series::from_ids(&one.cluster_id, one.volume_id)));
    let mut by_name = BTreeMap::<&str, Vec<Contender<'_>>>::new();
    for one in listed.iter().filter_map(Contender::of).filter(|one| one.name().starts_with(prefix)) {
        by_name.entry(one.name()).or_default().push(one);
    }
    by_name.retain(|_, all| current(all).iter().all(|one| !followed.contains(&one.series())));
    by_name.into_keys().collect()
}

fn series_of(all: &[Listed], series: Series) -> &Listed {
    all.iter().find(|one| one.series == series).expect("it was chosen from these")
}

/// The name that a series' volume had last.
fn name_of(listed: &Listed) -> Option<&str> {
    Some(&listed.backups.last()?.about.volume.name)
}

fn plan<'a>(
    caller: &impl Caller,
    wish: &Wish<'_>,
    volume: &str,
    all: &[Listed],
    volumes: &'a [v1::Volume],
) -> Result<Plan<'a>, Question> {
    let named =
        all.iter().filter(|one| wish.volume.is_some() || name_of(one).is_none_or(|name| name == volume));
    if all.iter().all(|one| one.backups.iter().all(|backup| backup.about.volume.name != volume)) {
        return Err(Question::new(
            Obstacle::NotFound,
            format!("the repository has no backup of {volume} from the other site"),
        )
        .hint(format!(
            "run `quoin backup create {volume}` there first; `quoin backup list` shows what exists"
        )));
    }
    let named = Vec::from_iter(named.cloned());
    let (chosen, _) = choose(caller, &named, volume, Description::LATEST, IfDamaged::PassOver)?;
    let listed = series_of(all, chosen);
    if let Some(now) = name_of(listed).filter(|now| *now != volume) {
        caller.warn(&format!("{volume} was renamed to {now}, and the standby follows that"));
    }
    let backup = newest(&listed.backups).ok_or_else(|| {
        Question::new(Obstacle::Other, format!("all backups of {volume} are damaged"))
            .hint("make a new one at the other site")
    })?;
    let name = wish.to.unwrap_or(volume);
    let existing = volumes.iter().find(|one| one.name == name);
    let from =
        |backup: &Backup| Plan { name: name.to_owned(), series: chosen, backup: backup.clone(), existing };
    match (existing, wish.in_place) {
        (Some(_), false) => Err(Question::new(Obstacle::Other, format!("volume {name} already exists"))
            .hint("choose another name with --to, or make that volume a standby with --in-place")),
        (None, true) if wish.volume.is_some() => {
            Err(Question::new(Obstacle::NotFound, format!("volume {name} does not exist"))
                .hint("leave out --in-place to create it"))
        }
        (Some(_), true) => match last_promotion(listed, |id| id.backup >= backup.id) {
            Some(promotion) => Err(Question::new(
                Obstacle::Other,
                format!("the other site has not backed up {volume} since {promotion}"),
            )
            .hint(format!(
                "run `quoin backup create {volume}` there first, or {name} would go back to old data"
            ))),
            None => Ok(from(backup)),
        },
        (None, _) => Ok(from(first_backup(all, listed, backup))),
    }
}

fn consequence(Plan { name, series, backup, .. }: &Plan<'_>) -> String {
    format!(
        "{name} will admit no clients, and get the contents of backup {} of series {series}. A snapshot keeps what it has now.\n",
        backup.about.name
    )
}

/// Tries the backups of groups before any standby is created, because an incomplete one takes its whole group back to an
/// earlier instant. Other failures are left for the creation to report.
async fn rehearse_groups<C: Caller>(
    caller: &C,
    listed: &mut [Listed],
    plans: &mut [Plan<'_>],
    trial: impl AsyncFn(&Plan<'_>) -> Result<(), C::Error>,
) {
    let mut tried = BTreeSet::new();
    until_whole(caller, listed, async |listed, passes| {
        for plan in
            plans.iter_mut().filter(|plan| plan.existing.is_none() && plan.backup.about.group.is_some())
        {
            let own = series_of(listed, plan.series);
            if let Some(last) = newest(&own.backups) {
                plan.backup.clone_from(first_backup(listed, own, last));
            }
            let backup = (plan.series, plan.backup.id);
            if plan.backup.about.group.is_some() && tried.insert(backup) {
                passes.note::<C>(vec![backup], trial(plan).await.as_ref().err());
            }
        }
    })
    .await;
}

async fn create_from_whole<C: Caller>(
    caller: &C,
    listed: &[Listed],
    plan: &mut Plan<'_>,
    create: &mut impl AsyncFnMut(&Plan<'_>) -> Result<(), C::Error>,
) -> Result<(), C::Error> {
    // An existing volume only goes to the backup that was confirmed.
    if plan.existing.is_some() {
        return create(plan).await;
    }
    let mut own = series_of(listed, plan.series).clone();
    // Its group may lack the later ones.
    own.backups.retain(|one| one.id <= plan.backup.id);
    let mut ended: Result<(), C::Error> = Ok(());
    until_whole(caller, &mut [own], async |[own], passes| {
        if ended.is_err() {
            let Some(next) = newest(&own.backups) else { return };
            plan.backup.clone_from(next);
        }
        ended = create(plan).await;
        passes.note::<C>(vec![(plan.series, plan.backup.id)], ended.as_ref().err());
    })
    .await;
    ended
}
