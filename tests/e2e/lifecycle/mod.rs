//! The package on a machine with systemd, udev and the kernel's NBD client. Commands and lines for `/etc/fstab` come from
//! the README and the manual.

mod boots;
mod database;
mod disks;
mod mounts;

use quoin_e2e::files::package;
use quoin_e2e::machines::{Machine, Machines, System};
use quoin_e2e::manual::example;

const ATTACH_PAGE: &str = "docs/clients/attach.md";
const DISK_BYTES: u64 = 4 << 30;
/// Under emulation, making a filesystem on the README's volume would take minutes.
const SIZE: (&str, &str) = ("100GiB", "512MiB");

/// The line of the README's set-up that contains this text.
fn readme(text: &str) -> String {
    line_of("README.md", "quoin init", text).replace(SIZE.0, SIZE.1)
}

/// A line of the example on a page that contains `marker`, without its comment.
#[track_caller]
fn line_of(page: &str, marker: &str, text: &str) -> String {
    let example = example(page, marker);
    let line = example.lines().find(|line| line.contains(text)).expect("a line with that text");
    line.split(" #").next().unwrap().trim().to_owned()
}

fn add_disk(machine: &Machine) {
    machine.sh(&readme("disk add").replace("/dev/sdb", &machine.add_disk(DISK_BYTES))).ok();
    // Under emulation, udev may take that long to find any disk.
    machine.sh("sed -i s/device-timeout=30s/device-timeout=5min/ /etc/fstab").ok();
}

/// A cluster of one machine, with the README's volume.
fn one_machine(system: System) -> Machines {
    let machines = Machines::start_with(1, Some(system), &package(".deb"));
    let machine = machines.host(1);
    machine.sh(&readme("init")).ok();
    add_disk(machine);
    machine.sh(&format!("{} --copies 1", readme("volume create"))).ok();
    machines
}

/// A script that writes files into these directories, and leaves them in the page cache.
fn write_files(directories: &str) -> String {
    format!("for dir in {directories}; do for n in $(seq 20); do echo $n >$dir/file-$n; done; done")
}

#[track_caller]
fn assert_has_files(machine: &Machine, directories: &str) {
    machine
        .sh(&format!(
            "for dir in {directories}; do for n in $(seq 20); do grep -x $n $dir/file-$n; done; done"
        ))
        .ok();
}

/// Runs a script, and reboots right after it. It waits only until root can log in again.
#[track_caller]
fn reboot_after(machine: &Machine, script: &str) {
    let ran = machine.sh(&format!("{script}\necho rebooting; systemctl reboot"));
    assert!(ran.stdout.contains("rebooting"), "{}", ran.stderr);
    machine.until_off();
    machine.power_on();
    machine.until("true");
}

/// Whatever the files say, no request may have failed, and systemd must have found an order.
#[track_caller]
fn assert_orderly(machine: &Machine) {
    let journal = machine.sh("journalctl --boot=-1 --output=cat").ok().stdout;
    for text in [journal, machine.console()] {
        for sign in [
            "I/O error, dev nbd0, sector 0 op 0x1",
            "lost async page write",
            "ordering cycle",
            "is busy",
            "has not answered",
        ] {
            assert!(!text.contains(sign), "{sign}:\n{text}");
        }
    }
}

/// With the README's line, and with that of a first trial.
#[test]
fn a_reboot_keeps_what_was_written_to_a_mounted_volume() {
    let machines = one_machine(System::Small);
    let machine = machines.host(1);
    let trial = "quoin mount trial /mnt/trial";
    machine
        .sh(&format!("{}; quoin volume create trial --size 16MiB --copies 1; {trial}", readme("quoin mount")))
        .ok();
    reboot_after(machine, &write_files("/mnt/db /mnt/trial"));
    machine.until("mountpoint /mnt/db");
    machine.sh(trial).ok();
    assert_has_files(machine, "/mnt/db /mnt/trial");
    assert_orderly(machine);
    machine.sh("! dmesg | grep 'recovery complete'").ok();
}
