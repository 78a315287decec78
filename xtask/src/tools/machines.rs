//! Builds the Debian systems that the tests' containers and some of their guests boot. None has Quoin yet.

use super::{apt, system};
use crate::workspace::{self, at};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Beyond the essential ones.
const PACKAGES: &str = "systemd-sysv,udev,dbus,passwd,e2fsprogs,xfsprogs,fdisk,iproute2,procps,nftables,openssh-server,\
                        curl,jq,libnbd-bin,pacemaker,pacemaker-cli-utils,corosync,corosync-qdevice,corosync-qnetd,\
                        rpm,firewalld,netbase";
/// Units of those packages that run only if a test starts them.
const DISABLED: [&str; 5] = ["firewalld", "pacemaker", "corosync", "corosync-qdevice", "corosync-qnetd"];
/// The same for guests.
const GUEST_PACKAGES: &str = "mount,kmod,udev,iproute2,procps,psmisc,e2fsprogs,fdisk,socat,jq,nftables,perl,libjson-perl,\
                              lvm2,nfs-common,qemu-utils,pacemaker,pacemaker-cli-utils,corosync,resource-agents,postgresql";
/// The same for emulated machines.
const EMULATED_PACKAGES: &str = "systemd-sysv,libpam-systemd,udev,dbus,kmod,mount,passwd,e2fsprogs,ifupdown,procps,openssh-server,linux-image-cloud-amd64";
/// What the slow groups need on them, too.
const LIFECYCLE_PACKAGES: &str = "apt,needrestart,xfsprogs,lvm2,postgresql,curl";
/// The releases on which those groups run, and their versions of glibc.
const RELEASES: [(&str, u32, (u32, u32)); 2] = [("bookworm", 12, (2, 36)), ("trixie", 13, (2, 41))];
/// The file in the system that says which packages it was built with.
const STAMP: &str = "etc/packages";

/// Why containers cannot run on this machine.
pub(crate) fn obstacle() -> Option<&'static str> {
    if !system::is_root() || fs::File::open("/dev/loop-control").is_err() {
        Some("needs root and loop devices")
    } else if !works("unshare", &["--net", "--cgroup", "--pid", "--fork", "--mount-proc", "true"]) {
        Some("needs the right to create namespaces")
    } else if !works("findmnt", &["--types", "cgroup2", "--options", "rw"]) || !has_linux([5, 14]) {
        Some("needs Linux 5.14 or newer, with a writable cgroup2")
    } else {
        obstacle_to_building()
    }
}

/// Why no system can be built on this machine.
pub(crate) fn obstacle_to_building() -> Option<&'static str> {
    if !system::is_root() || !works("unshare", &["--mount", "true"]) {
        Some("needs root and the right to mount")
    } else if apt::source().is_err() {
        Some("needs Debian's packages")
    } else {
        None
    }
}

fn works(program: &str, arguments: &[&str]) -> bool {
    workspace::output(Command::new(program).args(arguments)).is_ok()
}

pub(crate) fn has_linux(at_least: [u32; 2]) -> bool {
    let release = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    release.split('.').map_while(|number| number.parse::<u32>().ok()).ge(at_least)
}

/// Provides the containers' system, as a directory.
pub(crate) fn provide() -> Result<(), String> {
    system::provide(system::FOR_MACHINES, "the tests in containers")?;
    build("machine", &apt::source()?.1, PACKAGES, |root| {
        workspace::output(
            Command::new("/usr/sbin/chroot").arg(root).args(["systemctl", "disable"]).args(DISABLED),
        )?;
        Ok(root.to_owned())
    })
}

/// Provides a Debian 13 with what building the packages needs, apart from Rust. Returns its directory.
pub(crate) fn provide_for_building() -> Result<PathBuf, String> {
    build("builder", "trixie", "gcc,libc6-dev,python3,rpm", |root| Ok(root.to_owned()))?;
    Ok(super::dir().join("builder"))
}

/// Provides the guests' system, as the image of a disk.
pub(crate) fn provide_for_guests() -> Result<(), String> {
    system::provide(system::FOR_DEBIAN_GUESTS, "the guests with Debian")?;
    build("debian-guest", &apt::source()?.1, GUEST_PACKAGES, |root| as_disk(root, &["-O", "^has_journal"]))
}

/// Why no emulated machine can run on this one.
pub(crate) fn obstacle_to_emulating() -> Option<&'static str> {
    let is_debian = || fs::read_to_string("/etc/os-release").is_ok_and(|text| text.contains("\nID=debian\n"));
    if !is_debian() || std::env::consts::ARCH != "x86_64" {
        Some("needs Debian on amd64")
    } else if fs::File::open("/dev/net/tun").is_err() || !works("unshare", &["--net", "true"]) {
        Some("needs root, /dev/net/tun and the right to create namespaces")
    } else {
        obstacle_to_building()
    }
}

/// The releases of Debian that are too old for a program that was built on this machine.
pub(crate) fn too_old() -> Vec<u32> {
    let said = workspace::output(Command::new("getconf").arg("GNU_LIBC_VERSION")).unwrap_or_default();
    let own: Vec<u32> = said.trim().split([' ', '.']).filter_map(|number| number.parse().ok()).collect();
    let is_older = |(major, minor): (u32, u32)| [major, minor].as_slice() < own.as_slice();
    RELEASES.into_iter().filter(|(.., glibc)| is_older(*glibc)).map(|(_, number, _)| number).collect()
}

/// Provides a small system of this machine's release for emulated machines.
pub(crate) fn provide_for_emulating() -> Result<(), String> {
    system::provide(system::FOR_EMULATED_MACHINES, "the emulated machines")?;
    build("emulated", &apt::source()?.1, EMULATED_PACKAGES, bootable)
}

/// Provides the systems of the groups `lifecycle-…`.
pub(crate) fn provide_for_lifecycle() -> Result<(), String> {
    system::provide(system::FOR_EMULATED_MACHINES, "the emulated machines")?;
    let packages = format!("{EMULATED_PACKAGES},{LIFECYCLE_PACKAGES}");
    let mut releases = RELEASES.into_iter().filter(|(_, number, _)| !too_old().contains(number));
    releases.try_for_each(|(release, number, _)| {
        build(&format!("emulated-{number}"), release, &packages, bootable)
    })
}

/// Makes a system boot by itself, and returns the directory with its disk and its kernel.
fn bootable(root: &Path) -> Result<PathBuf, String> {
    let script = workspace::root().join("tests/src/machines/emulated.sh");
    workspace::output(Command::new("sh").arg(script).current_dir(root))?;
    let dir = as_disk(root, &[])?;
    fs::copy(root.join("vmlinuz"), dir.join("vmlinuz")).map_err(at(root))?;
    Ok(dir)
}

/// Returns a directory with the image of a disk that has this system. `options` are for `mkfs`.
fn as_disk(root: &Path, options: &[&str]) -> Result<PathBuf, String> {
    let dir = root.with_file_name("image");
    workspace::empty_dir(&dir.join("etc"))?;
    let mut format = Command::new("/sbin/mkfs.ext4");
    workspace::output(
        format.args(options).args(["-q", "-d"]).arg(root).arg(dir.join("root.ext4")).arg("3G"),
    )?;
    Ok(dir)
}

/// Builds a system, unless it exists with these packages. `pack` gets its root, and returns the directory to keep.
fn build(
    name: &str,
    release: &str,
    packages: &str,
    pack: impl FnOnce(&Path) -> Result<PathBuf, String>,
) -> Result<(), String> {
    let image = super::dir().join(name);
    if image.exists() && !workspace::read(&image.join(STAMP)).is_ok_and(|built| built == packages) {
        fs::remove_dir_all(&image).map_err(at(&image))?;
    }
    super::fetch(&image, |dir| {
        let (site, _) = apt::source()?;
        let root = dir.join("root");
        // If it is interrupted, the host's /dev must not stay mounted in a directory that will be deleted.
        let mut build = Command::new("unshare");
        build.args(["--mount", "mmdebstrap", "--variant=essential", "--dpkgopt=force-unsafe-io"]);
        // An emulated machine's kernel has its disk's driver built in.
        build.env("INITRD", "No");
        workspace::output(build.arg(format!("--include={packages}")).arg(release).arg(&root).arg(site))?;
        // If there is one, it names the host's servers.
        let _ = fs::remove_file(root.join("etc/resolv.conf"));
        let kept = pack(&root)?;
        workspace::write(&kept.join(STAMP), packages)?;
        Ok(kept)
    })
}
