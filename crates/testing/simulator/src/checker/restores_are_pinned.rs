//! F8, B4: a backup has a pin, and is whole, for as long as a volume is restored from it. `backups_are_whole.rs` checks
//! the latter, and `sources_are_inherited.rs` that the volume begins as that backup.

use super::backups_are_whole;
use crate::world::World;
use quoin_backup::{JobId, PinId, Series};
use quoin_cluster::restores::{BackupRef, PinPrefix, Restore};
use quoin_types::{SnapshotId, VolumeId, mark};
use std::collections::BTreeMap;

/// The restores that the managers have, with their pins. One that has ended never counts again: rebuilt managers may
/// bring it back with a volume that was deleted.
#[derive(Default)]
pub(crate) struct Restores(BTreeMap<(VolumeId, SnapshotId), (Series, JobId, PinPrefix)>);

/// Checks the pins of a series, and returns the backups that are being restored from it.
pub(super) fn check(world: &World, of: Series) -> Result<Vec<JobId>, String> {
    let (folder, mut backups) = (format!("pins/{of}/"), Vec::new());
    let names = world.bucket.objects.objects.range(folder.clone()..);
    let pins: Vec<PinId> = names.map_while(|(name, _)| name.strip_prefix(&folder)?.parse().ok()).collect();
    for ((volume, _), (_, backup, prefix)) in world.observer.restores.0.iter().filter(|(_, one)| one.0 == of)
    {
        if !pins.iter().any(|pin| pin.backup == *backup && pin.random.starts_with(prefix)) {
            return Err(format!("volume {volume} is being restored from {backup}, but has no pin"));
        }
        backups.push(*backup);
    }
    Ok(backups)
}

pub(crate) fn identify(backup: &BackupRef) -> Option<(Series, JobId)> {
    let series = Series { cluster: backup.cluster_id, volume: backup.volume_id };
    backup.id.map(|id| (series, JobId { number: id.number, random: id.random }))
}

/// The managers' state has changed.
pub(crate) fn follow(world: &mut World) -> Result<(), String> {
    let living = world.managers.volumes().filter(|volume| !volume.deleting);
    let all: BTreeMap<_, _> = living
        .flat_map(|volume| volume.restores.iter().map(|restore| ((volume.id, restore.id), restore.clone())))
        .collect();
    world.observer.restores.0.retain(|key, _| all.contains_key(key));
    for ((volume, id), restore) in all {
        if world.observer.contents.source((volume, id)).is_none() {
            begin(world, volume, &restore)
                .map_err(|why| format!("volume {volume} has {restore:?}, but {why}"))?;
        }
    }
    Ok(())
}

fn begin(world: &mut World, volume: VolumeId, restore: &Restore) -> Result<(), String> {
    let (series, backup) = identify(&restore.backup).ok_or("that names no backup")?;
    let bytes = world.observer.backups.plain(series, backup).ok_or("that backup was never listed")?;
    world.observer.contents.add_backup((volume, restore.id), bytes);
    world.observer.values.inherits(volume, series.volume);
    world.observer.restores.0.insert((volume, restore.id), (series, backup, restore.pin));
    let found = world.managers.volume(volume).expect("it has the restore");
    if found.rollback.is_none() {
        mark!("restores.to_a_new_volume");
    } else if found.restoring().is_some() {
        mark!("restores.in_place_during_another");
    } else if series.volume != volume {
        mark!("restores.in_place_from_another_series");
    }
    backups_are_whole::check(world, series)
}
