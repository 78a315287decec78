//! Linux's own initiator in a guest, set up by the manual's commands. It is all one test, because a boot is slow.

use super::*;
use quoin_e2e::guest::Guest;
use quoin_e2e::processes::Signal;
use quoin_e2e::until;

/// The kind of reservation that fence_scsi uses: write exclusive, registrants only.
const REGISTRANTS_ONLY: &str = "--prout-type 5";
/// The error number that Linux gives a reservation conflict.
const CONFLICT: &str = "Invalid exchange";

struct Linux {
    guest: Guest,
    roles: Roles,
}

#[test]
fn linux_uses_filesystems_reservations_and_multipath_while_gateways_go() {
    let mut linux = Linux::boot();
    linux.log_in();
    linux.use_xfs();
    linux.use_ext4();
    linux.restart_the_gateway();
    linux.hand_over();
    linux.log_in_as_a_second_host();
    linux.compare_and_write();
    linux.reserve();
    linux.keep_the_reservation_when_the_gateway_dies();
    linux.fence_the_first_host();
    linux.log_in_with_multipath_and_digests();
    linux.lose_the_gateway();
}

impl Linux {
    fn boot() -> Self {
        let mut roles = cluster(from_manual("[[user]]"));
        let [a, b] = ["gateway-a", "gateway-b"].map(|name| gateway(&mut roles, name, ""));
        // On a smaller disk, ext4 takes blocks of 1 KiB.
        let target = create(&roles, a, "vol1", "512MiB").target;
        let guest = Guest::boot_initiator(&format!(
            "portal={a} portal_b={b} target={target} naa={}\necho '{}' >/etc/multipath.conf\n\
             echo '{}' >>/etc/iscsi/iscsid.conf\n{}",
            identifier(&roles, "vol1", "naa"),
            from_manual("# /etc/multipath.conf"),
            from_manual("# /etc/iscsi/iscsid.conf"),
            include_str!("linux.sh"),
        ));
        Self { guest, roles }
    }

    #[track_caller]
    fn run(&mut self, command: &str) -> String {
        self.guest.run(command, PATIENCE).expect(command)
    }

    #[track_caller]
    fn fails(&mut self, command: &str, why: &str) {
        assert_has(&self.guest.run(command, PATIENCE).expect_err(command), &[why]);
    }

    #[track_caller]
    fn until(&mut self, command: &str) {
        self.run(&format!("until {command}; do usleep 200000; done"));
    }

    /// Runs the manual's example that contains this text.
    #[track_caller]
    fn follow(&mut self, text: &str) {
        for command in from_manual(text).replace("\\\n", "").lines() {
            self.run(command);
        }
    }

    fn log_in(&mut self) {
        self.follow("--discover");
        self.follow("$portal --login");
        self.run("[ /dev/disk/by-id/wwn-0x$naa -ef $disk ]");
        let queue = self.run("(cd /sys/block/sda/queue; cat physical_block_size rotational write_cache)");
        assert_eq!(queue, "4096 0 write through");
    }

    fn use_xfs(&mut self) {
        self.run("mkfs.xfs -q $disk && mount $disk /mnt");
        self.keep_and_discard_a_file();
        self.run("umount /mnt && /usr/sbin/blkdiscard -f $disk");
        self.until_used(|bytes| bytes == 0);
        assert_has(&self.run("sg_get_lba_status $disk"), &["deallocated"]);
    }

    fn use_ext4(&mut self) {
        self.follow("mkfs.ext4");
        self.keep_and_discard_a_file();
        self.roles.quoin(&["volume", "resize", "vol1", "--size", "640MiB"]).ok();
        self.until("sg_turs --low $disk; dmesg | grep -q 'Capacity data has changed'");
        self.follow("--rescan");
        assert_eq!(self.run("blockdev --getsize64 $disk"), (640 * MIB).to_string());
    }

    fn keep_and_discard_a_file(&mut self) {
        self.run("cp /tmp/data /mnt && umount /mnt && mount $disk /mnt && cmp /tmp/data /mnt/data");
        let before = self.until_used(|bytes| bytes >= 4 * MIB);
        self.run("rm /mnt/data && umount /mnt && mount $disk /mnt && /usr/sbin/fstrim /mnt");

        self.until_used(|bytes| bytes <= before - 2 * MIB);
    }

    #[track_caller]
    fn until_used(&self, fits: impl Fn(u64) -> bool) -> u64 {
        until("space to be used or freed", PATIENCE, || {
            let bytes = self.roles.metric("node-1", "quoin_storage_node_used_bytes")? as u64;
            if fits(bytes) { Ok(bytes) } else { Err(format!("{bytes} bytes are used")) }
        })
    }

    /// No write may fail or be lost, and Linux must not have to find out by a timeout what has happened. The pause is
    /// printed for the page of benchmarks.
    #[track_caller]
    fn write_during(&mut self, name: &str, event: impl FnOnce(&mut Roles)) {
        self.run("start_writes");
        event(&mut self.roles);
        println!("longest write during {name}: {} ms", self.run("finish_writes"));
        self.run("! dmesg | grep -e 'ping timeout' -e 'timing out command'");
    }

    fn restart_the_gateway(&mut self) {
        for (name, signal) in [("a restart", Signal::TERM), ("a kill", Signal::KILL)] {
            self.write_during(name, |roles| {
                roles.end("gateway-a", signal);
                roles.start_again("gateway", "gateway-a");
            });
        }
    }

    fn hand_over(&mut self) {
        let to = "gateway-b";
        self.write_during("a hand-over", |roles| {
            roles.quoin(&["volume", "hand-over", "vol1", "--to", to]).ok();
        });
        assert_eq!(owner(&self.roles, "vol1"), to);
        self.run("umount /mnt");
        self.run("! dmesg | grep 'error, dev'");
    }

    fn log_in_as_a_second_host(&mut self) {
        self.run("iscsiadm -m iface -I second -o new");
        self.run(
            "iscsiadm -m iface -I second -o update -n iface.initiatorname -v iqn.2026-01.org.example:host-2",
        );
        self.run("iscsiadm -m node -T $target -p $portal,1 -I second -o new");
        self.run("iscsiadm -m node -T $target -I second --login");
        self.run("first=/dev/sda second=/dev/sdb; udevadm wait $second");
    }

    fn compare_and_write(&mut self) {
        self.run("write_sector $first a && swap_sector $second a b");
        self.fails("swap_sector $first a c", "Miscompare at byte offset: 511");
        self.run("swap_sector $first b c");
    }

    fn reserve(&mut self) {
        self.run("reserve $first --register --param-sark a1");
        self.run(&format!("reserve $first --reserve --param-rk a1 {REGISTRANTS_ONLY}"));
        self.fails("write_sector $second b", CONFLICT);
        assert_eq!(show(&self.roles, "vol1")["iscsi"]["registrations"].as_array().map(Vec::len), Some(1));
    }

    fn keep_the_reservation_when_the_gateway_dies(&mut self) {
        self.run("mount $first /mnt");
        self.write_during("a takeover", |roles| roles.kill_with_socket("gateway-b"));
        self.run("umount /mnt");
        assert_eq!(owner(&self.roles, "vol1"), "gateway-a");
        self.fails("write_sector $second b", CONFLICT);
        assert_has(
            &self.run("ready $second; sg_persist --read-reservation $second"),
            &["Key=0xa1", "registrants only"],
        );
        self.run("swap_sector $first c a");
        self.roles.start_again("gateway", "gateway-b");
        self.roles.until_ready();
    }

    fn fence_the_first_host(&mut self) {
        self.run("reserve $second --register --param-sark b2");
        self.run(&format!(
            "reserve $second --preempt-abort --param-rk b2 --param-sark a1 {REGISTRANTS_ONLY}"
        ));
        assert_has(&self.run("ready $first"), &["Registrations preempted"]);
        self.run("sg_reset --device --no-escalate $first");
        self.fails("write_sector $first c", CONFLICT);
        assert_has(
            &self.run("ready $first; sg_persist --read-full-status $first"),
            &["Key=0xb2", "example:host-2"],
        );
        self.run("swap_sector $second a b && reserve $second --clear --param-rk b2 && write_sector $first c");
        self.run("iscsiadm -m node -T $target -I second --logout && iscsiadm -m node -T $target -I second -o delete");
        self.run("iscsiadm -m iface -I second -o delete && mount $first /mnt");
        self.follow("--logout");
    }

    fn log_in_with_multipath_and_digests(&mut self) {
        self.run("portal=$portal_b");
        self.follow("--discover");
        self.run(
            "iscsiadm -m node -T $target -o update -n node.conn[0].iscsi.HeaderDigest -v CRC32C \
             -n node.conn[0].iscsi.DataDigest -v CRC32C",
        );
        self.run("multipathd -d >/dev/console 2>&1 &");
        self.follow("multipath -ll");
        self.until("[ $(ls /sys/block/dm-0/slaves | wc -l) = 2 -a -e /dev/mapper/3$naa ]");
        assert_eq!(self.run("cat /sys/class/iscsi_connection/*/*_digest"), "1 1 1 1");
        self.run("mount /dev/mapper/3$naa /mnt && cp /tmp/data /mnt && sync");
    }

    /// The worst case for multipath: the path in use has its portal at the gateway that dies.
    fn lose_the_gateway(&mut self) {
        let active = self.run("active_portal");
        let (dies, stays) = match active == self.run("echo $portal_b") {
            false => ("gateway-a", "gateway-b"),
            true => ("gateway-b", "gateway-a"),
        };
        if owner(&self.roles, "vol1") != dies {
            self.roles.quoin(&["volume", "hand-over", "vol1", "--to", dies]).ok();
        }
        // A hand-over completes as soon as the first session has logged in. If the gateway died during the second
        // login, Linux would wait for its login timeout.
        until("both paths to be logged in", PATIENCE, || {
            let sessions = self.roles.metric(dies, "quoin_gateway_iscsi_sessions")?;
            if sessions == 2.0 { Ok(()) } else { Err(format!("{dies} has {sessions} sessions")) }
        });
        self.until("[ $(grep -l LOGGED_IN /sys/class/iscsi_session/*/state | wc -l) = 2 ]");
        self.write_during("a takeover with multipath", |roles| roles.kill_with_socket(dies));
        assert_eq!(owner(&self.roles, "vol1"), stays);
        self.run("umount /mnt && e2fsck -fn /dev/mapper/3$naa");
        self.run("mount /dev/mapper/3$naa /mnt && cmp /tmp/data /mnt/data && umount /mnt");
        self.run("! dmesg | grep 'error, dev dm-'");
    }
}
