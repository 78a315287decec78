//! Pins a backup for a restore, and removes such pins (rule B4).

use quoin_api::v1;
use quoin_backup::{Backup, Error, JobId, Pin, Repository, Series};
use quoin_types::WrappedKey;

/// How many of the random bytes in a pin's name the managers choose.
const PREFIX_BYTES: usize = 12;

/// The series of a backup; `None` if the message makes no sense.
pub(crate) fn series_of(backup: &v1::BackupRef) -> Option<Series> {
    Series::from_ids(&backup.cluster_id, backup.volume_id)
}

/// The id of a backup; `None` if the message makes no sense.
pub(crate) fn id_of(id: &v1::BackupHead) -> Option<JobId> {
    Some(JobId { number: id.number, random: id.random.as_slice().try_into().ok()? })
}

/// The id of a backup, as messages have it.
pub fn head_of(id: JobId) -> v1::BackupHead {
    v1::BackupHead { number: id.number, random: id.random.to_vec() }
}

fn parse(backup: Option<&v1::BackupRef>, pin: &[u8]) -> Result<(Series, [u8; PREFIX_BYTES]), Error> {
    let parsed = backup.and_then(series_of).zip(pin.try_into().ok());
    parsed.ok_or_else(|| Error::Refused("the mover does not understand its order".to_owned()))
}

/// Pins a backup, and describes it. `random` must be fresh.
pub(crate) async fn pin(
    repository: &Repository,
    task: v1::PinTask,
    mut random: [u8; 16],
) -> Result<v1::PinnedBackup, Error> {
    let (series, prefix) = parse(task.backup.as_ref(), &task.pin)?;
    let (wanted, all) = (task.backup.unwrap_or_default(), repository.backups(series).await?.backups);
    let is_meant =
        |one: &&Backup| one.about.name == wanted.name && wanted.id.iter().all(|id| id_of(id) == Some(one.id));
    let backup = all.iter().rfind(is_meant).ok_or(Error::NotListed)?;
    let wrapped_key = newest_key(backup, &all)?.map(|key| key.to_bytes()).unwrap_or_default();
    random[..PREFIX_BYTES].copy_from_slice(&prefix);
    let pin = Pin { owner: task.owner, created_unix_ms: task.created_unix_ms, backup: backup.clone() };
    quoin_backup::pin(repository, series, &pin, random).await?;
    // No volume is created or given up for a backup that cannot even be opened.
    quoin_backup::Image::open(repository, series, backup.id, 0).await?;
    let Backup { id, snapshot, size_bytes, data_bytes, about, .. } = pin.backup;
    Ok(v1::PinnedBackup {
        id: Some(head_of(id)),
        size_bytes,
        data_bytes,
        settings: about.volume.settings,
        labels: about.volume.labels,
        wrapped_key,
        created_unix_ms: about.created_unix_ms,
        is_final: about.is_final,
        snapshot,
        group: about.group.map(|group| group.volumes).unwrap_or_default(),
    })
}

/// A backup's data key, as it was last wrapped in its series. The key that wrapped it earlier may have been retired.
fn newest_key(backup: &Backup, all: &[Backup]) -> Result<Option<WrappedKey>, Error> {
    let Some(stored) = &backup.about.volume.data_key else { return Ok(None) };
    let unknown =
        || Error::Refused("the backup's data key has a form that this version does not know".to_owned());
    let own = stored.parse().ok_or_else(unknown)?;
    let mut keys = all.iter().rev().filter_map(|other| other.about.volume.data_key.as_ref()?.parse());
    Ok(keys.find(|key| key.id() == own.id()))
}

/// Removes the pins that all attempts of a job have written.
pub(crate) async fn unpin(repository: &Repository, task: v1::UnpinTask) -> Result<(), Error> {
    let (series, prefix) = parse(task.backup.as_ref(), &task.pin)?;
    for id in quoin_backup::pins(repository, series).await? {
        if id.random.starts_with(&prefix) {
            quoin_backup::unpin(repository, series, id).await?;
        }
    }
    Ok(())
}
