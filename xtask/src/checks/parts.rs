//! The steps of the ordinary run and of each slow group, after the build that they share.

use super::groups::Group;
use super::steps::{Outcome, check, step};
use super::{deny, end_to_end, nextest, perl, python, script, shell, workflows};
use crate::architecture::Architecture;
use crate::release::trial;
use crate::threads::join;
use crate::tools::{self, machines};
use crate::workspace::{self, PROFILE};
use crate::{chart, mutants, package, released, sim, site};
use std::process::Command;
use std::{fmt, thread};

/// The test of the group `exhaustive`. It is marked as ignored, because without optimization it takes too long.
const LARGER_BOUNDS: &str = "(package(quoin-replication) and test(=every_run_within_larger_bounds))";

/// What passes or fails as a whole.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Part {
    /// Everything that belongs to no group.
    Ordinary,
    Group(Group),
}

impl Part {
    pub(super) fn all() -> impl Iterator<Item = Self> {
        [Self::Ordinary].into_iter().chain(Group::all().map(Self::Group))
    }

    /// Why it cannot run on this machine.
    pub(super) fn obstacle(self) -> Option<&'static str> {
        match self {
            Self::Ordinary => None,
            Self::Group(group) => group.obstacle(),
        }
    }

    /// Runs all its steps, even if one fails, unless the others need it.
    pub(super) fn run(self) -> Outcome {
        step(&self.to_string(), || match self {
            Self::Ordinary => ordinary(),
            Self::Group(group) => provide(group).and_then(|| own_steps(group).and(clusters(group))),
        })
    }
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ordinary => f.pad("ordinary"),
            Self::Group(group) => group.fmt(f),
        }
    }
}

/// The simulator uses the processor time that the other steps leave, so its own step is only the wait for the rest.
fn ordinary() -> Outcome {
    thread::scope(|scope| {
        let simulator = scope.spawn(sim::check);
        without_clusters().and(ordinary_clusters()).and(check("simulator", || join(simulator)))
    })
}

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
        .and(step("the crates' tests", || tests(&format!("not package(quoin-e2e) and not {LARGER_BOUNDS}"))))
}

fn ordinary_clusters() -> Outcome {
    let filter = end_to_end::of_ordinary_run();
    match machines::obstacle_to_emulating() {
        None => {
            check("system for emulated machines", machines::provide_for_emulating).and(with_packages(&filter))
        }
        Some(why) => Outcome::left_out(format!("the reboot with a mounted volume: {why}"))
            .and(with_packages(&format!("{filter} and not test(/^lifecycle::/)"))),
    }
}

/// Builds or fetches what a group's tests need.
fn provide(group: Group) -> Outcome {
    let containers = || check("system for containers", machines::provide);
    let emulated = || containers().and(check("systems of Debian 12 and 13", machines::provide_for_lifecycle));
    let last_release = || check("build of the last release", released::build);
    let own = match group {
        Group::Upgrades => last_release(),
        Group::Shares => check("server for shares", chart::shares::pack_for_tests)
            .and(check("kernel for shares", tools::guest::fetch_for_shares)),
        Group::Machines => containers().and(check("the chart's pods", chart::render_for_tests)),
        Group::Install | Group::Pacemaker | Group::ReleaseDebian13 => containers(),
        Group::LifecycleBoots | Group::LifecycleMounts => emulated(),
        Group::LifecycleDatabase => emulated().and(last_release()),
        Group::ReleaseFiles | Group::ReleaseEmulated => {
            containers().and(check("build of a release", trial::build))
        }
        _ => Outcome::default(),
    };
    if group.needs_debian_guest() {
        own.and(check("system for guests", machines::provide_for_guests))
    } else {
        own
    }
}

/// What a group has apart from its end-to-end tests.
fn own_steps(group: Group) -> Outcome {
    match group {
        Group::EndToEnd => check("packages", package::provide_for_tests)
            .and_then(|| step("the last release's manual", released_manual)),
        Group::Seeds => check("the simulator's other seeds", sim::check_other_seeds)
            .and(step("a year in a cluster's life", year)),
        Group::Exhaustive => {
            step("larger bounds", || nextest::run_ignored(|command| select(command, LARGER_BOUNDS)))
        }
        Group::Canaries => check("deliberate bugs", mutants::canaries),
        Group::Upgrades => check("chart with the last release", chart::check_with_release),
        Group::ReleaseAmd64 => check("program for amd64", || trial::build_program(Architecture::Amd64)),
        Group::ReleaseArm64 => check("program for arm64", || trial::build_program(Architecture::Arm64)),
        Group::ReleaseEmulated => step("data of released versions on arm64", released_data_on_arm64),
        Group::ReleaseDebian13 => check("packages on Debian 13", trial::package_on_debian_13),
        _ => Outcome::default(),
    }
}

fn released_manual() -> Outcome {
    nextest::run(|command| select(command, &end_to_end::of_manual()).env("E2E_RELEASED_MANUAL", "1"))
}

fn year() -> Outcome {
    nextest::run(|command| {
        select(command, "package(quoin-fleet) and test(/^age::/)").env("QUOIN_WHOLE_YEAR", "1")
    })
}

fn released_data_on_arm64() -> Outcome {
    nextest::run(|command| {
        select(command, "package(quoin-e2e) and test(/^released::/)")
            .env("QUOIN_BINARY", trial::emulated_program())
    })
}

/// Runs a group's end-to-end tests.
fn clusters(group: Group) -> Outcome {
    let Some(mut filter) = end_to_end::of_group(group) else { return Outcome::default() };
    let mut outcome = Outcome::default();
    if matches!(group, Group::LifecycleBoots | Group::LifecycleMounts | Group::LifecycleDatabase) {
        for release in machines::too_old() {
            filter += &format!(" and not test(/_on_debian_{release}$/)");
            outcome.not_run.push(format!("{group} on Debian {release}: needs a build on that release"));
        }
    }
    outcome.and(with_packages(&filter))
}

fn with_packages(filter: &str) -> Outcome {
    check("packages", package::provide_for_tests).and_then(|| step("end-to-end tests", || tests(filter)))
}

fn tests(filter: &str) -> Outcome {
    nextest::run(|command| select(command, filter))
}

fn select<'a>(nextest: &'a mut Command, filter: &str) -> &'a mut Command {
    workspace::with_clippy(nextest).args(["--workspace", "--cargo-profile", PROFILE, "--filterset", filter])
}
