//! A gateway is killed or upgraded while QEMU's client uses it: I/O continues without an error.

use crate::PATIENCE;
use quoin_e2e::load::Plan;
use quoin_e2e::processes::Signal;
use quoin_e2e::roles::free_address;
use quoin_e2e::{Background, Dev, Load, Nbd, program, until};
use std::net::SocketAddr;

/// How often the gateway is replaced.
const TIMES: usize = 3;

const PLAN: Plan = Plan { clients: 2, blocks: 2048, reads_of_ten: 3, flush_every: 100 };

/// QEMU's NBD client on `vol1`, as in a virtual machine. It exports the volume again, for the test's load.
struct Qemu {
    _process: Background,
    address: SocketAddr,
}

impl Qemu {
    #[track_caller]
    fn start(server: &str) -> Self {
        let address = free_address();
        let disk =
            format!("driver=nbd,node-name=disk,{server},export=vol1,reconnect-delay=30,open-timeout=30");
        let serve = format!("addr.type=inet,addr.host={},addr.port={}", address.ip(), address.port());
        let export = "type=nbd,id=export,node-name=disk,name=vol1,writable=on";
        let arguments = ["--blockdev", &disk, "--nbd-server", &serve, "--export", export];
        let process = Background::start(&mut program("qemu-storage-daemon", &arguments));
        until("QEMU to serve the volume", PATIENCE, || {
            Nbd::open(address, "vol1").map(drop).map_err(|error| error.to_string())
        });
        Self { _process: process, address }
    }
}

/// Runs a load through QEMU while the gateway is ended several times by this signal.
fn replace_under_load(dev: &Dev, server: &str, signal: Signal) {
    let qemu = Qemu::start(server);
    let load = Load::start(qemu.address, "vol1", PLAN);
    load.until_more(1000, PATIENCE);
    for _ in 0..TIMES {
        dev.replace("gateway-1", signal);
        load.until_more(1000, PATIENCE);
    }
    let work = load.stop();
    assert_eq!(work.errors, [""; 0], "no request may fail");
    work.verify(&mut Nbd::open(qemu.address, "vol1").unwrap()).unwrap();
}

fn over_tcp(dev: &Dev) -> String {
    let address = dev.nbd_address();
    format!("server.type=inet,server.host={},server.port={}", address.ip(), address.port())
}

#[test]
fn qemu_continues_when_the_gateway_is_killed() {
    let dev = Dev::start(&["--size", "64MiB"]);
    replace_under_load(&dev, &over_tcp(&dev), Signal::KILL);
    dev.until_leases_voided(TIMES);
}

#[test]
fn qemu_continues_when_the_gateway_is_upgraded() {
    let dev = Dev::start(&["--size", "64MiB"]);
    let server = format!("server.type=unix,server.path={}", dev.dir().join("run/nbd.sock").display());
    replace_under_load(&dev, &server, Signal::TERM);
}
