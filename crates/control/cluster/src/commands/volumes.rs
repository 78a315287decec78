//! Creates, changes and grows volumes.

use super::{Outcome, check_epoch, publications, quotas};
use crate::codec::{amendment_codec, codec};
use crate::planner::away::Away;
use crate::planner::placement;
use crate::volume::{Volume, VolumeStage, segment_count};
use crate::{Access, Feature, Labels, Reason, Refusal, Segment, State, VolumeSettings, rules};
use quoin_api::v1::{self, amend_volume_command as stored};
use quoin_types::{Durability, Epoch, Generation, NodeId, VolumeId};

/// A node that may get replicas. The proposing leader lists them, because the state machine does not know which nodes
/// were heard from and how much space they have.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Candidate {
    /// The node.
    pub node: NodeId,
    /// Its free space.
    pub free_bytes: u64,
    /// How many replicas it can hold in all; `None` if that is unknown, and before format 6.
    pub replicas_max: Option<u32>,
}

codec!(Candidate <=> v1::PlacementCandidate { node, free_bytes, replicas_max });

/// Creates a volume, placed on the candidates.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct CreateVolume {
    /// Unique among volumes that are not being deleted.
    pub name: String,
    /// A multiple of 4096.
    pub size_bytes: u64,
    /// A multiple of 65536.
    pub segment_bytes: u64,
    /// What its owner has chosen.
    pub settings: VolumeSettings,
    /// Whether it can only be opened under a publication.
    pub guarded: bool,
    /// Nodes that may get replicas.
    pub candidates: Vec<Candidate>,
}

codec!(CreateVolume <=> v1::CreateVolumeCommand { name, size_bytes, segment_bytes, guarded, candidates } and settings);

impl CreateVolume {
    /// Checks whether the command would be refused in this state, and returns the nodes for each segment.
    pub fn check(&self, state: &State) -> Result<Vec<Vec<NodeId>>, Refusal> {
        let Self { ref name, size_bytes, segment_bytes, ref settings, ref candidates, .. } = *self;
        rules::check_volume_name(name)?;
        rules::check_size(size_bytes, segment_bytes)?;
        settings.check()?;
        rules::check_limits_are_known(state, settings.limits)?;
        if state.volume_named(name).is_some() {
            return Err(Refusal::VolumeExists(name.clone()));
        }
        settings.wrapped_key.iter().try_for_each(|key| state.check_key_name(key))?;
        quotas::check(state, name, 0, size_bytes, settings)?;
        plan(state, candidates, settings, settings.replicas, &segment_sizes(size_bytes, segment_bytes, 0))
    }

    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let volume = self.volume(state)?;
        let (id, name) = (volume.id, &self.name);
        state.insert_volume(volume);
        state.record("volume_created", name, format!("volume {name} was created"));
        Ok(Outcome::Volume(id))
    }

    /// Places the volume and gives out its ids, unless it is refused.
    pub(super) fn volume(&self, state: &mut State) -> Result<Volume, Refusal> {
        let Self { ref name, size_bytes, segment_bytes, ref settings, guarded, .. } = *self;
        let placed = self.check(state)?;
        let segments = new_segments(state, &self.candidates, settings, &placed);
        note_missing_copies(state, name, settings.replicas, &segments);
        let id = state.next_volume();
        Ok(Volume {
            id,
            name: name.clone(),
            size_bytes,
            segment_bytes,
            settings: settings.clone(),
            created_unix_ms: state.unix_ms(),
            access: Access::unpublished(guarded || settings.shared),
            segments,
            ..Volume::default()
        })
    }
}

/// Changes a volume's settings.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ModifyVolume {
    /// The volume.
    pub volume: VolumeId,
    /// When a write is acknowledged.
    pub durability: Option<Durability>,
    /// The labels to set.
    pub set_labels: Labels,
    /// The keys of the labels to remove.
    pub remove_labels: Vec<String>,
    /// Whether any gateway may open the volume again.
    pub unguard: bool,
    /// Whether `min_replicas` is to be set.
    pub sets_min_replicas: bool,
    /// The fewest copies that it may run with; `None` for a majority.
    pub min_replicas: Option<u32>,
    /// Whether `on` is to be set.
    pub sets_on: bool,
    /// The labels that its storage nodes need. Copies on other nodes are moved.
    pub on: Labels,
}

amendment_codec!(ModifyVolume <=> stored::Modify {
    durability, set_labels, remove_labels, unguard, sets_min_replicas, min_replicas, sets_on, on
});

impl ModifyVolume {
    pub(super) fn apply(&self, state: &mut State) -> Result<(), Refusal> {
        let volume = state.living(self.volume)?;
        let mut settings = volume.settings.clone();
        if self.sets_min_replicas {
            rules::check_min_replicas(self.min_replicas, settings.replicas)?;
        }
        settings.labels.retain(|key, _| !self.remove_labels.contains(key));
        settings.labels.extend(self.set_labels.clone());
        settings.durability = self.durability.unwrap_or(settings.durability);
        rules::check_labels(&settings.labels)?;
        if self.unguard {
            super::check_unshared(volume, "it stays guarded")?;
            publications::check_unpublished(volume)?;
        }
        if self.sets_on {
            rules::check_on(&self.on)?;
            settings.placement.on.clone_from(&self.on);
            quotas::check_move(state, volume, settings.placement.pool())?;
            let name = volume.name.clone();
            let text =
                format!("volume {name} was given a new placement in pool {}", settings.placement.pool());
            state.record("placement_changed", &name, text);
        }
        state.change_volume(self.volume, |volume| {
            volume.settings = settings;
            volume.relocating |= self.sets_on;
            if self.unguard {
                volume.access = Access::Open;
            }
        });
        if self.sets_min_replicas {
            set_min_replicas(state, self.volume, self.min_replicas);
        }
        Ok(())
    }
}

/// Changes no configuration (rule C3). A copy that is alone stays so until another one has caught up.
fn set_min_replicas(state: &mut State, id: VolumeId, min: Option<u32>) {
    let volume = &state.volumes[&id];
    if volume.settings.min_replicas == min {
        return;
    }
    let name = volume.name.clone();
    let could_shrink = volume.may_shrink();
    state.change_volume(id, |volume| {
        volume.settings.min_replicas = min;
        if could_shrink && !volume.may_shrink() {
            // Without an outdated copy, only the former minimum told repair that these segments lack one.
            let alone = volume.segments.iter_mut().filter(|segment| segment.voters().count() == 1);
            alone.for_each(Segment::mark_degraded);
        }
    });
    let min = min.map_or_else(|| "a majority".to_owned(), |min| min.to_string());
    state.record(
        "volume_minimum_changed",
        &name,
        format!("the minimum of volume {name} was set to {min} of its copies"),
    );
}

/// Gives a volume another name. That ends its attachment, because a gateway knows a volume by the name that it had then.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RenameVolume {
    /// The volume.
    pub volume: VolumeId,
    /// Its new name.
    pub name: String,
    /// Refused unless this is still the last epoch: the proposer checked the clients of that attachment.
    pub expected_epoch: Epoch,
}

codec!(RenameVolume <=> v1::RenameVolumeCommand { volume, name, expected_epoch });

impl RenameVolume {
    /// Checks whether the command would be refused in this state.
    pub fn check(&self, state: &State) -> Result<(), Refusal> {
        let Self { volume: id, ref name, expected_epoch } = *self;
        let (volume, former) = state.living(id).map(|volume| (volume, volume.name.clone()))?;
        check_epoch(volume, expected_epoch)?;
        volume.check_settled()?;
        rules::check_volume_name(name)?;
        if state.volume_named(name).is_some() {
            return Err(Refusal::VolumeExists(name.clone()));
        }
        if volume.access != Access::Open
            && (is_of_csi_driver(volume) || !state.supports(Feature::GuardedRenames))
        {
            return Err(Refusal::GuardedKeepsName(former));
        }
        publications::check_unpublished(volume)?;
        if volume.is_taking() {
            return Err(Refusal::SnapshotInProgress(former));
        }
        quotas::check_rename(state, volume, name)
    }

    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        self.check(state)?;
        let (id, name, former) = (self.volume, &self.name, state.volumes[&self.volume].name.clone());
        state.change_volume(id, |volume| {
            volume.name.clone_from(name);
            volume.end_attachment();
        });
        state.record("volume_renamed", name, format!("volume {former} was renamed to {name}"));
        Ok(Outcome::Volume(id))
    }
}

/// The driver leaves no certain mark, so this goes by the labels and names that it gives.
fn is_of_csi_driver(volume: &Volume) -> bool {
    let is_generated = ["pvc-", "csi-"].iter().any(|prefix| volume.name.starts_with(prefix));
    let mut labels = volume.settings.labels.keys();
    (is_generated && !volume.name.contains('/'))
        || labels.any(|key| key == "claim" || key.starts_with("csi.quoin.io/"))
}

/// Grows a volume.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ResizeVolume {
    /// The volume.
    pub name: String,
    /// The new size.
    pub size_bytes: u64,
    /// Nodes that may get replicas of the new segments.
    pub candidates: Vec<Candidate>,
}

codec!(ResizeVolume <=> v1::ResizeVolumeCommand { name, size_bytes, candidates });

impl ResizeVolume {
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let copies = state.volume_called(&self.name)?.settings.replicas;
        self.apply_with(state, copies)
    }

    /// Gives each new segment at most so many copies.
    pub(super) fn apply_with(&self, state: &mut State, copies: u32) -> Result<Outcome, Refusal> {
        let Self { ref name, size_bytes, ref candidates } = *self;
        let volume = state.volume_called(name)?;
        volume.check_not_retained()?;
        rules::check_size(size_bytes, volume.segment_bytes)?;
        check_growth(volume, size_bytes)?;
        let (id, replicas) = (volume.id, volume.settings.replicas);
        let before = volume.size_bytes.max(volume.growing_to_bytes.unwrap_or(0));
        quotas::check(state, name, before, size_bytes, &volume.settings)?;
        let sizes = segment_sizes(size_bytes, volume.segment_bytes, volume.segments.len());
        let settings = volume.settings.clone();
        let placed = plan(state, candidates, &settings, copies, &sizes)?;
        let added = new_segments(state, candidates, &settings, &placed);
        note_missing_copies(state, name, replicas, &added);
        state.change_volume(id, |volume| {
            volume.segments.extend(added);
            let ready = volume.stage() == VolumeStage::Ready
                && volume.served_segments().len() == volume.segments.len();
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
}

fn check_growth(volume: &Volume, requested_bytes: u64) -> Result<(), Refusal> {
    let name = volume.name.clone();
    if requested_bytes < volume.size_bytes {
        return Err(Refusal::Shrinking { name, size_bytes: volume.size_bytes, requested_bytes });
    }
    match volume.growing_to_bytes {
        Some(growing_to_bytes) if requested_bytes < growing_to_bytes => {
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
    settings: &VolumeSettings,
    copies_max: u32,
    sizes: &[u64],
) -> Result<Vec<Vec<NodeId>>, Refusal> {
    let loads = placement::loads(state, candidates, &settings.placement);
    if sizes.is_empty() {
        return Ok(Vec::new());
    }
    let available = loads.len();
    let copies =
        Away::new(state, &loads, &settings.placement).first_copies(settings).min(copies_max) as usize;
    let place =
        if state.supports(Feature::Machines) { placement::place } else { placement::place_in_format_4 };
    place(loads, copies, sizes).ok_or(if available >= copies {
        Refusal::TooManyCopies
    } else {
        Refusal::TooFewNodes { replicas: copies_max, candidates: available }
    })
}

/// Gives ids to planned replicas. The plan names only nodes that exist.
fn new_segments(
    state: &mut State,
    candidates: &[Candidate],
    settings: &VolumeSettings,
    placed: &[Vec<NodeId>],
) -> Vec<Segment> {
    let away =
        Away::new(state, &placement::loads(state, candidates, &settings.placement), &settings.placement);
    let reason = |nodes: &Vec<NodeId>| {
        let is_degraded = nodes.len() < settings.replicas as usize || away.is_compromise(nodes);
        if is_degraded { Reason::Degraded } else { Reason::Created }
    };
    let reasons: Vec<Reason> = placed.iter().map(reason).collect();
    let mut segments = Vec::with_capacity(placed.len());
    for (nodes, reason) in placed.iter().zip(reasons) {
        let mut replicas = Vec::with_capacity(nodes.len());
        for node in nodes {
            replicas.push(state.new_replica(*node, state.nodes[node].disk, reason));
        }
        segments.push(Segment { generation: Generation(1), replicas, change: None });
    }
    segments
}

/// Records an event if some of these new segments lack copies.
pub(super) fn note_missing_copies(state: &mut State, name: &str, wanted: u32, segments: &[Segment]) {
    let fewest = segments.iter().map(|segment| segment.voters().count()).min();
    if let Some(copies) =
        fewest.filter(|copies| *copies < wanted as usize && state.supports(Feature::Outages))
    {
        let text = format!(
            "volume {name} gets only {copies} of its {wanted} copies for now, because storage nodes are away"
        );
        state.record("volume_degraded", name, text);
    }
}
