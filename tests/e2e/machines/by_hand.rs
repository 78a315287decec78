//! A cluster that is set up from the example files, as deploy/README.md describes it.

use quoin_e2e::files::package;
use quoin_e2e::machines::{Machine, Machines};
use quoin_e2e::manual::example;

const VOLUME: &str = "'nbd+unix:///db?socket=/run/quoin/nbd.sock'";

/// Copies an example, puts in the machines' names, and applies a script of sed.
pub(super) fn configure(machine: &Machine, example: &str, file: &str, edit: &str) {
    let names = format!(r"s/host-1/{}/; s/manager-\([1-3]\)/host-\1/; s/\.example\.net//", machine.name());
    let example = format!("/usr/share/doc/quoin/deploy/config/{example}.toml");
    machine.sh(&format!("umask 022; sed -e '{names}' -e '{edit}' {example} >/etc/quoin/{file}.toml")).ok();
}

/// Otherwise the roles would rightly count as one machine, because the containers share a kernel.
fn name_machine(machine: &Machine, file: &str) {
    machine.sh(&format!("sed -i '1i machine = \"{}\"' /etc/quoin/{file}.toml", machine.name())).ok();
}

pub(super) fn mount_new_disk(machine: &Machine) {
    let device = machine.add_disk(2 << 30);
    let script = format!(
        "mkfs.ext4 -q {device}
         echo UUID=$(blkid -p -s UUID -o value {device}) /var/lib/quoin/sdb ext4 nofail 0 2 >>/etc/fstab
         systemctl daemon-reload
         systemctl start /var/lib/quoin/sdb"
    );
    machine.sh(&script).ok();
}

fn give_secret(machine: &Machine, file: &str, text: &str) {
    machine.sh_with_input(&format!("cd /etc/quoin; umask 077; cat >{file}; chown quoin {file}"), text).ok();
}

fn install(machines: &Machines) {
    let first = machines.host(1);
    first.sh("quoin identity init --to /etc/quoin/ca.pem").ok();
    let ca = first.read("/etc/quoin/ca.pem");
    for (id, machine) in (1..).zip(machines.all()) {
        configure(machine, "cluster-manager", "cluster-manager", &format!("s/^id = 1/id = {id}/"));
        name_machine(machine, "cluster-manager");
        give_secret(machine, "ca.pem", &ca);
        machine.sh("systemctl enable --now quoin-cluster-manager").ok();
    }
    let token = first.until("quoin token create --role storage-node,gateway --uses 6").stdout;
    for machine in machines.all() {
        give_secret(machine, "join.token", &token);
        mount_new_disk(machine);
        configure(machine, "storage-node", "storage-node-sdb", "$a journal_file_size = \"4MiB\"");
        configure(machine, "gateway", "gateway", "");
        name_machine(machine, "storage-node-sdb");
        name_machine(machine, "gateway");
        configure(machine, "nbd-access", "nbd-access", "");
        machine.sh("systemctl enable --now quoin-storage-node@sdb quoin-gateway.socket quoin-gateway").ok();
    }
    machines.all().iter().for_each(until_ready);
}

fn until_ready(machine: &Machine) {
    machine.until("for port in 7411 7421; do curl -fsS http://127.0.0.1:$port/readyz; done");
}

#[test]
fn a_cluster_from_the_example_files_survives_a_reboot_and_the_loss_of_a_machine() {
    let machines = Machines::start(3);
    install(&machines);
    let first = machines.host(1);
    first.sh("quoin status --wait=100s; quoin volume create db --size 16MiB").ok();
    first.sh(&format!("head -c 16M /dev/urandom >data; nbdcopy --flush data {VOLUME}")).ok();

    first.sh("rm /etc/quoin/join.token").ok();
    first.shut_down();
    first.rename_disks();
    first.boot();
    until_ready(first);
    first.sh("quoin status --wait=100s").ok();
    for (role, disk) in [("cluster-manager", ""), ("storage-node", "-sdb"), ("gateway", "")] {
        let said =
            first.sh(&format!("quoin {role} --config /etc/quoin/{role}{disk}.toml --check-config")).ok();
        // The root of a container is an overlay, and the checkout with its disks may be in /tmp. Both are worth a warning.
        let mut warnings = said.stderr.lines().filter(|line| line.contains("warning"));
        assert!(
            warnings.all(|line| line.contains("may be lost, because")),
            "a role that runs passes its check: {}",
            said.stderr
        );
    }
    let renamed =
        first.sh("quoin gateway --config /etc/quoin/gateway.toml --name other --check-config").code(2);
    assert!(renamed.stderr.contains("is the identity of gateway/host-1"), "{}", renamed.stderr);

    machines.host(3).kill();
    first.until(&format!("nbdcopy {VOLUME} copy"));
    first.sh("cmp data copy").ok();
}

#[test]
fn the_shared_console_returns_after_a_reboot_and_stops_with_the_package() {
    let machines = Machines::start(1);
    let machine = machines.host(1);
    configure(machine, "cluster-manager", "cluster-manager", "/=host-[23]/d");
    machine.sh("quoin identity init --to /etc/quoin/ca.pem; chown quoin /etc/quoin/ca.pem").ok();
    machine.sh("systemctl enable --now quoin-cluster-manager").ok();
    machine.until("quoin token create --role admin --name alice >alice.token");
    machine.sh("quoin login alice.token").ok();

    let url = "http://127.0.0.1:7480";
    configure(machine, "console", "console", &format!("/^tls_/d; /^listen/d; s|^url.*|url = \"{url}\"|"));
    machine.sh(&example("docs/cluster/console.md", "enable --now quoin-console")).ok();
    let log_in = format!(
        "link=$(quoin console login --url {url} --output json | jq -r .link)
         curl -fsS --location --cookie-jar cookies --header 'Origin: {url}' --data \"link=${{link#*#}}\" {url}/login"
    );
    assert!(machine.until(&log_in).stdout.contains("alice"));

    machine.sh("rm /etc/quoin/console.token").ok();
    machine.reboot();
    assert!(machine.until(&log_in).stdout.contains("alice"));
    machine.sh("dpkg --remove quoin").ok();
    machine.sh("pgrep --list-full --euid quoin").code(1);

    machine.upload(&package(".deb"), "quoin.deb");
    let said = machine.sh("dpkg --install quoin.deb").ok().stdout;
    let start = said.lines().find(|line| line.starts_with("systemctl start")).expect(&said);
    machine.sh(start).ok();
    assert!(machine.until(&log_in).stdout.contains("alice"));
}
