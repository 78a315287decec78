//! `quoin init`, `join`, `disk add` and `leave`.

use quoin_e2e::machines::{Machine, Machines};
use serde_json::{Value, json};

pub(super) const DISK_BYTES: u64 = 2 << 30;
pub(super) const VOLUME: &str = "'nbd+unix:///db?socket=/run/quoin/nbd.sock'";
const REPOSITORY: &str =
    "[repositories.local]\nurl = 'file:///var/lib/quoin/mover'\nkey_file = '/etc/quoin/local.key'\n";
/// Prints what a command may have changed.
pub(super) const FILES: &str =
    "find /etc/quoin /etc/fstab /etc/systemd/system -printf '%p %s %T@\\n' 2>&1 | sort";

pub(super) fn json_of(machine: &Machine, command: &str) -> Value {
    machine.sh(&format!("quoin {command} --output json")).ok().json()
}

pub(super) fn token_of(machine: &Machine, command: &str) -> String {
    json_of(machine, command)["token"].as_str().unwrap().to_owned()
}

pub(super) fn join(machine: &Machine, token: &str) -> Value {
    machine.sh_with_input("quoin join --output json", token).ok().json()
}

pub(super) fn add_disk(machine: &Machine) -> Value {
    json_of(machine, &format!("disk add {}", machine.add_disk(DISK_BYTES)))
}

#[track_caller]
pub(super) fn assert_refused(machine: &Machine, script: &str, reason: &str) {
    let ran = machine.sh(script);
    assert!(ran.code != Some(0) && ran.stderr.contains(reason), "{script}: {}{}", ran.stdout, ran.stderr);
}

/// Three machines with a disk each, and a volume with data. Returns the token.
pub(super) fn install(machines: &Machines) -> String {
    let first = machines.host(1);
    let token = token_of(first, "init");
    // This comes first, so that none of this machine's files names another manager.
    add_disk(first);
    for (number, filesystem) in [(2, "ext4"), (3, "xfs")] {
        first.sh("quoin status | grep 'only .* cluster manager.* fails'").ok();
        let machine = machines.host(number);
        assert_eq!(join(machine, &token)["manager"], number);
        let device = machine.add_disk(DISK_BYTES);
        machine
            .sh(&format!("quoin disk add {device} --fs {filesystem}; findmnt --types {filesystem} {device}"))
            .ok();
    }
    first.sh(&format!("quoin volume create db --size 8MiB; seq 2000000 | head -c 8M >data; nbdcopy --flush data {VOLUME}")).ok();
    token
}

pub(super) fn assert_whole(machine: &Machine) {
    machine.until("quoin status --wait=30s");
    // The previous client's gateway may still have the volume.
    machine.until(&format!("nbdcopy {VOLUME} copy"));
    machine.sh("seq 2000000 | head -c 8M | cmp - copy").ok();
}

#[test]
fn a_cluster_outlives_its_first_manager_a_reboot_and_a_reinstall() {
    let machines = Machines::start(3);
    let [one, two, three] = machines.all() else { unreachable!() };
    let token = install(&machines);
    assert_whole(two);

    one.until(&format!("grep -qa {} /var/lib/quoin/gateway/managers", three.address()));
    one.sh("systemctl stop quoin-cluster-manager; rm -r /var/lib/quoin/cluster-manager/*").ok();
    one.until("quoin volume show db");
    one.sh("systemctl start quoin-cluster-manager").ok();
    one.until("curl -f http://127.0.0.1:7401/readyz");
    assert_eq!(one.journal("quoin-cluster-manager").matches("founds a cluster").count(), 1);

    two.shut_down();
    two.boot_without_disks();
    two.until("journalctl -b | grep 'Dependency failed for.*storage node'");
    two.sh("test -z \"$(find /var/lib/quoin -path '*/loop*/*')\"").ok();
    two.shut_down();
    two.rename_disks();
    two.boot();
    assert_whole(two);

    three.reinstall();
    three.write("token", &token);
    assert_refused(three, "quoin join <token", "already has a machine");
    let joined = join(three, &token_of_name(one, "host-3"));
    assert_eq!(joined["manager"], 3);
    assert_eq!(joined["managers"].as_array().unwrap().len(), 3);
    let add = format!("quoin disk add {}", three.disks()[0]);
    assert_refused(three, &add, "--reuse");
    assert_refused(three, &format!("{add} --erase"), "may still be needed");
    three.sh(&format!("{add} --reuse")).ok();
    assert_whole(three);
    one.kill();
    // Until then, a new copy may still be placed there. Its manager or gateway may be reported as down earlier.
    three.until("quoin status | grep '! host-1 has been down'");
    three.sh("quoin volume create other --size 1MiB --copies 1").ok();
}

#[test]
fn one_command_replaces_the_ca_and_a_read_only_disk_gives_up_its_volume_without_it() {
    let machines = Machines::start(3);
    let [one, two, three] = machines.all() else { unreachable!() };
    install(&machines);
    assert_whole(two);
    let old = one.read("/etc/quoin/ca.pem");
    assert_eq!(json_of(two, "identity rotate-ca")["old_key_on"], json!([]));
    for machine in machines.all() {
        let new = machine.read("/etc/quoin/ca.pem");
        assert!(
            new != old
                && new.matches("BEGIN PRIVATE KEY").count() == 1
                && new == one.read("/etc/quoin/ca.pem")
        );
        assert_eq!(machine.sh("stat -c %U:%a /etc/quoin/ca.pem").ok().stdout, "quoin:600\n");
    }
    three.sh("systemctl restart quoin-cluster-manager quoin-gateway 'quoin-storage-node@*'").ok();
    assert_whole(three);

    let disks = json_of(one, "df")["disks"].clone();
    let device = disks[0]["device"].as_str().unwrap();
    one.sh("systemctl stop 'quoin-*'; rm -r /etc/quoin/*").ok();
    one.sh(&format!(
        "mount=$(findmnt -no TARGET {device}); mount -o remount,ro $mount
         quoin disk export $(dirname $(find $mount -name README.txt)) --volume db --to db.raw
         cmp data db.raw"
    ))
    .ok();
}

#[test]
fn two_servers_and_a_witness_outlive_a_server() {
    let machines = Machines::start(3);
    let [one, two, witness] = machines.all() else { unreachable!() };
    let token = token_of(one, "init");
    join(two, &token);
    add_disk(one);
    add_disk(two);
    let create = "quoin volume create db --size 8MiB";
    assert_refused(one, create, "--copies 2 --min-copies 1");
    assert!(witness.sh_with_input("quoin join --witness", &token).ok().stdout.contains("exists only once"));
    assert_eq!(join(witness, "")["witness"], true);
    witness.sh("test $(pgrep -cx quoin) = 1; quoin status --wait=100s").ok();
    assert_refused(witness, "quoin disk add /srv", "is a witness");
    assert!(one.sh(create).ok().stdout.contains("exists only once"));
    assert_eq!(json_of(one, "volume create clone --from db")["min_replicas"], 1);
    one.sh("quoin drill --size=4MiB --iops=100").ok();

    one.sh("quoin node maintenance host-3 --for 10m").ok();
    assert_refused(one, "quoin node maintenance host-2 --for 10m", "manager 3 is in maintenance");
    one.sh("quoin node maintenance host-3 --end").ok();

    one.kill();
    two.until(&format!("seq 2000000 | head -c 8M >data; nbdcopy --flush data {VOLUME}"));
    assert!(two.sh("quoin volume set db --min-copies majority").ok().stdout.contains("alone now"));
    one.boot();
    assert_whole(one);

    assert_refused(one, "quoin leave --machine host-3 --yes", "is running");
    assert!(witness.sh("quoin leave --yes").ok().stdout.contains("Without a witness"));
    assert_refused(one, "quoin volume create other --size 8MiB", "--witness");
}

#[test]
fn a_forgotten_gateway_comes_back_with_the_command_in_the_status() {
    let machines = Machines::start(2);
    let [one, two] = machines.all() else { unreachable!() };
    join(two, &token_of(one, "init"));
    add_disk(one);
    one.sh("quoin volume create db --size 8MiB --copies 1").ok();
    two.sh(&format!("seq 2000000 | head -c 8M >data; nbdcopy --flush data {VOLUME}")).ok();
    // The machine that has run `quoin init` comes back in the same way as the one that has joined.
    for (machine, name) in [(two, "host-2"), (one, "host-1")] {
        machine.sh("systemctl stop 'quoin-gateway*'").ok();
        one.until(&format!("quoin gateway forget {name} --yes"));
        machine.sh("systemctl start quoin-gateway").ok();
        one.until(&format!("quoin status | grep -i 'gateway {name} is running, but was revoked'"));
        let status = json_of(one, "status");
        let mut commands = status["findings"].as_array().unwrap().iter().map(|finding| &finding["command"]);
        let command = commands.find_map(|command| command.as_str().filter(|line| line.contains("token")));
        join(machine, &one.sh(command.unwrap()).ok().stdout);
        machine.until(&format!("nbdcopy {VOLUME} copy"));
        machine.sh("seq 2000000 | head -c 8M | cmp - copy").ok();
        assert!(!one.sh("quoin status").stdout.contains("revoked"));
    }
}

/// The managers may be electing a leader.
fn token_of_name(admin: &Machine, name: &str) -> String {
    admin.until(&format!("quoin token create --machine --name {name} --managers 1")).stdout
}

/// Kills a command whenever it announces a new step, and repeats it until it gets through.
pub(super) fn interrupted(machine: &Machine, command: &str) -> String {
    let script = r#"
        rm -f steps; mkfifo steps; : >seen; touch token
        for round in $(seq 40); do
            quoin COMMAND <token >out 2>steps &
            while read -r line; do
                echo "$line" >&2
                step=$(echo "$line" | tr -d '0-9a-f')
                grep -qxF -- "$step" seen || { echo "$step" >>seen; kill -KILL $! || true; break; }
            done <steps
            if wait $!; then test "$round" -gt 2; exec cat out; fi
            pidwait 'mkfs|wipefs|systemctl|umount|^mv$' || true
        done
        exit 1"#;
    machine.sh(&script.replace("COMMAND", command)).ok().stdout
}

#[test]
fn every_command_continues_after_it_was_killed() {
    let machines = Machines::start(2);
    let [one, two] = machines.all() else { unreachable!() };
    let printed = interrupted(one, "init");
    two.write("token", printed.lines().find(|line| line.starts_with("quoin1-")).unwrap());
    interrupted(two, "join");
    let tokens = json_of(one, "token list");
    let token = tokens["tokens"].as_array().unwrap().last().unwrap();
    let counts = ["for_machines", "used", "managers", "managers_used"].map(|field| &token[field]);
    assert_eq!(json!(counts), json!([true, 1, 2, 1]));

    interrupted(two, &format!("disk add {}", two.add_disk(DISK_BYTES)));
    assert_eq!(two.read("/etc/fstab").matches("/var/lib/quoin/").count(), 1);
    assert_eq!(json_of(one, "node list")["nodes"].as_array().unwrap().len(), 1);

    interrupted(two, "leave --yes");
    two.sh("test -z \"$(find /etc/quoin /var/lib/quoin -name 'ca*.pem'; pgrep -x quoin; grep quoin /etc/fstab)\"").ok();
    assert_eq!(json_of(one, "node list")["nodes"], json!([]));
    assert_eq!(json_of(one, "manager list")["managers"].as_array().unwrap().len(), 1);
}

#[test]
fn a_dry_run_changes_nothing_and_mistakes_can_be_undone() {
    let machines = Machines::start(2);
    let [one, two] = machines.all() else { unreachable!() };
    let rehearse = |machine: &Machine, command: &str| {
        let before = machine.sh(FILES).ok().stdout;
        let plan = json_of(machine, &format!("{command} --dry-run"));
        assert!(plan["dry_run"] == true && plan["steps"].to_string().contains("systemctl"), "{plan}");
        assert_eq!(machine.sh(FILES).ok().stdout, before, "{command}");
    };
    rehearse(one, "init");
    let token = token_of(one, "init");
    two.write("token", &token);
    rehearse(two, "join --token-file token");
    assert!(!two.quoin(&["join", &token]).code(2).stderr.contains(&token));

    two.sh("umask 077; quoin init").ok();
    assert_refused(two, "quoin join <token", "another cluster");
    assert_refused(two, "quoin leave --yes", "only manager");
    let left = json_of(two, "leave --local --yes");
    two.sh(&format!("test -s {}/etc/ca.pem", left["archive"].as_str().unwrap())).ok();

    two.sh("ip address add 198.51.100.12/24 dev host0").ok();
    assert_refused(two, "quoin join <token", "several addresses");
    let (start, end) = token.split_at(80);
    let on_terminal = |flags| format!("script -qec 'quoin join {flags}' /dev/null");
    let pasted = format!("Next, paste this token:\n\n{start}\n{end}\n\nKeep it secret.\n");
    two.sh_with_input(&on_terminal(format!("--dry-run --address {}", two.address())), &pasted).ok();
    two.sh_with_input(&on_terminal("--no-manager --mover".to_owned()), &format!("{token}\n1\n")).ok();
    let joined = join(two, "");
    assert!(joined["machine"] == "host-2" && joined["address"] == two.address().to_string(), "{joined}");
    two.sh("test ! -e /etc/quoin/ca.pem; quoin volume list").ok();
    assert_refused(two, "quoin volume create db --size 1MiB", "needs the role");
    two.write("repository", REPOSITORY);
    two.sh("cat repository >>/etc/quoin/mover.toml; quoin key generate --to /etc/quoin/local.key").ok();
    assert_refused(two, "quoin join --mover", "Permission denied");
    two.sh("chown quoin /etc/quoin/local.key; quoin join --mover; systemctl is-active quoin-mover").ok();

    let device = two.add_disk(DISK_BYTES);
    rehearse(two, &format!("disk add {device}"));
    two.sh(&format!("cmp -n 8M {device} /dev/zero; quoin disk add {device}")).ok();
    for command in ["leave", &format!("disk add {device}")] {
        assert_refused(two, &format!("quoin {command} --dry-run --manager 127.0.0.1:1"), "names none of");
    }
    rehearse(two, &format!("leave --manager {}:7400", one.address()));
    two.sh("quoin leave --yes").ok();
    assert_eq!(json_of(one, "node list")["nodes"], json!([]));
}

/// Gives a disk one empty partition, and returns that. Not every kernel reads partition tables, and a container gets no
/// device files from it.
fn partition(machine: &Machine, device: &str) -> String {
    let script = format!(
        "blkdiscard --force {device}
         echo , | sfdisk --label gpt --no-reread --no-tell-kernel {device}
         udevadm settle
         partx --update {device}
         mknod {device}p1 b $(tr : ' ' </sys/class/block/$(basename {device})p1/dev)"
    );
    machine.sh(&script).ok();
    format!("{device}p1")
}

#[test]
fn no_data_is_erased_by_accident() {
    let machines = Machines::start(1);
    let one = machines.host(1);
    one.sh("quoin init").ok();
    let device = one.add_disk(DISK_BYTES);
    let add = format!("quoin disk add {device}");
    let sum = || one.sh(&format!("head -c 8M {device} | cksum")).ok().stdout;
    for (prepare, reason) in [
        ("echo data >", "unknown kind"),
        ("echo 'label: gpt' | sfdisk --no-reread --no-tell-kernel", "partition table"),
        ("mkswap", "swap"),
        ("mkfs.ext4 -F", "ext4"),
    ] {
        one.sh(&format!("wipefs -a {device}; {prepare} {device}")).ok();
        let before = sum();
        assert_refused(one, &add, reason);
        assert_eq!(sum(), before);
    }
    assert_refused(one, &format!("exec 3<{device}; {add} --erase"), "has it open");
    assert_refused(one, &format!("mount {device} /mnt; {add} --erase"), "it is mounted");
    one.sh("umount /mnt").ok();

    let part = partition(one, &device);
    assert_refused(one, &add, &format!("partitions ({part})"));
    one.sh(&format!("quoin disk add {part} --dry-run; mkfs.ext4 -q {part}; mount {part} /mnt")).ok();
    assert_refused(one, &format!("{add} --erase"), "it is mounted");
    assert_refused(one, &format!("umount /mnt; exec 3<{part}; {add} --erase"), "has it open");

    let erase = format!("disk add {device} --erase");
    let added = json_of(one, &erase);
    let mark = format!("{}/mark", added["directory"].as_str().unwrap());
    one.write(&mark, "kept");
    assert_eq!(json_of(one, &erase)["node"], added["node"]);
    assert_eq!(one.read(&mark), "kept");
    assert_refused(one, &format!("{add} --fs xfs"), "another filesystem");
    assert_refused(one, &format!("{add} --capacity 1GiB"), "another capacity");

    assert_refused(one, "quoin disk add /etc --erase", "not empty");
    assert_refused(one, "mkdir /run/disk; quoin disk add /run/disk", "tmpfs");
    one.sh("mkdir /var/tmp/disk; ln -s /var/tmp/disk /srv/link").ok();
    assert_refused(one, "quoin disk add /srv/link", "the data in /var/tmp/disk may be lost");
    let warnings = &json_of(one, "disk add /srv/link --trial --dry-run")["warnings"];
    assert!(warnings[0].as_str().is_some_and(|warning| warning.contains("in /var/tmp,")), "{warnings}");
    // The root of a container is an overlay, which is good for a trial and outlasts the reboot.
    one.sh("mkdir -p '/srv/my disk'").ok();
    assert_eq!(
        json_of(one, "disk add '/srv/my disk' --capacity 1GiB --trial")["address"],
        format!("{}:7412", one.address())
    );
    one.reboot();
    one.until("curl -f http://127.0.0.1:7411/readyz && curl -f http://127.0.0.1:7413/readyz");
    one.until("quoin status | grep 'storage node host-1-mydisk is only for a trial'");
}

#[test]
fn disks_and_machines_are_replaced_without_losing_data() {
    let machines = Machines::start(4);
    let [one, two, three, four] = machines.all() else { unreachable!() };
    let token = install(&machines);
    assert_refused(three, "quoin leave --yes", "has 3 copies");

    let known = json_of(two, &format!("disk add {}", two.disks()[0]));
    let node = known["node"].as_str().unwrap();
    let replace = format!("quoin disk add {} --replace {node}", two.add_disk(DISK_BYTES));
    assert_refused(two, &replace, "may still be needed");
    two.sh(&format!("quoin disk replace {node}; {replace}")).ok();
    assert_whole(two);
    // The node's name now stands for the new disk, which must not be given up for the old one's sake.
    let old = format!("quoin disk add {}", two.disks()[0]);
    assert_refused(two, &format!("{old} --reuse"), &format!("is a former disk of {node}"));
    two.sh(&format!("{old} --erase --dry-run")).ok();

    assert_eq!(join(four, &token)["manager"], Value::Null);
    add_disk(four);
    assert_eq!(join(four, &token_of_name(two, "host-4"))["manager"], 4);
    assert_refused(two, "quoin leave --machine host-1 --yes", "is running");
    one.sh("quoin leave --yes").ok();
    assert_whole(four);

    join(one, &token_of_name(two, "host-1"));
    one.sh(&format!("quoin disk add {} --erase", one.disks()[0])).ok();
    three.kill();
    two.until("quoin leave --machine host-3 --yes");
    assert_whole(one);
}
