//! Groups of snapshots (rule N8): begun, placed, released and committed, each step for all members in one command.
//!
//! A step names the members' snapshots. Those have new ids in each attempt, so a step that was decided for one attempt
//! never applies to another.

use super::{BeginSnapshot, CommitSnapshot, DeleteSnapshot, Outcome, series};
use crate::codec::codec;
use crate::rules::GROUP_MEMBERS_MAX;
use crate::{Group, GroupStage, Refusal, Snapshot, State, Volume};
use quoin_api::v1;
use quoin_types::{SnapshotId, VolumeId};
use std::collections::BTreeSet;

/// Creates a snapshot of each volume. The leader then has them taken at one instant. The outcome is the group's id.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BeginGroup {
    /// The volumes.
    pub volumes: Vec<VolumeId>,
    /// The name of every snapshot.
    pub name: String,
}

codec!(BeginGroup <=> v1::BeginGroupCommand { volumes, name });

impl BeginGroup {
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        check_volumes(&self.volumes)?;
        for volume in &self.volumes {
            self.member(state, *volume)?.check_requested(state)?;
        }
        self.begin(state)
    }

    fn member(&self, state: &State, volume: VolumeId) -> Result<BeginSnapshot, Refusal> {
        Ok(BeginSnapshot { volume: state.living(volume)?.name.clone(), name: self.name.clone() })
    }

    /// This may use the volumes' reserves of snapshots.
    pub(super) fn begin(&self, state: &mut State) -> Result<Outcome, Refusal> {
        check_volumes(&self.volumes)?;
        for volume in &self.volumes {
            self.member(state, *volume)?.check(state)?;
        }
        let (id, members) = (state.next_snapshot(), self.volumes.len() as u32);
        let group = Some(Group { id, members, stage: GroupStage::Waiting, attempts: 0 });
        for &volume in &self.volumes {
            let snapshot = Snapshot { group, epoch: None, ..state.new_snapshot(volume, self.name.clone()) };
            state.change_volume(volume, |volume| volume.snapshots.push(snapshot));
        }
        Ok(Outcome::Snapshot(id))
    }
}

/// Checks the volumes that a request about a group names.
///
/// # Errors
/// There are none or too many, or one is named twice.
pub fn check_volumes<T: Ord>(volumes: &[T]) -> Result<(), Refusal> {
    if !(1..=GROUP_MEMBERS_MAX).contains(&volumes.len()) {
        let message = format!("a group has 1 to {GROUP_MEMBERS_MAX} volumes, not {}", volumes.len());
        return Err(Refusal::Invalid(message, "name only the volumes that one application writes to"));
    }
    if volumes.iter().collect::<BTreeSet<_>>().len() < volumes.len() {
        let hint = "name each volume once, and then the snapshot";
        return Err(Refusal::Invalid("a volume is named twice".to_owned(), hint));
    }
    Ok(())
}

/// One snapshot of a group, in one attempt.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct GroupMember {
    /// The volume.
    pub volume: VolumeId,
    /// The snapshot.
    pub snapshot: SnapshotId,
}

codec!(GroupMember <=> v1::GroupMember { volume, snapshot });

impl GroupMember {
    fn find(self, state: &State) -> Option<(&Volume, &Snapshot)> {
        let volume = state.living(self.volume).ok()?;
        Some((volume, volume.snapshot(self.snapshot)?))
    }

    fn change(self, state: &mut State, change: impl FnOnce(&mut Snapshot)) {
        state.change_volume(self.volume, |volume| {
            volume.snapshot_mut(self.snapshot).map(change);
            volume.snapshots.sort_by_key(|known| known.id);
        });
    }
}

/// The unfinished group that has exactly these members.
fn group_of(state: &State, members: &[GroupMember]) -> Result<Group, Refusal> {
    let is_same = |(known, named): (&(&Volume, &Snapshot), &GroupMember)| {
        (known.0.id, known.1.id) == (named.volume, named.snapshot)
    };
    let mut groups = state.unfinished_groups();
    let found = groups.find(|(_, all)| all.len() == members.len() && all.iter().zip(members).all(is_same));
    found.map(|(group, _)| group).ok_or(Refusal::GroupChanged)
}

/// Like [`group_of`], if the group is at this stage and can go on: it has lost no member, and each volume has an
/// attachment, which is the one that placed its snapshot.
fn intact_group(state: &State, members: &[GroupMember], stage: GroupStage) -> Result<Group, Refusal> {
    let group = group_of(state, members)?;
    let is_attached = |(volume, snapshot): (&Volume, &Snapshot)| {
        volume.attachment.as_ref().is_some_and(|now| snapshot.epoch.is_none_or(|then| then == now.epoch))
    };
    let is_intact = group.stage == stage
        && group.members as usize == members.len()
        && members.iter().all(|member| member.find(state).is_some_and(is_attached));
    is_intact.then_some(group).ok_or(Refusal::GroupChanged)
}

/// Begins an attempt: the present attachments place the snapshots, and pause.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PlaceGroup {
    /// All members, in the order of their volumes.
    pub members: Vec<GroupMember>,
}

codec!(PlaceGroup <=> v1::GroupStepCommand { members });

impl PlaceGroup {
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let group = intact_group(state, &self.members, GroupStage::Waiting)?;
        let group = Some(Group { stage: GroupStage::Pausing, attempts: group.attempts + 1, ..group });
        for member in &self.members {
            // N1: an id is placed at most once. Even the first attempt needs new ones, because gateways place ids in
            // rising order, and may have placed others while the group waited.
            let Snapshot { id, epoch, size_bytes, created_unix_ms, source, .. } =
                state.new_snapshot(member.volume, String::new());
            member.change(state, |known| {
                *known = Snapshot { id, epoch, size_bytes, created_unix_ms, source, group, ..known.clone() };
            });
        }
        Ok(Outcome::Done)
    }
}

/// Lets the gateways continue: each has reported that it has placed its snapshots and pauses.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReleaseGroup {
    /// All members, in the order of their volumes.
    pub members: Vec<GroupMember>,
}

codec!(ReleaseGroup <=> v1::GroupStepCommand { members });

impl ReleaseGroup {
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let group = intact_group(state, &self.members, GroupStage::Pausing)?;
        let group = Some(Group { stage: GroupStage::Released, ..group });
        self.members.iter().for_each(|member| member.change(state, |known| known.group = group));
        Ok(Outcome::Done)
    }
}

/// Keeps all snapshots of a group: each is durable, and each gateway has confirmed that it waited for the release.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CommitGroup {
    /// All members, in the order of their volumes.
    pub members: Vec<CommitSnapshot>,
}

codec!(CommitGroup <=> v1::CommitGroupCommand { members });

impl CommitGroup {
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let member = |one: &CommitSnapshot| GroupMember { volume: one.volume, snapshot: one.snapshot };
        let members: Vec<_> = self.members.iter().map(member).collect();
        intact_group(state, &members, GroupStage::Released)?;
        if self.members.iter().any(|one| state.volumes[&one.volume].epoch != one.epoch) {
            return Err(Refusal::GroupChanged);
        }
        // After these checks, none is refused.
        let volumes: Vec<_> = members.iter().map(|member| member.volume).collect();
        for one in &self.members {
            one.apply(state)?;
            series::back_up_awaited(state, one.volume, one.snapshot, &volumes);
        }
        Ok(Outcome::Done)
    }
}

/// Ends an attempt, so that the gateways continue. The group then waits for the next one, or is deleted.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FailGroup {
    /// The members that are left, in the order of their volumes.
    pub members: Vec<GroupMember>,
    /// What went wrong, for people.
    pub reason: String,
    /// Whether the group is deleted.
    pub is_final: bool,
}

codec!(FailGroup <=> v1::FailGroupCommand { members, reason, is_final });

impl FailGroup {
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let group = group_of(state, &self.members)?;
        let first = self.members.first().and_then(|member| member.find(state));
        let (volume, snapshot) = first.ok_or(Refusal::GroupChanged)?;
        let subject = volume.name.clone();
        let what = match group.members {
            1 => format!("snapshot {} of volume {subject}", snapshot.name),
            all => format!("snapshot {} of volume {subject} and {} more", snapshot.name, all - 1),
        };
        if self.is_final {
            for member in &self.members {
                state.delete_snapshots(member.volume, &[member.snapshot]);
            }
            state.record("snapshot_group_failed", &subject, format!("{what} was given up: {}", self.reason));
        } else {
            let group = Some(Group { stage: GroupStage::Waiting, ..group });
            for member in &self.members {
                member.change(state, |known| (known.group, known.epoch) = (group, None));
            }
            state.record(
                "snapshot_group_retried",
                &subject,
                format!("{what} is tried again: {}", self.reason),
            );
        }
        Ok(Outcome::Done)
    }
}

/// Deletes the snapshots with one name of several volumes: all or none.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeleteSnapshots {
    /// The volumes' names.
    pub volumes: Vec<String>,
    /// The snapshots' name.
    pub name: String,
}

codec!(DeleteSnapshots <=> v1::DeleteSnapshotsCommand { volumes, name });

impl DeleteSnapshots {
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        check_volumes(&self.volumes)?;
        let one = |volume: &String| DeleteSnapshot { volume: volume.clone(), name: self.name.clone() };
        for volume in &self.volumes {
            let unknown = || Refusal::SnapshotUnknown { volume: volume.clone(), name: self.name.clone() };
            state.volume_called(volume)?.snapshot_named(&self.name).ok_or_else(unknown)?;
        }
        self.volumes
            .iter()
            .try_fold(Outcome::Done, |_, volume| one(volume).apply(state).map(|_| Outcome::Done))
    }
}
