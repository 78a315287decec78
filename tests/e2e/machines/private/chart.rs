//! The roles as the chart starts them, with `values-node.yaml`.

use super::kubelet::{Pod, items, text};
use super::ordinary_user::{Entered, OrdinaryUser, Serves, VOLUME};
use super::{fill, socket_uri};
use quoin_e2e::machines::{Machine, Machines};
use quoin_e2e::{keys, target};
use serde_json::Value;

/// In the order in which they start, each with the terms of its token.
const WORKLOADS: [(&str, &str); 7] = [
    ("quoin-manager", ""),
    ("quoin-storage", "--role storage-node"),
    ("quoin-node", "--role gateway"),
    ("quoin-attach", ""),
    ("quoin-mover", "--role mover"),
    ("quoin-controller", "--role controller"),
    ("quoin-console", "--role read-only --name console"),
];
/// The containers that need the API server, each with a script that leaves the same files. The operator has none.
const STAND_INS: [(&str, &str); 3] = [
    ("ca", "quoin identity init --to /ca/quoin-ca.pem"),
    ("zone", ": >/config/zone.toml"),
    ("operator", "true"),
];
const AS_ADMIN: &str =
    "--manager 127.0.0.1:7400 --identity /var/lib/kubelet/pods/quoin-manager/ca/quoin-ca.pem";

fn admin(command: &str) -> String {
    format!("quoin {command} {AS_ADMIN}")
}

fn start(machine: &Machine, objects: &[Value], workload: &Value, token_terms: &str) {
    let pod = Pod::new(machine, workload, |volume| {
        if volume["projected"].is_object() {
            return vec![(
                "token".to_owned(),
                machine.until(&admin(&format!("token create {token_terms}"))).stdout,
            )];
        }
        if let Some(secret) = volume["secret"]["secretName"].as_str() {
            return vec![("key".to_owned(), keys::digits(secret))];
        }
        let is_named = |object: &&Value| object["metadata"]["name"] == volume["configMap"]["name"];
        let map = objects.iter().filter(|object| object["kind"] == "ConfigMap").find(is_named).unwrap();
        let files = map["data"].as_object().into_iter().flatten();
        files.map(|(name, content)| (name.clone(), text(content).to_owned())).collect()
    });
    for list in ["initContainers", "containers"] {
        // The sidecars are Kubernetes' own programs.
        for container in
            items(&pod.spec[list]).filter(|container| text(&container["image"]).contains("/quoin:"))
        {
            let stand_in =
                STAND_INS.iter().find(|(name, _)| container["name"] == *name).map(|(_, script)| *script);
            if list == "containers" && stand_in.is_none() {
                pod.start(container);
            } else {
                pod.run(container, stand_in);
            }
        }
    }
}

#[test]
fn on_a_node_with_the_charts_pods_an_ordinary_user_finds_no_data_key_or_secret() {
    let objects = std::fs::read(target().join("quoin-node/objects.json"));
    let objects: Vec<Value> = serde_json::from_slice(
        &objects.expect("the chart's objects, which `cargo xtask test --group machines` renders"),
    )
    .unwrap();
    let workloads: Vec<_> = objects.iter().filter(|object| object["spec"]["template"].is_object()).collect();
    assert_eq!(workloads.len(), WORKLOADS.len(), "a workload is not entered");

    let machines = Machines::start(1);
    let machine = machines.host(1);
    let user = OrdinaryUser::before_set_up(machine);
    let (disk, address) = (machine.add_disk(2 << 30), machine.address());
    machine.sh(&format!("mkfs.ext4 -q {disk}; mkdir -p /var/lib/quoin; mount {disk} /var/lib/quoin")).ok();
    machine.sh(&format!("echo {address} quoin-manager-1.quoin-manager >>/etc/hosts")).ok();
    for (name, token_terms) in WORKLOADS {
        let workload = workloads.iter().find(|workload| workload["metadata"]["name"] == name).expect(name);
        start(machine, &objects, workload, token_terms);
    }
    machine.until(
        "for port in 7411 7421 7431 7471; do curl -fsS 127.0.0.1:$port/readyz; done; curl -sS 127.0.0.1:7480",
    );
    for (volume, flags) in [(VOLUME, "--encrypt key"), ("plain", "")] {
        machine.until(&admin(&format!("volume create {volume} --size 8MiB --copies 1 {flags}")));
        fill(machine, &socket_uri(volume));
    }
    let mover = "nsenter --mount --target $(systemctl show --value -p MainPID quoin-mover-1-mover) \
                 setpriv --reuid=65532 --regid=65532 --clear-groups";
    machine.sh(&format!("{mover} quoin backup init --config /config/mover.toml")).ok();
    machine.until(&admin(&format!("backup create {VOLUME} monday")));

    let status = machine.sh(&admin("status")).stdout;
    assert!(!status.is_empty() && !status.contains("can read"), "{status}");
    user.finds_nothing(&Entered {
        public_files: &["/run/quoin/attach.lock"],
        ports: &[
            (7400, Serves::Api),
            (7401, Serves::Admin),
            (7410, Serves::Frames),
            (7411, Serves::Admin),
            (7421, Serves::Admin),
            (7431, Serves::Admin),
            (7441, Serves::Admin),
            (7470, Serves::Frames),
            (7471, Serves::Admin),
            (7480, Serves::Console),
        ],
        commands: &[
            "attach-daemon",
            "cluster-manager",
            "console",
            "csi controller",
            "csi node",
            "gateway",
            "mover",
            "storage-node",
        ],
        secrets: &["volume-keys", "repository"].map(keys::digits),
    });
}
