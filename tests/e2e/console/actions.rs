//! Every action, done in a browser and checked with the command line and a client.

use super::{logged_in, quoin};
use crate::PATIENCE;
use quoin_e2e::{Browser, Cluster, Dev, until};
use serde_json::{Value, json};

/// Fills in the form if there is one, expects the command, and confirms it.
#[track_caller]
fn carry_out(browser: &Browser, fields: &[(&str, &str)], command: &str, button: &str) {
    let (typed, fields): (Vec<_>, Vec<_>) = fields.iter().partition(|(label, _)| label.starts_with("Type "));
    fields.iter().for_each(|(label, text)| browser.fill(label, text));
    if !fields.is_empty() {
        browser.click("Continue");
    }
    browser.until_shown(command);
    typed.iter().for_each(|(label, text): &(&str, &str)| browser.fill(label, text));
    browser.click(button);
    until(&format!("the outcome of {command}"), PATIENCE, || {
        let shown = browser.until_shown("");
        if browser.try_script("return !!document.getElementById('outcome')")? == json!(true) {
            Ok(())
        } else {
            Err(shown)
        }
    });
    browser.check_log();
}

fn volume(dev: &Dev, name: &str) -> Value {
    dev.json(&["volume", "show", name])
}

fn fill(dev: &Dev, name: &str, byte: u8) {
    let mut nbd = until("a client", PATIENCE, || dev.try_nbd(name).map_err(|error| error.to_string()));
    nbd.write(0, &[byte; 4096]).unwrap();
    nbd.flush().unwrap();
}

fn first_byte(dev: &Dev, name: &str) -> u8 {
    until("a client", PATIENCE, || dev.try_nbd(name).map_err(|error| error.to_string()))
        .read(0, 4096)
        .unwrap()[0]
}

#[test]
fn a_volume_is_created_grown_cloned_rolled_back_restored_and_deleted() {
    let dev = Dev::start(&[]);
    let browser = logged_in(&dev);
    let (new_name, open_db) =
        ("Name of the new volume", || ["Volumes", "db"].map(|link| browser.click(link)));
    browser.click("Volumes");
    browser.click("Create a volume");
    browser.until_shown(new_name);
    browser.check("action-form");
    carry_out(
        &browser,
        &[(new_name, "db"), ("Size", "64MiB")],
        "quoin volume create db --size 64MiB",
        "Create a volume",
    );
    fill(&dev, "db", 1);
    open_db();
    browser.click("Grow");
    carry_out(&browser, &[("New size", "128MiB")], "quoin volume resize db --size 128MiB", "Grow a volume");
    assert_eq!(volume(&dev, "db")["size_bytes"], 128 << 20);
    browser.click("Change limits");
    carry_out(
        &browser,
        &[("Requests per second", "5000")],
        "quoin volume limit db --iops 5000 --bandwidth 0",
        "Limit a volume",
    );
    assert_eq!(volume(&dev, "db")["limits"]["iops"], 5000);

    browser.click("Take a snapshot");
    carry_out(
        &browser,
        &[("Name of the snapshot", "monday")],
        "quoin snapshot create db monday",
        "Take a snapshot",
    );
    fill(&dev, "db", 2);
    browser.click_in_row("monday", "Clone");
    carry_out(&browser, &[(new_name, "test")], "quoin volume create test --from db@monday", "Clone");
    assert_eq!(first_byte(&dev, "test"), 1);

    open_db();
    browser.click("Back up");
    browser.click("Continue");
    carry_out(&browser, &[], "quoin backup create db --repository", "Back up a volume");
    browser.click("Restore");
    carry_out(&browser, &[(new_name, "restored")], "quoin backup restore db@", "Restore a backup");
    assert_eq!(first_byte(&dev, "restored"), 2);

    open_db();
    quoin(&dev, "snapshot create db tuesday");
    browser.click_in_row("tuesday", "Delete");
    carry_out(
        &browser,
        &[("Type tuesday to confirm", "tuesday")],
        "quoin snapshot delete db tuesday",
        "Delete a snapshot",
    );
    assert!(!dev.quoin(&["snapshot", "list", "db"]).ok().stdout.contains("tuesday"));

    browser.click_in_row("monday", "Roll back");
    browser.fill("Type db to confirm", "dev");
    browser.check("action-review");
    browser.click("Roll back a volume");
    browser.until_shown("Nothing was changed");
    carry_out(
        &browser,
        &[("Type db to confirm", "db")],
        "quoin volume rollback db monday --yes",
        "Roll back a volume",
    );
    assert_eq!(first_byte(&dev, "db"), 1);

    browser.click("Volumes");
    browser.click("test");
    browser.click("Delete");
    carry_out(
        &browser,
        &[("Type test to confirm", "test")],
        "quoin volume delete test --id",
        "Delete a volume",
    );
    until("the volume to be gone", PATIENCE, || {
        let ran = dev.quoin(&["volume", "show", "test"]);
        if ran.code == Some(3) { Ok(()) } else { Err(ran.stdout) }
    });
}

#[test]
fn input_is_checked_and_clones_are_named_before_the_confirmation() {
    let dev = Dev::start(&["--size", "64MiB"]);
    quoin(&dev, "volume create trial --from vol1");
    let browser = logged_in(&dev);
    browser.click("Volumes");
    browser.click("Create a volume");
    for (name, size, refusal) in
        [("db", "10", "Size: write a number and its unit"), ("vol1", "1GiB", "has this name")]
    {
        browser.fill("Name of the new volume", name);
        browser.fill("Size", size);
        browser.click("Continue");
        assert!(!browser.until_shown(refusal).contains("quoin volume create"));
    }
    browser.check("action-refused");
    for link in ["Volumes", "vol1", "Delete"] {
        browser.click(link);
    }
    browser.until_shown("Its clone trial will keep working");
    browser.check("action-clone-stays");
}

#[test]
fn a_second_click_does_not_run_an_action_again() {
    let dev = Dev::start(&["--size", "64MiB"]);
    let browser = logged_in(&dev);
    for link in ["Volumes", "vol1", "Back up", "Continue"] {
        browser.click(link);
    }
    browser.until_shown("quoin backup create vol1");
    // A browser only sometimes sends both clicks of a quick pair.
    let twice = "const form = document.querySelector('section form');
                 const send = () => fetch('do', { method: 'POST', body: new URLSearchParams(new FormData(form)) });
                 return (await Promise.all([send(), send()])).map((answer) => answer.status);";
    assert_eq!(browser.script(twice), json!([200, 200]));
    carry_out(&browser, &[], "quoin backup create vol1", "Back up a volume");
    let jobs = dev.json(&["backup", "jobs", "--all"]);
    assert_eq!(
        jobs["jobs"].as_array().unwrap().iter().filter(|job| job["task"] == "create").count(),
        1,
        "{jobs}"
    );
}

#[test]
fn a_node_is_cordoned_maintained_and_drained_and_a_bundle_is_downloaded() {
    let dev = Dev::start(&[]);
    let browser = logged_in(&dev);
    let node = || {
        dev.status()["nodes"]
            .as_array()
            .unwrap()
            .iter()
            .find(|node| node["name"] == "node-3")
            .unwrap()
            .clone()
    };
    browser.click("Machines");
    browser.click("node-3");
    browser.click("Cordon");
    carry_out(&browser, &[], "quoin node cordon node-3", "Cordon a storage node");
    assert_eq!(node()["mode"], "cordoned");
    browser.click("Uncordon");
    carry_out(&browser, &[], "quoin node uncordon node-3", "Uncordon a storage node");
    assert_eq!(node()["mode"], "open");
    dev.until_healthy();
    browser.click("Announce maintenance");
    carry_out(
        &browser,
        &[("Duration", "30m")],
        "quoin node maintenance node-3 --for 30m",
        "Announce maintenance",
    );
    browser.until_shown("in maintenance for");
    browser.click("End maintenance");
    carry_out(&browser, &[], "quoin node maintenance node-3 --end", "End maintenance");

    browser.click("Volumes");
    browser.click("vol1");
    browser.click("Change copies");
    browser.fill("Copies", "1");
    browser.click("Continue");
    browser.until_shown("the volume is lost if that disk fails");
    browser.check("action-one-copy");
    carry_out(
        &browser,
        &[("Type vol1 to confirm", "vol1")],
        "quoin volume set-copies vol1 1 --no-wait",
        "Change the number of copies",
    );
    browser.until_shown("too few copies to survive");
    browser.click("Machines");
    browser.click("node-3");
    browser.click("Drain");
    carry_out(&browser, &[], "quoin node drain node-3 --no-wait", "Drain a storage node");
    browser.until_shown("no copies are left");
    assert_eq!(node()["mode"], "draining");

    browser.click("Activity");
    browser.click("Download a support bundle");
    until("the download", PATIENCE, || {
        let names: Vec<_> =
            std::fs::read_dir(browser.downloads()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        if names.iter().any(|name| name.to_string_lossy().ends_with(".tar.gz")) {
            Ok(())
        } else {
            Err(format!("{names:?}"))
        }
    });
    browser.check_log();
}
