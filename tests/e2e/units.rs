//! The shipped systemd units fit what the roles do.

use crate::PATIENCE;
use crate::limits::wrapper;
use quoin_e2e::files::entries;
use quoin_e2e::iscsi::raw::Connection;
use quoin_e2e::{Cluster, Dev, http, program, run};
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

const MANAGER: &str = "quoin-cluster-manager.service";
const NODE: &str = "quoin-storage-node@.service";
const GATEWAY: &str = "quoin-gateway.service";
const MOVER: &str = "quoin-mover.service";
/// The filter of the units that users of version 0.1.0 have copied. They kill a process that makes any other call.
const FILTER_OF_0_1_0: &str = "@system-service";

/// All words of a unit's setting.
fn setting(unit: &str, key: &str) -> Vec<String> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/systemd").join(unit);
    let text = fs::read_to_string(path).unwrap();
    let values = text.lines().filter_map(|line| line.strip_prefix(key)?.strip_prefix('='));
    values.flat_map(str::split_whitespace).map(str::to_owned).collect()
}

/// The calls that a word of a filter stands for.
fn allowed_by(word: &str) -> BTreeSet<String> {
    assert!(!word.starts_with('~'), "this test only understands lists of what is allowed");
    if !word.starts_with('@') {
        return [word.to_owned()].into();
    }
    let listed = run(&mut program("systemd-analyze", &["syscall-filter", word]), PATIENCE).ok().stdout;
    let members =
        listed.lines().skip(1).map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    members.flat_map(allowed_by).collect()
}

/// The calls in the trace of a thread, and in those of all threads that it has started.
fn calls_in(trace: &Path) -> BTreeSet<String> {
    let mut calls = BTreeSet::new();
    for line in
        fs::read_to_string(trace).unwrap().lines().filter(|line| line.starts_with(char::is_alphabetic))
    {
        let Some((call, _)) = line.split_once('(') else { continue };
        if call.starts_with("clone")
            && let Some(Ok(thread)) = line.rsplit_once("= ").map(|(_, result)| result.parse::<u32>())
        {
            calls.extend(calls_in(&trace.with_extension(thread.to_string())));
        }
        calls.insert(call.to_owned());
    }
    calls
}

/// Takes the roles through reads and writes of each kind, a snapshot, a backup, a resync, and their end.
fn work(mut dev: Dev) {
    let mut volume = dev.nbd();
    volume.write(0, &[7; 1 << 20]).unwrap();
    dev.quoin(&["snapshot", "create", "vol1", "first"]).ok();
    volume.write_fua(4096, &[8; 4096]).unwrap();
    volume.trim(1 << 19, 1 << 19).unwrap();
    volume.flush().unwrap();
    assert_eq!(volume.read(4096, 4096).unwrap(), [8; 4096]);
    dev.quoin(&["backup", "create", "vol1"]).ok();
    dev.quoin(&["backup", "list"]).ok();
    dev.kill_node(3);
    volume.write(1 << 20, &[9; 1 << 20]).unwrap();
    drop(volume);
    dev.control("start", "storage-node-3").ok();
    assert_eq!(
        Connection::session(&dev.disk("vol1"), "iqn.2026-01.org.example:host-1").test_unit_ready(),
        None
    );
    dev.until_healthy();
    dev.quoin(&["snapshot", "delete", "vol1", "first"]).ok();
    for process in ["cluster-manager-1", "storage-node-1", "gateway-1", "mover-1"] {
        assert_eq!(http::get(dev.admin(process), "/metrics").unwrap().0, 200);
    }
    dev.interrupt().ok();
}

#[test]
fn the_filters_allow_every_call_that_the_roles_make() {
    let dir = tempfile::tempdir().unwrap();
    let path = program("strace", &[]).get_envs().find_map(|(_, path)| Some(path?.to_owned())).unwrap();
    let trace = dir.path().join("trace");
    let strace = format!("PATH='{}' exec strace -D -ff -qq -o '{}'", path.display(), trace.display());
    let options = ["--size", "64MiB", "--iscsi", "--iscsi-listen", "127.0.0.1:0"];
    work(Dev::start_program(wrapper(dir.path(), &strace), &options));

    for (role, unit, usual) in [
        ("cluster-manager", MANAGER, "fdatasync"),
        ("storage-node", NODE, "fallocate"),
        ("gateway", GATEWAY, "sched_setattr"),
        ("mover", MOVER, "fsync"),
    ] {
        let is_of_role = |trace: &Path| {
            let is_start =
                |line: &str| line.starts_with("execve(") && line.contains(&format!(", \"{role}\","));
            fs::read_to_string(trace).unwrap().lines().any(is_start)
        };
        let traces = entries(dir.path()).filter(|trace| is_of_role(trace));
        let made: BTreeSet<String> = traces.flat_map(|trace| calls_in(&trace)).collect();
        assert!(made.contains(usual), "the trace of {role} is incomplete: {made:?}");
        for filter in [setting(unit, "SystemCallFilter"), vec![FILTER_OF_0_1_0.to_owned()]] {
            let allowed = filter.iter().flat_map(|word| allowed_by(word)).collect();
            let forbidden: Vec<&String> = made.difference(&allowed).collect();
            assert!(forbidden.is_empty(), "{filter:?} forbids these calls of {role}: {forbidden:?}");
        }
    }
}

/// Units stop in the reverse order of their start. Filesystems with `_netdev` are mounted after `remote-fs-pre.target`.
#[test]
fn volumes_are_unmounted_before_any_role_of_their_machine_stops() {
    let has = |unit, key, other: &str| setting(unit, key).iter().any(|word| word == other);
    for unit in [MANAGER, NODE, GATEWAY] {
        assert!(
            has(unit, "Before", "remote-fs-pre.target") && has(unit, "Wants", "remote-fs-pre.target"),
            "{unit}"
        );
    }
    let daemon = "quoin-attach-daemon.service";
    assert!(has(daemon, "After", GATEWAY) && has(daemon, "Before", "remote-fs-pre.target"));
    assert!(has("quoin-attach@.service", "After", GATEWAY));
    assert!(has(NODE, "Before", GATEWAY) && has(MANAGER, "Before", GATEWAY) && has(NODE, "After", MANAGER));
}

/// A volume may be mounted anywhere, for example below `/home`.
#[test]
fn no_mount_is_hidden_from_the_processes_that_freeze_filesystems() {
    for unit in ["quoin-attach@.service", "quoin-attach-daemon.service"] {
        for key in ["ProtectHome", "PrivateTmp", "InaccessiblePaths", "TemporaryFileSystem"] {
            assert!(setting(unit, key).is_empty(), "{unit} has {key}");
        }
    }
}

#[test]
fn the_generator_uses_what_systemd_makes_of_an_fstab_with_a_bad_line() {
    let dir = tempfile::tempdir().unwrap();
    let other = "tmpfs /scratch tmpfs defaults 0 0\n";
    let ours = "/dev/quoin/db /mnt/db ext4 _netdev,x-systemd.requires=quoin-attach@db.service 0 0\n";
    fs::write(dir.path().join("fstab"), [other, other, ours].concat()).unwrap();
    let generator = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/fstab/quoin-fstab-generator");
    let script = "cp \"$0\" ours; ln -s /lib/systemd/system-generators/systemd-fstab-generator .; mkdir units
        mount --bind fstab /etc/fstab; sh ./ours \"$PWD/units\" \"$PWD/units\" \"$PWD/units\"";
    let mut command = program("unshare", &["--map-root-user", "--mount", "sh", "-ec", script]);
    run(command.arg(generator).current_dir(dir.path()), PATIENCE).ok();
    let unit = fs::read_to_string(dir.path().join("units/mnt-db.mount")).unwrap();
    assert!(unit.contains("Requires=quoin-wait-for-disk@db.service"), "{unit}");
}
