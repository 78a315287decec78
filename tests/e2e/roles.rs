//! Runs each role by itself, as systemd or Kubernetes do.

use crate::PATIENCE;
use quoin_e2e::roles::free_address;
use quoin_e2e::{Cluster, Dev, Nbd, Roles, http, processes, quoin, run, until};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

#[test]
fn roles_run_by_their_configuration_files_and_sigterm_ends_them_with_0() {
    let mut roles = Roles::setup().managers(3).start();
    let nbd_address = roles.start_gateway("gateway-a");
    let metrics = [
        ("manager-1", "quoin_manager_raft_term"),
        ("node-1", "quoin_storage_node_capacity_bytes"),
        ("gateway-a", "quoin_gateway_clients"),
    ];
    for (name, admin) in roles.admins() {
        assert_eq!(http::get(admin, "/healthz"), Ok((200, "ok\n".to_owned())), "{name}");
        // All were ready before, but on a busy machine a manager may lose its leader for a moment.
        until("everybody to be ready", PATIENCE, || match http::get(admin, "/readyz")? {
            (200, words) if words == "ok\n" => Ok(()),
            answer => Err(format!("{name}: {answer:?}")),
        });
        let (code, body) = http::get(admin, "/metrics").unwrap();
        assert!(
            code == 200 && body.contains("quoin_build_info") && body.ends_with("# EOF\n"),
            "{name}: {body}"
        );
        if let Some((_, figure)) = metrics.iter().find(|(role, _)| *role == name) {
            assert!(http::metric(admin, figure).is_ok(), "{name}: {body}");
        }
    }
    roles.quoin(&["volume", "create", "v", "--size", "64MiB"]).ok();
    let mut nbd = Nbd::open(nbd_address, "v").unwrap();
    nbd.write(0, &[1; 4096]).unwrap();
    assert_eq!(processes::batch_threads(roles.pid("node-1")), ["apply", "checkpoint", "scrub"]);

    // A storage node stops in order.
    roles.terminate("node-3", PATIENCE).ok();
    nbd.write(4096, &[2; 4096]).unwrap();
    // It said good-bye. If that was lost, the managers notice after three heartbeats.
    until("the managers to miss node-3", PATIENCE, || {
        let node = roles.try_json(&["node", "show", "node-3"])?;
        if node["health"] == "unreachable" { Ok(()) } else { Err(node.to_string()) }
    });
    // If the leader changes, the next one has never heard from the node. It must still know that the node is gone, and
    // give it no copies.
    roles.terminate("manager-1", PATIENCE).ok();
    let node = roles.json(&["node", "show", "node-3"]);
    assert_eq!(node["health"], "unreachable", "{node}");
    let volume = ["volume", "create", "w", "--size", "64MiB", "--copies", "2", "--output", "json"];
    let volume = roles.quoin(&volume).ok().json();
    let replicas = volume["segments"][0]["replicas"].as_array().cloned().unwrap_or_default();
    assert!(replicas.len() == 2 && replicas.iter().all(|replica| replica["node"] != node["id"]), "{volume}");
    nbd.flush().unwrap();
    assert_eq!(nbd.read(4096, 4096).unwrap(), [2; 4096]);
    // The gateway still has a client. It answers the open requests and ends.
    roles.terminate("gateway-a", PATIENCE).ok();
    until("the volume to be given back", PATIENCE, || {
        let status = roles.try_status()?;
        let volume = status["volumes"]
            .as_array()
            .and_then(|volumes| volumes.iter().find(|volume| volume["name"] == "v"))
            .cloned();
        let attachment = volume.map(|volume| volume["attachment"].clone()).unwrap_or_default();
        if attachment.is_null() { Ok(()) } else { Err(attachment.to_string()) }
    });
    for name in ["node-1", "node-2", "manager-2", "manager-3"] {
        roles.terminate(name, PATIENCE).ok();
    }
    // The logs are JSON.
    let log = fs::read_to_string(roles.log_dir().join("node-1.log")).unwrap();
    assert!(!log.is_empty());
    for line in log.lines() {
        let entry: serde_json::Value =
            serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}"));
        assert!(entry["level"].is_string() && entry["timestamp"].is_string(), "{line}");
    }
}

#[test]
fn a_bad_option_is_refused_by_name_with_a_hint() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data").display().to_string();
    let config = dir.path().join("node.toml");
    let good = format!("name = \"n\"\ndata_dir = \"{data}\"\nmanagers = [\"127.0.0.1:1\"]\n");
    for (line, name) in [
        ("listen = \"nonsense\"", "listen"),
        ("capacity = \"12 parsecs\"", "capacity"),
        ("heartbeat_interval = \"0s\"", "heartbeat_interval"),
        ("journal_files = 1", "journal_files"),
        ("jurnal_files = 8", "jurnal_files"),
    ] {
        fs::write(&config, format!("{good}{line}\n")).unwrap();
        let ran = run(quoin(&["storage-node", "--config"]).arg(&config), PATIENCE).code(2);
        assert!(
            ran.stderr.starts_with("error: bad usage: ") && ran.stderr.contains(name),
            "{line}: {}",
            ran.stderr
        );
        assert!(ran.stderr.contains("hint: "), "{line}: {}", ran.stderr);
    }
    fs::write(&config, &good).unwrap();
    let ran = run(quoin(&["storage-node", "--config"]).arg(&config).env("QUOIN_CAPACITY", "much"), PATIENCE)
        .code(2);
    assert!(ran.stderr.contains("capacity") && ran.stderr.contains("QUOIN_CAPACITY"), "{}", ran.stderr);
    let ran = run(&mut quoin(&["gateway", "--name", "g", "--data-dir", &data]), PATIENCE).code(2);
    assert!(ran.stderr.contains("managers"), "{}", ran.stderr);
}

#[test]
fn a_gateway_that_does_not_fit_its_socket_unit_ends_with_the_code_that_stops_restarts() {
    let mut roles = Roles::start();
    roles.keep_socket("gateway-1", free_address());
    roles.start_process(
        "gateway",
        "gateway-1",
        &format!("name = 'gateway-1'\nlisten = '{}'", free_address()),
    );
    roles.finish("gateway-1").code(2);
    assert!(roles.log("gateway-1").contains("hint: add it to `listen`"));
}

#[test]
fn every_role_closes_its_data_directory_to_other_users() {
    let dev = Dev::start(&["--size", "16MiB"]);
    let mode = |path: &Path| path.metadata().unwrap().permissions().mode() & 0o777;
    for role in ["cluster-manager-1", "storage-node-1", "gateway-1"] {
        let dir = &dev.dir().join("data").join(role);
        assert_eq!(mode(dir), 0o700, "{role}");
        fs::set_permissions(dir, fs::Permissions::from_mode(0o775)).unwrap();
        for action in ["stop", "start"] {
            dev.control(action, role).ok();
        }
        until("the directory to be closed", PATIENCE, || match mode(dir) {
            0o700 => Ok(()),
            other => Err(format!("{role}: {other:o}")),
        });
    }
    assert_eq!(mode(&dev.dir().join("data/storage-node-1/data")), 0o600);
}
