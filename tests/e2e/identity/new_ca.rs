//! Replacing the CA with one command.

use super::*;
use quoin_e2e::load::Plan;
use quoin_e2e::processes::Signal;
use quoin_e2e::{Background, Dev, Load};

fn keys_in(file: &Path) -> usize {
    std::fs::read_to_string(file).unwrap().matches("BEGIN PRIVATE KEY").count()
}

#[test]
fn one_command_replaces_the_ca_under_load_can_be_interrupted_and_removes_the_old_key() {
    let mut dev = Dev::start(&["--managers", "3", "--size", "64MiB"]);
    let (ca, stolen) = (dev.identity().unwrap(), dev.beside("stolen.pem"));
    std::fs::copy(&ca, &stolen).unwrap();
    let load = Load::start(dev.nbd_address(), "vol1", Plan::PLAIN);

    // Nothing begins while a manager is away.
    dev.control("stop", "cluster-manager-3").ok();
    assert!(dev.quoin(&["identity", "rotate-ca"]).code(4).stderr.contains("manager 3"));
    assert_eq!(keys_in(&ca), 1);
    dev.control("start", "cluster-manager-3").ok();
    dev.until_healthy();

    dev.signal("mover-1", Signal::STOP);
    let interrupted = Background::start(&mut dev.command(&["identity", "rotate-ca"]));
    until("the new CA to be trusted", PATIENCE, || {
        let all = dev.try_json(&["identity", "list"])?;
        if all["cas"].as_array().unwrap().len() == 2 { Ok(()) } else { Err(all.to_string()) }
    });
    drop(interrupted);
    dev.replace("cluster-manager-1", Signal::KILL);
    dev.signal("mover-1", Signal::CONT);
    dev.until_healthy();
    assert_eq!(keys_in(&ca), 2);

    let resumed = dev.json(&["identity", "rotate-ca"]);
    assert_eq!((&resumed["old_key_on"], keys_in(&ca)), (&serde_json::json!([]), 1));
    assert_ne!(dev.quoin(&["volume", "list", "--identity", stolen.to_str().unwrap()]).code, Some(0));
    let again = dev.json(&["identity", "rotate-ca"]);
    assert!(again["ca"] != resumed["ca"] && again["old_key_on"] == serde_json::json!([]), "{again}");
    load.until_more(200, PATIENCE);
    load.stop();

    dev.interrupt();
    dev.start_again(&["--managers", "3"]);
    dev.until_healthy();
}
