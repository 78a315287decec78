//! A gateway restarts, dies or hands its volume over while QEMU uses it: no request fails, and no write is lost.

use super::*;
use quoin_e2e::iscsi::raw::{Connection, Pdu};
use quoin_e2e::load::Plan;
use quoin_e2e::network::{Link, Way};
use quoin_e2e::processes::Signal;
use quoin_e2e::{Dev, Load, Qemu, until};
use std::time::Duration;

const PLAN: Plan = Plan { clients: 4, blocks: 1024, reads_of_ten: 3, flush_every: 100, ..Plan::PLAIN };
/// So many requests show that the load runs.
const REQUESTS: u64 = 300;
const MOVED_TEMPORARILY: [u8; 2] = [1, 1];

/// A load through QEMU.
struct Watched {
    qemu: Qemu,
    load: Load,
}

impl Watched {
    fn start(disk: &Disk) -> Self {
        let qemu = Qemu::over_iscsi(disk, INITIATOR);
        let load = Load::start(qemu.address, Qemu::EXPORT, PLAN);
        load.until_more(REQUESTS, PATIENCE);
        Self { qemu, load }
    }

    #[track_caller]
    fn until_resumed(&self) {
        self.load.until_more(REQUESTS, PATIENCE);
    }

    #[track_caller]
    fn check(self) {
        let work = self.load.stop();
        assert_eq!(work.errors, [""; 0], "no request may fail");
        work.verify(&mut self.qemu.nbd());
    }
}

#[test]
fn qemu_continues_when_the_gateway_restarts() {
    let dev = Dev::start(&["--size", "64MiB", "--iscsi-listen", "127.0.0.1:0"]);
    let watched = Watched::start(&dev.disk("vol1"));
    for signal in [Signal::KILL, Signal::TERM] {
        dev.replace("gateway-1", signal);
        watched.until_resumed();
    }
    dev.until_leases_voided(1);
    watched.check();
}

#[track_caller]
fn assert_redirected(disk: &Disk, to: SocketAddr) {
    let (_, response) = Connection::login(disk, "iqn.2026-01.org.example:onlooker");
    assert_eq!(response.login_status(), MOVED_TEMPORARILY);
    assert_eq!(response.key("TargetAddress"), Some(format!("{to},1").as_str()));
}

#[test]
fn qemu_follows_its_volume_to_another_gateway_and_back_when_that_dies() {
    let mut roles = cluster(ALLOW_ALL);
    let [a, b] = ["gateway-a", "gateway-b"].map(|name| gateway(&mut roles, name, ""));
    let disk = create(&roles, a, "v", "64MiB");
    let watched = Watched::start(&disk);
    assert_redirected(&disk.at(b), a);
    qemu_io(&disk.at(b).options("iqn.2026-01.org.example:host-2"), &["write -P 8 32M 4k"]).ok();
    assert_eq!(owner(&roles, "v"), "gateway-a");

    roles.quoin(&["volume", "hand-over", "v", "--to", "gateway-b"]).ok();
    watched.until_resumed();
    let takeovers = roles.metric("gateway-b", "quoin_gateway_iscsi_takeovers_total");
    assert_eq!(takeovers, Ok(0.0), "the volume was taken, not handed over");
    assert_eq!(owner(&roles, "v"), "gateway-b");
    assert_redirected(&disk, b);

    roles.kill_with_socket("gateway-b");
    watched.until_resumed();
    assert_eq!(owner(&roles, "v"), "gateway-a");
    assert_eq!(watched.qemu.nbd().read(32 * MIB, 4096).unwrap(), [8; 4096]);
    watched.check();
}

/// Creates a volume, which the gateway with this portal has attached, but without clients.
fn create_idle(roles: &Roles, portal: SocketAddr, name: &str) -> Disk {
    let disk = create(roles, portal, name, "64MiB");
    qemu_io(&disk.options(INITIATOR), &["read 0 4k"]).ok();
    until("the volume to be reported as idle", PATIENCE, || {
        let attachment = &show(roles, name)["attachment"];
        let is_idle = attachment["available"] == true && attachment["clients"] == 0;
        is_idle.then_some(()).ok_or_else(|| attachment.to_string())
    });
    disk
}

fn send_logins(paths: &mut [Connection; 2], disk: &Disk) {
    for path in paths {
        path.send(&Pdu::login(&format!("InitiatorName={INITIATOR} TargetName={}", disk.target)));
    }
}

#[track_caller]
fn assert_one_is_served(paths: &mut [Connection; 2], volume: &str) {
    let mut answers = paths.each_mut().map(|path| path.receive().expect("an answer").login_status());
    answers.sort_unstable();
    assert_eq!(answers, [[0, 0], MOVED_TEMPORARILY], "volume {volume}");
}

/// A host with multipath does this when it boots. Linux never uses a path whose session breaks during its first scan.
#[test]
fn of_simultaneous_logins_to_an_idle_volume_one_is_served_and_the_other_sent_there() {
    let mut roles = cluster(ALLOW_ALL);
    let [a, b] = ["gateway-a", "gateway-b"].map(|name| gateway(&mut roles, name, ""));
    for round in 0..6 {
        let name = format!("v{round}");
        let disk = create_idle(&roles, a, &name);
        let mut paths = [a, b].map(Connection::open);
        // The worst case: the gateway reads its login just before the news that it has lost the volume.
        let is_late = round % 2 == 1;
        if is_late {
            roles.signal("gateway-a", Signal::STOP);
        }
        send_logins(&mut paths, &disk);
        if is_late {
            until("the other gateway to get the volume", PATIENCE, || {
                (owner(&roles, &name) == "gateway-b").then_some(()).ok_or_else(String::new)
            });
            roles.signal("gateway-a", Signal::CONT);
        }
        assert_one_is_served(&mut paths, &name);
    }
}

/// There are many volumes, so that the gateways put some on another thread than the one that sends their heartbeats.
#[test]
fn of_simultaneous_logins_to_a_detached_volume_one_is_served_and_the_other_sent_there() {
    let mut roles = cluster(ALLOW_ALL);
    let portals = ["gateway-a", "gateway-b"].map(|name| gateway(&mut roles, name, ""));
    for round in 0..12 {
        let name = format!("v{round}");
        let disk = create(&roles, portals[0], &name, "64MiB");
        let mut paths = portals.map(Connection::open);
        send_logins(&mut paths, &disk);
        assert_one_is_served(&mut paths, &name);
    }
}

#[test]
fn a_login_waits_for_slow_managers_to_say_that_an_idle_volume_has_left() {
    let mut roles = Roles::setup().on_network().start();
    set_rules(&roles, ALLOW_ALL);
    let [a, b] = ["gateway-a", "gateway-b"].map(|name| gateway(&mut roles, name, ""));
    let disk = create_idle(&roles, a, "v");
    let slow_answers = Link { there: Way::Pass, back: Way::Delay(Duration::from_millis(900)) };
    roles.network().set("gateway-a", "manager-1", slow_answers);
    let _session = Connection::session(&disk.at(b), INITIATOR);
    assert_redirected(&disk, b);
}

#[test]
fn an_idle_volume_takes_a_login_while_no_manager_answers() {
    let mut roles = cluster(ALLOW_ALL);
    let portal = gateway(&mut roles, "gateway-a", "");
    let disk = create(&roles, portal, "v", "64MiB");
    qemu_io(&disk.options(INITIATOR), &["write -P 3 0 4k"]).ok();
    roles.signal("manager-1", Signal::STOP);
    qemu_io(&disk.options(INITIATOR), &["read -P 3 0 4k"]).ok();
}

#[test]
fn a_write_that_waits_in_a_frozen_gateway_never_happens_after_a_takeover() {
    let mut roles = cluster(ALLOW_ALL);
    let [a, b] = ["gateway-a", "gateway-b"].map(|name| gateway(&mut roles, name, ""));
    let disk = create(&roles, a, "v", "64MiB");
    let mut old = Connection::session(&disk, INITIATOR);
    old.send_write(0, 8, &[1; 4096]);
    assert_eq!(old.sense(), None);
    roles.signal("gateway-a", Signal::STOP);
    until("the other gateway to take the volume", PATIENCE, || {
        match Connection::login(&disk.at(b), INITIATOR).1.login_status() {
            [0, 0] => Ok(()),
            status => Err(format!("{status:?}")),
        }
    });
    old.send_write(0, 8, &[2; 4096]);
    qemu_io(&disk.at(b).options(INITIATOR), &["read -P 1 0 4k", "write -P 3 0 4k"]).ok();
    roles.signal("gateway-a", Signal::CONT);
    assert!(old.receive().is_none(), "a replaced gateway answered");
    // Not even if the gateway gets the volume back.
    roles.terminate("gateway-b", PATIENCE).ok();
    qemu_io(&disk.options(INITIATOR), &["read -P 3 0 4k"]).ok();
}

/// Until a majority has promised the new epoch, a former gateway may still acknowledge writes. One that an initiator
/// left here meanwhile would undo them.
#[test]
fn no_session_begins_before_former_gateways_are_shut_out() {
    let mut roles = cluster(ALLOW_ALL);
    let portal = gateway(&mut roles, "gateway-a", "handshake_timeout = '3s'");
    let disk = create(&roles, portal, "v", "64MiB");
    let signal_majority =
        |signal| ["node-1", "node-2"].into_iter().for_each(|node| roles.signal(node, signal));
    signal_majority(Signal::STOP);
    let mut early = Connection::open(portal);
    early.send(&Pdu::login(&format!("InitiatorName={INITIATOR} TargetName={}", disk.target)));
    assert!(early.receive().is_none(), "the login was answered");
    assert_eq!(owner(&roles, "v"), "gateway-a");
    signal_majority(Signal::CONT);
    qemu_io(&disk.options(INITIATOR), &["write -P 3 0 4k", "read -P 3 0 4k"]).ok();
}
