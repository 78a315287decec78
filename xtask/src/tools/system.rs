//! Programs from the system's packages. A missing one is installed, unpacked, or reported.

use super::unpacked;
use crate::workspace;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// A program that the tests call, and its Debian package.
pub(super) struct Tool {
    program: &'static str,
    package: &'static str,
    /// Whether it runs from any directory. Others look for their files in a fixed place, or are copied into the tests'
    /// guest.
    is_movable: bool,
}

const fn movable(program: &'static str, package: &'static str) -> Tool {
    Tool { program, package, is_movable: true }
}

const fn fixed(program: &'static str, package: &'static str) -> Tool {
    Tool { program, package, is_movable: false }
}

pub(super) const FOR_TESTS: &[Tool] = &[
    movable("qemu-img", "qemu-utils"),
    movable("qemu-storage-daemon", "qemu-utils"),
    movable("nbdcopy", "libnbd-bin"),
    movable("nbdinfo", "libnbd-bin"),
    fixed("nbdkit", "nbdkit"),
    movable("fio", "fio"),
    fixed("mkfs.ext4", "e2fsprogs"),
    fixed("e2fsck", "e2fsprogs"),
    fixed("mkfs.xfs", "xfsprogs"),
    fixed("mkfs.btrfs", "btrfs-progs"),
    fixed("socat", "socat"),
    // Every Debian has the program `perl`, but not its library.
    fixed("prove", "perl"),
    movable("strace", "strace"),
    movable("systemd-analyze", "systemd"),
    movable("qemu-system-x86_64", "qemu-system-x86"),
    fixed("blkid", "util-linux"),
    fixed("mount", "mount"),
    fixed("ip", "iproute2"),
    movable("xz", "xz-utils"),
    movable("zstd", "zstd"),
    fixed("setpriv", "util-linux"),
    movable("openssl", "openssl"),
    movable("certtool", "gnutls-bin"),
    movable("psktool", "gnutls-bin"),
    fixed("chromium", "chromium"),
    fixed("chromedriver", "chromium-driver"),
    fixed("haproxy", "haproxy"),
];

pub(super) const FOR_POSTGRES: &[Tool] = &[movable("nbdfuse", "libnbd-bin"), fixed("initdb", "postgresql")];

pub(super) const FOR_MACHINES: &[Tool] =
    &[fixed("systemd-nspawn", "systemd-container"), fixed("mmdebstrap", "mmdebstrap")];

pub(super) const FOR_DEBIAN_GUESTS: &[Tool] = &[fixed("mmdebstrap", "mmdebstrap")];

pub(super) const FOR_EMULATED_MACHINES: &[Tool] =
    &[fixed("mmdebstrap", "mmdebstrap"), fixed("ssh", "openssh-client")];

pub(super) const FOR_BENCHMARKS: &[Tool] = &[
    movable("fio", "fio"),
    fixed("nbdkit", "nbdkit"),
    movable("qemu-nbd", "qemu-utils"),
    movable("qemu-storage-daemon", "qemu-utils"),
    movable("strace", "strace"),
];

pub(super) const FOR_RELEASES: &[Tool] = &[
    fixed("dpkg-deb", "dpkg"),
    fixed("rpmbuild", "rpm"),
    fixed("objcopy", "binutils"),
    fixed("objdump", "binutils"),
];

pub(super) const FOR_TESTING_RELEASES: &[Tool] =
    &[movable("qemu-system-aarch64", "qemu-system-arm"), fixed("skopeo", "skopeo")];

pub(super) const VALGRIND: &[Tool] = &[fixed("valgrind", "valgrind"), movable("strace", "strace")];

pub(super) const PERL_CRITIC: &[Tool] = &[fixed("perlcritic", "libperl-critic-perl")];

pub(super) const NPM: &[Tool] = &[fixed("npm", "npm")];

pub(super) const PIP: &[Tool] = &[fixed("pip3", "python3-pip")];

/// `purpose` completes "programs for …" in the error.
pub(super) fn provide(tools: &'static [Tool], purpose: &str) -> Result<(), String> {
    let missing = missing(tools);
    if missing.is_empty() {
        return Ok(());
    }
    println!("missing: {}", names(&missing));
    let mut reasons: Vec<String> = install(&packages(&missing)).err().into_iter().collect();
    let movable: Vec<_> = self::missing(tools).into_iter().filter(|tool| tool.is_movable).collect();
    if !movable.is_empty() {
        reasons.iter().for_each(|reason| println!("{reason}"));
        println!("unpacking {} in {}", names(&movable), unpacked::programs().display());
        let programs: Vec<_> = movable.iter().map(|tool| tool.program).collect();
        reasons.extend(unpacked::provide(&packages(&movable), &programs).err());
    }
    let still = self::missing(tools);
    if still.is_empty() { Ok(()) } else { Err(advice(purpose, &still, &reasons.join("\n  "))) }
}

fn names(tools: &[&Tool]) -> String {
    tools.iter().map(|tool| tool.program).collect::<Vec<_>>().join(", ")
}

fn packages(tools: &[&Tool]) -> Vec<&'static str> {
    let mut packages: Vec<&str> = tools.iter().map(|tool| tool.package).collect();
    packages.dedup();
    packages
}

fn advice(purpose: &str, missing: &[&Tool], reason: &str) -> String {
    let packages = packages(missing).join(" ");
    format!(
        "programs for {purpose} are missing: {}\n  {reason}\n  on Debian or Ubuntu: sudo apt-get install {packages}\n  \
         elsewhere: install the packages that have these programs (qemu, libnbd, nbdkit, fio with its nbd \
         engine, e2fsprogs, xfsprogs, btrfs-progs, socat, HAProxy, strace, systemd, util-linux, xz, zstd, GnuTLS's tools, Chromium and its driver, npm, Perl::Critic)",
        names(missing)
    )
}

fn missing(tools: &'static [Tool]) -> Vec<&'static Tool> {
    tools.iter().filter(|tool| !is_installed(tool.program)).collect()
}

/// Whether a program is unpacked, in `PATH`, or in a directory that is only in root's, as filesystem tools often are.
/// Debian keeps PostgreSQL's programs in a directory for each version.
pub(crate) fn is_installed(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let root_dirs = ["/usr/local/sbin", "/usr/sbin", "/sbin"].map(PathBuf::from);
    let postgres = std::fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let postgres = postgres.map(|version| version.path().join("bin"));
    let mut paths =
        std::env::split_paths(&path).chain(root_dirs).chain(postgres).map(|dir| dir.join(program));
    unpacked::programs().join(program).is_file()
        || paths.find(|path| path.is_file()).is_some_and(|path| program != "fio" || has_nbd_engine(&path))
}

/// Whether this build of fio has the `nbd` engine.
fn has_nbd_engine(fio: &Path) -> bool {
    let output = Command::new(fio).arg("--enghelp").stdin(Stdio::null()).output();
    output
        .is_ok_and(|output| String::from_utf8_lossy(&output.stdout).lines().any(|line| line.trim() == "nbd"))
}

/// Installs each package by itself, so that one that conflicts with the system does not stop the others. Removes
/// nothing.
fn install(packages: &[&str]) -> Result<(), String> {
    if !is_installed("apt-get") {
        return Err("this machine has no apt-get".to_owned());
    }
    if !is_root() {
        return Err("only root can install programs".to_owned());
    }
    let apt_get = |arguments: &[&str]| {
        let mut command = Command::new("apt-get");
        command.args(["-qq", "-o", "DPkg::Lock::Timeout=300"]).args(arguments);
        workspace::output(command.env("DEBIAN_FRONTEND", "noninteractive"))
    };
    // An unreachable source does not matter if the others have the packages.
    let updated = apt_get(&["update"]);
    let failed: Vec<_> = packages
        .iter()
        .copied()
        .filter(|package| {
            apt_get(&["install", "-y", "--no-install-recommends", "--no-remove", package]).is_err()
        })
        .collect();
    match (failed.is_empty(), updated) {
        (true, _) => Ok(()),
        (false, Ok(_)) => Err(format!("apt cannot install {} on this system", failed.join(", "))),
        (false, Err(reason)) => Err(format!("apt cannot install {}: {reason}", failed.join(", "))),
    }
}

pub(super) fn is_root() -> bool {
    let output = Command::new("id").arg("-u").output();
    output.is_ok_and(|output| output.stdout.trim_ascii() == b"0")
}
