//! Runs the steps of a check, counts what passed, and lists what failed.

use super::times::{Stopwatch, Times, minutes};
use crate::tools;

/// The outcome of one or more steps.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(super) struct Outcome {
    pub(super) passed: u64,
    /// Tests and checks that were left out, and why.
    pub(super) not_run: Vec<String>,
    /// The names of failed tests with their panics, or other reasons.
    pub(super) failures: Vec<String>,
    pub(super) times: Times,
}

impl Outcome {
    pub(super) fn failed(failure: String) -> Outcome {
        Outcome { failures: vec![failure], ..Outcome::default() }
    }

    pub(super) fn left_out(what: String) -> Outcome {
        Outcome { not_run: vec![what], ..Outcome::default() }
    }

    pub(super) fn has_passed(&self) -> bool {
        self.failures.is_empty()
    }

    pub(super) fn and(mut self, other: Outcome) -> Outcome {
        self.passed += other.passed;
        self.not_run.extend(other.not_run);
        self.failures.extend(other.failures);
        self.times.steps.extend(other.times.steps);
        self.times.tests.extend(other.times.tests);
        self
    }

    /// Adds steps that need the earlier ones to have passed.
    pub(super) fn and_then(self, steps: impl FnOnce() -> Outcome) -> Outcome {
        if self.has_passed() { self.and(steps()) } else { self }
    }
}

/// Runs steps. The last lines show where the time went, what was left out or failed, and how much passed.
pub(super) fn summarize(steps: impl FnOnce() -> Outcome) -> bool {
    let stopwatch = Stopwatch::start();
    let total = check("Rust toolchain", tools::components).and_then(steps);
    println!("{}\n", total.times.clone().table(stopwatch.read()));
    for check in &total.not_run {
        println!("NOT RUN: {check}");
    }
    for failure in &total.failures {
        println!("FAILED: {failure}");
    }
    println!("{} passed, {} failed", total.passed, total.failures.len());
    total.has_passed()
}

/// Runs a step between two headings, and puts its name before its failures.
pub(super) fn step(name: &str, run: impl FnOnce() -> Outcome) -> Outcome {
    println!("\n==== {name}");
    let stopwatch = Stopwatch::start();
    let mut outcome = run();
    let word = if outcome.has_passed() { "passed" } else { "FAILED" };
    let spent = stopwatch.read();
    println!("==== {name}: {word} in {}", minutes(spent.wall));
    outcome.times.steps.push((name.to_owned(), spent));
    for failure in &mut outcome.failures {
        *failure = format!("{name}: {failure}");
    }
    outcome
}

/// A step that counts as one check.
pub(super) fn check(name: &str, run: impl FnOnce() -> Result<(), String>) -> Outcome {
    step(name, || match run() {
        Ok(()) => Outcome { passed: 1, ..Outcome::default() },
        Err(reason) => {
            println!("{reason}");
            Outcome::failed(reason)
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_name_their_step_and_stop_the_steps_that_depend_on_them() {
        let total = check("one", || Ok(())).and_then(|| check("two", || Err("bad".to_owned())));
        assert_eq!(total.passed, 1);
        assert_eq!(total.failures, ["two: bad"]);
        assert!(!total.and_then(|| unreachable!()).has_passed());
    }
}
