//! Makes sure that `mount` passes SELinux's options on.
//!
//! It silently drops `context=` and related options unless it finds SELinux's filesystem and configuration file. A
//! container has neither by default, even where the kernel enforces a policy.

use crate::Error;
use rustix::mount::{MountFlags, mount};
use std::path::Path;
use std::{fs, io};

const FILESYSTEM: &str = "sys/fs/selinux";
const CONFIGURATION: &str = "etc/selinux/config";

/// What `mount` sees of SELinux.
#[derive(PartialEq, Eq, Debug)]
enum Support {
    /// There is no policy, so labels mean nothing, and the kernel would refuse them.
    Off,
    On,
    NoFilesystem,
    NoConfiguration,
}

/// Call this before `mount` runs with these options.
pub(crate) fn prepare(options: &str) -> Result<(), Error> {
    let root = Path::new("/");
    let prepared = match options.contains("context=").then(|| detect(root)) {
        None | Some(Support::Off | Support::On) => Ok(()),
        Some(Support::NoFilesystem) => {
            mount("selinuxfs", root.join(FILESYSTEM), "selinuxfs", MountFlags::empty(), None)
                .map_err(io::Error::from)
        }
        Some(Support::NoConfiguration) => {
            Err(io::Error::other(format!("create /{CONFIGURATION}, which may be empty")))
        }
    };
    prepared.map_err(Error::io("mount with an SELinux context"))
}

/// Whether files need labels. The kernel may have SELinux, and its filesystem may be mounted, without any policy.
pub fn has_selinux_policy() -> bool {
    detect(Path::new("/")) != Support::Off
}

fn detect(root: &Path) -> Support {
    // Until a policy is loaded, every process has this label.
    let has_policy = fs::read(root.join("proc/self/attr/current")).is_ok_and(|label| label != b"kernel\0");
    if !(has_policy && root.join(FILESYSTEM).exists()) {
        Support::Off
    } else if !root.join(CONFIGURATION).exists() {
        Support::NoConfiguration
    } else if !root.join(FILESYSTEM).join("enforce").exists() {
        Support::NoFilesystem
    } else {
        Support::On
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_container_lacks_counts_only_under_a_policy() {
        let root = tempfile::tempdir().unwrap();
        let label = "proc/self/attr/current";
        for (file, text, support) in [
            (label, "unconfined\n", Support::Off),
            (label, "kernel\0", Support::Off),
            ("sys/fs/selinux/unrelated", "", Support::Off),
            (label, "system_u:system_r:spc_t:s0\0", Support::NoConfiguration),
            (CONFIGURATION, "", Support::NoFilesystem),
            ("sys/fs/selinux/enforce", "1", Support::On),
            (label, "kernel\0", Support::Off),
        ] {
            let path = root.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
            assert_eq!(detect(root.path()), support, "{file}");
        }
    }
}
