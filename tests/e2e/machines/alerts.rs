//! The packaged alerts, and the warnings of closed ports.

use quoin_e2e::machines::{Machine, Machines};

const SENDMAIL: &str = "#!/bin/sh\ntest ! -e /srv/broken && cat >>/srv/mail\n";

fn close_port(machine: &Machine, port: u16) {
    let chain = format!("type filter hook input priority 0; iif != lo tcp dport {port} drop;");
    machine.sh_with_input("nft -f -", &format!("table inet test {{\nchain input {{ {chain} }}\n}}\n")).ok();
}

/// Runs the unit on each machine in turn, and returns the subjects of the mails that each has sent.
fn subjects(machines: &[Machine]) -> Vec<String> {
    let script = ": >/srv/mail; systemctl start quoin-alerts || true; sed -n 's/^Subject: //p' /srv/mail";
    machines.iter().map(|machine| machine.sh(script).ok().stdout).collect()
}

#[track_caller]
fn assert_only_one_sends(machines: &[Machine], index: usize, words: &str) {
    let mut sent = subjects(machines);
    assert!(sent[index].contains(words), "{sent:?}");
    sent.remove(index);
    assert_eq!(sent.concat(), "");
}

#[test]
fn one_machine_sends_each_alert_and_another_stands_in_for_it() {
    let machines = Machines::start(3);
    let all = machines.all();
    let [one, two, three] = all else { unreachable!() };
    one.sh("quoin alerts test").code(1);
    for machine in all {
        machine.write("/usr/sbin/sendmail", SENDMAIL);
        machine.write("/etc/quoin/alerts.toml", "delay = 0");
        machine.sh("chmod +x /usr/sbin/sendmail; systemctl start quoin-alerts; test ! -e /srv/mail").ok();
    }
    let token = one.sh("quoin init --output json").ok().json()["token"].as_str().unwrap().to_owned();
    // From here on, the test decides when the unit runs.
    one.sh("systemctl is-active quoin-alerts.timer && quoin alerts test && grep TEST /srv/mail").ok();
    for machine in all {
        machine.sh("systemctl mask --now quoin-alerts.timer").ok();
    }
    for machine in [two, three] {
        machine.sh_with_input("quoin join", &token).ok();
    }
    for machine in all {
        machine.quoin(&["disk", "add", &machine.add_disk(2 << 30)]).ok();
    }
    one.sh("quoin volume create db --size 8MiB").ok();
    one.until("quoin status --check");
    assert_eq!(subjects(all).concat(), "");

    three.sh("systemctl stop 'quoin-storage-node@*'").ok();
    one.until("quoin status --check | grep 'CRITICAL.*host-3'");
    assert_only_one_sends(all, 0, "host-3");
    assert_eq!(subjects(all).concat(), "");

    one.write("/srv/broken", "");
    three.quoin(&["disk", "add", &three.disks()[0]]).ok();
    one.until("quoin status --check");
    assert_only_one_sends(all, 1, "Quoin OK");

    for machine in [one, two] {
        machine.sh("systemctl stop quoin-cluster-manager").ok();
    }
    three.until("quoin status --check | grep 'CRITICAL.*no leader'");
    assert_only_one_sends(all, 1, "no leader");
}

#[test]
fn join_and_disk_add_name_the_closed_ports_in_both_directions() {
    let machines = Machines::start(2);
    let [one, two] = machines.all() else { unreachable!() };
    let token = one.sh("quoin init --output json").ok().json()["token"].as_str().unwrap().to_owned();
    one.quoin(&["disk", "add", &one.add_disk(2 << 30)]).ok();
    close_port(one, 7410);
    close_port(two, 7410);
    let outward = "open TCP port 7410 on host-1: host-2 cannot reach";
    let said = two.sh_with_input("quoin join", &token).ok().stderr;
    assert_eq!(said.matches(outward).count(), 1, "{said}");

    let add = format!("quoin disk add {} --output json", two.add_disk(2 << 30));
    let said = two.sh(&add).ok().json()["warnings"].to_string();
    assert!(said.contains(outward) && said.contains("port 7410 on host-2: host-1 cannot reach"), "{said}");
    for machine in [one, two] {
        machine.sh("nft delete table inet test").ok();
    }
    let said = two.sh(&add).ok().json()["warnings"].to_string();
    assert!(!said.contains("port"), "{said}");
}
