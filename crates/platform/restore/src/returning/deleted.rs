//! The deleted volumes that a claim can return from, and which of its lives was the last.

use super::labels::born_label;
use super::{Claim, PROVISIONED_LABEL, Unbound, is_deletion_snapshot};
use crate::{ClaimRecord, Obstacle, Question};
use quoin_api::v1::{Snapshot, SnapshotState, Volume, VolumeState};
use quoin_cluster::claims::FOLLOWED_LABEL;
use quoin_cluster::{Labels, rules};

/// For so long, a deleted claim is used without a look at the repository.
const FRESH_MS: u64 = 24 * 3600 * 1000;

/// The volume of a deleted claim, which still has all that was written to it.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Deleted<'a> {
    /// The volume. While it is in the bin, the data is its own.
    pub volume: &'a Volume,
    /// The snapshot that was taken at the deletion of a claim that returns. It outlasts the bin.
    pub snapshot: Option<&'a Snapshot>,
    /// When it was deleted.
    pub unix_ms: u64,
}

impl<'a> Deleted<'a> {
    /// `None` unless the volume is in the bin, or is kept for that snapshot.
    pub fn of(volume: &'a Volume) -> Option<Self> {
        let is_usable = |one: &&Snapshot| one.state() == SnapshotState::Ready && !one.hidden;
        let snapshot = volume.snapshots.iter().filter(is_usable).rfind(|one| is_deletion_snapshot(&one.name));
        let unix_ms = volume.bin.map(|bin| bin.deleted_unix_ms).or(snapshot.map(|one| one.created_unix_ms))?;
        // B8: another site may have taken over.
        let is_primary = volume.standby.is_none() && volume.demotion.is_none();
        (volume.retained && is_primary).then_some(Self { volume, snapshot, unix_ms })
    }

    /// Whether nothing in the repository can be later. A claim without the snapshot had another class, and may have started
    /// empty by mistake.
    pub fn is_certainly_last(self, unix_ms: u64) -> bool {
        self.snapshot.is_some()
            && unix_ms.saturating_sub(self.unix_ms) < FRESH_MS
            && !self.volume.labels.contains_key(FOLLOWED_LABEL)
    }

    /// The label by which the next life inherits its age.
    pub fn born_label(self) -> (String, String) {
        born_label(self.volume.created_unix_ms, &self.volume.labels)
    }

    pub(super) fn life(self) -> Life {
        Life::new(self.volume.id, &self.volume.labels, self.unix_ms)
    }

    /// How to use it all the same, and how to give it up.
    pub(super) fn choices(self) -> String {
        let name = &self.volume.name;
        let mut commands =
            Vec::from_iter(self.snapshot.map(|one| format!("`quoin snapshot delete {name}@{}`", one.name)));
        commands.extend(self.volume.bin.map(|_| format!("`quoin volume delete {name} --now`")));
        let copy = match self.snapshot.filter(|_| self.volume.bin.is_none()) {
            Some(snapshot) => format!("quoin volume create VOLUME --from {name}@{}", snapshot.name),
            None => format!("quoin volume undelete {name}"),
        };
        format!(
            "to give {name} up, run {}; to use it, run `{copy}`, and apply what `quoin csi manifest` prints for that volume",
            commands.join(" and ")
        )
    }
}

/// What tells the lives of a claim in one cluster apart.
#[derive(Clone, Copy, Debug)]
pub(super) struct Life {
    volume: u64,
    /// When its claim was created, if the operator has recorded that.
    created: Option<u64>,
    /// The same, or else when its volume was.
    began: Option<u64>,
    /// When it was deleted, or had its last backup.
    seen_unix_ms: u64,
}

impl Life {
    pub(super) fn new(volume: u64, labels: &Labels, seen_unix_ms: u64) -> Self {
        let (created, provisioned) =
            (created(labels), labels.get(PROVISIONED_LABEL).and_then(|time| time.parse().ok()));
        Self { volume, created, began: created.or(provisioned), seen_unix_ms }
    }

    /// `None` if that is not known. A volume may outlast its claim, and a new claim may be given an old volume.
    pub(super) fn is_after(self, other: Self) -> Option<bool> {
        let is_newer = self.volume > other.volume;
        match self.created.zip(other.created) {
            // A copy that 0.5.0 has restored only differs from the claim's own volume in being newer.
            Some((own, theirs)) => Some(if own == theirs { !is_newer } else { own > theirs }),
            // These times are from several clocks, so they can only cast doubt on the order of the volumes.
            None => {
                let times =
                    self.began.zip(other.began).into_iter().chain([(self.seen_unix_ms, other.seen_unix_ms)]);
                times
                    .filter(|(own, theirs)| own != theirs)
                    .all(|(own, theirs)| (own > theirs) == is_newer)
                    .then_some(is_newer)
            }
        }
    }
}

fn created(labels: &Labels) -> Option<u64> {
    ClaimRecord::read(labels).map(|record| record.created)
}

/// The last deleted claim with this name, among `volumes`, which include the retained ones.
///
/// # Errors
/// The claim's former volume or a standby of it is here, which is newer than any snapshot or backup. Or it is not known
/// which claim was the last.
pub fn deleted_volume<'a>(claim: &Claim, volumes: &'a [Volume]) -> Result<Option<Deleted<'a>>, Question> {
    let is_own = |volume: &&Volume| {
        claim.may_own(&volume.labels)
            && volume.state() != VolumeState::Deleting
            && !volume.labels.contains_key(rules::TEMPORARY_LABEL)
    };
    let own = || volumes.iter().filter(is_own);
    let deleted =
        Vec::from_iter(own().filter(|one| Unbound::read(&one.labels).is_none()).filter_map(Deleted::of));
    let is_copy = |volume: &Volume| {
        let is_original = |one: &Deleted<'_>| {
            one.volume.id < volume.id
                && created(&volume.labels).is_some_and(|own| created(&one.volume.labels) == Some(own))
        };
        Unbound::read(&volume.labels)
            .map_or_else(|| deleted.iter().any(is_original), |why| why == Unbound::Copy)
    };
    if let Some(volume) =
        own().find(|volume| !volume.retained && (volume.standby.is_some() || !is_copy(volume)))
    {
        return Err(still_here(volume));
    }
    let is_last = |one: &&Deleted<'a>| {
        let mut others = deleted.iter().filter(|other| other.volume.id != one.volume.id);
        others.all(|other| one.life().is_after(other.life()) == Some(true))
    };
    match (deleted.iter().find(is_last), deleted.iter().max_by_key(|one| one.unix_ms)) {
        (Some(last), _) => claim.check_mode(&last.volume.labels).map(|()| Some(*last)),
        (None, Some(latest)) => {
            let names = Vec::from_iter(deleted.iter().map(|one| one.volume.name.as_str())).join(", ");
            let message =
                format!("it is not known which of these deleted volumes had the claim last: {names}");
            Err(Question::new(Obstacle::Ambiguous, message).hint(latest.choices()))
        }
        (None, None) => Ok(None),
    }
}

fn still_here(Volume { name, standby, .. }: &Volume) -> Question {
    match standby {
        Some(_) => Question::new(Obstacle::Other, format!("standby {name} follows the last claim of this name"))
            .hint(format!("run `quoin standby promote {name} --manifests`, and apply what it prints")),
        None => Question::new(Obstacle::Other, format!("volume {name} of the last claim of this name still exists")).hint(format!(
            "if Kubernetes is deleting it, wait; otherwise delete its Released PersistentVolume, and apply what \
             `quoin csi manifest {name}` prints"
        )),
    }
}
