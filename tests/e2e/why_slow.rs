//! Something is made slow, and `quoin volume why-slow`, `quoin top` and the metrics say what.

use crate::PATIENCE;
use crate::identity::command;
use quoin_e2e::load::Plan;
use quoin_e2e::network::Link;
use quoin_e2e::{Cluster, Load, Roles, until};
use serde_json::{Value, json};
use std::time::Duration;

pub(crate) const COMMITS: Plan = Plan { clients: 1, blocks: 64, flush_every: 1, ..Plan::PLAIN };
/// Far more than a busy machine adds.
const DELAY: Duration = Duration::from_millis(300);

/// Waits for a diagnosis of `db` that has all these values.
#[track_caller]
pub(crate) fn until_diagnosed(roles: &Roles, wanted: &Value) -> Value {
    until(&format!("the diagnosis {wanted}"), PATIENCE, || {
        let found = command(roles, "volume why-slow db --last 3s --output json").answered()?.json();
        if wanted.as_object().unwrap().iter().all(|(key, value)| found[key] == *value) {
            Ok(found)
        } else {
            Err(found.to_string())
        }
    })
}

/// Repeats a command, which leaves out members that answer late.
#[track_caller]
fn until_printed(roles: &Roles, line: &str, is_complete: impl Fn(&str) -> bool) {
    until(line, PATIENCE, || {
        let text = command(roles, line).answered()?.stdout;
        if is_complete(&text) { Ok(()) } else { Err(text) }
    });
}

#[test]
fn slow_links_a_lost_majority_and_a_silent_gateway_are_named() {
    let mut roles = Roles::setup().on_network().start();
    command(&roles, "volume create db --size 64MiB").ok();
    until_diagnosed(&roles, &json!({ "cause": "detached", "figures": null }));
    let load = Load::start(roles.start_gateway("gateway-a"), "db", COMMITS);
    load.until_more(20, PATIENCE);
    roles.network().set("gateway-a", "node-2", Link::round_trip(DELAY));
    until_diagnosed(&roles, &json!({ "lagging": [{ "node": "node-2", "cause": "network" }] }));
    roles.network().set("gateway-a", "node-3", Link::round_trip(DELAY));
    until_diagnosed(&roles, &json!({ "cause": "network", "blamed_nodes": ["node-2", "node-3"] }));
    until_printed(&roles, "volume why-slow db --last 3s", |text| {
        ["COPY ON", "SLOWEST REQUESTS", "node-2"].iter().all(|part| text.contains(part))
    });
    until_printed(&roles, "top --once --sort latency", |top| {
        top.lines().any(|line| line.starts_with("db") && line.contains("gateway-a"))
    });
    for (process, role) in [("gateway-a", "gateway"), ("node-1", "storage_node")] {
        assert!(roles.metric(process, &format!("quoin_{role}_processor_wait_seconds_total")).unwrap() > 0.0);
    }
    let network = "quoin_gateway_stage_seconds_total{kind=\"write\",stage=\"network\"}";
    assert!(roles.metric("gateway-a", network).unwrap() > DELAY.as_secs_f64());
    assert!(roles.metric("node-1", "quoin_storage_node_stage_waits_total{stage=\"sync\"}").unwrap() > 0.0);
    assert!(
        roles
            .metric("gateway-a", "quoin_gateway_volume_requests_total{volume=\"db\",kind=\"write\"}")
            .is_err()
    );

    roles.network().heal();
    for node in ["node-2", "node-3"] {
        roles.kill(node);
    }
    until_diagnosed(&roles, &json!({ "cause": "no_majority" }));
    roles.kill("gateway-a");
    until_diagnosed(&roles, &json!({ "cause": "unknown", "figures": null }));
    load.stop();
}

#[test]
fn a_limit_and_a_slow_disk_are_named() {
    let mut roles = Roles::setup().slow_disk("node-2").start();
    command(&roles, "volume create db --size 64MiB --iops 100").ok();
    let gateway = roles.start_gateway_with("gateway-a", "metrics_per_volume = true");
    let load = Load::start(gateway, "db", Plan { clients: 16, blocks: 1024, reads_of_ten: 10, ..COMMITS });
    until_diagnosed(&roles, &json!({ "cause": "limit" }));
    load.stop();
    command(&roles, "volume limit db --iops 0").ok();

    let load = Load::start(gateway, "db", COMMITS);
    let slow = roles.slow_disk(DELAY);
    roles.kill("node-3");
    until_diagnosed(&roles, &json!({ "cause": "disk", "blamed_nodes": ["node-2"] }));
    until_printed(&roles, "top --nodes --once", |top| {
        top.lines().any(|line| line.starts_with("node-1") && line.ends_with("db"))
    });
    assert!(
        roles
            .metric("gateway-a", "quoin_gateway_volume_requests_total{volume=\"db\",kind=\"write\"}")
            .unwrap()
            > 0.0
    );
    drop(slow);
    load.stop();
}
