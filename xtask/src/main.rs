//! `cargo xtask …`: the project's own tools.

mod architecture;
mod bench;
mod chart;
mod checks;
mod clock;
mod history;
mod image;
mod lint;
mod medians;
mod mutants;
mod package;
mod release;
mod released;
mod sim;
mod site;
mod soak;
mod threads;
mod tools;
mod workspace;

use architecture::Architecture;
use checks::{Group, report};
use clap::{Args, Parser, Subcommand};
use package::Build;
use std::num::NonZeroU8;
use std::process::ExitCode;

/// Builds, checks and measures Quoin
#[derive(Parser)]
#[command(bin_name = "cargo xtask")]
enum Task {
    /// Run all checks but the slow groups, or quickly check one crate
    Test {
        /// Check only this crate's format and lints, and run its tests without optimization
        #[arg(value_name = "CRATE")]
        package: Option<String>,
        /// Run only the tests that have this in their name
        name: Option<String>,
        /// Run the slow groups, too, but skip what has passed on this commit
        #[arg(long, conflicts_with_all = ["package", "group", "changed"])]
        all: bool,
        /// Run only the slow groups that cover what has changed since BASE [default: origin/main, or main]
        #[arg(long, value_name = "BASE", conflicts_with_all = ["package", "group"])]
        changed: Option<Option<String>>,
        /// Run only these slow groups
        #[arg(long, value_delimiter = ',', conflicts_with = "package")]
        group: Vec<Group>,
    },
    /// List the slow groups as JSON, or fail if this machine cannot run them all
    Groups,
    /// Check the project's rules that no other tool checks
    Lint,
    /// Check the licenses, versions and sources of the dependencies
    Deny,
    /// Check the dependencies for security advisories, over the network
    Advisories,
    /// Check the format, lints and types of the Python files
    Python,
    /// Check the lints and types of the console's script
    Script,
    /// Check the shell scripts that users get
    Shell,
    /// Check the plugin for Proxmox VE and its tests
    Perl,
    /// Check the workflows for GitHub
    Workflows,
    /// Build the manual as a site in target/site, and check its links
    Site,
    /// Install the programs that the checks need, or say what is missing
    Tools,
    /// Build a Debian package, an RPM and a tarball in target/package
    Package(BuildOptions),
    /// Build the container images as OCI archives in target/image
    Image(BuildOptions),
    /// Build the packages, the images and the chart of a release in target/dist
    Release(release::Options),
    /// Check the Helm chart, its alerts and its dashboard
    Chart,
    /// Build the last release in target/released, for the upgrade tests
    Released,
    /// Run one benchmark, or all those that take only minutes and need no root
    Bench {
        /// Run it this often, and end with the median and the range of each figure
        #[arg(long, default_value = "1")]
        runs: NonZeroU8,
        #[command(subcommand)]
        benchmark: Option<bench::Benchmark>,
    },
    /// Examine what clients saw
    #[command(subcommand)]
    History(History),
    /// Check that the simulator finds deliberate bugs
    Mutants {
        /// Run only the canaries, as `cargo xtask test --all` does
        #[arg(long, conflicts_with_all = ["only", "seeds"])]
        canaries: bool,
        /// Try only this bug
        #[arg(long, value_name = "NAME")]
        only: Option<String>,
        /// How many seeds to try for each bug
        #[arg(long, value_name = "N", default_value_t = mutants::SEEDS)]
        #[arg(value_parser = clap::value_parser!(u64).range(1..))]
        seeds: u64,
    },
    /// Repeat the endurance test, the randomized tests and the simulator with fresh seeds
    Soak {
        /// How long to keep starting new runs, after the build
        #[arg(long, default_value_t = 60)]
        minutes: u64,
        /// Only repeat one run of these tests
        #[arg(long, value_name = "NAME", requires = "seed", conflicts_with = "minutes")]
        suite: Option<String>,
        /// The seed of that run
        #[arg(long, requires = "suite")]
        seed: Option<u64>,
    },
    /// Use all features at once on a real cluster, with faults
    Endurance {
        /// Chooses the operations and faults; a fresh one by default
        #[arg(long)]
        seed: Option<u64>,
        /// About how long to run, after the build. One round is always completed
        #[arg(long, default_value_t = soak::endurance::MINUTES_MIN)]
        minutes: u64,
    },
    /// Run the simulator
    Sim(PassedOn),
}

#[derive(Subcommand)]
enum History {
    /// Check whether a single disk could have given these answers
    Check {
        /// A file with one JSON object per operation
        file: String,
    },
}

#[derive(Args)]
struct BuildOptions {
    /// Use the program as the tests build it, with assertions
    #[arg(long)]
    debug: bool,
    /// The architecture [default: this machine's]
    #[arg(long, conflicts_with = "debug")]
    arch: Option<Architecture>,
}

impl BuildOptions {
    fn build(&self) -> Result<Build, String> {
        Ok(if self.debug {
            Build::Debug
        } else {
            Build::Release(self.arch.map_or_else(Architecture::native, Ok)?)
        })
    }
}

#[derive(Args, Default)]
#[command(disable_help_flag = true)]
struct PassedOn {
    /// Passed on to the program; `--help` lists them
    #[arg(allow_hyphen_values = true)]
    options: Vec<String>,
}

impl PassedOn {
    fn words(&self) -> Vec<&str> {
        self.options.iter().map(String::as_str).collect()
    }
}

/// Exit codes: 0 for success, 1 if something failed, 2 for wrong usage.
fn main() -> ExitCode {
    let has_passed = match Task::parse() {
        Task::Test { all: true, .. } => checks::run_all(),
        Task::Test { changed: Some(base), .. } => checks::run_changed(base.as_deref()),
        Task::Test { package: None, group, .. } if group.is_empty() => checks::run_ordinary(),
        Task::Test { package: None, group, .. } => checks::run_groups(&group),
        Task::Test { package: Some(package), name, .. } => checks::run_for(&package, name.as_deref()),
        Task::Groups => checks::list_groups(),
        Task::Lint => report("lint", lint::run),
        Task::Deny => report("dependencies", checks::deny),
        Task::Advisories => report("advisories", checks::advisories),
        Task::Python => report("Python", checks::python::run),
        Task::Script => report("JavaScript", checks::script::run),
        Task::Shell => report("shell scripts", checks::shell::run),
        Task::Perl => report("Perl", checks::perl::run),
        Task::Workflows => report("workflows", checks::workflows::run),
        Task::Site => report("site", site::run),
        Task::Tools => report("tools", tools::all),
        Task::Package(options) => report("packages", || package::run(options.build()?)),
        Task::Image(options) => report("image", || image::run(options.build()?)),
        Task::Release(options) => report("release", || release::run(&options)),
        Task::Chart => report("chart", chart::run),
        Task::Released => report("build of the last release", released::build),
        Task::Bench { runs, benchmark } => {
            benchmark.map_or_else(|| bench::run_all(runs), |benchmark| benchmark.run(runs))
        }
        Task::History(History::Check { file }) => report("history", || history::check(&file)),
        Task::Mutants { canaries: true, .. } => report("canaries", mutants::canaries),
        Task::Mutants { only, seeds, .. } => report("mutants", || mutants::run(only.as_deref(), seeds)),
        Task::Soak { suite: Some(suite), seed: Some(seed), .. } => {
            report("soak", || soak::repeat(&suite, seed))
        }
        Task::Soak { minutes, .. } => report("soak", || soak::run(minutes)),
        Task::Endurance { seed, minutes } => report("endurance", || soak::endurance::run(seed, minutes)),
        Task::Sim(options) => report("sim", || sim::run(&options.words())),
    };
    if has_passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Task, clap::Error> {
        Task::try_parse_from(["xtask"].into_iter().chain(line.split(' ')))
    }

    #[test]
    fn options_of_other_programs_are_passed_on() {
        let Ok(Task::Sim(options)) = parse("sim --help --seed 1") else { panic!("not the simulator") };
        assert_eq!(options.words(), ["--help", "--seed", "1"]);
        assert!(parse("bench nbd --help").is_ok());
    }

    #[test]
    fn mistakes_are_refused() {
        for line in [
            "mutants --only a --only b",
            "mutants --seeds 0",
            "test store --all",
            "test --group nothing",
            "test --changed --all",
            "test --changed main store",
            "bench nothing",
            "soak --seed 1",
            "package --arch riscv64",
            "package --arch arm64 --debug",
            "release",
        ] {
            assert!(parse(line).is_err(), "{line}");
        }
    }
}
