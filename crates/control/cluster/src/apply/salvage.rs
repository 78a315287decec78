//! Continues a volume that has lost its majority from the copies that its operator has accepted (rule D2).

use super::changes::{invalid, seen};
use super::living;
use crate::amendment::Salvage;
use crate::refusal::Refusal;
use crate::segment::{Reason, Replica, ReplicaState, Segment};
use crate::state::State;
use crate::volume::{Salvaged, VolumeStage};
use quoin_types::{DiskId, ReplicaId, VolumeId};
use std::collections::BTreeSet;

/// Ends the attachment, and makes each chosen copy the only voter of its segment.
pub(super) fn salvage(state: &mut State, id: VolumeId, wanted: &Salvage) -> Result<(), Refusal> {
    let volume = living(state, id)?;
    let name = volume.name.clone();
    if volume.stage() != VolumeStage::Ready {
        return Err(Refusal::VolumeNotReady(name));
    }
    if volume.epoch != wanted.expected_epoch {
        return Err(Refusal::AttachedMeanwhile(name));
    }
    let mut named = BTreeSet::new();
    for (at, chosen) in &wanted.copies {
        let is_chosen = |replica: &Replica| replica.id == *chosen && state.is_there(replica);
        if !seen(volume, *at)?.members().any(|(replica, _)| is_chosen(replica)) || !named.insert(at.index) {
            return Err(invalid("each segment is salvaged from one of its replicas, whose node is online"));
        }
    }
    let disks = volume.replicas().map(|(.., replica)| replica.disk);
    let gone: BTreeSet<DiskId> = disks.filter(|disk| state.retired_disks.contains_key(disk)).collect();
    let unix_ms = state.unix_ms();
    state.change_volume(id, |volume| {
        // No gateway may meet the new voters in an epoch that has started with the old ones.
        volume.set_attachment(None);
        volume.dirty = true;
        volume.snapshots.retain(|snapshot| !wanted.lost_snapshots.contains(&snapshot.id));
        if wanted.lossy {
            // What clients have cached no longer fits the volume.
            volume.run = None;
            volume.salvaged = Some(Salvaged { unix_ms, reopened_in: None });
        }
        for (at, chosen) in &wanted.copies {
            continue_from(&mut volume.segments[at.index as usize], *chosen, &gone);
        }
    });
    state.record("volume_salvaged", &name, in_words(&name, wanted));
    Ok(())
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
    let segments = match wanted.copies.len() {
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
