//! What happens to disks while their machine runs, and when it shuts down.

use super::{assert_has_files, assert_orderly, one_machine, reboot_after, write_files};
use quoin_e2e::files::package;
use quoin_e2e::machines::{Machine, System};

const DIRECTORIES: &str = "/mnt/db /mnt/xfs /mnt/lvm";
/// Attaches the disks that are mounted by hand.
const ATTACH: &str = "for volume in xfs lvm; do quoin attach $volume; done";
const MOUNT: &str = "mount /dev/quoin/xfs /mnt/xfs; mount /dev/group/part /mnt/lvm";
const PIDS: &str = "pgrep -x quoin";
/// The flags of a thread that is a flusher: `PF_MEMALLOC_NOIO` and `PF_LOCAL_THROTTLE`.
const FLUSHER: u64 = 0x0018_0000;
const CAP_SYS_RESOURCE: u64 = 1 << 24;

#[test]
fn disks_outlive_all_that_happens_on_debian_12() {
    disks_outlive_all_that_happens(12);
}

#[test]
fn disks_outlive_all_that_happens_on_debian_13() {
    disks_outlive_all_that_happens(13);
}

fn disks_outlive_all_that_happens(release: u32) {
    let machines = one_machine(System::Debian(release));
    let machine = machines.host(1);
    machine
        .sh(&format!(
            "quoin mount db /mnt/db
            for volume in xfs lvm raw; do quoin volume create $volume --size 320MiB --copies 1; done
            {ATTACH}; quoin attach raw; mkdir /mnt/xfs /mnt/lvm
            mkfs.xfs -q /dev/quoin/xfs
            vgcreate group /dev/quoin/lvm; lvcreate --size 32M --name part group; mkfs.ext4 -q /dev/group/part
            {MOUNT}"
        ))
        .ok();
    log_out(machine);
    all_threads_are_flushers_without_the_capability(machine);
    mistakes_are_explained(machine);
    the_package_restarts_and_stops_nothing(machine);
    restarts_only_pause(machine);
    roles_start_on_a_full_root(machine);

    // This service says nothing about volumes, and has no file open.
    let saving = "systemd-run -p 'ExecStop=sh -c \"sleep 5; echo saved >/mnt/xfs/state\"' sleep infinity";
    reboot_after(machine, &format!("{saving}; swapon /dev/quoin/raw; {}", write_files(DIRECTORIES)));
    assert_orderly(machine);
    machine.sh(&format!("quoin mount db /mnt/db --wait; {ATTACH}; vgchange --activate y; {MOUNT}")).ok();
    assert_has_files(machine, DIRECTORIES);
    machine.sh("grep saved /mnt/xfs/state; ! dmesg | grep -E 'recovery complete|Starting recovery'").ok();
}

fn assert_works(machine: &Machine) {
    machine
        .sh(&format!("for dir in {DIRECTORIES}; do mountpoint $dir; date >$dir/date; sync $dir/date; done"))
        .ok();
}

fn log_out(machine: &Machine) {
    let before = machine.sh(PIDS).ok().stdout;
    // That ends all processes of the session, and this command with them.
    machine.sh("loginctl terminate-session $XDG_SESSION_ID; sleep infinity");
    machine.log_out();
    assert_eq!(machine.sh(PIDS).ok().stdout, before);
    assert_works(machine);
}

fn all_threads_are_flushers_without_the_capability(machine: &Machine) {
    let script = format!(
        "for pid in $({PIDS}); do for thread in /proc/$pid/task/*; do
            echo $(sed 's/.*) //' $thread/stat | cut -d' ' -f7) $(grep ^CapPrm $thread/status | cut -f2)
        done; done"
    );
    let threads = machine.sh(&script).ok().stdout;
    // A thread may have ended meanwhile.
    let threads: Vec<_> = threads.lines().filter_map(|line| line.split_once(' ')).collect();
    assert!(threads.len() >= 7, "three roles and four disks: {threads:?}");
    for (flags, capabilities) in threads {
        assert_eq!(flags.parse::<u64>().unwrap() & FLUSHER, FLUSHER);
        assert_eq!(u64::from_str_radix(capabilities, 16).unwrap() & CAP_SYS_RESOURCE, 0);
    }
    machine.sh("curl -s http://127.0.0.1:7411/metrics | grep -x 'quoin_io_flusher 1'").ok();
}

fn mistakes_are_explained(machine: &Machine) {
    for (script, code, words) in [
        ("setpriv --reuid=nobody quoin mount db /mnt/new", 1, "only root"),
        ("quoin attach nothing", 3, "does not exist"),
        ("quoin attach db", 1, "already attached"),
    ] {
        let said = machine.sh(script).code(code).stderr;
        assert!(said.contains(words) && !said.contains("warning"), "{script}: {said}");
    }
    assert_eq!(machine.sh("quoin devices").ok().stderr, "");
    let said = machine
        .sh("mkswap /dev/quoin/raw; swapon /dev/quoin/raw; quoin devices; swapoff /dev/quoin/raw")
        .ok();
    assert!(said.stderr.contains("swaps to raw") && !said.stderr.contains("swaps to db"), "{}", said.stderr);
}

fn the_package_restarts_and_stops_nothing(machine: &Machine) {
    machine.sh("quoin volume create unused --size 1MiB --copies 1; systemctl start quoin-attach@unused").ok();
    let before = machine.sh(PIDS).ok().stdout;
    machine.upload(&package(".deb"), "/tmp/quoin.deb");
    let said = machine.sh("DEBIAN_FRONTEND=noninteractive NEEDRESTART_MODE=a apt-get install --yes --reinstall /tmp/quoin.deb 2>&1");
    let said = said.ok().stdout;
    assert!(said.contains("Service restarts being deferred"), "needrestart has not looked: {said}");
    assert!(machine.sh("dpkg --remove quoin").code(1).stderr.contains("still attached"));
    assert_eq!(machine.sh(PIDS).ok().stdout, before);
    machine.sh("systemctl stop quoin-attach@unused").ok();
    machine.sh("quoin devices unused").code(3);
}

fn restarts_only_pause(machine: &Machine) {
    // A program such as QEMU keeps its disk open without claiming it.
    machine
        .sh("exec 3</dev/quoin/raw
            systemctl start quoin-attach-daemon
            systemctl try-restart 'quoin-attach*'
            dd if=/dev/fd/3 of=/dev/null bs=4k count=1 iflag=direct
            systemctl stop quoin-attach-daemon")
        .ok();
    assert_works(machine);
    machine.sh("systemctl kill --signal=KILL 'quoin-attach-volume@*'").ok();
    assert_works(machine);
}

fn roles_start_on_a_full_root(machine: &Machine) {
    let roles = "quoin-gateway quoin-storage-node@vda quoin-cluster-manager";
    // Stopping them frees a few blocks, so they are stopped first. Root can also take the blocks that are reserved.
    machine
        .sh(&format!(
            "systemctl stop quoin-gateway.socket {roles}
            fallocate --length $(($(stat --file-system --format=%a /) * 4096)) /filler-0
            for n in 1 2 3; do dd if=/dev/zero of=/filler-$n bs=4k 2>/dev/null || sync --file-system /; done
            if mkdir /room; then exit 1; fi
            systemctl start {roles}"
        ))
        .ok();
    assert_works(machine);
    machine.sh("rm /filler-*").ok();
}
