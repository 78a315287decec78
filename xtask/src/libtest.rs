//! Runs `cargo test`, passes its output on, counts the tests, and collects which failed and why.

use crate::clock;
use crate::outcome::Outcome;
use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};
use std::time::Instant;

/// How much of a panic's message is kept with the name of its test: lines, and characters in each.
const REASON_MAX: (usize, usize) = (4, 600);

/// Whether to show how long each test took.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Times {
    Shown,
    Hidden,
}

/// Runs `cargo test`, passes its output on, and counts the tests. A run that fails without naming a test counts as one
/// failure.
pub(crate) fn run(command: &mut Command, times: Times) -> Outcome {
    run_into(command, times, &mut std::io::stdout())
}

/// The same for any program with tests, and another place for its output.
pub(crate) fn run_into(command: &mut Command, times: Times, shown: &mut impl Write) -> Outcome {
    let mut child = match command.stdout(Stdio::piped()).spawn() {
        Ok(child) => child,
        Err(error) => return Outcome::failed(format!("the tests cannot be started: {error}")),
    };
    let mut reading = Reading::new(times);
    for line in child.stdout.take().into_iter().flat_map(|stdout| BufReader::new(stdout).split(b'\n')) {
        let Ok(line) = line else { break };
        reading.line(&String::from_utf8_lossy(&line), shown);
    }
    let read = reading.outcome;
    match child.wait() {
        // A line that looked like a failure was printed by a test.
        Ok(status) if status.success() => Outcome { failures: Vec::new(), ..read },
        Ok(_) if !read.has_passed() => read,
        Ok(status) => read.and(Outcome::failed(format!("the tests: {status}"))),
        Err(error) => read.and(Outcome::failed(format!("the tests: {error}"))),
    }
}

/// The state of reading the output.
struct Reading {
    times: Times,
    outcome: Outcome,
    last: Instant,
    /// Whether the previous line was a heading, either of a list of tests or of their output.
    headed: bool,
    /// Whether this is in a list of tests, whose results were already shown.
    in_list: bool,
    /// The failure whose output this is, until its reason is complete.
    explains: Option<usize>,
}

impl Reading {
    fn new(times: Times) -> Reading {
        Reading {
            times,
            outcome: Outcome::default(),
            last: clock::now(),
            headed: false,
            in_list: false,
            explains: None,
        }
    }

    fn line(&mut self, line: &str, shown: &mut impl Write) {
        if let Some(counts) = summary(line) {
            self.outcome = std::mem::take(&mut self.outcome).and(counts);
        }
        if let Some(name) = failure(line) {
            self.outcome.failures.push(name.to_owned());
        }
        self.note_reason(line);
        if self.is_news(line) {
            self.show(line, shown);
        }
        self.last = clock::now();
    }

    /// Adds the first panic of a failed test to its name, because the end of a long log is what people see.
    fn note_reason(&mut self, line: &str) {
        let failures = &mut self.outcome.failures;
        if let Some(name) = line.strip_prefix("---- ").and_then(|rest| rest.strip_suffix(" stdout ----")) {
            self.explains =
                failures.iter().position(|failed| failed.trim_end_matches(" - should panic") == name);
            return;
        }
        let Some(failure) = self.explains.map(|index| &mut failures[index]) else { return };
        let (kept, (lines, characters)) = (failure.lines().count() - 1, REASON_MAX);
        let is_after_message = line.is_empty() || line.starts_with("note: ") || line == "stack backtrace:";
        if kept == lines || (kept > 0 && is_after_message) {
            self.explains = None;
        } else if kept > 0 || line.contains(" panicked at ") {
            failure.extend("\n  ".chars().chain(line.chars().take(characters)));
        }
    }

    /// Whether a line has anything that was not shown yet.
    fn is_news(&mut self, line: &str) -> bool {
        if line == "successes:" || line == "failures:" {
            self.headed = true;
            return false;
        }
        let starts_list = std::mem::take(&mut self.headed) && line.starts_with("    ");
        self.in_list = (self.in_list || starts_list) && !line.is_empty();
        !self.in_list
    }

    fn show(&self, line: &str, shown: &mut impl Write) {
        let is_result =
            line.starts_with("test ") && (line.ends_with("... ok") || line.ends_with("... FAILED"));
        // If the output cannot be written, there is still the exit code.
        let _ = if is_result && self.times == Times::Shown {
            writeln!(shown, "{line} ({:.1} s)", self.last.elapsed().as_secs_f64())
        } else {
            writeln!(shown, "{line}")
        };
    }
}

/// The name of the failed test, from a line like `test module::name ... FAILED`.
fn failure(line: &str) -> Option<&str> {
    line.strip_prefix("test ")?.strip_suffix(" ... FAILED")
}

/// The numbers of passed and ignored tests, from a line like `test result: ok. 12 passed; 0 failed; 1 ignored; …`.
/// Failed tests were named before.
fn summary(line: &str) -> Option<Outcome> {
    let rest = line.strip_prefix("test result: ")?;
    let number = |what: &str| {
        let (before, _) = rest.split_once(what)?;
        before.trim_end().rsplit(' ').next()?.parse().ok()
    };
    Some(Outcome {
        passed: number(" passed")?,
        ignored: number(" ignored")?,
        failures: Vec::new(),
        not_run: Vec::new(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const RUN: &str = "
running 3 tests
test good::one ... ok
test bad::two ... FAILED
test bad::three - should panic ... FAILED

successes:

---- good::one stdout ----
12 k/s


successes:
    good::one

failures:

---- bad::two stdout ----

thread 'bad::two' panicked at tests/bad.rs:3:5:
the answer is 42
note: run with `RUST_BACKTRACE=1` environment variable to display a backtrace

failures:
    bad::two
    bad::three - should panic

test result: FAILED. 1 passed; 2 failed; 4 ignored; 0 measured; 0 filtered out; finished in 0.10s
";

    #[test]
    fn tests_are_counted_and_failed_ones_explained_and_lists_are_left_out() {
        let (mut reading, mut shown) = (Reading::new(Times::Hidden), Vec::new());
        RUN.lines().for_each(|line| reading.line(line, &mut shown));
        let two = "bad::two\n  thread 'bad::two' panicked at tests/bad.rs:3:5:\n  the answer is 42";
        let failures = [two, "bad::three - should panic"].map(str::to_owned).to_vec();
        assert_eq!(reading.outcome, Outcome { passed: 1, ignored: 4, failures, not_run: Vec::new() });
        let shown = String::from_utf8(shown).unwrap();
        assert!(shown.contains("\n12 k/s\n") && shown.contains("\nthe answer is 42\n"), "{shown}");
        assert!(!shown.contains("    "), "{shown}");
        assert!(shown.contains("\ntest result"), "{shown}");
    }
}
