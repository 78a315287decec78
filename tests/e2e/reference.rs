//! Scripts and monitoring find what the manual's reference promises them.

use crate::PATIENCE;
use quoin_e2e::command::binary;
use quoin_e2e::manual::{page, todays_page};
use quoin_e2e::{Cluster, Dev, http, program, run};
use serde_json::Value;
use std::collections::BTreeSet;

const METRICS_PAGE: &str = "docs/reference/metrics.md";
/// The metrics that only Kubernetes, a volume's limit, `metrics_per_volume` or a refusal brings.
const NOT_IN_A_PLAIN_CLUSTER: [&str; 15] = [
    "quoin_claims_grown_total",
    "quoin_csi_calls_total",
    "quoin_claims_without_volumes",
    "quoin_csi_devices",
    "quoin_failover_nodes",
    "quoin_failover_pods_deleted_total",
    "quoin_failovers_total",
    "quoin_leftover_snapshots",
    "quoin_local_volumes_total",
    "quoin_operator_errors_total",
    "quoin_gateway_held_back_seconds_total",
    "quoin_gateway_volume_request_bytes_total",
    "quoin_gateway_volume_requests_total",
    "quoin_gateway_volume_stage_seconds_total",
    "quoin_refusals_total",
];
/// For each heading in the reference that has an example: a command that prints such an object, and where.
const OBJECTS: [(&str, &str, &str); 7] = [
    ("VOLUME", "volume show vol1", ""),
    ("POLICY", "policy list", "/policies/0"),
    ("NODE", "node list", "/nodes/0"),
    ("GATEWAY", "gateway list", "/gateways/0"),
    ("MOVER", "status", "/movers/0"),
    ("MANAGER", "manager list", "/managers/0"),
    ("Events", "events", "/events/0"),
];

/// Checks that the output has the example's fields and types. A field that is null in one of them may have any type.
fn assert_has_shape(output: &Value, example: &Value, path: &str) {
    match (output, example) {
        (Value::Object(output), Value::Object(example)) => {
            for (key, value) in example {
                let own = output.get(key).unwrap_or_else(|| panic!("{path}.{key} is missing"));
                assert_has_shape(own, value, &format!("{path}.{key}"));
            }
        }
        (Value::Array(output), Value::Array(example)) => {
            if let Some(value) = example.first() {
                assert_has_shape(output.first().unwrap_or_else(|| panic!("{path} is empty")), value, path);
            }
        }
        (Value::Null, _) | (_, Value::Null) => (),
        _ => assert_eq!(std::mem::discriminant(output), std::mem::discriminant(example), "{path}: {output}"),
    }
}

#[test]
fn the_output_has_the_fields_of_the_examples() {
    let dev = Dev::start(&["--size", "1MiB"]);
    // While a client is connected, the volume has an attachment.
    let _client = dev.nbd();
    let json = |line: &str| dev.json(&Vec::from_iter(line.split(' ')));
    json("snapshot create vol1 first");
    json("volume limit vol1 --iops 3000");
    json("policy set nightly --every 24h --keep 2 --prefix none/ --repository local --check-every 7d");
    let page = page("docs/reference/json.md");
    for (heading, command, pointer) in OBJECTS {
        let (_, section) = page.split_once(&format!("\n## {heading}\n")).expect("a heading");
        let example =
            section.split("```").nth(1).and_then(|text| text.strip_prefix("json")).expect("an example");
        assert_has_shape(json(command).pointer(pointer).expect(heading), &example.parse().unwrap(), heading);
    }
}

/// The metrics that a page names. Those that gateways and storage nodes share begin with `…`.
fn metrics_on(page: &str) -> BTreeSet<String> {
    let words = page.split('`').skip(1).step_by(2).filter_map(|code| code.split(['{', ' ']).next());
    let names =
        words.filter(|word| word.starts_with(['q', '…']) && word.contains('_') && !word.ends_with('…'));
    let expand = |name: &str| ["quoin_gateway", "quoin_storage_node"].map(|role| name.replace('…', role));
    names.flat_map(expand).collect()
}

#[test]
fn a_cluster_in_use_has_the_metrics_of_the_reference() {
    let dev = Dev::start(&["--size", "1MiB"]);
    dev.nbd().write_fua(0, &[1; 4096]).unwrap();
    dev.quoin(&["backup", "create", "vol1"]).ok();
    let mut served = BTreeSet::from(NOT_IN_A_PLAIN_CLUSTER.map(str::to_owned));
    for process in ["cluster-manager-1", "storage-node-1", "gateway-1", "mover-1"] {
        let (_, text) = http::get(dev.admin(process), "/metrics").unwrap();
        let names = text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next());
        served.extend(names.map(str::to_owned));
    }
    let (promised, listed) = (metrics_on(&page(METRICS_PAGE)), metrics_on(&todays_page(METRICS_PAGE)));
    assert_eq!(Vec::from_iter(served.difference(&listed)), [""; 0], "not in the reference");
    assert_eq!(Vec::from_iter(promised.difference(&served)), [""; 0], "not served");
}

/// `script` provides the terminal.
#[test]
fn text_on_a_terminal_is_coloured_unless_no_color_is_set() {
    let dev = Dev::start_open(&["--size", "1MiB"]);
    let line = format!("'{}' status --manager {}", binary().display(), dev.managers());
    let is_coloured = |no_color: &str| {
        let mut terminal = program("script", &["-qec", &line, "/dev/null"]);
        run(terminal.env("NO_COLOR", no_color), PATIENCE).ok().stdout.contains('\u{1b}')
    };
    assert!(is_coloured("") && !is_coloured("1"));
}
