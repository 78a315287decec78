//! The image of the shares' servers: NFS-Ganesha, and the script that starts it.

use super::files::{Image, Programs, copy};
use super::oci::Settings;
use crate::architecture::Architecture;
use crate::tools::apt::Suite;
use crate::workspace;
use std::path::Path;

/// A new tag restarts every share's server, so it does not follow Quoin's version. Raise it when the files change.
pub(super) const SETTINGS: Settings = Settings {
    suffix: "-nfs",
    title: "Quoin's NFS server",
    tag: "2",
    user: "0:0",
    path: "/usr/bin",
    entrypoint: "/usr/bin/serve-share",
};

const PROGRAMS: Programs = &[
    ("coreutils", &["cat", "df", "du", "ls", "mkdir", "mkfifo", "mv", "rm", "sync"]),
    ("dash", &["dash"]),
    ("e2fsprogs", &["chattr"]),
    // The versions in Debian 12 and 13 call `GET_DIR_DELEGATION` illegal, which Linux sends since 6.19.
    ("nfs-ganesha/trixie-backports", &["ganesha.nfsd"]),
    ("nfs-ganesha-vfs/trixie-backports", &[]),
];
/// Ganesha's plugin for local filesystems, and what the C library loads to end a thread.
const LOADED_LIBRARIES: [&str; 2] = ["libfsalvfs.so", "libgcc_s.so.1"];

/// Writes the files below `root`. Packages are unpacked in `scratch`.
pub(crate) fn write(root: &Path, architecture: Architecture, scratch: &Path) -> Result<(), String> {
    let image = Image::new(root, Suite::Newest, architecture, PROGRAMS, scratch)?;
    LOADED_LIBRARIES.iter().try_for_each(|name| image.add_library(name))?;
    image.add("netconfig", &["etc"], "etc")?;
    copy(&workspace::root().join("deploy/nfs/serve-share"), &root.join("usr/bin/serve-share"))?;
    image.finish("")
}
