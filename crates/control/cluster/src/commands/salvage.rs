//! Continues a volume that has lost its majority from the copies that its operator has accepted (rule D2).

use super::changes::{SegmentAt, invalid, segment_at};
use super::check_epoch;
use crate::codec::{amendment_codec, codec};
use crate::{Reason, Refusal, Replica, ReplicaState, Salvaged, Segment, State, VolumeStage};
use quoin_api::v1::amend_volume_command as stored;
use quoin_types::{DiskId, Epoch, ReplicaId, SnapshotId, VolumeId};
use std::collections::BTreeSet;

/// A segment without a majority.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SalvageSegment {
    /// The segment.
    pub at: SegmentAt,
    /// The copy from which it continues.
    pub replica: ReplicaId,
}

codec!(SalvageSegment <=> stored::SalvageSegment { at, replica });

/// Continues a volume without the copies that are lost.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Salvage {
    /// The volume.
    pub volume: VolumeId,
    /// The last epoch when the proposer looked at the copies.
    pub expected_epoch: Epoch,
    /// The segments without a majority.
    pub segments: Vec<SalvageSegment>,
    /// The snapshots that one of these copies lacks.
    pub lost_snapshots: Vec<SnapshotId>,
    /// Whether acknowledged writes may be missing.
    pub lossy: bool,
}

amendment_codec!(Salvage <=> stored::Salvage { expected_epoch, segments, lost_snapshots, lossy });

impl Salvage {
    /// Ends the attachment, and makes each chosen copy the only voter of its segment.
    pub(super) fn apply(&self, state: &mut State) -> Result<(), Refusal> {
        let id = self.volume;
        let volume = state.living(id)?;
        let name = volume.name.clone();
        if volume.stage() != VolumeStage::Ready {
            return Err(Refusal::VolumeNotReady(name));
        }
        check_epoch(volume, self.expected_epoch)?;
        let mut named = BTreeSet::new();
        for SalvageSegment { at, replica: chosen } in &self.segments {
            let is_chosen = |replica: &Replica| replica.id == *chosen && state.is_there(replica);
            if !segment_at(volume, *at)?.members().any(|(replica, _)| is_chosen(replica))
                || !named.insert(at.index)
            {
                return Err(invalid("each segment is salvaged from one of its copies, whose node is online"));
            }
        }
        let disks = volume.replicas().map(|(.., replica)| replica.disk);
        let gone: BTreeSet<DiskId> = disks.filter(|disk| state.retired_disks.contains_key(disk)).collect();
        let target = volume.rollback.as_ref().and_then(|rollback| volume.snapshot(rollback.to));
        let lost_target = target.filter(|to| self.lost_snapshots.contains(&to.id)).map(|to| to.name.clone());
        let unix_ms = state.unix_ms();
        state.change_volume(id, |volume| {
            // No gateway may meet the new voters in an epoch that has started with the old ones.
            volume.set_attachment(None);
            volume.dirty = true;
            volume.doubt_contents();
            volume.rollback.take_if(|_| lost_target.is_some());
            // D3: one that is needed stays for its other segments, of which a clone may have no other copy.
            let lost =
                volume.snapshots.iter_mut().filter(|snapshot| self.lost_snapshots.contains(&snapshot.id));
            lost.for_each(|snapshot| snapshot.incomplete = true);
            if self.lossy {
                // What clients have cached no longer fits the volume.
                volume.end_runs();
                volume.unused_since = None;
                volume.salvaged = Some(Salvaged { unix_ms, reopened_in: None });
            }
            for SalvageSegment { at, replica: chosen } in &self.segments {
                continue_from(&mut volume.segments[at.index as usize], *chosen, &gone);
                volume.reached.remove(&at.index);
            }
        });
        state.delete_snapshots(id, &self.lost_snapshots);
        state.record("volume_salvaged", &name, in_words(&name, self));
        if let Some(to) = lost_target {
            let text =
                format!("volume {name} is not rolled back, because its salvage has lost snapshot {to}");
            state.record("volume_rollback_cancelled", &name, text);
        }
        Ok(())
    }
}

/// The other members stay as outdated copies, in case the chosen one is lost as well. They are learners, so none is ever
/// the authority or serves a read before it has been brought to the chosen one's history.
fn continue_from(segment: &mut Segment, chosen: ReplicaId, gone: &BTreeSet<DiskId>) {
    for replica in segment.replicas.iter_mut().filter(|replica| replica.state != ReplicaState::Dropping) {
        if replica.id == chosen {
            // Its node has it, even if the report of that was lost with other managers.
            (replica.state, replica.reason) = (ReplicaState::Ready, Reason::Salvaged);
        } else if gone.contains(&replica.disk) {
            replica.state = ReplicaState::Dropping;
        } else {
            replica.reason = Reason::GivenUp;
        }
    }
    segment.step(None);
}

fn in_words(name: &str, wanted: &Salvage) -> String {
    let segments = match wanted.segments.len() {
        1 => "1 segment continues".to_owned(),
        more => format!("{more} segments continue"),
    };
    let loss =
        if wanted.lossy { "acknowledged writes may be missing" } else { "no acknowledged write is missing" };
    let snapshots = match wanted.lost_snapshots.len() {
        0 => String::new(),
        1 => "; 1 snapshot was lost".to_owned(),
        more => format!("; {more} snapshots were lost"),
    };
    format!("volume {name} was salvaged: {segments} from one copy, and {loss}{snapshots}")
}
