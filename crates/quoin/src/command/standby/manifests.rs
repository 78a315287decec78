//! `quoin standby promote --manifests`.

use crate::client::Client;
use crate::command::csi::objects;
use crate::command::results::Results;
use crate::command::volume::lookup;
use crate::failure::Failure;
use quoin_api::v1::Volume;
use quoin_cluster::Labels;
use quoin_restore::claims::{check_unrivalled, last_of_each_claim};
use quoin_restore::promote::{Choice, origin};

/// Adds the PersistentVolumes of standbys that were promoted.
pub(super) async fn add(client: &Client, results: &mut Results, standbys: &[Choice<'_>]) {
    let (mut promoted, mut all) = (Vec::<(Volume, Labels, u64)>::new(), Vec::new());
    let mut failures = Vec::new();
    for Choice { status, labels, .. } in standbys {
        match lookup::get(client, &status.volume).await {
            Ok(volume) => {
                let labels = labels.as_ref().unwrap_or(&volume.labels).clone();
                promoted.push((volume, labels, origin(status).volume_id));
            }
            Err(failure) => failures.push((status.volume.clone(), failure)),
        }
    }
    for (volume, labels, _) in last_of_each_claim(promoted.iter(), |(_, labels, id)| (labels, *id)) {
        match check_unrivalled(labels, &promoted).map_err(Failure::from).and_then(|()| objects::claim(labels))
        {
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
