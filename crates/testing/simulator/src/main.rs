//! `quoin-sim` runs seeds and prints the command that repeats a failed one. `cargo xtask sim` builds and runs it.

use clap::Parser;
use quoin_simulator::{EXEMPTION, Run, Scenario, Trace};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

/// Runs make many small allocations, and the system's allocator is prominent in their profile.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// How many seeds are searched for a mark, unless a limit is given.
const SEARCH_SEEDS: u64 = 500;

/// Runs a whole cluster with faults in virtual time, once for each seed, and checks the result.
#[derive(Parser, PartialEq, Eq, Debug, Default)]
#[command(bin_name = "cargo xtask sim")]
struct Arguments {
    /// The first seed [default: a random one]
    #[arg(long, alias = "from")]
    seed: Option<u64>,
    /// Run this many consecutive seeds
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: Option<u64>,
    /// Start no more seeds after this many minutes
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    minutes: Option<u64>,
    /// The name of a scenario, or a TOML file [default: default]
    #[arg(long)]
    scenario: Option<String>,
    /// List the scenarios, each on one line with its combinations
    #[arg(long, exclusive = true)]
    list: bool,
    /// Write every event and message of the last run to this file
    #[arg(long, value_name = "FILE")]
    trace: Option<PathBuf>,
    /// Write what the clients of the last run saw. Each volume gets a file: h.jsonl becomes h.1.jsonl, h.2.jsonl, ...
    #[arg(long, value_name = "FILE")]
    history: Option<PathBuf>,
    /// Stop at the first seed that reaches this mark, and fail if none does
    #[arg(long)]
    mark: Option<String>,
    /// List the marks that were reached
    #[arg(long)]
    marks: bool,
    /// Print a line for every seed
    #[arg(long)]
    verbose: bool,
    /// Run the entries of a file like seeds.txt
    #[arg(long, value_name = "FILE")]
    #[arg(conflicts_with_all = ["seed", "seeds", "minutes", "scenario", "trace", "history", "mark"])]
    regressions: Option<PathBuf>,
}

/// The sum of several runs.
#[derive(Default)]
struct Totals {
    runs: u32,
    requests: u64,
    answered: u64,
    events: u64,
    /// For each mark, the first seed that reached it, and how many did.
    marks: BTreeMap<&'static str, (u64, u64)>,
}

impl Totals {
    fn add(&mut self, seed: u64, run: &Run) {
        self.runs += 1;
        self.requests += run.requests;
        self.answered += run.answered;
        self.events += run.events;
        run.marks.keys().for_each(|mark| self.marks.entry(mark).or_insert((seed, 0)).1 += 1);
    }

    fn print(&self, time: Duration, with_marks: bool) {
        let Self { runs, requests, answered, events, marks } = self;
        for (mark, (first, count)) in marks {
            match mark.strip_prefix(EXEMPTION) {
                Some(name) => {
                    println!("exemption {name} applies in {count} of {runs} runs, first in seed {first}");
                }
                None if with_marks => {
                    println!("mark {mark} is reached by {count} of {runs} runs, first by seed {first}");
                }
                None => {}
            }
        }
        let seconds = time.as_secs_f64();
        let per_minute = f64::from(*runs) * 60.0 / seconds;
        println!(
            "{runs} runs in {seconds:.1} s ({per_minute:.0} a minute): {answered} of {requests} requests answered, \
             {events} events; none failed"
        );
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "real time only limits and reports how long seeds take; no run sees it"
)]
fn now() -> Instant {
    Instant::now()
}

/// A random seed.
fn fresh_seed() -> u64 {
    use std::hash::{BuildHasher, Hasher};
    std::collections::hash_map::RandomState::new().build_hasher().finish() >> 16
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if arguments.list {
        Scenario::combinations().iter().for_each(|names| println!("{}", names.join(" ")));
        return ExitCode::SUCCESS;
    }
    let done = match &arguments.regressions {
        Some(path) => run_regressions(&arguments, path),
        None => run_seeds(&arguments),
    };
    match done {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::from(2)
        }
    }
}

/// Runs all entries of a file, even if one fails; `true` if none does.
fn run_regressions(arguments: &Arguments, path: &Path) -> io::Result<bool> {
    let text = std::fs::read_to_string(path)?;
    let mut has_passed = true;
    for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let Some(entry) = parse_entry(line) else {
            return Err(io::Error::other(format!("{line:?} is not a scenario, a seed and a mark")));
        };
        has_passed &= run_seeds(&Arguments { verbose: arguments.verbose, marks: arguments.marks, ..entry })?;
    }
    Ok(has_passed)
}

fn parse_entry(line: &str) -> Option<Arguments> {
    let [scenario, seed, mark] = line.split_whitespace().collect::<Vec<_>>()[..] else { return None };
    let (scenario, seed, mark) = (Some(scenario.into()), Some(seed.parse().ok()?), Some(mark.into()));
    Some(Arguments { scenario, seed, mark, ..Arguments::default() })
}

/// Runs consecutive seeds until one fails; `true` if none does, and the wanted mark is reached.
fn run_seeds(arguments: &Arguments) -> io::Result<bool> {
    let scenario =
        Scenario::find(arguments.scenario.as_deref().unwrap_or("default")).map_err(io::Error::other)?;
    let first = arguments.seed.unwrap_or_else(fresh_seed);
    let count = match (arguments.seeds, arguments.minutes, &arguments.mark) {
        (Some(seeds), ..) => seeds,
        (_, Some(_), _) => u64::MAX,
        (.., Some(_)) => SEARCH_SEEDS,
        _ => 1,
    };
    let limit =
        arguments.minutes.map_or(Duration::MAX, |minutes| Duration::from_secs(minutes.saturating_mul(60)));
    println!("seed {first}, scenario {}", scenario.name());
    let (begun, mut totals, mut missing) = (now(), Totals::default(), arguments.mark.as_deref());
    for seed in (0..count).map(|number| first.wrapping_add(number)).take_while(|_| begun.elapsed() < limit) {
        let Some(run) = run_seed(arguments, &scenario, seed, count == 1)? else { return Ok(false) };
        totals.add(seed, &run);
        if let Some(mark) = missing.take_if(|mark| run.marks.contains_key(*mark)) {
            println!("found the mark; its entry for seeds.txt is: {} {seed} {mark}", scenario.name());
            break;
        }
    }
    totals.print(begun.elapsed(), arguments.marks);
    if let Some(mark) = missing {
        println!("FAILED: no run reached the mark {mark}; search longer, or in another scenario, with:");
        println!("cargo xtask sim --scenario {} --mark {mark} --minutes 10", scenario.name());
    }
    Ok(missing.is_none())
}

/// Runs one seed, and returns the run unless it failed.
fn run_seed(arguments: &Arguments, scenario: &Scenario, seed: u64, is_only: bool) -> io::Result<Option<Run>> {
    let trace = match &arguments.trace {
        Some(path) => Trace::to_file(path)?,
        None => Trace::default(),
    };
    let Ok(run) = std::panic::catch_unwind(|| quoin_simulator::run(scenario, seed, trace)) else {
        report(seed, scenario, "a process panicked", "");
        return Ok(None);
    };
    if let Some(path) = &arguments.history {
        for (volume, history) in &run.histories {
            let file = std::fs::File::create(path.with_extension(format!("{volume}.jsonl")))?;
            quoin_simulator::write_history(history, io::BufWriter::new(file))?;
        }
    }
    if is_only || arguments.verbose {
        describe(seed, &run);
    }
    if let Some(problem) = &run.problem {
        report(seed, scenario, problem, &run.setup);
        return Ok(None);
    }
    Ok(Some(run))
}

fn describe(seed: u64, run: &Run) {
    println!(
        "seed {seed}: {} of {} requests answered, {} without space, {} events, healed at {:.3} s, ended at {:.3} s, digest {:016x}",
        run.answered,
        run.requests,
        run.refused_for_space,
        run.events,
        run.healed_ns as f64 / 1e9,
        run.ended_ns as f64 / 1e9,
        run.digest
    );
}

fn report(seed: u64, scenario: &Scenario, problem: &str, setup: &str) {
    println!("seed {seed} FAILED: {problem}\n{setup}\nrepeat it with:");
    println!("cargo xtask sim --seed {seed} --scenario {}", scenario.name());
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(line: &str) -> Result<Arguments, clap::error::ErrorKind> {
        Arguments::try_parse_from(["quoin-sim"].into_iter().chain(line.split_whitespace()))
            .map_err(|error| error.kind())
    }

    #[test]
    fn an_entry_is_a_search_for_its_mark() {
        assert_eq!(parse_entry("full 7 a.b"), parsed("--scenario full --seed 7 --mark a.b").ok());
        assert_eq!(parse_entry("full 7"), None);
    }

    #[test]
    fn a_mark_that_no_seed_reaches_fails_the_search() {
        let arguments = parsed("--scenario calm --seed 0 --seeds 1 --mark no.such.mark").unwrap();
        assert!(!run_seeds(&arguments).unwrap());
    }

    #[test]
    fn options_work_together_or_are_refused() {
        let both = Arguments { seed: Some(5), seeds: Some(300), ..Arguments::default() };
        assert_eq!(parsed("--seeds 300 --seed 5"), Ok(both));
        assert_eq!(parsed("--from 5 --seeds 300"), parsed("--seed 5 --seeds 300"));
        for line in [
            "--seed 5 --seed 6",
            "--seed 5 --from 6",
            "--seed five",
            "--seed",
            "--seeds 0",
            "--regressions seeds.txt --seed 5",
            "300",
        ] {
            assert!(parsed(line).is_err(), "{line}");
        }
    }
}
