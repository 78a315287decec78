//! Builds the Debian systems that the tests' containers and some of their guests boot. Neither has Quoin yet.

use super::{apt, system};
use crate::workspace::{self, at};
use std::fs;
use std::path::PathBuf;
use std::process::Command;

/// Beyond the essential ones.
const PACKAGES: &str = "systemd-sysv,udev,dbus,passwd,e2fsprogs,xfsprogs,fdisk,iproute2,procps,nftables,openssh-server,\
                        curl,jq,libnbd-bin";
/// The same for guests.
const GUEST_PACKAGES: &str = "mount,kmod,udev,iproute2,procps,psmisc,e2fsprogs,fdisk,socat,jq,nftables,perl,libjson-perl,\
                              lvm2,nfs-common,qemu-utils,pacemaker,pacemaker-cli-utils,corosync,resource-agents,postgresql";
/// The file in the system that says which packages it was built with.
const STAMP: &str = "etc/packages";

/// Why containers cannot run on this machine.
pub(crate) fn obstacle() -> Option<&'static str> {
    if !system::is_root() || fs::File::open("/dev/loop-control").is_err() {
        Some("needs root and loop devices")
    } else if !works("unshare", &["--net", "--cgroup", "--pid", "--fork", "--mount-proc", "true"]) {
        Some("needs the right to create namespaces")
    } else if !works("findmnt", &["--types", "cgroup2", "--options", "rw"]) || !can_kill_cgroups() {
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

fn can_kill_cgroups() -> bool {
    let release = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    release.split('.').map_while(|number| number.parse::<u32>().ok()).ge([5, 14])
}

/// Provides the containers' system, as a directory.
pub(crate) fn provide() -> Result<(), String> {
    system::provide(system::FOR_MACHINES, "the tests in containers")?;
    build("machine", PACKAGES, Ok)
}

/// Provides the guests' system, as the image of a disk.
pub(crate) fn provide_for_guests() -> Result<(), String> {
    system::provide(system::FOR_DEBIAN_GUESTS, "the guests with Debian")?;
    build("debian-guest", GUEST_PACKAGES, |root| {
        let dir = root.with_file_name("image");
        workspace::empty_dir(&dir.join("etc"))?;
        let mut format = Command::new("/sbin/mkfs.ext4");
        format.args(["-q", "-O", "^has_journal", "-d"]).arg(root);
        workspace::output(format.arg(dir.join("root.ext4")).arg("3G"))?;
        Ok(dir)
    })
}

/// Builds a system, unless it exists with these packages. `pack` gets its root, and returns the directory to keep.
fn build(
    name: &str,
    packages: &str,
    pack: impl FnOnce(PathBuf) -> Result<PathBuf, String>,
) -> Result<(), String> {
    let image = super::dir().join(name);
    if image.exists() && !workspace::read(&image.join(STAMP)).is_ok_and(|built| built == packages) {
        fs::remove_dir_all(&image).map_err(at(&image))?;
    }
    super::fetch(&image, |dir| {
        let (site, release) = apt::source()?;
        let root = dir.join("root");
        // If it is interrupted, the host's /dev must not stay mounted in a directory that will be deleted.
        let mut build = Command::new("unshare");
        build.args(["--mount", "mmdebstrap", "--variant=essential", "--dpkgopt=force-unsafe-io"]);
        workspace::output(build.arg(format!("--include={packages}")).arg(release).arg(&root).arg(site))?;
        // If there is one, it names the host's servers.
        let _ = fs::remove_file(root.join("etc/resolv.conf"));
        let kept = pack(root)?;
        workspace::write(&kept.join(STAMP), packages)?;
        Ok(kept)
    })
}
