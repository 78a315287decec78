//! Mounts that come back at every boot, also while their cluster is away.

use super::{ATTACH_PAGE, assert_has_files, line_of, one_machine, readme, reboot_after, write_files};
use quoin_e2e::machines::System;
use quoin_e2e::manual::example;

#[test]
fn a_mount_waits_for_its_cluster_on_debian_12() {
    a_mount_waits_for_its_cluster(12);
}

#[test]
fn a_mount_waits_for_its_cluster_on_debian_13() {
    a_mount_waits_for_its_cluster(13);
}

fn a_mount_waits_for_its_cluster(release: u32) {
    let machines = one_machine(System::Debian(release));
    let machine = machines.host(1);
    let original = machine.read("/etc/fstab");
    // A volume that is mounted already, and a second run.
    machine.sh(&format!("quoin mount db /mnt/db; {0}; {0}", readme("quoin mount"))).ok();
    assert!(machine.sh("quoin mount db /mnt/other --permanent").code(1).stderr.contains("already mounts"));
    machine
        .sh("quoin volume create gone --size 16MiB --copies 1; quoin mount gone '/mnt/a b' --permanent")
        .ok();

    // The manual's line, written by hand.
    let line = line_of(ATTACH_PAGE, "quoin:vol1", "quoin:vol1").replace("_netdev", "noatime,_netdev");
    machine
        .sh(&format!(
            "quoin volume create vol1 --size 320MiB --copies 1; echo '{line}' >>/etc/fstab; mkdir /mnt/vol1"
        ))
        .ok();
    let refused = machine.sh("systemctl daemon-reload; mount /mnt/vol1");
    assert!(refused.code != Some(0) && refused.stderr.contains("it is empty"), "{}", refused.stderr);
    machine.sh("quoin mount vol1 /mnt/vol1 --fs xfs; quoin umount /mnt/vol1; mount -a; mount -a").ok();
    machine.sh("findmnt /mnt/vol1 --types xfs --options noatime; mount -o remount,relatime /mnt/vol1").ok();

    let needs = example(ATTACH_PAGE, "RequiresMountsFor").replace("vol1", "db");
    let service = "[Service]\nExecStart=sh -c 'echo started >>/mnt/db/log; exec sleep infinity'\n[Install]\nWantedBy=multi-user.target\n";
    machine.write("/etc/systemd/system/app.service", &format!("{needs}{service}"));
    machine.sh("systemctl enable --now app; systemctl disable quoin-cluster-manager").ok();
    machine.until("test -s /mnt/db/log");

    reboot_after(machine, &write_files("/mnt/db /mnt/vol1"));
    machine.until("journalctl --boot --unit='quoin-attach-volume@*' | grep 'cannot be attached yet'");
    machine.sh("systemctl is-active systemd-user-sessions; test $(systemctl is-active app) = inactive").ok();
    assert!(machine.sh("touch /mnt/db/file").code(1).stderr.contains("not permitted"));
    machine.sh("quoin umount --permanent '/mnt/a b'; touch '/mnt/a b/file'").ok();
    machine.until("! pgrep -f 'attach .* [g]one'");

    // It also shuts down while the mounts wait.
    reboot_after(machine, "systemctl enable quoin-cluster-manager");
    machine.until("test $(grep -c started /mnt/db/log) = 2 && mountpoint /mnt/vol1");
    assert_has_files(machine, "/mnt/db /mnt/vol1");

    let said = machine.sh("systemctl stop app; quoin umount /mnt/db").ok().stdout;
    assert!(said.contains("--permanent removes it"), "{said}");
    machine.sh("systemctl start app; mountpoint /mnt/db; systemctl disable --now app").ok();
    let remove = line_of(ATTACH_PAGE, "umount --permanent", "umount --permanent");
    machine.sh(&format!("{remove}; quoin umount --permanent db; touch /mnt/db/file")).ok();
    assert_eq!(machine.read("/etc/fstab"), original);

    // A cluster that is gone does not keep the machine from shutting down.
    machine.sh("quoin mount db /mnt/db; date >/mnt/db/date; systemctl stop quoin-storage-node@vda").ok();
    machine.shut_down();
}
