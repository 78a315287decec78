//! Drills. `fleet` tests their schedule, and the managers' deletion of what a killed one leaves.

use super::mover::until_status_says;
use super::policies::{flip, leader_has, objects, until_backups};
use super::{EXTENT, write};
use crate::PATIENCE;
use quoin_e2e::guest::{Guest, HOST, access};
use quoin_e2e::manual::{example, shell};
use quoin_e2e::processes::{self, Signal};
use quoin_e2e::{Background, Cluster, Dev, Ran, keys, run, until};
use serde_json::Value;
use std::fs;
use std::process::Command;

fn command(dev: &Dev, arguments: &[&str]) -> Command {
    let mut command = dev.command(&["backup", "drill", "--output", "json"]);
    command.args(["--gateway", &dev.nbd_address().to_string()]).args(arguments).current_dir(dev.beside(""));
    command
}

pub(super) fn drill(dev: &Dev, arguments: &[&str]) -> Ran {
    run(&mut command(dev, arguments), PATIENCE)
}

fn drills(ran: &Ran) -> Vec<Value> {
    ran.json()["drills"].as_array().unwrap().clone()
}

fn figure(dev: &Dev, name: &str) -> f64 {
    leader_has(dev, &format!(r#"quoin_manager_backup_{name}{{repository="local"}}"#))
}

fn until_cleaned_up(dev: &Dev) {
    until("the volume and its pin to go", PATIENCE, || {
        let left = dev.quoin(&["volume", "list"]).answered()?.stdout
            + &dev.quoin(&["backup", "list"]).answered()?.stdout;
        if left.contains("drill-") { Err(left) } else { Ok(()) }
    });
}

#[test]
fn a_drill_reads_a_sample_proves_the_key_and_runs_a_check_on_the_backups_data() {
    let dev = Dev::start(&["--size", "1MiB"]);
    keys::provide(&dev.dir().join("keys"), &["tenant"]);
    dev.quoin(&["volume", "create", "team/db", "--size", "16MiB", "--encrypt", "tenant"]).ok();
    let (mut nbd, mut content) = (dev.try_nbd("team/db").unwrap(), vec![0; 16 << 20]);
    write(&mut nbd, &mut content, 100..200, 1);
    dev.quoin(&["backup", "create", "team/db", "monday"]).ok();
    write(&mut nbd, &mut vec![0; 16 << 20], 0..200, 2);

    let check = r#"nbdcopy "$NBD_URI" copy; echo "$VOLUME $BACKUP""#;
    let ran = drill(&dev, &["team/db", "--sample", "10%", "--run", check]).ok();
    let passed = &drills(&ran)[0];
    assert!(fs::read(dev.beside("copy")).unwrap() == content && ran.stderr.contains("team/db monday"));
    assert!([10 * EXTENT, 11 * EXTENT].contains(&passed["verified_bytes"].as_u64().unwrap()), "{passed}");
    assert!(["restore_ms", "verify_ms", "run_ms"].iter().all(|step| passed[step].is_u64()), "{passed}");
    leader_has(&dev, r#"quoin_manager_backup_drill_age_seconds{volume="team/db",repository="local"}"#);
    until_cleaned_up(&dev);

    // No other gateway may open the drill's volume.
    let gateway = dev.json(&["gateway", "list"])["gateways"][0]["id"].as_str().unwrap().to_owned();
    let is_reserved = format!(r#""$QUOIN" volume list --label quoin.io/mounted-by={gateway} | grep drill-"#);
    let mut reserved = command(&dev, &["team/db", "--run", &is_reserved]);
    let program = reserved.get_program().to_owned();
    run(reserved.env("QUOIN", program), PATIENCE).ok();

    // Neither the caller's `DEVICE` nor the command's text gets any further.
    let mut failing =
        command(&dev, &["team/db", "--run", r#"test "${DEVICE-}" = inherited || exit 7 # password"#]);
    assert!(run(failing.env("DEVICE", "inherited"), PATIENCE).code(1).stderr.contains("exit status: 7"));
    until_status_says(&dev, "the drill of backup team/db@monday in repository local has failed: your check");
    assert!(!dev.json(&["events"]).to_string().contains("password"));
    assert_eq!(figure(&dev, "drills_failed"), 1.0);
    drill(&dev, &["team/db@monday"]).ok();
    assert_eq!(figure(&dev, "drills_failed"), 0.0);
    let hung = drill(&dev, &["team/db", "--run", "sleep 600", "--check-timeout", "1s"]).code(1);
    assert!(hung.stderr.contains("did not end within"), "{hung:?}");
    // With or without a disk, this must not pass.
    drill(&dev, &["team/db", "--run", "true $DEVICE | cat; test -z ${DEVICE-}"]).code(1);
    drill(&dev, &["team/db@sunday"]).code(3);
    drill(&dev, &["team/db", "--run", " "]).code(2);

    drop(nbd);
    fs::remove_file(dev.dir().join("keys/tenant")).unwrap();
    let failed = &drills(&drill(&dev, &["team/db"]).code(1))[0];
    assert!(
        failed["error"].as_str().unwrap().contains("tenant") && failed["restore_ms"].is_null(),
        "{failed}"
    );
    until_cleaned_up(&dev);
}

#[test]
fn a_policys_drills_are_made_when_they_are_due_and_damage_that_they_find_is_mended() {
    let dev = Dev::start(&["--size", "16MiB"]);
    write(&mut dev.nbd(), &mut vec![0; 16 << 20], 0..20, 1);
    let terms = ["--every=366d", "--keep=1", "--prefix=vol", "--repository=local", "--drill-every=7d"];
    dev.quoin(&[&["policy", "set", "rare"], &terms[..]].concat()).ok();
    let due = || drill(&dev, &["--policy", "rare", "--sample", "100%"]);
    let first =
        until("a drill to be due", PATIENCE, || drills(&due().answered()?).pop().ok_or_else(String::new));
    assert_eq!((&first["volume"], &first["verified_bytes"]), (&"vol1".into(), &(20 * EXTENT).into()));
    assert!(drills(&due().ok()).is_empty());
    drill(&dev, &["--policy", "other"]).code(3);

    let damaged = dev.json(&["backup", "list"])["backups"][0]["id"].take();
    flip(&objects(&dev, "data")[0]);
    let said = drill(&dev, &["vol1"]).code(5).stderr;
    assert!(said.contains("the object data/") && said.contains("is damaged"), "{said}");
    until_backups(&dev, |all| matches!(all, [only] if only["id"] != damaged && only["damaged"] == false));
    assert_eq!(drills(&due().ok()).len(), 1);
    assert_eq!(figure(&dev, "drills_failed"), 0.0);
    until_cleaned_up(&dev);
}

#[test]
fn a_drill_that_is_interrupted_or_killed_leaves_no_process_no_client_and_no_result() {
    let dev = Dev::start(&["--size", "1MiB"]);
    dev.quoin(&["backup", "create", "vol1"]).ok();
    let end_with = |signal| {
        let check = "trap 'touch trapped; exit' TERM; sleep 600 & echo $! >new; mv new pid; wait";
        let running = Background::start(&mut command(&dev, &["vol1", "--run", check]));
        let pid = until("the check to run", PATIENCE, || {
            fs::read_to_string(dev.beside("pid")).map_err(|error| error.to_string())
        });
        fs::remove_file(dev.beside("pid")).unwrap();
        processes::send(running.pid(), signal);
        processes::until_gone(pid.trim().parse().unwrap(), PATIENCE);
        running.finish(PATIENCE)
    };
    assert!(end_with(Signal::INT).code(1).stderr.contains("interrupted"));
    assert!(dev.beside("trapped").exists());
    until_cleaned_up(&dev);

    end_with(Signal::KILL);
    let volumes = dev.json(&["volume", "list", "--label", "quoin.io/temporary=true"]);
    let left = &volumes["volumes"][0];
    assert!(left["source"].is_object() && left["fill"].is_null(), "{volumes}");
    // That is refused while it has clients.
    dev.quoin(&["volume", "delete", left["name"].as_str().unwrap(), "--yes"]).ok();
    until_cleaned_up(&dev);
    assert!(!dev.json(&["events"]).to_string().contains("drill_"));
}

/// The movers' addresses are on this machine's loopback, so the guest forwards that port.
const WITH_DISK: &str = r#"
socat TCP-LISTEN:$MOVER,bind=127.0.0.1,fork TCP:$HOST:$MOVER &
insmod /modules/nbd.ko
mkdir -p /mnt/db
quoin mount db /mnt/db
echo hello >/mnt/db/greeting; sync
quoin backup create db
quoin umount /mnt/db
MANUAL
[ "$(cat /sys/block/nbd*/size | sort -u)" = 0 ]
echo PASSED
quoin backup drill db --run 'exec 3<$DEVICE; touch /tmp/open; sleep 600' &
until [ -e /tmp/open ]; do sleep 0.1; done
kill -KILL $!
until [ "$(cat /sys/block/nbd*/size | sort -u)" = 0 ]; do sleep 0.1; done
echo DETACHED
"#;

#[test]
fn the_manuals_check_passes_on_the_disk_of_a_mounted_filesystem_and_a_kill_detaches_that() {
    let dev = Dev::start(&["--size", "1MiB"]);
    dev.quoin(&["volume", "create", "db", "--size", "32MiB"]).ok();
    let status = dev.status();
    let (_, mover) = status["movers"][0]["address"].as_str().unwrap().rsplit_once(':').unwrap();
    let access = access(&dev.managers(), &dev.identity().unwrap());
    let gateway = dev.nbd_address().port();
    let script = WITH_DISK.replace("MANUAL", &example("docs/backups/testing-backups.md", "e2fsck"));
    let mut guest = Guest::boot(&format!(
        "{access}export QUOIN_GATEWAY={HOST}:{gateway} HOST={HOST} MOVER={mover}\n{script}"
    ));
    guest.line("PASSED", 2 * PATIENCE);
    guest.line("DETACHED", PATIENCE);
    guest.finish(PATIENCE);
}

#[test]
fn the_tutorial_backs_up_drills_and_restores() {
    let dev = Dev::start_open(&["--size", "1MiB"]);
    dev.quoin(&["volume", "create", "demo", "--size", "1GiB"]).ok();
    let mut content = vec![0; 1 << 20];
    write(&mut dev.try_nbd("demo").unwrap(), &mut content, 0..16, 1);
    let examples = ["backup create", "backup restore"].map(|text| example("docs/tutorial.md", text)).concat();
    let commands: Vec<&str> = examples.lines().filter_map(|line| line.strip_prefix("$ ")).collect();
    let addresses = format!("export QUOIN_MANAGER={} QUOIN_GATEWAY={}", dev.managers(), dev.nbd_address());
    let said = shell(&dev.beside(""), &format!("{addresses}\n{}", commands.join("\n")), PATIENCE).ok().stdout;
    for words in
        ["created backup demo@first", "demo@first has passed its drill", "again from backup demo@first"]
    {
        assert!(said.contains(words) && examples.contains(words), "{words}: {said}");
    }
    dev.quoin(&["volume", "show", "demo"]).code(3);
    assert!(dev.try_nbd("again").unwrap().read(0, 1 << 20).unwrap() == content);
}
