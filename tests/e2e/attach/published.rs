//! Disks that come and go with their publications. The guest uses `gateway-a`, and this machine `gateway-b`.

use crate::PATIENCE;
use quoin_e2e::guest::{Guest, HOST, access, file};
use quoin_e2e::processes::Signal;
use quoin_e2e::{Cluster, Nbd, Roles};
use serde_json::Value;
use std::net::SocketAddr;

/// `exits CODE COMMAND…` checks an exit code. `put` and `has` write and compare a volume's first block.
const FUNCTIONS: &str = r#"
exits() { wanted=$1; shift; "$@"; [ $? = $wanted ]; }
becomes() { until [ "$(quoin devices $1 --state)" = $2 ]; do busybox usleep 50000; done; }
put() { [ -b /dev/quoin/$1 ] && dd if=/tmp/block of=/dev/quoin/$1 bs=4k oflag=direct conv=notrunc status=none; }
has() { dd if=/dev/quoin/$1 bs=4k count=1 iflag=direct status=none | cmp - /tmp/block; }
dd if=/dev/urandom of=/tmp/block bs=4k count=1 status=none
"#;

struct Machines {
    guest: Guest,
    roles: Roles,
    other: SocketAddr,
}

impl Machines {
    /// Starts with the volume `vm/disk`, which is published to the other gateway.
    fn start(flags: &[&str], boot: impl FnOnce(&str) -> Guest) -> Self {
        let mut roles = Roles::start();
        let port = roles.start_gateway("gateway-a").port();
        let other = roles.start_gateway("gateway-b");
        roles.quoin(&[&["volume", "create", "vm/disk", "--size", "64MiB"][..], flags].concat()).ok();
        roles.quoin(&["volume", "publish", "vm/disk", "gateway-b"]).ok();
        let access = access(&roles.managers, &roles.identity().unwrap());
        let guest = boot(&format!(
            "{access}export QUOIN_GATEWAY={HOST}:{port} QUOIN_GATEWAY_NAME=gateway-a{FUNCTIONS}"
        ));
        Self { guest, roles, other }
    }

    #[track_caller]
    fn sh(&mut self, command: &str) -> String {
        self.guest.run(command, PATIENCE).expect(command)
    }

    fn published_to(&self) -> Vec<Value> {
        let volume = self.roles.json(&["volume", "show", "vm/disk"]);
        volume["publications"].as_array().unwrap().iter().map(|one| one["gateway"].clone()).collect()
    }
}

fn small(script: &str) -> Guest {
    Guest::boot_shell((0, 0), &format!("{script}insmod /modules/nbd.ko"))
}

#[test]
fn a_disk_is_taken_over_replaced_and_given_up_without_the_cluster() {
    let mut both = Machines::start(&[], small);
    let mut other = Nbd::open(both.other, "vm/disk").unwrap();
    both.sh("exits 3 quoin attach missing --publish && quoin detach missing --unpublish");
    both.sh("exits 1 quoin attach vm/disk --publish && quoin detach vm/disk --unpublish");
    both.sh("exits 4 quoin attach vm/disk --publish --fence-others --require-daemon");
    other.write(0, &[1; 4096]).unwrap();
    both.sh("quoin attach vm/disk --publish --fence-others && put vm/disk");
    assert!(other.write(0, &[2; 4096]).is_err());

    both.sh("kill -9 $(cat /run/quoin/attach/vm%2fdisk.lock) && becomes vm/disk unserved");
    both.sh("exits 4 quoin detach vm/disk --force-after 1h --wait=3s");
    both.roles.kill("manager-1");
    both.sh("exits 4 quoin detach missing --unpublish --wait=1s");
    both.roles.start_again("cluster-manager", "manager-1");
    both.sh("quoin attach vm/disk --publish && has vm/disk");
    both.sh("rm /dev/quoin/vm/disk && env -u QUOIN_MANAGER quoin attach vm/disk --publish && has vm/disk");

    both.sh(
        "exec 7</dev/quoin/vm/disk; exits 1 quoin detach vm/disk --unpublish --force-after 1s && has vm/disk",
    );
    both.roles.quoin(&["volume", "unpublish", "vm/disk"]).ok();
    both.sh("! put vm/disk && becomes vm/disk failed && exits 1 quoin attach vm/disk --publish");
    both.sh("exec 7<&-; quoin attach vm/disk --publish && has vm/disk");

    // A plain detach goes ahead although the disk is open, and ends when it is closed.
    both.sh(
        "exec 7</dev/quoin/vm/disk; quoin detach vm/disk 7<&- & becomes vm/disk failed; exec 7<&-; wait $!",
    );
    both.sh("quoin attach vm/disk --publish && has vm/disk");

    both.roles.kill("gateway-a");
    both.sh("becomes vm/disk waiting && exits 4 quoin detach vm/disk --unpublish --wait=3s");
    // A program opens the disk while the command waits for its flush.
    both.sh(
        "quoin detach vm/disk --force-after 8s & until grep -qs [c]hild-of=$! /proc/*/cmdline; do :; done; \
         exec 7</dev/quoin/vm/disk; exits 1 wait $! && exec 7<&-",
    );
    assert!(both.sh("quoin detach vm/disk --if-attached --force-after 1s").contains("by force"));
    both.sh("exits 3 quoin devices vm/disk && [ ! -e /dev/quoin/vm ]");
    assert_eq!(both.published_to(), ["gateway-a"]);
    both.sh("quoin detach vm/disk --unpublish");
    assert!(both.published_to().is_empty());

    // The gateway gives the same answer for a volume that its access rules hide.
    both.roles.start_again("gateway", "gateway-a");
    both.sh("quoin attach vm/disk --publish && kill -9 $(cat /run/quoin/attach/vm%2fdisk.lock)");
    both.roles.quoin(&["volume", "unpublish", "vm/disk"]).ok();
    both.roles.quoin(&["volume", "delete", "vm/disk", "--yes"]).ok();
    both.sh("exits 3 quoin attach vm/disk --publish && quoin devices vm/disk");
}

#[test]
fn a_shared_disk_outlives_the_turns_of_others_but_not_its_fence() {
    let mut both = Machines::start(&["--shared"], small);
    assert!(both.sh("exits 1 quoin mount vm/disk /mnt/v && [ ! -e /mnt/v ]").contains("it is shared"));
    both.sh("quoin attach-daemon >/dev/console 2>&1 & until quoin attach-daemon --check; do :; done");
    let attach = "quoin attach vm/disk --publish --opaque --require-daemon";
    both.sh(&format!("{attach} && {attach} --fence-others && put vm/disk"));
    assert_eq!(both.published_to(), ["gateway-b", "gateway-a"]);

    both.roles.signal("gateway-a", Signal::STOP);
    let mut other = Nbd::open(both.other, "vm/disk").unwrap();
    other.write(4096, &[1; 4096]).unwrap();
    both.roles.signal("gateway-a", Signal::CONT);
    both.sh("has vm/disk");
    other.write(4096, &[2; 4096]).unwrap();
    assert!(both.sh("exits 1 env -u QUOIN_MANAGER quoin mount vm/disk /mnt/v").contains("it is shared"));
    both.roles.quoin(&["volume", "resize", "vm/disk", "--size", "128MiB"]).ok();
    both.sh(
        "quoin devices vm/disk --min-size 128MiB && exits 4 quoin devices vm/disk --min-size 1GiB --wait=1s",
    );

    both.roles.quoin(&["snapshot", "create", "vm/disk", "s"]).ok();
    both.sh("quoin attach vm/disk@s --publish && has vm/disk@s && quoin detach vm/disk@s --unpublish");
    both.roles.quoin(&["volume", "unpublish", "vm/disk", "gateway-a"]).ok();
    both.sh(&format!("becomes vm/disk failed && {attach} && quoin detach vm/disk --unpublish"));
    other.write(4096, &[3; 4096]).unwrap();
    both.sh(&format!("{attach} --fence-others && has vm/disk"));
    assert_eq!(both.published_to(), ["gateway-a"]);
    both.roles.quoin(&["volume", "publish", "vm/disk", "gateway-b"]).ok();
    both.sh("quoin detach vm/disk --unpublish --fence-others");
    assert!(both.published_to().is_empty());
}

#[test]
fn udev_never_probes_an_opaque_disk() {
    let rules = [
        file("/etc/udev/rules.d/58-quoin.rules", include_str!("../../../deploy/udev/58-quoin.rules")),
        file(
            "/etc/udev/rules.d/99-seen.rules",
            r#"KERNEL=="nbd*", ENV{ID_FS_TYPE}=="swap", RUN+="/bin/touch /tmp/seen""#,
        ),
    ]
    .concat();
    let mut both = Machines::start(&[], |script| Guest::boot_debian((0, 0), &format!("{script}{rules}")));
    both.sh("modprobe nbd && /lib/systemd/systemd-udevd --daemon >/dev/console 2>&1");
    both.sh("quoin attach vm/disk --publish --fence-others --opaque && mkswap /dev/quoin/vm/disk");
    both.sh("quoin detach vm/disk && quoin attach vm/disk --opaque && udevadm settle && [ ! -e /tmp/seen ]");
    both.sh("quoin detach vm/disk && quoin attach vm/disk && udevadm settle && [ -e /tmp/seen ]");
    both.sh("busybox swapon /dev/quoin/vm/disk && quoin devices --output json | jq -e '.devices[0].in_use'");
}
