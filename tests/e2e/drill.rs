//! `quoin drill` on a secure dev cluster. `fleet` tests its decisions, and `checked_load` its checker.

use crate::PATIENCE;
use quoin_e2e::nbdkit::Nbdkit;
use quoin_e2e::processes::{self, Signal};
use quoin_e2e::{Background, Cluster, Dev, program, quoin, run, until};
use serde_json::{Value, json};
use std::fs::{self, File};
use std::os::unix::fs::{FileExt, symlink};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const DRILL_MAX: Duration = Duration::from_secs(400);
const SMALL: &str = "--size 4MiB --iops 100";

fn start(options: &[&str]) -> Dev {
    let dev = Dev::start(options);
    symlink(dev.dir(), dev.beside("quoin-dev")).unwrap();
    dev
}

/// The command finds the managers, the gateway and its identity as in the quick start.
fn drill(dev: &Dev, flags: &str) -> Command {
    let mut command = quoin(&["drill", "--output", "json"]);
    command.args(flags.split(' ')).current_dir(dev.beside(""));
    command
}

/// Starts a drill, and waits until it has said these words.
fn until_said(dev: &Dev, command: &mut Command, words: &str) -> Background {
    let file = dev.beside("said.txt");
    let mut drill = Background::start_with_stderr(command, File::create(&file).unwrap());
    until(words, DRILL_MAX, || {
        // In this order, so that a drill may end right after these words.
        let is_running = drill.is_running();
        let text = fs::read_to_string(&file).unwrap();
        assert!(is_running || text.contains(words), "{text}");
        if text.contains(words) { Ok(()) } else { Err(text) }
    });
    drill
}

fn column(list: &Value, field: &str) -> Value {
    list.as_array().unwrap().iter().map(|one| one[field].clone()).collect()
}

#[track_caller]
fn assert_ends(report: &Value, verdict: &str, words: &str) {
    assert!(report["verdict"] == verdict && report["problems"].to_string().contains(words), "{report:#}");
}

fn until_cleaned_up(dev: &Dev) {
    until("the drill's volumes to go", PATIENCE, || {
        let names = column(&dev.try_status()?["volumes"], "name");
        if names == json!(["vol1"]) { Ok(()) } else { Err(names.to_string()) }
    });
}

fn until_more_is_flushed(record: &Path) {
    let lines = || fs::read_to_string(record).map_or(0, |text| text.lines().count());
    let enough = lines() + 5;
    until("flushes", PATIENCE, || if lines() >= enough { Ok(()) } else { Err(lines().to_string()) });
}

#[test]
fn a_good_cluster_passes_every_fault() {
    let dev = start(&["--managers", "3", "--nodes", "4"]);
    let machines = "node-1,node-4,manager-1,manager-2,manager-3,gateway-1";
    let flags = format!("{SMALL} --faults dev --yes --machines {machines}");
    let report = run(&mut drill(&dev, &flags), DRILL_MAX).ok().json();
    let steps = report["steps"].as_array().unwrap();
    assert_eq!(column(&report["steps"], "data"), json!(vec!["right"; 9]), "{report:#}");
    assert_eq!(column(&report["steps"], "unexpected_disconnects"), json!(vec![0; 9]), "{report:#}");
    assert_eq!(steps[3]["step"], "move a copy");
    let frozen =
        json!({ "kind": "freeze", "machine": "node-4", "member": "storage-node/node-4", "noticed": true });
    assert_eq!(steps[5]["fault"], frozen);
    for step in &steps[4..] {
        assert!(
            step["longest_request_ms"].as_f64() > Some(0.0) && step["healthy_after_ms"].is_number(),
            "{step}"
        );
    }
    assert!(report["verdict"] == "passed" && report["copies"] == 3 && report["requests"].as_u64() > Some(0));
    until_cleaned_up(&dev);
    dev.quoin(&["node", "maintenance", "node-2", "--for", "1m"]).ok();
}

#[test]
fn a_pass_names_what_was_left_out() {
    let dev = start(&["--nodes", "6"]);
    dev.quoin(&["node", "cordon", "node-6"]).ok();
    let mut command = quoin(&["drill", "--step-time=1s", "--run=sleep 600"]);
    let text = run(command.args(SMALL.split(' ')).current_dir(dev.beside("")), DRILL_MAX).ok().stdout;
    for words in
        ["not tested: node-6 (cordoned", "--run was stopped", "passed in part: ", "5 of 6 disks tested"]
    {
        assert!(text.contains(words), "{text}");
    }
}

#[test]
fn a_drill_that_proves_nothing_does_not_pass() {
    let dev = start(&[]);
    let refusal = |flags: &str, code| run(&mut drill(&dev, flags), PATIENCE).code(code).stderr;
    assert!(refusal("--faults dev", 1).contains("not confirmed"));
    assert!(refusal("--faults ./missing --yes", 2).contains("no executable"));
    assert!(refusal("--faults dev --machines host-9", 3).contains("no machine host-9"));

    let flags = format!("{SMALL} --step-time 1s --yes --faults true --machines gateway-1");
    let report = run(&mut drill(&dev, &flags), DRILL_MAX).code(1).json();
    assert_ends(&report, "inconclusive", "gateway-1 was not restarted");
    assert_eq!(report["steps"][3]["step"], "rebuild a copy");
    assert!(report["steps"][4]["skipped"].as_str().unwrap().contains("--machines"), "{report:#}");

    let own_load = r#"echo "$NBD_URI" >uri; exit 7"#;
    assert_ends(
        &run(drill(&dev, SMALL).args(["--run", own_load]), DRILL_MAX).code(1).json(),
        "failed",
        "--run",
    );
    assert!(fs::read_to_string(dev.beside("uri")).unwrap().contains("-run"));

    let running =
        until_said(&dev, drill(&dev, SMALL).args(["--step-time=5m", "--run=echo begun; sleep 600"]), "begun");
    processes::send(running.pid(), Signal::INT);
    assert_ends(&running.finish(PATIENCE).code(1).json(), "inconclusive", "interrupted");
    until_cleaned_up(&dev);

    dev.quoin(&["status", "--wait"]).ok();
    let killed = Background::start(&mut drill(&dev, &format!("{SMALL} --faults dev --kinds freeze --yes")));
    until("the freeze", DRILL_MAX, || {
        if dev.output().contains("is frozen") { Ok(()) } else { Err(dev.output()) }
    });
    drop(killed);
    until("the thaw", PATIENCE, || quoin_e2e::http::get(dev.admin("storage-node-1"), "/healthz").map(drop));
    dev.quoin(&["status", "--wait"]).ok();

    dev.kill_node(3);
    assert!(refusal("--faults dev --yes", 4).contains("needs a healthy cluster"));
}

/// Changes every block with data, but not its checksum, by adding the polynomial of CRC-32.
fn falsify(data: &Path) {
    let file = File::options().read(true).write(true).open(data).unwrap();
    let mut block = [0; 4096];
    for offset in (0..file.metadata().unwrap().len().min(256 << 20)).step_by(block.len()) {
        file.read_exact_at(&mut block, offset).unwrap();
        if block != [0; 4096] {
            let checksum = crc32fast::hash(&block);
            block[100..]
                .iter_mut()
                .zip([0x41, 0x06, 0x71, 0xdb, 0x01])
                .for_each(|(byte, mask)| *byte ^= mask);
            assert_eq!(crc32fast::hash(&block), checksum);
            file.write_all_at(&block, offset).unwrap();
        }
    }
}

#[test]
fn a_copy_that_differs_is_named_and_kept() {
    let dev = start(&[]);
    let flags = "--size 64MiB --iops 200 --step-time 1s --faults ask --kinds kill --machines node-2 --yes";
    let running = until_said(&dev, &mut drill(&dev, flags), "Now kill storage node node-2");
    dev.control("stop", "storage-node-2").ok();
    falsify(&dev.dir().join("data/storage-node-2/data"));
    dev.control("start", "storage-node-2").ok();
    let report = running.finish(DRILL_MAX).code(5).json();
    assert_ends(&report, "wrong_data", "differs on node-2");
    assert!(Path::new(report["history_file"].as_str().unwrap()).exists());
    let kept = dev.json(&["volume", "show", report["kept_volume"].as_str().unwrap()]);
    assert_eq!(kept["labels"], json!({ "quoin.io/drill": "true" }));
}

#[test]
fn a_power_cut_names_the_disk_that_has_lost_flushed_writes() {
    let mut dev = start(&[]);
    let running =
        until_said(&dev, &mut drill(&dev, "--size 4MiB --power-cut good --machines node-1"), "cut the power");
    dev.kill("gateway-1");
    running.finish(PATIENCE).code(1);
    assert!(!dev.beside("good").exists(), "no disk has lost power");
    dev.quoin(&["status", "--wait"]).ok();

    let running =
        until_said(&dev, &mut drill(&dev, "--size 4MiB --power-cut good --machines node-1"), "cut the power");
    dev.control("kill", "storage-node-1").ok();
    let cut = running.finish(PATIENCE).ok().json();
    assert_eq!(cut["stopped_nodes"], json!(["node-1"]));
    dev.control("start", "storage-node-1").ok();
    let report = run(&mut drill(&dev, "--verify good"), DRILL_MAX).ok().json();
    assert!(report["volumes"][0]["flushed_writes"].as_u64() > Some(0), "{report:#}");
    until_cleaned_up(&dev);

    // The disk of node-2 goes back to an earlier moment, as if its cache were lost.
    let running =
        until_said(&dev, &mut drill(&dev, "--size 4MiB --power-cut bad --machines node-2"), "cut the power");
    let disk = dev.dir().join("data/storage-node-2");
    let earlier = dev.beside("earlier");
    dev.signal("storage-node-2", Signal::STOP);
    run(program("cp", &["-a"]).arg(&disk).arg(&earlier), PATIENCE).ok();
    dev.signal("storage-node-2", Signal::CONT);
    until_more_is_flushed(&dev.beside("bad.1"));
    dev.kill_everything();
    running.finish(PATIENCE).ok();
    fs::remove_dir_all(&disk).unwrap();
    fs::rename(&earlier, &disk).unwrap();
    dev.start_again(&[]);
    let report = run(&mut drill(&dev, "--verify bad"), DRILL_MAX).code(5).json();
    assert_ends(&report, "wrong_data", "node-2 does not honour flushes");
    assert_eq!(column(&report["volumes"], "data"), json!(["wrong", "right"]), "a majority hides the loss");
}

#[test]
fn any_server_can_be_checked() {
    let dir = tempfile::tempdir().unwrap();
    let image = dir.path().join("image");
    let erase = || File::create(&image).unwrap().set_len(4 << 20).unwrap();
    let on = |server: &Nbdkit, flag: &str| {
        let mut command = quoin(&["drill", "--uri", &server.uri(), flag]);
        command.current_dir(dir.path());
        command
    };
    erase();
    let server = Nbdkit::plain(&image);
    run(&mut on(&server, "--step-time=1s"), PATIENCE).ok();
    assert!(run(&mut on(&server, "--step-time=1s"), PATIENCE).code(1).stderr.contains("not empty"));
    drop(server);

    erase();
    let server = Nbdkit::ignoring_flushes(&image);
    let running = Background::start(&mut on(&server, "--power-cut=record"));
    until_more_is_flushed(&dir.path().join("record"));
    drop(server);
    running.finish(PATIENCE).ok();
    run(&mut on(&Nbdkit::plain(&image), "--verify=record"), PATIENCE).code(5);
}
