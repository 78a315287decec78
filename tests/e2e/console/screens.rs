//! Every screen of a healthy, a degraded and an empty cluster.

use super::{MARKUP, SAFE, logged_in, quoin};
use crate::PATIENCE;
use quoin_e2e::load::Plan;
use quoin_e2e::{Browser, Cluster, Dev, Load, until};
use serde_json::json;

/// Visits the screens that change with the cluster's health, waits for what each must show, and checks it.
fn visit_all(browser: &Browser, state: &str, expected: [&str; 6]) {
    for (screen, text) in
        ["Overview", "Volumes", "Machines", "Space", "Backups", "Activity"].into_iter().zip(expected)
    {
        browser.click(screen);
        browser.until_shown(text);
        let name = browser.script("return document.getElementById('cluster').innerText");
        assert!(name.as_str().is_some_and(|name| name.starts_with("quoin-")), "{name}");
        browser.check(&format!("{state}-{}", screen.to_lowercase()));
    }
}

/// A cluster in which `db` has clients, a snapshot and a backup.
fn in_use() -> (Dev, Load) {
    let dev = Dev::start(&[]);
    // Otherwise a copy that returns catches up from the gateway's memory, too quickly to be seen.
    dev.restart_with("gateway-1", "retained_max", Some("'4MiB'"));
    quoin(&dev, "volume create db --size 2GiB --iops 200");
    quoin(&dev, "volume create pvc-7f3a --size 1GiB --label namespace=shop --label claim=orders");
    let load = Load::start(
        dev.nbd_address(),
        "db",
        Plan { clients: 2, blocks: 4096, reads_of_ten: 6, flush_every: 8, ..Plan::PLAIN },
    );
    load.until_more(500, PATIENCE);
    quoin(&dev, "snapshot create db before-upgrade");
    (dev, load)
}

#[test]
fn a_healthy_cluster_shows_its_volumes_their_speed_and_their_space() {
    let (dev, load) = in_use();
    quoin(&dev, "backup create db");
    let browser = logged_in(&dev);
    browser.until_shown("Bytes per second");
    browser.check_first_screen(&[SAFE, "Volumes can hold", "db", "shop/orders", "vol1"]);
    visit_all(
        &browser,
        "healthy",
        ["Largest stage", "shop/orders", "node-3", "Namespaces", "db@", "Nothing is being repaired"],
    );
    browser.choose_by_keyboard("Volumes");
    browser.choose_by_keyboard("db");
    for text in [
        "This volume is safe",
        "3 of 3 are up to date",
        "before-upgrade",
        "Mean latency by stage",
        "Latency by copy",
        "Restore",
        "quoin mount db /mnt/db",
    ] {
        browser.until_shown(text);
    }
    browser.until_shown(&dev.uri_of("db"));
    browser.check("healthy-volume");
    browser.click("As a table");
    browser.click("node-1");
    browser.until_shown("Busiest volumes");
    browser.until_shown("Its copy here");
    browser.until_shown("shop/orders");
    browser.check("healthy-node");
    load.stop();
}

#[test]
fn volumes_are_sorted_by_load_and_backup_and_found_by_words_and_backups_by_any_name() {
    let (dev, load) = in_use();
    for line in ["backup create db", "backup create pvc-7f3a monday", "volume rename pvc-7f3a renamed"] {
        quoin(&dev, line);
    }
    quoin(&dev, "volume set vol1 --label team=search");
    let browser = logged_in(&dev);
    let until_rows = |expected: &[&str]| {
        until(&format!("the rows {expected:?}"), PATIENCE, || {
            let rows = "return [...document.querySelectorAll('tbody tr')].map((row) => row.innerText.trim().split(/\\s/u)[0])";
            let rows = browser.try_script(rows)?;
            if rows == json!(expected) { Ok(()) } else { Err(rows.to_string()) }
        });
    };
    let search = |label: &str, words: &str, expected: &[&str]| {
        browser.fill(label, words);
        browser.click("Search");
        until_rows(expected);
    };
    browser.click("Volumes");
    browser.until_shown("never");
    browser.click("By load");
    until_rows(&["db", "shop/orders", "vol1"]);
    browser.click("By last backup");
    until_rows(&["vol1", "db", "shop/orders"]);
    search("Name, claim, label or gateway", "team=search", &["vol1"]);
    search("Name, claim, label or gateway", "orders  SHOP", &["shop/orders"]);
    search("Name, claim, label or gateway", "orders search", &[]);
    browser.click("Backups");
    for words in ["pvc-7f3a@monday", "renamed", "shop/orders monday"] {
        search("Volume, claim, backup or repository", "nothing", &[]);
        search("Volume, claim, backup or repository", words, &["pvc-7f3a@monday"]);
    }
    browser.until_shown("claim shop/orders, the volume is now called renamed");
    browser.check("backups-renamed");
    load.stop();
}

#[test]
fn managers_that_are_down_are_not_counted_as_reachable() {
    let dev = Dev::start(&["--managers", "3"]);
    let browser = logged_in(&dev);
    browser.until_shown("3 of 3\nreachable");
    for manager in ["cluster-manager-2", "cluster-manager-3"] {
        dev.control("stop", manager).ok();
    }
    assert!(!browser.until_shown("1 of 3\nreachable").contains("3 of 3"));
    browser.check("outage-counted");
}

#[test]
fn schedules_standbys_members_and_the_authors_of_events_are_shown() {
    let dev = Dev::start(&["--size", "1MiB"]);
    let browser = logged_in(&dev);
    for (screen, text) in [("Schedules", "Nothing is scheduled"), ("Standbys", "There are no standbys")] {
        browser.click(screen);
        browser.until_shown(text);
    }
    quoin(&dev, "backup create vol1 monday");
    let listed = dev.json(&["backup", "list", "vol1"]);
    let series = listed["backups"][0]["series"].as_str().unwrap();
    quoin(&dev, &format!("standby create vol1 --to spare --series {series}"));
    quoin(&dev, "policy set nightly --every 1d --at 02:00 --keep daily=7 --prefix vol");
    quoin(&dev, "cluster rename production");
    for (screen, texts) in [
        ("Schedules", ["every 1d at 02:00 UTC", "on time"]),
        ("Standbys", ["monday", "following"]),
        ("Members", ["storage-node/node-1", "The cluster is secure"]),
        ("Activity", ["The cluster was named production", "by admin/"]),
    ] {
        browser.click(screen);
        for text in texts.into_iter().chain(["production"]) {
            browser.until_shown(text);
        }
        browser.check(&screen.to_lowercase());
    }
    browser.click("Volumes");
    browser.click("spare");
    browser.until_shown("A standby admits no clients");
}

#[test]
fn a_console_that_is_first_opened_during_an_outage_shows_the_cause_and_the_load_before_it() {
    let dev = Dev::start(&["--managers", "3"]);
    quoin(&dev, "cluster rename production");
    let status = dev.status();
    let mut others: Vec<_> = status["managers"].as_array().unwrap().iter().collect();
    others.sort_by_key(|manager| manager["leader"] == true);
    let last = others.remove(0);
    let mut nbd = dev.nbd();
    until("a follower to know of the writes", 2 * PATIENCE, || {
        nbd.write_fua(0, &[7; 4096]).unwrap();
        let usage = dev.try_json(&["cluster", "usage", "--manager", last["address"].as_str().unwrap()])?;
        let mut steps = usage["steps"].as_array().unwrap().iter();
        if steps.any(|step| step["load"]["writes"].as_u64() > Some(0)) {
            Ok(())
        } else {
            Err(usage.to_string())
        }
    });
    let others: Vec<String> =
        others.iter().map(|manager| format!("cluster-manager-{}", manager["id"])).collect();
    for process in others.iter().map(String::as_str).chain(["storage-node-2", "storage-node-3"]) {
        dev.control("stop", process).ok();
    }

    let browser = Browser::start();
    browser.open(&dev.console_link());
    for text in ["production", "No leader", "Bytes per second"] {
        browser.until_shown(text);
    }
    let has_writes =
        "return [...document.querySelectorAll('path.in-write')].some((one) => one.getAttribute('d'))";
    assert_eq!(browser.script(has_writes), json!(true));
    browser.check("outage-no-leader");

    dev.control("start", &others[0]).ok();
    browser.until_shown("1 of 3");
    browser.until_shown("What it affects");
    browser.check("outage-overview");
    browser.script("document.querySelectorAll('.findings details').forEach((one) => { one.open = true; })");
    browser.check("outage-consequences");
    for (link, text) in
        [("Machines", "Other roles"), ("node-3", "Its copy here"), ("vol1", "cannot be used now")]
    {
        browser.click(link);
        browser.until_shown(text);
        browser.check(&format!("outage-{}", link.to_lowercase()));
    }
    for node in ["node-2", "node-3"] {
        browser.until_shown(&format!("Storage node {node} "));
    }
}

#[test]
fn a_lost_node_appears_without_a_reload_and_so_does_its_return() {
    let (dev, load) = in_use();
    let browser = logged_in(&dev);
    dev.control("stop", "storage-node-2").ok();
    browser.until_shown("no spare copy");
    visit_all(
        &browser,
        "degraded",
        [
            "on disks that are not online",
            "at risk",
            "unreachable for",
            "not online",
            "no backups yet",
            "node-2",
        ],
    );
    browser.click("Volumes");
    browser.click("db");
    browser.until_shown("2 of 3 are up to date");
    browser.until_shown("Latency by copy");
    browser.check("degraded-volume");
    browser.click("node-2");
    let shown = browser.until_shown("when it last reported");
    assert!(shown.contains("There are no current measurements") && !shown.contains("0 B/s"), "{shown}");
    browser.check("degraded-node");
    load.stop();

    let mut nbd = dev.try_nbd("db").unwrap();
    (0..32).for_each(|at| nbd.write_fua(at << 20, &vec![7; 1 << 20]).unwrap());
    dev.restart_with("storage-node-2", "resync_rate", Some("'256KiB/s'"));
    browser.click("Overview");
    browser.until_shown("that takes about");
    browser.check("repairing-overview");
    dev.restart_with("storage-node-2", "resync_rate", None);
    browser.until_shown(SAFE);
    browser.check_log();
}

#[test]
fn an_empty_cluster_says_so_and_what_is_stale_is_not_shown_as_healthy() {
    let mut dev = Dev::start(&["--managers", "3"]);
    let browser = logged_in(&dev);
    quoin(&dev, "volume delete vol1 --yes");
    browser.until_shown("has no volumes yet");
    let none = "There are no volumes yet";
    visit_all(
        &browser,
        "empty",
        ["Your first volume", none, "node-1", none, "no backups yet", "Nothing is being repaired"],
    );

    browser.click("Machines");
    let greens = "const green = getComputedStyle(document.documentElement).getPropertyValue('--good');
                  return [...document.querySelectorAll('.good')].some((one) => getComputedStyle(one).getPropertyValue('--mood') === green)";
    browser.until_shown("online");
    browser.click("Pause");
    browser.until_shown("Updates are paused");
    assert_eq!(browser.script(greens), json!(false));
    browser.click("Resume");
    until("the colours to return", PATIENCE, || {
        if browser.try_script(greens)? == json!(true) { Ok(()) } else { Err("grey".to_owned()) }
    });
    for manager in ["cluster-manager-1", "cluster-manager-2"] {
        dev.control("stop", manager).ok();
    }
    let shown = browser.until_shown("It is not known whether your data is safe");
    assert!(shown.contains("old, and may have changed"), "{shown}");
    assert_eq!(browser.script(greens), json!(false));
    browser.check("stale-machines");
    dev.kill_everything();
    browser.until_shown("The console does not answer");
    browser.check_log();
}

/// Adds a row above that of `vol1` while somebody uses the list of volumes.
fn assert_an_update_keeps_what_is_in_use(dev: &Dev, browser: &Browser) {
    browser.fill("Name, claim, label or gateway", "half a wo");
    browser.until_shown("vol1");
    browser.script("window.chosen = document.querySelector('tbody a'); chosen.focus()");
    quoin(dev, "volume create above --size 1MiB");
    until("the new row to be the first", PATIENCE, || {
        let first = browser.try_script("return document.querySelector('tbody a').text")?;
        if first == "above" { Ok(()) } else { Err(first.to_string()) }
    });
    let kept = browser.script(
        "return [chosen.text, chosen.search, chosen === document.activeElement,
                 document.querySelector('[type=search]').value]",
    );
    assert_eq!(kept, json!(["vol1", "?id=1", true, "half a wo"]));
}

#[test]
fn markup_stays_text_links_outlast_updates_and_a_login_can_be_ended() {
    let dev = Dev::start(&[]);
    let first = dev.console_link();
    let browser = logged_in(&dev);
    let stays_text = || {
        browser.until_shown(MARKUP);
        assert_eq!(browser.script("return document.querySelectorAll('main img, main b').length"), json!(0));
        browser.check_log();
    };
    // Names and labels cannot contain markup, but links and errors can.
    dev.quoin(&["volume", "create", "a", "--size", "1GiB", "--label", &format!("claim={MARKUP}")]).code(2);
    browser.script(&format!(
        "location.assign('do?action=cordon&node=' + encodeURIComponent({}))",
        json!(MARKUP)
    ));
    stays_text();
    browser.click("Cordon a storage node");
    browser.until_shown("does not exist");
    stays_text();
    browser.click("Volumes");
    assert_an_update_keeps_what_is_in_use(&dev, &browser);
    browser.fill("Name, claim, label or gateway", MARKUP);
    browser.click("Search");
    browser.until_shown("No volume matches");
    assert_eq!(browser.script("return document.querySelector('[type=search]').value"), json!(MARKUP));
    browser.click("Show all");
    browser.click("vol1");
    browser.click("Grow");
    browser.fill("New size", MARKUP);
    browser.click("Continue");
    browser.until_shown("New size: write a number");
    assert_eq!(browser.script("return document.getElementById('size').value"), json!(MARKUP));
    assert_eq!(browser.script("return document.querySelectorAll('main img, main b').length"), json!(0));
    browser.check("refused-action");

    browser.click("Theme: system");
    browser.click("Theme: light");
    browser.click("Overview");
    browser.until_shown("Theme: dark");
    assert_eq!(
        browser.script("return getComputedStyle(document.documentElement).colorScheme"),
        json!("dark")
    );
    browser.click("Theme: dark");
    browser.click("Log out");
    browser.until_shown("Each link works once");
    browser.check("login");
    browser.open(&first);
    browser.until_shown("This link has been used already");
    browser.fill("Or paste the link here", &dev.console_link());
    browser.click("Log in");
    browser.until_shown(SAFE);
    browser.check_log();
}
