//! `quoin standby promote --manifests`.

use super::origin;
use crate::client::Client;
use crate::command::csi::objects;
use crate::command::results::Results;
use crate::command::volume::lookup;
use crate::failure::Failure;
use quoin_api::v1::{StandbyStatus, Volume};
use quoin_backup::Backup;
use quoin_cluster::Labels;

/// Adds the PersistentVolumes of those standbys that were promoted. Each comes with its newest backup, if that is known,
/// because its own labels are those of the backup that it began with.
pub(super) async fn add(
    client: &Client,
    results: &mut Results,
    standbys: impl Iterator<Item = (&StandbyStatus, Option<&Backup>)>,
) {
    let (mut promoted, mut all) = (Vec::<(Volume, Labels, u64)>::new(), Vec::new());
    let mut failures = Vec::new();
    for (status, newest) in
        standbys.filter(|(one, _)| results.done.iter().any(|done| done["volume"] == one.volume))
    {
        match lookup::get(client, &status.volume).await {
            Ok(volume) => {
                let labels = newest.map_or(&volume.labels, |backup| &backup.about.volume.labels).clone();
                promoted.push((volume, labels, origin(status).volume_id));
            }
            Err(failure) => failures.push((status.volume.clone(), failure)),
        }
    }
    for (volume, labels, _) in objects::last_of_each_claim(promoted.iter(), |(_, labels, id)| (labels, *id)) {
        match objects::claim(labels) {
            Ok(claim) => all.extend(claim.map(|claim| objects::persistent_volume(volume, &claim))),
            Err(failure) => failures.push((volume.name.clone(), failure)),
        }
    }
    results.objects = Some(all);
    for (name, failure) in failures {
        let message = format!("it was promoted, but has no PersistentVolume: {}", failure.message);
        results.failures.push((name, Failure { message, ..failure }));
    }
}
