//! How far the backups of a series have been read back, and what is known to be damaged (rule B15).
//!
//! A *pass* reads all objects of a series, in parts that are jobs of their own. All times are
//! [elapsed time](State::elapsed_ms), because reading may cost money, and so no wrong clock may hasten it.

use crate::State;
use crate::backups::RepositoryId;
use crate::codec::codec;
use crate::series::Record;
use quoin_api::v1;
use std::collections::BTreeSet;

/// The longest pause after a part that has failed or was cancelled.
const PAUSE_MS_MAX: u64 = 3600 * 1000;

/// The reading of a series.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct ReadBack {
    /// What its backups need: as the last part has measured it, and what was uploaded since. 0 before the first part.
    pub bytes: u64,
    /// Every object has been read or written since then.
    pub since_ms: u64,
    /// Whether a pass has been completed.
    pub is_read: bool,
    /// The pass that is under way.
    pub pass: Option<Pass>,
    /// What keeps objects from being read, in a sentence. That is no damage.
    pub trouble: String,
    /// When the last part has failed or was cancelled, if it has.
    pub stopped_ms: Option<u64>,
}

codec!(ReadBack <=> v1::StateReadBack { bytes, since_ms, is_read, pass, trouble, stopped_ms });

/// One reading of all objects.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Pass {
    /// When it began.
    pub begun_ms: u64,
    /// The id of the last object that it has tried.
    pub after: String,
    /// How much it has read.
    pub read_bytes: u64,
    /// Whether damage has started it. It then comes before all others.
    pub is_thorough: bool,
    /// How many objects the store has not given out.
    pub refused: u64,
    /// Why, for the first of them.
    pub refusal: String,
}

codec!(Pass <=> v1::StatePass { begun_ms, after, read_bytes, is_thorough, refused, refusal });

/// The damaged backups of a series, which are known by their numbers.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Damage {
    /// Those in the last head that was reported.
    pub marks: Option<v1::SeriesMarks>,
    /// Those whose marks are still to be written.
    pub unmarked: BTreeSet<u64>,
    /// What was last found to be wrong, for people.
    pub cause: String,
}

codec!(Damage <=> v1::StateDamage { marks, unmarked, cause });

/// What an operator has decided to live with.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Dismissal {
    /// These damaged backups.
    pub backups: BTreeSet<u64>,
    /// This [`ReadBack::trouble`].
    pub trouble: String,
    /// That no mover has the repository. It holds until the next job of the series is done.
    pub absence: bool,
}

codec!(Dismissal <=> v1::StateDismissal { backups, trouble, absence });

impl Damage {
    /// All of them.
    pub fn backups(&self) -> BTreeSet<u64> {
        self.marks.iter().flat_map(|marks| &marks.backups).chain(&self.unmarked).copied().collect()
    }

    /// Whether the newest backup is marked.
    pub fn has_newest(&self) -> bool {
        self.marks.as_ref().is_some_and(|marks| marks.has_newest)
    }
}

/// Why a series is to be read, the most urgent first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Urgency {
    /// Damage was found.
    Damaged,
    /// Its size is unknown, and so is the real period of its repository.
    Unmeasured,
    /// Some object has not been read since this time.
    Since(u64),
}

impl ReadBack {
    /// Whether all objects are being read because of damage.
    pub fn is_thorough(&self) -> bool {
        self.pass.as_ref().is_some_and(|pass| pass.is_thorough)
    }
}

impl Record {
    /// Whether it has backups to read, as far as the managers know.
    pub fn has_backups(&self) -> bool {
        self.backed_up_unix_ms > 0 || self.read_back.pass.is_some()
    }

    /// `None` unless its next part is due. A pass begins after nine tenths of the period, because it may have to queue.
    pub fn reading_due(&self, every_ms: u64, elapsed_ms: u64) -> Option<Urgency> {
        let own = &self.read_back;
        let has_passed = |since_ms: u64, ms: u64| elapsed_ms.saturating_sub(since_ms) >= ms;
        let pause_ms = if every_ms == 0 { PAUSE_MS_MAX } else { PAUSE_MS_MAX.min(every_ms / 10) };
        if !self.has_backups() || own.stopped_ms.is_some_and(|stopped| !has_passed(stopped, pause_ms)) {
            return None;
        }
        match own.is_read {
            _ if own.is_thorough() => Some(Urgency::Damaged),
            _ if every_ms == 0 => None,
            false if own.bytes == 0 => Some(Urgency::Unmeasured),
            true if own.pass.is_none() && !has_passed(own.since_ms, every_ms - every_ms / 10) => None,
            _ => Some(Urgency::Since(own.since_ms)),
        }
    }
}

impl State {
    /// Whether a repository may have series of this cluster that have no record. Only a recovery loses records.
    pub fn needs_search(&self, repository: RepositoryId) -> bool {
        !self.recoveries.is_empty() && !self.backups.searched.contains(&repository)
    }
}
