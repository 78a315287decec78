//! `quoin drill` with the packaged program for ssh and systemd.

use quoin_e2e::machines::{Machine, Machines};
use quoin_e2e::run;
use std::time::Duration;

const DRILL_MAX: Duration = Duration::from_secs(420);

/// Makes a cluster of the machines, with a disk in each.
pub(crate) fn set_up(machines: &Machines) {
    let first = machines.host(1);
    let token = first.sh("quoin init --output json").ok().json()["token"].as_str().unwrap().to_owned();
    for machine in &machines.all()[1..] {
        machine.sh_with_input("quoin join", &token).ok();
    }
    for machine in machines.all() {
        machine.quoin(&["disk", "add", &machine.add_disk(4 << 30)]).ok();
    }
    first.quoin(&["status", "--wait=100s"]).ok();
}

pub(crate) fn passes_with_six_faults(machine: &Machine) {
    let flags = ["drill", "--faults=quoin-faults-ssh", "--yes", "--size=4MiB", "--iops=100", "--output=json"];
    let report = run(&mut machine.command("quoin", &flags), DRILL_MAX).ok().json();
    let noticed = report["steps"].as_array().unwrap().iter().filter(|step| step["fault"]["noticed"] == true);
    assert_eq!(noticed.count(), 6, "{report:#}");
}

#[test]
fn faults_through_ssh_are_noticed_and_end_by_themselves() {
    let machines = Machines::start(3);
    machines.allow_ssh();
    let first = machines.host(1);
    set_up(&machines);
    passes_with_six_faults(first);

    first.sh("quoin-faults-ssh flood host-2 gateway/host-2 1").code(3);
    first.sh("quoin-faults-ssh kill host-2 'gateway/a b' 1").code(2);
    for machine in machines.all() {
        assert!(!machine.sh("nft list tables").ok().stdout.contains("quoin_drill"));
    }
}
