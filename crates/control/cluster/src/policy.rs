//! Policies: when volumes get snapshots or backups, and which of those are kept. What follows from them is decided in
//! [`planner::policies`](crate::planner::policies).

pub mod terms;

use crate::codec::{Codec, CodecError, codec};
use crate::{Labels, Refusal, Snapshot, Volume, rules};
use quoin_api::v1;
use quoin_types::SnapshotId;

pub use quoin_retention::Keep;

/// What the labels begin with that put a volume under a policy, or exempt it.
pub const LABEL_PREFIX: &str = "policy/";
/// The most policies that a cluster may have.
pub const POLICIES_MAX: usize = 256;
/// The most snapshots that policies let a volume keep. Storage nodes allow a few more, because they count deleted ones
/// until those are folded, and a snapshot above their limit would stall all writes behind it.
pub const KEPT_MAX: usize = 1000;
/// The seconds of a day.
pub const DAY_SECONDS: u64 = 86_400;
/// The seconds of a week.
pub const WEEK_SECONDS: u64 = 7 * DAY_SECONDS;

/// Every snapshot aborts the joins of copies that are catching up (rule N3).
const EVERY_SECONDS_MIN: u64 = 60;
const EVERY_SECONDS_MAX: u64 = 366 * DAY_SECONDS;
const INTERVAL_HINT: &str = "choose an interval from one minute to 366 days";
/// It leaves room for the time in the names of snapshots.
const NAME_BYTES_MAX: usize = 40;

/// A schedule for snapshots, or for backups.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Policy {
    /// Unique.
    pub name: String,
    /// The time from one run to the next.
    pub every_seconds: u64,
    /// The time of one run, counted from Monday at 00:00 UTC. Without it, the volumes are spread over the interval.
    pub at_seconds: Option<u64>,
    /// Which snapshots it keeps.
    pub keep: Keep,
    /// It applies to the volumes whose names begin like this, unless they are exempt.
    pub prefix: Option<String>,
    /// Whether its volumes are taken at one instant.
    pub group: bool,
    /// When it was first set, in milliseconds since 1970.
    pub created_unix_ms: u64,
    /// The name of the repository to which it backs up each snapshot, instead of keeping it.
    pub repository: Option<String>,
    /// How the data of its backups is checked.
    pub check: Option<Sampling>,
    /// How often each volume's newest backup must pass a drill.
    pub drill_every_seconds: Option<u64>,
    /// The age at which a new volume gets its first backup, if not the usual one. Since format 7.
    pub first_after_seconds: Option<u64>,
    /// How long its backups outlive their volume, unless they stay for good. Since format 7.
    pub keep_deleted_seconds: Option<u64>,
}

codec!(Policy <=> v1::Policy {
    name, every_seconds, at_seconds, keep, prefix, group, created_unix_ms, repository, check, drill_every_seconds,
    first_after_seconds, keep_deleted_seconds
});

/// How often movers read a part of each volume's newest backup.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Sampling {
    /// The time from one check to the next.
    pub every_seconds: u64,
    /// How many extents of a million are read.
    pub per_million: u32,
}

codec!(Sampling <=> v1::Sampling { every_seconds, per_million });

codec!(Keep <=> v1::Keep { last, hourly, daily, weekly, monthly, yearly, within_seconds });

impl Codec<Option<v1::Keep>> for Keep {
    fn to_message(&self) -> Option<v1::Keep> {
        Some(Codec::to_message(self))
    }

    fn from_message(message: Option<v1::Keep>) -> Result<Self, CodecError> {
        Codec::from_message(message.unwrap_or_default())
    }
}

impl Codec<Option<v1::Policy>> for Policy {
    fn to_message(&self) -> Option<v1::Policy> {
        Some(Codec::to_message(self))
    }

    fn from_message(message: Option<v1::Policy>) -> Result<Self, CodecError> {
        Codec::from_message(message.unwrap_or_default())
    }
}

/// The label that puts a volume under a policy (`true`), or exempts it (`false`).
pub fn label(policy: &str) -> String {
    format!("{LABEL_PREFIX}{policy}")
}

/// The policies that labels name, each with the label's value.
pub fn named_in(labels: &Labels) -> impl Iterator<Item = (&str, &str)> {
    labels.iter().filter_map(|(key, value)| Some((key.strip_prefix(LABEL_PREFIX)?, value.as_str())))
}

/// Checks a policy's name: like a snapshot's, but shorter.
pub fn check_name(name: &str) -> Result<(), Refusal> {
    if name.len() <= NAME_BYTES_MAX && rules::check_snapshot_name(name).is_ok() {
        return Ok(());
    }
    Err(Refusal::Invalid(
        format!("`{}` is not a valid name for a policy", name.escape_debug()),
        "a policy's name has 1 to 40 ASCII letters, digits and . _ - (the first a letter, a digit or _)",
    ))
}

impl Policy {
    /// Whether it applies to a volume with this name and these labels.
    pub fn applies_to(&self, volume: &str, labels: &Labels) -> bool {
        match named_in(labels).find(|(policy, _)| *policy == self.name) {
            Some((_, "true")) => true,
            Some((_, "false")) => false,
            // A snapshot would keep the clone of a mounted snapshot from being deleted.
            _ if labels.contains_key(rules::TEMPORARY_LABEL) => false,
            _ => self.prefix.as_ref().is_some_and(|prefix| volume.starts_with(prefix)),
        }
    }

    /// Refuses a policy that cannot be followed.
    pub fn check(&self) -> Result<(), Refusal> {
        check_name(&self.name)?;
        if let Some(prefix) = self.prefix.as_ref().filter(|prefix| !prefix.is_empty())
            && rules::check_volume_name(prefix).is_err()
        {
            let message = format!("no volume's name can begin with `{}`", prefix.escape_debug());
            return Err(Refusal::Invalid(message, "give the beginning of the names, without wildcards"));
        }
        self.check_schedule()?;
        self.check_backups()?;
        self.check_drills()?;
        self.check_first_backup()?;
        self.check_expiry()?;
        if self.keep == Keep::default() {
            return Err(Refusal::PolicyKeepsNothing(self.name.clone()));
        }
        let Keep { last, hourly, daily, weekly, monthly, yearly, within_seconds } = self.keep;
        let counts = [last, hourly, daily, weekly, monthly, yearly].map(u64::from);
        // Between two runs there is at most one snapshot, but at any time: the first is off schedule, and any may be
        // late. So the span can reach into one more interval than it is long.
        let within = within_seconds.div_ceil(self.every_seconds) + u64::from(within_seconds > 0);
        let most = counts.into_iter().fold(within, u64::saturating_add);
        if most > KEPT_MAX as u64 {
            return Err(Refusal::PolicyKeepsTooMany { name: self.name.clone(), most });
        }
        Ok(())
    }

    fn check_backups(&self) -> Result<(), Refusal> {
        if let Some(repository) = &self.repository {
            rules::check_member_name(repository, "a repository")?;
        }
        let Some(Sampling { every_seconds, per_million }) = self.check else { return Ok(()) };
        let (message, hint) = if self.repository.is_none() {
            ("only backups can be checked".to_owned(), "give the policy a repository")
        } else if !(EVERY_SECONDS_MIN..=EVERY_SECONDS_MAX).contains(&every_seconds) {
            (format!("backups cannot be checked every {every_seconds} s"), INTERVAL_HINT)
        } else if !(1..=1_000_000).contains(&per_million) {
            ("a check cannot read that share of a backup".to_owned(), "choose more than 0%, and at most 100%")
        } else {
            return Ok(());
        };
        Err(Refusal::Invalid(message, hint))
    }

    fn check_drills(&self) -> Result<(), Refusal> {
        let (message, hint) = match self.drill_every_seconds {
            None => return Ok(()),
            Some(_) if self.repository.is_none() => {
                ("only backups can be drilled".to_owned(), "give the policy a repository")
            }
            Some(EVERY_SECONDS_MIN..=EVERY_SECONDS_MAX) => return Ok(()),
            Some(every) => (format!("backups cannot be drilled every {every} s"), INTERVAL_HINT),
        };
        Err(Refusal::Invalid(message, hint))
    }

    fn check_first_backup(&self) -> Result<(), Refusal> {
        let (message, hint) = match self.first_after_seconds {
            None => return Ok(()),
            Some(_) if self.repository.is_none() => {
                ("only a first backup can be put off".to_owned(), "give the policy a repository")
            }
            Some(0..=EVERY_SECONDS_MAX) => return Ok(()),
            Some(wait) => (format!("a first backup cannot wait for {wait} s"), "choose at most 366 days"),
        };
        Err(Refusal::Invalid(message, hint))
    }

    fn check_expiry(&self) -> Result<(), Refusal> {
        let (message, hint) = match self.keep_deleted_seconds {
            Some(_) if self.repository.is_none() => {
                ("only backups outlive their volume", "give the policy a repository")
            }
            // Elsewhere, 0 often means for good.
            Some(0..EVERY_SECONDS_MIN) => (
                "the backups of a deleted volume are kept for at least a minute",
                "choose a longer time, or none to keep them for good",
            ),
            _ => return Ok(()),
        };
        Err(Refusal::Invalid(message.to_owned(), hint))
    }

    fn check_schedule(&self) -> Result<(), Refusal> {
        let every = self.every_seconds;
        if !(EVERY_SECONDS_MIN..=EVERY_SECONDS_MAX).contains(&every) {
            let message = format!("a policy cannot run every {every} s");
            return Err(Refusal::Invalid(message, INTERVAL_HINT));
        }
        let Some(at) = self.at_seconds else { return Ok(()) };
        let fits = if at < DAY_SECONDS {
            DAY_SECONDS.is_multiple_of(every) || every.is_multiple_of(DAY_SECONDS)
        } else {
            at < WEEK_SECONDS && every.is_multiple_of(WEEK_SECONDS)
        };
        if fits {
            return Ok(());
        }
        Err(Refusal::Invalid(
            "with this interval, the runs would not keep to that time".to_owned(),
            "a time of day needs an interval of whole days, or one that divides a day; a weekday needs whole weeks",
        ))
    }
}

impl Volume {
    /// Whether no client can have written since a snapshot. `idle_since` is what the present attachment has reported.
    pub(crate) fn is_unwritten_since(&self, snapshot: &Snapshot, idle_since: Option<SnapshotId>) -> bool {
        self.unused_since.is_some_and(|since| snapshot.epoch >= Some(since))
            || idle_since.is_some_and(|since| snapshot.id >= since && snapshot.epoch == Some(self.epoch))
    }

    /// A snapshot has become ready. If a steward took it for a policy or a clone, no other is needed until clients come.
    pub(crate) fn note_unused(&mut self, snapshot: SnapshotId, counts_clones: bool) {
        let taken = self
            .snapshot(snapshot)
            .filter(|known| !known.policy.is_empty() || (counts_clones && known.for_clone.is_some()));
        let steward = self.attachment.as_ref().filter(|attachment| attachment.purpose.is_steward());
        if let (Some(taken), Some(steward)) = (taken, steward)
            && taken.epoch == Some(steward.epoch)
        {
            self.unused_since.get_or_insert(steward.epoch);
        }
    }
}
