//! QEMU outlives a power failure of the storage node, during which its gateway restarts (rule U8).

use super::{NODE, disk};
use crate::PATIENCE;
use quoin_e2e::nbd::Command;
use quoin_e2e::processes::Signal;
use quoin_e2e::qemu::Qemu;
use quoin_e2e::roles::free_address;
use quoin_e2e::{Cluster, Roles, program, run};
use std::fs;
use std::os::unix::fs::symlink;
use std::time::Duration;

const OLD: u8 = 1;
const NEW: u8 = 2;
/// Far longer than a write to a cache takes.
const STALL: Duration = Duration::from_secs(3);
const WRITE_BACK: &str = "[[allow]]\nvolumes = ['*']\nunix_socket = true\nwrite_back = true\n\
                          [[allow]]\nvolumes = ['*']\nnetworks = ['127.0.0.1']\nwrite_back = true";

/// Two guests, over TCP and over the socket, make a write that cannot reach the disk before the power fails. Returns
/// what each reads once that write and a later flush have succeeded.
fn read_after_power_cut(rules: Option<&str>) -> [u8; 2] {
    let disk = disk("ext4");
    let mut roles = Roles::setup().start_managers();
    roles.until_ready();
    symlink(disk.path(), roles.beside("data/node-1")).unwrap();
    roles.start_node_with(1, "capacity = '128MiB'");
    let (address, socket, access) = (free_address(), roles.beside("nbd.sock"), roles.beside("access.toml"));
    let setting = rules.map(|rules| {
        fs::write(&access, rules).unwrap();
        format!("nbd_access_file = '{}'", access.display())
    });
    let listen = format!("['tcp://{address}', 'unix://{}']", socket.display());
    roles.start_gateway_at("gateway", &listen, &setting.unwrap_or_default());
    for volume in ["tcp", "unix"] {
        roles.quoin(&["volume", "create", volume, "--size", "16MiB", "--copies", "1"]).ok();
    }
    let qemus = [Qemu::over_tcp(address, "tcp"), Qemu::over_unix(&socket, "unix")];
    let mut guests = qemus.each_ref().map(Qemu::nbd);
    for guest in &mut guests {
        guest.write_fua(0, &[OLD; 4096]).unwrap();
    }

    disk.stall();
    for guest in &mut guests {
        guest.send(Command::Write { fua: false }, 0, &[NEW; 4096]).unwrap();
        guest.answers_within(STALL).unwrap();
    }
    // Without power the device confirms what it drops, and nobody must pass that on.
    roles.kill("gateway");
    disk.cut_power();
    roles.end(NODE, Signal::KILL);
    disk.restore_power();
    roles.start_again("storage-node", NODE);
    roles.start_again("gateway", "gateway");
    roles.until_ready();

    let found = guests.map(|mut guest| {
        guest.receive().unwrap().1.unwrap();
        guest.flush().unwrap();
        guest.read(0, 4096).unwrap()[0]
    });
    // The loss does not concern a client that starts after it.
    for uri in [format!("nbd://{address}/tcp"), format!("nbd+unix:///unix?socket={}", socket.display())] {
        run(&mut program("qemu-io", &["-f", "raw", "-c", "write 4k 4k", "-c", "flush", &uri]), PATIENCE).ok();
    }
    found
}

#[test]
fn no_flush_succeeds_over_lost_writes() {
    assert_eq!(read_after_power_cut(None), [NEW; 2]);
}

/// This also shows that the power cut loses whatever is answered early.
#[test]
fn a_rule_that_allows_a_write_cache_accepts_that_loss() {
    assert_eq!(read_after_power_cut(Some(WRITE_BACK)), [OLD; 2]);
}
