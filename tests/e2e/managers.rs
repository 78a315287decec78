//! Cluster managers that lose their directories, are added and removed, and a cluster that is recovered from one of
//! them.

use crate::PATIENCE;
use quoin_e2e::roles::free_address;
use quoin_e2e::{Cluster, Dev, Nbd, Roles, http, quoin, run, until};
use serde_json::Value;
use std::fs;

/// Waits until this many managers vote and reach each other, and returns them.
fn voting(dev: &Dev, count: usize) -> Vec<Value> {
    until("all managers to vote", PATIENCE, || {
        let reply = dev.try_json(&["manager", "list"])?;
        let mut managers = reply["managers"].as_array().cloned().unwrap_or_default();
        // A removed manager is still named in `peers`, and shown as waiting.
        managers.retain(|manager| manager["role"] != "waiting");
        let votes = |manager: &Value| manager["role"] == "voter" && manager["reachable"] == true;
        if managers.len() == count && managers.iter().all(votes) {
            Ok(managers)
        } else {
            Err(reply.to_string())
        }
    })
}

/// A manager that lost its data and one that was away form a majority. Together, they must not undo what the third one
/// knows.
/// The number of the leader, once there is one.
fn leader(dev: &Dev) -> u64 {
    until("a leader", PATIENCE, || {
        let managers = dev.try_json(&["manager", "list"])?["managers"].as_array().expect("managers").clone();
        let leader = managers.iter().find(|manager| manager["leader"] == true);
        leader.and_then(|leader| leader["id"].as_u64()).ok_or_else(|| format!("{managers:?}"))
    })
}

#[test]
fn another_manager_leads_when_an_operator_wants_it() {
    let dev = Dev::start(&["--managers", "3", "--nodes", "1", "--size", "64MiB"]);
    for _ in 0..3 {
        let (former, next) = (leader(&dev), leader(&dev) % 3 + 1);
        let done = dev.json(&["manager", "transfer-leader", &next.to_string()]);
        assert_eq!((done["leader"].as_u64(), leader(&dev)), (Some(next), next), "instead of {former}");
    }
    let former = leader(&dev);
    dev.quoin(&["manager", "transfer-leader"]).ok();
    assert_ne!(leader(&dev), former);
    let unknown = dev.quoin(&["manager", "transfer-leader", "7"]).code(1);
    assert!(unknown.stderr.contains("manager 7 cannot lead now"), "{unknown:?}");
    // Quotas are known to the next leader.
    dev.quoin(&["quota", "set", "team/", "1GiB"]).ok();
    dev.quoin(&["manager", "transfer-leader"]).ok();
    let create = |size| dev.quoin(&["volume", "create", "team/db", "--copies", "1", "--size", size]);
    let refused = create("2GiB").code(1);
    assert!(refused.stderr.contains("quota") && refused.stderr.contains("quoin quota set"), "{refused:?}");
    create("1GiB").ok();
    assert_eq!(dev.json(&["quota", "list"])["quotas"][0]["used_bytes"], 1_u64 << 30);
}

#[test]
fn a_volume_survives_a_manager_that_comes_back_with_an_empty_directory() {
    let dev = Dev::start(&["--managers", "3", "--size", "64MiB"]);
    let before = voting(&dev, 3);
    let number = |n: u32| format!("cluster-manager-{n}");
    dev.control("stop", &number(1)).ok();
    dev.quoin(&["volume", "create", "precious", "--size", "16MiB"]).ok();
    dev.control("stop", &number(3)).ok();
    dev.control("stop", &number(2)).ok();
    fs::remove_dir_all(dev.dir().join("data").join(number(3))).unwrap();
    dev.control("start", &number(1)).ok();
    dev.control("start", &number(3)).ok();
    let admin = dev.admin(&number(3));
    let waits = until("the emptied manager to say what it waits for", PATIENCE, || {
        let (code, text) = http::get(admin, "/readyz")?;
        if code == 503 && text.contains("manager 2 does not answer") { Ok(text) } else { Err(text) }
    });
    assert!(waits.contains("not a member of a cluster"), "{waits}");
    dev.control("start", &number(2)).ok();
    let after = voting(&dev, 3);
    assert_eq!(after[0]["directory"], before[0]["directory"]);
    assert_ne!(after[2]["directory"], before[2]["directory"]);
    let volumes = dev.json(&["volume", "list"]);
    let names: Vec<&str> =
        volumes["volumes"].as_array().unwrap().iter().filter_map(|volume| volume["name"].as_str()).collect();
    assert!(names.contains(&"precious"), "{names:?}");
}

#[test]
fn a_manager_does_not_start_with_another_id_than_its_directory_has() {
    let mut dev = Dev::start(&["--managers", "3", "--size", "64MiB"]);
    dev.interrupt().ok();
    let config = dev.dir().join("config/cluster-manager-1.toml");
    let text = fs::read_to_string(&config).unwrap();
    fs::write(&config, text.replace("id = \"1\"", "id = \"2\"")).unwrap();
    let ran = run(&mut quoin(&["cluster-manager", "--config", config.to_str().unwrap()]), PATIENCE).code(1);
    assert!(ran.stderr.contains("belongs to manager 1"), "{}", ran.stderr);
}

/// Two of three managers are lost for good. The third one knows everything that matters here, and becomes the only one.
#[test]
fn a_cluster_is_recovered_from_one_manager_and_takes_in_the_others() {
    let mut dev = Dev::start(&["--managers", "3", "--size", "64MiB"]);
    voting(&dev, 3);
    dev.nbd().write(0, &[7; 8192]).unwrap();
    let directory = dev.dir().join("data/cluster-manager-1");
    let recover = |more: &[&str]| {
        let arguments = ["manager", "recover", "--data-dir", directory.to_str().unwrap()];
        run(&mut quoin(&[&arguments[..], more].concat()), PATIENCE)
    };
    assert!(recover(&[]).code(1).stderr.contains("in use"));
    dev.interrupt().ok();
    for n in [2, 3] {
        fs::remove_dir_all(dev.dir().join(format!("data/cluster-manager-{n}"))).unwrap();
    }
    assert!(recover(&[]).ok().stdout.contains("--yes"));
    recover(&["--yes"]).ok();
    dev.start_again(&[]);
    assert_eq!(dev.nbd().read(0, 8192).unwrap(), [7; 8192]);
    let managers = dev.managers();
    for (n, address) in managers.split(',').enumerate().skip(1) {
        dev.quoin(&["manager", "add", &format!("{}={address}", n + 1)]).ok();
    }
    voting(&dev, 3);
    assert_eq!(dev.quoin(&["manager", "remove", "3"]).ok().code, Some(0));
    voting(&dev, 2);
    dev.quoin(&["volume", "create", "next", "--size", "16MiB"]).ok();
}

const NODES: [&str; 3] = ["node-1", "node-2", "node-3"];

fn restart_nodes_and_gateway(roles: &mut Roles, meanwhile: impl FnOnce(&mut Roles)) {
    NODES.iter().chain(&["gateway-1"]).for_each(|process| roles.kill(process));
    meanwhile(roles);
    NODES.iter().for_each(|node| roles.start_again("storage-node", node));
    roles.start_again("gateway", "gateway-1");
}

pub(crate) fn until_it_succeeds(roles: &Roles, command: &[&str]) {
    until("the managers to carry out a command", PATIENCE, || {
        let ran = roles.quoin(command);
        if ran.code == Some(0) { Ok(()) } else { Err(ran.stderr) }
    });
}

/// Rule C7, in the worst order: the abandoned managers have a majority, nobody has told them, and they have deleted a
/// volume when the storage nodes start.
#[test]
fn abandoned_managers_do_not_take_the_cluster_back() {
    let mut roles = Roles::setup().managers(3).start();
    let address = roles.start_gateway("gateway-1");
    roles.quoin(&["volume", "create", "old", "--size", "16MiB"]).ok();
    Nbd::open(address, "old").unwrap().write_fua(0, &[1; 4096]).unwrap();
    // Only a leader is sure to know the volume.
    until_it_succeeds(&roles, &["manager", "transfer-leader", "1"]);
    ["manager-2", "manager-3", "manager-1"].iter().for_each(|manager| roles.kill(manager));
    let directory = roles.beside("data/manager-1").display().to_string();
    run(&mut quoin(&["manager", "recover", "--data-dir", &directory, "--yes"]), PATIENCE).ok();
    roles.start_again("cluster-manager", "manager-1");
    until_it_succeeds(&roles, &["volume", "create", "new", "--size", "16MiB"]);
    Nbd::open(address, "new").unwrap().write_fua(0, &[2; 4096]).unwrap();

    restart_nodes_and_gateway(&mut roles, |roles| {
        roles.kill("manager-1");
        ["manager-2", "manager-3"].iter().for_each(|manager| roles.start_again("cluster-manager", manager));
        until_it_succeeds(roles, &["volume", "delete", "old", "--force", "--yes"]);
    });
    until("everybody to refuse the abandoned managers", PATIENCE, || {
        let mut all = NODES.iter().chain(&["gateway-1"]);
        all.find(|name| !roles.log(name).contains("abandoned history"))
            .map_or(Ok(()), |name| Err(name.to_string()))
    });
    let refused = roles.quoin(&["volume", "list"]).code(4);
    assert!(refused.stderr.contains("recovered or rebuilt without this manager"), "{refused:?}");

    roles.start_again("cluster-manager", "manager-1");
    until_it_succeeds(&roles, &["volume", "show", "new"]);
    for (number, address) in (1..).zip(roles.managers.split(',')).skip(1) {
        roles.quoin(&["manager", "add", &format!("{number}={address}")]).ok();
    }
    roles.until_ready();
    for (volume, byte) in [("old", 1), ("new", 2)] {
        assert!(Nbd::open(address, volume).unwrap().read(0, 4096).unwrap() == [byte; 4096]);
    }
}

#[test]
fn nodes_and_gateways_find_managers_that_their_settings_do_not_name() {
    let mut roles = Roles::setup().managers(3).start();
    let address = roles.start_gateway("gateway-1");
    let mut addresses: Vec<String> = roles.managers.split(',').map(str::to_owned).collect();
    for number in [2, 3] {
        let (name, new) = (format!("manager-{number}"), free_address().to_string());
        roles.kill(&name);
        fs::remove_dir_all(roles.beside(&format!("data/{name}"))).unwrap();
        let config = roles.beside(&format!("{name}.toml"));
        fs::write(&config, fs::read_to_string(&config).unwrap().replace(&addresses[number - 1], &new))
            .unwrap();
        roles.start_again("cluster-manager", &name);
        until_it_succeeds(&roles, &["manager", "replace", &number.to_string(), "--with", &new]);
        addresses[number - 1] = new;
    }
    roles.managers = addresses.join(",");
    until("everybody to remember the new managers", PATIENCE, || {
        let knows = |name: &&&str| {
            let file = fs::read(roles.beside(&format!("data/{name}/managers"))).unwrap_or_default();
            addresses.iter().all(|address| String::from_utf8_lossy(&file).contains(address))
        };
        NODES
            .iter()
            .chain(&["gateway-1"])
            .find(|name| !knows(name))
            .map_or(Ok(()), |name| Err(name.to_string()))
    });
    // Every role has said what it runs.
    let (status, built) = (roles.status(), run(&mut quoin(&["--version"]), PATIENCE).ok().stdout);
    for role in ["managers", "nodes", "gateways"].iter().flat_map(|kind| status[kind].as_array().unwrap()) {
        let commit = role["commit"].as_str().map(|commit| format!(" ({commit})")).unwrap_or_default();
        if role["role"] != "waiting" {
            assert_eq!(format!("quoin {}{commit}\n", role["version"].as_str().unwrap()), built);
        }
    }

    restart_nodes_and_gateway(&mut roles, |roles| roles.kill("manager-1"));
    until("the nodes and the gateway to report", PATIENCE, || {
        let ran = roles.quoin(&["status", "--output", "json"]);
        let status = if ran.code == Some(0) { ran.json() } else { return Err(ran.stderr) };
        let is_back = |index: usize| status["nodes"][index]["start_count"] == 2;
        if (0..3).all(is_back) && status["gateways"][0]["online"] == true {
            Ok(())
        } else {
            Err(status.to_string())
        }
    });
    until_it_succeeds(&roles, &["volume", "create", "v", "--size", "16MiB"]);
    Nbd::open(address, "v").unwrap().write_fua(0, &[1; 4096]).unwrap();
}

#[test]
fn a_command_says_why_it_cannot_connect() {
    let address = free_address().to_string();
    let mut command = quoin(&["volume", "list", "--manager", &address]);
    let error = run(&mut command, PATIENCE).code(4).stderr;
    assert!(error.contains(&format!("({address}): Connection refused")), "{error}");
}
