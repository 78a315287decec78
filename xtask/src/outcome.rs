//! The outcome of checks: how many passed, and which failed.

/// The outcome of one or more steps.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct Outcome {
    pub(crate) passed: u64,
    /// Tests marked `#[ignore]`: measurements, not checks.
    pub(crate) ignored: u64,
    /// Checks that cannot be made here, and why.
    pub(crate) not_run: Vec<String>,
    /// The names of failed tests with their panics, or other reasons.
    pub(crate) failures: Vec<String>,
}

impl Outcome {
    pub(crate) fn failed(failure: String) -> Outcome {
        Outcome { failures: vec![failure], ..Outcome::default() }
    }

    pub(crate) fn has_passed(&self) -> bool {
        self.failures.is_empty()
    }

    pub(crate) fn and(mut self, other: Outcome) -> Outcome {
        self.passed += other.passed;
        self.ignored += other.ignored;
        self.not_run.extend(other.not_run);
        self.failures.extend(other.failures);
        self
    }
}
