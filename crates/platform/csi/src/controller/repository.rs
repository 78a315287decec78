//! Finds repositories, and the backups in them. Only movers can read one, so they are asked.

use super::ask;
use crate::BackupHandle;
use crate::backup_handle::RepositoryTag;
use quoin_api::v1 as api;
use quoin_mover::Listed;
use quoin_restore::exact::Entry;
use quoin_restore::{Obstacle, Question};
use quoin_rpc::Managers;
use quoin_types::hex;
use std::time::Duration;
use tonic::{Code, Result, Status};

/// A mover keeps trying for longer than the sidecars wait.
const LISTED_WITHIN: Duration = Duration::from_secs(20);

/// A repository that some mover has open.
pub(super) struct Repository {
    found: api::FindRepositoryReply,
    managers: Managers,
}

impl Repository {
    /// The one that a VolumeSnapshotClass names.
    pub(super) async fn named(managers: &Managers, name: &str) -> Result<Self> {
        let found = ask!(managers, find_repository, api::FindRepositoryRequest { name: name.to_owned() });
        found.await.map(|found| Self { found, managers: managers.clone() }).map_err(|status| {
            match status.code() {
                // To the sidecars, `NOT_FOUND` would be about the volume or the backup.
                Code::NotFound => Status::failed_precondition(status.message()),
                _ => status,
            }
        })
    }

    /// The one that a handle names. `status` has the movers.
    pub(super) async fn of(
        managers: &Managers,
        status: &api::ClusterStatus,
        handle: &BackupHandle,
    ) -> Result<Self> {
        let mut all = status.movers.iter().filter(|mover| mover.online).flat_map(|mover| &mover.repositories);
        let Some(known) = all.find(|one| one.id.starts_with(&handle.repository)) else {
            return Err(Status::failed_precondition(format!(
                "no mover that is online can use the backup's repository, whose id begins with {}: see `quoin status`",
                hex::encode(&handle.repository)
            )));
        };
        Self::named(managers, &known.name).await
    }

    pub(super) fn name(&self) -> &str {
        &self.found.name
    }

    pub(super) fn tag(&self) -> RepositoryTag {
        self.found.id.first_chunk().copied().unwrap_or_default()
    }

    pub(super) async fn look_up(&self, handle: &BackupHandle) -> Result<Entry> {
        let mut listed = self.list(handle.volume.to_string(), LISTED_WITHIN).await.map_err(|why| {
            Status::failed_precondition(format!(
                "cannot list the backups in repository {}: {why}",
                self.name()
            ))
        })?;
        Ok(listed.pop().map_or(Entry { backup: None, is_certain: true }, |one| Entry::of(one, &handle.name)))
    }

    /// One series, or all if that is empty. `Err` says why not.
    pub(super) async fn list(&self, series: String, within: Duration) -> Result<Vec<Listed>, String> {
        let request =
            api::ListBackupsRequest { repository_id: self.found.id.clone(), series, volume: String::new() };
        let reply = quoin_rpc::list_backups(self.managers.security(), &self.found.addresses, request);
        let reply = tokio::time::timeout(within, reply).await.map_err(|_| "it does not answer")?;
        let all = reply.map_err(|status| status.message().to_owned())?.series;
        let listed = all.into_iter().map(Listed::from_message).collect::<Option<_>>();
        listed.ok_or_else(|| "the mover has a newer version".to_owned())
    }
}

/// The cluster's id and its movers, among other things.
pub(super) async fn cluster(managers: &Managers) -> Result<api::ClusterStatus> {
    ask!(managers, get_status, api::GetStatusRequest { brief: true }).await
}

/// Nobody can be asked, so the call fails.
pub(super) fn refuse(Question { obstacle, message, .. }: Question) -> Status {
    match obstacle {
        Obstacle::Unreadable => Status::unavailable(message),
        _ => Status::failed_precondition(message),
    }
}
