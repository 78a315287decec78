//! What is wrong with the sources of volumes, and which rollbacks wait. No client waits for a standby, which has its
//! own problems.

use super::{Problem, Rank};
use crate::view::View;
use quoin_api::v1;
use quoin_cluster::Volume;

/// The rank of what [`find`] says about a volume, without the cost of a message.
pub(super) fn suspect(view: &View<'_>, volume: &Volume) -> Option<Rank> {
    if volume.standby.is_some() || volume.is_in_bin() {
        return None;
    }
    if volume.source.is_some() && view.source_trouble(volume).is_some() {
        return Some(Rank::Stalled);
    }
    (volume.rollback.is_some() || volume.is_filling()).then_some(Rank::Notable)
}

pub(super) fn find(view: &View<'_>, volume: &Volume, message: &v1::Volume) -> Option<Problem> {
    if volume.standby.is_some() || volume.is_in_bin() {
        return None;
    }
    let name = &volume.name;
    if !message.source_trouble.is_empty() {
        return Some((Rank::Stalled, view.source_trouble(volume)?.prefixed(&format!("volume {name}: "))));
    }
    if volume.rollback.is_some() {
        let why = view.fence_waits_for(volume);
        return Some((
            Rank::Notable,
            why.prefixed(&format!("volume {name} admits no clients until its rollback has begun: ")),
        ));
    }
    let v1::Fill { done_bytes, total_bytes, detail } = message.fill.as_ref()?;
    let mut text = format!("volume {name} is being filled from {}", message.source_name);
    if let Some(percent) = (u128::from(*done_bytes) * 100).checked_div(u128::from(*total_bytes)) {
        text += &format!(", {percent} % done");
    }
    if !detail.is_empty() {
        text += &format!(": {detail}");
    }
    if volume.restoring().is_some() {
        text += "; until it is full, it gets no snapshots or backups";
    }
    Some((Rank::Notable, text.into()))
}
