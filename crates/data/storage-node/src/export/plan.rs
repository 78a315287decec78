//! Chooses the copies from which a volume or a snapshot is read, and those of its sources (rules F1, F6 and N7).

use super::{Copy, Disks, Found};
use quoin_api::v1;
use quoin_store::View;
use quoin_types::limits::SEGMENTS_MAX;
use quoin_types::{ReplicaId, Seq, SnapshotId, WrappedKey, quorum};

/// More sources than a volume can have, so that a damaged catalog cannot lead in a circle.
const LEVELS_MAX: usize = 64;

/// Why nothing can be exported.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unexportable {
    /// The live data of a retained volume is being trimmed.
    #[error("volume {0} was deleted, and only its snapshots are kept")]
    OnlySnapshots(String),
    /// Its wrapped key is from a later version.
    #[error("the data key of volume {0} has an unknown form")]
    UnknownKey(String),
    /// Its catalog was forged, or comes from a faulty program.
    #[error("the catalog gives volume {0}, or one of its snapshots, a size that no volume can have")]
    ImpossibleSize(String),
}

/// A copy that can be read.
pub(super) struct Choice {
    pub(super) disk: usize,
    pub(super) replica: ReplicaId,
    /// An extent without a later version is inherited.
    pub(super) mark: Seq,
}

/// A volume or snapshot. What it inherits comes from the next level.
pub(super) struct Level {
    pub(super) view: View,
    pub(super) size_bytes: u64,
    pub(super) segment_bytes: u64,
    /// For each segment, copies that have the same content, or why there is none.
    pub(super) segments: Vec<Result<Vec<Choice>, String>>,
}

/// How a volume or a snapshot is read.
pub struct Plan {
    pub(super) levels: Vec<Level>,
    /// Why what the last level inherits is missing, and up to which byte. Otherwise it is zeros.
    pub(super) missing_source: Option<(String, u64)>,
    /// The data key of the first level.
    pub key: Option<WrappedKey>,
    /// That of the others (rule K3).
    pub source_key: Option<WrappedKey>,
    /// Whether other disks may have writes that these lack.
    pub may_be_behind: bool,
    /// Why the data may be a mixture of several moments, although it can be read.
    pub doubts: Vec<String>,
}

impl Plan {
    /// The size of the image.
    pub fn size_bytes(&self) -> u64 {
        self.levels[0].size_bytes
    }

    /// Why some of its own segments cannot be read.
    pub fn gaps(&self) -> impl Iterator<Item = &str> {
        self.levels[0].segments.iter().filter_map(|segment| segment.as_ref().err()).map(String::as_str)
    }

    /// Why some of what it inherits, if it needs that, cannot be read.
    pub fn source_gap(&self) -> Option<&str> {
        let segments = self.levels[1..].iter().flat_map(|level| &level.segments);
        let missing = self.missing_source.as_ref().map(|(why, _)| why);
        segments.filter_map(|segment| segment.as_ref().err()).chain(missing).next().map(String::as_str)
    }
}

impl Disks {
    /// Plans the export of one of a volume's snapshots, or else of the volume itself.
    ///
    /// # Errors
    /// Nothing of it can be read.
    pub fn plan(&self, found: &Found, snapshot: Option<&v1::Snapshot>) -> Result<Plan, Unexportable> {
        let volume = &found.volume;
        let parse = |bytes: &[u8]| {
            let key = (!bytes.is_empty()).then(|| WrappedKey::parse(bytes)).transpose();
            key.map_err(|_| Unexportable::UnknownKey(volume.name.clone()))
        };
        let source_key = volume.rekeying.as_ref().map_or(&volume.wrapped_key, |other| &other.source_key);
        let mut plan = Plan {
            levels: Vec::new(),
            missing_source: None,
            key: parse(&volume.wrapped_key)?,
            source_key: parse(source_key)?,
            may_be_behind: false,
            doubts: Vec::new(),
        };
        let mut source = match snapshot {
            Some(snapshot) => {
                plan.levels.push(snapshot_level(found, snapshot.id, snapshot.size_bytes)?);
                snapshot.source
            }
            None if volume.retained => return Err(Unexportable::OnlySnapshots(volume.name.clone())),
            None => {
                self.add_live_level(found, &mut plan)?;
                volume.source
            }
        };
        if !found.is_described {
            let why = "no catalog says whether this was never written, or is inherited from a source";
            plan.missing_source = Some((why.to_owned(), u64::MAX));
            plan.doubts
                .push("no catalog says how large the volume is, or whether it is encrypted".to_owned());
        }
        while let Some(next) = source {
            let owner = self.volumes.get(&next.volume).filter(|_| plan.levels.len() < LEVELS_MAX);
            let is_next = |one: &&v1::Snapshot| one.id == next.snapshot && !one.incomplete;
            let Some((owner, snapshot)) =
                owner.and_then(|it| Some((it, it.volume.snapshots.iter().find(is_next)?)))
            else {
                let why = match volume.restores.iter().any(|restore| restore.id == next.snapshot) {
                    true => "this has not been restored from its backup yet",
                    false => "this is inherited from a snapshot that is not on these disks",
                };
                plan.missing_source = Some((why.to_owned(), next.size_bytes));
                break;
            };
            plan.levels.push(snapshot_level(owner, snapshot.id, next.size_bytes)?);
            source = snapshot.source;
        }
        Ok(plan)
    }

    fn add_live_level(&self, found: &Found, plan: &mut Plan) -> Result<(), Unexportable> {
        let volume = &found.volume;
        let name = &volume.name;
        plan.doubts.extend(volume.import.map(|_| format!("the import of {name} was not finished")));
        plan.doubts.extend(volume.rollback.as_ref().map(|_| format!("a rollback of {name} was beginning")));
        let unseen = self.unseen.as_ref().map_or(usize::MAX, Vec::len);
        let one_may_count = volume.min_replicas == 1 || volume.replicas <= 1;
        let level = level(found, View::Live, volume.size_bytes, |index, copies| {
            let best = &copies[0];
            let may_be_behind = copies.iter().any(|copy| copy.point() > best.point())
                || quorum::may_be_unseen(volume.fewest_voters as usize, one_may_count, copies.len(), unseen);
            plan.may_be_behind |= may_be_behind;
            if best.replica.mixed {
                plan.doubts.push(format!("the copy of segment {index} of {name} was catching up"));
            } else if !best.is_complete() && may_be_behind {
                return Err(format!("the copy of segment {index} of {name} on these disks was never used"));
            }
            let is_same = |copy: &&Copy| copy.is_complete() && copy.point() == best.point();
            let same = std::iter::once(best).chain(copies[1..].iter().filter(is_same));
            same.map(|copy| self.live_choice(volume, index, copy)).collect()
        })?;
        plan.levels.push(level);
        Ok(())
    }

    /// F7: after a rollback, what has not changed since its mark comes from the source.
    fn live_choice(&self, volume: &v1::Volume, index: u32, copy: &Copy) -> Result<Choice, String> {
        let (disk, replica) = (copy.disk, ReplicaId(copy.replica.id));
        let start = u64::from(index) * volume.segment_bytes;
        let mark = match volume.source.filter(|source| source.mark != 0 && start < source.mark_bytes) {
            Some(source) => self.disks[disk].snapshot_seq(replica, SnapshotId(source.mark)),
            None => Some(Seq::ZERO),
        };
        let missed =
            || format!("the copy of segment {index} of {} on these disks missed a rollback", volume.name);
        Ok(Choice { disk, replica, mark: mark.ok_or_else(missed)? })
    }
}

fn snapshot_level(found: &Found, snapshot: u64, size_bytes: u64) -> Result<Level, Unexportable> {
    level(found, View::Snapshot(SnapshotId(snapshot)), size_bytes, |index, copies| {
        let usable =
            copies.iter().filter(|copy| !copy.replica.mixed && copy.replica.snapshots.contains(&snapshot));
        let choice =
            |copy: &Copy| Choice { disk: copy.disk, replica: ReplicaId(copy.replica.id), mark: Seq::ZERO };
        Some(Vec::from_iter(usable.map(choice))).filter(|all| !all.is_empty()).ok_or_else(|| {
            let name = &found.volume.name;
            format!(
                "the copy of segment {index} of {name} on these disks lacks the snapshot, or was catching up"
            )
        })
    })
}

/// `choose` gets the index and the copies of each segment that has any.
fn level(
    found: &Found,
    view: View,
    size_bytes: u64,
    mut choose: impl FnMut(u32, &[Copy]) -> Result<Vec<Choice>, String>,
) -> Result<Level, Unexportable> {
    let segment_bytes = found.volume.segment_bytes;
    let count = size_bytes.div_ceil(segment_bytes);
    if count > SEGMENTS_MAX {
        return Err(Unexportable::ImpossibleSize(found.volume.name.clone()));
    }
    let segment = |index: u32| match found.copies.get(&index) {
        Some(copies) => choose(index, copies),
        None => Err(format!("segment {index} of {} is not on these disks", found.volume.name)),
    };
    let segments = (0..count as u32).map(segment).collect();
    Ok(Level { view, size_bytes, segment_bytes, segments })
}
