//! Scripts and monitoring that were written for released versions still find everything: JSON, the admin ports, and
//! text without colours.

mod v0_3;
mod v0_4;

use crate::PATIENCE;
use quoin_e2e::command::binary;
use quoin_e2e::released::{self, Json};
use quoin_e2e::{Cluster, Dev, Ran, console, http, program, quoin, run, until};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;

/// Commands and their arguments, in an order in which all of them succeed.
const COMMANDS: [(&str, &str); 13] = [
    ("volume create", "pair --size 64MiB --replicas 2 --min-replicas 1"),
    ("volume resize", "pair --size 128MiB"),
    ("volume abort-change", "pair"),
    ("volume create", "gone --size 64MiB"),
    ("volume delete", "gone --yes --force"),
    ("snapshot create", "vol1 first"),
    ("snapshot list", "vol1"),
    ("volume show", "vol1"),
    ("volume list", ""),
    ("node list", ""),
    ("status", ""),
    ("snapshot delete", "vol1 first"),
    // Without waiting, the output describes the change.
    ("volume set-replicas", "vol1 4 --no-wait"),
];

/// The same for the commands that came with 0.2.0.
const OPERATIONS: &[(&str, &str)] = &[
    ("status", "--wait"),
    ("volume show", "shared"),
    ("volume set", "vol1 --label a=b"),
    ("volume publish", "team/locked gateway-1"),
    ("volume unpublish", "team/locked"),
    ("volume hand-over", "shared --to gateway-1"),
    ("volume clear-reservations", "shared --force"),
    ("volume spread", "--no-wait"),
    ("node label", "node-4 ssd=true"),
    ("node cordon", "node-4"),
    ("node uncordon", "node-4"),
    ("node maintenance", "node-3 --for 1m --force"),
    ("node maintenance", "node-3 --end"),
    ("quota set", "a 1GiB"),
    ("quota list", ""),
    ("quota remove", "a"),
    ("quota overcommit", "none"),
    ("events", ""),
    ("manager list", ""),
    ("manager transfer-leader", "1"),
    ("node drain", "node-3 --no-wait"),
    ("disk replace", "node-3"),
];

#[test]
fn everything_that_released_versions_print_and_serve_is_there() {
    let dev = Dev::start(&["--nodes", "4", "--size", "64MiB", "--output", "json"]);
    dev.restart_with("gateway-1", "metrics_per_volume", Some("true"));
    // While a client is connected, the volume has an attachment.
    let client = until("the gateway", PATIENCE, || dev.try_nbd("vol1").map_err(|error| error.to_string()));
    let mut json = Json::read("json.txt");
    check_commands(&dev, &mut json);
    let limited = v0_3::build_up(&dev, &mut json);
    v0_4::build_up(&dev, &mut json);
    check_admin_ports(&dev);
    drop(limited);
    v0_3::wind_down(&dev, &mut json);
    check_colours(&dev);
    check_dev(&dev, &mut json);
    check_disk(&dev, &mut json);
    drop(client);
    v0_3::check_losses(&dev, &mut json);
    drop(dev);
    check_operations(&mut json);
    json.assert_filled_except(include_str!("may_be_empty.txt"));
    json.finish();
}

/// The cluster that 0.2.0 wrote has everything that these commands can show.
fn check_operations(json: &mut Json) {
    let mut dev = Dev::start_with("b35ac35/stopped.tar.zst", &["--size", "256MiB"]);
    let third = dev.managers().rsplit(',').next().unwrap().to_owned();
    check_all(&dev, json, OPERATIONS);
    dev.control("stop", "storage-node-3").ok();
    check(&dev, json, "node remove", "node-3 --yes");
    check(&dev, json, "manager add", &format!("3={third}"));
    check(&dev, json, "manager replace", &format!("3 --with {third}"));
    check(&dev, json, "manager remove", "3");
    dev.interrupt().ok();
    let dir = dev.dir().display().to_string();
    check(&dev, json, "manager recover", &format!("--data-dir {dir}/data/cluster-manager-1"));
    for node in [1, 2, 4] {
        check(&dev, json, "disk inventory", &format!("{dir}/data/storage-node-{node} --to {dir}/{node}"));
    }
    check(&dev, json, "manager rebuild", &format!("{dir}/1 {dir}/2 {dir}/4 --data-dir {dir}/new --id 1"));
}

/// The arguments for a line, in which `DIR` stands for the cluster's directory, and `GATEWAY` for its NBD address.
fn words(dev: &Dev, line: &str) -> Vec<String> {
    let expand = |word: &str| match word.strip_prefix("DIR/") {
        Some(path) => dev.dir().join(path).display().to_string(),
        None if word == "GATEWAY" => dev.nbd_address().to_string(),
        None => word.to_owned(),
    };
    line.split_whitespace().chain(["--output", "json"]).map(expand).collect()
}

#[track_caller]
fn attempt(dev: &Dev, line: &str) -> Ran {
    dev.quoin(&words(dev, line).iter().map(String::as_str).collect::<Vec<_>>())
}

#[track_caller]
fn check(dev: &Dev, json: &mut Json, command: &str, arguments: &str) -> Value {
    let output = attempt(dev, &format!("{command} {arguments}")).ok().json();
    json.check(command, &output);
    output
}

fn check_all(dev: &Dev, json: &mut Json, commands: &[(&str, &str)]) {
    for (command, arguments) in commands {
        check(dev, json, command, arguments);
    }
}

fn check_commands(dev: &Dev, json: &mut Json) {
    check_all(dev, json, &COMMANDS);
    let pair = dev.json(&["volume", "show", "pair"]);
    let holder = pair["segments"][0]["replicas"][0]["node"].to_string();
    json.check("node show", &dev.json(&["node", "show", &holder]));
    json.check("volume move", &dev.json(&["volume", "move", "pair", "--from", &holder, "--no-wait"]));
}

fn check_admin_ports(dev: &Dev) {
    let lines = released::lines("admin-ports.txt");
    let ready = printed_event(dev, "ready");
    let address = |role: &str| match role {
        "console" => console::address_in(ready["console"].as_str().expect("a link")),
        _ => dev.admin(&format!("{role}-1")),
    };
    // Some metrics only appear with the next heartbeat.
    until("all paths and metrics to be served", PATIENCE, || {
        let (mut answers, mut missing) = (BTreeMap::new(), Vec::new());
        for line in &lines {
            let mut words = line.split(' ');
            let (role, path) = (words.next().expect("a role"), words.next().expect("a path"));
            let (code, text) =
                &*answers.entry((role, path)).or_insert_with(|| http::get(address(role), path).unwrap());
            let has = |metric: &str| {
                text.lines().any(|line| line.rsplit_once(' ').is_some_and(|(name, _)| fits(metric, name)))
            };
            if *code != 200 || !words.all(has) {
                missing.push(line);
            }
        }
        if missing.is_empty() { Ok(()) } else { Err(format!("{missing:#?}")) }
    });
}

/// Whether a metric with its labels is the one in the list, where `*` stands for any value.
fn fits(listed: &str, metric: &str) -> bool {
    let mut parts = metric.split('"');
    listed.split('"').all(|wanted| parts.next().is_some_and(|part| wanted == "*" || wanted == part))
        && parts.next().is_none()
}

/// On a terminal, which `script` provides, text is coloured unless `NO_COLOR` is set.
fn check_colours(dev: &Dev) {
    let line = format!("'{}' status --manager {}", binary().display(), dev.managers());
    let is_coloured = |no_color: &str| {
        let mut terminal = program("script", &["-qec", &line, "/dev/null"]);
        terminal.envs(dev.identity().map(|file| ("QUOIN_IDENTITY", file)));
        run(terminal.env("NO_COLOR", no_color), PATIENCE).ok().stdout.contains('\u{1b}')
    };
    assert!(is_coloured("") && !is_coloured("1"));
}

/// The first line of this kind that `quoin dev` has printed.
fn printed_event(dev: &Dev, event: &str) -> Value {
    let output = dev.output();
    let mut events = output.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    events.find(|line| line["event"] == event).expect("an event")
}

fn check_dev(dev: &Dev, json: &mut Json) {
    let state = fs::read_to_string(dev.dir().join("cluster.json")).unwrap();
    json.check("cluster.json", &serde_json::from_str(&state).unwrap());
    for event in ["progress", "ready"] {
        json.check(&format!("dev {event}"), &printed_event(dev, event));
    }
    let dir = dev.dir().display().to_string();
    for action in ["kill", "start", "stop"] {
        let mut command = quoin(&["dev", action, "storage-node-4", "--dir", &dir, "--output", "json"]);
        json.check(&format!("dev {action}"), &run(&mut command, PATIENCE).ok().json());
    }
}

/// Examines the disk of the storage node that [`check_dev`] has stopped, before and after it is damaged.
fn check_disk(dev: &Dev, json: &mut Json) {
    let disk = dev.dir().join("data/storage-node-4");
    let examine = || run(quoin(&["disk", "check", "--output", "json"]).arg(&disk), PATIENCE);
    json.check("disk check", &examine().ok().json());
    let superblock = disk.join("superblock");
    let mut bytes = fs::read(&superblock).unwrap();
    bytes[20] ^= 1;
    fs::write(&superblock, bytes).unwrap();
    let damaged = examine().code(5);
    json.check("disk check", &damaged.json());
    json.check("errors", &serde_json::from_str(&damaged.stderr).unwrap());
}
