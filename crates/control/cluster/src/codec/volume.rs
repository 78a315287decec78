//! Volumes, as encoded in snapshots of the state.

use super::{Codec, CodecError, codec, segment};
use crate::{
    Access, Attachment, HasSettings, Placement, Publication, PublicationStage, Reservations, Retained,
    Rollback, Run, Salvaged, Snapshot, Source, Volume,
};
use quoin_api::v1;
use quoin_types::{Epoch, GatewayId, Purpose, VolumeId};

codec!(Attachment <=> v1::StateAttachment { gateway, instance, epoch, lossy; purpose: steward });
codec!(Run <=> v1::StateRun { gateway, since });
codec!(Salvaged <=> v1::Salvaged { unix_ms, reopened_in });
codec!(Snapshot <=> v1::Snapshot {
    id, name, state, epoch, size_bytes, created_unix_ms,
    source, holds, hidden, content, incomplete, for_clone, policy, group, freeze
});
codec!(Source <=> v1::Source { volume, snapshot, size_bytes, mark, mark_bytes, fill, then_flatten });
codec!(Rollback <=> v1::Rollback { id, to, mark_name });

impl Codec<bool> for Purpose {
    fn to_message(&self) -> bool {
        self.is_steward()
    }

    fn from_message(steward: bool) -> Result<Self, CodecError> {
        Ok(if steward { Self::Steward } else { Self::Clients })
    }
}

impl Codec<Option<v1::Placement>> for Placement {
    /// The default is left out, so that the state of an older format stays as it was.
    fn to_message(&self) -> Option<v1::Placement> {
        (*self != Self::default()).then(|| v1::Placement { on: self.on.clone(), local: self.local })
    }

    fn from_message(message: Option<v1::Placement>) -> Result<Self, CodecError> {
        Ok(message.map(|v1::Placement { on, local }| Self { on, local }).unwrap_or_default())
    }
}

impl Codec<v1::Reservations> for Reservations {
    fn to_message(&self) -> v1::Reservations {
        self.table().clone()
    }

    fn from_message(table: v1::Reservations) -> Result<Self, CodecError> {
        table.try_into().map_err(|_| CodecError::Field("reservations"))
    }
}

impl Codec<Option<v1::Reservations>> for Reservations {
    fn to_message(&self) -> Option<v1::Reservations> {
        Some(self.table().clone())
    }

    fn from_message(table: Option<v1::Reservations>) -> Result<Self, CodecError> {
        Codec::from_message(table.unwrap_or_default())
    }
}

impl From<&Publication> for v1::Publication {
    fn from(known: &Publication) -> Self {
        Self {
            gateway: known.gateway.0.clone(),
            read_only: known.read_only,
            opened: known.stage != PublicationStage::Unused,
            withdrawn: known.is_withdrawn(),
            unbroken_since: known.run_since.to_message(),
        }
    }
}

impl From<v1::Publication> for Publication {
    fn from(m: v1::Publication) -> Self {
        let stage = match (m.withdrawn, m.opened) {
            (true, _) => PublicationStage::Withdrawn,
            (false, true) => PublicationStage::Opened,
            (false, false) => PublicationStage::Unused,
        };
        let run_since = (m.unbroken_since > 0).then_some(Epoch(m.unbroken_since));
        Self { gateway: GatewayId(m.gateway), read_only: m.read_only, stage, run_since }
    }
}

fn access(guarded: bool, publications: impl Iterator<Item = v1::Publication>) -> Access {
    let all: Vec<Publication> = publications.map(Into::into).collect();
    if all.is_empty() { Access::unpublished(guarded) } else { Access::Published(all) }
}

impl Codec<v1::StateVolume> for Volume {
    fn to_message(&self) -> v1::StateVolume {
        to_message(self, true)
    }

    fn from_message(message: v1::StateVolume) -> Result<Self, CodecError> {
        from_message(message)
    }
}

/// A volume's record has its segments packed; in the head of a snapshot of format 4 they are not.
pub(super) fn to_message(volume: &Volume, is_record: bool) -> v1::StateVolume {
    let is_shared = volume.settings.shared;
    v1::StateVolume {
        id: volume.id.0,
        name: volume.name.clone(),
        size_bytes: volume.size_bytes,
        segment_bytes: volume.segment_bytes,
        deleting: volume.deleting,
        growing_to_bytes: volume.growing_to_bytes.to_message(),
        epoch: volume.epoch.0,
        attachment: volume.attachment.to_message(),
        segments: if is_record { Vec::new() } else { volume.segments.to_message() },
        packed: is_record.then(|| segment::pack(&volume.segments)),
        created_unix_ms: volume.created_unix_ms,
        guarded: volume.access != Access::Open,
        publication: volume.publication().filter(|_| !is_shared).map(Into::into),
        publications: volume.access.publications().iter().filter(|_| is_shared).map(Into::into).collect(),
        content: volume.content.to_message(),
        reservations: volume.reservations.to_message(),
        successor: volume.successor.to_message(),
        revision: volume.revision,
        snapshots: volume.snapshots.to_message(),
        dirty: volume.dirty,
        relocating: volume.relocating,
        unused_since: volume.unused_since.to_message(),
        salvaged: volume.salvaged.to_message(),
        source: volume.source.to_message(),
        rollback: volume.rollback.to_message(),
        rolled_back: volume.rolled_back.to_message(),
        restores: volume.restores.to_message(),
        standby: volume.standby.to_message(),
        demotion: volume.demotion.to_message(),
        import: volume.import,
        ancestors: volume.ancestors.clone(),
        reached: volume.reached.clone(),
        comparison: volume.comparison.clone(),
        dismissed_notices: volume.dismissed_notices.to_message(),
        rekeying: volume.rekeying.to_message(),
        retained: volume.retained.is_some() && !volume.is_in_bin(),
        bin: volume.bin().to_message(),
        trimmed: volume.retained == Some(Retained::Trimmed),
        run: volume.run.to_message(),
        ..HasSettings::from_settings(&volume.settings)
    }
}

pub(super) fn from_message(m: v1::StateVolume) -> Result<Volume, CodecError> {
    if m.segment_bytes == 0 {
        return Err(CodecError::Field("segment_bytes"));
    }
    let settings = m.settings()?;
    let mut snapshots: Vec<Snapshot> = Codec::from_message(m.snapshots)?;
    // The rebuild of an older version kept the order that an inventory had.
    snapshots.sort_by_key(|snapshot| snapshot.id);
    Ok(Volume {
        settings,
        id: VolumeId(m.id),
        name: m.name,
        size_bytes: m.size_bytes,
        segment_bytes: m.segment_bytes,
        deleting: m.deleting,
        growing_to_bytes: Codec::from_message(m.growing_to_bytes)?,
        epoch: Epoch(m.epoch),
        attachment: Codec::from_message(m.attachment)?,
        run: Codec::from_message(m.run)?,
        dirty: m.dirty,
        relocating: m.relocating,
        unused_since: Codec::from_message(m.unused_since)?,
        salvaged: Codec::from_message(m.salvaged)?,
        source: Codec::from_message(m.source)?,
        rollback: Codec::from_message(m.rollback)?,
        rolled_back: Codec::from_message(m.rolled_back)?,
        restores: Codec::from_message(m.restores)?,
        standby: Codec::from_message(m.standby)?,
        demotion: Codec::from_message(m.demotion)?,
        import: m.import,
        ancestors: m.ancestors,
        reached: m.reached,
        comparison: m.comparison,
        dismissed_notices: Codec::from_message(m.dismissed_notices)?,
        rekeying: Codec::from_message(m.rekeying)?,
        retained: Retained::of(m.retained, m.trimmed, Codec::from_message(m.bin)?),
        created_unix_ms: m.created_unix_ms,
        access: access(m.guarded, m.publication.into_iter().chain(m.publications)),
        content: Codec::from_message(m.content)?,
        reservations: Codec::from_message(m.reservations)?,
        successor: Codec::from_message(m.successor)?,
        segments: match &m.packed {
            Some(packed) => segment::unpack(packed)?,
            None => Codec::from_message(m.segments)?,
        },
        snapshots,
        revision: m.revision,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_types::SnapshotId;

    #[test]
    fn snapshots_are_found_in_whatever_order_they_were_stored() {
        let ids = [7, 9, 2].map(SnapshotId);
        let snapshots = ids.map(|id| Snapshot { id, ..Snapshot::default() }).into();
        let settings = crate::VolumeSettings::with_replicas(1);
        let stored = Volume { segment_bytes: 1, snapshots, settings, ..Volume::default() };
        let volume = from_message(to_message(&stored, false)).unwrap();
        assert_eq!(ids.map(|id| volume.snapshot(id).map(|found| found.id)), ids.map(Some));
    }
}
