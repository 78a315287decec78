//! The image for arm64, on a kernel with pages of 16 KiB.

use super::{images, trial};
use crate::PATIENCE;
use quoin_e2e::guest::Guest;
use quoin_e2e::{program, run, target};
use std::time::Duration;
use tempfile::{NamedTempFile, TempDir};

const EMULATED: Duration = Duration::from_secs(400);
const START_CLUSTER: &str = "quoin dev --secure --managers 1 --size 512MiB >/tmp/dev 2>&1 & \
    until grep ^ready /tmp/dev; do kill -0 $! || break; sleep 2; done; cat /tmp/dev; kill -0 $!";

/// A system, and a disk with the tests of `disk` and `os`.
struct Machine {
    root: TempDir,
    disk: NamedTempFile,
}

impl Machine {
    fn new() -> Self {
        let disk = NamedTempFile::new_in(target()).unwrap();
        run(
            program("mkfs.ext4", &["-q", "-d"]).arg(trial().join("tests")).arg(disk.path()).arg("16G"),
            PATIENCE,
        )
        .ok();
        Self { root: images::unpack(&images::archives()[0], "arm64"), disk }
    }

    fn boot(&self) -> Guest {
        let mut guest = Guest::boot_arm64(
            self.root.path(),
            self.disk.path(),
            "mkdir /disk /mnt; mount /dev/vda /disk; cd /disk",
        );
        sh(&mut guest, "grep -m1 'KernelPageSize: *16 kB' /proc/self/smaps");
        guest
    }
}

#[track_caller]
fn sh(guest: &mut Guest, line: &str) -> String {
    guest.run(line, EMULATED).unwrap_or_else(|output| panic!("{line}: {output}"))
}

#[test]
fn the_tests_of_files_and_system_calls_pass() {
    let machine = Machine::new();
    let mut guest = machine.boot();
    // One of them knows cargo's directory for temporary files.
    let build = target().join("portable/aarch64-unknown-linux-gnu").display().to_string();
    sh(&mut guest, &format!("mkdir -p '{build}' && ln -s /disk '{build}/tmp'"));
    for tests in ["quoin_os", "quoin_disk", "directories"] {
        let said = sh(&mut guest, &format!("TMPDIR=/disk ./{tests} --test-threads=1"));
        assert!(said.contains("test result: ok") && !said.contains(" 0 passed"), "{said}");
    }
}

/// The whole cluster runs in the guest, so its storage nodes lose their page cache, too.
#[test]
fn mounted_volumes_keep_what_was_synced_before_a_power_cut() {
    const FILESYSTEMS: [&str; 2] = ["ext4", "xfs"];
    let mount = |name: &str| format!("quoin mount {name} /mnt/{name} --fs {name}");
    let machine = Machine::new();
    let mut guest = machine.boot();
    sh(&mut guest, START_CLUSTER);
    for name in FILESYSTEMS {
        sh(&mut guest, &format!("quoin volume create {name} --size 512MiB && {}", mount(name)));
        assert_eq!(sh(&mut guest, &format!("stat -f -c %S /mnt/{name}")).trim(), "4096");
        // Large writes go past the cache, and single blocks then share pages with them.
        let script = format!(
            "(set -e; cd /mnt/{name}; head -c 8388608 /dev/urandom | tee /tmp/data >data; sync data; \
             for block in $(seq 1 51 2000); do head -c 4096 /dev/urandom >/tmp/block; \
             dd if=/tmp/block of=/tmp/data bs=4096 seek=$block conv=notrunc status=none; \
             dd if=/tmp/block of=data bs=4096 seek=$block conv=notrunc,fsync oflag=direct status=none; done; \
             md5sum </tmp/data >sum; sync sum .)"
        );
        sh(&mut guest, &script);
    }
    sh(
        &mut guest,
        "while dd if=/dev/urandom of=/mnt/ext4/busy bs=12k count=50 conv=fsync; do :; done & until test -s /mnt/ext4/busy; do :; done",
    );
    drop(guest);

    let mut guest = machine.boot();
    sh(&mut guest, START_CLUSTER);
    for name in FILESYSTEMS {
        sh(&mut guest, &mount(name));
        sh(
            &mut guest,
            &format!("md5sum </mnt/{name}/data | cmp - /mnt/{name}/sum && quoin volume verify {name}"),
        );
    }
}
