//! iSCSI with real initiators: libiscsi's tools, QEMU, and Linux in a guest.

mod access;
mod data;
mod failover;
mod linux;
mod reservations;
mod strangers;

use crate::PATIENCE;
use quoin_e2e::iscsi::{Disk, run_tool, unpacked};
use quoin_e2e::roles::free_address;
use quoin_e2e::{Cluster, Ran, Roles, program, run};
use serde_json::Value;
use std::io::Write;
use std::net::SocketAddr;
use std::path::Path;

const MIB: u64 = 1 << 20;
const INITIATOR: &str = "iqn.2026-01.org.example:host-1";
const ALLOW_ALL: &str = "[[allow]]\nvolumes = ['*']\ninitiators = ['iqn.2026-01.org.example:*']\n";

/// Replaces the access file of all gateways.
fn set_rules(roles: &Roles, rules: &str) {
    let mut file = tempfile::NamedTempFile::new_in(roles.beside("")).unwrap();
    file.write_all(rules.as_bytes()).unwrap();
    file.persist(roles.beside("access.toml")).unwrap();
}

fn cluster(rules: &str) -> Roles {
    let roles = Roles::start();
    set_rules(&roles, rules);
    roles
}

/// Starts a gateway as systemd does, and returns its portal. In `more`, `PORT` stands for that one's port.
fn gateway(roles: &mut Roles, name: &str, more: &str) -> SocketAddr {
    let portal = free_address();
    let (rules, more) = (roles.beside("access.toml"), more.replace("PORT", &portal.port().to_string()));
    roles.keep_socket(name, portal);
    let settings = format!("iscsi_access_file = '{}'\n{more}", rules.display());
    roles.start_gateway_at(name, &format!("['iscsi://{portal}']"), &settings);
    portal
}

fn show(roles: &Roles, volume: &str) -> Value {
    roles.json(&["volume", "show", volume])
}

/// The volume's `target_name`, `serial` or `naa`.
fn identifier(roles: &Roles, volume: &str, which: &str) -> String {
    show(roles, volume)["iscsi"][which].as_str().expect("an identifier").to_owned()
}

/// The name of the gateway that has the volume.
fn owner(roles: &Roles, volume: &str) -> Value {
    show(roles, volume)["attachment"]["gateway"].clone()
}

fn create(roles: &Roles, portal: SocketAddr, volume: &str, size: &str) -> Disk {
    roles.quoin(&["volume", "create", volume, "--size", size]).ok();
    Disk { portal, target: identifier(roles, volume, "target_name") }
}

/// Runs commands of `qemu-io`. It fails if one does, or if a read does not find its pattern.
fn qemu_io(options: &str, commands: &[&str]) -> Ran {
    let mut arguments = vec!["--image-opts", options];
    arguments.extend(commands.iter().flat_map(|command| ["-c", command]));
    run_tool("qemu-io", &arguments)
}

/// Runs a script as a user who has the iSCSI programs.
fn shell(dir: &Path, script: &str) -> Ran {
    let script = format!("PATH='{}':$PATH\n{script}", unpacked().join("bin").display());
    run(program("sh", &["-ec", &script]).current_dir(dir), PATIENCE)
}

/// The first example in the manual that contains this text.
#[track_caller]
fn from_manual(text: &str) -> &'static str {
    let mut examples = include_str!("../../../docs/clients/iscsi.md").split("```").skip(1).step_by(2);
    let example = examples.find(|example| example.contains(text)).expect("an example");
    example.split_once('\n').expect("a line with its language").1
}

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "not all of {parts:?} are in: {text}");
}
