//! Answers about all volumes. The leader does nothing else while it makes one, so each is bounded.

use crate::member::Refused;
use crate::problems::{self, Scope};
use crate::view::{View, cluster_id};
use quoin_api::v1;
use quoin_cluster::codec::Codec;
use quoin_cluster::labels::Selector;
use quoin_cluster::{State, Volume, rules};
use quoin_types::{NodeId, VolumeId};

/// The most copies that one answer describes.
const ANSWER_COPIES_MAX: usize = 250_000;
/// A page ends after so many volumes, or with the one that brings it to so many copies and snapshots.
const PAGE_VOLUMES_MAX: u32 = 2000;
const PAGE_ITEMS_MAX: usize = 20_000;
/// Up to so many volumes, a brief status lists all.
const FEW_VOLUMES: usize = 20;

fn is_too_large(state: &State) -> bool {
    state.nodes().keys().map(|node| state.replica_count_on(*node)).sum::<usize>() > ANSWER_COPIES_MAX
}

/// A page of volumes, including tombstones.
///
/// # Errors
/// All volumes were asked for at once, and they are too many.
pub fn volumes(view: &View<'_>, request: &v1::ListVolumesRequest) -> Result<v1::ListVolumesReply, Refused> {
    let state = view.state;
    if request.page_size == 0 && is_too_large(state) {
        let message =
            format!("the volumes have more than {ANSWER_COPIES_MAX} copies, too many for one answer");
        return Err(Refused::precondition(
            "answer_too_large",
            message,
            "ask for pages with `page_size`, or upgrade `quoin`",
        ));
    }
    if request.labels.len() > rules::LABELS_MAX {
        return Err(Refused::invalid("the request asks for more labels than a volume can have"));
    }
    let selectors = request.labels.iter().map(|text| text.parse()).collect::<Result<Vec<Selector>, _>>()?;
    let first = VolumeId(request.after.saturating_add(1));
    let wanted: Box<dyn Iterator<Item = &Volume>> = match request.node {
        0 => Box::new(state.volumes().range(first..).map(|(_, volume)| volume)),
        node => Box::new(
            state
                .volumes_on(NodeId(node))
                .filter(|(id, _)| *id >= first)
                .map(|(id, _)| &state.volumes()[&id]),
        ),
    };
    let (mut page, mut items) = (v1::ListVolumesReply::default(), 0);
    let wanted = wanted.filter(|volume| request.with_retained || volume.retained.is_none());
    for volume in wanted.filter(|volume| selectors.iter().all(|label| label.matches(&volume.settings.labels)))
    {
        let is_full =
            page.volumes.len() >= request.page_size.min(PAGE_VOLUMES_MAX) as usize || items >= PAGE_ITEMS_MAX;
        if request.page_size > 0 && is_full {
            page.next = volume.id.0 - 1;
            break;
        }
        let segments = if request.without_segments { &[] } else { volume.segments.as_slice() };
        items += segments.len() * volume.settings.replicas as usize + volume.snapshots.len();
        page.volumes.push(view.volume_with(volume, segments));
    }
    Ok(page)
}

/// A page of the snapshots of all volumes, without the hidden ones.
pub fn snapshots(state: &State, request: &v1::ListSnapshotsRequest) -> v1::ListSnapshotsReply {
    let size = if request.page_size == 0 { PAGE_VOLUMES_MAX } else { request.page_size.min(PAGE_VOLUMES_MAX) }
        as usize;
    let all = state.volumes().values().flat_map(|volume| volume.snapshots.iter().map(|one| (volume.id, one)));
    let mut found: Vec<_> = all
        .filter(|(_, one)| !one.hidden)
        .filter(|(_, one)| one.id.0 > request.after && (request.name.is_empty() || one.name == request.name))
        .filter(|(_, one)| request.group == 0 || one.group.is_some_and(|group| group.id.0 == request.group))
        .collect();
    found.sort_unstable_by_key(|(_, one)| one.id);
    let listed = found.iter().take(size).map(|(volume, one)| v1::ListedSnapshot {
        volume: Some(v1::VolumeRef { cluster_id: cluster_id(state), id: volume.0 }),
        snapshot: Some(v1::Snapshot { incomplete: !state.is_complete(one), ..one.to_message() }),
        volume_name: state.volumes()[volume].name.clone(),
    });
    v1::ListSnapshotsReply {
        snapshots: listed.collect(),
        next: found.get(size).map_or(0, |(_, one)| one.id.0 - 1),
    }
}

/// The status of the cluster, except for raft's term.
pub fn status(
    view: &View<'_>,
    managers: Vec<v1::Manager>,
    request: v1::GetStatusRequest,
) -> v1::ClusterStatus {
    let (all, is_too_large) = (view.state.volumes(), is_too_large(view.state));
    let scope = if request.brief || is_too_large { Scope::Worst } else { Scope::All };
    let problems = problems::find(view, &managers, scope);
    let volumes = match scope == Scope::All || (all.len() <= FEW_VOLUMES && !is_too_large) {
        true => all.values().map(|volume| view.volume(volume)).collect(),
        false => problems.volumes,
    };
    v1::ClusterStatus {
        cluster_id: cluster_id(view.state),
        nodes: view.nodes(),
        gateways: view.gateways(),
        movers: view.movers(),
        volumes_left_out: (all.len() - volumes.len()) as u64,
        volumes,
        healthy: problems.healthy,
        problems: problems.texts,
        raft_term: 0,
        secure: view.state.security().trust().required,
        managers,
    }
}
