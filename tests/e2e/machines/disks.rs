//! `quoin disk add --pool` and `quoin disk remove`.

use super::install::{
    DISK_BYTES, FILES, VOLUME, assert_refused, assert_whole, install, interrupted, join, json_of, token_of,
};
use quoin_e2e::machines::{Machine, Machines};

/// Returns the name of the disk's node.
fn add(machine: &Machine, arguments: &str) -> String {
    json_of(machine, &format!("disk add {arguments}"))["node"].as_str().unwrap().to_owned()
}

#[track_caller]
fn assert_changes_nothing(machine: &Machine, command: &str, reason: &str) {
    let before = machine.sh(FILES).ok().stdout;
    assert_refused(machine, &format!("quoin {command}"), reason);
    assert_eq!(machine.sh(FILES).ok().stdout, before, "{command}");
}

#[track_caller]
fn assert_gone(machine: &Machine, node: &str) {
    let disk = node.rsplit('-').next().unwrap();
    let traces = "cat /etc/fstab /etc/quoin/machine.toml; find /etc/quoin /etc/systemd/system; \
                  grep /var/lib/quoin /proc/mounts; systemctl list-units 'quoin*'; quoin node list";
    assert_eq!(machine.sh(&format!("set +e; ({traces}) | grep -w {disk}")).stdout, "");
}

/// Plugs in a disk of which this machine believes that it rotates, or that it does not.
fn plug(machine: &Machine, rotates: bool) -> String {
    let device = machine.add_disk(DISK_BYTES);
    let flag = u8::from(rotates);
    machine
        .sh(&format!(
            "echo {flag} >{flag}; mount --bind {flag} /sys/block/$(basename {device})/queue/rotational"
        ))
        .ok();
    device
}

#[test]
fn a_disk_keeps_its_pool_until_it_is_empty_and_gets_another() {
    let machines = Machines::start(2);
    let [one, two] = machines.all() else { unreachable!() };
    two.sh_with_input("quoin join --no-manager", &token_of(one, "init")).ok();
    let pool_of = |node: &str| json_of(one, &format!("node show {node}"))["pool"].clone();
    let fast = plug(two, false);
    let spare = add(two, &fast);
    let slow = plug(two, true);
    assert!(two.sh(&format!("quoin disk add {slow} --dry-run")).ok().stderr.contains("--pool hdd"));
    assert_changes_nothing(two, &format!("disk add {slow} --pool Hard_Disks"), "--pool");
    assert!(!two.sh(&format!("quoin disk add {slow} --pool hdd")).ok().stderr.contains("rotating"));
    let node = add(two, &slow);
    assert_eq!(pool_of(&node), "hdd");

    one.sh("quoin volume create db --size 8MiB --copies 1 --pool hdd").ok();
    one.sh(&format!("seq 2000000 | head -c 8M >data; nbdcopy --flush data {VOLUME}")).ok();
    assert_changes_nothing(two, &format!("disk add {slow} --pool default"), "stays in the pool hdd");
    assert_changes_nothing(two, &format!("disk remove {slow} --yes"), "no other disk of the pool hdd");
    for pool in ["ssd", "default", "hdd"] {
        add(two, &format!("{fast} --pool {pool}"));
        assert_eq!(pool_of(&spare), pool);
    }

    let file = format!("/etc/quoin/storage-node-$(basename {slow}).toml");
    two.sh(&format!("echo '# edited' >>{file}")).ok();
    one.sh(&format!("quoin disk replace {node}")).ok();
    let new = two.add_disk(DISK_BYTES);
    add(two, &format!("{new} --replace {node} --capacity 1GiB"));
    assert_eq!(pool_of(&node), "hdd");
    two.sh(&format!("grep edited {file}; grep ^capacity {file}")).ok();

    // This machine has no manager, and so no admin's identity.
    assert_refused(two, &format!("quoin node uncordon {spare}"), "only for itself");
    two.sh(&format!("quoin disk remove {fast} --yes")).ok();
    assert_gone(two, &spare);

    two.reinstall();
    join(two, &one.sh("quoin token create --machine --name host-2").ok().stdout);
    add(two, &format!("{new} --reuse"));
    two.sh(&format!("grep 'pool.*hdd' {file}")).ok();
    one.sh(&format!("nbdcopy {VOLUME} - | cmp - data")).ok();
}

#[test]
fn live_and_dead_disks_are_removed_once_their_copies_have_somewhere_to_go() {
    let machines = Machines::start(3);
    let [one, two, three] = machines.all() else { unreachable!() };
    install(&machines);
    let device = &two.disks()[0];
    let live = add(two, device);
    let remove = format!("disk remove {device}");
    assert_changes_nothing(one, &format!("disk remove {live} --yes"), "not a disk of this machine");
    assert_changes_nothing(two, &format!("{remove} --yes"), "nowhere to go");
    let dead = add(two, &two.add_disk(DISK_BYTES));
    assert_changes_nothing(two, &remove, "not confirmed");
    assert_changes_nothing(two, &format!("{remove} --dry-run >&2; false"), "umount");
    assert!(json_of(one, &format!("node show {live}"))["drain"].is_null());

    interrupted(two, &format!("{remove} --yes"));
    assert_gone(two, &live);
    assert_whole(two);
    assert_refused(two, &format!("quoin disk add {device}"), "the data of a storage node");

    two.shut_down();
    two.boot_without_disks();
    two.until("systemctl is-active quoin-gateway");
    assert_changes_nothing(two, &format!("disk remove {dead} --yes"), "quoin disk replace");
    two.sh("mkdir /srv/spare /srv/empty").ok();
    let spare = add(two, "/srv/spare --capacity 1GiB");
    assert_eq!(json_of(two, &format!("disk remove {dead} --yes"))["removed"], dead);
    assert_gone(two, &dead);
    assert_whole(two);

    three.kill();
    two.until("quoin status | grep '! host-3 has been down'");
    let empty = add(two, "/srv/empty --capacity 1GiB --pool hdd");
    two.sh("quoin disk remove /srv/empty --yes; rm -r /srv/empty/*").ok();
    assert_gone(two, &empty);
    assert_eq!(add(two, "/srv/empty --capacity 1GiB"), empty);
    assert_refused(two, "quoin disk remove /srv/spare --yes", "another copy of the same data is missing");
    three.boot();
    two.until("quoin disk remove /srv/spare --yes; test -s /srv/spare/identity.pem");
    assert_gone(two, &spare);
    assert_whole(three);
}
