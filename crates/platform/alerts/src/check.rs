//! A status as the Nagios Plugin Development Guidelines want it: one line, and an exit code.

use crate::problem::{Problem, Rank, one_line, summary};
use quoin_api::v1::ClusterStatus;
use serde::Serialize;

/// The states of Nagios, with their exit codes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Level {
    /// Nothing is wrong.
    Ok = 0,
    /// The cluster is healthy, but has warnings.
    Warning = 1,
    /// It is not healthy, or its managers do not answer.
    Critical = 2,
    /// It could not be asked.
    Unknown = 3,
}

impl Level {
    pub(crate) fn of<'a>(problems: impl IntoIterator<Item = &'a Problem>) -> Self {
        match problems.into_iter().map(|problem| problem.rank).min() {
            None => Self::Ok,
            Some(Rank::Notable) => Self::Warning,
            Some(Rank::Stalled | Rank::Endangered) => Self::Critical,
        }
    }

    /// Its name in capitals.
    pub const fn label(self) -> &'static str {
        match self {
            Self::Ok => "OK",
            Self::Warning => "WARNING",
            Self::Critical => "CRITICAL",
            Self::Unknown => "UNKNOWN",
        }
    }
}

/// The result of `quoin status --check`.
#[derive(Debug, Serialize)]
pub struct Check {
    /// The state.
    pub level: Level,
    text: String,
    problems: Option<usize>,
    warnings: Option<usize>,
}

impl Check {
    /// Judges a status.
    pub fn of(status: &ClusterStatus) -> Self {
        let all = Problem::all_of(status);
        let warnings = all.iter().filter(|problem| problem.rank == Rank::Notable).count();
        let verdict = status.verdict.as_ref().map_or("the cluster is healthy", |verdict| &verdict.text);
        Self {
            level: Level::of(&all),
            text: summary(&all).unwrap_or_else(|| one_line(verdict)),
            problems: Some(all.len() - warnings),
            warnings: Some(warnings),
        }
    }

    /// Says why there is no status.
    pub fn without_status(level: Level, reason: &str) -> Self {
        Self { level, text: one_line(reason), problems: None, warnings: None }
    }

    /// The line. Nagios takes everything after its first `|` for performance data.
    pub fn line(&self) -> String {
        let counts = self.problems.zip(self.warnings);
        let data = counts.map(|(problems, warnings)| format!(" | problems={problems} warnings={warnings}"));
        format!("QUOIN {}: {}{}\n", self.level.label(), self.text.replace('|', "/"), data.unwrap_or_default())
    }
}
