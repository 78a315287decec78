//! A gateway serves its volumes on several threads, and is still one gateway to clients and managers.

use crate::PATIENCE;
use quoin_e2e::certificates::share_key;
use quoin_e2e::iscsi::raw::Connection;
use quoin_e2e::iscsi::{Disk, run_tool};
use quoin_e2e::load::Plan;
use quoin_e2e::processes::Signal;
use quoin_e2e::roles::free_address;
use quoin_e2e::{Cluster, Load, Nbd, Qemu, Roles, pattern, program, run, until};
use serde_json::{Value, json};
use std::fs;
use std::io::Write;

const GATEWAY: &str = "gateway-a";
const INITIATOR: &str = "iqn.2026-01.org.example:host-1";
const PLAN: Plan = Plan { clients: 2, blocks: 4096, reads_of_ten: 3, flush_every: 100, ..Plan::PLAIN };

fn cluster() -> Roles {
    let roles = Roles::start();
    for volume in ["a", "b"] {
        roles.quoin(&["volume", "create", volume, "--size", "32MiB"]).ok();
    }
    roles
}

fn threads(roles: &Roles) -> f64 {
    roles.metric(GATEWAY, "quoin_gateway_threads").unwrap()
}

#[track_caller]
fn until_shown(roles: &Roles, volume: &str, pointer: &str, expected: &Value) {
    until(&format!("{pointer} of {volume} to be {expected}"), PATIENCE, || {
        let shown = roles.try_json(&["volume", "show", volume])?;
        if shown.pointer(pointer) == Some(expected) { Ok(()) } else { Err(shown.to_string()) }
    });
}

#[test]
fn two_busy_volumes_continue_through_snapshots_and_restarts() {
    let mut roles = cluster();
    let address = roles.start_gateway_with(GATEWAY, "threads_max = 2");
    let first = Qemu::over_tcp(address, "a");
    assert_eq!(threads(&roles), 1.0, "one volume needs no further thread");
    let both = [first, Qemu::over_tcp(address, "b")];
    let loads = both.each_ref().map(|qemu| Load::start(qemu.address, Qemu::EXPORT, PLAN));
    let continue_both = || loads.iter().for_each(|load| load.until_more(500, PATIENCE));
    continue_both();
    assert_eq!(threads(&roles), 2.0);
    until("the gauges to count both threads", PATIENCE, || {
        let gauges =
            ["volumes", "clients"].map(|name| roles.metric(GATEWAY, &format!("quoin_gateway_{name}")));
        if gauges == [Ok(2.0), Ok(2.0)] { Ok(()) } else { Err(format!("{gauges:?}")) }
    });
    roles.quoin(&["volume", "delete", "b", "--yes"]).code(1);
    roles.quoin(&["snapshot", "create", "a", "b", "together"]).ok();
    for signal in [Signal::TERM, Signal::KILL] {
        roles.end(GATEWAY, signal);
        roles.start_again("gateway", GATEWAY);
        continue_both();
        assert_eq!(threads(&roles), 2.0);
    }
    for (load, qemu) in loads.into_iter().zip(&both) {
        let work = load.stop();
        assert_eq!(work.errors, [""; 0], "no request may fail");
        work.verify(&mut qemu.nbd());
    }
}

#[test]
fn tls_and_iscsi_reach_a_volume_on_the_second_thread() {
    let mut roles = cluster();
    let (address, portal, keys, rules) =
        (free_address(), free_address(), roles.beside("keys.psk"), roles.beside("rules"));
    let set_rules = |text: &str| {
        let mut file = tempfile::NamedTempFile::new_in(rules.parent().unwrap()).unwrap();
        file.write_all(text.as_bytes()).unwrap();
        file.persist(&rules).unwrap();
    };
    set_rules(&format!("[[allow]]\nvolumes = ['*']\ninitiators = ['{INITIATOR}']\n"));
    share_key(&keys, "alice");
    let settings = format!(
        "threads_max = 2\ntls = 'available'\ntls_psk_file = '{}'\niscsi_access_file = '{}'",
        keys.display(),
        rules.display()
    );
    roles.start_gateway_at(GATEWAY, &format!("['tcp://{address}', 'iscsi://{portal}']"), &settings);
    let _first = Nbd::open(address, "a").unwrap();

    // The login starts the thread.
    let shown = roles.json(&["volume", "show", "b"]);
    let disk = Disk { portal, target: shown["iscsi"]["target_name"].as_str().unwrap().to_owned() };
    run_tool("qemu-io", &["--image-opts", &disk.options(INITIATOR), "-c", "write -P 7 16M 1M"]).ok();
    assert_eq!(threads(&roles), 2.0);
    let listed = run_tool("iscsi-ls", &["-i", INITIATOR, &format!("iscsi://{portal}")]).ok().stdout;
    assert!(listed.contains(&disk.target), "{listed}");

    let (file, content) =
        (roles.beside("file"), (0..2048).flat_map(|n| pattern::block(n, 3)).collect::<Vec<u8>>());
    fs::write(&file, &content).unwrap();
    let uri = format!("nbds://alice@{address}/b?tls-psk-file={}", keys.display());
    let copy = ["--connections=4", "--threads=4", "--flush", file.to_str().unwrap(), &uri];
    run(&mut program("nbdcopy", &copy), PATIENCE).ok();
    let mut nbd = Nbd::open(address, "b").unwrap();
    assert!(nbd.read(0, 8 << 20).unwrap() == content && nbd.read(16 << 20, 4096).unwrap() == [7; 4096]);
    until_shown(&roles, "b", "/attachment/epoch", &json!(1));

    let mut session = Connection::session(&disk, INITIATOR);
    set_rules("");
    while session.receive().is_some() {}
    until("the session to be counted out", PATIENCE, || {
        let sessions = roles.metric(GATEWAY, "quoin_gateway_iscsi_sessions");
        if sessions == Ok(0.0) { Ok(()) } else { Err(format!("{sessions:?}")) }
    });

    // Every thread gives its volumes back.
    roles.terminate(GATEWAY, PATIENCE).ok();
    ["a", "b"].iter().for_each(|volume| until_shown(&roles, volume, "/attachment", &Value::Null));
}
