//! The requests that the CSI controller and the Kubernetes operator make for claims.

use super::{Cluster, is_idle};
use crate::lineage::{at, named, reference};
use crate::restores::{call, pinning};
use crate::*;
use quoin_backup::Series;
use quoin_restore::returning::{Claim, deletion_snapshot_name};

/// What stays from one round of claims to the next.
#[derive(Default)]
pub(super) struct Claims {
    rounds: u64,
    /// The volume of a claim whose class lets it return, and its node.
    lasting: Option<(String, String)>,
    /// The last snapshot of a deleted one that has not returned from it.
    kept: Option<v1::DeleteSnapshotRequest>,
}

impl Cluster {
    /// Three claims come and go, each with a node of its own, while other nodes stay without any.
    pub(super) fn pass_claims(&mut self) {
        self.claims.rounds += 1;
        let idle = [(); 4].map(|()| self.add_worker());
        self.pass_pods();
        self.claim_with_copies();
        self.returning_claim();
        idle.into_iter().for_each(|name| self.remove_worker(name));
    }

    /// A claim gets a snapshot, a backup and a clone, and is deleted before them.
    fn claim_with_copies(&mut self) {
        let wanted = self.wanted(None);
        let volume = self.call(wanted).name;
        let node = self.mount(&volume);
        let snapshot = self.unique("snapshot");
        self.call(v1::CreateSnapshotRequest {
            volume: volume.clone(),
            name: snapshot.clone(),
            no_wait: false,
        });
        let of = Some(at(&format!("{volume}@{snapshot}")));
        let backup = self.unique("snapshot");
        let request =
            v1::CreateBackupRequest { of: of.clone(), repository: "main".into(), name: backup.clone() };
        let job = self.call(request).job.unwrap();
        let request =
            v1::CloneVolumeRequest { volume: Some(self.wanted(None)), from: of, ..Default::default() };
        let clone = self.call(request).name;
        let other = self.mount(&clone);
        self.site.finish(&[0], job.id);

        self.unmount(&volume, node);
        let retained = self.delete(&volume).unwrap();
        self.call(v1::DeleteSnapshotRequest { volume: retained, name: snapshot });
        self.unmount(&clone, other);
        assert_eq!(self.delete(&clone), None);
        self.call(v1::DeleteBackupRequest {
            volume_id: job.volume_id,
            volume,
            ..self.site.deleting(&backup)
        });
    }

    /// The last round's claim is deleted. In turn, it returns from its last snapshot, from a backup, or not at all.
    fn returning_claim(&mut self) {
        if let Some(leftover) = self.claims.kept.take() {
            self.call(leftover);
        }
        let wanted = self.wanted(Some(self.claims.rounds / 3));
        let name = wanted.name.clone();
        match (self.delete_lasting(), self.claims.rounds % 3) {
            (Some((_, last)), 1) => {
                let from = Some(at(&format!("{}@{}", last.volume, last.name)));
                self.call(v1::CloneVolumeRequest {
                    volume: Some(wanted),
                    from,
                    flatten: true,
                    ..Default::default()
                });
                self.call(last);
            }
            (Some((backup, last)), 2) => {
                self.call(last);
                let (volume, backup) = (Some(wanted), Some(backup));
                let request =
                    v1::RestoreVolumeRequest { volume, backup, data_only: true, ..Default::default() };
                pinning(&mut self.site, request).unwrap();
            }
            (deleted, _) => {
                self.claims.kept = deleted.map(|(_, last)| last);
                self.call(wanted);
            }
        }
        let node = self.mount(&name);
        self.claims.lasting = Some((name, node));
    }

    /// Returns its newest backup and its last snapshot.
    fn delete_lasting(&mut self) -> Option<(v1::BackupRef, v1::DeleteSnapshotRequest)> {
        let (volume, node) = self.claims.lasting.take()?;
        // Otherwise a backup that is under way may displace the newest.
        self.until(is_idle);
        let series = Series { volume: named(&self.site.fleet, &volume).id, ..self.site.series };
        let (_, mut head) =
            self.site.operate(async |repository, _| repository.head(series).await.unwrap().unwrap());
        let backup = v1::BackupRef {
            cluster_id: series.cluster.0.to_vec(),
            volume_id: series.volume.0,
            volume: volume.clone(),
            name: head.backups.pop().unwrap().about.name,
            ..Default::default()
        };
        self.unmount(&volume, node);
        let name = deletion_snapshot_name(self.unix_ms());
        self.call(v1::CreateSnapshotRequest { volume: volume.clone(), name: name.clone(), no_wait: false });
        Some((backup, v1::DeleteSnapshotRequest { volume: self.delete(&volume).unwrap(), name }))
    }

    /// A claim that returns has a number, which it keeps.
    fn wanted(&mut self, returning: Option<u64>) -> v1::CreateVolumeRequest {
        self.done.claims += 1;
        let claim = Claim {
            namespace: returning.map_or_else(|| self.unique("preview"), |number| format!("shop-{number:04}")),
            name: "data".to_owned(),
            is_block: false,
            repository: "main".to_owned(),
            site: "production".to_owned(),
        };
        v1::CreateVolumeRequest {
            name: self.unique("pvc"),
            size_bytes: 1 << 30,
            replicas: 3,
            labels: claim.labels(),
            guarded: true,
            ..Default::default()
        }
    }

    /// Returns the new node that has it.
    fn mount(&mut self, name: &str) -> String {
        let (gateway, volume) = (self.add_worker(), reference(&self.site.fleet, name));
        self.until(|fleet| fleet.status(true).gateways.iter().any(|one| one.id == gateway));
        self.call(v1::PublishVolumeRequest {
            volume: volume.clone(),
            gateway: gateway.clone(),
            sets_content: true,
            ..Default::default()
        });
        self.attach(&gateway, name);
        self.call(v1::ReportFilesystemRequest {
            volume,
            gateway: gateway.clone(),
            usage: Some(Default::default()),
        });
        gateway
    }

    fn unmount(&mut self, name: &str, gateway: String) {
        let volume = reference(&self.site.fleet, name);
        let fence = v1::FenceRequest { volume, gateway: gateway.clone(), ..Default::default() };
        assert!((0..10).any(|_| self.call(fence.clone()).done));
        self.until(|fleet| named(fleet, name).attachment.is_none());
        self.remove_worker(gateway);
    }

    /// Returns the name under which it is kept, if it has snapshots.
    fn delete(&mut self, name: &str) -> Option<String> {
        let id = named(&self.site.fleet, name).id;
        self.gone.push(name.to_owned());
        let unused =
            v1::DeleteVolumeRequest { unused: reference(&self.site.fleet, name), ..Default::default() };
        assert_eq!(call(&mut self.site, unused.clone()).err()?.code, "has_snapshots");
        self.call(v1::RetainVolumeRequest { delete: Some(unused) });
        Some(self.site.fleet.state().volumes()[&id].name.clone())
    }
}
