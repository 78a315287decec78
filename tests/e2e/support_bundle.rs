//! `quoin support-bundle` collects what it can, and nothing private.

use crate::PATIENCE;
use crate::identity::command;
use quoin_e2e::processes::Signal;
use quoin_e2e::{Cluster, Nbd, Roles, program, run, until};
use std::fs;

#[test]
fn a_bundle_has_the_logs_and_figures_of_all_who_answer_and_no_secret_or_data() {
    let mut roles = Roles::setup().managers(3).start();
    command(&roles, "volume create db --size 64MiB").ok();
    let mut nbd = Nbd::open(roles.start_gateway("gateway-a"), "db").unwrap();
    nbd.write(0, &b"private!".repeat(512)).unwrap();
    roles.signal("node-3", Signal::STOP);
    let bundle = roles.beside("bundle.tar.gz");
    let tar = |arguments: &[&str]| {
        run(program("tar", &["-f", &bundle.to_string_lossy()]).args(arguments), PATIENCE).ok().stdout
    };
    let file = |name: &str| tar(&["-xzO", "--wildcards", &format!("*/{name}")]);
    // On a busy machine, others can answer too late as well.
    let said = until("a bundle that lacks only node-3", 2 * PATIENCE, || {
        let _ = fs::remove_file(&bundle);
        let said = command(&roles, &format!("support-bundle --to {} --volume db", bundle.display()))
            .answered()?
            .stdout;
        let lacks_more = said.lines().any(|line| line.contains("missing:") && !line.contains("node-3"));
        if lacks_more || !file("volumes/db/why-slow.json").contains("gateway-a") {
            Err(said)
        } else {
            Ok(said)
        }
    });
    roles.signal("node-3", Signal::CONT);
    assert!(said.contains("node-3"), "{said}");

    assert!(file("manifest.json").contains("storage-node/node-3"));
    assert!(file("status.txt").contains("node-1") && file("events.txt").contains("db"));
    assert!(file("members/gateway-gateway-a/metrics.txt").contains("quoin_gateway_stage_seconds_total"));
    assert!(file("members/storage-node-node-1/settings.toml").contains("journal_files"));
    let managers = roles.managers.split(',').map(|address| format!("manager-{}", address.replace(':', "-")));
    for member in managers.chain(["gateway-gateway-a", "storage-node-node-2"].map(str::to_owned)) {
        assert!(file(&format!("members/{member}/log.txt")).contains("INFO"), "{member}");
    }
    let (all, token) = (tar(&["-xzO"]), fs::read_to_string(roles.beside("gateway-a.token")).unwrap());
    for private in ["private!", "PRIVATE KEY", token.trim()] {
        assert!(!all.contains(private), "{private}");
    }

    roles.kill("manager-2");
    roles.kill("manager-3");
    until("the status to name the lost managers", PATIENCE, || {
        let ran = roles.quoin(&["status"]);
        let names_them = ran.stderr.contains("manager 2 on ") && ran.stderr.contains("manager 3 on ");
        if names_them && ran.code == Some(4) { Ok(()) } else { Err(ran.stderr) }
    });
    fs::remove_file(&bundle).unwrap();
    command(&roles, &format!("support-bundle --to {}", bundle.display())).ok();
    assert!(file("status.txt").contains("do not answer, so there is no leader"));
    assert!(file("events.txt").contains("db") && file("last-known.json").contains("node-3"));
    assert!(file("members/manager-*/log.txt").contains("INFO"));
}
