//! A disk that drops off its bus and returns, as USB disks do.

use super::one_machine;
use quoin_e2e::machines::System;

const UNPLUG: &str = "echo 1 >$(realpath /sys/block/vd?/device/..)/remove";
const PLUG: &str = "echo 1 >/sys/bus/pci/rescan";

#[test]
fn a_node_is_back_by_itself_when_its_disk_returns() {
    let machines = one_machine(System::Small);
    let machine = machines.host(1);
    let assert_back = || {
        machine.until("test -e /var/lib/quoin/vd?/superblock; quoin status");
        machine.sh("quoin mount db /mnt/db; grep -x kept /mnt/db/file; quoin umount /mnt/db").ok();
    };
    machine.sh("quoin mount db /mnt/db; echo kept >/mnt/db/file; quoin umount /mnt/db").ok();

    machine.sh(UNPLUG).ok();
    machine.until("quoin status | grep -E 'the disk of .* has (disappeared|failed)'");
    machine.sh(PLUG).ok();
    assert_back();

    // Now the node may still hold the old mount.
    machine.sh(&format!("{UNPLUG}; {PLUG}")).ok();
    assert_back();
}
