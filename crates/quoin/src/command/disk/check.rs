//! `quoin disk check`: verifies everything on a disk that no process uses, without changing it.

use super::offline;
use crate::command::wait::Progress;
use crate::common_args::Output;
use crate::failure::{Failure, Kind};
use crate::units::size::Size;
use crate::view::paint::{Mood, Paint};
use crate::view::{self, Report, table};
use clap::Args;
use quoin_os::clock;
use quoin_storage_node_shell::inventory;
use quoin_store::{Report as Found, check};
use std::fmt::Write;
use std::path::PathBuf;

/// How many problems are listed for people. JSON has all of them.
const LISTED_MAX: usize = 100;

#[derive(Debug, Args)]
pub(crate) struct CheckArgs {
    /// The directory of the disk
    #[arg(value_name = "DIR")]
    directory: PathBuf,
}

pub(crate) fn run(args: &CheckArgs, output: Output) -> Result<(), Failure> {
    let path = &args.directory;
    let start = clock::now();
    let seconds = || clock::now().since(start).as_secs_f64();
    let mut bar = Progress::new(output, "{bar:30} {percent:>3} %, {msg}, {eta} left");
    let dir = offline::open(path)?;
    let found = check(&dir, &mut |progress| {
        bar.show(progress.done, progress.total, rate(progress.verified_bytes, seconds()));
    });
    drop(bar);
    let mut found = found.map_err(|error| offline::failure(path, &error))?;
    let unused = inventory::drop_unused(&dir, &mut found.problems);
    let seconds = seconds();
    let json = view::disk::DiskCheck::new(path, &found, unused, seconds);
    Report::new(render(&found, unused, seconds, Paint::for_stdout()), json).print(output)?;
    match found.problems.len() {
        0 => Ok(()),
        count => Err(Failure::new(Kind::Damaged, format!("{}: {}", path.display(), problems(count))).hint(
            "where other copies are in sync, a running storage node repairs damaged extents; a disk that it refuses to \
             open must be replaced",
        )),
    }
}

fn problems(count: usize) -> String {
    if count == 1 { "1 problem was found".to_owned() } else { format!("{count} problems were found") }
}

fn rate(bytes: u64, seconds: f64) -> String {
    let per_second = bytes as f64 / seconds.max(0.001);
    format!("{}, {}/s", Size(bytes), Size(per_second as u64))
}

fn render(found: &Found, unused: usize, seconds: f64, paint: Paint) -> String {
    let mut lines = Vec::new();
    if let Some(identity) = &found.identity {
        let shutdown = if found.clean { "the last shutdown was clean" } else { "no clean shutdown" };
        lines.extend([
            ("disk", identity.disk.to_string()),
            ("cluster", identity.cluster.to_string()),
            ("capacity", Size(identity.capacity_bytes).to_string()),
            ("starts", format!("{}; {shutdown}", found.starts)),
            ("journal", format!("{} records after the checkpoint at {}", found.records, found.checkpoint)),
            ("copies", format!("{}, with {} snapshots", found.replicas, found.snapshots)),
            ("extents", format!("{}, with {} blocks of data", found.extents, found.blocks)),
        ]);
    }
    lines.push(("verified", format!("{} in {seconds:.1} s", rate(found.verified_bytes, seconds))));
    if unused > 0 {
        lines.push(("ignored", format!("damage in {unused} extents beyond the end of their volumes")));
    }
    let result = match found.problems.len() {
        0 => paint.mood(Mood::Good, "no problems found"),
        count => paint.mood(Mood::Bad, &problems(count)),
    };
    lines.push(("result", result));
    let mut text = table::fields(&lines);
    for problem in found.problems.iter().take(LISTED_MAX) {
        writeln!(text, "  {}: {}", view::disk::part(problem.part), problem.message)
            .expect("writing to a String cannot fail");
    }
    if found.problems.len() > LISTED_MAX {
        let more = found.problems.len() - LISTED_MAX;
        writeln!(text, "  and {more} more; `--output json` lists all")
            .expect("writing to a String cannot fail");
    }
    text
}
