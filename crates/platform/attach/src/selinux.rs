//! Makes sure that `mount` passes SELinux's options on.
//!
//! It drops `context=` and its relatives without a word unless it finds SELinux's filesystem and configuration file. A
//! container has neither by default, even where the kernel enforces a policy.

use crate::Error;
use rustix::mount::{MountFlags, mount};
use std::path::Path;
use std::{fs, io};

const FILESYSTEM: &str = "sys/fs/selinux";
const CONFIGURATION: &str = "etc/selinux/config";

/// What `mount` sees of SELinux.
#[derive(PartialEq, Eq, Debug)]
enum Seen {
    /// There is no policy, so labels mean nothing, and the kernel would refuse them.
    Off,
    On,
    NoFilesystem,
    NoConfiguration,
}

/// Call this before `mount` runs with these options.
pub(crate) fn prepare(options: &str) -> Result<(), Error> {
    let root = Path::new("/");
    let prepared = match options.contains("context=").then(|| look(root)) {
        None | Some(Seen::Off | Seen::On) => Ok(()),
        Some(Seen::NoFilesystem) => {
            mount("selinuxfs", root.join(FILESYSTEM), "selinuxfs", MountFlags::empty(), None)
                .map_err(io::Error::from)
        }
        Some(Seen::NoConfiguration) => {
            Err(io::Error::other(format!("create /{CONFIGURATION}, which may be empty")))
        }
    };
    prepared.map_err(Error::io("mount with an SELinux context"))
}

fn look(root: &Path) -> Seen {
    // Until a policy is loaded, every process has this label.
    let has_policy = fs::read(root.join("proc/self/attr/current")).is_ok_and(|label| label != b"kernel\0");
    if !(has_policy && root.join(FILESYSTEM).exists()) {
        Seen::Off
    } else if !root.join(CONFIGURATION).exists() {
        Seen::NoConfiguration
    } else if !root.join(FILESYSTEM).join("enforce").exists() {
        Seen::NoFilesystem
    } else {
        Seen::On
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_container_lacks_counts_only_under_a_policy() {
        let root = tempfile::tempdir().unwrap();
        let label = "proc/self/attr/current";
        for (file, text, seen) in [
            (label, "unconfined\n", Seen::Off),
            (label, "kernel\0", Seen::Off),
            ("sys/fs/selinux/unrelated", "", Seen::Off),
            (label, "system_u:system_r:spc_t:s0\0", Seen::NoConfiguration),
            (CONFIGURATION, "", Seen::NoFilesystem),
            ("sys/fs/selinux/enforce", "1", Seen::On),
        ] {
            let path = root.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
            assert_eq!(look(root.path()), seen, "{file}");
        }
    }
}
