//! Conversions between messages and the types of `quoin_types`. Messages are untrusted, so converting from one can
//! fail.

use crate::v1;
use quoin_types::{
    ClusterId, Durability, IoLimits, IoLimitsChange, IscsiUsage, SnapshotId, VolumeId, WrappedKey,
};

impl From<Durability> for v1::Durability {
    fn from(durability: Durability) -> Self {
        match durability {
            Durability::Flush => v1::Durability::Flush,
            Durability::WriteThrough => v1::Durability::WriteThrough,
        }
    }
}

impl v1::Durability {
    /// The durability, or the default if unspecified.
    pub fn or_default(self) -> Durability {
        match self {
            v1::Durability::WriteThrough => Durability::WriteThrough,
            v1::Durability::Flush | v1::Durability::Unspecified => Durability::Flush,
        }
    }
}

impl From<v1::IoLimits> for IoLimits {
    fn from(v1::IoLimits { iops, bytes_per_second, burst_ms }: v1::IoLimits) -> Self {
        Self { iops, bytes_per_second, burst_ms }
    }
}

impl v1::IoLimits {
    /// The message for these limits. The default is left out, as in all stored states.
    pub fn of(limits: IoLimits) -> Option<Self> {
        let IoLimits { iops, bytes_per_second, burst_ms } = limits;
        (limits != IoLimits::default()).then_some(Self { iops, bytes_per_second, burst_ms })
    }
}

impl From<IoLimitsChange> for v1::IoLimitsChange {
    fn from(IoLimitsChange { iops, bytes_per_second, burst_ms }: IoLimitsChange) -> Self {
        Self { iops, bytes_per_second, burst_ms }
    }
}

impl From<v1::IoLimitsChange> for IoLimitsChange {
    fn from(v1::IoLimitsChange { iops, bytes_per_second, burst_ms }: v1::IoLimitsChange) -> Self {
        Self { iops, bytes_per_second, burst_ms }
    }
}

impl From<IscsiUsage> for v1::IscsiUsage {
    fn from(IscsiUsage { clients, sole_initiator, logins, silent, is_cut_off }: IscsiUsage) -> Self {
        Self { clients, sole_initiator: sole_initiator.unwrap_or_default(), logins, silent, is_cut_off }
    }
}

impl From<v1::IscsiUsage> for IscsiUsage {
    fn from(v1::IscsiUsage { clients, sole_initiator, logins, silent, is_cut_off }: v1::IscsiUsage) -> Self {
        Self {
            clients,
            sole_initiator: Some(sole_initiator).filter(|name| !name.is_empty()),
            logins,
            silent,
            is_cut_off,
        }
    }
}

impl v1::LocateRequest {
    /// Asks for whichever snapshot has these names now. The caller must heed the answer's `wrapped_key`.
    pub fn by_names(volume: &str, snapshot: &str) -> Self {
        let (volume, snapshot) = (volume.to_owned(), snapshot.to_owned());
        // Managers of version 0.5.0 locate no encrypted snapshot without `knows_encryption`.
        Self { volume, snapshot, knows_encryption: true, ..Self::default() }
    }

    /// The same for one particular snapshot.
    pub fn by_ids(cluster: ClusterId, volume: VolumeId, snapshot: SnapshotId) -> Self {
        let volume_ref = Some(v1::VolumeRef { cluster_id: cluster.0.to_vec(), id: volume.0 });
        Self { volume_ref, snapshot_id: snapshot.0, knows_encryption: true, ..Self::default() }
    }
}

impl v1::Catalog {
    /// All its volumes, listed or not, each with the revision that its description is from.
    pub fn descriptions(&self) -> impl Iterator<Item = (u64, &v1::Volume)> {
        let unlisted = self.unlisted.iter().filter_map(|one| Some((one.revision, one.volume.as_ref()?)));
        self.volumes.iter().map(|volume| (self.revision, volume)).chain(unlisted)
    }
}

impl v1::Volume {
    /// The figures of one of its snapshots, if they are known.
    pub fn space_of(&self, snapshot: &v1::Snapshot) -> Option<v1::SnapshotSpace> {
        let all = &self.space.as_ref()?.snapshots;
        Some(all[all.binary_search_by_key(&snapshot.id, |one| one.id).ok()?])
    }

    /// The restore that is its source.
    pub fn restoring(&self) -> Option<&v1::Restore> {
        let source = self.source?;
        self.restores.iter().find(|restore| restore.id == source.snapshot)
    }

    /// The volume's limits.
    pub fn io_limits(&self) -> IoLimits {
        self.limits.unwrap_or_default().into()
    }

    /// The volume's wrapped key, for showing it. Whoever reads or writes data must not take one that is invalid for
    /// none.
    pub fn key(&self) -> Option<WrappedKey> {
        WrappedKey::parse(&self.wrapped_key).ok()
    }

    /// The volume's permanent identity.
    pub fn reference(&self) -> v1::VolumeRef {
        v1::VolumeRef { cluster_id: self.cluster_id.clone(), id: self.id }
    }

    /// The gateway that has the volume for clients.
    pub fn serving_gateway(&self) -> Option<&str> {
        self.attachment.as_ref().filter(|at| !at.steward).map(|at| at.gateway.as_str())
    }

    /// The gateway that has the volume for clients, if it does not report. It may not know of recent changes.
    pub fn silent_gateway(&self) -> Option<&str> {
        self.attachment.as_ref().filter(|at| at.silent && !at.steward).map(|at| at.gateway.as_str())
    }

    /// The gateway that has the volume for clients, if it does not report, or has yet to apply this revision of it.
    pub fn gateway_behind(&self, revision: u64) -> Option<&str> {
        let attachment = self.attachment.as_ref().filter(|at| !at.steward)?;
        let lags = attachment.applied_revision.is_some_and(|applied| applied < revision);
        (attachment.silent || lags).then_some(&attachment.gateway)
    }
}
