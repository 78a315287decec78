//! A volume: what clients see, who may write, and its snapshots.

use crate::access::{Access, Content, Publication};
use crate::commands::{RequestId, SegmentAt};
use crate::encryption::Rekeying;
use crate::group::Group;
use crate::lineage::{Retained, Rollback, Source};
use crate::reservations::Reservations;
use crate::restores::Restore;
use crate::segment::{Replica, ReplicaState, Segment};
use crate::settings::VolumeSettings;
use crate::standbys::{Demotion, Standby};
use quoin_api::v1::{Ancestor, Comparison, Freeze, Import, Reached};
use quoin_types::{Epoch, GatewayId, Generation, InstanceId, Purpose, SegmentId, SnapshotId, VolumeId};
use std::collections::{BTreeMap, BTreeSet};

/// Who may write to a volume.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Attachment {
    /// The gateway's name, chosen by its operator.
    pub gateway: GatewayId,
    /// The only process that may use the epoch (rule W4).
    pub instance: InstanceId,
    /// The number of this attachment.
    pub epoch: Epoch,
    /// Whether writes that were accepted but never flushed may be missing (rule A2).
    pub lossy: bool,
    /// Whether it serves clients. The managers give the others themselves, to repair detached volumes.
    pub purpose: Purpose,
}

/// Consecutive attachments through which one gateway served clients: no other gateway served any in between, and no
/// accepted write was lost. So what clients cached during the run stays valid until it ends.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Run {
    /// The gateway's name, chosen by its operator.
    pub gateway: GatewayId,
    /// The run's first epoch.
    pub since: Epoch,
}

/// A salvage that may have lost acknowledged writes (rule D2).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Salvaged {
    /// When, in milliseconds since 1970.
    pub unix_ms: u64,
    /// The first attachment for clients since. That one is lossy, and so are those of stewards before it.
    pub reopened_in: Option<Epoch>,
}

/// How far a snapshot has come.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum SnapshotState {
    /// Not durable everywhere yet. It ends with the attachment that takes it.
    #[default]
    Taking,
    /// Durable on a majority of every segment.
    Ready,
}

/// A snapshot of a volume.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Snapshot {
    /// Never reused.
    pub id: SnapshotId,
    /// Unique within the volume.
    pub name: String,
    /// How far it has come.
    pub state: SnapshotState,
    /// The attachment that takes or took it; `None` while the volume has none.
    pub epoch: Option<Epoch>,
    /// The volume's size when the snapshot was requested.
    pub size_bytes: u64,
    /// The time of that, in milliseconds since 1970; 0 if unknown.
    pub created_unix_ms: u64,
    /// The volume's source at that time. It never has a mark, and is never filled.
    pub source: Option<Source>,
    /// The names of the holds that keep it.
    pub holds: BTreeSet<String>,
    /// Whether it is deleted, and only kept because it is needed. Its name ends in `~ID` then.
    pub hidden: bool,
    /// Whether the volume could be formatted when it was taken.
    pub content: Content,
    /// Whether it lacks parts of the volume: it is the mark of a rollback that interrupted another one, or its copies of
    /// a segment were lost. It is hidden then.
    pub incomplete: bool,
    /// The request that has taken it to clone it, until the clone exists.
    pub for_clone: Option<RequestId>,
    /// The name of the policy that took it; empty if none did.
    pub policy: String,
    /// Its group, unless it was taken alone.
    pub group: Option<Group>,
    /// Whether its filesystem was frozen for it, if that was tried.
    pub freeze: Option<Freeze>,
}

/// How far a volume has come. Derived from its replicas and never stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum VolumeStage {
    /// Some replicas of the served segments do not exist yet.
    Creating,
    /// It may be attached.
    Ready,
    /// Deleted. The tombstone is kept until each replica is confirmed dropped or its disk is gone.
    Deleting,
}

/// A virtual block device.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Volume {
    /// Never reused.
    pub id: VolumeId,
    /// Unique among the volumes that are not being deleted.
    pub name: String,
    /// The size that clients see. A multiple of 4096.
    pub size_bytes: u64,
    /// The size of each segment. The last one may be used only in part.
    pub segment_bytes: u64,
    /// What its owner has chosen.
    pub settings: VolumeSettings,
    /// When it was created, in milliseconds since 1970; 0 if unknown.
    pub created_unix_ms: u64,
    /// Who may open it.
    pub access: Access,
    /// Whether it may be formatted.
    pub content: Content,
    /// Its persistent reservations, if it ever had any.
    pub reservations: Option<Reservations>,
    /// The gateway that iSCSI initiators are sent to, or whose turn is next, until the volume is next attached for clients.
    pub successor: Option<GatewayId>,
    /// Whether this is a tombstone.
    pub deleting: bool,
    /// The size that the volume gets when the replicas of its new segments exist.
    pub growing_to_bytes: Option<u64>,
    /// The last epoch given out. Never falls, even when the volume is detached.
    pub epoch: Epoch,
    /// Who may write.
    pub attachment: Option<Attachment>,
    /// The gateway that last served clients, and since which epoch. It outlives the attachment: a gateway that is
    /// upgraded detaches and attaches again. A shared volume's clients go by the runs of its publications instead.
    pub run: Option<Run>,
    /// Whether the last attachment ended without confirming that every replica is complete, so that a steward has to
    /// check.
    pub dirty: bool,
    /// Whether its placement was changed, and some copies still have to move.
    pub relocating: bool,
    /// A steward's epoch with a snapshot for a policy or a clone, if nothing can have changed the volume's data since.
    pub unused_since: Option<Epoch>,
    /// Its last salvage that may have lost writes.
    pub salvaged: Option<Salvaged>,
    /// C8: how far some of its segments are known to have come, by their index.
    pub reached: BTreeMap<u32, Reached>,
    /// The comparison of its copies that is in progress, or else the last one.
    pub comparison: Option<Comparison>,
    /// The snapshot that it inherits from.
    pub source: Option<Source>,
    /// A rollback that waits for its mark.
    pub rollback: Option<Rollback>,
    /// The last rollback that has taken effect. It outlives the fill, so that its request can still be answered.
    pub rolled_back: Option<Rollback>,
    /// The backups that `source`, `rollback` and `standby` name. One that none names any more is taken out, and unpinned.
    pub restores: Vec<Restore>,
    /// Set if it follows the backups of another volume.
    pub standby: Option<Standby>,
    /// Set if it has given way to a standby, and is none itself.
    pub demotion: Option<Demotion>,
    /// Set until its import is finished.
    pub import: Option<Import>,
    /// The notices of promotions that an operator has dealt with, newest first.
    pub dismissed_notices: Vec<u64>,
    /// B10: the volumes that its data has come from, nearest first.
    pub ancestors: Vec<Ancestor>,
    /// Set as long as it has a source with another data key, or none.
    pub rekeying: Option<Rekeying>,
    /// Set if it is deleted, and only kept in the bin or for its snapshots. Its name ends in `~ID` then.
    pub retained: Option<Retained>,
    /// In order. While the volume grows, they include segments that are not served yet.
    pub segments: Vec<Segment>,
    /// In the order of their ids, on which [`Volume::snapshot`] relies.
    pub snapshots: Vec<Snapshot>,
    /// The state's revision when the volume last changed.
    pub revision: u64,
}

impl Volume {
    /// How far the volume has come.
    pub fn stage(&self) -> VolumeStage {
        if self.deleting {
            VolumeStage::Deleting
        } else if self.served_segments().iter().all(Segment::voters_exist) {
            VolumeStage::Ready
        } else {
            VolumeStage::Creating
        }
    }

    /// The segments that hold `size_bytes`: all but those still being created for a larger size.
    pub fn served_segments(&self) -> &[Segment] {
        let served = segment_count(self.size_bytes, self.segment_bytes);
        let served = usize::try_from(served).unwrap_or(usize::MAX).min(self.segments.len());
        &self.segments[..served]
    }

    /// The segments that may contain data: none while the volume is being created.
    pub fn usable_segments(&self) -> &[Segment] {
        match self.stage() {
            VolumeStage::Ready => self.served_segments(),
            VolumeStage::Creating => &[],
            VolumeStage::Deleting => &self.segments,
        }
    }

    /// The served segments, each with its index and generation.
    pub fn segments_at(&self) -> impl Iterator<Item = (SegmentAt, &Segment)> {
        let at = |index, segment: &Segment| SegmentAt { index, generation: segment.generation };
        (0..).zip(self.served_segments()).map(move |(index, segment)| (at(index, segment), segment))
    }

    /// Whether the volume needs more segments than it has to reach this size.
    pub fn lacks_segments_for(&self, size_bytes: u64) -> bool {
        segment_count(size_bytes, self.segment_bytes) > self.segments.len() as u64
    }

    /// See [`VolumeSettings::fewest_replicas`].
    pub fn fewest_replicas(&self) -> u32 {
        self.settings.fewest_replicas()
    }

    /// Whether the volume may continue with one of two copies (rule C3).
    pub fn may_shrink(&self) -> bool {
        self.settings.replicas > 1 && self.fewest_replicas() == 1
    }

    /// The segments that lack a copy and get none yet: they continued with one of two, were salvaged, were made
    /// while nodes were away, or disks were missing when the managers' state was rebuilt.
    pub fn shrunk_segments(&self) -> impl Iterator<Item = (SegmentAt, &Segment)> {
        let is_ready = self.stage() == VolumeStage::Ready;
        self.segments_at().filter(move |(_, segment)| {
            let voters = segment.voters().count();
            let was_found = || segment.is_to_be_completed() || segment.outdated().next().is_some();
            is_ready
                && segment.change.is_none()
                && voters < self.settings.replicas as usize
                && ((voters == 1 && self.may_shrink()) || was_found())
        })
    }

    /// The [fewest voters](Segment::fewest_voters) of any segment.
    pub fn fewest_voters(&self) -> usize {
        self.segments.iter().map(Segment::fewest_voters).min().unwrap_or(0)
    }

    /// Whether a segment's voters are being changed.
    pub fn is_changing(&self) -> bool {
        self.segments.iter().any(|segment| segment.change.is_some())
    }

    /// Whether a segment has an [outdated](Replica::is_outdated) copy.
    pub fn has_outdated(&self) -> bool {
        self.segments.iter().any(|segment| segment.outdated().next().is_some())
    }

    /// Whether a salvage may have lost writes, and the first attachment for clients since has not ended.
    pub fn is_newly_salvaged(&self) -> bool {
        let is_present = |epoch| self.serving().is_some_and(|attachment| attachment.epoch == epoch);
        self.salvaged.is_some_and(|salvaged| salvaged.reopened_in.is_none_or(is_present))
    }

    /// Whether a comparison of its copies has begun and not ended.
    pub fn is_being_compared(&self) -> bool {
        self.comparison.as_ref().is_some_and(|comparison| comparison.running)
    }

    /// C8: whether the voters of a segment were found to lack writes that had been durable.
    pub fn was_set_back(&self, segment: u32) -> bool {
        self.reached.get(&segment).is_some_and(|reached| reached.missing)
    }

    /// Whether that holds for any segment.
    pub fn has_been_set_back(&self) -> bool {
        self.reached.values().any(|reached| reached.missing)
    }

    /// Whether a snapshot is being taken or waits for an attachment.
    pub fn is_taking(&self) -> bool {
        self.snapshots.iter().any(|snapshot| snapshot.state == SnapshotState::Taking)
    }

    /// Whether somebody waits for the volume's gateway or steward: for a snapshot, a fence or a rollback.
    pub fn is_awaited(&self) -> bool {
        self.is_taking() || self.access.fencing().is_some() || self.rollback.is_some()
    }

    /// The attachment, unless it is a steward's.
    pub fn serving(&self) -> Option<&Attachment> {
        self.attachment.as_ref().filter(|attachment| !attachment.purpose.is_steward())
    }

    /// Its publication. Of several, the one whose turn it is, or else the oldest.
    pub fn publication(&self) -> Option<&Publication> {
        let held = self.serving().and_then(|attachment| self.access.publication_of(&attachment.gateway));
        held.or(self.access.publications().first())
    }

    /// The gateways that take turns on it, including those that are being fenced.
    pub fn sharers(&self) -> impl Iterator<Item = &GatewayId> {
        self.access.publications().iter().filter(|_| self.settings.shared).map(|known| &known.gateway)
    }

    /// The gateway whose turn is next, if the volume is shared and one is named (rule T2).
    pub fn next_in_turn(&self) -> Option<&GatewayId> {
        self.successor.as_ref().filter(|_| self.settings.shared)
    }

    /// Like [`Volume::end_attachment`], but a steward stays.
    pub(crate) fn stop_serving(&mut self) {
        if self.serving().is_some() {
            self.end_attachment();
        }
    }

    /// Ends the attachment. Its gateway is not asked, so the copies must be checked.
    pub(crate) fn end_attachment(&mut self) {
        if self.attachment.is_some() {
            self.set_attachment(None);
            self.dirty = true;
        }
    }

    /// Takes the volume from its clients for good: what they have cached no longer counts, even on the same gateway.
    /// Unlike a fence, this also ends a steward's attachment.
    pub(crate) fn shut_out(&mut self) {
        self.unused_since = None;
        self.end_attachment();
        self.end_runs();
    }

    /// What clients have cached no longer counts, at any gateway.
    pub(crate) fn end_runs(&mut self) {
        self.run = None;
        self.access.end_runs(None);
    }

    /// Makes this a tombstone, whose replicas are dropped.
    pub(crate) fn bury(&mut self) {
        self.deleting = true;
        self.access = Access::Open;
        self.set_attachment(None);
        self.snapshots.clear();
        (self.source, self.rollback, self.rekeying, self.retained) = (None, None, None, None);
        (self.standby, self.demotion, self.import) = (None, None, None);
        (self.reservations, self.successor) = (None, None);
        self.growing_to_bytes = None;
        self.segments.iter_mut().for_each(|segment| segment.change = None);
        self.replicas_mut().for_each(|replica| replica.state = ReplicaState::Dropping);
    }

    /// Whether initiators are registered. Without that, there is no persistent reservation either.
    pub fn has_registrations(&self) -> bool {
        self.reservations.as_ref().is_some_and(|stored| !stored.table().registrations.is_empty())
    }

    /// Whether a leader has to look after the volume: to finish a change, a snapshot, a fence or a change of turns, to
    /// appoint or relieve a steward, or to give it a copy that it lacks.
    pub(crate) fn is_tended(&self) -> bool {
        let steward = self.attachment.as_ref().is_some_and(|attachment| attachment.purpose.is_steward());
        let is_shrunk = self.shrunk_segments().next().is_some();
        let has_work = steward || self.dirty || is_shrunk || self.is_awaited() || self.is_changing();
        !self.deleting
            && (has_work
                || self.has_outdated()
                || self.has_background_work()
                || self.is_being_compared()
                || self.next_in_turn().is_some())
    }

    /// The snapshot with this id.
    pub fn snapshot(&self, id: SnapshotId) -> Option<&Snapshot> {
        self.snapshots.get(self.position_of(id)?)
    }

    pub(crate) fn snapshot_mut(&mut self, id: SnapshotId) -> Option<&mut Snapshot> {
        self.position_of(id).map(|position| &mut self.snapshots[position])
    }

    fn position_of(&self, id: SnapshotId) -> Option<usize> {
        self.snapshots.binary_search_by_key(&id, |snapshot| snapshot.id).ok()
    }

    /// Makes a snapshot ready. Its gateway has reported the size that the volume had when it was taken, unless that or
    /// a manager is too old for it.
    pub(crate) fn commit_snapshot(&mut self, id: SnapshotId, size_bytes: Option<u64>) {
        let (size_now, content) = (self.size_bytes, self.content);
        let Some(snapshot) = self.snapshot_mut(id) else { return };
        snapshot.state = SnapshotState::Ready;
        if let Some(size_bytes) = size_bytes {
            // Volumes only grow, so it was taken at a size between those at its request and now.
            snapshot.size_bytes = size_bytes.min(size_now).max(snapshot.size_bytes);
            snapshot.content = content;
        }
    }

    /// The snapshot with this name.
    pub fn snapshot_named(&self, name: &str) -> Option<&Snapshot> {
        self.snapshots.iter().find(|snapshot| snapshot.name == name)
    }

    /// All replicas with their segments, including those to be dropped.
    pub fn replicas(&self) -> impl Iterator<Item = (SegmentId, Generation, &Replica)> {
        self.segments.iter().enumerate().flat_map(|(index, segment)| {
            let id = SegmentId { volume: self.id, index: u32::try_from(index).unwrap_or(u32::MAX) };
            segment.replicas.iter().map(move |replica| (id, segment.generation, replica))
        })
    }

    pub(crate) fn replicas_mut(&mut self) -> impl Iterator<Item = &mut Replica> {
        self.segments.iter_mut().flat_map(|segment| segment.replicas.iter_mut())
    }

    /// The epoch since which the attached gateway has served clients without a break; `None` if it serves none.
    pub fn unbroken_since(&self) -> Option<Epoch> {
        let serving = self.serving()?;
        // An attachment for clients always has a run: it starts one or continues one.
        let own = self.access.publication_of(&serving.gateway).and_then(|known| known.run_since);
        Some(own.or(self.run.as_ref().map(|run| run.since)).unwrap_or(serving.epoch))
    }

    /// Replaces the attachment. A snapshot that was being taken ends with it, because its records are only in that
    /// epoch's streams. One that waited for an attachment is taken by the next. The members of groups stay as they
    /// are: the leader places them all together, and again if one's epoch has ended (rule N8).
    ///
    /// A steward (rule C4) does not end a run: it has no clients that could write.
    pub(crate) fn set_attachment(&mut self, next: Option<Attachment>) {
        self.snapshots.retain(|snapshot| {
            snapshot.state == SnapshotState::Ready || snapshot.epoch.is_none() || snapshot.group.is_some()
        });
        if let Some(next) = &next {
            self.epoch = next.epoch;
            self.unused_since = self.unused_since.filter(|_| next.purpose.is_steward());
            let waiting = self
                .snapshots
                .iter_mut()
                .filter(|snapshot| snapshot.epoch.is_none() && snapshot.group.is_none());
            waiting.for_each(|snapshot| snapshot.epoch = Some(next.epoch));
            let continues =
                next.purpose.is_steward() || self.run.as_ref().is_some_and(|run| run.gateway == next.gateway);
            if !continues {
                self.run = Some(Run { gateway: next.gateway.clone(), since: next.epoch });
            }
        }
        self.attachment = next;
    }
}

/// How many segments a volume of this size has.
pub fn segment_count(size_bytes: u64, segment_bytes: u64) -> u64 {
    size_bytes.div_ceil(segment_bytes)
}
