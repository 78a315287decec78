//! How large a volume can be, new or grown, and what keeps it from being larger.

use super::Refused;
use super::lookup::referred_to;
use super::volumes::replicas_or_default;
use crate::problems;
use crate::view::{View, excluded, pools};
use quoin_api::v1;
use quoin_cluster::codec::Codec;
use quoin_cluster::planner::away::Away;
use quoin_cluster::planner::{capacity, placement};
use quoin_cluster::{Placement, Refusal, VolumeSettings, rules};
use quoin_types::BLOCK_BYTES;
use quoin_types::limits::VOLUME_BYTES_MAX;

/// `None` while a new leader has no report from some storage nodes.
///
/// # Errors
/// No volume can have that many copies, or the one that is to grow does not exist.
pub(super) fn find(
    view: &View<'_>,
    request: v1::GetCapacityRequest,
) -> Result<Option<v1::Capacity>, Refused> {
    let replicas = match request.replicas {
        0 if view.state.is_pair_with_witness() => 2,
        given => replicas_or_default(given),
    };
    rules::check_replicas(replicas)?;
    let is_pair = request.replicas == 0 && replicas == 2;
    let min_replicas = Some(request.min_replicas.max(is_pair.into())).filter(|min| *min > 0);
    let settings = VolumeSettings { min_replicas, ..VolumeSettings::with_replicas(replicas) };
    let grown = request.volume.as_ref().map(|volume| referred_to(view.state, Some(volume))).transpose()?;
    let (wanted, candidates) =
        (Placement::from_message(request.placement).unwrap_or_default().normalized(), view.candidates());
    if candidates.unknown > 0 {
        return Ok(None);
    }
    let loads = placement::loads(view.state, &candidates.online, &wanted);
    let nodes = loads.len();
    let copies = Away::new(view.state, &loads, &wanted).first_copies(&settings) as usize;
    let room = match grown {
        Some(volume) => capacity::largest_growth(loads, volume, &view.live.copy_sizes()),
        None => capacity::largest_volume(&loads, copies),
    };
    let has = grown.map_or(0, |volume| volume.growing_to_bytes.unwrap_or(volume.size_bytes));
    let allowed = view.state.allowance(&request.name, wanted.pool(), replicas).saturating_add(has);
    let limit = if room == 0 && nodes < copies {
        let refusal = Refusal::TooFewNodes { replicas, candidates: nodes };
        let Refused { message, hint, .. } = excluded::explain(view, refusal, &wanted);
        format!("{message}: {hint}")
    } else if allowed < room {
        "a quota or the limit on overcommitment allows no more: see `quoin quota list`".to_owned()
    } else {
        let copies = problems::copies(replicas as usize);
        let pool = pools::within(view.state, wanted.pool());
        // One full disk can be the reason, however much is free on the others.
        let left_out = excluded::listed(view, &wanted, |node| {
            let is_full = view.live.node_report(node).is_some_and(|report| report.has_no_room());
            excluded::why(view, node, &wanted).or_else(|| is_full.then(|| "is full".to_owned()))
        });
        format!(
            "the storage nodes{pool} have too little free space for {copies}{left_out}: ask for less, add \
             disks, or delete data"
        )
    };
    let bytes = room.min(allowed).max(has).min(VOLUME_BYTES_MAX);
    let full = room == 0 && nodes >= copies;
    Ok(Some(v1::Capacity { bytes: bytes - bytes % BLOCK_BYTES, full, limit }))
}
