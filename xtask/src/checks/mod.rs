//! `cargo xtask test`: runs the checks, step by step, and lists the failures at the end.

mod groups;
mod nextest;
mod one_crate;
pub(crate) mod perl;
pub(crate) mod python;
pub(crate) mod script;
pub(crate) mod shell;
mod steps;
mod times;
pub(crate) mod workflows;

pub(crate) use groups::{Group, Selection};

use crate::package::{self, Build};
use crate::release::trial;
use crate::threads::join;
use crate::tools::{self, conda};
use crate::workspace::{self, PROFILE};
use crate::{chart, lint, mutants, released, sim, site};
use clap::ValueEnum;
use std::process::Command;
use std::thread;
use steps::{Outcome, check, step, summarize};

/// Runs all steps, even if one fails, unless the others need it. Returns `true` if none failed.
pub(crate) fn run(mut selection: Selection) -> bool {
    summarize(|| {
        let left_out = selection.left_out().into_iter().filter(|_| selection.has_ordinary);
        let mut outcome =
            Outcome { not_run: left_out.map(|group| group.to_string()).collect(), ..Outcome::default() };
        selection.groups.retain(|group| {
            let obstacle = obstacle(*group);
            outcome.not_run.extend(obstacle.map(|why| format!("{group}: {why}")));
            obstacle.is_none()
        });
        if !selection.has_ordinary && selection.groups.is_empty() {
            return outcome.and(Outcome::failed("none of these groups can run here".to_owned()));
        }
        if selection.has_ordinary {
            outcome = outcome
                .and(check("the project's own lints", lint::run))
                .and(check("format", || workspace::run(&mut workspace::cargo(&["fmt", "--all", "--check"]))));
        }
        outcome.and(prepare().and_then(|| test(&selection)))
    })
}

/// Prints the groups' names if all can run here. Then the ordinary run and the soak have all that they need, too.
pub(crate) fn list_groups() -> bool {
    let groups = Group::value_variants();
    let obstacles =
        Vec::from_iter(groups.iter().filter_map(|group| Some(format!("{group}: {}", obstacle(*group)?))));
    if !obstacles.is_empty() {
        eprintln!("these groups cannot run here:\n{}", obstacles.join("\n"));
        return false;
    }
    let names = groups.iter().filter_map(Group::to_possible_value).map(|value| value.get_name().to_owned());
    println!("{}", serde_json::Value::from_iter(names));
    true
}

/// Why a group cannot run on this machine.
fn obstacle(group: Group) -> Option<&'static str> {
    match group {
        Group::Postgres | Group::Filesystems if !tools::may_mount() => {
            Some("needs root, /dev/fuse and loop devices")
        }
        Group::Machines | Group::Pacemaker => tools::machines::obstacle(),
        Group::Upgrades | Group::Lifecycle if !released::is_in_history() => {
            Some("needs git's history (`git fetch --unshallow`)")
        }
        Group::Lifecycle => tools::machines::obstacle_to_emulating().or_else(tools::machines::obstacle),
        Group::Release => trial::obstacle(),
        _ if group.needs_debian_guest() => tools::machines::obstacle_to_building(),
        _ => None,
    }
}

/// The same as [`run`] for one crate, and perhaps only some of its tests.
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

/// The simulator uses the processor time that the other steps leave, so its own step is only the wait for the rest.
fn test(selection: &Selection) -> Outcome {
    if !selection.has_ordinary {
        return groups_and_clusters(selection);
    }
    thread::scope(|scope| {
        let simulator = scope.spawn(sim::check);
        without_clusters().and(groups_and_clusters(selection)).and(check("simulator", || join(simulator)))
    })
}

fn groups_and_clusters(selection: &Selection) -> Outcome {
    let mut outcome = Outcome::default();
    if selection.has(Group::Seeds) {
        outcome = outcome.and(check("the simulator's other seeds", sim::check_other_seeds));
        let year = || {
            nextest::run(|command| {
                select(command, "package(quoin-fleet) and test(/^age::/)").env("QUOIN_WHOLE_YEAR", "1")
            })
        };
        outcome = outcome.and(step("a year in a cluster's life", year));
    }
    if selection.has(Group::Canaries) {
        outcome = outcome.and(check("canaries", mutants::canaries));
    }
    if selection.has(Group::Upgrades) {
        let chart = || check("chart with the last release", chart::check_with_release);
        outcome = outcome.and(check("build of the last release", released::build).and_then(chart));
    }
    if selection.has(Group::Shares) {
        outcome = outcome.and(check("server for shares", chart::shares::pack_for_tests));
        outcome = outcome.and(check("kernel for shares", tools::guest::fetch_for_shares));
    }
    if [Group::Machines, Group::Lifecycle, Group::Pacemaker, Group::Release]
        .into_iter()
        .any(|group| selection.has(group))
    {
        outcome = outcome.and(check("system for containers", tools::machines::provide));
    }
    if selection.groups.iter().any(|group| group.needs_debian_guest()) {
        outcome = outcome.and(check("system for guests", tools::machines::provide_for_guests));
    }
    if selection.has(Group::Release) {
        outcome = outcome.and(release());
    }
    let Some(mut filter) = selection.end_to_end() else { return outcome };
    outcome = outcome.and(emulated_machines(selection, &mut filter));
    let packages = check("packages", || package::run(Build::Debug));
    outcome.and(packages.and_then(|| step("end-to-end tests", || tests(&filter))))
}

/// The steps of the group `release` before its own end-to-end tests.
fn release() -> Outcome {
    check("build of a release", trial::build).and_then(|| {
        let on_arm64 = || {
            nextest::run(|command| {
                select(command, "package(quoin-e2e) and test(/^released::/)")
                    .env("QUOIN_BINARY", trial::emulated_program())
            })
        };
        step("data of released versions on arm64", on_arm64)
            .and(check("packages on Debian 13", trial::package_on_debian_13))
    })
}

/// Provides what the tests with emulated machines need, and takes those out of `filter` that cannot run here.
fn emulated_machines(selection: &Selection, filter: &mut String) -> Outcome {
    let mut outcome = Outcome::default();
    if selection.has_ordinary || selection.has(Group::Lifecycle) {
        if let Some(why) = tools::machines::obstacle_to_emulating() {
            *filter += " and not test(/^lifecycle::/)";
            outcome.not_run.push(format!("the reboot with a mounted volume: {why}"));
        } else if selection.has_ordinary {
            outcome = check("system for emulated machines", tools::machines::provide_for_emulating);
        }
    }
    if selection.has(Group::Lifecycle) {
        for release in tools::machines::too_old() {
            *filter += &format!(" and not test(/^lifecycle::.*_on_debian_{release}$/)");
            outcome
                .not_run
                .push(format!("--group lifecycle on Debian {release}: needs a build on that release"));
        }
        outcome = outcome
            .and(check("systems of Debian 12 and 13", tools::machines::provide_for_lifecycle))
            .and(check("package of the last release", released::build));
    }
    outcome
}

/// The ordinary run's steps between the build and the end-to-end tests.
fn without_clusters() -> Outcome {
    let mut doc_tests = workspace::full_build(&["test", "--doc", "--no-fail-fast", "--quiet"]);
    check("dependencies", deny)
        .and(check("Perl", perl::run))
        .and(check("Python", python::run))
        .and(check("JavaScript", script::run))
        .and(check("shell scripts", shell::run))
        .and(check("workflows", workflows::run))
        .and(check("site", site::run))
        .and(check("doc tests", || workspace::run(&mut doc_tests)))
        .and(check("chart", || chart::check(&workspace::built("quoin"))))
        .and(step("the crates' tests", || tests("not package(quoin-e2e)")))
}

fn tests(filter: &str) -> Outcome {
    nextest::run(|command| select(command, filter))
}

fn select<'a>(nextest: &'a mut Command, filter: &str) -> &'a mut Command {
    workspace::with_clippy(nextest).args(["--workspace", "--cargo-profile", PROFILE, "--filterset", filter])
}
