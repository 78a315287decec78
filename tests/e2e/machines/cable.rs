//! Two servers with a direct cable for their data, and a witness that is only on the LAN.

use super::install::{DISK_BYTES, join, json_of, token_of};
use quoin_e2e::load::Plan;
use quoin_e2e::machines::{Machine, Machines};
use quoin_e2e::{Nbd, Record, program, run, until};
use std::net::SocketAddr;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(120);
const MIB: u64 = 1 << 20;
const PLAN: Plan =
    Plan { clients: 2, blocks: 128, reads_of_ten: 4, interval: Duration::from_millis(20), ..Plan::PLAIN };
/// The units forbid netlink, with which a node looks for its address.
const ADVERTISE_NETWORK: &str = r#"
    sed -i 's|^advertise = .*|advertise_network = "198.51.100.0/24"|' /etc/quoin/storage-node-*.toml
    mkdir /etc/systemd/system/quoin-storage-node@.service.d
    printf '[Service]\nRestrictAddressFamilies=AF_NETLINK\n' >/etc/systemd/system/quoin-storage-node@.service.d/netlink.conf
    systemctl daemon-reload
    systemctl restart 'quoin-storage-node@*'"#;
const CUT: &str = "machines host-1 and host-2 cannot reach each other";

fn ip(arguments: &str) {
    run(program("ip", &[]).args(arguments.split(' ')), PATIENCE).ok();
}

/// Runs a script on both servers, with the server's number in `$n`.
fn on_servers(machines: &Machines, script: &str) {
    for n in [1, 2] {
        machines.host(n).sh(&format!("n={n}; {script}")).ok();
    }
}

fn connect_cable(machines: &Machines) {
    on_servers(machines, "ip address replace 198.51.100.$n/24 dev cable$n; ip link set cable$n up");
}

fn start() -> Machines {
    let machines = Machines::start(3);
    let [one, two, witness] = machines.all() else { unreachable!() };
    let token = token_of(one, "init");
    join(two, &token);
    witness.sh_with_input("quoin join --witness", &token).ok();
    ip("link add cable1 type veth peer name cable2");
    for (server, end) in [(one, "cable1"), (two, "cable2")] {
        server.plug(end);
        server.quoin(&["disk", "add", &server.add_disk(DISK_BYTES)]).ok();
    }
    // The nodes have to wait for their addresses.
    on_servers(&machines, ADVERTISE_NETWORK);
    one.until("journalctl --unit 'quoin-storage-node@*' | grep -F 198.51.100.0/24");
    connect_cable(&machines);
    one.until("test $(quoin node list --output json | grep -o '198.51.100.[12]:7410' | wc -l) = 2");
    one.until("quoin status --wait=30s");
    one.sh("quoin volume create db --size 64MiB").ok();
    machines
}

/// Gives the test a link of its own to a server's gateway, so that its requests are neither counted nor cut.
fn reach_gateway(server: &Machine) -> SocketAddr {
    let address = "203.0.113.2:10810";
    ip("link add test up type veth peer name client");
    ip("address add 203.0.113.1/24 dev test");
    server.plug("client");
    let proxy = "/lib/systemd/systemd-socket-proxyd /run/quoin/nbd.sock";
    server.sh("ip address add 203.0.113.2/24 dev client; ip link set client up").ok();
    server
        .sh(&format!(
            "systemd-run --socket-property=ListenStream={address} --socket-property=NoDelay=yes {proxy}"
        ))
        .ok();
    address.parse().unwrap()
}

/// Writes beyond the blocks of the checked load, and counts what the second server receives on each link.
fn assert_data_takes_the_cable(second: &Machine, nbd: &mut Nbd) {
    let received = || {
        let show = |link| second.sh(&format!("ip -json -stats link show {link}")).ok().json();
        ["cable2", "host0"].map(|link| show(link)[0]["stats64"]["rx"]["bytes"].as_u64().unwrap())
    };
    let before = received();
    for at in 32..64 {
        nbd.write(at * MIB, &vec![7; 1 << 20]).unwrap();
    }
    let after = received();
    let [cable, lan] = [0, 1].map(|link| after[link] - before[link]);
    println!("{cable} bytes on the cable, {lan} on the LAN");
    assert!(cable >= 32 * MIB && lan < 2 * MIB);
}

fn until_only_cause_is(witness: &Machine, text: &str) {
    until(text, PATIENCE, || {
        let causes = witness.until("quoin status --output json").json()["causes"].take();
        match causes.as_array().unwrap().as_slice() {
            [cause] if cause["text"].as_str().unwrap().contains(text) => Ok(()),
            _ => Err(causes.to_string()),
        }
    });
}

#[test]
fn data_takes_the_cable_and_no_cut_loses_any() {
    let machines = &start();
    let [one, two, witness] = machines.all() else { unreachable!() };
    let address = reach_gateway(one);
    let record = Record::default();
    let clients = record.clients(address, "db", PLAN);
    let mut nbd = Nbd::open(address, "db").unwrap();
    witness.until("quoin status --wait=30s");
    assert_data_takes_the_cable(two, &mut nbd);

    // Some network managers take the address from a link without a carrier.
    for cut in ["ip link set cable$n down", "ip link set cable$n down; ip address flush dev cable$n"] {
        on_servers(machines, cut);
        clients.until_more(100, PATIENCE);
        until_only_cause_is(witness, CUT);
        let status = json_of(witness, "status").to_string();
        assert!(!status.contains("disk replace"), "{status}");
        connect_cable(machines);
        witness.until("quoin status --wait=30s");
    }
    for machine in machines.all() {
        let name = machine.name();
        ip(&format!("link set {name} nomaster"));
        until_only_cause_is(if name == witness.name() { one } else { witness }, name);
        clients.until_more(100, PATIENCE);
        ip(&format!("link set {name} master machines"));
        witness.until("quoin status --wait=30s");
    }
    assert_data_takes_the_cable(two, &mut nbd);
    assert_eq!(clients.stop().errors, [""; 0], "no client may see an error");

    // Only the copy that has had to catch up can answer now.
    one.sh("systemctl stop 'quoin-storage-node@*'").ok();
    record.verify(&mut nbd);
}
