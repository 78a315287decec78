//! Collects the files of an image: single programs, their libraries and their licenses.
//!
//! Whole packages would be several times as large: the one for XFS alone brings Python and ICU.

use crate::architecture::Architecture;
use crate::tools::apt::{Apt, Suite};
use crate::workspace::{self, at};
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Packages, and the programs that are taken from each.
pub(super) type Programs = &'static [(&'static str, &'static [&'static str])];

/// Where copyright files say that the texts of licenses are.
const LICENSES: &str = "usr/share/common-licenses";
const DIRS: [&str; 8] = ["dev", "etc", "proc", "run", "sys", "tmp", "usr/bin", "usr/lib"];
const LINKS: [(&str, &str); 8] = [
    ("bin", "usr/bin"),
    ("sbin", "usr/bin"),
    ("lib", "usr/lib"),
    ("lib64", "usr/lib"),
    ("usr/sbin", "bin"),
    ("usr/bin/sh", "dash"),
    ("etc/mtab", "../proc/self/mounts"),
    ("etc/os-release", "../usr/lib/os-release"),
];

/// Unpacks the packages and their dependencies, each into a directory with its name.
fn unpack(apt: &Apt, programs: Programs, into: &Path) -> Result<Vec<PathBuf>, String> {
    let names: Vec<_> = programs.iter().map(|(package, _)| *package).chain(["base-files"]).collect();
    let mut files = apt.download_all(&names)?;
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

pub(super) struct Image<'a> {
    pub(super) root: &'a Path,
    architecture: Architecture,
    packages: Vec<PathBuf>,
}

impl<'a> Image<'a> {
    /// Begins an image with these programs below `root`. Packages are unpacked in `scratch`.
    pub(super) fn new(
        root: &'a Path,
        suite: Suite,
        architecture: Architecture,
        programs: Programs,
        scratch: &Path,
    ) -> Result<Self, String> {
        [root, scratch].into_iter().try_for_each(workspace::empty_dir)?;
        DIRS.iter().try_for_each(|dir| workspace::empty_dir(&root.join(dir)))?;
        LINKS.iter().try_for_each(|(link, to)| symlink(to, root.join(link))).map_err(at(root))?;
        let packages = unpack(&Apt::for_architecture(suite, architecture)?, programs, scratch)?;
        let image = Self { root, architecture, packages };
        for name in programs.iter().flat_map(|(_, names)| *names) {
            let program = image.add(name, &["usr/bin", "usr/sbin", "bin", "sbin"], "usr/bin")?;
            image.add_libraries_of(&program)?;
        }
        image.add("os-release", &["usr/lib"], "usr/lib")?;
        copy(&scratch.join("base-files").join(LICENSES), &root.join(LICENSES))?;
        copy(&workspace::root().join("LICENSE"), &root.join("usr/share/doc/quoin/LICENSE"))?;
        Ok(image)
    }

    /// Completes the image. `users` are the lines of `/etc/passwd` after root's.
    pub(super) fn finish(self, users: &str) -> Result<(), String> {
        let root = self.root;
        workspace::write(&root.join("etc/passwd"), format!("root:x:0:0::/:/bin/sh\n{users}"))?;
        workspace::write(&root.join("etc/group"), "root:x:0:\n")?;
        workspace::write(&root.join("etc/nsswitch.conf"), "hosts: files dns\n")?;
        crate::package::ignore_umask(root)?;
        workspace::run(Command::new("chmod").arg("1777").arg(root.join("tmp")))
    }

    /// Copies a file from the first package that has it in one of `dirs`, and returns the copy.
    pub(super) fn add(&self, name: &str, dirs: &[&str], into: &str) -> Result<PathBuf, String> {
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
    pub(super) fn credit(&self, package: &Path) -> Result<(), String> {
        let name = package.file_name().unwrap_or_default();
        copy(&package.join("DEBIAN/control"), &self.root.join("var/lib/dpkg/status.d").join(name))?;
        // Its documents may be a link to those of another package.
        let documents = Path::new("usr/share/doc");
        let owner = fs::read_link(package.join(documents).join(name)).unwrap_or_else(|_| name.into());
        let copyright = package.with_file_name(&owner).join(documents).join(&owner).join("copyright");
        copy(&copyright, &self.root.join(documents).join(name).join("copyright"))
    }

    pub(super) fn add_library(&self, name: &str) -> Result<(), String> {
        if self.root.join("usr/lib").join(name).exists() {
            return Ok(());
        }
        let dir = format!("lib/{}-linux-gnu", self.architecture.machine());
        let dirs: [&str; 4] = [&dir, &format!("usr/{dir}"), &format!("usr/{dir}/ganesha"), "usr/lib/ganesha"];
        self.add_libraries_of(&self.add(name, &dirs, "usr/lib")?)
    }

    pub(super) fn add_libraries_of(&self, file: &Path) -> Result<(), String> {
        let headers = workspace::output(Command::new("objdump").arg("--private-headers").arg(file))?;
        let mut needed = headers.lines().filter_map(|line| line.trim().strip_prefix("NEEDED"));
        needed.try_for_each(|name| self.add_library(name.trim()))
    }
}

/// Copies a file or a directory, and what links point to instead of the links.
pub(super) fn copy(from: &Path, to: &Path) -> Result<(), String> {
    to.parent().map_or(Ok(()), fs::create_dir_all).map_err(at(to))?;
    workspace::output(Command::new("cp").args(["--recursive", "--dereference"]).args([from, to])).map(drop)
}
