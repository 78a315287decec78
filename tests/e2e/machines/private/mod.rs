//! The machine's other users get no data, key or secret.

mod chart;
mod kubelet;
mod ordinary_user;

use super::by_hand::configure;
use super::install::add_disk;
use ordinary_user::{Entered, OrdinaryUser, Serves, TEXT, VOLUME};
use quoin_e2e::machines::{Machine, Machines};
use quoin_e2e::manual::example;

const CHAP_SECRET: &str = "replace-me-one";
const WEBHOOK_SECRET: &str = "hooks/T0123";
const SHARED_KEY: &str = "5ec2e75ec2e75ec2e75ec2e75ec2e7ff";
/// The packaged units that only run for a moment, or only with the kernel's NBD driver.
const UNITS_AT_REST: &str = "quoin-alerts.service quoin-attach@.service quoin-disk@.service";

fn fill(machine: &Machine, uri: &str) {
    machine.sh(&format!("yes {TEXT} | head -c 1M >data")).ok();
    machine.until(&format!("nbdcopy --flush data '{uri}'"));
}

fn socket_uri(volume: &str) -> String {
    format!("nbd+unix:///{volume}?socket=/run/quoin/nbd.sock")
}

/// Sets a machine up as the manual says, in a directory that everybody can read and with the usual umask.
fn set_up_everything(machine: &Machine) {
    let sh = |script: &str| machine.sh(&format!("umask 022; cd /etc/quoin\n{script}")).ok();
    let append = |file: &str, text: &str| {
        machine.sh_with_input(&format!("cd /etc/quoin; umask 022; cat >>{file}"), text).ok();
    };
    sh("mkdir -p /srv/test; quoin init >init.txt");
    add_disk(machine);
    sh(&example("docs/setup/security.md", "alice.token"));

    sh(&example("docs/volumes/encryption.md", "key generate"));
    append("gateway.toml", &example("docs/volumes/encryption.md", "keys_dir ="));
    sh("for file in iscsi-access.toml keys.psk; do install -m 600 -o quoin /dev/null $file; done");
    append(
        "iscsi-access.toml",
        &example("docs/clients/iscsi.md", "[[user]]").replace("192.0.2.", "203.0.113."),
    );
    append("keys.psk", &format!("alice:{SHARED_KEY}\n"));
    append("gateway.toml", "iscsi_access_file = '/etc/quoin/iscsi-access.toml'\n");
    append("gateway.toml", "tls = 'available'\ntls_psk_file = '/etc/quoin/keys.psk'\n");
    sh(
        r#"sed -i '/^listen/s|\[|["iscsi://127.0.0.1:3260", |' gateway.toml; systemctl restart quoin-gateway"#,
    );

    sh("quoin join --mover; quoin key generate --to local.key; chown quoin local.key");
    append("mover.toml", "[repositories.local]\nurl = 'file:///srv/backups'\nkey_file = 'local.key'\n");
    machine.write(
        "/etc/systemd/system/quoin-mover.service.d/local.conf",
        "[Service]\nProtectSystem=full\nReadOnlyPaths=/var/lib/quoin\n",
    );
    sh("mkdir /srv/backups; quoin backup init --config mover.toml; chown -R quoin /srv/backups
        systemctl daemon-reload; quoin join --mover");

    configure(
        machine,
        "console",
        "console",
        r#"/^tls_/d; /^listen/d; s|^url.*|url = "http://127.0.0.1:7480"|"#,
    );
    sh(&example("docs/cluster/console.md", "enable --now quoin-console"));
    sh("quoin console login --url http://127.0.0.1:7480 >link.txt; systemctl start quoin-attach-daemon");

    // The command keeps the process list of that moment.
    sh("install -m 600 /dev/null alerts.toml");
    append("alerts.toml", &format!("command = 'ps -eww -o args >/srv/test/processes # {WEBHOOK_SECRET}'"));
    sh(
        "quoin alerts test; chmod 644 /srv/test/processes; systemctl stop quoin-alerts.timer; systemctl start quoin-alerts",
    );

    sh(&format!("quoin volume create {VOLUME} --size 8MiB --copies 1 --encrypt tenant-a"));
    sh("quoin volume create plain --size 8MiB --copies 1");
    for volume in [VOLUME, "plain"] {
        fill(machine, &socket_uri(volume));
    }
    machine.until(&format!("quoin backup create {VOLUME} monday"));
    let read = format!("{VOLUME}@monday --config /etc/quoin/mover.toml --keys-dir /etc/quoin/keys");
    sh(&format!(
        "quoin backup drill {VOLUME}; quoin backup export {read} --to backup.raw; quoin support-bundle
         quoin snapshot create plain monday; quoin snapshot export plain@monday --to snapshot.raw
         systemd-run quoin backup serve {read} --listen 127.0.0.1:10810; systemd-run quoin console --listen 127.0.0.1:7482"
    ));
    machine.until(&format!("nbdcopy nbd://127.0.0.1:10810 - | grep -c {TEXT}; curl -s 127.0.0.1:7482"));
}

#[test]
fn after_the_manuals_set_up_an_ordinary_user_finds_no_data_key_or_secret() {
    let machines = Machines::start(1);
    let machine = machines.host(1);
    let user = OrdinaryUser::before_set_up(machine);
    set_up_everything(machine);
    let units = "systemctl list-unit-files --no-legend 'quoin-*.service' | cut -d' ' -f1";
    let is_idle = r#"systemctl is-active --quiet "$(echo $unit | sed 's/@/@*/')" || echo $unit"#;
    let idle = machine.sh(&format!("echo $(for unit in $({units}); do {is_idle}; done)")).ok().stdout;
    assert_eq!(idle.trim(), UNITS_AT_REST, "the set-up must use every unit");

    let link = machine.sh("sed -n 's/.*#//p' /etc/quoin/link.txt").ok().stdout;
    let mut secrets =
        vec![link, machine.read("/etc/quoin/keys/tenant-a"), machine.read("/etc/quoin/local.key")];
    secrets.extend([CHAP_SECRET, WEBHOOK_SECRET, SHARED_KEY].map(str::to_owned));
    user.finds_nothing(&Entered {
        public_files: &[
            "/etc/quoin/cluster-manager.toml",
            "/etc/quoin/console.toml",
            "/etc/quoin/gateway.toml",
            "/etc/quoin/machine.toml",
            "/etc/quoin/mover.toml",
            "/etc/quoin/nbd-access.toml",
            "/etc/quoin/storage-node-",
            // It has the daemon's pid.
            "/run/quoin/attach.lock",
            // Everything in a repository is encrypted.
            "/srv/backups/",
        ],
        ports: &[
            (3260, Serves::Iscsi),
            (7400, Serves::Api),
            (7401, Serves::Admin),
            (7410, Serves::Frames),
            (7411, Serves::Admin),
            (7421, Serves::Admin),
            (7470, Serves::Frames),
            (7471, Serves::Admin),
            (7480, Serves::Console),
            (7482, Serves::Console),
            (10809, Serves::Nbd),
            (10810, Serves::Nbd),
        ],
        commands: &[
            "attach-daemon",
            "backup serve",
            "cluster-manager",
            "console",
            "gateway",
            "mover",
            "storage-node",
        ],
        secrets: &secrets,
    });
}

#[test]
fn without_access_rules_loopback_serves_only_root_the_named_users_and_those_with_a_key() {
    let machines = Machines::start(1);
    let machine = machines.host(1);
    let user = OrdinaryUser::before_set_up(machine);
    machine.sh("quoin init").ok();
    add_disk(machine);
    machine.write("/srv/test/keys.psk", &format!("alice:{SHARED_KEY}\n"));
    let restart_with = |lines: &str| {
        machine
            .sh_with_input(
                "sed -i /^nbd_access_file/d /etc/quoin/gateway.toml; cat >>/etc/quoin/gateway.toml",
                lines,
            )
            .ok();
        machine.sh("systemctl restart quoin-gateway").ok();
    };
    restart_with("tls = 'available'\ntls_psk_file = '/srv/test/keys.psk'\n");
    machine.sh(&format!("quoin volume create {VOLUME} --size 8MiB --copies 1")).ok();
    let uri = format!("nbd://127.0.0.1/{VOLUME}");
    fill(machine, &uri);

    for asks in [uri.as_str(), "--list nbd://127.0.0.1"] {
        user.run(&format!("nbdinfo {asks}")).code(1);
    }
    assert!(machine.journal("quoin-gateway").contains("user 65534 is not served on loopback"));
    machine.sh(&format!("runuser -u quoin -- nbdinfo {uri}")).ok();
    user.run(&format!("nbdinfo nbds://alice@127.0.0.1/{VOLUME}?tls-psk-file=/srv/test/keys.psk")).ok();
    restart_with("loopback_users = ['daemon', 'nobody']\n");
    user.run(&format!("nbdinfo {uri}")).ok();
}

#[test]
fn a_dev_cluster_serves_other_users_only_if_it_is_open() {
    let machines = Machines::start(1);
    let machine = machines.host(1);
    let user = OrdinaryUser::before_set_up(machine);
    for (flag, is_open) in [("", true), ("--secure", false)] {
        let dev =
            format!("quoin dev --dir /srv/dev --reset --nodes 1 --managers 1 --size 8MiB --iscsi {flag}");
        machine.sh(&format!("rm -f /srv/log; systemd-run --unit=dev sh -c 'exec {dev} >/srv/log'")).ok();
        machine.until("grep ^ready /srv/log");
        let tries = ["nbdinfo nbd://127.0.0.1/vol1", "cat /srv/log", "ls /srv/dev"];
        for script in tries {
            machine.sh(script).ok();
            assert_eq!(user.run(script).code == Some(0), is_open, "{dev}: {script}");
        }
        assert_eq!([true, false].map(|as_root| user.discovers(3260, as_root)), [true, is_open], "{dev}");
        machine.sh("systemctl stop dev").ok();
    }
}

#[test]
fn a_secret_that_others_can_read_is_refused_by_set_up_and_checks_and_named_by_the_status() {
    let machines = Machines::start(1);
    let machine = machines.host(1);
    set_up_everything(machine);
    let check = |role: &str| format!("quoin {role} --check-config --config /etc/quoin/{role}.toml");
    let refuses = |script: &str, file: &str| {
        let said = machine.sh(script).stderr;
        assert!(said.contains(&format!("{file} has a secret")), "{script}: {said}");
    };
    // Nobody else gets into that directory.
    machine.sh(&format!("chmod 644 /etc/quoin/keys/tenant-a; {}", check("gateway"))).ok();
    machine.sh("usermod --append --groups quoin nobody").ok();
    refuses(&check("gateway"), "/etc/quoin/keys/tenant-a");

    let files = [
        ("cluster-manager", "ca.pem", "manager 1"),
        ("gateway", "iscsi-access.toml", "gateway host-1"),
        ("gateway", "keys.psk", "gateway host-1"),
        ("mover", "local.key", "mover host-1"),
    ];
    machine.sh("chmod 600 /etc/quoin/keys/tenant-a").ok();
    for (role, file, _) in files {
        machine.sh(&format!("chmod 644 /etc/quoin/{file}")).ok();
        refuses(&check(role), file);
        machine.sh(&format!("chmod 600 /etc/quoin/{file}; {}", check(role))).ok();
    }
    machine.sh("cd /etc/quoin; chmod 644 ca.pem iscsi-access.toml keys.psk local.key; cp init.txt join.token; chmod 644 join.token").ok();
    refuses("quoin init", "ca.pem");
    refuses("quoin join --token-file /etc/quoin/join.token", "join.token");
    refuses("quoin backup init --config /etc/quoin/mover.toml", "local.key");

    machine.sh("systemctl restart quoin-cluster-manager quoin-gateway quoin-mover").ok();
    for (_, file, process) in files.into_iter().chain([("", "join.token", ".*storage node host-1")]) {
        machine.until(&format!("quoin status | grep 'can read /etc/quoin/{file}, a secret of {process}'"));
    }
    fill(machine, &socket_uri(VOLUME));
    machine.sh("cd /etc/quoin; chmod go= ca.pem iscsi-access.toml keys.psk local.key join.token").ok();
    machine.until("quoin status --wait=5s >status; grep -L 'can read' status | grep status");
}
