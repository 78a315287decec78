//! Processes that an earlier supervisor of the same directory left behind when it was killed.
//!
//! They are recognised by their command line, which names a configuration file in the directory: a pid alone proves
//! nothing.

use super::say::Say;
use crate::dev_cluster::layout::Layout;
use crate::dev_cluster::member::{Member, Role};
use crate::failure::Failure;
use rustix::process::{Pid, Signal, kill_process};
use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::time::Duration;
use tokio::time::Instant;

/// How long a process may take to stop by itself, and then to end after SIGKILL.
const PATIENCE: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Stops what an earlier supervisor left, and removes its pid files and sockets. The lock must be held.
pub(crate) async fn stop(layout: &Layout, say: &Say) -> Result<(), Failure> {
    let found = find(layout);
    for role in Role::ALL {
        let of_role: Vec<_> = found.iter().copied().filter(|(member, _)| member.role == role).collect();
        stop_all(layout, &of_role, say).await?;
    }
    for entry in fs::read_dir(layout.run_dir()).into_iter().flatten().flatten() {
        let path = entry.path();
        if matches!(path.extension().and_then(OsStr::to_str), Some("pid" | "sock")) {
            fs::remove_file(&path)
                .map_err(|error| Failure::io(format_args!("remove {}", path.display()), &error))?;
        }
    }
    Ok(())
}

async fn stop_all(layout: &Layout, processes: &[(Member, Pid)], say: &Say) -> Result<(), Failure> {
    for (member, pid) in processes {
        say.progress(&format!("stopping {member}, left by an earlier run (pid {pid})"));
        // It may have ended in between.
        let _ = kill_process(*pid, Signal::TERM);
    }
    for (member, pid) in processes {
        if ends(*pid).await {
            continue;
        }
        say.progress(&format!("{member} did not stop in time; killing it"));
        // Another process may have got the pid meanwhile.
        if is_member(layout, *pid) == Some(*member) {
            let _ = kill_process(*pid, Signal::KILL);
        }
        if !ends(*pid).await {
            let message = format!("{member}, left by an earlier run, cannot be stopped (pid {pid})");
            return Err(Failure::failed(message).hint("stop it by hand, or choose another --dir"));
        }
    }
    Ok(())
}

async fn ends(pid: Pid) -> bool {
    let deadline = Instant::now() + PATIENCE;
    while runs(pid) {
        if Instant::now() >= deadline {
            return false;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    true
}

/// Whether one of a process's threads has not ended. Its command line does not tell that: a killed process loses it
/// first, and keeps its ports and locks until its last thread has ended.
fn runs(pid: Pid) -> bool {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let mut stats = threads.filter_map(|thread| fs::read_to_string(thread.path().join("stat")).ok());
    stats.any(|stat| stat.rsplit_once(") ").is_some_and(|(_, state)| !state.starts_with(['Z', 'X'])))
}

/// Every running process of this directory's cluster.
fn find(layout: &Layout) -> Vec<(Member, Pid)> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok().and_then(Pid::from_raw));
    pids.filter_map(|pid| is_member(layout, pid).map(|member| (member, pid))).collect()
}

/// Which member of this directory's cluster a process is. A zombie has no command line, and is none.
fn is_member(layout: &Layout, pid: Pid) -> Option<Member> {
    let cmdline = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
    member_of(layout, &cmdline)
}

/// The member that a command line starts: `EXE <role> --config <dir>/config/<member>.toml`.
fn member_of(layout: &Layout, cmdline: &[u8]) -> Option<Member> {
    let mut words = cmdline.split(|byte| *byte == 0).skip(1);
    let role: Role = std::str::from_utf8(words.next()?).ok()?.parse().ok()?;
    words.find_map(|word| {
        let path = Path::new(OsStr::from_bytes(word));
        let member: Member = path.file_stem()?.to_str()?.parse().ok()?;
        (member.role == role && path == layout.config(member)).then_some(member)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_killed_process_has_ended_before_its_parent_waits_for_it() {
        let mut child = std::process::Command::new("sleep").arg("60").spawn().unwrap();
        let pid = Pid::from_child(&child);
        assert!(runs(pid));
        child.kill().unwrap();
        assert!(ends(pid).await);
        child.wait().unwrap();
        assert!(!runs(pid));
    }

    #[test]
    fn only_our_own_processes_are_recognised() {
        let directory = tempfile::tempdir().unwrap();
        let layout = Layout::prepare(directory.path()).unwrap();
        let member = Member::new(Role::StorageNode, 2);
        let config = layout.config(member).display().to_string();
        let line = |words: &[&str]| words.join("\0").into_bytes();
        let ours = line(&["/old/quoin", "storage-node", "--config", &config]);
        assert_eq!(member_of(&layout, &ours), Some(member));
        for other in [
            line(&["/usr/bin/vi", &config]),
            line(&["/old/quoin", "gateway", "--config", &config]),
            line(&["/old/quoin", "storage-node", "--config", "/elsewhere/config/storage-node-2.toml"]),
            line(&["quoin", "storage-node"]),
            Vec::new(),
        ] {
            assert_eq!(member_of(&layout, &other), None);
        }
    }
}
