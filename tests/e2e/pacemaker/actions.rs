//! The agent's actions, called as Pacemaker calls them.

use super::{AGENT, agent, install, prepare, sh, until_disk_is};
use quoin_e2e::processes::Signal;
use quoin_e2e::{Cluster, Guest, Nbd, Roles};
use std::net::SocketAddr;

const SUCCESS: u8 = 0;
const ERROR: u8 = 1;
const UNIMPLEMENTED: u8 = 3;
const NOT_INSTALLED: u8 = 5;
const MISCONFIGURED: u8 = 6;
const NOT_RUNNING: u8 = 7;

const SHORT_TIMEOUT: &str = "OCF_RESKEY_CRM_meta_timeout=10000";
const WRITE: &str = "head -c 4096 /dev/urandom >/block && dd if=/block of=/dev/quoin/db bs=4k conv=nocreat";
const COMPARE: &str = "cmp -n 4096 /block /dev/quoin/db";

#[test]
fn every_action_can_be_repeated_also_after_it_was_killed() {
    let mut roles = Roles::start();
    prepare(&roles);
    let own = roles.start_gateway("gateway-1");
    let other = roles.start_gateway("gateway-2");
    let mut guest = Guest::boot_debian((0, 0), &install(&roles, &roles.managers, 1, own));
    mistakes_are_explained(&mut guest);
    for (action, state) in [("stop", NOT_RUNNING), ("start", SUCCESS), ("stop", NOT_RUNNING)] {
        for _ in 0..2 {
            agent(&mut guest, action, SUCCESS);
            agent(&mut guest, "monitor", state);
        }
    }
    killed_actions_are_completed(&roles, &mut guest, other);
    broken_disks_are_reported_and_replaced(&roles, &mut guest);
    only_starting_needs_the_cluster(&mut roles, &mut guest);
}

fn mistakes_are_explained(guest: &mut Guest) {
    sh(guest, &format!("{AGENT} meta-data | python3 -c 'import xml.dom.minidom as m; m.parse(open(0))'"));
    for (action, code, words) in [
        ("validate-all OCF_CHECK_LEVEL=10", SUCCESS, ""),
        ("validate-all OCF_RESKEY_volume=", MISCONFIGURED, "name of a volume"),
        ("start OCF_RESKEY_volume=--help", MISCONFIGURED, "name of a volume"),
        ("start OCF_RESKEY_CRM_meta_clone_max=2", MISCONFIGURED, "cloned"),
        ("start OCF_RESKEY_identity=/missing", NOT_INSTALLED, "quoin login"),
        ("start OCF_RESKEY_volume=missing", ERROR, "ocf-exit-reason:not found"),
        ("start PATH=/missing", NOT_INSTALLED, "not installed"),
        ("monitor PATH=/missing", NOT_RUNNING, ""),
        ("stop PATH=/missing", SUCCESS, ""),
        ("stop OCF_RESKEY_volume=missing", SUCCESS, ""),
        ("promote", UNIMPLEMENTED, "usage"),
    ] {
        let output = agent(guest, action, code);
        assert!(output.contains(words), "{action}: {output}");
    }
}

/// Like Pacemaker, `timeout` kills the whole process group. Returns whether the action had succeeded by then.
fn kill_and_repeat(guest: &mut Guest, action: &str, after_s: f64) -> bool {
    let output = sh(guest, &format!("agent {action} timeout -s KILL {after_s:.3}; echo code $?"));
    let has_succeeded = output.ends_with("code 0");
    assert!(has_succeeded || output.ends_with("code 137"), "{action}: {output}");
    agent(guest, action, SUCCESS);
    has_succeeded
}

/// Kills the actions later and later, until they all finish.
fn killed_actions_are_completed(roles: &Roles, guest: &mut Guest, other: SocketAddr) {
    for round in 0..u8::MAX {
        let after_s = 0.1 * 1.5_f64.powi(round.into());
        roles.quoin(&["volume", "publish", "db", "gateway-2"]).ok();
        let mut rival = Nbd::open(other, "db").unwrap();
        rival.write(0, &[round; 4096]).unwrap();

        let mut have_finished = kill_and_repeat(guest, "start", after_s);
        assert!(rival.write(0, &[u8::MAX; 4096]).is_err(), "the other machine can still write");
        assert_eq!(sh(guest, "od -An -tu1 -N1 /dev/quoin/db").trim(), round.to_string());
        have_finished &= kill_and_repeat(guest, "monitor", after_s);
        have_finished &= kill_and_repeat(guest, "stop", after_s);
        agent(guest, "monitor", NOT_RUNNING);
        assert!(roles.json(&["volume", "show", "db"])["publication"].is_null());
        if have_finished {
            assert!(round > 0, "no action was killed");
            return;
        }
    }
}

fn broken_disks_are_reported_and_replaced(roles: &Roles, guest: &mut Guest) {
    agent(guest, "start", SUCCESS);
    sh(guest, WRITE);
    agent(guest, "stop </dev/quoin/db", ERROR);

    sh(guest, "kill -KILL $(quoin devices --output json | jq '.devices[0].pid')");
    until_disk_is(guest, "unserved");
    assert!(agent(guest, &format!("monitor {SHORT_TIMEOUT}"), ERROR).contains("no process"));
    agent(guest, "start", SUCCESS);

    for next in ["start", "stop"] {
        roles.quoin(&["volume", "unpublish", "db"]).ok();
        until_disk_is(guest, "failed");
        assert!(agent(guest, "monitor", ERROR).contains("has failed"));
        agent(guest, next, SUCCESS);
        agent(guest, "start", SUCCESS);
        sh(guest, COMPARE);
    }
}

fn only_starting_needs_the_cluster(roles: &mut Roles, guest: &mut Guest) {
    roles.signal("manager-1", Signal::STOP);
    roles.kill("gateway-1");
    until_disk_is(guest, "waiting");
    agent(guest, "monitor", SUCCESS);

    // The first stop is killed while its flush waits for the gateway.
    agent(guest, "stop timeout -s KILL 10", 137);
    let output = agent(guest, &format!("stop {SHORT_TIMEOUT}"), SUCCESS);
    assert!(output.contains("by force") && output.contains("may still be published"), "{output}");
    agent(guest, "monitor", NOT_RUNNING);
    agent(guest, &format!("start {SHORT_TIMEOUT}"), ERROR);

    roles.signal("manager-1", Signal::CONT);
    roles.start_again("gateway", "gateway-1");
    agent(guest, "start", SUCCESS);
    sh(guest, COMPARE);
}
