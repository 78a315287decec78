//! Answers about all volumes. The leader does nothing else while it makes one, so each is bounded.

use crate::problems::safety::{self, Safety};
use crate::problems::{self, Scope, Triage};
use crate::refused::Refused;
use crate::remains::Remains;
use crate::view::{View, cluster_id, stored_volume};
use quoin_api::v1;
use quoin_cluster::codec::Codec;
use quoin_cluster::labels::Selector;
use quoin_cluster::{Keeping, State, Volume, rules};
use quoin_types::{NodeId, VolumeId};
use std::collections::BTreeSet;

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
    let triage = Triage::new(view);
    let wanted = wanted.filter(|volume| {
        request.with_bin
            || volume.retained.is_none()
            || (request.with_retained && !state.is_expendable(volume))
    });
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
        let mut message = view.volume_with(volume, segments);
        // Without segments or a gateway's word, nothing else shows that a volume has lost its majority.
        if request.without_segments
            && !volume.deleting
            && volume.serving().is_none()
            && triage.may_endanger(volume)
        {
            items += state.outline(volume).members as usize;
            message.set_remedy(Remains::of(view.state, view.live, volume).remedy());
        }
        page.volumes.push(message);
    }
    Ok(page)
}

/// A page of summaries, or those of certain volumes.
///
/// # Errors
/// Too many ids are given.
pub fn summaries(
    view: &View<'_>,
    request: &v1::ListVolumeSummariesRequest,
) -> Result<v1::ListVolumeSummariesReply, Refused> {
    if request.ids.len() > PAGE_VOLUMES_MAX as usize {
        return Err(Refused::invalid(&format!(
            "at most {PAGE_VOLUMES_MAX} volumes can be asked for at once"
        )));
    }
    let (all, triage) = (view.state.volumes(), Triage::new(view));
    let mut page = v1::ListVolumeSummariesReply::default();
    if !request.ids.is_empty() {
        let ids: BTreeSet<VolumeId> = request.ids.iter().copied().map(VolumeId).collect();
        let wanted = ids.iter().filter_map(|id| all.get(id)).filter(|volume| !volume.deleting);
        page.volumes = wanted.map(|volume| summary(view, &triage, volume)).collect();
        return Ok(page);
    }
    let mut items = 0;
    for (_, volume) in all
        .range(VolumeId(request.after.saturating_add(1))..)
        .filter(|(_, volume)| view.state.is_wanted(volume))
    {
        if page.volumes.len() >= PAGE_VOLUMES_MAX as usize || items >= PAGE_ITEMS_MAX {
            page.next = volume.id.0 - 1;
            break;
        }
        // Only the copies of a suspect volume are examined.
        let copies =
            if triage.may_endanger(volume) { view.state.outline(volume).members as usize } else { 0 };
        items += copies + volume.snapshots.len() + volume.settings.labels.len();
        page.volumes.push(summary(view, &triage, volume));
    }
    Ok(page)
}

fn summary(view: &View<'_>, triage: &Triage<'_>, volume: &Volume) -> v1::VolumeSummary {
    let Safety { condition, good_copies, .. } = Safety::of(view, triage, volume);
    let space = view.live.space_of(view.state, volume);
    let label = |key: &str| volume.settings.labels.get(key).cloned().unwrap_or_default();
    v1::VolumeSummary {
        id: volume.id.0,
        name: volume.name.clone(),
        claim: label("claim"),
        namespace: label("namespace"),
        size_bytes: volume.size_bytes,
        used_bytes: space.as_ref().map(|space| space.used_bytes),
        snapshot_bytes: space.map_or(0, |space| space.snapshot_bytes),
        copies: volume.settings.replicas,
        good_copies,
        condition: condition.into(),
        gateway: volume.serving().map(|attachment| attachment.gateway.0.clone()).unwrap_or_default(),
        retained: volume.retained.is_some(),
        pool: volume.settings.placement.pool().to_owned(),
        labels: volume.settings.labels.clone(),
        backed_up_unix_ms: view.state.backups().backed_up_unix_ms(volume.id),
        importing: volume.import.is_some(),
    }
}

/// A page of the snapshots of all volumes, without those that are hidden or go with the bin.
pub fn snapshots(state: &State, request: &v1::ListSnapshotsRequest) -> v1::ListSnapshotsReply {
    let size = if request.page_size == 0 { PAGE_VOLUMES_MAX } else { request.page_size.min(PAGE_VOLUMES_MAX) }
        as usize;
    let all = state.volumes().values().flat_map(|volume| {
        let keeping = volume.bin().map_or(Keeping::All, |bin| bin.keeping);
        volume
            .snapshots
            .iter()
            .filter(move |one| !one.hidden && keeping.covers(one))
            .map(|one| (volume.id, one))
    });
    let mut found: Vec<_> = all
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

/// What a manager has stored, with one page of volumes. It need not lead.
pub(crate) fn last_known(view: &View<'_>) -> v1::LastKnown {
    let mut nodes = view.nodes();
    for node in nodes.iter_mut().filter(|node| node.health() == v1::NodeHealth::Online) {
        node.set_health(v1::NodeHealth::Unspecified);
        node.detail.clear();
    }
    let mut volumes = Vec::new();
    let mut items = 0;
    for volume in view.state.volumes().values().take(PAGE_VOLUMES_MAX as usize) {
        volumes.push(stored_volume(volume, &volume.segments));
        items += volume.segments.len() * volume.settings.replicas as usize + volume.snapshots.len();
        if items >= PAGE_ITEMS_MAX {
            break;
        }
    }
    v1::LastKnown {
        nodes,
        volumes_left_out: (view.state.volumes().len() - volumes.len()) as u64,
        volumes,
        events: view.state.events().after(0).map(Codec::to_message).collect(),
    }
}

/// The status of the cluster, except for raft's term.
pub fn status(
    view: &View<'_>,
    managers: Vec<v1::Manager>,
    request: v1::GetStatusRequest,
) -> v1::ClusterStatus {
    let all: Vec<&Volume> =
        view.state.volumes().values().filter(|one| !view.state.is_expendable(one)).collect();
    let is_too_large = is_too_large(view.state);
    let scope = if request.brief || is_too_large { Scope::Worst } else { Scope::All };
    let problems = problems::find(view, &managers, scope);
    let volumes = match scope == Scope::All || (all.len() <= FEW_VOLUMES && !is_too_large) {
        true => all.iter().map(|volume| view.volume(volume)).collect(),
        false => problems.volumes,
    };
    let nodes = view.nodes();
    v1::ClusterStatus {
        cluster_id: cluster_id(view.state),
        cluster_name: view.state.name(),
        pools: view.pools(&nodes),
        // Clients take a manager without this for one that is too old.
        knows_pools: true,
        nodes,
        gateways: view.gateways(),
        movers: view.movers(),
        repositories: view.repositories(),
        notes: problems::notes(view),
        alert_senders: view.live.alert_senders().take(2).cloned().collect(),
        volumes_left_out: (all.len() - volumes.len()) as u64,
        volumes,
        healthy: problems.healthy,
        problems: problems.findings.iter().map(|finding| finding.text.clone()).collect(),
        findings: problems.findings,
        causes: problems.causes,
        machines: problems.machines,
        verdict: Some(problems.verdict),
        repairs: Some(safety::repairs(view)),
        raft_term: 0,
        secure: view.state.security().trust().required,
        managers,
    }
}
