//! A machine that shuts down tells all containers to stop at once, while their volumes are still mounted.

use crate::PATIENCE;
use quoin_e2e::guest::{Guest, HOST};
use quoin_e2e::processes::Signal;
use quoin_e2e::{Nbd, Roles};

const SETUP: &str = r#"
insmod /modules/nbd.ko; mkdir -p /mnt/v
daemon() {
    quoin attach-daemon --shutdown-wait $1 --dead-timeout 1h 2>/dev/console & daemon=$!
    until quoin attach-daemon --check 2>/dev/null; do usleep 100000; done
}
daemon 1h
quoin mount v /mnt/v --dead-timeout 1h
"#;

#[test]
fn filesystems_are_written_back_and_do_not_hold_up_a_shutdown() {
    let mut roles = Roles::start();
    roles.quoin(&["volume", "create", "v", "--size", "32MiB"]).ok();
    let gateway = roles.start_gateway_with("gateway-a", "shutdown_wait = \"1h\"");
    let mut guest =
        Guest::boot_shell((0, 0), &format!("export QUOIN_GATEWAY={HOST}:{}{SETUP}", gateway.port()));
    let mut sh = |command: &str| guest.run(command, PATIENCE).expect(command);

    // Processes that are being replaced do not wait.
    sh("kill -USR1 $daemon; kill $daemon; wait $daemon; daemon 1s");
    roles.signal("gateway-a", Signal::USR1);
    roles.terminate("gateway-a", PATIENCE).ok();
    roles.start_again("gateway", "gateway-a");

    // A daemon that follows after all gives the disk its own time-out back.
    sh("sync; kill $daemon; wait $daemon; daemon 1h; kill -USR1 $daemon; kill $daemon; wait $daemon");
    sh("dd if=/dev/nbd0 of=/dev/null bs=4k count=1 iflag=direct status=none & reader=$!");
    sh("usleep 3000000; daemon 1s; wait $reader");

    roles.signal("gateway-a", Signal::TERM);
    sh("echo written-but-not-synced >/mnt/v/file; kill $daemon; wait $daemon; umount /mnt/v");
    roles.finish("gateway-a").ok();
    roles.start_again("gateway", "gateway-a");
    let content = Nbd::open(gateway, "v").unwrap().read(0, 32 << 20).unwrap();
    assert!(content.chunks(512).any(|sector| sector.starts_with(b"written-but-not-synced")));
}
