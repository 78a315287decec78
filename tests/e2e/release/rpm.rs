//! The RPM, with Debian's rpm and firewalld.

use super::{DATA, VOLUME, file};
use crate::machines::drill::set_up;
use quoin_e2e::files::package;
use quoin_e2e::machines::Machines;

const OPEN: &str = "firewall-cmd --permanent --add-service=quoin && firewall-cmd --reload";
const PIDS: &str = "pgrep --uid quoin";

#[test]
fn a_cluster_runs_behind_firewalld_and_outlasts_an_upgrade_and_a_removal() {
    let machines = Machines::start_with(3, None, &file(".x86_64.rpm"));
    let [one, two, _] = machines.all() else { unreachable!() };
    let owned = one.sh("rpm --verify --nodeps quoin; rpm --query --list quoin").ok().stdout;
    assert!(owned.lines().all(|path| path.contains("quoin")), "it owns a shared directory: {owned}");

    for machine in machines.all() {
        machine.sh("systemctl start firewalld").ok();
        machine.until("firewall-cmd --state");
    }
    let said = one.sh("quoin init 2>&1").ok().stdout;
    assert!(said.contains(OPEN), "{said}");
    two.sh("bash -c 'exec 3<>/dev/tcp/host-1/7400'").code(1);
    for machine in machines.all() {
        machine.sh(OPEN).ok();
    }
    set_up(&machines);
    assert!(!one.sh("quoin init 2>&1").ok().stdout.contains("firewall-cmd"));
    one.sh(&format!("quoin volume create db --size 8MiB; {DATA} >data; nbdcopy --flush data {VOLUME}")).ok();

    // The tests' own package has a higher version.
    let before = one.sh(PIDS).ok().stdout;
    one.upload(&package(".rpm"), "next.rpm");
    let said = one.sh("rpm --upgrade --nodeps next.rpm").ok().stdout;
    assert!(said.contains("quoin status --wait"), "{said}");
    // A container cannot attach a volume, so a script lists one in the program's place.
    one.write("attached", "#!/bin/sh\necho '{\"volume\": \"db\", \"in_use\": true}'\n");
    let refused = one.sh("chmod +x attached; unshare --mount sh -c 'mount --bind attached /usr/bin/quoin && rpm --erase quoin'").code(1);
    assert!(refused.stderr.contains("still attached"), "{refused:?}");
    assert_eq!(one.sh(PIDS).ok().stdout, before);

    one.sh("rpm --erase quoin; test ! -e /usr/bin/quoin; test -e /etc/quoin/ca.pem; firewall-cmd --reload")
        .ok();
    one.sh(PIDS).code(1);
    one.sh("rpm --install --nodeps next.rpm").ok();
    one.reboot();
    one.sh(&format!("quoin status --wait=100s; nbdcopy {VOLUME} - | cmp - data")).ok();
}
