//! Damage shows without anybody looking for it, and one file comes back with one command. `fleet` tests the schedule.

use super::mover::{export, until_status_says};
use super::policies::{flip, leader_has, objects, run};
use super::write;
use crate::PATIENCE;
use quoin_e2e::guest::{Guest, HOST, access};
use quoin_e2e::manual::example;
use quoin_e2e::{Cluster, Dev, until};
use serde_json::Value;
use std::fs;

fn until_marks(dev: &Dev, wanted: &[bool]) {
    until("the marks", PATIENCE, || {
        let listed = dev.try_json(&["backup", "list", "db"])?;
        let marks =
            Vec::from_iter(listed["backups"].as_array().unwrap().iter().map(|one| one["damaged"] == true));
        if marks == wanted { Ok(()) } else { Err(listed.to_string()) }
    });
}

#[test]
fn a_flipped_bit_is_named_and_healed_and_what_stays_damaged_can_be_dismissed() {
    let dev = Dev::start(&["--size", "1MiB"]);
    run(&dev, "volume create db --size 8MiB");
    let mut content = vec![0; 8 << 20];
    write(&mut dev.try_nbd("db").unwrap(), &mut content, 0..100, 1);
    run(&dev, "policy set nightly --every 366d --keep 9 --prefix db --repository local");
    until_marks(&dev, &[false]);
    assert_eq!(run(&dev, "policy run nightly")["volumes"], 1);
    assert_eq!(run(&dev, "backup list db")["backups"].as_array().unwrap().len(), 2);
    let repository = until("the first reading", PATIENCE, || match dev.status()["repositories"][0].take() {
        read if read["unmeasured_series"] == 0 => Ok(read),
        other => Err(other.to_string()),
    });
    assert_eq!(repository["read_back_period_seconds"], 30 * 86_400);
    assert_eq!(leader_has(&dev, "quoin_manager_backup_repository_unwritable{repository=\"local\"}"), 0.0);

    // The repository's table is the last in the file.
    let settings = dev.dir().join("config/mover-1.toml");
    fs::write(&settings, fs::read_to_string(&settings).unwrap() + "read_back_every = '2s'\n").unwrap();
    flip(&objects(&dev, "data")[0]);
    dev.control("stop", "mover-1").ok();
    until_status_says(&dev, "no mover has repository local, so policy nightly makes no backups");
    dev.control("start", "mover-1").ok();
    until_marks(&dev, &[true, true, false]);
    assert!(export(&dev, "db@latest") == content);
    until_status_says(&dev, "2 backups of db in repository local are damaged");
    assert!(dev.quoin(&["status", "--check"]).code(1).stdout.contains("damaged"));

    let dismiss = example("docs/backups/testing-backups.md", "quoin dismiss");
    dev.quoin(&Vec::from_iter(dismiss.split_whitespace().skip(1))).ok();
    assert_eq!(dev.status()["problems"], Value::Array(Vec::new()));
}

/// The movers' addresses are on this machine's loopback, so the guest forwards that port.
const ONE_FILE: &str = r#"
socat TCP-LISTEN:$MOVER,bind=127.0.0.1,fork TCP:$HOST:$MOVER &
insmod /modules/nbd.ko
mkdir -p /mnt/db; cd /tmp
quoin mount db /mnt/db
echo monday >/mnt/db/FILE; echo WRITTEN; read -r heard
echo tuesday >/mnt/db/FILE; echo WRITTEN; read -r heard
rm /mnt/db/FILE
MANUAL
echo "LATEST $(cat FILE)"
quoin mount db@monday /mnt/old
if touch /mnt/old/new 2>/dev/null; then exit 1; fi
echo "SNAPSHOT $(cat /mnt/old/FILE)"
quoin umount db@monday
echo "UNKNOWN $(quoin mount db@friday /mnt/old 2>&1 | head -1)"
echo "DELETE $(quoin volume delete vol1 --yes 2>&1 | head -1)"
quoin umount /mnt/db
"#;

#[test]
fn a_machine_with_the_rights_of_a_gateway_gets_one_file_from_a_backup_or_a_snapshot() {
    let dev = Dev::start(&["--size", "1MiB"]);
    run(&dev, "volume create db --size 32MiB");
    let status = dev.status();
    let (_, mover) = status["movers"][0]["address"].as_str().unwrap().rsplit_once(':').unwrap();
    let access = access(&dev.managers(), &dev.dir().join("config/gateway-1.pem"));
    let script = ONE_FILE.replace("MANUAL", &example("docs/backups/restore.md", "quoin mount"));
    let gateway = dev.nbd_address().port();
    let mut guest = Guest::boot(&format!(
        "{access}export QUOIN_GATEWAY={HOST}:{gateway} HOST={HOST} MOVER={mover}\n{script}"
    ));
    for command in ["snapshot create db monday", "backup create db"] {
        guest.line("WRITTEN", 2 * PATIENCE);
        run(&dev, command);
        guest.say("done");
    }
    assert_eq!([guest.line("LATEST", PATIENCE), guest.line("SNAPSHOT", PATIENCE)], ["tuesday", "monday"]);
    assert!(
        guest
            .line("UNKNOWN", PATIENCE)
            .contains("no snapshot friday, and the repository has no backup db@friday")
    );
    assert!(guest.line("DELETE", PATIENCE).contains("may only delete the temporary volumes"));
    guest.finish(PATIENCE);
    until("the temporary volumes and the pin to go", PATIENCE, || {
        let left = format!(
            "{}{}",
            dev.quoin(&["volume", "list", "--all"]).stdout,
            dev.try_json(&["backup", "list"])?["pins"]
        );
        if left.contains("mounted") { Err(left) } else { Ok(()) }
    });
}
