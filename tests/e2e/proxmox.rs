//! The plugin for Proxmox VE. The checks are the Perl scripts in `tests/proxmox`.

use crate::PATIENCE;
use quoin_e2e::command::binary;
use quoin_e2e::files::{entries, find};
use quoin_e2e::guest::{self, HOST, RECENT};
use quoin_e2e::processes::Signal;
use quoin_e2e::{Cluster, Dev, Guest, Nbd, program, run, target};
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

/// Runs a script with a `/run` of its own, where `quoin detach` takes its locks.
const ON_HOST: &str = r#"
mount -t tmpfs -o mode=755 run /run; mkdir -m 755 /run/bin; ln -s "$1" /run/bin/quoin
PATH=/run/bin:/usr/bin exec perl -T -Ilib -I../../deploy/proxmox/perl "$0"
"#;

/// A cluster with a gateway for each of two nodes, and the identity that the manual gives a node.
fn cluster() -> (Dev, PathBuf) {
    let dev = Dev::start(&["--gateways", "2"]);
    let identity = dev.beside("proxmox.pem");
    let token = dev.token("controller", "here");
    run(dev.command(&["login", "--identity"]).arg(&identity).arg(token), PATIENCE).ok();
    (dev, identity)
}

fn source(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
}

/// The lines of a script that put a text file, or a directory of them, into the guest.
fn upload(from: &Path, to: &str) -> String {
    if from.is_file() {
        return guest::file(to, &fs::read_to_string(from).unwrap());
    }
    entries(from)
        .map(|path| upload(&path, &format!("{to}/{}", path.file_name().unwrap().display())))
        .collect()
}

/// A node with the files of the package, and with gateway-1.
fn boot(dev: &Dev, identity: &Path) -> Guest {
    let package = find(&target().join("package"), |name| name.starts_with("quoin-proxmox_"));
    let package = package.expect("`cargo xtask package` builds it");
    run(program("dpkg-deb", &["-x"]).arg(package).arg(dev.beside("package")), PATIENCE).ok();
    let script = [
        upload(&dev.beside("package"), ""),
        upload(&source("deploy/udev"), "/lib/udev/rules.d"),
        upload(&source("tests/proxmox"), "/tests"),
        guest::access(&dev.managers(), identity),
        format!("export QUOIN_GATEWAY={HOST}:{} QUOIN_GATEWAY_NAME=gateway-1\n", dev.nbd_address().port()),
        "/lib/systemd/systemd-udevd --daemon >/dev/console 2>&1; modprobe -a nbd dm-mod\n".to_owned(),
    ];
    Guest::boot_debian(RECENT, &script.concat())
}

#[track_caller]
fn check_in(guest: &mut Guest, script: &str) {
    guest.run(&format!("perl -T -I/tests/lib /tests/{script}"), PATIENCE * 7).unwrap();
}

#[test]
fn a_controller_manages_disks_snapshots_and_templates() {
    let (dev, identity) = cluster();
    let check = |script: &str| {
        let mut perl = program("unshare", &["--map-root-user", "--mount", "sh", "-ec", ON_HOST, script]);
        perl.arg(binary()).current_dir(source("tests/proxmox"));
        perl.env("QUOIN_MANAGER", dev.managers()).env("QUOIN_IDENTITY", &identity);
        run(perl.env("QUOIN_GATEWAY_NAME", "gateway-1"), PATIENCE * 3).ok();
    };
    check("volumes.t");
    check("guests.t");
    dev.signal("cluster-manager-1", Signal::STOP);
    check("no-managers.t");
}

#[test]
fn disks_keep_their_data_in_snapshots_clones_and_streams() {
    let (dev, identity) = cluster();
    check_in(&mut boot(&dev, &identity), "images.t");
}

#[test]
fn disks_are_fenced_only_by_the_owner_and_hidden_from_lvm() {
    let (dev, identity) = cluster();
    let mut guest = boot(&dev, &identity);
    check_in(&mut guest, "devices.t");

    dev.quoin(&["volume", "publish", "fast/vm-100-disk-0", "gateway-2"]).ok();
    let gateways = dev.json(&["gateway", "list"]);
    let other = gateways["gateways"].as_array().unwrap().iter().find(|one| one["id"] == "gateway-2").unwrap();
    let address: SocketAddr =
        other["nbd_address"].as_str().unwrap().split(',').find_map(|text| text.parse().ok()).unwrap();
    let mut old_node = Nbd::open(address, "fast/vm-100-disk-0").unwrap();
    old_node.write(0, &b"there...".repeat(512)).unwrap();
    dev.signal("gateway-2", Signal::STOP);
    check_in(&mut guest, "silent-source.t");
    dev.signal("gateway-2", Signal::CONT);
    assert!(old_node.write(0, &[7; 4096]).is_err(), "the old node can still write");

    dev.signal("cluster-manager-1", Signal::STOP);
    check_in(&mut guest, "no-managers.t vm-100-disk-0");
}
