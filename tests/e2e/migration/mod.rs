//! A guest that verifies its writes migrates back and forth between two gateways, which fail meanwhile.

mod faults;

use crate::PATIENCE;
use faults::{Fault, Injector, Moment, Side};
use quoin_e2e::guest::{FORWARDED_PORT, Guest, HOST, Vm, access};
use quoin_e2e::pattern::BLOCK;
use quoin_e2e::roles::free_address;
use quoin_e2e::{Cluster, Nbd, Roles};
use std::net::SocketAddr;

const VOLUME: &str = Vm::EXPORT;
const GATEWAYS: [&str; 2] = ["host-a", "host-b"];
/// How many areas each writer has, and how many blocks each area.
const AREAS: usize = 4;
const BLOCKS: usize = 8;

#[test]
fn a_guest_loses_no_write_over_nbd_sockets() {
    let (mut roles, gateways) = start();
    for gateway in GATEWAYS {
        roles.quoin(&["volume", "publish", VOLUME, gateway]).ok();
    }
    let vm = migrate_under_all_faults(&mut roles, gateways);
    roles.quoin(&["volume", "unpublish", VOLUME, GATEWAYS[1]]).ok();
    verify(vm, gateways[0]);
}

/// This machine may lack an NBD client, and a guest within a guest would be too slow. So two more guests attach the
/// volume, and QEMU uses their disks through `qemu-nbd`, which opens a disk as QEMU itself does.
#[test]
fn a_guest_loses_no_write_over_attached_disks() {
    let (mut roles, gateways) = start();
    let mut hosts = [0, 1].map(|host| attach(&roles, GATEWAYS[host], gateways[host]));
    let vm = migrate_under_all_faults(&mut roles, hosts.each_ref().map(Guest::forwarded));
    hosts[1].run("kill $(cat /run/export.pid); while fuser -s $disk; do sleep 0.1; done", PATIENCE).unwrap();
    hosts[1].run(&format!("quoin detach {VOLUME} --unpublish"), PATIENCE).unwrap();
    verify(vm, gateways[0]);
}

fn start() -> (Roles, [SocketAddr; 2]) {
    let mut roles = Roles::setup().on_network().start();
    roles.quoin(&["volume", "create", VOLUME, "--size", "64MiB", "--shared"]).ok();
    let gateways = GATEWAYS.map(|name| {
        let address = free_address();
        roles.keep_socket(name, address);
        roles.start_gateway_at(name, &format!("[\"{address}\"]"), "");
        address
    });
    (roles, gateways)
}

fn attach(roles: &Roles, name: &str, gateway: SocketAddr) -> Guest {
    let access = access(&roles.managers, &roles.identity().expect("a secure cluster"));
    let port = gateway.port();
    let script = format!(
        "{access}
        export QUOIN_GATEWAY={HOST}:{port} QUOIN_GATEWAY_NAME={name}
        modprobe nbd
        quoin attach {VOLUME} --publish --opaque
        disk=/dev/quoin/{VOLUME}
        qemu-nbd --fork --pid-file /run/export.pid --persistent --shared 0 --port {FORWARDED_PORT} \
            --export-name {VOLUME} --format raw --cache none $disk
        echo SERVING"
    );
    let mut host = Guest::boot_debian((0, 0), &script);
    host.line("SERVING", PATIENCE);
    host
}

/// Migrates once with each fault, and without one before and after them. The guest ends where it began.
fn migrate_under_all_faults(roles: &mut Roles, disks: [SocketAddr; 2]) -> Vm {
    let mut vm =
        Vm::boot(disks[0], &format!("AREAS={AREAS} BLOCKS={BLOCKS}\n{}", include_str!("writers.sh")));
    until_passes(&mut vm, AREAS);
    println!("before any migration: longest request {:?}", vm.take_longest_request());
    let faults = [None].into_iter().chain(Fault::all().into_iter().map(Some)).chain([None]);
    for (done, fault) in faults.enumerate() {
        println!("migration {}: {fault:?}", done + 1);
        let from = done % 2;
        let to = 1 - from;
        let mut injector = Injector::new(roles, [GATEWAYS[from], GATEWAYS[to]], fault);
        // A running guest would take the turn back before the fault could begin.
        if fault.is_some_and(|fault| fault.moment == Moment::Before) {
            vm.pause();
        }
        vm = migrate(vm, Vm::incoming(disks[to]), &mut injector);
    }
    vm
}

/// A fault lasts until its gateway is needed, so the guest has to work while the other one is away.
fn migrate(mut source: Vm, mut destination: Vm, injector: &mut Injector<'_>) -> Vm {
    injector.reach(Moment::Before);
    source.resume();
    injector.mend(Side::Source);
    until_passes(&mut source, 1);
    source.migrate_until_switch(&destination);
    let longest = source.take_longest_request();

    injector.reach(Moment::At);
    source.switch(&mut destination);
    injector.mend(Side::Destination);
    until_passes(&mut destination, 1);

    injector.reach(Moment::After);
    source.terminate();
    injector.mend(Side::Destination);
    until_passes(&mut destination, 1);
    injector.mend(Side::Source);
    source.until_ended();

    until_passes(&mut destination, AREAS);
    println!("    longest request {:?}", longest.max(destination.take_longest_request()));
    destination
}

#[track_caller]
fn until_passes(vm: &mut Vm, passes: usize) {
    let within = PATIENCE * passes as u32;
    vm.guest.run(&format!("passes {passes}"), within).expect("the guest reads what it has written");
}

/// Checks that the guest still works, and that its last writes are in the volume.
fn verify(mut vm: Vm, gateway: SocketAddr) {
    until_passes(&mut vm, AREAS);
    let counts = vm.guest.run("finish", PATIENCE).expect("the guest reads what it has written");
    let mut nbd = Nbd::open(gateway, VOLUME).unwrap();
    for (writer, count) in counts.split(' ').enumerate() {
        let count: usize = count.parse().unwrap();
        for pass in count - AREAS..count {
            let first = (writer * AREAS + pass % AREAS) * BLOCKS;
            for block in 0..BLOCKS {
                let found = nbd.read(((first + block) * BLOCK) as u64, BLOCK as u32).unwrap();
                assert_eq!(
                    String::from_utf8_lossy(&found),
                    format!(" {writer} 1{pass:08}{:4084}", block + 1)
                );
            }
        }
    }
}
