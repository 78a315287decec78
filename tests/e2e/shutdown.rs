//! A machine that shuts down tells all containers to stop at once, while their volumes are still mounted.

use crate::PATIENCE;
use quoin_e2e::guest::{Guest, HOST};
use quoin_e2e::processes::Signal;
use quoin_e2e::{Cluster, Nbd, Roles, until};

const SERVERS: [(&str, &str); 2] = [("storage-node", "node-4"), ("gateway", "gateway-a")];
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
    // The only copy is on the machine that shuts down.
    roles.start_node_with(4, "shutdown_wait = \"1h\"");
    until("the node to be known", PATIENCE, || {
        let ran = roles.quoin(&["node", "label", "node-4", "here=yes"]);
        if ran.code == Some(0) { Ok(()) } else { Err(ran.stderr) }
    });
    roles.quoin(&["volume", "create", "v", "--size", "32MiB", "--copies", "1", "--on", "here=yes"]).ok();
    let gateway = roles.start_gateway_with("gateway-a", "shutdown_wait = \"1h\"");
    let mut guest =
        Guest::boot_shell((0, 0), &format!("export QUOIN_GATEWAY={HOST}:{}{SETUP}", gateway.port()));
    let mut sh = |command: &str| guest.run(command, PATIENCE).expect(command);

    // Processes that are being replaced do not wait.
    sh("kill -USR1 $daemon; kill $daemon; wait $daemon; daemon 1s");
    for (role, name) in SERVERS {
        roles.signal(name, Signal::USR1);
        roles.end(name, Signal::TERM);
        roles.start_again(role, name);
    }

    // A daemon that follows after all gives the disk its own timeout back.
    sh(
        "touch /mnt/v/file; sync; kill $daemon; wait $daemon; daemon 1h; kill -USR1 $daemon; kill $daemon; wait $daemon",
    );
    sh("dd if=/dev/nbd0 of=/dev/null bs=4k count=1 iflag=direct status=none & reader=$!");
    sh("usleep 3000000; daemon 1s; wait $reader");

    SERVERS.iter().for_each(|(_, name)| roles.signal(name, Signal::TERM));
    sh("echo written-but-not-synced >/mnt/v/file; kill $daemon; wait $daemon; umount /mnt/v");
    // This signal does nothing: they end because their clients are gone.
    SERVERS.iter().for_each(|(_, name)| roles.end(name, Signal::CONT));
    SERVERS.iter().for_each(|(role, name)| roles.start_again(role, name));
    let mut nbd =
        until("the gateway", PATIENCE, || Nbd::open(gateway, "v").map_err(|error| error.to_string()));
    let content = nbd.read(0, 32 << 20).unwrap();
    assert!(content.chunks(512).any(|sector| sector.starts_with(b"written-but-not-synced")));
}
