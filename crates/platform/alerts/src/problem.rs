//! The causes of a status, in the form in which they are compared, remembered and sent.

use quoin_api::v1::{Cause, ClusterStatus, FindingRank};
use serde::{Deserialize, Serialize};

/// A line of a mail has at most 998 bytes (RFC 5322, 2.1.1), and older versions of NRPE pass on 1,024.
const LINE_BYTES_MAX: usize = 600;

/// How bad a problem is, the worst first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Rank {
    /// Clients are waiting.
    Stalled,
    /// The next failure may make them wait.
    Endangered,
    /// Somebody should look at it.
    Notable,
}

/// Something that is wrong.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Problem {
    /// It stays the same while the text's times and counts change.
    pub(crate) key: String,
    pub(crate) rank: Rank,
    pub(crate) text: String,
    pub(crate) advice: Option<String>,
    /// Its machine is in maintenance, and no client waits.
    #[serde(skip)]
    pub(crate) is_expected: bool,
}

impl Problem {
    /// A problem with this key. The advice may be empty.
    pub fn new(key: &str, rank: Rank, text: &str, advice: &str) -> Self {
        let advice = Some(one_line(advice)).filter(|advice| !advice.is_empty());
        Self { key: one_line(key), rank, text: one_line(text), advice, is_expected: false }
    }

    /// Those of a cluster, the worst first.
    pub fn all_of(status: &ClusterStatus) -> Vec<Self> {
        let is_expected = |cause: &Cause| {
            cause.rank() != FindingRank::Stalled
                && status.machines.iter().any(|one| one.name == cause.machine && one.maintenance_ms > 0)
        };
        let problem = |cause| Self { is_expected: is_expected(cause), ..Self::from(cause) };
        let mut all: Vec<Self> = status.causes.iter().map(problem).collect();
        if !status.healthy && all.iter().all(|problem| problem.rank == Rank::Notable) {
            all.push(Self::new("unhealthy", Rank::Endangered, "the cluster is not healthy", ""));
        }
        all.sort_by_key(|problem| problem.rank);
        all
    }

    /// Whether the list has it, however bad it is there.
    pub(crate) fn is_in(&self, list: &[Self]) -> bool {
        list.iter().any(|other| other.key == self.key)
    }

    /// Whether the other one is the same, and as bad.
    pub(crate) fn is_like(&self, other: &Self) -> bool {
        self.key == other.key && self.rank == other.rank
    }
}

impl From<&Cause> for Problem {
    fn from(cause: &Cause) -> Self {
        let rank = match cause.rank() {
            FindingRank::Stalled => Rank::Stalled,
            FindingRank::Endangered | FindingRank::Unspecified => Rank::Endangered,
            FindingRank::Notable => Rank::Notable,
        };
        Self::new(&cause.key, rank, &cause.text, &cause.advice)
    }
}

/// Texts contain names and errors from other machines, which must not be able to begin a line.
pub(crate) fn one_line(text: &str) -> String {
    let words = text.split(|c: char| c.is_whitespace() || c.is_control()).filter(|word| !word.is_empty());
    shortened(words.collect::<Vec<_>>().join(" "), LINE_BYTES_MAX)
}

pub(crate) fn shortened(mut text: String, bytes_max: usize) -> String {
    if text.len() > bytes_max {
        text.truncate(text.floor_char_boundary(bytes_max - 3));
        text.push_str("...");
    }
    text
}

/// The first of some problems, and how many more there are.
pub(crate) fn summary(problems: &[Problem]) -> Option<String> {
    Some(match problems.split_first()? {
        (first, []) => first.text.clone(),
        (first, more) => format!("{} (and {} more)", first.text, more.len()),
    })
}
