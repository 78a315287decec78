//! The files of the main image: Quoin, the programs that it calls, a few for `kubectl exec`, their libraries, and the
//! certificates with which movers verify S3 servers.

use super::USER;
use super::files::{Image, Programs};
use crate::package::{Program, licenses};
use crate::tools::apt::Suite;
use crate::workspace::{self, at};
use std::os::unix::fs::symlink;
use std::path::Path;

const PROGRAMS: Programs = &[
    (AUTHORITIES.0, &[]),
    ("coreutils", &["cat", "df", "du", "ls", "mkdir", "mv", "rm", "sleep", "tee"]),
    ("dash", &["dash"]),
    ("e2fsprogs", &["dumpe2fs", "e2fsck", "mke2fs", "resize2fs"]),
    ("kmod", &["kmod"]),
    ("mount", &["mount", "umount"]),
    ("util-linux", &["blkid", "fstrim"]),
    ("xfsprogs", &["mkfs.xfs", "xfs_growfs", "xfs_repair"]),
];
/// Newer versions of kmod load these only when they meet a compressed module.
const LOADED_LIBRARIES: [&str; 2] = ["liblzma.so.5", "libzstd.so.1"];
/// The package with the certificates of public authorities, and the file in which programs look for them.
const AUTHORITIES: (&str, &str) = ("ca-certificates", "etc/ssl/certs/ca-certificates.crt");
const LINKS: [(&str, &str); 2] = [("usr/bin/mkfs.ext4", "mke2fs"), ("usr/bin/modprobe", "kmod")];

/// Writes the files below `root`. Packages are unpacked in `scratch`.
pub(super) fn write(root: &Path, program: &Program, scratch: &Path) -> Result<(), String> {
    let image = Image::new(root, Suite::Release, program.architecture, PROGRAMS, scratch)?;
    LINKS.iter().try_for_each(|(link, to)| symlink(to, root.join(link))).map_err(at(root))?;
    image.add_libraries_of(&program.stripped(&root.join("usr/bin"))?)?;
    LOADED_LIBRARIES.iter().try_for_each(|name| image.add_library(name))?;
    image.add("mke2fs.conf", &["etc"], "etc")?;
    add_authorities(&image, &scratch.join(AUTHORITIES.0))?;
    workspace::write(&root.join("usr/share/doc/quoin").join(licenses::FILE), licenses::text()?)?;
    // Without this file, `mount` believes that SELinux is off, and drops the option `context`.
    workspace::empty_dir(&root.join("etc/selinux"))?;
    workspace::write(&root.join("etc/selinux/config"), "")?;
    image.finish(&format!("quoin:x:{USER}::/:/bin/sh\n"))
}

/// Joins the package's certificates into one file, as its installation would.
fn add_authorities(image: &Image<'_>, package: &Path) -> Result<(), String> {
    let (dir, mut files) = (package.join("usr/share/ca-certificates"), Vec::new());
    crate::lint::list(&dir, &mut files).map_err(at(&dir))?;
    files.sort();
    let texts: Vec<_> = files.iter().map(|file| workspace::read(file)).collect::<Result<_, _>>()?;
    if texts.is_empty() {
        return Err(format!("{} has no certificates", dir.display()));
    }
    let bundle = image.root.join(AUTHORITIES.1);
    bundle.parent().map_or(Ok(()), workspace::empty_dir)?;
    workspace::write(&bundle, texts.join("\n"))?;
    image.credit(package)
}
