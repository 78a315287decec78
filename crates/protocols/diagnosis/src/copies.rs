//! A volume's copies, grouped so that 4,000 segments still fit a screen.

use crate::states::{Mood, is_outdated};
use quoin_api::v1::{ReplicaHealth, ReplicaReason, ReplicaRole, Volume};
use quoin_types::units::duration::human;
use quoin_types::units::size::Size;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The copies of one volume on one storage node that have the same role and health.
#[derive(Default, Debug)]
pub struct Group {
    /// The id of the storage node.
    pub node: u64,
    /// How many they are.
    pub replicas: usize,
    /// Their part in a change of the volume's copies, if they have one.
    pub part: Option<&'static str>,
    /// Why they were made.
    pub reasons: BTreeSet<ReplicaReason>,
    /// How far they have caught up.
    pub progress: Progress,
    health: ReplicaHealth,
    detail: String,
}

/// How far copying has come.
#[derive(Clone, Copy, Default, Debug)]
pub struct Progress {
    /// What has been copied.
    pub done_bytes: u64,
    /// What has to be copied, or 0 if that is not known yet.
    pub total_bytes: u64,
    /// The current rate.
    pub bytes_per_second: u64,
}

impl Progress {
    /// The part that is done, rounded down, if it is known.
    pub fn percent(self) -> Option<u64> {
        let done = u128::from(self.done_bytes.min(self.total_bytes));
        (done * 100).checked_div(self.total_bytes.into()).map(|percent| percent as u64)
    }

    /// How long the rest takes at the current rate, if that is known.
    pub fn left(self) -> Option<Duration> {
        let seconds = || self.total_bytes.saturating_sub(self.done_bytes).div_ceil(self.bytes_per_second);
        (self.total_bytes > 0 && self.bytes_per_second > 0).then(|| Duration::from_secs(seconds()))
    }

    /// `43 % (43 MiB of 100 MiB, 19 MiB/s, 3 s left)`, without what is not known yet.
    pub fn describe(self) -> Option<String> {
        let (done, total) = (Size(self.done_bytes.min(self.total_bytes)), Size(self.total_bytes));
        let pace =
            self.left().map(|left| format!(", {}/s, {} left", Size(self.bytes_per_second), human(left)));
        Some(format!("{} % ({done} of {total}{})", self.percent()?, pace.unwrap_or_default()))
    }
}

impl Group {
    /// All groups of a volume, worst first.
    pub fn all_of(volume: &Volume) -> Vec<Self> {
        let mut groups: BTreeMap<(u8, u64, i32, i32, bool), Self> = BTreeMap::new();
        for replica in volume.segments.iter().flat_map(|segment| &segment.replicas) {
            let key = (
                severity(replica.health()),
                replica.node,
                replica.health,
                replica.role,
                is_outdated(replica),
            );
            let group = groups.entry(key).or_default();
            (group.node, group.health) = (replica.node, replica.health());
            group.part = match replica.role() {
                ReplicaRole::Learner if is_outdated(replica) => Some("outdated"),
                ReplicaRole::Learner => Some("new"),
                ReplicaRole::Incoming => Some("joining"),
                ReplicaRole::Outgoing => Some("leaving"),
                ReplicaRole::Voter | ReplicaRole::Unspecified => None,
            };
            group.replicas += 1;
            group.reasons.insert(replica.reason());
            let sum = &mut group.progress;
            sum.done_bytes = sum.done_bytes.saturating_add(replica.resync_done_bytes);
            sum.total_bytes = sum.total_bytes.saturating_add(replica.resync_total_bytes);
            sum.bytes_per_second = sum.bytes_per_second.saturating_add(replica.resync_bytes_per_second);
            if group.detail.is_empty() {
                group.detail.clone_from(&replica.detail);
            }
        }
        groups.into_values().collect()
    }

    /// Their health, with its reason or progress.
    pub fn describe(&self, is_attached: bool) -> (Mood, String) {
        let because = |state: &str| match self.detail.as_str() {
            "" => state.to_owned(),
            detail => format!("{state}: {detail}"),
        };
        match self.health {
            ReplicaHealth::InSync => (Mood::Good, "in sync".to_owned()),
            ReplicaHealth::CatchingUp => match self.progress.describe() {
                Some(progress) => (Mood::Watch, because(&format!("catching up {progress}"))),
                None => (Mood::Watch, "catching up".to_owned()),
            },
            ReplicaHealth::Missing => (Mood::Bad, because("missing")),
            ReplicaHealth::Failed => (Mood::Bad, because("failed")),
            ReplicaHealth::Unknown | ReplicaHealth::Unspecified => {
                match (self.detail.as_str(), is_attached) {
                    ("", true) => (Mood::Watch, "not reported yet".to_owned()),
                    ("", false) => (Mood::Plain, "idle: the volume is not attached".to_owned()),
                    (detail, true) => (Mood::Watch, detail.to_owned()),
                    (detail, false) => (Mood::Plain, detail.to_owned()),
                }
            }
        }
    }
}

/// The price of letting one of two copies continue alone (rule C3).
pub const RISK_OF_ONE_ALONE: &str = "If one copy is away, the other continues alone after a pause. What is written \
    meanwhile exists only once, and is lost if that disk fails.";

/// What a volume risks with so few copies, if it is anything more than usual.
pub const fn risk_of(copies: u64) -> Option<&'static str> {
    match copies {
        1 => Some(
            "with one copy, the volume is lost if that disk fails, its clients wait whenever that machine is down, \
             and damaged blocks cannot be repaired",
        ),
        2 => Some(
            "with two copies, the volume's clients wait whenever either machine is down, unless it has \
             `--min-copies 1`",
        ),
        _ => None,
    }
}

const fn severity(health: ReplicaHealth) -> u8 {
    match health {
        ReplicaHealth::Failed => 0,
        ReplicaHealth::Missing => 1,
        ReplicaHealth::CatchingUp => 2,
        ReplicaHealth::Unknown | ReplicaHealth::Unspecified => 3,
        ReplicaHealth::InSync => 4,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_of_zero_gives_no_estimate() {
        let mut group = Group { health: ReplicaHealth::CatchingUp, ..Group::default() };
        assert_eq!(group.describe(true).1, "catching up");
        group.progress = Progress { done_bytes: 50, total_bytes: 100, bytes_per_second: 0 };
        assert_eq!(group.describe(true).1, "catching up 50 % (50 B of 100 B)");
        group.detail = "its disk has no room for the rest".to_owned();
        assert_eq!(
            group.describe(true).1,
            "catching up 50 % (50 B of 100 B): its disk has no room for the rest"
        );
    }
}
