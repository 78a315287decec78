//! Two gateways take turns on a shared volume. `migration` has the tests with a virtual machine.

use crate::PATIENCE;
use crate::snapshot_reads::assert_refused;
use quoin_e2e::load::Plan;
use quoin_e2e::nbd::Command;
use quoin_e2e::processes::Signal;
use quoin_e2e::{Cluster, Nbd, Qemu, Record, Roles, keys, until};
use serde_json::Value;
use std::fs;

const PLAN: Plan = Plan { clients: 2, blocks: 16, is_shared: true, reads_of_ten: 4, ..Plan::PLAIN };
/// A place that the recorded clients do not use.
const SPARE: u64 = 1 << 20;

fn published(roles: &Roles) -> Vec<Value> {
    let volume = roles.json(&["volume", "show", "vm"]);
    assert_eq!(volume["shared"], true);
    volume["publications"].as_array().expect("a list").iter().map(|one| one["gateway"].clone()).collect()
}

#[track_caller]
fn assert_fails(roles: &Roles, arguments: &[&str], words: &str) {
    let before = published(roles);
    let ran = roles.quoin(arguments);
    assert!(ran.code != Some(0) && ran.stderr.contains(words) && ran.stderr.contains("hint"), "{ran:?}");
    assert_eq!(published(roles), before);
}

#[test]
fn clients_of_two_gateways_see_one_encrypted_disk_and_a_fence_stops_only_one_of_them() {
    let mut roles = Roles::start();
    let first = roles.start_gateway_with("host-a", &keys::provide(&roles.beside("keys-a"), &["tenant"]));
    let second = roles.start_gateway_with("host-b", &keys::provide(&roles.beside("keys-b"), &[]));
    roles.quoin(&["volume", "create", "vm", "--size", "64MiB", "--shared", "--encrypt", "tenant"]).ok();
    roles.quoin(&["volume", "publish", "vm", "host-a"]).ok();
    let mut old = Nbd::open(first, "vm").unwrap();
    old.write(SPARE, &[1; 4096]).unwrap();

    assert_refused(second, "vm", "not published");
    roles.quoin(&["volume", "publish", "vm", "host-b"]).ok();
    assert_refused(second, "vm", "tenant does not exist");
    keys::provide(&roles.beside("keys-b"), &["tenant"]);
    // This client never reconnects, so it notices if its gateway is disturbed.
    let mut new = Nbd::open(second, "vm").unwrap();
    assert_eq!(new.read(SPARE, 4096).unwrap(), [1; 4096]);
    assert_eq!(published(&roles), ["host-a", "host-b"]);
    assert_fails(&roles, &["volume", "unpublish", "vm"], "--all");
    assert_fails(&roles, &["volume", "set", "vm", "--unguarded"], "shared");
    assert_fails(
        &roles,
        &["mount", "vm", roles.beside("mnt").to_str().unwrap(), "--gateway", &first.to_string()],
        "shared",
    );

    let qemu = Qemu::over_tcp(first, "vm");
    let record = Record::default();
    let loads = [record.clients(qemu.address, Qemu::EXPORT, PLAN), record.clients(second, "vm", PLAN)];
    for load in loads.iter().cycle().take(6) {
        load.until_more(50, PATIENCE);
    }
    for load in loads {
        assert_eq!(load.stop().errors, [""; 0]);
    }
    qemu.stop();
    record.verify(&mut old);

    // A turn needs no key while connections are open.
    fs::remove_file(roles.beside("keys-b/tenant")).unwrap();
    new.write(SPARE, &[2; 4096]).unwrap();

    // A write that a fenced gateway still has in its socket has no effect.
    roles.signal("host-a", Signal::STOP);
    old.send(Command::Write { fua: false }, SPARE, &[3; 4096]).unwrap();
    roles.quoin(&["volume", "unpublish", "vm", "host-a"]).ok();
    assert_eq!(published(&roles), ["host-b"]);
    new.write(SPARE, &[4; 4096]).unwrap();
    roles.signal("host-a", Signal::CONT);
    assert!(old.answers_within(PATIENCE).unwrap_or(true), "the fenced connection stays open");
    assert!(old.receive().is_err(), "the fenced write was answered");
    assert_refused(first, "vm", "not published");
    roles.until_gateway_is("host-a", "online");
    roles.quoin(&["volume", "publish", "vm", "host-a"]).ok();
    assert_eq!(Nbd::open(first, "vm").unwrap().read(SPARE, 4096).unwrap(), [4; 4096]);
    assert_eq!(new.read(SPARE, 4096).unwrap(), [4; 4096]);
}

#[test]
fn without_managers_the_turn_stays_and_the_other_gateway_says_why_it_waits() {
    const WARNING: &str = "requests are waiting for a turn";
    let mut roles = Roles::start();
    roles.quoin(&["volume", "create", "vm", "--size", "64MiB", "--shared"]).ok();
    let [mut waiter, mut holder] = ["host-a", "host-b"].map(|name| {
        let address = roles.start_gateway(name);
        roles.quoin(&["volume", "publish", "vm", name]).ok();
        Nbd::open(address, "vm").unwrap()
    });
    holder.write(0, &[1; 4096]).unwrap();

    roles.kill("manager-1");
    waiter.send(Command::Write { fua: false }, 0, &[2; 4096]).unwrap();
    let warning = until("a warning", PATIENCE, || {
        let log = roles.log("host-a");
        let line = log.lines().find(|line| line.contains(WARNING)).map(str::to_owned);
        line.ok_or(log)
    });
    assert!(warning.contains("cluster manager"), "{warning}");
    assert_eq!(holder.read(0, 4096).unwrap(), [1; 4096]);

    roles.start_again("cluster-manager", "manager-1");
    waiter.receive().unwrap().1.unwrap();
    assert_eq!(holder.read(0, 4096).unwrap(), [2; 4096]);
    assert_eq!(roles.log("host-a").matches(WARNING).count(), 1);
}
