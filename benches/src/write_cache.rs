//! Gives the benchmarks' NBD clients the write cache that an attached disk has. Without an access rule for it, volumes
//! in mode `flush` would make each of their writes durable.

use quoin_e2e::dev::PATIENCE;
use quoin_e2e::{Cluster, Dev, run};
use std::fs;
use std::process::Command;

const RULES: &str = "[[allow]]\nvolumes = ['*']\nunix_socket = true\nsnapshots = true\nwrite_back = true\n\
                     [[allow]]\nvolumes = ['*']\nnetworks = ['127.0.0.1']\nsnapshots = true\nwrite_back = true";

/// The line for the configuration of a gateway that this `quoin` runs.
pub fn setting(cluster: &impl Cluster, quoin: Command) -> String {
    access_file(cluster, quoin).map(|file| format!("nbd_access_file = {file}")).unwrap_or_default()
}

/// Restarts the gateway of a dev cluster with that setting.
pub fn allow(dev: &Dev) {
    if let Some(file) = access_file(dev, Command::new(dev.program())) {
        dev.restart_with("gateway-1", "nbd_access_file", Some(&file));
    }
}

/// The file's path in TOML. `None` for an older build given to `--beside`, which lets every client have a write cache.
fn access_file(cluster: &impl Cluster, mut quoin: Command) -> Option<String> {
    let file = cluster.beside("write-cache.toml");
    fs::write(&file, RULES).expect("a file");
    quoin.args([
        "gateway",
        "--check-config",
        "--name=probe",
        "--listen=tcp://127.0.0.1:0",
        "--managers",
        &cluster.managers(),
    ]);
    quoin.arg("--data-dir").arg(cluster.beside("unused")).arg("--nbd-access-file").arg(&file);
    (!run(&mut quoin, PATIENCE).stderr.contains("unknown key")).then(|| format!("'{}'", file.display()))
}
