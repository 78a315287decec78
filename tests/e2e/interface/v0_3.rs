//! Runs the commands that came with 0.3.0, so that every field and metric shows.

use super::{attempt, check, check_all, words};
use crate::PATIENCE;
use quoin_e2e::command::binary;
use quoin_e2e::released::{Json, assert_includes};
use quoin_e2e::{Background, Cluster, Dev, Nbd, program, run, until};
use serde_json::{Value, json};
use std::fs;

const VOLUMES: &[(&str, &str)] = &[
    ("key generate", "--to DIR/keys/a"),
    ("key generate", "--to DIR/keys/b"),
    ("volume create", "secret --size 1MiB --copies 1 --encrypt a"),
    ("volume rewrap", "secret --key b"),
    ("volume rewrap --from-key", "b --key a"),
    ("volume create", "log --size 1MiB --copies 1"),
    ("volume rename", "log wal"),
    ("volume set-copies", "wal 1"),
    ("snapshot create", "db first"),
    ("snapshot hold", "db first audit"),
    ("snapshot export", "db@first --to DIR/snapshot.raw"),
    ("csi manifest", "db@first"),
    ("volume create", "clone --from db@first"),
    ("volume show", "db"),
    ("snapshot release", "db first audit"),
    ("volume flatten", "clone"),
    ("node label", "node-3 pair=yes"),
    ("node label", "node-4 pair=yes"),
    ("volume create", "fragile --size 1MiB --copies 2 --on pair=yes"),
    ("gateway list", ""),
    ("support-bundle", "--to DIR/bundle.tar.gz"),
];

const BACKUPS: &[(&str, &str)] = &[
    ("snapshot delete --group", "db both"),
    ("snapshot create", "secret first"),
    ("volume rollback", "secret first --yes"),
    ("policy set", "hourly --every 1h --keep last=1"),
    ("policy set", "daily --every 1d --keep daily=7 --repository local --check-every 1w --drill-every 1w"),
    ("volume set", "db --policy hourly,daily"),
    ("backup init", "--config DIR/config/mover-1.toml"),
    ("backup create", "db monday"),
    ("backup export", "db@monday --config DIR/config/mover-1.toml --to DIR/backup.raw"),
    ("backup check", "db@monday --config DIR/config/mover-1.toml"),
    ("backup restore", "db@monday --to restored"),
    ("backup restore --in-place", "db@monday --to wal --yes --wait"),
    ("volume create", "lost --size 1MiB --copies 1"),
    ("backup create", "lost last"),
    ("volume delete", "lost --yes --force"),
    ("backup restore --all", "--dry-run"),
    ("backup delete", "lost@last --yes"),
    ("backup drill", "db --gateway GATEWAY"),
    ("backup repair", "db"),
    ("backup jobs", "--all"),
    ("policy list", ""),
    ("policy show", "hourly"),
    ("policy prune", "hourly --dry-run"),
];

const IDENTITIES: &[(&str, &str)] = &[
    ("login", "DIR/token --identity DIR/ada.pem"),
    ("console login", "--url https://console.example.net --identity DIR/ada.pem"),
    ("identity list", ""),
    ("identity revoke", "read-only/ada"),
    ("identity require", ""),
    ("identity init", "--to DIR/new-ca.pem"),
];

const MOVES: &[(&str, &str)] = &[
    ("policy delete", "daily --yes"),
    ("standby promote", "standby --force --yes"),
    ("volume demote", "wal"),
    ("volume demote --undo", "wal --force"),
];

/// Leaves the cluster with all that has metrics: policies, backups, a standby, a refusal and a client with limits.
pub(super) fn build_up(dev: &Dev, json: &mut Json) -> Nbd {
    check(dev, json, "volume create", "db --size 1MiB --copies 1");
    check(dev, json, "volume limit", "db --iops 5000 --bandwidth 100MiB");
    let mut client = dev.try_nbd("db").unwrap();
    client.write_fua(0, &[1; 4096]).unwrap();
    check_all(dev, json, VOLUMES);
    json.check("snapshot create of a group", &attempt(dev, "snapshot create db wal both").ok().json());
    check_all(dev, json, BACKUPS);
    check_values(dev, json);
    let listed = attempt(dev, "backup list db").ok().json();
    check(
        dev,
        json,
        "standby create",
        &format!("db --to standby --series {}", text(&listed["backups"][0]["series"])),
    );
    check_identities(dev, json);
    check_server(dev, json, "console", "--listen 127.0.0.1:0");
    check_server(
        dev,
        json,
        "backup serve",
        "db@monday --config DIR/config/mover-1.toml --listen 127.0.0.1:0",
    );
    check_until(dev, json, "standby list", "", &["/standbys/0/backup"]);
    check_until(dev, json, "volume show", "db", &["/attachment/client_list/0"]);
    check_until(dev, json, "status", "", &["/movers/0/repositories/0"]);
    client.write_fua(4096, &[2; 4096]).unwrap();
    client.read(0, 4096).unwrap();
    check_until(
        dev,
        json,
        "volume why-slow",
        "db",
        &["/figures/recent/copies/0", "/slowest/0/stage_us", "/nodes/0/busiest_volumes/0"],
    );
    check_until(dev, json, "top", "--once", &["/volumes/0/gateway_processor"]);
    check_until(dev, json, "top", "--once --nodes", &["/nodes/0/processor"]);
    client
}

/// Fields whose values no other test looks at.
fn check_values(dev: &Dev, json: &mut Json) {
    let kept = check(dev, json, "volume create", "kept --size 1MiB --copies 1");
    let mut prints = |command: &str, arguments: &str, expected: Value| {
        assert_includes(&check(dev, json, command, arguments), &expected);
    };
    prints("backup create", "kept whole", json!({ "done_bytes": 1_048_576, "total_bytes": 1_048_576 }));
    prints("quota overcommit", "900%", json!({ "overcommit_percent": 900 }));
    prints("quota overcommit", "none", json!({ "overcommit_percent": null }));
    prints(
        "quota set",
        "wal 1GiB",
        json!({ "quotas": [{ "limit_bytes": 1_073_741_824, "used_bytes": 1_048_576 }] }),
    );
    let terms = "long --every 1d --at 02:00 --prefix none/ --group --keep hourly=1,weekly=2,monthly=3,yearly=4,within=2d";
    let keep = json!({ "hourly": 1, "weekly": 2, "monthly": 3, "yearly": 4, "within_seconds": 172_800 });
    prints("policy set", terms, json!({ "every_seconds": 86_400, "at": "02:00", "keep": keep }));

    check(dev, json, "snapshot create", "kept@first");
    let deleted = check(dev, json, "volume delete", "kept --yes --keep-snapshots");
    assert_eq!(deleted["retained_as"], format!("kept~{}", kept["id"]));
}

/// Repeats a command until it succeeds and has values at these JSON pointers, and checks that output.
#[track_caller]
pub(super) fn check_until(
    dev: &Dev,
    json: &mut Json,
    command: &str,
    arguments: &str,
    pointers: &[&str],
) -> Value {
    let output = until(&format!("`{command}` to succeed with {pointers:?}"), PATIENCE, || {
        let ran = attempt(dev, &format!("{command} {arguments}"));
        let has = |pointer: &&str| ran.json().pointer(pointer).is_some_and(|value| !value.is_null());
        if ran.code == Some(0) && pointers.iter().all(has) { Ok(ran.json()) } else { Err(format!("{ran:?}")) }
    });
    json.check(command, &output);
    output
}

fn text(value: &Value) -> &str {
    value.as_str().expect("a string")
}

fn check_identities(dev: &Dev, json: &mut Json) {
    let unused = check(dev, json, "token create", "--role gateway");
    check(dev, json, "token list", "");
    check(dev, json, "token delete", text(&unused["id"]));
    let token = check(dev, json, "token create", "--role read-only --name ada");
    fs::write(dev.dir().join("token"), text(&token["token"])).unwrap();
    check_all(dev, json, IDENTITIES);
    attempt(dev, "volume list --identity DIR/ada.pem").code(1);
    let token = check(dev, json, "token create", "--role admin --name bob");
    fs::write(dev.dir().join("token"), text(&token["token"])).unwrap();
    check(dev, json, "login", "DIR/token --identity DIR/bob.pem");
}

/// Checks the first line of a command that runs until it is stopped.
fn check_server(dev: &Dev, json: &mut Json, command: &str, arguments: &str) {
    let path = dev.beside(command);
    let mut shell = program("sh", &["-c", r#"exec "$@" >"$0""#]);
    shell.arg(&path).arg(binary()).args(words(dev, &format!("{command} {arguments}")));
    shell.env("QUOIN_MANAGER", dev.managers()).env("QUOIN_IDENTITY", dev.identity().expect("it is secure"));
    let _server = Background::start(&mut shell);
    let line: Value = until(command, PATIENCE, || {
        serde_json::from_str(&fs::read_to_string(&path).unwrap_or_default())
            .map_err(|error| error.to_string())
    });
    json.check(command, &line);
}

/// Promotes the standby, removes a pin, and replaces the CA.
pub(super) fn wind_down(dev: &Dev, json: &mut Json) {
    until_pins(dev, 1);
    let listed = check(dev, json, "backup list", "db");
    let copy = |from: &str, to: &str| {
        run(program("cp", &["-rT", from, to]).current_dir(dev.dir()), PATIENCE).ok();
    };
    copy("backups/pins", "pins");
    check_all(dev, json, MOVES);
    check_until(dev, json, "standby dismiss", "db", &[]);
    until_pins(dev, 0);
    // Now the standby's pin looks like one that a lost cluster has left behind.
    copy("pins", "backups/pins");
    let pin = &listed["pins"][0];
    check(dev, json, "backup unpin", &format!("{}/{} --yes", text(&pin["series"]), text(&pin["id"])));

    let cas =
        ["config/ca.pem", "new-ca.pem"].map(|file| dev.dir().join(file).display().to_string()).join(",");
    dev.restart_with("cluster-manager-1", "ca", Some(&format!("'{cas}'")));
    let rotated = check_until(dev, json, "identity rotate-ca", &format!("--identity {cas}"), &[]);
    assert_eq!(rotated["must_log_in"], json!(["admin/bob"]));
    fs::rename(dev.dir().join("new-ca.pem"), dev.dir().join("config/ca.pem")).unwrap();
}

fn until_pins(dev: &Dev, count: usize) {
    until(&format!("{count} pins to be left"), PATIENCE, || {
        let listed = dev.json(&["backup", "list", "db"]);
        if listed["pins"].as_array().map(Vec::len) == Some(count) { Ok(()) } else { Err(listed.to_string()) }
    });
}

/// Runs the commands that need something to be lost. `node-4` must have been stopped.
pub(super) fn check_losses(dev: &Dev, json: &mut Json) {
    fs::remove_dir_all(dev.dir().join("backups/data")).unwrap();
    json.check(
        "backup check",
        &attempt(dev, "backup check db@monday --config DIR/config/mover-1.toml").code(5).json(),
    );
    // With a file in place of the repository, a job stays pending.
    fs::rename(dev.dir().join("backups"), dev.beside("backups")).unwrap();
    fs::write(dev.dir().join("backups"), "").unwrap();
    let job = check(dev, json, "backup create", "db@first --repository local --no-wait");
    check(dev, json, "backup cancel", &job["job"].to_string());
    dev.control("stop", "gateway-1").ok();
    check(dev, json, "volume detach", "vol1 --yes");
    check(dev, json, "gateway forget", "gateway-1 --yes");
    check_until(dev, json, "volume salvage", "fragile --dry-run", &["/segments/0"]);
    check_until(dev, json, "status", "", &["/findings/0"]);
}
