//! Grows a standby to the size of a backup, even if the cluster has too few storage nodes. An operator's resize is
//! refused then, but this cannot be: the other site has grown the volume, and may be lost by now.

use super::replicas::finish_growing;
use super::{Candidate, Outcome, ResizeVolume};
use crate::codec::codec;
use crate::planner::placement;
use crate::{Refusal, Replica, ReplicaState, Segment, State, Volume};
use quoin_api::v1;
use quoin_types::ReplicaId;

/// Like [`ResizeVolume`], but new segments make do with the [fewest copies](Volume::fewest_replicas) if they have to. Repair
/// adds the others. If the volume is growing already, it stops waiting for nodes that are away.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GrowStandby {
    /// The volume, which is a standby or about to become one.
    pub name: String,
    /// The new size.
    pub size_bytes: u64,
    /// Nodes that may get replicas of the new segments.
    pub candidates: Vec<Candidate>,
}

codec!(GrowStandby <=> v1::ResizeVolumeCommand { name, size_bytes, candidates });

impl GrowStandby {
    /// The command that helps a growing volume which waits for nodes that it can do without.
    pub fn unblocking(state: &State, volume: &Volume) -> Option<Self> {
        let size_bytes = volume.growing_to_bytes?;
        let added = &volume.segments[volume.served_segments().len()..];
        let helps = added.iter().any(|segment| !dispensable(state, volume, segment).is_empty());
        helps.then(|| Self { name: volume.name.clone(), size_bytes, candidates: Vec::new() })
    }

    fn into_resize(self) -> ResizeVolume {
        ResizeVolume { name: self.name, size_bytes: self.size_bytes, candidates: self.candidates }
    }

    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let volume = state.volume_called(&self.name)?;
        let (id, wanted) = (volume.id, volume.settings.replicas);
        let available = placement::loads(state, &self.candidates, &volume.settings.placement).len() as u32;
        let copies = available.max(volume.fewest_replicas()).min(wanted);
        let outcome = self.clone().into_resize().apply_with(state, copies)?;
        // Nobody has used these segments, so their voters may change in one step.
        let volume = &state.volumes[&id];
        let first = volume.served_segments().len();
        let absent: Vec<Vec<ReplicaId>> =
            volume.segments[first..].iter().map(|segment| dispensable(state, volume, segment)).collect();
        state.change_volume(id, |volume| {
            for (segment, absent) in volume.segments[first..].iter_mut().zip(&absent) {
                if !absent.is_empty() {
                    segment.drop_replicas(absent);
                    segment.step(None);
                }
                if segment.voters().count() < wanted as usize {
                    segment.mark_degraded();
                }
            }
            finish_growing(volume);
        });
        Ok(outcome)
    }
}

/// The copies of a new segment that absent nodes have yet to create, if enough others are left.
fn dispensable(state: &State, volume: &Volume, segment: &Segment) -> Vec<ReplicaId> {
    let (there, away): (Vec<&Replica>, Vec<&Replica>) =
        segment.voters().partition(|voter| state.is_there(voter));
    if segment.change.is_some() || there.len() < volume.fewest_replicas() as usize {
        return Vec::new();
    }
    away.iter().filter(|voter| voter.state == ReplicaState::Creating).map(|voter| voter.id).collect()
}
