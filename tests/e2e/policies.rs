//! What the commands for policies delete. `fleet` tests the schedule.

use crate::PATIENCE;
use quoin_e2e::{Cluster, Dev, until};
use serde_json::json;

#[test]
fn pruning_spares_the_volumes_that_have_left_the_policy_or_are_retained() {
    let dev = Dev::start(&["--size", "16MiB"]);
    let run = |command: &str| dev.json(&command.split(' ').collect::<Vec<_>>());
    let set = |keep| run(&format!("policy set rare --every 366d --keep {keep} --prefix p/ --group"));
    // The leader has dealt with the new snapshots when it counts their volumes as unused.
    let until_taken = |volumes: usize| {
        until("the policy's snapshots", PATIENCE, || {
            let shown = run("policy show rare");
            if shown["status"]["unused"] == volumes { Ok(()) } else { Err(shown.to_string()) }
        });
    };
    let all = || run("snapshot list")["snapshots"].as_array().unwrap().clone();
    for name in ["kept", "left", "gone"] {
        run(&format!("volume create p/{name} --size 1MiB"));
    }
    set(9);
    until_taken(3);
    // A new member makes the whole group due, so the others get a second snapshot.
    run("volume create p/new --size 1MiB");
    until_taken(4);
    run("volume set p/left --no-policy rare");
    run("volume delete p/gone --keep-snapshots --yes");
    let refusal = |flags: &str| {
        dev.quoin(&Vec::from_iter(["policy", "set", "rare"].into_iter().chain(flags.split(' '))))
            .code(1)
            .stderr
    };
    assert!(refusal("--keep 1").contains("policy rare would delete 1 snapshot\n"));
    assert!(refusal("--unset prefix").contains("no longer take snapshots of 2 volumes: p/kept and p/new"));
    let longer = run("policy set rare --keep 20");
    assert_eq!((&longer["prefix"], &longer["group"]), (&json!("p/"), &json!(true)));
    run("policy set rare --keep 1 --yes");

    let first = run("snapshot list p/kept")["snapshots"][0].take();
    let doomed = json!([{ "volume": "p/kept", "name": first["name"] }]);
    assert_eq!(run("policy prune rare --dry-run")["snapshots"], doomed);
    assert_eq!(all().len(), 7);
    assert_eq!(run("policy prune rare --yes")["snapshots"], doomed);
    let left = all();
    assert!(left.len() == 6 && left.iter().all(|one| one["id"] != first["id"]), "{left:?}");
}
