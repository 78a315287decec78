//! Reads the limits of control groups, in both versions of their hierarchy.

use std::fs::read_to_string;
use std::path::{Path, PathBuf};

/// The control groups of a process, and all above them, because a limit may be on any of those.
pub struct ControlGroups {
    root: PathBuf,
    /// The lines of `/proc/self/cgroup`.
    memberships: String,
}

enum Version {
    One,
    Two,
}

impl ControlGroups {
    /// Those that this process is in now.
    pub fn own() -> Self {
        Self {
            root: "/sys/fs/cgroup".into(),
            memberships: read_to_string("/proc/self/cgroup").unwrap_or_default(),
        }
    }

    /// Their lowest limit on memory.
    pub(crate) fn memory_bytes(&self) -> Option<u64> {
        let limits = self.directories("memory").into_iter().filter_map(|(version, group)| match version {
            Version::One => number_in(&group.join("memory.limit_in_bytes"), ""),
            Version::Two => number_in(&group.join("memory.max"), ""),
        });
        limits.min()
    }

    /// For how long CPU limits have held them back, added up over all processors.
    pub fn throttled_us(&self) -> u64 {
        let times = self.directories("cpu").into_iter().filter_map(|(version, group)| match version {
            Version::One => Some(number_in(&group.join("cpu.stat"), "throttled_time ")? / 1000),
            // Reading the statistics makes the kernel add up all groups below, which is slow for those near the root.
            Version::Two if read_to_string(group.join("cpu.max")).ok()?.starts_with("max") => None,
            Version::Two => number_in(&group.join("cpu.stat"), "throttled_usec "),
        });
        times.sum()
    }

    /// Where a controller may have files. Not all exist, because a container may see only its own group, as the root.
    fn directories(&self, controller: &str) -> Vec<(Version, PathBuf)> {
        let mut found = Vec::new();
        for (controllers, group) in
            self.memberships.lines().filter_map(|line| line.split_once(':')?.1.split_once(":/"))
        {
            let groups = Path::new(group).ancestors();
            if controllers.is_empty() {
                found.extend(groups.map(|group| (Version::Two, self.root.join(group))));
            } else if controllers.split(',').any(|name| name == controller) {
                found.extend(groups.map(|group| (Version::One, self.root.join(controller).join(group))));
            }
        }
        found
    }
}

fn number_in(file: &Path, prefix: &str) -> Option<u64> {
    read_to_string(file).ok()?.lines().find_map(|line| line.strip_prefix(prefix)?.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;
    use tempfile::TempDir;

    fn hierarchy(files: &[(&str, &str)]) -> TempDir {
        let root = tempfile::tempdir().unwrap();
        for (file, text) in files {
            let path = root.path().join(file);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        root
    }

    fn groups(root: &TempDir, memberships: &str) -> ControlGroups {
        ControlGroups { root: root.path().to_owned(), memberships: memberships.to_owned() }
    }

    #[test]
    fn the_lowest_memory_limit_above_a_control_group_counts() {
        let root = hierarchy(&[
            ("pods/memory.max", "3000\n"),
            ("pods/one/memory.max", "max\n"),
            ("pods/two/memory.max", "2000\n"),
            ("memory/memory.limit_in_bytes", "1000\n"),
        ]);
        let limit = |lines| groups(&root, lines).memory_bytes();
        assert_eq!(["0::/pods/one\n", "0::/pods/two\n", "0::/\n"].map(limit), [Some(3000), Some(2000), None]);
        assert_eq!(limit("5:cpu,cpuacct:/pods/two\n4:memory:/docker/a\n"), Some(1000));
    }

    #[test]
    fn cpu_limits_are_found_above_the_own_group_and_in_a_container() {
        let root = hierarchy(&[
            ("pod/cpu.max", "5000 100000\n"),
            ("pod/cpu.stat", "nr_throttled 2\nthrottled_usec 700\n"),
            ("pod/own/cpu.max", "max 100000\n"),
            ("cpu/cpu.stat", "nr_throttled 2\nthrottled_time 9000\n"),
        ]);
        let all = ["0::/pod/own", "0::/other", "3:cpuset:/\n2:cpu,cpuacct:/docker/1\n0::/"];
        assert_eq!(all.map(|lines| groups(&root, lines).throttled_us()), [700, 0, 9]);
    }
}
