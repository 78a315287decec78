//! `cargo xtask test`: runs all checks, step by step, and lists the failures at the end.

use crate::libtest::{self, Times};
use crate::outcome::Outcome;
use crate::threads::join;
use crate::{chart, clock, end_to_end, lint, one_crate, package, released, sim, tools, workspace};
use std::thread;
use std::time::Duration;

/// Runs all steps, even if one fails, unless the others need it. Returns `true` if none failed.
pub(crate) fn run() -> bool {
    summarize(|| {
        let formatted = || check(workspace::run(&mut workspace::cargo(&["fmt", "--all", "--check"])));
        let linted =
            step("lint: the project's own rules", || check(lint::run())).and(step("format", formatted));
        let prepared = prepare();
        let tested = if prepared.has_passed() { test() } else { Outcome::default() };
        linted.and(prepared).and(tested)
    })
}

/// The same as [`run`] for one crate, and perhaps only some of its tests.
pub(crate) fn run_for(name: &str, filter: Option<&str>) -> bool {
    summarize(|| one_crate::run(name, filter))
}

/// Runs steps. The last lines show what failed, and how many tests and checks passed and failed.
fn summarize(steps: impl FnOnce() -> Outcome) -> bool {
    let begun = clock::now();
    let mut total = step("parts of the Rust toolchain", || check(tools::components()));
    if total.has_passed() {
        total = total.and(steps());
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

/// Builds the tests, and downloads their tools meanwhile.
fn prepare() -> Outcome {
    thread::scope(|scope| {
        let tools = scope.spawn(|| tools::all());
        let built = step("clippy, and build of the tests", || check(build()));
        built.and(step("tools for the end-to-end tests", || check(join(tools))))
    })
}

/// Builds everything that the other steps run, and the benchmarks. If there is a warning, it fails.
fn build() -> Result<(), String> {
    workspace::run(&mut workspace::cargo_test(&["--all-targets", "--no-run", "--quiet"]))
}

fn unit_tests() -> Outcome {
    libtest::run(&mut workspace::cargo_test(&["--exclude", "quoin-e2e", "--no-fail-fast"]), Times::Hidden)
}

/// Many tests mostly wait, so the simulator runs meanwhile, and the last release is built. These get a processor only
/// when nothing else wants it, and do not disturb what the tests measure.
fn test() -> Outcome {
    thread::scope(|scope| {
        let simulator = scope.spawn(sim::check);
        let before = step("unit and property tests", unit_tests)
            .and(step("chart", || check(chart::check(&workspace::built("quoin")))));
        let packaged = step("packages", || check(package::run(package::Build::Debug)));
        // Only now are the program's dependencies built as the release needs them.
        let release = released::is_in_history().then(|| scope.spawn(released::build));
        let is_packaged = packaged.has_passed();
        let run = |tests: fn() -> Outcome| match is_packaged {
            true => tests(),
            false => Outcome::failed("not run, as the build failed".to_owned()),
        };
        let tested = step("end-to-end tests, side by side", || run(end_to_end::untimed))
            .and(step("end-to-end tests that measure time", || run(end_to_end::timed)));
        let upgraded = release.map_or_else(without_history, |release| {
            step("upgrade from the last release", || {
                let built = check(join(release));
                if !built.has_passed() {
                    return built;
                }
                run(end_to_end::upgrades).and(check(chart::check_older(&released::program())))
            })
        });
        let simulated = step("simulator", || {
            let (output, result) = join(simulator);
            print!("{output}");
            check(result)
        });
        before.and(packaged).and(tested).and(upgraded).and(simulated)
    })
}

fn without_history() -> Outcome {
    let why =
        format!("the upgrade from {}, which this checkout lacks (`git fetch --unshallow`)", released::COMMIT);
    Outcome { not_run: vec![why], ..Outcome::default() }
}

/// Runs a single step.
pub(crate) fn report(name: &str, run: impl FnOnce() -> Result<(), String>) -> bool {
    step(name, || check(run())).has_passed()
}

pub(crate) fn step(name: &str, run: impl FnOnce() -> Outcome) -> Outcome {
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

pub(crate) fn check(result: Result<(), String>) -> Outcome {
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
