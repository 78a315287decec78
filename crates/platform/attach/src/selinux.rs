//! What disks need under SELinux: sockets that confined programs may use, and a `mount` that passes its options on.
//!
//! `mount` silently drops `context=` and related options unless it finds SELinux's filesystem and configuration file. A
//! container has neither by default, even where the kernel enforces a policy.

use crate::Error;
use rustix::mount::{MountFlags, mount};
use std::path::Path;
use std::sync::Once;
use std::{fs, io};

const FILESYSTEM: &str = "sys/fs/selinux";
const CONFIGURATION: &str = "etc/selinux/config";

/// The label for the next sockets of this thread.
const SOCKET_LABEL: &str = "/proc/thread-self/attr/sockcreate";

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
        Some(Support::NoFilesystem) => mount_filesystem(root),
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

/// Creates sockets with the kernel's own label, which SELinux does not check.
///
/// Some kernels check the NBD client's sends against the program whose request it is. A confined one may not write to
/// our sockets, so each of its requests would end a connection.
pub(crate) fn as_kernel<T>(create: impl Fn() -> io::Result<T>) -> io::Result<T> {
    if !has_selinux_policy() {
        return create();
    }
    let root = Path::new("/");
    let labelled = mount_filesystem(root)
        .and_then(|()| fs::read(root.join(FILESYSTEM).join("initial_contexts/kernel")))
        .and_then(|label| fs::write(SOCKET_LABEL, label))
        .and_then(|()| {
            let created = create();
            fs::write(SOCKET_LABEL, "\n").and(created)
        });
    labelled.or_else(|error| {
        static WARNED: Once = Once::new();
        WARNED.call_once(|| {
            tracing::warn!(
                %error,
                "SELinux does not let this process label its sockets; on Linux 6.10 to 6.12.55 and 6.13 to 6.17.5, \
                 confined programs will keep breaking the connections of its disks"
            );
        });
        create()
    })
}

/// A container has only the directory.
fn mount_filesystem(root: &Path) -> io::Result<()> {
    let path = root.join(FILESYSTEM);
    if !path.join("enforce").exists() {
        mount("selinuxfs", path, "selinuxfs", MountFlags::empty(), None)?;
    }
    Ok(())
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
