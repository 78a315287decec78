//! The files of the image: Quoin, the programs that it calls, a few for `kubectl exec`, their libraries, and the
//! certificates with which movers verify S3 servers.
//!
//! They come from the packages of this system's release. Whole packages would be several times as large: the one for
//! XFS alone brings Python and ICU.

use super::USER;
use crate::package;
use crate::tools::apt::{Apt, Suite};
use crate::workspace::{self, at};
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Packages, and the programs that are taken from each.
const PROGRAMS: [(&str, &[&str]); 7] = [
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
/// Where copyright files say that the texts of licenses are.
const LICENSES: &str = "usr/share/common-licenses";
/// The package with the certificates of public authorities, and the file in which programs look for them.
const AUTHORITIES: (&str, &str) = ("ca-certificates", "etc/ssl/certs/ca-certificates.crt");
const DIRS: [&str; 8] = ["dev", "etc/selinux", "proc", "run", "sys", "tmp", "usr/bin", "usr/lib"];
const LINKS: [(&str, &str); 10] = [
    ("bin", "usr/bin"),
    ("sbin", "usr/bin"),
    ("lib", "usr/lib"),
    ("lib64", "usr/lib"),
    ("usr/sbin", "bin"),
    ("usr/bin/sh", "dash"),
    ("usr/bin/mkfs.ext4", "mke2fs"),
    ("usr/bin/modprobe", "kmod"),
    ("etc/mtab", "../proc/self/mounts"),
    ("etc/os-release", "../usr/lib/os-release"),
];

/// Writes the files below `root`. Packages are unpacked in `scratch`.
pub(super) fn write(root: &Path, program: &Path, scratch: &Path) -> Result<(), String> {
    DIRS.iter().try_for_each(|dir| workspace::empty_dir(&root.join(dir)))?;
    LINKS.iter().try_for_each(|(link, to)| symlink(to, root.join(link))).map_err(at(root))?;
    let image = Image { root, packages: unpack(scratch)? };
    image.add_libraries_of(&package::stripped(program, &root.join("usr/bin"))?)?;
    for name in PROGRAMS.iter().flat_map(|(_, names)| *names) {
        image.add_libraries_of(&image.add(name, &["usr/bin", "usr/sbin", "bin", "sbin"], "usr/bin")?)?;
    }
    LOADED_LIBRARIES.iter().try_for_each(|name| image.add_library(name))?;
    image.add("mke2fs.conf", &["etc"], "etc")?;
    image.add("os-release", &["usr/lib"], "usr/lib")?;
    image.add_authorities(&scratch.join(AUTHORITIES.0))?;
    copy(&scratch.join("base-files").join(LICENSES), &root.join(LICENSES))?;
    copy(&workspace::root().join("LICENSE"), &root.join("usr/share/doc/quoin/LICENSE"))?;
    workspace::write(
        &root.join("etc/passwd"),
        format!("root:x:0:0::/:/bin/sh\nquoin:x:{USER}::/:/bin/sh\n"),
    )?;
    workspace::write(&root.join("etc/group"), "root:x:0:\n")?;
    workspace::write(&root.join("etc/nsswitch.conf"), "hosts: files dns\n")?;
    // Without this file, `mount` believes that SELinux is off, and drops the option `context`.
    workspace::write(&root.join("etc/selinux/config"), "")?;
    // The modes do not depend on the builder's umask, and nothing is set-user-ID.
    workspace::run(Command::new("chmod").args(["-R", "u=rwX,go=rX,a-s"]).arg(root))?;
    workspace::run(Command::new("chmod").arg("1777").arg(root.join("tmp")))
}

/// Unpacks the packages and their dependencies, each into a directory with its name.
fn unpack(into: &Path) -> Result<Vec<PathBuf>, String> {
    let names: Vec<_> =
        PROGRAMS.iter().map(|(package, _)| *package).chain(["base-files", AUTHORITIES.0]).collect();
    let mut files = Apt::new(Suite::Release)?.download_all(&names)?;
    files.sort();
    let unpack = |file: &PathBuf| {
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        let dir = into.join(name.split('_').next().unwrap_or_default());
        workspace::empty_dir(&dir)?;
        workspace::output(Command::new("dpkg-deb").arg("--raw-extract").args([file, &dir]))?;
        fs::remove_file(file).map_err(at(file))?;
        Ok(dir)
    };
    files.iter().map(unpack).collect()
}

struct Image<'a> {
    root: &'a Path,
    packages: Vec<PathBuf>,
}

impl Image<'_> {
    /// Copies a file from the first package that has it in one of `dirs`, and returns the copy.
    fn add(&self, name: &str, dirs: &[&str], into: &str) -> Result<PathBuf, String> {
        let found = self.packages.iter().find_map(|package| {
            let mut files = dirs.iter().map(|dir| package.join(dir).join(name));
            Some((package, files.find(|file| file.is_file())?))
        });
        let (package, file) = found.ok_or_else(|| format!("no package of the image has {name}"))?;
        let added = self.root.join(into).join(name);
        copy(&file, &added)?;
        self.credit(package)?;
        Ok(added)
    }

    /// Adds a package's copyright, and its version where scanners for vulnerabilities look for it.
    fn credit(&self, package: &Path) -> Result<(), String> {
        let name = package.file_name().unwrap_or_default();
        copy(&package.join("DEBIAN/control"), &self.root.join("var/lib/dpkg/status.d").join(name))?;
        // Its documents may be a link to those of another package.
        let documents = Path::new("usr/share/doc");
        let owner = fs::read_link(package.join(documents).join(name)).unwrap_or_else(|_| name.into());
        let copyright = package.with_file_name(&owner).join(documents).join(&owner).join("copyright");
        copy(&copyright, &self.root.join(documents).join(name).join("copyright"))
    }

    /// Joins the package's certificates into one file, as its installation would.
    fn add_authorities(&self, package: &Path) -> Result<(), String> {
        let (dir, mut files) = (package.join("usr/share/ca-certificates"), Vec::new());
        crate::lint::list(&dir, &mut files).map_err(at(&dir))?;
        files.sort();
        let texts: Vec<_> = files.iter().map(|file| workspace::read(file)).collect::<Result<_, _>>()?;
        if texts.is_empty() {
            return Err(format!("{} has no certificates", dir.display()));
        }
        let bundle = self.root.join(AUTHORITIES.1);
        bundle.parent().map_or(Ok(()), workspace::empty_dir)?;
        workspace::write(&bundle, texts.join("\n"))?;
        self.credit(package)
    }

    fn add_library(&self, name: &str) -> Result<(), String> {
        if self.root.join("usr/lib").join(name).exists() {
            return Ok(());
        }
        let dir = format!("lib/{}-linux-gnu", std::env::consts::ARCH);
        self.add_libraries_of(&self.add(name, &[&dir, &format!("usr/{dir}")], "usr/lib")?)
    }

    fn add_libraries_of(&self, file: &Path) -> Result<(), String> {
        let headers = workspace::output(Command::new("objdump").arg("--private-headers").arg(file))?;
        let mut needed = headers.lines().filter_map(|line| line.trim().strip_prefix("NEEDED"));
        needed.try_for_each(|name| self.add_library(name.trim()))
    }
}

/// Copies a file or a directory, and what links point to instead of the links.
fn copy(from: &Path, to: &Path) -> Result<(), String> {
    to.parent().map_or(Ok(()), fs::create_dir_all).map_err(at(to))?;
    workspace::output(Command::new("cp").args(["--recursive", "--dereference"]).args([from, to])).map(drop)
}
