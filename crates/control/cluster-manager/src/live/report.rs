//! What a gateway reports on a volume that it has.

use quoin_api::packed;
use quoin_api::v1::{self, PackedState, ReplicaHealth as Health, ReplicaReport};
use quoin_cluster::{Outline, Replica, ReplicaState, SegmentAt, Volume};
use quoin_types::{Epoch, Generation, IscsiUsage, ReplicaId, SnapshotId};
use std::collections::BTreeMap;
use std::time::Duration;

/// How many of a volume's clients are kept, and how much of each text. Clients choose their own names.
const CLIENTS_MAX: usize = 16;
const CLIENT_TEXT_BYTES_MAX: usize = 256;

/// The last report on a volume.
#[derive(Clone, Debug)]
pub(crate) struct AttachmentReport {
    pub(crate) epoch: Epoch,
    pub(crate) clients: u32,
    /// Who the first few are.
    pub(crate) client_list: Vec<v1::Client>,
    /// Boxed, because most volumes have none.
    pub(crate) iscsi: Option<Box<IscsiUsage>>,
    pub(crate) lossy: bool,
    /// For how long requests have waited for the volume's limits, and whether some did lately.
    pub(crate) held_back_ms: u64,
    pub(crate) at_limit: bool,
    pub(crate) available: bool,
    /// The age of its oldest unanswered request.
    pub(crate) waiting: Duration,
    /// Whether a steward has shut out all earlier attachments (rule P2).
    pub(crate) exclusive: bool,
    /// How far the volume is filled from a source. Boxed, because most volumes have none.
    fill: Option<Box<v1::FillReport>>,
    /// C8: how far some segments have come, by their index.
    pub(crate) reached: BTreeMap<u32, v1::Reached>,
    /// What the comparison of its copies has found so far.
    pub(crate) comparison: Option<Box<v1::Comparison>>,
    /// Whether a steward has trimmed a retained volume.
    pub(crate) trimmed: bool,
    /// A snapshot of this attachment after which nothing was written.
    pub(crate) unchanged_since: Option<SnapshotId>,
    /// Why it is not available, for people.
    pub(crate) detail: String,
    /// The replicas that are in sync, or simply missing.
    usual: packed::Replicas,
    /// All other replicas.
    others: BTreeMap<ReplicaId, ReplicaReport>,
    /// The generation of each segment that is settled; 0 for the others.
    settled: Vec<u64>,
    /// How many replicas are in sync or among the `others`, and the sum of all generations.
    totals: (u64, u64),
    /// The other segments, by index.
    segments: BTreeMap<u32, SegmentReport>,
    /// Those taken in this attachment, and durable on a majority of every segment.
    /// Each with the volume's size at that moment.
    snapshots: BTreeMap<SnapshotId, Option<u64>>,
    /// For the snapshots of groups that were placed in this attachment (rule N8).
    pub(crate) pauses: BTreeMap<SnapshotId, v1::Pause>,
    /// Whether a snapshot should wait a little, because a replica is about to join (rule N3).
    pub(crate) delays_snapshots: bool,
    /// If a client has offered to freeze: the members of groups that need not wait for that any more.
    prepared: Option<Vec<u64>>,
    /// For the snapshots for which freezing was tried.
    freezes: BTreeMap<u64, i32>,
}

/// The configuration that the gateway uses for a segment (rule C1).
#[derive(Clone, Copy, Debug)]
struct SegmentReport {
    generation: Generation,
    settled: bool,
}

static WHOLE: ReplicaReport = without_details(Health::InSync, true);
static IN_SYNC: ReplicaReport = without_details(Health::InSync, false);
static MISSING: ReplicaReport = without_details(Health::Missing, false);

const fn without_details(health: Health, whole: bool) -> ReplicaReport {
    ReplicaReport {
        replica: 0,
        health: health as i32,
        whole,
        resync_done_bytes: 0,
        resync_total_bytes: 0,
        resync_bytes_per_second: 0,
        detail: String::new(),
    }
}

impl AttachmentReport {
    /// What the gateway says about a replica.
    pub(crate) fn replica(&self, id: ReplicaId) -> Option<&ReplicaReport> {
        match self.usual.get(id.0) {
            Some(PackedState::Whole) => Some(&WHOLE),
            Some(PackedState::InSync) => Some(&IN_SYNC),
            Some(PackedState::Missing) => Some(&MISSING),
            None => self.others.get(&id),
        }
    }

    /// Whether the gateway uses the current configurations, and all voters are in sync.
    pub(crate) fn has_all_in_sync(&self, outline: &Outline) -> bool {
        let is_learner = |id: &ReplicaId| outline.learners.iter().any(|(learner, _)| learner == id);
        self.totals == (outline.members, outline.generations) && self.others.keys().all(is_learner)
    }

    /// The replicas that are catching up.
    pub(crate) fn catching_up(&self) -> impl Iterator<Item = &ReplicaReport> {
        self.others.values().filter(|replica| replica.health() == Health::CatchingUp)
    }

    /// Whether any replica is not in sync.
    pub(super) fn has_any_behind(&self) -> bool {
        self.usual.has_missing() || self.others.values().any(|replica| replica.health() != Health::InSync)
    }

    pub(super) fn has_any_failed(&self) -> bool {
        self.others.values().any(|replica| replica.health() == Health::Failed)
    }

    fn segment(&self, at: SegmentAt) -> Option<SegmentReport> {
        if self.settled.get(at.index as usize) == Some(&at.generation.0) {
            return Some(SegmentReport { generation: at.generation, settled: true });
        }
        self.segments.get(&at.index).copied().filter(|report| report.generation == at.generation)
    }

    /// Whether the gateway uses a segment's current configuration.
    pub(crate) fn is_current(&self, at: SegmentAt) -> bool {
        self.segment(at).is_some()
    }

    /// Whether the gateway uses a segment's current configuration, and what was acknowledged before that is durable on
    /// a majority of its next voters.
    pub(crate) fn is_settled(&self, at: SegmentAt) -> bool {
        self.segment(at).is_some_and(|report| report.settled)
    }

    pub(crate) fn has_taken(&self, snapshot: SnapshotId) -> bool {
        self.snapshots.contains_key(&snapshot)
    }

    /// The size of a snapshot that was taken, in bytes.
    pub(crate) fn size_of(&self, snapshot: SnapshotId) -> Option<u64> {
        *self.snapshots.get(&snapshot)?
    }

    /// Whether the filesystem has yet to be frozen for this member of a group.
    pub(crate) fn awaits_freeze(&self, snapshot: SnapshotId) -> bool {
        self.prepared.as_ref().is_some_and(|prepared| !prepared.contains(&snapshot.0))
    }

    /// Whether the filesystem was frozen for a snapshot, if that was tried.
    pub(crate) fn freeze_of(&self, snapshot: SnapshotId) -> Option<v1::Freeze> {
        let freeze = v1::Freeze::try_from(*self.freezes.get(&snapshot.0)?).unwrap_or(v1::Freeze::Failed);
        (freeze != v1::Freeze::Unspecified).then_some(freeze)
    }

    /// How far the volume is filled, if it has to be, and the report is about its present source (rule F4).
    pub(crate) fn fill_of(&self, volume: &Volume) -> Option<&v1::FillReport> {
        let (source, fill) = (volume.source.filter(|_| volume.is_filling())?, self.fill.as_deref()?);
        let present = (source.snapshot.0, source.mark.map_or(0, |mark| mark.0));
        fill.source.is_some_and(|about| (about.snapshot, about.mark) == present).then_some(fill)
    }

    fn health(&self, replica: &Replica) -> Option<Health> {
        self.replica(replica.id).map(ReplicaReport::health)
    }

    /// Whether a replica is in sync.
    pub(crate) fn in_sync(&self, replica: &Replica) -> bool {
        replica.state == ReplicaState::Ready && self.health(replica) == Some(Health::InSync)
    }

    /// Whether a replica has lost what it promised to keep. A steward cannot bring that back.
    pub(crate) fn has_failed(&self, replica: &Replica) -> bool {
        self.health(replica) == Some(Health::Failed)
    }

    /// Whether the gateway cannot reach a replica.
    pub(crate) fn misses(&self, replica: &Replica) -> bool {
        self.health(replica) == Some(Health::Missing)
    }

    /// Whether a replica is whole (rule C3).
    pub(crate) fn is_whole(&self, replica: &Replica) -> bool {
        self.replica(replica.id).is_some_and(|report| report.whole)
    }
}

impl From<&v1::AttachmentReport> for AttachmentReport {
    fn from(message: &v1::AttachmentReport) -> Self {
        let message = if message.is_packed() { message } else { &message.clone().packed() };
        let usual = packed::Replicas::new(&message.runs, message.states.clone());
        let generations =
            message.settled.iter().copied().chain(message.segments.iter().map(|report| report.generation));
        let totals = (
            usual.in_sync().saturating_add(message.replicas.len() as u64),
            generations.fold(0, u64::wrapping_add),
        );
        let replica = |report: &ReplicaReport| (ReplicaId(report.replica), report.clone());
        let segment = |report: &v1::SegmentReport| {
            let generation = Generation(report.generation);
            (report.index, SegmentReport { generation, settled: report.settled })
        };
        let cut = |text: &str| text[..text.floor_char_boundary(CLIENT_TEXT_BYTES_MAX)].to_owned();
        let client = |client: &v1::Client| v1::Client {
            protocol: cut(&client.protocol),
            name: cut(&client.name),
            connections: client.connections,
        };
        Self {
            client_list: message.client_list.iter().take(CLIENTS_MAX).map(client).collect(),
            epoch: Epoch(message.epoch),
            clients: message.clients,
            iscsi: message.iscsi.clone().map(|usage| Box::new(usage.into())),
            lossy: message.lossy,
            held_back_ms: message.held_back_ms,
            at_limit: message.at_limit,
            available: message.available,
            waiting: Duration::from_millis(message.waiting_ms),
            exclusive: message.exclusive,
            fill: message.fill.clone().map(Box::new),
            trimmed: message.trimmed,
            reached: message.reached.clone(),
            comparison: message.comparison.clone().map(Box::new),
            unchanged_since: (message.unchanged_since > 0).then_some(SnapshotId(message.unchanged_since)),
            pauses: message
                .pauses
                .keys()
                .map(|id| (SnapshotId(*id), message.get_pauses(*id).unwrap_or_default()))
                .collect(),
            delays_snapshots: message.delays_snapshots,
            prepared: message.may_freeze.then(|| message.prepared.clone()),
            freezes: message.freezes.clone(),
            detail: message.detail.clone(),
            usual,
            settled: message.settled.clone(),
            totals,
            others: message.replicas.iter().map(replica).collect(),
            segments: message.segments.iter().map(segment).collect(),
            snapshots: message
                .snapshots
                .iter()
                .map(|id| (SnapshotId(*id), message.snapshot_bytes.get(id).copied()))
                .collect(),
        }
    }
}
