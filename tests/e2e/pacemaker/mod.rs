//! The resource agent `ocf:quoin:volume`, by itself and under Debian's Pacemaker.

mod actions;
mod client;
mod failover;
mod quorum;

use quoin_e2e::guest::{self, HOST};
use quoin_e2e::{Cluster, Guest, Roles};
use std::net::SocketAddr;
use std::time::Duration;

/// How long a step in an emulated guest may take.
const PATIENCE: Duration = Duration::from_secs(300);
const AGENT: &str = "/usr/lib/ocf/resource.d/quoin/volume";

/// Creates the volume `db`, and the agents' identity.
fn prepare(roles: &Roles) {
    roles
        .quoin(&["volume", "create", "db", "--size=256MiB", "--copies=2", "--min-copies=1", "--guarded"])
        .ok();
    let token = roles.token("controller", "pacemaker");
    let identity = roles.beside("pacemaker.pem");
    roles.quoin(&["login", token.to_str().unwrap(), "--identity", identity.to_str().unwrap()]).ok();
}

/// The script that installs the agent on the machine of `gateway-N`. `agent ACTION` then calls it for `db`.
fn install(roles: &Roles, managers: &str, n: u32, gateway: SocketAddr) -> String {
    let identity = std::fs::read_to_string(roles.beside("pacemaker.pem")).unwrap();
    let managers = managers.replace("127.0.0.1", HOST);
    let port = gateway.port();
    [
        guest::file(AGENT, include_str!("../../../deploy/pacemaker/volume")),
        guest::file("/etc/quoin/pacemaker.pem", &identity),
        format!(
            "chmod 600 /etc/quoin/pacemaker.pem\n\
             export QUOIN_MANAGER={managers} QUOIN_GATEWAY={HOST}:{port} QUOIN_GATEWAY_NAME=gateway-{n}\n\
             export QUOIN_BUSY_POLL=0s\n\
             agent() {{ action=$1; shift; env OCF_RESKEY_volume=db \"$@\" {AGENT} $action; }}\n"
        ),
    ]
    .concat()
}

#[track_caller]
fn sh(guest: &mut Guest, command: &str) -> String {
    guest.run(command, PATIENCE).expect(command)
}

/// Checks the agent's exit code, and returns its output. The action may be followed by arguments for `env`.
#[track_caller]
fn agent(guest: &mut Guest, action: &str, code: u8) -> String {
    sh(guest, &format!("agent {action}; code=$?; echo exit code $code; [ $code = {code} ]"))
}

#[track_caller]
fn until_disk_is(guest: &mut Guest, state: &str) {
    sh(guest, &format!("until [ \"$(quoin devices db --state)\" = {state} ]; do sleep 1; done"));
}
