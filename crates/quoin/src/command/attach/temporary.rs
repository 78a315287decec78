//! The clones through which snapshots and backups are mounted. A snapshot of a mounted filesystem has a journal to replay,
//! which takes a writable disk. Mounting it without that can hide files that were synced.

use super::source::{self, BackupArgs};
use crate::client::{Client, Cluster};
use crate::command::volume::lookup;
use crate::command::wait::wait_until;
use crate::common_args::{ClientArgs, Output};
use crate::failure::Failure;
use clap::Args;
use quoin_api::v1::{self, VolumeState};
use quoin_attach::device::{Attached, Places};
use quoin_cluster::rules::{MOUNT_PREFIX, MOUNTED_BY_LABEL, TEMPORARY_LABEL};
use quoin_types::hex;
use quoin_types::identity::Role;
use sha2::{Digest, Sha256};
use std::time::Duration;
use tokio::time::Instant;
use tonic::Code;

/// How much of the snapshot's names goes into a clone's name.
const NAMES_CHARS_MAX: usize = 64;
/// How long storage nodes may take to create the copies.
const CREATE_MAX: Duration = Duration::from_secs(30);
/// How long the gateway may take to report that the clone has no clients.
const DELETE_MAX: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, Args)]
pub(super) struct ManagerArgs {
    /// The cluster managers, for publications and mounted snapshots: HOST:PORT,HOST:PORT,… [default: from the dev cluster in ./quoin-dev, or the configuration in /etc/quoin]
    #[arg(long, env = "QUOIN_MANAGER", value_name = "ADDR")]
    manager: Option<String>,
    /// An identity file, or the CA's file, for the managers [default: as for other commands]
    #[arg(long, env = "QUOIN_IDENTITY", value_name = "FILE")]
    identity: Option<String>,
}

impl ManagerArgs {
    pub(super) fn client(&self, output: Output) -> Result<Client, Failure> {
        Client::new(&ClientArgs { output, manager: self.manager.clone(), identity: self.identity.clone() })
    }
}

/// The name of a snapshot's clones, apart from their random ends.
fn stem(volume: &str, snapshot: &str) -> String {
    // The name of a retained volume has a `~`, which no new name may have.
    let names = format!("{volume}:{snapshot}").replace('~', "-");
    // Those names are only for people. Other snapshots can have the same, but no volume's name has an `@`.
    let hash = Sha256::digest(format!("{volume}@{snapshot}"));
    format!("{MOUNT_PREFIX}{names:.NAMES_CHARS_MAX$}:{}", hex::encode(&hash[..8]))
}

fn has_stem(clone: &str, stem: &str) -> bool {
    clone.rsplit_once('-').is_some_and(|(its, _)| its == stem)
}

/// The labels of a temporary volume that only this gateway may open.
pub(crate) fn labels<T: FromIterator<(String, String)>>(gateway: Option<String>) -> T {
    let reserved = gateway.map(|name| (MOUNTED_BY_LABEL.to_owned(), name));
    reserved.into_iter().chain([(TEMPORARY_LABEL.to_owned(), "true".to_owned())]).collect()
}

/// Makes a clone for a gateway, and returns it when it can be attached.
pub(super) async fn create(
    client: &Client,
    (volume, snapshot): (&str, &str),
    which: &BackupArgs,
    gateway: Option<String>,
) -> Result<v1::Volume, Failure> {
    // Without a name, the managers would take a new snapshot.
    if snapshot.is_empty() {
        return Err(Failure::bad_usage(format!("`{volume}@` names no snapshot"))
            .hint("write VOLUME@SNAPSHOT or VOLUME@BACKUP"));
    }
    let mut random = [0; 4];
    getrandom::fill(&mut random).map_err(|error| Failure::failed(format!("no random numbers: {error}")))?;
    // A gateway's identity may only make clones for itself.
    let own = client.managers().security().credentials().map(|own| own.principal().clone());
    let gateway = own.filter(|own| own.role == Role::Gateway).map(|own| own.name).or(gateway);
    let wanted = v1::CreateVolumeRequest {
        name: format!("{}-{}", stem(volume, snapshot), hex::encode(&random)),
        labels: labels(gateway),
        ..Default::default()
    };
    let (clone, start) = (source::copy(client, (volume, snapshot), which, wanted).await?, Instant::now());
    let ready = wait_until(async || match lookup::get(client, &clone.name).await? {
        ready if ready.state() == VolumeState::Ready => Ok(Some(ready)),
        _ if start.elapsed() < CREATE_MAX => Ok(None),
        _ => Err(Failure::unavailable("the storage nodes have not created the snapshot's temporary clone")
            .hint("`quoin status` shows what is missing")),
    })
    .await;
    if ready.is_err() {
        // Report only the first failure. The managers delete what is left.
        let _ = delete(client, clone.reference()).await;
    }
    ready
}

/// The volume of a disk, if its name is that of a temporary clone.
pub(super) fn behind(attached: &Attached) -> Option<v1::VolumeRef> {
    let origin = attached.backend.origin.filter(|_| attached.backend.volume.starts_with(MOUNT_PREFIX))?;
    Some(v1::VolumeRef { cluster_id: origin.cluster.0.to_vec(), id: origin.volume.0 })
}

/// The disk through which a snapshot is mounted on this machine.
pub(super) fn find(volume: &str, snapshot: &str) -> Result<Option<Attached>, Failure> {
    let (mut all, stem) = (
        Places::default().attached().map_err(|error| Failure::io("read /sys/block", &error))?,
        stem(volume, snapshot),
    );
    all.retain(|attached| has_stem(&attached.backend.volume, &stem));
    if all.len() > 1 {
        return Err(Failure::bad_usage(format!("{volume}@{snapshot} is mounted several times"))
            .hint("name the directory; `quoin devices` lists them"));
    }
    Ok(all.pop())
}

/// Deletes a clone whose disk is detached, unless somebody has decided to keep it. Returns whether it is gone.
pub(crate) async fn delete(client: &Client, volume: v1::VolumeRef) -> Result<bool, Failure> {
    let request = v1::GetVolumeRequest { name: String::new(), volume: Some(volume) };
    let clone = match client.ask(Cluster::get_volume, request).await {
        Err(status) if quoin_rpc::Refusal::from(&status).code == "volume_gone" => return Ok(true),
        found => found?,
    };
    if !clone.temporary {
        return Ok(false);
    }
    // The gateway's last report may still count the disk that has just been detached.
    let (request, start) = (
        v1::DeleteVolumeRequest { name: clone.name, id: clone.id, now: true, ..Default::default() },
        Instant::now(),
    );
    wait_until(async || match client.ask(Cluster::delete_volume, request.clone()).await {
        Err(status) if status.code() == Code::FailedPrecondition && start.elapsed() < DELETE_MAX => Ok(None),
        deleted => Ok(deleted.map(|_| Some(true))?),
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_cluster::rules::check_volume_name;

    #[test]
    fn every_snapshot_gives_a_valid_name_that_is_not_taken_for_anothers() {
        let (long, longest) = ("v".repeat(128), "s".repeat(63));
        let snapshots = [
            ("db", "mon"),
            ("db", "monday"),
            ("db:monday", "x"),
            ("team/db~7", "s"),
            ("team/db-7", "s"),
            (&long, "s"),
            (&long, &longest),
        ];
        for snapshot in snapshots {
            let clone = stem(snapshot.0, snapshot.1) + "-0a1b2c3d";
            assert_eq!(check_volume_name(&clone), Ok(()));
            let found = snapshots.into_iter().filter(|other| has_stem(&clone, &stem(other.0, other.1)));
            assert_eq!(Vec::from_iter(found), [snapshot]);
        }
    }
}
