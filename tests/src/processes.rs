//! Sends signals to processes, and finds those that use a directory.

use crate::clock::until;
use rustix::process::{Pid, kill_process};
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::Duration;

pub use rustix::process::Signal;

/// Sends a signal. It is not an error if the process is gone.
pub fn send(pid: u32, signal: Signal) {
    if let Some(pid) = i32::try_from(pid).ok().and_then(Pid::from_raw) {
        let _ = kill_process(pid, signal);
    }
}

/// Whether a process with this pid runs. A zombie does not. Its command line does not tell that: a killed process
/// loses it first, and keeps its ports and locks until its last thread has ended.
pub fn runs(pid: u32) -> bool {
    let has_ended =
        |stat: String| stat.rsplit_once(") ").is_none_or(|(_, rest)| rest.starts_with(['Z', 'X']));
    !thread_stats(pid).all(has_ended)
}

/// The line of `stat` for each of a process's threads; none if it is gone.
fn thread_stats(pid: u32) -> impl Iterator<Item = String> {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    threads.filter_map(|thread| fs::read_to_string(thread.path().join("stat")).ok())
}

/// Waits until a process has ended.
///
/// # Panics
/// If it still runs after this time.
#[track_caller]
pub fn until_gone(pid: u32, within: Duration) {
    until("a process to end", within, || if runs(pid) { Err(format!("{pid} runs")) } else { Ok(()) });
}

/// The pids of all processes whose command line names a file or directory in `dir`.
///
/// A test's directory has a random name, so these are only the test's own processes.
pub fn of_dir(dir: &Path) -> Vec<u32> {
    let prefix = format!("{}/", dir.display()).into_bytes();
    let names = |line: Vec<u8>| line.split(|byte| *byte == 0).any(|word| word.starts_with(&prefix));
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries
        .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
        .filter(|pid| *pid != std::process::id() && command_line(*pid).is_some_and(names))
        .collect()
}

/// Kills all processes of a directory and waits until they are gone.
///
/// # Panics
/// If one of them cannot be killed.
pub fn kill_all_of(dir: &Path) {
    let pids = of_dir(dir);
    pids.iter().for_each(|pid| send(*pid, Signal::KILL));
    pids.iter().for_each(|pid| until_gone(*pid, Duration::from_secs(20)));
}

/// The resident memory of a process in bytes: the present value, and the highest so far.
pub fn memory(pid: u32) -> (u64, u64) {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).expect("a process");
    let figure = |name: &str| {
        let line = status.lines().find_map(|line| line.strip_prefix(name)).expect("a figure");
        line.trim().trim_end_matches(" kB").parse::<u64>().expect("a number") * 1024
    };
    (figure("VmRSS:"), figure("VmHWM:"))
}

/// The sorted names of a process's threads whose policy is `SCHED_BATCH`.
pub fn batch_threads(pid: u32) -> Vec<String> {
    // The policy is field 41, and the name is field 2.
    let name_if_batch = |stat: String| {
        let (name, fields) = stat.split_once('(')?.1.rsplit_once(") ")?;
        (fields.split(' ').nth(41 - 3)? == "3").then(|| name.to_owned())
    };
    assert!(runs(pid), "process {pid} does not run");
    let mut names: Vec<String> = thread_stats(pid).filter_map(name_if_batch).collect();
    names.sort();
    names
}

/// What one thread has used since it started.
#[derive(Clone, Copy, Default, Debug)]
pub struct ThreadUsage {
    /// Its time on a processor, in nanoseconds.
    pub cpu_ns: u64,
    /// How often it was given a processor.
    pub turns: u64,
}

/// The use of each thread of a process that runs now, by the thread's id.
pub fn thread_usage(pid: u32) -> BTreeMap<u32, ThreadUsage> {
    let of = |task: fs::DirEntry| {
        let stat = fs::read_to_string(task.path().join("schedstat")).ok()?;
        let mut figures = stat.split_whitespace().filter_map(|word| word.parse().ok());
        let usage = ThreadUsage { cpu_ns: figures.next()?, turns: figures.nth(1)? };
        Some((task.file_name().to_str()?.parse().ok()?, usage))
    };
    fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten().filter_map(of).collect()
}

fn command_line(pid: u32) -> Option<Vec<u8>> {
    fs::read(format!("/proc/{pid}/cmdline")).ok()
}
