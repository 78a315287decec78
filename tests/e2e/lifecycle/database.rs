//! PostgreSQL as a service on a mounted volume, in a cluster of three machines that begins with the last release.

use super::{ATTACH_PAGE, add_disk, assert_has_files, assert_orderly, line_of, readme, write_files};
use crate::PATIENCE;
use quoin_e2e::files::package;
use quoin_e2e::machines::{Machine, Machines, System};
use quoin_e2e::manual::example;
use quoin_e2e::{Background, target};
use std::collections::BTreeSet;

const UPGRADE_PAGE: &str = "docs/cluster/upgrading.md";
/// Mounts a volume at boot through the unit of its disk, as the manual also allows.
const MOUNT_BY_UNIT: &str = "
    echo 'ATTACH_OPTIONS=--device /dev/nbd0' >/etc/quoin/attach-db.env
    echo '/dev/nbd0 /mnt/db FILESYSTEM discard,_netdev,nofail,x-systemd.requires=quoin-attach@db.service,x-systemd.device-timeout=0 0 2' >>/etc/fstab
    systemctl daemon-reload; systemctl start /mnt/db";
/// Without the program that Debian wraps it in, which takes seconds under emulation.
const PSQL: &str =
    "setpriv --reuid=postgres /usr/lib/postgresql/*/bin/psql --no-psqlrc -qAt -v ON_ERROR_STOP=1";
const SERVER_PID: &str = "head -1 /mnt/db/data/postmaster.pid";

#[test]
fn a_database_keeps_every_confirmed_row_on_debian_12() {
    a_database_keeps_every_confirmed_row(12, "ext4");
}

#[test]
fn a_database_keeps_every_confirmed_row_on_debian_13() {
    a_database_keeps_every_confirmed_row(13, "xfs");
}

fn a_database_keeps_every_confirmed_row(release: u32, filesystem: &str) {
    let released = target().join("released").join(quoin_e2e::released::LAST).join("quoin.deb");
    let machines = Machines::start_with(3, Some(System::Debian(release)), &released);
    let [server, others @ ..] = machines.all() else { unreachable!() };
    install(&machines, filesystem);
    let stays = |event: &dyn Fn()| {
        let before = server.sh(SERVER_PID).ok().stdout;
        under_load(server, event);
        assert_eq!(server.sh(SERVER_PID).ok().stdout, before, "the database was restarted");
    };

    stays(&|| upgrade(&machines));
    stays(&|| drop(server.sh("systemctl kill --signal=KILL quoin-attach@db").ok()));
    // This disk has no line in /etc/fstab, and must be unmounted in time all the same.
    under_load(server, &|| {
        server.sh(&write_files("/mnt/trial")).ok();
        server.reboot();
    });
    assert_orderly(server);
    server.sh("quoin mount trial /mnt/trial").ok();
    assert_has_files(server, "/mnt/trial");

    // Stopping the disk's unit stops what needs it. The README's mount takes its place.
    server.sh("systemctl stop quoin-attach@db; if pgrep postgres || quoin devices db; then exit 1; fi").ok();
    server
        .sh(&format!("sed -i /nbd0/d /etc/fstab; {}; systemctl start postgresql", readme("quoin mount")))
        .ok();

    for machine in others {
        stays(&|| {
            until_healthy(machine);
            machine.reboot();
        });
        let waited = machine.journal("quoin-shutdown");
        assert!(!waited.contains("in use"), "a single machine has waited for the others: {waited}");
    }
    until_healthy(server);
    under_load(server, &|| server.reboot());
    until_healthy(server);

    under_load(server, &|| shut_down_together(&machines));
    server.sh("grep saved /mnt/db/state").ok();
    assert_orderly(server);

    under_load(server, &|| {
        machines.all().iter().for_each(Machine::kill);
        machines.all().iter().for_each(Machine::power_on);
    });
    until_healthy(server);
}

fn install(machines: &Machines, filesystem: &str) {
    let [server, others @ ..] = machines.all() else { unreachable!() };
    let made = server.sh(&format!("{} --output json", readme("init"))).ok().json();
    for machine in others {
        machine.sh_with_input(&readme("join"), made["token"].as_str().unwrap()).ok();
    }
    machines.all().iter().for_each(add_disk);
    server
        .sh(&format!(
            "{}; quoin mount db /mnt/db --fs {filesystem}; quoin umount /mnt/db",
            readme("volume create")
        ))
        .ok();
    server.sh(&MOUNT_BY_UNIT.replace("FILESYSTEM", filesystem)).ok();
    server.sh("quoin volume create trial --size 16MiB; quoin mount trial /mnt/trial").ok();

    let needs = example(ATTACH_PAGE, "RequiresMountsFor").replace("vol1", "db");
    server.write("/etc/systemd/system/postgresql@.service.d/volume.conf", &needs);
    server
        .sh("pg_createcluster $(ls /usr/lib/postgresql) main --datadir /mnt/db/data -o jit=off -o shared_buffers=16MB
            systemctl daemon-reload; systemctl restart postgresql")
        .ok();
    server.until(&format!("{PSQL} -c 'create table if not exists rows (id serial primary key)'"));
}

/// The steps of the manual.
fn upgrade(machines: &Machines) {
    for machine in machines.all() {
        machine.upload(&package(".deb"), "quoin.deb");
        machine.sh("dpkg --install quoin.deb").ok();
    }
    for units in ["quoin-cluster-manager", "quoin-storage-node", "quoin-gateway", "quoin-attach"] {
        let restart = line_of(UPGRADE_PAGE, "try-restart", units);
        for machine in machines.all() {
            machine.sh(&restart).ok();
            until_healthy(machine);
        }
    }
    let programs = machines
        .host(1)
        .sh("for pid in $(pgrep -x quoin); do readlink /proc/$pid/exe || true; done")
        .ok()
        .stdout;
    assert!(
        programs.contains("quoin") && !programs.contains("deleted"),
        "the last release still runs: {programs}"
    );
}

/// As a UPS orders it. The idle machines get the order first, and a service takes its time to save its state.
fn shut_down_together(machines: &Machines) {
    let saving = "systemd-run -p RequiresMountsFor=/mnt/db -p 'ExecStop=sh -c \"sleep 10; echo saved >/mnt/db/state\"' sleep infinity";
    machines.host(1).sh(saving).ok();
    machines.all().iter().rev().for_each(|machine| drop(machine.sh("systemctl --no-block poweroff")));
    machines.all().iter().for_each(Machine::until_off);
    machines.all().iter().for_each(Machine::power_on);
}

fn until_healthy(machine: &Machine) {
    machine.until("quoin status --wait=60s");
}

/// Commits rows before and during an event. Afterwards, the database must run, and have each row that it has confirmed.
fn under_load(server: &Machine, event: &dyn Fn()) {
    let count = || -> usize {
        server.until(&format!("{PSQL} -c 'select count(*) from rows'")).stdout.trim().parse().unwrap()
    };
    let more_than =
        |rows: usize| server.until(&format!("test $({PSQL} -c 'select count(*) from rows') -gt {rows}"));
    let before = count();
    // The row's number is printed only after its commit.
    let insert = "insert into rows default values returning id; select pg_sleep(0.1);";
    let writer = Background::start(&mut server.command("sh", &["-c", &format!("yes '{insert}' | {PSQL}")]));
    more_than(before + 10);
    event();
    server.until(&format!("{PSQL} -c 'insert into rows default values'"));
    // After a reboot, it has ended already.
    server.sh("pkill -x psql");
    let confirmed = writer.finish(PATIENCE).stdout;
    let stored = server.sh(&format!("{PSQL} -c 'select id from rows'")).ok().stdout;
    let stored: BTreeSet<&str> = stored.split_whitespace().collect();
    let lost: Vec<&str> = confirmed
        .split_inclusive('\n')
        .filter_map(|id| id.strip_suffix('\n'))
        .filter(|id| !id.is_empty() && !stored.contains(id))
        .collect();
    assert!(confirmed.split_whitespace().count() >= 10 && lost.is_empty(), "lost: {lost:?}, of {confirmed}");
}
