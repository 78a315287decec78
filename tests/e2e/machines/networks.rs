//! `quoin join` with a data address, and with new addresses.

use super::install::{
    FILES, VOLUME, add_disk, assert_refused, assert_whole, install, interrupted, join, json_of, token_of,
};
use quoin_e2e::machines::{Machine, Machines};
use quoin_e2e::{program, run};
use serde_json::json;
use std::time::Duration;

const RESTART: &str =
    "systemctl try-restart quoin-cluster-manager quoin-gateway quoin-mover 'quoin-storage-node@*'";

fn set_address(machine: &Machine, address: &str) {
    machine.sh(&format!("ip -4 address flush host0; ip address add {address}/24 dev host0")).ok();
}

/// Where the cluster has its managers or its nodes.
fn listed(machine: &Machine, kind: &str) -> String {
    let filter = format!("[.{kind}s[] | .data_address // .address] | sort | join(\" \")");
    machine.sh(&format!("quoin {kind} list --output json | jq -j '{filter}'")).ok().stdout
}

#[test]
fn two_servers_get_a_cable_that_the_witness_does_not_need() {
    let machines = Machines::start(3);
    let [one, two, witness] = machines.all() else { unreachable!() };
    let cable = ["link", "add", "cable1", "type", "veth", "peer", "name", "cable2"];
    run(&mut program("ip", &cable), Duration::from_secs(60)).ok();
    for (machine, end) in [(one, 1), (two, 2)] {
        machine.plug(&format!("cable{end}"));
        machine
            .sh(&format!("ip link set cable{end} up; ip address add 2001:db8::{end}/64 dev cable{end} nodad"))
            .ok();
    }
    let assert_bad_ones_change_nothing = |command: &str| {
        let before = one.sh(FILES).ok().stdout;
        for (address, reason) in [
            ("2001:db8::2", "not an address of this machine"),
            ("fe80::1", "link-local"),
            ("127.0.0.1", "loopback"),
        ] {
            assert_refused(one, &format!("quoin {command} {address}"), reason);
        }
        assert_eq!(one.sh(FILES).ok().stdout, before);
    };
    assert_bad_ones_change_nothing("init --data-address");
    let token = token_of(one, "init --data-address 2001:db8::1");
    assert_bad_ones_change_nothing("join --data-address");
    assert_bad_ones_change_nothing("join --address");
    assert_refused(one, "quoin init --data-address none", "quoin join --data-address");
    assert_eq!(add_disk(one)["address"], "[2001:db8::1]:7410");

    two.write("token", &token);
    two.sh("ip address add 2001:db8::1 dev lo nodad").ok();
    assert_refused(
        two,
        "quoin join --address 192.0.2.12 --data-address 2001:db8::1 <token",
        "address of host-1",
    );
    two.sh("ip address delete 2001:db8::1/128 dev lo; ip route delete 2001:db8::/64").ok();
    let warnings = json_of(two, "join --data-address 2001:db8::2")["warnings"].to_string();
    assert!(warnings.contains("connect host-2 to the network of [2001:db8::1]:7410"), "{warnings}");
    two.sh("ip route add 2001:db8::/64 dev cable2").ok();
    assert_eq!(
        witness.sh_with_input("quoin join --witness --output json", &token).ok().json()["warnings"],
        json!([])
    );
    assert_refused(witness, "quoin join --data-address 192.0.2.13", "is a witness");
    let warnings = add_disk(two)["warnings"].to_string();
    assert!(!warnings.contains(":74"), "{warnings}");

    one.sh("quoin volume create db --size 8MiB; seq 2000000 | head -c 8M >data").ok();
    let write_takes_cable = || {
        let sent =
            || one.sh("ip -json -stats link show cable1").ok().json()[0]["stats64"]["tx"]["bytes"].as_u64();
        let before = sent().unwrap();
        one.sh(&format!("nbdcopy --flush data {VOLUME}")).ok();
        assert_whole(one);
        sent().unwrap() - before >= 8 << 20
    };
    assert!(write_takes_cable());
    for (machine, address) in [(witness, "192.0.2.23"), (two, "192.0.2.22")] {
        set_address(machine, address);
        assert_eq!(json_of(machine, &format!("join --address {address}"))["warnings"], json!([]));
    }
    assert!(write_takes_cable());
    interrupted(two, "join --data-address none");
    assert_eq!(listed(one, "node"), "192.0.2.22:7410 [2001:db8::1]:7410");
    assert!(!write_takes_cable());
    two.sh("quoin join --data-address 2001:db8::2").ok();
    assert!(write_takes_cable());
}

#[test]
fn machines_move_one_by_one_and_the_others_still_find_the_managers() {
    let machines = Machines::start(4);
    let [one, two, three, client] = machines.all() else { unreachable!() };
    join(client, &install(&machines));
    client.write(
        "repository",
        "[repositories.a]\nurl = 'file:///var/lib/quoin/mover'\nkey_file = '/etc/quoin/a.key'\n",
    );
    client.sh("quoin key generate --to /etc/quoin/a.key; chown quoin /etc/quoin/a.key").ok();
    client.sh("quoin join --mover; cat repository >>/etc/quoin/mover.toml; quoin join --mover").ok();

    // Without this machine, the managers have no majority.
    three.kill();
    set_address(one, "192.0.2.21");
    let gateway = || one.sh("systemctl show --property MainPID quoin-gateway").ok().stdout;
    let before = (gateway(), one.sh(FILES).ok().stdout);
    one.sh("quoin join --address 192.0.2.21 --dry-run | grep 'restart quoin-cluster-manager'").ok();
    assert_eq!(one.sh(FILES).ok().stdout, before.1);
    one.sh("quoin join --address 192.0.2.21").ok();
    assert_eq!(gateway(), before.0);
    three.boot();
    assert_whole(one);

    // This one keeps its former address for now.
    two.sh("ip address add 192.0.2.22/24 dev host0").ok();
    interrupted(two, "join --address 192.0.2.22");
    assert_eq!(listed(one, "manager"), "192.0.2.13:7400 192.0.2.21:7400 192.0.2.22:7400");
    set_address(two, "192.0.2.22");

    set_address(three, "192.0.2.23");
    three
        .sh(&format!(
            "cd /etc/quoin; sed -i s/192.0.2.13/192.0.2.23/ cluster-* gateway.* storage-*; {RESTART}"
        ))
        .ok();
    assert_whole(three);
    add_disk(three);
    assert_eq!(listed(one, "node"), "192.0.2.21:7410 192.0.2.22:7410 192.0.2.23:7410 192.0.2.23:7412");

    client.until("grep -qa 192.0.2.23 /var/lib/quoin/gateway/managers");
    for machine in machines.all() {
        machine.sh(RESTART).ok();
    }
    client.until("curl -f http://127.0.0.1:7471/readyz");
    assert_whole(client);
    set_address(client, "192.0.2.24");
    assert_eq!(json_of(client, "join --address 192.0.2.24")["warnings"], json!([]));
    client.sh("quoin status --output json | grep 192.0.2.24:7470").ok();
}

#[test]
fn all_machines_are_renumbered_at_once() {
    let machines = Machines::start(4);
    let [one, two, three, client] = machines.all() else { unreachable!() };
    join(client, &install(&machines));
    three.kill();
    for (machine, number) in [(one, 1), (two, 2), (client, 4)] {
        set_address(machine, &format!("203.0.113.{number}"));
    }
    let before = one.sh(FILES).ok().stdout;
    assert_refused(
        one,
        "quoin join --address 203.0.113.1 --managers-at 203.0.113.4",
        "no manager of this cluster",
    );
    assert_eq!(one.sh(FILES).ok().stdout, before);
    assert_refused(one, "quoin join --address 203.0.113.1 --wait 1s", "--managers-at");

    let command = |number| {
        format!("join --address 203.0.113.{number} --managers-at 203.0.113.1,203.0.113.2,203.0.113.3")
    };
    json_of(one, &command(1));
    json_of(two, &command(2));
    interrupted(client, &command(4));
    client.until(&format!("nbdcopy {VOLUME} copy"));
    three.boot();
    set_address(three, "203.0.113.3");
    assert_eq!(json_of(three, &command(3))["warnings"], json!([]));
    assert_eq!(listed(client, "manager"), "203.0.113.1:7400 203.0.113.2:7400 203.0.113.3:7400");
    assert_eq!(listed(client, "node"), "203.0.113.1:7410 203.0.113.2:7410 203.0.113.3:7410");
    for machine in machines.all() {
        machine.sh(RESTART).ok();
    }
    assert_whole(client);
}

#[test]
fn managers_move_alone_and_swap_their_addresses() {
    let machines = Machines::start(2);
    let [one, two] = machines.all() else { unreachable!() };
    join(two, &token_of(one, "init --managers 1"));
    two.sh("sed -i s/192.0.2.11/host-1/ /etc/quoin/gateway.toml").ok();
    add_disk(two);
    assert!(two.read("/etc/quoin/gateway.toml").contains("host-1:7400"));

    set_address(one, "192.0.2.21");
    let report = one.sh("quoin join --address 192.0.2.21").ok().stdout;
    two.sh(report.split('`').nth(1).unwrap()).ok();
    join(two, &token_of(one, "token create --machine --name host-2 --managers 1"));

    let swapped = [(one, "192.0.2.12"), (two, "192.0.2.21")];
    for (machine, address) in swapped {
        set_address(machine, address);
    }
    std::thread::scope(|scope| {
        for (machine, address) in swapped {
            let command = format!("join --address {address} --managers-at 192.0.2.12,192.0.2.21");
            scope.spawn(move || json_of(machine, &command));
        }
    });
    assert_eq!(join(one, "")["managers"], json!(["192.0.2.12:7400", "192.0.2.21:7400"]));
    // The cluster must still know whose manager is whose.
    two.sh("quoin leave --yes").ok();
    assert_eq!(join(one, "")["manager"], 1);
}
