//! `cargo xtask test`: runs the checks, step by step, and lists the failures at the end. The functions that run them
//! return `true` if none failed.

mod changed;
mod checkout;
pub(crate) mod coverage;
mod end_to_end;
mod groups;
mod nextest;
mod one_crate;
mod parts;
pub(crate) mod perl;
pub(crate) mod python;
mod record;
pub(crate) mod script;
pub(crate) mod shell;
mod steps;
mod times;
pub(crate) mod workflows;

pub(crate) use groups::Group;

use crate::threads::join;
use crate::tools::{self, conda};
use crate::{lint, workspace};
use parts::Part;
use record::Record;
use std::fmt::Display;
use std::thread;
use steps::{Outcome, check, summarize};

/// Runs everything that belongs to no group.
pub(crate) fn run_ordinary() -> bool {
    let left_out = format!("the slow groups, for `--changed` and `--group`: {}", names(Group::all()));
    summarize(|| run_parts(&[Part::Ordinary], open_record().ok().as_ref()).and(Outcome::left_out(left_out)))
}

pub(crate) fn run_groups(groups: &[Group]) -> bool {
    let parts = Vec::from_iter(Group::all().filter(|group| groups.contains(group)).map(Part::Group));
    summarize(|| run_parts(&parts, open_record().ok().as_ref()))
}

/// Runs the groups that cover what has changed since `base`.
pub(crate) fn run_changed(base: Option<&str>) -> bool {
    match changed::groups(base) {
        Ok(groups) if groups.is_empty() => {
            println!("no slow group covers them, so there is nothing to run");
            true
        }
        Ok(groups) => run_groups(&groups),
        Err(reason) => {
            eprintln!("{reason}");
            false
        }
    }
}

/// Runs all parts that have not passed on this commit yet. Whatever cannot run here counts as a failure.
pub(crate) fn run_all() -> bool {
    let record =
        open_record().inspect_err(|why| println!("this run cannot resume or be resumed: {why}")).ok();
    let is_left = |part: &Part| !record.as_ref().is_some_and(|record| record.has(*part));
    let (left, passed): (Vec<Part>, Vec<Part>) = Part::all().partition(is_left);
    if !passed.is_empty() {
        println!("skipped, because they have passed on this commit: {}", names(passed));
    }
    let has_passed = summarize(|| {
        let mut outcome = run_parts(&left, record.as_ref());
        if !outcome.not_run.is_empty() {
            outcome.failures.push("not everything has run".to_owned());
        }
        outcome
    });
    let Some(record) = &record else { return has_passed };
    let left = names(Part::all().filter(is_left));
    if left.is_empty() {
        println!("all parts have passed on commit {}", record.commit());
    } else {
        println!("still to pass on commit {}: {left}", record.commit());
    }
    has_passed && left.is_empty()
}

fn open_record() -> Result<Record, String> {
    Record::open(&workspace::root(), &workspace::target())
}

/// Builds once, and then runs one part after the other, even if one fails. One that cannot run here is a failure.
fn run_parts(parts: &[Part], record: Option<&Record>) -> Outcome {
    let mut outcome = Outcome::default();
    let mut possible = Vec::new();
    for part in parts {
        match part.obstacle() {
            Some(why) => outcome.failures.push(format!("{part} cannot run here: it {why}")),
            None => possible.push(*part),
        }
    }
    if possible.is_empty() {
        return outcome;
    }
    // They belong to the ordinary run, but need not wait for the build, or for its success.
    let mut lints = possible.contains(&Part::Ordinary).then(lints);
    let built = prepare().and_then(|| {
        possible.iter().fold(Outcome::default(), |total, part| {
            let own = lints.take_if(|_| *part == Part::Ordinary).unwrap_or_default().and(part.run());
            if let Some(Err(why)) = record.map(|record| record.note(*part, &own)) {
                println!("the result of {part} is not recorded: {why}");
            }
            total.and(own)
        })
    });
    outcome.and(lints.unwrap_or_default()).and(built)
}

fn lints() -> Outcome {
    check("the project's own lints", lint::run)
        .and(check("format", || workspace::run(&mut workspace::cargo(&["fmt", "--all", "--check"]))))
}

fn names(parts: impl IntoIterator<Item = impl Display>) -> String {
    Vec::from_iter(parts.into_iter().map(|part| part.to_string())).join(", ")
}

/// Prints the groups' names if all can run here. Then the ordinary run and the soak have all that they need, too.
pub(crate) fn list_groups() -> bool {
    let obstacles =
        Vec::from_iter(Group::all().filter_map(|group| Some(format!("{group}: {}", group.obstacle()?))));
    if !obstacles.is_empty() {
        eprintln!("these groups cannot run here:\n{}", obstacles.join("\n"));
        return false;
    }
    println!("{}", serde_json::Value::from_iter(Group::all().map(|group| group.to_string())));
    true
}

/// Checks one crate, and perhaps only some of its tests.
pub(crate) fn run_for(name: &str, filter: Option<&str>) -> bool {
    summarize(|| one_crate::run(name, filter))
}

/// Runs a single step.
pub(crate) fn report(name: &str, run: impl FnOnce() -> Result<(), String>) -> bool {
    check(name, run).has_passed()
}

/// Checks the licenses, versions and sources of the dependencies against `deny.toml`. Advisories are left out, because
/// they need the network, and a new one would fail an unrelated change.
pub(crate) fn deny() -> Result<(), String> {
    cargo_deny(&["licenses", "bans", "sources"])
}

pub(crate) fn advisories() -> Result<(), String> {
    cargo_deny(&["advisories"])
}

fn cargo_deny(checks: &[&str]) -> Result<(), String> {
    conda::DENY.provide()?;
    let mut command = workspace::in_root(conda::DENY.command());
    workspace::run(command.args(["--workspace", "--locked", "check"]).args(checks))
}

/// Builds everything that the other steps run, and the benchmarks, and fetches the tools meanwhile. A warning fails the
/// build.
fn prepare() -> Outcome {
    thread::scope(|scope| {
        let tools = scope.spawn(tools::for_full_run);
        let mut build = workspace::full_build(&["test", "--all-targets", "--no-run"]);
        check("build and clippy", || workspace::run(&mut build)).and(check("tools", || join(tools)))
    })
}

/// Makes the build of the full run, for other tasks that use it.
pub(crate) fn build() -> Result<(), String> {
    let outcome = check("Rust toolchain", tools::components).and_then(prepare);
    if outcome.has_passed() { Ok(()) } else { Err(outcome.failures.join("\n")) }
}
