//! The long test: all features at once, on real processes and filesystems, while faults come and go.
//!
//! It runs in [rounds](round), and `docs/internals/endurance.md` describes them. Start it with `cargo xtask endurance`.

mod cleanup;
mod damage;
mod deck;
mod faults;
mod operations;
mod rack;
mod round;
mod site;
mod timeline;
mod usage;
mod volume;

use clap::Parser;
use quoin_types::random::Random;
use rack::Rack;
use site::Site;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;
use timeline::Timeline;
use tokio::signal::unix::{SignalKind, signal};
use usage::Usage;

/// The error says what has gone wrong, for people.
type Outcome<T = ()> = Result<T, String>;

/// Runs all features at once on a real cluster, with faults. Needs root
#[derive(Parser)]
struct Options {
    /// Chooses the operations and faults
    #[arg(long)]
    seed: u64,
    /// About how long to run. One round is always completed
    #[arg(long)]
    minutes: u64,
    /// The directory for the timeline and the logs
    #[arg(long, value_name = "DIR")]
    logs: PathBuf,
}

fn main() -> ExitCode {
    let options = Options::parse();
    let timeline = Arc::new(Timeline::create(&options.logs));
    abort_at_signal(timeline.clone());
    let mut usage = Usage::default();
    timeline.guard("the run", || run(&options, &timeline, &mut usage));
    usage.report(&timeline);
    if timeline.conclude() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn run(options: &Options, timeline: &Arc<Timeline>, usage: &mut Usage) -> Outcome {
    timeline.note(&format!("seed {}, {} minutes", options.seed, options.minutes));
    let span = Duration::from_secs(options.minutes.saturating_mul(60));
    let mut random = Random::new(options.seed);
    let mut rack = Rack::start(timeline.dir(), &mut random);
    let site = Site::new(&rack, timeline.clone());
    let mut may_restart = true;
    loop {
        let begun = timeline.elapsed();
        round::run(&mut rack, &site, usage, random.next(), may_restart);
        let ended = timeline.elapsed();
        if timeline.has_failed() || ended + (ended - begun) / 2 > span {
            timeline.check_aborted()?;
            return rack.stop_and_check_disks();
        }
        // A restart would hide a leak.
        may_restart = ended < span / 2;
    }
}

/// Ending at once would leave the disks mounted.
fn abort_at_signal(timeline: Arc<Timeline>) {
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        runtime.block_on(async {
            let [mut interrupt, mut terminate] = [SignalKind::interrupt(), SignalKind::terminate()]
                .map(|kind| signal(kind).expect("a signal handler"));
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
            }
        });
        timeline.abort("interrupted");
    });
}
