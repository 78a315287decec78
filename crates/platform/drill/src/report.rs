//! What a drill has found, and its verdict.

use crate::Fault;
use std::time::Duration;

/// How a drill or a step has ended, from best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Verdict {
    /// All is well.
    Passed,
    /// Nothing has gone wrong, but nothing is proven.
    Inconclusive,
    /// A request has taken longer than the user allows.
    TooSlow,
    /// A request or a command has failed, or the cluster has not recovered.
    Failed,
    /// Data is wrong or lost.
    WrongData,
}

impl Verdict {
    /// Its name in JSON.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Passed => "passed",
            Self::Inconclusive => "inconclusive",
            Self::TooSlow => "too_slow",
            Self::Failed => "failed",
            Self::WrongData => "wrong_data",
        }
    }

    /// The worst of these troubles.
    pub fn of<'a>(troubles: impl IntoIterator<Item = &'a Trouble>) -> Self {
        troubles.into_iter().map(|trouble| trouble.verdict).max().unwrap_or(Self::Passed)
    }

    /// This verdict, with its reason.
    pub fn because(self, text: impl Into<String>) -> Trouble {
        Trouble { verdict: self, text: text.into() }
    }
}

/// A reason not to pass.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Trouble {
    /// How bad it is.
    pub verdict: Verdict,
    /// For people. It may have several lines.
    pub text: String,
}

/// What the load has seen in a step.
#[derive(Clone, Copy, Default, Debug)]
pub struct Figures {
    /// How many requests were answered.
    pub requests: u64,
    /// The longest wait for an answer.
    pub longest: Duration,
    /// The longest of the waits that still last.
    pub waiting: Duration,
    /// How many connections have broken. A [`Step`] that is meant to break them counts none.
    pub disconnects: u64,
    /// Whether an attachment was lossy (rule A2).
    pub is_lossy: bool,
}

/// What has become of a step.
#[derive(Clone, Default, Debug)]
pub struct Step {
    /// What it does.
    pub title: String,
    /// Why it was left out.
    pub skipped: Option<String>,
    /// Its fault, if one was attempted.
    pub fault: Option<Fault>,
    /// Whether that had its effect (rule Q2).
    pub is_noticed: bool,
    /// What the load has seen.
    pub figures: Figures,
    /// The time from the end of the fault, or the start of the move, until the cluster was healthy.
    pub healthy_after: Option<Duration>,
    /// Whether all data was read and found right, on every copy.
    pub is_verified: bool,
    /// Why it has not passed.
    pub troubles: Vec<Trouble>,
}

/// What has become of a drill.
#[derive(Clone, Default, Debug)]
pub struct Outcome {
    /// The steps that have ended.
    pub steps: Vec<Step>,
    /// Each storage node, with the reason if its disk was not tested.
    pub disks: Vec<(String, Option<&'static str>)>,
    /// The troubles that belong to no step.
    pub troubles: Vec<Trouble>,
}

impl Outcome {
    /// All troubles, worst first. Those of steps begin with their titles.
    pub fn all_troubles(&self) -> Vec<Trouble> {
        let mut all = Vec::new();
        for Step { title, troubles, .. } in &self.steps {
            all.extend(troubles.iter().map(|one| one.verdict.because(format!("{title}: {}", one.text))));
        }
        let is_new = |one: &&Trouble| self.steps.iter().all(|step| !step.troubles.contains(one));
        all.extend(self.troubles.iter().filter(is_new).cloned());
        all.sort_by_key(|trouble| std::cmp::Reverse(trouble.verdict));
        all
    }

    /// The verdict.
    pub fn verdict(&self) -> Verdict {
        Verdict::of(&self.all_troubles())
    }
}
