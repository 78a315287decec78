//! Corosync and Quoin must keep the same server. `host-1` and `host-2` run Pacemaker with fencing, and one service each.
//! `host-3` is the witness, and has the quorum device.

use super::PATIENCE;
use quoin_e2e::machines::{Machine, Machines};
use quoin_e2e::manual::example;
use quoin_e2e::{program, run};

const PAGE: &str = "docs/setup/two-machines.md";
const SERVERS: [usize; 2] = [1, 2];

#[test]
fn with_the_manuals_links_all_services_continue_if_corosync_favours_the_first_server() {
    all_services_continue(1, 2);
}

#[test]
fn with_the_manuals_links_all_services_continue_if_corosync_favours_the_second_server() {
    all_services_continue(2, 1);
}

fn all_services_continue(favoured: usize, other: usize) {
    let machines = &start(&example(PAGE, "nodelist"), favoured);
    let [favoured, other] = [favoured, other].map(|n| machines.host(n));

    separate_servers("on");
    write(machines, "apart");
    favoured.until("corosync-cfgtool -s | grep disconnected");
    // This takes a round of Corosync's token through both servers.
    favoured.sh("attrd_updater --name apart --update yes").ok();
    other.until("attrd_updater --name apart --query --all | grep yes");
    separate_servers("off");
    until_settled(machines);

    // Only Corosync is cut, so the quorum device has to choose.
    write(machines, "tie");
    other
        .sh("nft 'table ip cut { chain in { type filter hook input priority 0; udp dport 5405-5406 drop; }; \
              chain out { type filter hook output priority 0; udp dport 5405-5406 drop; }; }'")
        .ok();
    fence(favoured, other);
    serves_all(favoured, "tie");
    other.boot();
    join(other);
    until_settled(machines);

    write(machines, "unplugged");
    run(&mut program("ip", &["link", "set", favoured.name(), "nomaster"]), PATIENCE).ok();
    fence(other, favoured);
    serves_all(other, "unplugged");
}

/// This shows that the other tests can fail.
#[test]
fn with_one_link_the_fenced_servers_service_waits_for_its_return() {
    let nodelist = example(PAGE, "nodelist");
    let one_link = Vec::from_iter(nodelist.lines().filter(|line| !line.contains("ring1_addr")));
    let machines = &start(&one_link.join("\n"), 1);
    let [survivor, loser] = SERVERS.map(|n| machines.host(n));
    separate_servers("on");
    write(machines, "apart");
    fence(survivor, loser);
    survivor.until("crm_failcount --query --resource db-2 | grep INFINITY");
    println!("{}", survivor.journal("db-2"));

    // Its new port is not isolated.
    loser.boot();
    survivor.until("quoin status --wait");
    survivor.sh("crm_resource --cleanup").ok();
    serves_all(survivor, "apart");
}

fn start(nodelist: &str, favoured: usize) -> Machines {
    let machines = Machines::start(3);
    let [first, second, witness] = [1, 2, 3].map(|n| machines.host(n));
    let token = first.sh("quoin init --output json").ok().json()["token"].as_str().unwrap().to_owned();
    second.sh_with_input("quoin join", &token).ok();
    witness.sh_with_input("quoin join --witness", &token).ok();
    // These settings belong to the container's own network, but its `/proc/sys` is read-only.
    witness
        .sh_with_input("unshare --mount-proc sh -e", &example(PAGE, "ip_forward").replace("eth0", "host0"))
        .ok();
    witness.sh("systemd-run --property=RuntimeDirectory=corosync-qnetd corosync-qnetd -f -s off").ok();
    for server in [first, second] {
        server.quoin(&["disk", "add", &server.add_disk(4 << 30)]).ok();
        let name = format!("--name=pacemaker-{}", server.name());
        server.write("token", &first.quoin(&["token", "create", "--role=controller", &name]).ok().stdout);
        server.sh("chmod 600 token; quoin login token --identity /etc/quoin/pacemaker.pem").ok();
        server.sh(&format!("NODELIST='{nodelist}' FAVOURED={favoured}\n{}", include_str!("quorum.sh"))).ok();
    }
    first.until("quoin status --wait");
    for n in SERVERS {
        first.sh(&format!("quoin volume create db-{n} --size 4MiB --copies 2 --min-copies 1 --guarded")).ok();
    }
    join(first);
    join(second);
    until_settled(&machines);
    machines
}

fn join(server: &Machine) {
    let mut routes = example(PAGE, "ip address add").replace("eth0", "host0");
    if server.name() == "host-2" {
        routes = routes.replace("own=1 other=2", "own=2 other=1");
    }
    server.sh(&routes).ok();
    server.sh("systemctl start corosync corosync-qdevice pacemaker").ok();
}

/// Waits until each service runs on its own server, and all links and copies work.
fn until_settled(machines: &Machines) {
    for n in SERVERS {
        let server = machines.host(n);
        server.until(&format!("systemctl is-active db-{n}; crm_resource --wait"));
        server
            .until("corosync-quorumtool | grep 'Total votes: *3'; ! corosync-cfgtool -s | grep disconnected");
        server.sh("test ! -e /run/fence").ok();
    }
    machines.host(1).until("quoin status --wait");
}

/// Isolated ports of a bridge reach all but each other.
fn separate_servers(state: &str) {
    for port in ["host-1", "host-2"] {
        run(&mut program("ip", &["link", "set", port, "type", "bridge_slave", "isolated", state]), PATIENCE)
            .ok();
    }
}

/// Waits until Pacemaker asks for it.
fn fence(survivor: &Machine, loser: &Machine) {
    survivor.until("test -e /run/fence");
    loser.sh("test ! -e /run/fence").ok();
    loser.kill();
    survivor.sh("rm /run/fence").ok();
}

fn uri(n: usize) -> String {
    format!("'nbd+unix:///db-{n}?socket=/run/quoin/nbd.sock'")
}

/// Each server writes to its own volume.
fn write(machines: &Machines, word: &str) {
    for n in SERVERS {
        machines.host(n).sh(&format!("printf '%-4096s' {word} | nbdcopy --flush - {}", uri(n))).ok();
    }
}

fn serves_all(server: &Machine, word: &str) {
    for n in SERVERS {
        server.until(&format!("systemctl is-active db-{n}"));
        let read =
            server.sh(&format!("nbdcopy {0} copy; nbdcopy --flush copy {0}; head -c 4096 copy", uri(n)));
        assert_eq!(read.ok().stdout.trim(), word);
    }
}
