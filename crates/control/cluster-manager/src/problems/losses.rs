//! What can be done for volumes that have lost their majority, and what has been done.

use super::{Finding, Problem, Rank, Subject};
use crate::remains::Remains;
use crate::remark::Remark;
use crate::view::{View, excluded::first_few};
use quoin_api::v1::{self, Remedy};
use quoin_cluster::{Process, Volume};
use quoin_types::NodeId;
use std::collections::BTreeSet;

/// What to do if the missing copies of a volume never come back, for somebody who has just tried to give them up.
/// `None` if it continues by itself.
pub fn advice(volume: &v1::Volume) -> Option<String> {
    suggestion(volume).map(|remark| remark.text)
}

fn suggestion(volume: &v1::Volume) -> Option<Remark> {
    let name = &volume.name;
    Some(match volume.remedy() {
        Remedy::Unspecified => return None,
        Remedy::OneCopy if volume.min_replicas == 1 || volume.replicas == 1 => return None,
        Remedy::OneCopy => Remark::suggest(
            "bring back the missing copy; only if it is lost for good, ",
            &format!("quoin volume set-copies {name} 1"),
            " continues with the other one, which has all data",
        ),
        Remedy::Salvage => Remark::suggest(
            "bring back the missing copies; only if they are lost for good, ",
            &format!("quoin volume salvage {name}"),
            " says what may be missing, and continues from the best copy left",
        ),
        Remedy::None => Remark::suggest(
            "start a storage node that has one of its copies; only if all are lost for good, discard the volume with ",
            &format!("quoin volume delete {name} --force"),
            "",
        ),
    })
}

/// What to do for a volume without a majority. While one of its nodes may well come back, that is the only advice.
pub(super) fn remedy(view: &View<'_>, volume: &Volume, message: &v1::Volume) -> Option<Finding> {
    let last_resort = suggestion(message)?;
    let absent = Remains::of(view.state, view.live, volume).absent_nodes();
    if volume.has_been_set_back() {
        return Some(Subject::Volume(volume.id).has((Rank::Stalled, set_back(view, volume, &absent))));
    }
    let remark = if absent.iter().all(|node| view.is_long_gone(&view.state.nodes()[node])) {
        last_resort
    } else {
        let names: Vec<String> = absent.iter().map(|node| view.node_name(*node)).collect();
        format!("bring back {}, and it continues by itself", first_few(&names)).into()
    };
    // Clients of a silent gateway may well be working.
    let rank = if message.silent_gateway().is_some() { Rank::Endangered } else { Rank::Stalled };
    let finding =
        Subject::Volume(volume.id).has((rank, remark.prefixed(&format!("volume {}: ", volume.name))));
    Some(finding.because_of(&Vec::from_iter(absent.into_iter().map(Process::Node))))
}

/// Rule C8.
fn set_back(view: &View<'_>, volume: &Volume, absent: &BTreeSet<NodeId>) -> Remark {
    let name = &volume.name;
    let absent: Vec<String> = absent.iter().map(|node| view.node_name(*node)).collect();
    let first = if absent.is_empty() {
        String::new()
    } else {
        format!("first bring back {}; then ", first_few(&absent))
    };
    let text = format!(
        "volume {name} is stopped, because its copies lack writes that they had made durable: a disk was set back to an earlier state; {first}"
    );
    Remark::suggest(
        &text,
        &format!("quoin volume salvage {name}"),
        " says which copy is the newest, and continues from it",
    )
}

pub(super) fn salvaged(volume: &Volume) -> Option<Problem> {
    let text = || {
        let name = &volume.name;
        format!(
            "volume {name} was salvaged, and acknowledged writes may be missing: check what is stored on it"
        )
    };
    volume.is_newly_salvaged().then(|| (Rank::Notable, text().into()))
}
