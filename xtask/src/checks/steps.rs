//! Runs the steps of a check, counts what passed, and lists what failed.

use crate::{clock, tools};
use std::time::Duration;

/// The outcome of one or more steps.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(super) struct Outcome {
    pub(super) passed: u64,
    /// Tests and checks that were left out, and why.
    pub(super) not_run: Vec<String>,
    /// The names of failed tests with their panics, or other reasons.
    pub(super) failures: Vec<String>,
}

impl Outcome {
    pub(super) fn failed(failure: String) -> Outcome {
        Outcome { failures: vec![failure], ..Outcome::default() }
    }

    pub(super) fn not_run(what: String) -> Outcome {
        Outcome { not_run: vec![what], ..Outcome::default() }
    }

    pub(super) fn has_passed(&self) -> bool {
        self.failures.is_empty()
    }

    pub(super) fn and(mut self, other: Outcome) -> Outcome {
        self.passed += other.passed;
        self.not_run.extend(other.not_run);
        self.failures.extend(other.failures);
        self
    }

    /// Adds steps that need the earlier ones to have passed.
    pub(super) fn and_then(self, steps: impl FnOnce() -> Outcome) -> Outcome {
        if self.has_passed() { self.and(steps()) } else { self }
    }
}

/// Runs steps. The last lines show what failed, and how many tests and checks passed and failed.
pub(super) fn summarize(steps: impl FnOnce() -> Outcome) -> bool {
    let start = clock::now();
    let total = check("Rust toolchain", tools::components).and_then(steps);
    println!("\n{} in total", minutes(start.elapsed()));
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
    let start = clock::now();
    let mut outcome = run();
    let word = if outcome.has_passed() { "passed" } else { "FAILED" };
    println!("==== {name}: {word} in {}", minutes(start.elapsed()));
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

fn minutes(time: Duration) -> String {
    match time.as_secs() {
        seconds @ ..60 => format!("{seconds}.{} s", time.subsec_millis() / 100),
        seconds => format!("{} min {} s", seconds / 60, seconds % 60),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_name_their_step_and_stop_the_steps_that_depend_on_them() {
        let total = check("one", || Ok(())).and_then(|| check("two", || Err("bad".to_owned())));
        assert_eq!(total, Outcome { passed: 1, ..Outcome::failed("two: bad".to_owned()) });
        assert!(!total.and_then(|| unreachable!()).has_passed());
    }

    #[test]
    fn a_minute_has_fewer_than_60_seconds() {
        let shown = [1_240, 59_960, 61_000, 119_600].map(|ms| minutes(Duration::from_millis(ms)));
        assert_eq!(shown, ["1.2 s", "59.9 s", "1 min 1 s", "1 min 59 s"]);
    }
}
