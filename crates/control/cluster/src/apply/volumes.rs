//! Creates, grows and deletes volumes.

use super::{living, publications, quotas};
use crate::access::{Access, Content};
use crate::amendment::Modify;
use crate::command::{Candidate, Outcome};
use crate::labels::{Labels, Placement};
use crate::machine;
use crate::planner::placement;
use crate::refusal::Refusal;
use crate::rules;
use crate::segment::{Reason, ReplicaState, Segment};
use crate::state::State;
use crate::volume::{Volume, VolumeStage, segment_count};
use quoin_types::{Durability, Epoch, Generation, NodeId, VolumeId};

/// The properties of a new volume.
pub(super) struct Wanted<'a> {
    pub(super) name: &'a str,
    pub(super) size_bytes: u64,
    pub(super) segment_bytes: u64,
    pub(super) replicas: u32,
    pub(super) min_replicas: Option<u32>,
    pub(super) durability: Durability,
    pub(super) placement: &'a Placement,
    pub(super) labels: &'a Labels,
    pub(super) guarded: bool,
}

pub(super) fn create(
    state: &mut State,
    wanted: &Wanted<'_>,
    candidates: &[Candidate],
) -> Result<Outcome, Refusal> {
    rules::check_volume_name(wanted.name)?;
    rules::check_size(wanted.size_bytes, wanted.segment_bytes)?;
    rules::check_replicas(wanted.replicas)?;
    rules::check_labels(&wanted.placement.on)?;
    rules::check_labels(wanted.labels)?;
    rules::check_min_replicas(wanted.min_replicas, wanted.replicas)?;
    if state.volume_named(wanted.name).is_some() {
        return Err(Refusal::VolumeExists(wanted.name.to_owned()));
    }
    quotas::check(state, wanted.name, 0, wanted.size_bytes, wanted.replicas)?;
    let sizes = segment_sizes(wanted.size_bytes, wanted.segment_bytes, 0);
    let placed = plan(state, candidates, wanted.placement, wanted.replicas, &sizes)?;
    let segments = new_segments(state, &placed);
    let id = state.next_volume();
    state.insert_volume(Volume {
        id,
        name: wanted.name.to_owned(),
        size_bytes: wanted.size_bytes,
        segment_bytes: wanted.segment_bytes,
        replicas: wanted.replicas,
        min_replicas: wanted.min_replicas,
        durability: wanted.durability,
        placement: wanted.placement.clone(),
        labels: wanted.labels.clone(),
        created_unix_ms: state.unix_ms(),
        access: Access::unpublished(wanted.guarded),
        content: Content::Unknown,
        reservations: None,
        successor: None,
        deleting: false,
        growing_to_bytes: None,
        epoch: Epoch::ZERO,
        attachment: None,
        run: None,
        dirty: false,
        salvaged: None,
        segments,
        snapshots: Vec::new(),
        revision: 0,
    });
    let name = wanted.name;
    state.record("volume_created", name, format!("volume {name} was created"));
    Ok(Outcome::Volume(id))
}

pub(super) fn delete(
    state: &mut State,
    name: &str,
    expected_epoch: Option<Epoch>,
) -> Result<Outcome, Refusal> {
    let volume = state.volume_named(name).ok_or_else(|| Refusal::VolumeUnknown(name.to_owned()))?;
    if expected_epoch.is_some_and(|expected| expected != volume.epoch) {
        return Err(Refusal::AttachedMeanwhile(name.to_owned()));
    }
    if expected_epoch.is_some() {
        publications::check_unpublished(volume)?;
    }
    let id = volume.id;
    state.change_volume(id, |volume| {
        volume.deleting = true;
        volume.access = Access::Open;
        volume.set_attachment(None);
        volume.snapshots.clear();
        (volume.reservations, volume.successor) = (None, None);
        volume.growing_to_bytes = None;
        volume.segments.iter_mut().for_each(|segment| segment.change = None);
        volume.replicas_mut().for_each(|replica| replica.state = ReplicaState::Dropping);
    });
    state.record("volume_deleted", name, format!("volume {name} was deleted"));
    Ok(Outcome::Volume(id))
}

pub(super) fn delete_unused(state: &mut State, id: VolumeId) -> Result<(), Refusal> {
    let volume = living(state, id)?;
    let name = volume.name.clone();
    publications::check_unpublished(volume)?;
    if let Some(attachment) = volume.serving() {
        return Err(Refusal::Attached(name, attachment.gateway.clone()));
    }
    if !volume.snapshots.is_empty() {
        return Err(Refusal::HasSnapshots(name));
    }
    delete(state, &name, None).map(drop)
}

pub(super) fn modify(state: &mut State, id: VolumeId, wanted: &Modify) -> Result<(), Refusal> {
    let volume = living(state, id)?;
    let mut labels = volume.labels.clone();
    labels.retain(|key, _| !wanted.remove_labels.contains(key));
    labels.extend(wanted.set_labels.clone());
    rules::check_labels(&labels)?;
    if wanted.unguard {
        publications::check_unpublished(volume)?;
    }
    state.change_volume(id, |volume| {
        volume.labels = labels;
        volume.durability = wanted.durability.unwrap_or(volume.durability);
        if wanted.unguard {
            volume.access = Access::Open;
        }
    });
    Ok(())
}

pub(super) fn resize(
    state: &mut State,
    name: &str,
    size_bytes: u64,
    candidates: &[Candidate],
) -> Result<Outcome, Refusal> {
    let volume = state.volume_named(name).ok_or_else(|| Refusal::VolumeUnknown(name.to_owned()))?;
    rules::check_size(size_bytes, volume.segment_bytes)?;
    check_growth(volume, size_bytes)?;
    let (id, replicas) = (volume.id, volume.replicas);
    let before = volume.size_bytes.max(volume.growing_to_bytes.unwrap_or(0));
    quotas::check(state, name, before, size_bytes, replicas)?;
    let sizes = segment_sizes(size_bytes, volume.segment_bytes, volume.segments.len());
    let placed = plan(state, candidates, &volume.placement, replicas, &sizes)?;
    let added = new_segments(state, &placed);
    state.change_volume(id, |volume| {
        volume.segments.extend(added);
        let ready =
            volume.stage() == VolumeStage::Ready && volume.served_segments().len() == volume.segments.len();
        if ready {
            volume.size_bytes = size_bytes;
        } else if size_bytes > volume.size_bytes {
            volume.growing_to_bytes = Some(size_bytes);
        }
    });
    if size_bytes > before {
        state.record("volume_grown", name, format!("volume {name} was enlarged"));
    }
    Ok(Outcome::Volume(id))
}

fn check_growth(volume: &Volume, asked_bytes: u64) -> Result<(), Refusal> {
    let name = volume.name.clone();
    if asked_bytes < volume.size_bytes {
        return Err(Refusal::Shrinking { name, size_bytes: volume.size_bytes, asked_bytes });
    }
    match volume.growing_to_bytes {
        Some(growing_to_bytes) if asked_bytes < growing_to_bytes => {
            Err(Refusal::VolumeGrowing { name, growing_to_bytes })
        }
        _ => Ok(()),
    }
}

/// How many bytes a volume of the given size uses in each segment, from segment `first` on.
fn segment_sizes(size_bytes: u64, segment_bytes: u64, first: usize) -> Vec<u64> {
    (first as u64..segment_count(size_bytes, segment_bytes))
        .map(|index| segment_bytes.min(size_bytes - index * segment_bytes))
        .collect()
}

fn plan(
    state: &State,
    candidates: &[Candidate],
    wanted: &Placement,
    replicas: u32,
    sizes: &[u64],
) -> Result<Vec<Vec<NodeId>>, Refusal> {
    let loads = placement::loads(state, candidates, wanted);
    if sizes.is_empty() {
        return Ok(Vec::new());
    }
    let available = loads.len();
    let place = if machine::may_use(state) { placement::place } else { placement::place_in_format_4 };
    place(loads, replicas as usize, sizes).ok_or(if available >= replicas as usize {
        Refusal::TooManyCopies
    } else {
        Refusal::TooFewNodes { replicas, candidates: available }
    })
}

/// Gives ids to planned replicas. The plan names only nodes that exist.
fn new_segments(state: &mut State, placed: &[Vec<NodeId>]) -> Vec<Segment> {
    let mut segments = Vec::with_capacity(placed.len());
    for nodes in placed {
        let mut replicas = Vec::with_capacity(nodes.len());
        for node in nodes {
            replicas.push(state.new_replica(*node, state.nodes[node].disk, Reason::Created));
        }
        segments.push(Segment { generation: Generation(1), replicas, change: None });
    }
    segments
}
