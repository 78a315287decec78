//! Runs tests with cargo-nextest, and reads its report. `.config/nextest.toml` says how they run.

use super::steps::Outcome;
use crate::tools::conda::NEXTEST;
use crate::workspace;
use std::fs;
use std::process::Command;
use std::time::Duration;

/// How much of a panic's message is kept with the name of its test, because the end of a long log is what people see.
const REASON_LINES_MAX: usize = 4;
const REASON_COLUMNS_MAX: usize = 600;

/// Runs the tests that `select` chooses by adding its arguments to a command of nextest. Selecting none is a failure.
pub(super) fn run(select: impl Fn(&mut Command) -> &mut Command) -> Outcome {
    try_run(select, Ignored::Report).unwrap_or_else(Outcome::failed)
}

/// The same as [`run`], including those that are marked as ignored.
pub(super) fn run_ignored(select: impl Fn(&mut Command) -> &mut Command) -> Outcome {
    try_run(select, Ignored::Run).unwrap_or_else(Outcome::failed)
}

/// What happens to the selected tests that are marked as ignored.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Ignored {
    Report,
    Run,
}

fn try_run(select: impl Fn(&mut Command) -> &mut Command, ignored: Ignored) -> Result<Outcome, String> {
    let profile = profile();
    let nextest = |arguments: &[&str]| {
        let mut command = workspace::in_root(NEXTEST.command());
        select(command.arg("nextest").args(arguments).args(["--profile", profile]));
        command
    };
    let report = workspace::root().join("target/nextest").join(profile).join("junit.xml");
    // An earlier run's report must not pass for this one's.
    if report.exists() {
        fs::remove_file(&report).map_err(workspace::at(&report))?;
    }
    let mut tests = nextest(&["run"]);
    tests.args((ignored == Ignored::Run).then_some("--run-ignored=all"));
    if std::env::var_os("NEXTEST_TEST_THREADS").is_none() {
        // Many tests mostly wait, so it takes two to keep a processor busy.
        let processors = crate::threads::processors();
        tests.env("NEXTEST_TEST_THREADS", (2 * processors).to_string());
    }
    let status = workspace::run(&mut tests);
    if !report.exists() {
        status.clone()?;
    }
    let mut outcome = read_report(&workspace::read(&report)?).map_err(workspace::at(&report))?;
    if outcome == Outcome::default() {
        return Err("no test was selected".to_owned());
    }
    if outcome.has_passed() {
        outcome.failures.extend(status.err());
    }
    if ignored == Ignored::Run {
        return Ok(outcome);
    }
    match workspace::output(&mut nextest(&["list", "--run-ignored=only", "--message-format=oneline"])) {
        Ok(ignored) => outcome.not_run.extend(ignored.lines().map(|test| format!("{test} (ignored)"))),
        Err(reason) => outcome.failures.push(reason),
    }
    Ok(outcome)
}

fn profile() -> &'static str {
    let wrapper = workspace::root().join("xtask/scripts/own-network.sh");
    match workspace::output(Command::new(wrapper).arg("true")) {
        Ok(_) => "isolated",
        Err(reason) => {
            println!("no network namespaces, so tests with servers run one at a time: {reason}");
            "default"
        }
    }
}

/// Counts the tests in a JUnit report.
fn read_report(xml: &str) -> Result<Outcome, roxmltree::Error> {
    let report = roxmltree::Document::parse(xml)?;
    let mut outcome = Outcome::default();
    for test in report.descendants().filter(|node| node.has_tag_name("testcase")) {
        let [program, name] = ["classname", "name"].map(|key| test.attribute(key).unwrap_or_default());
        let time = test
            .attribute("time")
            .and_then(|seconds| Duration::try_from_secs_f64(seconds.parse().ok()?).ok());
        outcome.times.tests.extend(time.map(|time| (format!("{program} {name}"), time)));
        let child = |tag| test.children().find(|node| node.has_tag_name(tag));
        if let Some(failure) = child("failure").or_else(|| child("error")) {
            let reason = failure.text().or(failure.attribute("type")).unwrap_or_default();
            outcome.failures.push(format!("{program} {name}{}", shortened(reason)));
        } else if child("skipped").is_none() {
            outcome.passed += 1;
        }
    }
    Ok(outcome)
}

/// The first lines of a reason, each indented on a new line.
fn shortened(reason: &str) -> String {
    let is_message = |line: &&str| !line.starts_with("note: ") && *line != "stack backtrace:";
    let lines = reason.trim().lines().take_while(is_message).take(REASON_LINES_MAX);
    lines.flat_map(|line| "\n  ".chars().chain(line.chars().take(REASON_COLUMNS_MAX))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const REPORT: &str = r#"<?xml version="1.0" encoding="UTF-8"?>
<testsuites name="nextest-run">
    <testsuite name="a::suite">
        <testcase name="passes" classname="a::suite" time="1.5"><system-out>FAILED</system-out></testcase>
        <testcase name="is_ignored" classname="a::suite"><skipped/></testcase>
        <testcase name="panics" classname="a::suite">
            <failure type="test failure with exit code 101">thread &apos;panics&apos; panicked at a.rs:3:5:
1 &lt; 2
note: run with `RUST_BACKTRACE=1` environment variable to display a backtrace</failure>
        </testcase>
    </testsuite>
    <testsuite name="b">
        <testcase name="hangs" classname="b"><failure type="test timeout"/></testcase>
        <testcase name="cannot_start" classname="b"><error type="execution failure"/></testcase>
    </testsuite>
</testsuites>"#;

    #[test]
    fn tests_are_counted_and_failures_are_explained() {
        let outcome = read_report(REPORT).unwrap();
        assert_eq!(outcome.passed, 1);
        assert_eq!(outcome.times.tests, [("a::suite passes".to_owned(), Duration::from_millis(1500))]);
        assert_eq!(
            outcome.failures,
            [
                "a::suite panics\n  thread 'panics' panicked at a.rs:3:5:\n  1 < 2",
                "b hangs\n  test timeout",
                "b cannot_start\n  execution failure"
            ]
        );
        assert!(read_report(&REPORT[..REPORT.len() / 2]).is_err());
    }
}
