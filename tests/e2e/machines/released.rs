//! Machines that `quoin init`, `join` and `disk add` of 0.4.0 have set up, with this version's package.

use quoin_e2e::machines::{Machine, Machines};
use quoin_e2e::released::{assert_includes, path};
use serde_json::{Value, json};
use std::fs::File;

const DISK_BYTES: u64 = 2 << 30;
const VOLUME: &str = "'nbd+unix:///db?socket=/run/quoin/nbd.sock'";
/// Prints all that the release has written, but for the settings that the commands keep up to date.
const FILES: &str = "cat /etc/fstab /etc/quoin/*.toml | grep -Ev '^(managers|peers|token_id) '";

/// Unpacks a directory of the machine's archive.
#[track_caller]
fn unpack(machine: &Machine, dir: &str) {
    let archive = File::open(path(&format!("81f4ca6e/{}.tar.gz", machine.name()))).unwrap();
    let mut tar = machine.command("tar", &["--extract", "--gzip", "--directory=/", dir]);
    let output = tar.stdin(archive).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

/// Gives the machines their files and their disks' data, and boots them. Returns the device of host-1.
fn restore(machines: &Machines) -> String {
    let device = machines.host(1).add_disk(DISK_BYTES);
    machines.all().iter().for_each(|machine| unpack(machine, "etc"));
    let uuid = r"$(sed -n 's/^UUID=\([^ ]*\).*/\1/p' /etc/fstab)";
    machines.host(1).sh(&format!("mkfs.ext4 -q -m 0 -L quoin -U {uuid} {device}")).ok();
    machines.host(2).sh("mkdir /srv/disk").ok();
    for machine in machines.all() {
        machine.sh("mount --all --mkdir").ok();
        unpack(machine, "var");
        machine.reboot();
    }
    device
}

#[test]
fn they_start_by_themselves_and_the_commands_continue_from_their_files() {
    let machines = Machines::start(3);
    let [one, two, witness] = machines.all() else { unreachable!() };
    let device = restore(&machines);
    two.until("quoin status --wait=30s");
    two.sh(&format!("nbdcopy {VOLUME} copy; seq 200000 | head -c 1M | cmp - copy")).ok();
    assert_eq!(witness.sh("quoin status --output json").ok().json()["cluster_name"], "fixture");

    let prints = |machine: &Machine, command: &str, arguments: &str, expected: Value| {
        let output = machine.sh(&format!("quoin {command} {arguments} --output json")).ok().json();
        assert_includes(&output, &expected);
    };
    let files = || machines.all().iter().map(|machine| machine.sh(FILES).ok().stdout).collect::<Vec<_>>();
    let before = files();
    prints(one, "init", "", json!({ "machine": "host-1", "address": "192.0.2.11", "manager": 1 }));
    prints(two, "join", "--zone b --mover", json!({ "address": "host-2", "manager": 2, "witness": false }));
    prints(witness, "join", "", json!({ "manager": 3, "witness": true }));
    // A disk that is recognised is not erased.
    prints(one, "disk add", &format!("{device} --erase"), json!({ "address": "192.0.2.11:7410" }));
    prints(two, "disk add", "/srv/disk --capacity 2GiB", json!({ "node": "host-2-disk" }));
    assert_eq!(files(), before);

    prints(two, "disk add", &two.add_disk(DISK_BYTES), json!({ "address": "host-2:7412" }));
    one.sh("quoin node list --output json | jq -e '[.nodes[] | select(.zone == \"b\")] | length == 2'").ok();
    prints(one, "leave", "--local --yes", json!({ "machine": "host-1" }));
    one.sh(&format!("if grep quoin /etc/fstab || findmnt {device} || pgrep -x quoin; then exit 1; fi")).ok();
}
