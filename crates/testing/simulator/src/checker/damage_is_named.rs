//! B15: if a restore would fail, the status says so in time. That holds for damaged objects, also those of deleted volumes,
//! and for a cluster without movers. The next backup does not depend on what is damaged.

use super::backups_are_whole::{inspect, read};
use crate::queue::{MILLISECOND, Nanos, SECOND};
use crate::run::{back_up_all, rest_backups, step};
use crate::world::{Process, World};
use bytes::Bytes;
use quoin_backup::{Backup, Series};
use quoin_types::mark;
use std::time::Duration;

/// How often everything is read back, and how long that may take on top.
const PERIOD: Duration = Duration::from_secs(4);
const READING_MAX: Nanos = 20 * SECOND;
/// For how long the status may miss that all movers are gone.
const ABSENCE_MAX: Nanos = 10 * SECOND;

/// The faults have ended, and no job is pending.
pub(crate) fn run(world: &mut World) -> Result<(), String> {
    back_up_all(world)?;
    spoil(world);
    let all = Vec::from_iter(world.all_series());
    let broken = Vec::from_iter(all.iter().map(|series| (*series, unreadable(world, *series))));
    world.setup.backups.read_back_every = PERIOD;
    if world.fault_random.one_in(2) {
        let (time, mover) = (world.fault_random.below(SECOND), world.fault_random.index(world.movers.len()));
        step(world, time)?;
        world.kill(Process::Mover(mover), time);
    }
    for (series, _) in broken.iter().filter(|(_, backups)| !backups.is_empty()) {
        if world.managers.volume(series.volume).is_none_or(|volume| volume.retained.is_some()) {
            mark!("backups.damage_of_deleted_volume");
        }
        until_named(world, PERIOD.as_nanos() as Nanos + READING_MAX, |world, text| {
            let mut records = world.managers.backups.records_of(series.volume);
            text.contains("damaged") && records.any(|record| !record.damage.backups().is_empty())
        })
        .map_err(|problem| format!("series {series} is damaged, but {problem}"))?;
    }
    world.setup.backups.read_back_every = Duration::ZERO;
    rest_backups(world)?;
    for (series, broken) in &broken {
        let listed = listed(world, *series);
        let marked = Vec::from_iter(listed.iter().filter(|one| one.is_damaged).map(|one| one.id.number));
        if let Some(missed) = broken.iter().find(|number| !marked.contains(number)) {
            return Err(format!(
                "backup {missed} of series {series} cannot be read, but only {marked:?} are marked"
            ));
        }
    }
    back_up_all(world)?;
    // Nobody has waited for damage that no restore meets. If it was found only now, the backup after this one heals it.
    let mut readable = broken.iter().filter(|(_, backups)| backups.is_empty());
    if readable.any(|(series, _)| listed(world, *series).last().is_some_and(|newest| newest.is_damaged)) {
        rest_backups(world)?;
        back_up_all(world)?;
    }
    let living = world.volume_ids();
    for series in all.into_iter().filter(|series| living.contains(&series.volume)) {
        let newest = listed(world, series).pop().expect("it has just been made");
        if newest.is_damaged || unreadable(world, series).contains(&newest.id.number) {
            return Err(format!("the next backup of series {series} depends on damaged objects"));
        }
    }

    (0..world.movers.len()).for_each(|mover| world.kill(Process::Mover(mover), ABSENCE_MAX + SECOND));
    until_named(world, ABSENCE_MAX, |_, text| text.contains("no mover has repository"))
        .map_err(|problem| format!("no mover runs, but {problem}"))
}

fn spoil(world: &mut World) {
    let all = world.all_series();
    let needed = Vec::from_iter(all.into_iter().flat_map(|series| world.observer.backups.needs(series)));
    let (random, objects) = (&mut world.fault_random, &mut world.bucket.objects.objects);
    for _ in 0..random.pick(&[1, 1, 3, needed.len()]).min(needed.len()) {
        let name = &needed[random.index(needed.len())];
        let Some(mut bytes) = objects.remove(name).map(Vec::from).filter(|bytes| !bytes.is_empty()) else {
            continue;
        };
        let at = random.index(bytes.len());
        match random.below(4) {
            0 => continue,
            1 => bytes.truncate(at),
            _ => bytes[at] ^= 1 << random.below(8),
        }
        objects.insert(name.clone(), Bytes::from(bytes));
    }
    world.observer.backups.is_spoiled = true;
}

fn listed(world: &mut World, series: Series) -> Vec<Backup> {
    let (head, _) = inspect(world, async |repository| repository.head(series).await);
    head.expect("no head is damaged").map(|(_, head)| head.backups).unwrap_or_default()
}

/// The numbers of the backups that no restore could read completely.
fn unreadable(world: &mut World, series: Series) -> Vec<u64> {
    let mut all = listed(world, series);
    all.retain(|backup| inspect(world, async |repository| read(repository, series, backup).await).0.is_err());
    all.iter().map(|backup| backup.id.number).collect()
}

fn until_named(
    world: &mut World,
    at_most: Nanos,
    is_it: impl Fn(&World, &str) -> bool,
) -> Result<(), String> {
    let end = world.now + at_most;
    loop {
        let causes = world.status()?.causes;
        if causes.iter().any(|cause| is_it(world, &cause.text)) {
            return Ok(());
        }
        if world.now >= end {
            return Err(format!(
                "the status does not say so within {} s: {causes:?}, {:?}",
                at_most / SECOND,
                world.managers.backups
            ));
        }
        step(world, 200 * MILLISECOND)?;
    }
}
