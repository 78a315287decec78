//! Volumes as disks: `quoin attach` and `quoin mount` in a guest whose kernel has an NBD client, with the cluster on
//! this machine.

mod published;

use crate::PATIENCE;
use quoin_e2e::guest::{Guest, HOST, RECENT, access};
use quoin_e2e::manual::help_examples;
use quoin_e2e::processes::Signal;
use quoin_e2e::roles::free_address;
use quoin_e2e::{Cluster, Nbd, Roles, clock, until};
use std::net::SocketAddr;
use std::time::Duration;

/// How long the gateway is away.
const OUTAGE: Duration = Duration::from_millis(1500);

/// How long there is no majority. The kernel's timeout of two seconds takes up to four, and must strike twice.
const STALL: Duration = Duration::from_secs(8);

/// Functions for the scripts: `json NAME COMMAND…` prints a command's JSON output, from either stream, and its exit
/// code; `hear` waits for a line from the test; `writes FILE` writes blocks until `/tmp/enough` exists, and prints how
/// long the longest one took.
const FUNCTIONS: &str = r#"
json() {
    name=$1; shift; code=0
    "$@" --output json >/tmp/out 2>/tmp/err || code=$?
    echo "$name {\"code\":$code,\"said\":$(cat /tmp/out /tmp/err | grep -v '^[0-9]' | head -1 | grep . || echo null)}"
}
hear() { read -r heard; [ "$heard" = "$1" ]; }
now() { read -r up _ </proc/uptime; now=${up%.*}${up#*.}; }
writes() {
    worst=0; count=0; failed=0; now; last=$now
    while [ ! -e /tmp/enough ]; do
        dd if=/tmp/block of=$1 bs=4k count=1 seek=$((count % 256)) conv=notrunc oflag=direct status=none || failed=$((failed + 1))
        now; pause=$((now - last)); last=$now; count=$((count + 1))
        if [ $pause -gt $worst ]; then worst=$pause; fi
        if [ $count = 20 ]; then echo "WRITING"; fi
    done
    echo "WRITTEN {\"count\":$count,\"failed\":$failed,\"longest_ms\":$((worst * 10))}"
}
dd if=/dev/urandom of=/tmp/block bs=4k count=1 status=none
"#;

fn script(gateway: SocketAddr, body: &str) -> String {
    format!("export QUOIN_GATEWAY={HOST}:{}\n{FUNCTIONS}\n{body}", gateway.port())
}

/// Lets the guest end its writes, and checks that none failed although one had to wait for the whole outage.
#[track_caller]
fn finish_writes(guest: &mut Guest, outage: Duration) {
    guest.say("enough");
    let written = guest.json("WRITTEN", PATIENCE);
    assert_eq!(written["failed"], 0, "{written}");
    let longest = Duration::from_millis(written["longest_ms"].as_u64().expect("a number"));
    assert!(longest >= outage, "no write was in flight during the outage: {written}");
}

fn failed(answer: &serde_json::Value, code: i64, kind: &str, words: &[&str]) {
    let error = &answer["said"]["error"];
    assert_eq!((&answer["code"], &error["kind"]), (&code.into(), &kind.into()), "{answer}");
    let text = format!("{} {}", error["message"], error["hint"]);
    assert!(words.iter().all(|word| text.contains(word)), "{words:?}: {answer}");
}

const FILESYSTEM: &str = r#"
json NO-MODULE quoin attach v
insmod /modules/nbd.ko
json NO-ROOT /usr/sbin/setpriv --reuid=1000 --clear-groups quoin attach v
json UNKNOWN quoin attach nosuch
json NO-GATEWAY quoin attach v --gateway 10.0.2.2:1
json ELSEWHERE quoin attach taken
json TIME-UP quoin attach taken --wait=200ms
json NO-DEVICES quoin devices
mkdir -p /mnt
json MOUNT quoin mount v /mnt/v
json DEVICES quoin devices
json TWICE quoin attach v
json IN-USE quoin attach other --device /dev/nbd0
json BUSY quoin detach v
json OTHER-FS quoin mount v /mnt --fs xfs
dd if=/dev/urandom of=/mnt/v/data bs=1M count=8 status=none
sum=$(sha256sum </mnt/v/data)
cp /mnt/v/data /mnt/v/copy & copying=$!
(writes /mnt/v/blocks) & writing=$!
hear enough; touch /tmp/enough
wait $copying; wait $writing; rm /tmp/enough
sync
echo 3 >/proc/sys/vm/drop_caches
[ "$sum" = "$(sha256sum </mnt/v/data)" ] && [ "$sum" = "$(sha256sum </mnt/v/copy)" ]
rm /mnt/v/copy; sync
fstrim -v /mnt/v
json UMOUNT quoin umount /mnt/v
json AGAIN quoin mount v /mnt/v
[ "$sum" = "$(sha256sum </mnt/v/data)" ]
json UMOUNT quoin umount v
json ATTACH quoin attach v --device /dev/nbd5 --connections 2 --read-only
e2fsck -fn /dev/nbd5
json DETACH quoin detach /dev/nbd5
# The requests were repeated when the gateway was back, not when the kernel timed out.
echo "ERRORS $(dmesg | grep -c -e 'I/O error' -e 'timed out' || true)"
"#;

#[test]
fn a_mounted_volume_survives_the_loss_of_its_gateway_and_mistakes_are_explained() {
    let mut roles = Roles::start();
    for volume in ["v", "taken", "other", "db"] {
        roles.quoin(&["volume", "create", volume, "--size", "256MiB"]).ok();
    }
    let gateway = roles.start_gateway("gateway-a");
    let elsewhere = roles.start_gateway("gateway-b");
    let _taken = Nbd::open(elsewhere, "taken").unwrap();
    until("the managers to know of the client", PATIENCE, || {
        let status = roles.try_status()?;
        let volumes = status["volumes"].as_array().cloned().unwrap_or_default();
        let taken = volumes.iter().find(|volume| volume["name"] == "taken").cloned().unwrap_or_default();
        if taken["attachment"]["clients"] == 1 { Ok(()) } else { Err(taken["attachment"].to_string()) }
    });
    let examples = help_examples("disks");
    let body = format!("{FILESYSTEM}mkdir /mnt/db\n{examples}");
    let mut guest = Guest::boot(&script(gateway, &body));

    failed(&guest.json("NO-MODULE", PATIENCE), 1, "failed", &["modprobe nbd"]);
    failed(&guest.json("NO-ROOT", PATIENCE), 1, "failed", &["root"]);
    failed(&guest.json("UNKNOWN", PATIENCE), 3, "not_found", &["nosuch", "quoin volume list"]);
    failed(&guest.json("NO-GATEWAY", PATIENCE), 4, "unavailable", &["10.0.2.2:1", "--gateway"]);
    failed(&guest.json("ELSEWHERE", PATIENCE), 1, "failed", &["gateway-b", "quoin volume show taken"]);
    failed(&guest.json("TIME-UP", PATIENCE), 4, "unavailable", &["gateway-b"]);
    assert_eq!(guest.json("NO-DEVICES", PATIENCE)["said"]["devices"], serde_json::json!([]));

    let mounted = guest.json("MOUNT", PATIENCE);
    assert_eq!(mounted["code"], 0, "{mounted}");
    assert_eq!(mounted["said"]["formatted"], true, "{mounted}");
    assert_eq!(mounted["said"]["filesystem"], "ext4", "{mounted}");
    let devices = guest.json("DEVICES", PATIENCE);
    let device = &devices["said"]["devices"][0];
    assert_eq!((&device["volume"], &device["device"]), (&"v".into(), &"/dev/nbd0".into()), "{devices}");
    assert_eq!(
        (&device["connections"], &device["size_bytes"]),
        (&4.into(), &(256 << 20).into()),
        "{devices}"
    );
    assert_eq!(device["mounted_at"], serde_json::json!(["/mnt/v"]), "{devices}");
    assert!(device["pid"].is_u64(), "{devices}");
    failed(&guest.json("TWICE", PATIENCE), 1, "failed", &["/dev/nbd0", "quoin detach v"]);
    failed(&guest.json("IN-USE", PATIENCE), 1, "failed", &["/dev/nbd0", "--device"]);
    failed(&guest.json("BUSY", PATIENCE), 1, "failed", &["mounted", "quoin umount"]);
    failed(&guest.json("OTHER-FS", PATIENCE), 1, "failed", &["ext4", "xfs"]);

    guest.line("WRITING", PATIENCE);
    roles.kill("gateway-a");
    // The guest may note the end of its last write late, which makes the pause look shorter.
    clock::think(3 * OUTAGE);
    roles.start_again("gateway", "gateway-a");
    roles.until_ready();
    finish_writes(&mut guest, OUTAGE);

    println!("fstrim: {}", guest.line("/mnt/v: ", PATIENCE));
    let unmounted = guest.json("UMOUNT", PATIENCE);
    assert_eq!(
        (&unmounted["code"], &unmounted["said"]["detached"]),
        (&0.into(), &true.into()),
        "{unmounted}"
    );
    let again = guest.json("AGAIN", PATIENCE);
    assert_eq!((&again["code"], &again["said"]["formatted"]), (&0.into(), &false.into()), "{again}");
    assert_eq!(guest.json("UMOUNT", PATIENCE)["code"], 0);
    let attached = guest.json("ATTACH", PATIENCE);
    assert_eq!(attached["said"]["device"], "/dev/nbd5", "{attached}");
    assert_eq!((&attached["said"]["connections"], &attached["said"]["read_only"]), (&2.into(), &true.into()));
    let detached = guest.json("DETACH", PATIENCE);
    assert_eq!(detached["code"], 0, "{detached}");
    assert_eq!(guest.line("ERRORS", PATIENCE), "0");
    // Each example gets as much time as the commands above.
    let commands = examples.lines().filter(|line| line.starts_with("quoin ")).count();
    guest.finish(PATIENCE * u32::try_from(commands).unwrap());
}

const TAKE_OVER: &str = r#"
insmod /modules/nbd.ko
json ATTACH quoin attach v --connections 4 --timeout 2s
(writes /dev/nbd0) & writing=$!
hear kill
pid=$(sed -n 1p /run/quoin/attach/v.lock)
kill -9 $pid
while kill -0 $pid 2>/dev/null; do :; done
json ALONE quoin devices
json UNATTENDED quoin detach v
json TAKEN-OVER quoin attach v
hear enough; touch /tmp/enough
wait $writing
echo "TIMED-OUT $(dmesg | grep -c 'timed out' || true)"
hear grown
until [ $(cat /sys/block/nbd0/size) = 262144 ]; do usleep 20000; done
dd if=/tmp/block of=/dev/nbd0 bs=4k seek=32767 oflag=direct conv=notrunc status=none
echo "GROWN"
read before _ </sys/block/nbd0/stat
dd if=/dev/nbd0 of=/dev/null bs=128k count=256 status=none
read after _ </sys/block/nbd0/stat
echo "SCANNED $((after - before))"
json DETACH quoin detach v
quoin attach v --device /dev/nbd0 --readahead 16KiB
echo "READAHEAD $(cat /sys/block/nbd0/queue/read_ahead_kb)"
quoin detach v
mount -o remount,ro /sys

says() { looks=0; until grep -q "^$1" /tmp/says; do usleep 50000; looks=$((looks + 1)); [ $looks -lt 400 ]; done; }
quoin attach v --foreground --device /dev/nbd1 >/tmp/says 2>/tmp/log & attending=$!
says attached
mkswap /dev/nbd1 >/dev/null; swapon /dev/nbd1
code=0; kill -TERM $attending; wait $attending || code=$?
echo "STOPPED-IN-USE $code"
json LEFT quoin devices
quoin attach v --foreground >/tmp/says 2>/tmp/log & attending=$!
says "took over"
swapoff /dev/nbd1
code=0; kill -TERM $attending; wait $attending || code=$?
echo "STOPPED-FREE $code"
json GONE quoin devices
echo "ERRORS $(dmesg | grep -c 'I/O error' || true)"
"#;

#[test]
fn a_disk_survives_the_loss_of_the_process_that_serves_it() {
    let mut roles = Roles::start();
    roles.quoin(&["volume", "create", "v", "--size", "64MiB"]).ok();
    let gateway = roles.start_gateway("gateway-a");
    let mut guest = Guest::boot(&script(gateway, TAKE_OVER));
    let attached = guest.json("ATTACH", PATIENCE);
    assert_eq!((&attached["code"], &attached["said"]["connections"]), (&0.into(), &4.into()), "{attached}");
    guest.line("WRITING", PATIENCE);
    guest.say("kill");
    let alone = guest.json("ALONE", PATIENCE);
    assert!(alone["said"]["devices"][0]["pid"].is_null(), "{alone}");
    failed(&guest.json("UNATTENDED", PATIENCE), 4, "unavailable", &["/dev/nbd0", "quoin attach"]);
    let taken_over = guest.json("TAKEN-OVER", PATIENCE);
    assert_eq!(taken_over["said"]["device"], "/dev/nbd0", "{taken_over}");
    assert!(taken_over["said"]["pid"].is_u64(), "{taken_over}");

    // There is no majority for longer than the kernel waits. It repeats its requests, and nobody sees an error.
    let hung = ["node-1", "node-2"];
    hung.iter().for_each(|node| roles.signal(node, Signal::STOP));
    clock::think(STALL);
    hung.iter().for_each(|node| roles.signal(node, Signal::CONT));
    // The same again, and the gateway is upgraded meanwhile. The next one answers what the old one could not.
    hung.iter().for_each(|node| roles.signal(node, Signal::STOP));
    roles.end("gateway-a", Signal::TERM);
    hung.iter().for_each(|node| roles.signal(node, Signal::CONT));
    roles.start_again("gateway", "gateway-a");
    finish_writes(&mut guest, STALL);
    assert!(
        guest.line("TIMED-OUT", PATIENCE).parse::<u32>().is_ok_and(|times| times > 0),
        "the kernel never timed out"
    );
    roles.quoin(&["volume", "resize", "v", "--size", "128MiB"]).ok();
    guest.say("grown");
    guest.line("GROWN", PATIENCE);
    let requests: u32 = guest.line("SCANNED", PATIENCE).parse().unwrap();
    assert!(requests <= 64, "a scan of 32 MiB took {requests} requests");
    assert_eq!(guest.json("DETACH", PATIENCE)["code"], 0);
    assert_eq!(guest.line("READAHEAD", PATIENCE), "16");

    // The process is stopped as by a service manager. A disk in use stays, and the next process serves it.
    // Both work with a read-only /sys.
    assert_eq!(guest.line("STOPPED-IN-USE", PATIENCE), "1");
    let left = guest.json("LEFT", PATIENCE);
    let device = &left["said"]["devices"][0];
    assert_eq!((&device["device"], device["pid"].is_null()), (&"/dev/nbd1".into(), true), "{left}");
    assert_eq!(guest.line("STOPPED-FREE", PATIENCE), "0");
    assert_eq!(guest.json("GONE", PATIENCE)["said"]["devices"], serde_json::json!([]));
    assert_eq!(guest.line("ERRORS", PATIENCE), "0");
    guest.finish(PATIENCE);
}

/// On two connections, one write times out, and a younger one is left over. The next timeout is far away.
const LEFT_OVER: &str = r#"
insmod /modules/nbd.ko
quoin attach v --connections 2 --timeout 30s
put() { taskset $1 dd if=/tmp/block of=/dev/nbd0 bs=4k seek=$2 oflag=direct conv=notrunc status=none & writes="$writes $!"; }
# The first open reads the partition table, and all others would wait for that.
put 1 0; wait $writes; writes=
echo "ATTACHED"; hear stalled
put 1 0; put 8 10; usleep 15000000; put 1 20; put 8 30
until read -r _ count </sys/block/nbd0/inflight && [ $count = 4 ]; do usleep 100000; done
echo "EARLY $(dmesg | grep -c 'timed out' || true)"
until [ $(grep -c 'giving it a new one' /run/quoin/attach.log) = 2 ]; do usleep 100000; done
echo "TIMED-OUT"
for write in $writes; do wait $write; done
echo "REPEATED $(dmesg | grep -c 'timed out')"
echo "REFUSED $(dmesg | grep -c -i -e 'reply' -e 'I/O error' || true)"
"#;

/// If the guest is held up for a second at the wrong moment, its disk falls back on the kernel's own timeouts.
mod alone {
    use super::*;

    #[test]
    fn a_disk_resumes_at_once_after_an_outage_that_exceeds_the_kernels_timeout() {
        let mut roles = Roles::start();
        roles.quoin(&["volume", "create", "v", "--size", "64MiB"]).ok();
        let gateway = roles.start_gateway("gateway-a");
        for kernel in [(0, 0), RECENT] {
            let mut guest = Guest::boot_with(kernel, &script(gateway, LEFT_OVER));
            guest.line("ATTACHED", PATIENCE);
            let hung = ["node-1", "node-2"];
            hung.iter().for_each(|node| roles.signal(node, Signal::STOP));
            guest.say("stalled");
            assert_eq!(
                guest.line("EARLY", PATIENCE),
                "0",
                "the younger writes came too late to be left over"
            );
            guest.line("TIMED-OUT", PATIENCE);
            hung.iter().for_each(|node| roles.signal(node, Signal::CONT));
            assert_eq!(
                guest.line("REPEATED", PATIENCE),
                "2",
                "the younger writes waited for their own timeouts"
            );
            assert_eq!(guest.line("REFUSED", PATIENCE), "0");
            guest.finish(PATIENCE);
        }
    }
}

const TAKEN: &str = r#"
insmod /modules/nbd.ko
fill() { dd if=/dev/zero bs=4k count=1 status=none | tr '\000' $1 >/tmp/$1; }
fill a; fill x
put() { dd if=/tmp/$1 of=/dev/nbd0 bs=4k seek=$2 oflag=direct conv=notrunc status=none 2>/dev/null && echo "$3 acknowledged" || echo "$3 failed"; }
get() { dd if=/dev/nbd0 bs=4k skip=$1 count=1 iflag=direct status=none 2>/dev/null >/tmp/got && echo "$2 $(head -c 1 /tmp/got)" || echo "$2 failed"; }
json ATTACH quoin attach v --connections 2
for block in 0 1 2; do put a $block FIRST; done
hear cut-off
put x 1 PENDING-WRITE & write=$!
get 0 PENDING-READ & read=$!
hear returned
wait $write; wait $read
put x 1 LATE-WRITE; get 0 LATE-READ
(dd if=/tmp/x of=/dev/nbd0 bs=4k seek=2 conv=notrunc,fsync status=none 2>/dev/null && echo "LATE-FLUSH acknowledged" || echo "LATE-FLUSH failed")
echo "WHY $(grep -c 'was served by another gateway meanwhile' /run/quoin/attach.log)"
pid=$(sed -n 1p /run/quoin/attach/v.lock)
kill -9 $pid
while kill -0 $pid 2>/dev/null; do :; done
json RESTARTED quoin attach v
hear given-back
json RESTARTED-LATER quoin attach v
json UNATTENDED quoin devices
json FORCED quoin detach v --force
json FRESH quoin attach v
for block in 0 1 2; do get $block FRESH-READ; done
put x 1 FRESH-WRITE; get 1 FRESH-READ
json DETACH quoin detach v
"#;

/// This happens if the first gateway's machine is cut off and returns. What the kernel has cached or still has to write
/// no longer fits the volume.
#[test]
fn a_disk_fails_with_a_reason_after_another_gateway_has_served_its_volume() {
    let mut roles = Roles::start();
    roles.quoin(&["volume", "create", "v", "--size", "64MiB"]).ok();
    let gateway = roles.start_gateway("gateway-a");
    let elsewhere = roles.start_gateway("gateway-b");
    let mut guest = Guest::boot(&script(gateway, TAKEN));
    assert_eq!(guest.json("ATTACH", PATIENCE)["code"], 0);
    for _ in 0..3 {
        assert_eq!(guest.line("FIRST", PATIENCE), "acknowledged");
    }

    roles.signal("gateway-a", Signal::STOP);
    guest.say("cut-off");
    let mut taken = until("the other gateway to get the volume", PATIENCE, || {
        Nbd::open(elsewhere, "v").map_err(|error| error.to_string())
    });
    assert_eq!(taken.read(0, 12288).unwrap(), [b'a'; 12288], "everything acknowledged is there");
    taken.write_fua(0, &[b'b'; 4096]).unwrap();
    roles.signal("gateway-a", Signal::CONT);
    guest.say("returned");
    // The other gateway still has the volume, but requests fail at once instead of waiting for it.
    let pending = [guest.line("PENDING", PATIENCE), guest.line("PENDING", PATIENCE)];
    assert!(pending.iter().all(|said| said.ends_with("failed")), "{pending:?}");
    for late in ["LATE-WRITE", "LATE-READ", "LATE-FLUSH"] {
        assert_eq!(guest.line(late, PATIENCE), "failed", "{late}");
    }
    assert!(guest.line("WHY", PATIENCE).parse::<u32>().is_ok_and(|times| times > 0), "the log says why");
    // A process that takes over the device knows this, too.
    let words = ["was served by another gateway meanwhile", "quoin detach --force v"];
    failed(&guest.json("RESTARTED", PATIENCE), 1, "failed", &words);
    let theirs = [[b'b'; 4096], [b'a'; 4096], [b'a'; 4096]].concat();
    assert_eq!(taken.read(0, 12288).unwrap(), theirs, "no late write has had an effect");

    drop(taken);
    roles.end("gateway-b", Signal::TERM);
    guest.say("given-back");
    failed(&guest.json("RESTARTED-LATER", PATIENCE), 1, "failed", &words);
    let unattended = guest.json("UNATTENDED", PATIENCE);
    assert!(unattended["said"]["devices"][0]["pid"].is_null(), "{unattended}");
    assert_eq!(guest.json("FORCED", PATIENCE)["code"], 0);
    assert_eq!(guest.json("FRESH", PATIENCE)["code"], 0);
    for expected in ["b", "a", "a"] {
        assert_eq!(guest.line("FRESH-READ", PATIENCE), expected);
    }
    assert_eq!(guest.line("FRESH-WRITE", PATIENCE), "acknowledged");
    assert_eq!(guest.line("FRESH-READ", PATIENCE), "x");
    assert_eq!(guest.json("DETACH", PATIENCE)["code"], 0);
    guest.finish(PATIENCE);
}

const ZEROED: &str = r#"
insmod /modules/nbd.ko
echo "WAITING"
json ATTACH quoin attach team/db --wait
json DEVICES quoin devices
for at in 0 1000000 1500000; do
    dd if=/tmp/block of=/dev/nbd0 bs=4k count=1 seek=$at oflag=direct conv=notrunc status=none
done
/usr/sbin/blkdiscard -z /dev/nbd0
echo "ZEROED"
for at in 0 1000000 1500000; do
    dd if=/dev/nbd0 bs=4k count=1 skip=$at iflag=direct status=none | cmp -n 4096 - /dev/zero
done
/usr/sbin/blkdiscard /dev/nbd0
echo "DISCARDED"
json DETACH quoin detach team/db
echo "COMPLAINTS $(dmesg | grep -c -e 'I/O error' -e 'timed out' || true)"
"#;

/// Linux 6.12 and newer zero the whole disk at once, in requests of 4 GiB. The disk is attached before there is a
/// gateway, as at boot.
#[test]
fn a_large_disk_is_zeroed_and_discarded_without_a_timeout() {
    let mut roles = Roles::start();
    roles.quoin(&["volume", "create", "team/db", "--size", "6GiB", "--copies", "1"]).ok();
    let gateway = free_address();
    let mut guest = Guest::boot_with(RECENT, &script(gateway, ZEROED));
    guest.line("WAITING", PATIENCE);
    roles.start_gateway_at("gateway-a", &format!("[\"{gateway}\"]"), "");
    let attached = guest.json("ATTACH", PATIENCE);
    assert_eq!(
        (&attached["code"], &attached["said"]["volume"]),
        (&0.into(), &"team/db".into()),
        "{attached}"
    );
    assert_eq!(guest.json("DEVICES", PATIENCE)["said"]["devices"][0]["volume"], "team/db");
    guest.line("ZEROED", 2 * PATIENCE);
    guest.line("DISCARDED", PATIENCE);
    assert_eq!(guest.json("DETACH", PATIENCE)["code"], 0);
    assert_eq!(guest.line("COMPLAINTS", PATIENCE), "0");
    guest.finish(PATIENCE);
}

const ROLLED_BACK: &str = r#"
insmod /modules/nbd.ko
put() { dd if=/tmp/block of=/dev/nbd0 oflag=direct bs=4k conv=notrunc status=none 2>/dev/null && echo "$1 acknowledged" || echo "$1 failed"; }
quoin attach v
put BEFORE; hear rolled-back
put AFTER
echo "WHY $(grep -c 'was rolled back' /run/quoin/attach.log)"
quoin detach v --force
"#;

/// The disk's own gateway returns, and no other has served clients, so only the rollback can have ended the run.
#[test]
fn a_disk_that_was_attached_before_a_rollback_fails() {
    let mut roles = Roles::start();
    roles.quoin(&["volume", "create", "v", "--size", "64MiB"]).ok();
    let gateway = roles.start_gateway("gateway-a");
    roles.start_gateway("gateway-b");
    roles.quoin(&["snapshot", "create", "v", "empty"]).ok();
    let mut guest = Guest::boot(&script(gateway, ROLLED_BACK));
    assert_eq!(guest.line("BEFORE", PATIENCE), "acknowledged");
    roles.end("gateway-a", Signal::TERM);
    roles.quoin(&["volume", "rollback", "v", "empty", "--yes"]).ok();
    roles.start_again("gateway", "gateway-a");
    guest.say("rolled-back");
    assert_eq!(guest.line("AFTER", PATIENCE), "failed");
    assert!(guest.line("WHY", PATIENCE).parse::<u32>().is_ok_and(|times| times > 0), "the log says why");
    guest.finish(PATIENCE);
    assert_eq!(Nbd::open(gateway, "v").unwrap().read(0, 4096).unwrap(), [0; 4096]);
}

/// `synced` is only in the journal when `monday` is taken without a freeze, so a mount that does not replay it lacks that
/// file. `hold` plays the parent of a freeze.
const SNAPSHOT: &str = r#"
insmod /modules/nbd.ko
mkdir -p /mnt/v /mnt/monday
quoin mount v /mnt/v
dd if=/tmp/block of=/mnt/v/synced conv=fsync status=none
echo "SYNCED"; hear taken
rm /mnt/v/synced; sync
json UNKNOWN quoin mount v@friday /mnt/monday
json OTHER-FS quoin mount v@monday /mnt/monday --fs xfs
json MOUNT quoin mount v@monday /mnt/monday
cmp /tmp/block /mnt/monday/synced
if touch /mnt/monday/new 2>/dev/null; then exit 1; fi
json UMOUNT quoin umount v@monday

cp /tmp/block /mnt/v/unsynced
echo "UNSYNCED"; hear taken
/usr/sbin/fsfreeze -f /mnt/v
echo "EXTERNAL"; hear taken
/usr/sbin/fsfreeze -u /mnt/v
mount -t tmpfs cover /mnt/v
echo "COVERED"; hear taken
umount /mnt/v
quoin mount v@frozen /mnt/monday
cmp /tmp/block /mnt/monday/unsynced
quoin umount v@frozen
mkfifo /tmp/hold
hold() {
    exec 7>&-; rm -f /tmp/answers
    quoin freeze-filesystem /dev/nbd0 $(cat /sys/block/nbd0/backend) </tmp/hold >/tmp/answers & child=$!
    exec 7>/tmp/hold
    until [ -s /tmp/answers ]; do usleep 20000; done
}
hold; kill $child; touch /mnt/v/after-timeout; wait $child
echo "PARENT-HANGS $(cat /tmp/answers)"
hold; exec 7>&-; touch /mnt/v/after-parent; wait $child
echo "PARENT-DIES $(cat /tmp/answers)"
# Unless `quoin umount` thaws it below, the disk cannot be detached.
hold; kill -9 $child; exec 7>&-

json ATTACH quoin attach v@monday --device /dev/nbd5
sum() { dd if=/dev/nbd5 bs=1M count=4 iflag=direct status=none of=/tmp/got 2>/dev/null && sha256sum </tmp/got || echo failed; }
before=$(sum)
quoin umount /mnt/v
echo "READ"; hear renamed
[ "$before" != failed ]
[ "$before" = "$(sum)" ]
echo "SAME"; hear replaced
echo "NAMESAKE $(sum)"
json DETACH quoin detach v@monday --force
"#;

#[test]
fn a_snapshot_is_mounted_with_its_journal_and_its_disk_never_becomes_another_one() {
    let mut roles = Roles::start();
    roles.quoin(&["volume", "create", "v", "--size", "64MiB"]).ok();
    let gateway = roles.start_gateway("gateway-a");
    let access = access(&roles.managers, &roles.identity().unwrap());
    let mut guest = Guest::boot(&script(gateway, &format!("{access}{SNAPSHOT}")));
    guest.line("SYNCED", PATIENCE);
    roles.quoin(&["volume", "set", "v", "--label", "quoin.io/freeze=false"]).ok();
    assert!(roles.json(&["snapshot", "create", "v", "monday"])["freeze"].is_null());
    roles.quoin(&["volume", "set", "v", "--remove-label", "quoin.io/freeze"]).ok();
    guest.say("taken");
    failed(&guest.json("UNKNOWN", PATIENCE), 3, "not_found", &["friday"]);
    failed(&guest.json("OTHER-FS", PATIENCE), 1, "failed", &["snapshot v@monday", "ext4"]);
    let mounted = guest.json("MOUNT", PATIENCE);
    assert_eq!(
        (&mounted["code"], &mounted["said"]["snapshot"]),
        (&0.into(), &"v@monday".into()),
        "{mounted}"
    );
    let unmounted = guest.json("UMOUNT", PATIENCE);
    assert_eq!(unmounted["said"]["deleted"], true, "{unmounted}");
    for (line, freeze) in [("UNSYNCED", "frozen"), ("EXTERNAL", "external"), ("COVERED", "failed")] {
        guest.line(line, PATIENCE);
        assert_eq!(roles.json(&["snapshot", "create", "v", freeze])["freeze"], freeze);
        guest.say("taken");
    }
    assert_eq!(roles.quoin(&["snapshot", "list", "v"]).ok().stdout.matches("not frozen").count(), 1);
    assert_eq!(guest.line("PARENT-HANGS", PATIENCE), "fl");
    assert_eq!(guest.line("PARENT-DIES", PATIENCE), "ft");
    until("all temporary clones to be gone", PATIENCE, || {
        let listed = roles.quoin(&["volume", "list"]).answered()?.stdout;
        if listed.contains("mounted-snapshot") { Err(listed) } else { Ok(()) }
    });
    let attached = guest.json("ATTACH", PATIENCE);
    assert_eq!(attached["said"]["read_only"], true, "{attached}");

    guest.line("READ", PATIENCE);
    roles.end("gateway-a", Signal::TERM);
    roles.quoin(&["volume", "rename", "v", "w"]).ok();
    roles.start_again("gateway", "gateway-a");
    guest.say("renamed");
    guest.line("SAME", PATIENCE);

    roles.quoin(&["volume", "rename", "w", "v"]).ok();
    roles.quoin(&["snapshot", "delete", "v", "monday"]).ok();
    roles.quoin(&["snapshot", "create", "v", "monday"]).ok();
    roles.end("gateway-a", Signal::TERM);
    roles.start_again("gateway", "gateway-a");
    guest.say("replaced");
    assert_eq!(guest.line("NAMESAKE", PATIENCE), "failed");
    assert_eq!(guest.json("DETACH", PATIENCE)["code"], 0);
    guest.finish(PATIENCE);
}
