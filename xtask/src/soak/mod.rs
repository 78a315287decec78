//! `cargo xtask soak`: runs the endurance test, the simulator and the randomized tests with fresh seeds for some time, on
//! all processors and with the programs that `cargo xtask test` builds. A long soak builds a quicker simulator. All other
//! test runs use fixed seeds.
//!
//! Before each run it prints the command that repeats the run, so that a failure can be reproduced even if the machine
//! crashes.

pub(crate) mod endurance;
mod suites;

use crate::{checks, clock, sim, threads, tools, workspace};
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::hash::{BuildHasher, RandomState};
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use suites::{SUITES, Suite};

/// The endurance test gets the whole time divided by this. It runs alone, because it works in real time.
const ENDURANCE_SHARE: u64 = 3;
/// Of the rest, the suites get the time of all processors divided by this, and at most one processor.
const SUITES_SHARE: u32 = 4;
/// From this length on, the optimized simulator repays its build.
const OPTIMIZED_MINUTES_MIN: u64 = 60;
/// The shares of the simulator's time, by how the names of scenarios begin, apart from `encrypted-`. The first match counts.
const SHARES: [(&str, u32); 5] =
    [("standbys-", 2), ("restores-", 1), ("backups-", 1), ("clones-", 2), ("", 6)];
/// A seed of the simulator that takes this long hangs.
const SEED_TIME_MAX: Duration = Duration::from_secs(600);
/// The exit code with which `timeout` says that the time is over.
const TIMED_OUT: i32 = 124;
/// How much of a failure is shown in the list at the end.
const REASON_COLUMNS_MAX: usize = 200;

#[derive(Clone, Copy)]
enum Run<'a> {
    Suite { suite: &'a Suite, seed: u64, limit: Duration },
    Simulator { scenario: &'a str, seed: u64 },
}

#[derive(PartialEq, Eq, Debug)]
enum End {
    /// With the exemptions that the simulator's checks have made.
    Passed(Vec<String>),
    /// The suites' time was over before anything had failed.
    CutShort,
    Failed(String),
}

impl Run<'_> {
    fn command_line(self) -> String {
        match self {
            Self::Suite { suite, seed, .. } => {
                format!("cargo xtask soak --suite {} --seed {seed}", suite.name)
            }
            Self::Simulator { scenario, seed } => {
                format!("cargo xtask sim --scenario {scenario} --seed {seed}")
            }
        }
    }

    fn run(self, simulator: &Path) -> End {
        println!("{}", self.command_line());
        match self {
            Self::Suite { suite, seed, limit } => self.judge(&mut suite.command(seed, limit)),
            Self::Simulator { scenario, seed } => {
                let mut command = limited(simulator, SEED_TIME_MAX);
                self.judge(command.args(["--scenario", scenario, "--seed", &seed.to_string()]))
            }
        }
    }

    /// Runs its command, and shows the output if that fails.
    fn judge(self, command: &mut Command) -> End {
        let ran = match command.output() {
            Ok(ran) => ran,
            Err(error) => return End::Failed(format!("it cannot be started: {error}")),
        };
        match (ran.status.code(), self) {
            (Some(0), _) => {
                let output = String::from_utf8_lossy(&ran.stdout);
                let exemptions =
                    output.lines().filter_map(|line| line.strip_prefix("exemption ")?.split(' ').next());
                End::Passed(exemptions.map(str::to_owned).collect())
            }
            (Some(TIMED_OUT), Self::Suite { .. }) => End::CutShort,
            (Some(TIMED_OUT), Self::Simulator { .. }) => End::Failed("it does not end".to_owned()),
            _ => {
                let output = String::from_utf8_lossy(&[ran.stdout, ran.stderr].concat()).into_owned();
                println!("==== FAILED: {}\n{output}", self.command_line());
                End::Failed(match output.lines().find(|line| line.contains("FAIL")) {
                    Some(line) => line.trim().chars().take(REASON_COLUMNS_MAX).collect(),
                    None => ran.status.to_string(),
                })
            }
        }
    }
}

/// A program that is ended after some time.
fn limited(program: impl AsRef<OsStr>, limit: Duration) -> Command {
    let mut command = workspace::in_root(Command::new("timeout"));
    // In the background it would not see Ctrl-C, and 0 would mean no limit.
    command.arg("--foreground").arg(limit.as_secs().max(1).to_string()).arg(program);
    command
}

/// What is run, and for how long.
struct Plan<'a> {
    /// The names of all scenarios and their combinations.
    scenarios: Vec<&'a str>,
    span: Duration,
    processors: u32,
}

impl<'a> Plan<'a> {
    /// Keeps one processor busy until the time is over, whatever fails.
    fn work(
        &self,
        processor: u32,
        elapsed: impl Fn() -> Duration,
        run: impl Fn(Run<'_>) -> End,
    ) -> Vec<(Run<'a>, End)> {
        let for_suites = self.span / SUITES_SHARE * self.processors.min(SUITES_SHARE);
        // A short soak does not get through the suites, so it must not always begin with the same.
        let first_suite = fresh_seed() as usize;
        let mut done = Vec::new();
        let mut spent = BTreeMap::new();
        while elapsed() < self.span {
            let seed = fresh_seed();
            let limit = for_suites.saturating_sub(elapsed());
            let next = if processor == 0 && !limit.is_zero() {
                Run::Suite { suite: &SUITES[(first_suite + done.len()) % SUITES.len()], seed, limit }
            } else {
                Run::Simulator { scenario: self.draw_scenario(&spent), seed }
            };
            let begun = elapsed();
            done.push((next, run(next)));
            if let Run::Simulator { scenario, .. } = next {
                *spent.entry(scenario).or_default() += elapsed() - begun;
            }
        }
        done
    }

    /// Takes the kind of scenario that is furthest behind its share, and of those any one that has had the least time.
    fn draw_scenario(&self, spent: &BTreeMap<&str, Duration>) -> &'a str {
        let time = |name: &str| spent.get(name).copied().unwrap_or_default();
        let kind_time = |kind: usize| {
            let total: Duration =
                spent.iter().filter(|(name, _)| kind_of(name) == kind).map(|(_, time)| *time).sum();
            total / SHARES[kind].1
        };
        let kind_times = Vec::from_iter((0..SHARES.len()).map(kind_time));
        let rank = |name: &&str| (kind_times[kind_of(name)], time(name), fresh_seed());
        self.scenarios.iter().copied().min_by_key(rank).expect("there are scenarios")
    }
}

/// The index of a scenario's entry in [`SHARES`].
fn kind_of(scenario: &str) -> usize {
    let name = scenario.strip_prefix("encrypted-").unwrap_or(scenario);
    SHARES.iter().position(|(prefix, _)| name.starts_with(prefix)).expect("the last entry matches all")
}

/// It has 40 bits, because some tests calculate with their seeds.
fn fresh_seed() -> u64 {
    RandomState::new().hash_one(0) >> 24
}

/// Builds what is missing, and then starts runs for this long.
pub(crate) fn run(minutes: u64) -> Result<(), String> {
    checks::build()?;
    let share = minutes / ENDURANCE_SHARE;
    let obstacle = if !tools::may_mount() {
        endurance::NEEDS.to_owned()
    } else if share < endurance::MINUTES_MIN {
        format!("it needs --minutes {}", ENDURANCE_SHARE * endurance::MINUTES_MIN)
    } else {
        let results = [endurance::start(fresh_seed(), share), run_seeds(minutes - share)];
        let failures = Vec::from_iter(results.into_iter().filter_map(Result::err));
        return if failures.is_empty() { Ok(()) } else { Err(failures.join("\n")) };
    };
    let result = run_seeds(minutes);
    println!("the endurance test was not run: {obstacle}");
    result
}

/// Runs the simulator and the suites.
fn run_seeds(minutes: u64) -> Result<(), String> {
    let simulator =
        if minutes >= OPTIMIZED_MINUTES_MIN { sim::build()? } else { workspace::built("quoin-sim") };
    let list = workspace::output(Command::new(&simulator).arg("--list"))?;
    let plan = Plan {
        scenarios: list.split_whitespace().collect(),
        span: Duration::from_secs(minutes.saturating_mul(60)),
        processors: threads::processors() as u32,
    };
    let processors = Vec::from_iter(0..plan.processors);
    let begun = clock::now();
    let work = |processor: &u32| plan.work(*processor, || begun.elapsed(), |next| next.run(&simulator));
    summarize(&Vec::from_iter(threads::map(&processors, processors.len(), work).into_iter().flatten()))
}

/// Repeats one run of a suite.
pub(crate) fn repeat(name: &str, seed: u64) -> Result<(), String> {
    let Some(suite) = SUITES.iter().find(|suite| suite.name == name) else {
        let names = SUITES.each_ref().map(|suite| suite.name).join(", ");
        return Err(format!("there is no suite {name}; the suites are {names}"));
    };
    checks::build()?;
    workspace::run(&mut suite.command(seed, Duration::MAX))
}

/// Counts the runs. The error lists all that failed.
fn summarize(done: &[(Run<'_>, End)]) -> Result<(), String> {
    let seeds = done.iter().filter(|(run, _)| matches!(run, Run::Simulator { .. })).count();
    let cut_short = done.iter().filter(|(_, end)| *end == End::CutShort).count();
    println!(
        "\n{seeds} seeds of the simulator, and {} runs of suites ({cut_short} cut short)",
        done.len() - seeds
    );
    for (name, count) in exemptions(done) {
        println!("the exemption {name} applied in {count} seeds");
    }
    let failure = |(run, end): &(Run<'_>, End)| match end {
        End::Failed(reason) => Some(format!("{}\n  {reason}", run.command_line())),
        End::Passed(_) | End::CutShort => None,
    };
    let failures: Vec<String> = done.iter().filter_map(failure).collect();
    match failures.len() {
        0 => Ok(()),
        count => Err(format!("{count} failed:\n{}", failures.join("\n"))),
    }
}

/// In how many runs each exemption has applied.
fn exemptions<'a>(done: &'a [(Run<'_>, End)]) -> BTreeMap<&'a str, usize> {
    let mut counts = BTreeMap::new();
    for (_, end) in done {
        if let End::Passed(names) = end {
            names.iter().for_each(|name| *counts.entry(name.as_str()).or_default() += 1);
        }
    }
    counts
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    /// A soak of 1,000 s, in which the suites never finish, and each seed fails after a second.
    fn soak(processors: u32) -> Vec<(Run<'static>, End)> {
        let scenarios = vec!["a", "clones-a", "b"];
        let plan = Plan { scenarios, span: Duration::from_secs(1000), processors };
        let work = |processor| {
            let elapsed = Cell::new(Duration::ZERO);
            let run = |next: Run<'_>| {
                let (took, end) = match next {
                    Run::Suite { limit, .. } => (limit, End::CutShort),
                    Run::Simulator { .. } => (Duration::from_secs(1), End::Failed("bad".to_owned())),
                };
                elapsed.set(elapsed.get() + took);
                end
            };
            plan.work(processor, || elapsed.get(), run)
        };
        (0..processors).flat_map(work).collect()
    }

    #[test]
    fn the_simulator_gets_most_of_the_time_and_all_failures_are_listed() {
        for (processors, seeds) in [(1, 750), (2, 1500), (8, 7000)] {
            let failures = summarize(&soak(processors)).unwrap_err();
            assert_eq!(failures.matches("\n  bad").count(), seeds);
            for name in ["a", "clones-a", "b"] {
                assert!(failures.contains(&format!("cargo xtask sim --scenario {name} --seed ")), "{name}");
            }
        }
    }

    #[test]
    fn scenarios_share_the_time_however_long_their_seeds_take() {
        let plan = Plan {
            scenarios: vec!["a", "b", "encrypted-standbys-a"],
            span: Duration::from_secs(800),
            processors: 2,
        };
        let elapsed = Cell::new(Duration::ZERO);
        let run = |next: Run<'_>| {
            let is_quick = matches!(next, Run::Simulator { scenario: "a", .. });
            elapsed.set(elapsed.get() + Duration::from_secs(if is_quick { 1 } else { 10 }));
            End::Passed(Vec::new())
        };
        let done = plan.work(1, || elapsed.get(), run);
        let runs = |name: &&str| {
            done.iter()
                .filter(|(run, _)| matches!(run, Run::Simulator { scenario, .. } if scenario == name))
                .count()
        };
        assert_eq!(Vec::from_iter(plan.scenarios.iter().map(runs)), [300, 30, 20]);
    }

    #[test]
    fn only_a_suite_may_run_out_of_time() {
        let suite = Run::Suite { suite: &SUITES[0], seed: 1, limit: Duration::ZERO };
        let seed = Run::Simulator { scenario: "a", seed: 1 };
        let endless = |run: Run<'_>| run.judge(limited("sleep", Duration::ZERO).arg("infinity"));
        assert_eq!([suite, seed].map(endless), [End::CutShort, End::Failed("it does not end".to_owned())]);
        let script = |text| suite.judge(limited("sh", Duration::MAX).args(["-c", text]));
        assert_eq!(script("true"), End::Passed(Vec::new()));
        let lenient = [(); 2].map(|()| (seed, script("echo 'exemption a applies in 1 of 1 runs'")));
        assert_eq!(exemptions(&lenient), BTreeMap::from([("a", 2)]));
        assert_eq!(script("echo one; echo ' FAIL two' >&2; false"), End::Failed("FAIL two".to_owned()));
    }
}
