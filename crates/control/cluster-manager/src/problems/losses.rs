//! What can be done for volumes that have lost their majority, and what has been done.

use super::{Problem, Rank};
use crate::remark::Remark;
use quoin_api::v1::{self, Remedy};
use quoin_cluster::Volume;

/// What to do if the missing copies of a volume never come back; `None` if it continues by itself.
pub fn advice(volume: &v1::Volume) -> Option<String> {
    suggestion(volume).map(|remark| remark.text)
}

fn suggestion(volume: &v1::Volume) -> Option<Remark> {
    let name = &volume.name;
    Some(match volume.remedy() {
        Remedy::Unspecified => return None,
        Remedy::OneCopy if volume.min_replicas == 1 || volume.replicas == 1 => return None,
        Remedy::OneCopy => Remark::suggest(
            "if the missing copy is lost for good, ",
            &format!("quoin volume set-copies {name} 1"),
            " continues with the other one, which has all data",
        ),
        Remedy::Salvage => Remark::suggest(
            "if the missing copies are lost for good, ",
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

pub(super) fn remedy(volume: &v1::Volume) -> Option<Problem> {
    // Clients of a silent gateway may well be working.
    let rank = if volume.silent_gateway().is_some() { Rank::Endangered } else { Rank::Stalled };
    Some((rank, suggestion(volume)?.prefixed(&format!("volume {}: ", volume.name))))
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
