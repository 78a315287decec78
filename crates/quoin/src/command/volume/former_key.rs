//! What still needs a key after `quoin volume rewrap` has replaced it.

use crate::client::{Client, Cluster};
use crate::command::backup::movers;
use crate::failure::Failure;
use crate::view::words;
use quoin_api::v1::{GetStatusRequest, ListVolumesRequest, Volume, VolumeState};
use quoin_backup::Backup;
use quoin_mover::Listed;
use quoin_types::{KeyName, WrappedKey};
use std::collections::BTreeSet;
use std::time::Duration;

/// The volumes are rewrapped by then, so a repository that is away must not hold up the answer for long.
const LISTED_WITHIN: Duration = Duration::from_secs(30);

/// The reasons to keep a key, as sentences. What cannot be looked at is one, too.
pub(super) async fn reasons_to_keep(client: &Client, key: &KeyName) -> Result<Vec<String>, Failure> {
    let reads_with_it = |volume: &Volume| {
        let source_key = volume.rekeying.as_ref().and_then(|one| WrappedKey::parse(&one.source_key).ok());
        volume.state() != VolumeState::Deleting && source_key.is_some_and(|own| own.name() == key)
    };
    let all = ListVolumesRequest { without_segments: true, ..Default::default() };
    let filling = client.volumes(all, reads_with_it).await?;
    let mut reasons = Vec::from_iter(
        filling.iter().map(|volume| format!("volume {} needs it until it is filled", volume.name)),
    );

    let status = client.ask(Cluster::get_status, GetStatusRequest { brief: true }).await?;
    let repositories: BTreeSet<&str> =
        status.movers.iter().flat_map(|mover| &mover.repositories).map(|one| one.name.as_str()).collect();
    if repositories.is_empty() {
        reasons.push("if there are backups, they may need it: no mover is online to look".to_owned());
    }
    for name in repositories {
        let doubt = |why: &str| format!("backups in repository {name} may need it: {why}");
        match tokio::time::timeout(LISTED_WITHIN, movers::list(client, Some(name), None, None)).await {
            Ok(Ok((_, listed))) => {
                for one in listed {
                    reasons.extend(one.damage.as_deref().map(doubt));
                    let Some((volume, count)) = dependents(&one, key) else { continue };
                    let backups = words::count(count, "backup", "backups");
                    reasons.push(format!("no later key opens {backups} of {volume} in repository {name}"));
                }
            }
            Ok(Err(failure)) => reasons.push(doubt(&failure.message)),
            Err(_) => reasons.push(doubt("it was not listed in time")),
        }
    }
    Ok(reasons)
}

/// Unconfirmed backups can be restored, so they need their key. They may be collected, so they free no other.
fn dependents<'a>(listed: &'a Listed, key: &KeyName) -> Option<(&'a str, usize)> {
    ending_with(&listed.backups, key).or_else(|| ending_with(&listed.unconfirmed, key))
}

/// The name of a series' volume and the number of its backups, if the last of those has this key. They all
/// have one data key, so a later key opens the earlier ones. Earlier keys do not count: they may be gone.
fn ending_with<'a>(series: &'a [Backup], key: &KeyName) -> Option<(&'a str, usize)> {
    let last = &series.last()?.about.volume;
    let wrapped = last.data_key.as_ref()?.parse()?;
    (wrapped.name() == key).then_some((last.name.as_str(), series.len()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_backup::{Description, JobId, Series};
    use quoin_types::{ClusterId, DataKeyId, KeyId, VolumeId};

    fn backup(key: &str) -> Backup {
        let key = WrappedKey::new(1, DataKeyId([1; 16]), KeyId::default(), key.parse().unwrap(), vec![0]);
        let volume = quoin_backup::Volume { data_key: Some((&key).into()), ..Default::default() };
        let about = Description { volume, ..Description::default() };
        let id = JobId { number: 1, random: [0; 16] };
        Backup { id, snapshot: 1, size_bytes: 0, data_bytes: 0, uploaded_bytes: 0, is_damaged: false, about }
    }

    #[test]
    fn a_backup_whose_head_is_lost_needs_its_key_and_frees_no_other() {
        let series = Series { cluster: ClusterId([1; 16]), volume: VolumeId(1) };
        let mut listed = Listed::of(series, vec![backup("a"), backup("b")]);
        listed.unconfirmed.push(backup("c"));
        let is_needed = |key: &str| dependents(&listed, &key.parse::<KeyName>().unwrap()).is_some();
        assert_eq!(["a", "b", "c"].map(is_needed), [false, true, true]);
    }
}
