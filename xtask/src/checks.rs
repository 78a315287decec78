//! `cargo xtask test`: runs all checks, step by step, and lists the failures at the end.

use crate::libtest::{self, Times};
use crate::outcome::Outcome;
use crate::{chart, clock, lint, package, released, sim, tools, workspace};
use std::panic::resume_unwind;
use std::thread;
use std::time::Duration;

/// The end-to-end tests that need the last release.
const UPGRADES: &str = "upgrade::";

/// Runs all steps, even if one fails, unless the others need it. The last lines show what failed, and how many tests
/// and checks passed and failed. Returns `true` if none failed.
pub(crate) fn run() -> bool {
    let begun = clock::now();
    let mut total = step("tools for the end-to-end tests", || check(tools::run()));
    if total.has_passed() {
        let formatted = || check(workspace::run(&mut workspace::cargo(&["fmt", "--all", "--check"])));
        total = total
            .and(step("lint: the project's own rules", || check(lint::run())))
            .and(step("format", formatted));
        let built = step("clippy, and build of the tests", || check(build()));
        let is_built = built.has_passed();
        total = total.and(built);
        if is_built {
            total = total
                .and(step("unit and property tests", unit_tests))
                .and(step("chart", || check(chart::check(&workspace::debug_program()))))
                .and(end_to_end_and_simulator());
        }
    }
    println!("\n{} in total", minutes(begun.elapsed()));
    if total.ignored > 0 {
        println!("{} tests were not run, because they are measurements", total.ignored);
    }
    for check in &total.not_run {
        println!("NOT RUN: {check}");
    }
    for failure in &total.failures {
        println!("FAILED: {failure}");
    }
    println!("{} passed, {} failed", total.passed, total.failures.len());
    total.has_passed()
}

/// Builds everything that the other steps run, and the benchmarks. If there is a warning, it fails.
fn build() -> Result<(), String> {
    workspace::run(&mut workspace::cargo_test(&["--all-targets", "--no-run", "--quiet"]))
}

/// Like the simulator's seeds, the random cases of property tests depend on the commit, so a failure can be repeated.
fn unit_tests() -> Outcome {
    let mut tests = workspace::cargo_test(&["--exclude", "quoin-e2e", "--no-fail-fast"]);
    if let Some(seed) = sim::fresh_seed() {
        println!("PROPTEST_RNG_SEED={seed}");
        tests.env("PROPTEST_RNG_SEED", seed.to_string());
    }
    libtest::run(&mut tests, Times::Hidden)
}

/// The end-to-end tests mostly wait, so the simulator runs meanwhile, and the last release is built. These get a
/// processor only when nothing else wants it, and do not disturb what the tests measure.
fn end_to_end_and_simulator() -> Outcome {
    let packaged = step("packages", || check(package::run(package::Build::Debug)));
    let is_packaged = packaged.has_passed();
    thread::scope(|scope| {
        let simulator = scope.spawn(sim::check);
        let release = released::is_in_history().then(|| scope.spawn(released::build));
        let run = |filter: &[&str]| match is_packaged {
            true => end_to_end(filter),
            false => Outcome::failed("not run, as the build failed".to_owned()),
        };
        let tested = step("end-to-end tests", || run(&["--skip", UPGRADES]));
        let upgraded = release.map_or_else(without_history, |release| {
            step("upgrade from the last release", || {
                let built = check(release.join().unwrap_or_else(|panic| resume_unwind(panic)));
                if built.has_passed() { run(&[UPGRADES]) } else { built }
            })
        });
        let simulated = step("simulator: known and fresh seeds", || {
            let (output, result) = simulator.join().unwrap_or_else(|panic| resume_unwind(panic));
            print!("{output}");
            check(result)
        });
        packaged.and(tested).and(upgraded).and(simulated)
    })
}

fn without_history() -> Outcome {
    let why =
        format!("the upgrade from {}, which this checkout lacks (`git fetch --unshallow`)", released::COMMIT);
    Outcome { not_run: vec![why], ..Outcome::default() }
}

/// One test at a time, because they measure.
fn end_to_end(filter: &[&str]) -> Outcome {
    let arguments = ["--test", "e2e", "--", "--test-threads=1", "--show-output"];
    libtest::run(workspace::cargo_test(&arguments).args(filter), Times::Shown)
}

/// Runs a single step.
pub(crate) fn report(name: &str, run: impl FnOnce() -> Result<(), String>) -> bool {
    step(name, || check(run())).has_passed()
}

fn step(name: &str, run: impl FnOnce() -> Outcome) -> Outcome {
    println!("\n==== {name}");
    let begun = clock::now();
    let mut outcome = run();
    let word = if outcome.has_passed() { "passed" } else { "FAILED" };
    println!("==== {name}: {word} in {}", minutes(begun.elapsed()));
    for failure in &mut outcome.failures {
        *failure = format!("{name}: {failure}");
    }
    outcome
}

fn check(result: Result<(), String>) -> Outcome {
    match result {
        Ok(()) => Outcome { passed: 1, ..Outcome::default() },
        Err(reason) => {
            println!("{reason}");
            Outcome::failed(reason)
        }
    }
}

fn minutes(time: Duration) -> String {
    let seconds = time.as_secs_f64();
    if seconds < 60.0 {
        format!("{seconds:.1} s")
    } else {
        format!("{} min {:.0} s", (seconds / 60.0).floor(), seconds % 60.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_name_their_step() {
        let total = step("one", || check(Ok(()))).and(step("two", || Outcome::failed("bad".to_owned())));
        assert_eq!(total, Outcome { passed: 1, ..Outcome::failed("two: bad".to_owned()) });
        assert!(!total.has_passed() && Outcome::default().has_passed());
        assert_eq!(minutes(Duration::from_secs(61)), "1 min 1 s");
    }
}
