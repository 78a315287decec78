//! B6: no client gets a standby or a demoted volume. B7: a standby keeps the backup that it has reached, and its snapshot
//! equals that. B8: it is promoted to the backup that was asked for, and without force only to a final one, which lacks no
//! write. Such a promotion and the withdrawal of its demotion never both succeed.

use super::restores_are_pinned::identify;
use super::sources_are_inherited::agree;
use crate::world::World;
use quoin_backup::{JobId, Series};
use quoin_cluster::Volume;
use quoin_cluster::backups::{Job, Task};
use quoin_cluster::standbys::Standby;
use quoin_types::{SnapshotId, VolumeId, mark};
use std::collections::BTreeSet;

/// A request to promote a standby.
pub(crate) struct Promotion {
    pub(crate) volume: VolumeId,
    pub(crate) series: Series,
    pub(crate) backup: JobId,
    pub(crate) force: bool,
}

/// What the observer knows about standbys.
#[derive(Default)]
pub(crate) struct Standbys {
    /// Those in the managers' last state. A rebuild may forget one that no disk knows of yet.
    pub(crate) present: BTreeSet<VolumeId>,
    pub(crate) requests: Vec<Promotion>,
    /// The volumes whose standbys may be promoted without force, because their notices were written and checked.
    pub(crate) moved: BTreeSet<VolumeId>,
    /// The backups that have taken the place of final ones.
    pub(crate) withdrawn: Vec<(VolumeId, SnapshotId, String)>,
}

/// Whether a volume has what a backup has. It may be larger.
fn is_same(volume: &[u8], backup: &[u8]) -> bool {
    volume.len() >= backup.len() && agree(volume, &[backup, &vec![0; volume.len() - backup.len()]].concat())
}

/// The managers' state has changed.
pub(crate) fn follow(world: &mut World) -> Result<(), String> {
    for job in world.managers.backups.pending() {
        if let Task::BackUp { snapshot, is_final: true, .. } = job.task {
            world.observer.of(job.volume_id).finals.insert(snapshot);
        }
    }
    let before = std::mem::take(&mut world.observer.standbys.present);
    let living = world.managers.volumes().filter(|volume| !volume.deleting && volume.retained.is_none());
    let concerned = living.filter(|volume| !volume.is_primary() || before.contains(&volume.id));
    for volume in concerned.cloned().collect::<Vec<_>>() {
        let has_clients = volume.attachment.as_ref().is_some_and(|one| !one.purpose.is_steward());
        let result = match &volume.standby {
            _ if has_clients && !volume.is_primary() => {
                Err("it is closed to clients, but has some".to_owned())
            }
            Some(standby) => {
                world.observer.standbys.present.insert(volume.id);
                check_points(world, &volume, standby)
            }
            None if before.contains(&volume.id) => check_promotion(world, &volume),
            None => Ok(()),
        };
        result.map_err(|problem| format!("volume {}: {problem}", volume.id))?;
    }
    Ok(())
}

/// B8: a job is done. The operator dismisses no notice.
pub(super) fn one_site_writes(world: &mut World, job: &Job) -> Result<(), String> {
    let (seen, backups) = (&mut world.observer.standbys, &mut world.observer.backups);
    let is_split = match &job.task {
        Task::BackUp { name, snapshot, withdrawal: Some(_), .. } => {
            mark!("standbys.demotion_is_withdrawn");
            seen.withdrawn.push((job.volume_id, *snapshot, name.clone()));
            seen.moved.contains(&job.volume_id)
        }
        Task::Announce(task) if task.is_planned => {
            let (series, id) = identify(&task.backup).ok_or("a notice names no backup")?;
            let last = backups
                .ever_listed(series)
                .into_iter()
                .find(|one| one.id == id)
                .ok_or("a notice names an unknown backup")?;
            seen.moved.insert(series.volume);
            seen.withdrawn.iter().any(|(volume, snapshot, name)| {
                *volume == series.volume && snapshot.0 > last.snapshot && !backups.is_given_up(series, name)
            })
        }
        _ => false,
    };
    if is_split { Err(format!("after {}, both sites may admit clients", job.title())) } else { Ok(()) }
}

fn check_points(world: &World, volume: &Volume, standby: &Standby) -> Result<(), String> {
    if volume.restoring().is_some_and(|restore| restore.base.is_some()) {
        mark!("standbys.indexes_are_compared");
    }
    let contents = &world.observer.contents;
    for point in standby.reached.iter().chain(&standby.round) {
        if volume.restore(point.restore).is_none_or(|restore| restore.backup != point.backup) {
            return Err(format!("it has given up {}, which it needs", point.backup));
        }
        let own = point.snapshot.and_then(|snapshot| contents.of(volume.id, snapshot));
        let both = own.zip(contents.source((volume.id, point.restore)));
        if both.is_some_and(|(own, backup)| !is_same(own, backup)) {
            return Err(format!("its snapshot {:?} differs from {}", point.snapshot, point.backup));
        }
    }
    Ok(())
}

fn check_promotion(world: &mut World, volume: &Volume) -> Result<(), String> {
    let observer = &mut world.observer;
    let coming = volume.rollback.as_ref().map(|rollback| (volume.id, rollback.to));
    let source = coming.or(observer.of(volume.id).eras.last_beginning());
    let Some(own) = source.and_then(|source| observer.contents.source(source)) else { return Ok(()) };
    let requests = observer.standbys.requests.iter().rev().filter(|one| one.volume == volume.id);
    for &Promotion { series, backup, force, .. } in requests {
        let is_final =
            observer.backups.ever_listed(series).iter().any(|one| one.id == backup && one.about.is_final);
        if (force || is_final)
            && observer.backups.plain(series, backup).is_some_and(|bytes| is_same(own, &bytes))
        {
            if !force {
                mark!("standbys.planned_move");
            }
            return Ok(());
        }
    }
    Err(format!("it was promoted to {source:?}, which no request allows"))
}
