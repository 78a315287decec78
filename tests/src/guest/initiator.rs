//! What makes the guest an iSCSI initiator: open-iscsi, multipath-tools and sg3_utils, and udev, on which they rely.

use super::archive::Archive;
use super::image::{libraries_of, read, within};
use crate::iscsi::unpacked;
use std::io::{self, Write};
use std::path::Path;

pub(super) const MODULES: [&str; 4] = ["iscsi_tcp", "sd_mod", "dm-multipath", "dm-service-time"];

/// Programs and plugins. Their libraries are added.
const PROGRAMS: [&str; 15] = [
    "sbin/iscsid",
    "sbin/iscsiadm",
    "sbin/multipath",
    "sbin/multipathd",
    "sbin/dmsetup",
    "bin/udevadm",
    "bin/sg_compare_and_write",
    "bin/sg_get_lba_status",
    "bin/sg_persist",
    "bin/sg_reset",
    "bin/sg_turs",
    "lib/udev/scsi_id",
    "lib/multipath/libchecktur.so",
    "lib/multipath/libprioconst.so",
    // The C library loads it when multipathd cancels a thread.
    "lib/x86_64-linux-gnu/libgcc_s.so.1",
];

const SETTINGS: [&str; 4] = [
    "etc/iscsi/iscsid.conf",
    "lib/udev/rules.d/55-dm.rules",
    "lib/udev/rules.d/60-persistent-storage.rules",
    "lib/udev/rules.d/95-dm-notify.rules",
];

/// Does what the packages' services do on a real machine, but leaves multipathd to the test.
pub(super) const START: &str = r"
mkdir -p /run/lock /var/lib; ln -s /run /var/run
echo root:x:0:0::/:/bin/sh >/etc/passwd
echo InitiatorName=iqn.2026-01.org.example:host-1 >/etc/iscsi/initiatorname.iscsi
/lib/systemd/systemd-udevd --daemon >/dev/console 2>&1
iscsid --foreground >/dev/console 2>&1 &
until grep -q ISCSIADM /proc/net/unix; do usleep 10000; done
";

pub(super) fn add(archive: &mut Archive<impl Write>) -> io::Result<()> {
    let root = unpacked().join("root");
    let search =
        ["lib", "usr/lib", "lib/x86_64-linux-gnu", "usr/lib/x86_64-linux-gnu"].map(|dir| root.join(dir));
    for path in PROGRAMS.into_iter().chain(SETTINGS) {
        archive.file(path, &read(&within(&root, path)))?;
    }
    for library in PROGRAMS.iter().flat_map(|path| libraries_of(&within(&root, path), &search)) {
        let library = Path::new(&library);
        let in_guest = library.strip_prefix(&root).unwrap_or(library).display().to_string();
        archive.file(in_guest.trim_start_matches('/'), &read(library))?;
    }
    archive.link("lib/systemd/systemd-udevd", "/bin/udevadm")
}
