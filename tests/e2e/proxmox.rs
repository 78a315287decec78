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

#[test]
fn a_controller_manages_disks_snapshots_and_templates() {
    let (dev, identity) = cluster();
    // In taint mode, Perl refuses a search path with a directory that everybody may write to.
    let programs = dev.beside("bin");
    fs::create_dir(&programs).unwrap();
    std::os::unix::fs::symlink(binary(), programs.join("quoin")).unwrap();
    let check = |script: &str| {
        let mut perl = program("/usr/bin/perl", &["-T", "-Ilib", "-I../../deploy/proxmox/perl", script]);
        perl.current_dir(source("tests/proxmox")).env("PATH", &programs);
        perl.env("QUOIN_MANAGER", dev.managers()).env("QUOIN_IDENTITY", &identity);
        run(perl.env("QUOIN_GATEWAY_NAME", "gateway-1"), PATIENCE * 3).ok();
    };
    check("volumes.t");
    dev.signal("cluster-manager-1", Signal::STOP);
    check("no-managers.t");
}

#[test]
fn disks_keep_their_data_and_only_the_owner_fences() {
    let (dev, identity) = cluster();
    let package = find(&target().join("package"), |name| name.starts_with("quoin-proxmox_"));
    let package = package.expect("`cargo xtask package` builds it");
    run(program("dpkg-deb", &["-x"]).arg(package).arg(dev.beside("package")), PATIENCE).ok();
    let script = [
        upload(&dev.beside("package"), ""),
        upload(&source("deploy/udev"), "/lib/udev/rules.d"),
        upload(&source("tests/proxmox"), "/tests"),
        guest::access(&dev.managers(), &identity),
        format!("export QUOIN_GATEWAY={HOST}:{} QUOIN_GATEWAY_NAME=gateway-1\n", dev.nbd_address().port()),
        "/lib/systemd/systemd-udevd --daemon >/dev/console 2>&1; modprobe -a nbd dm-mod\n".to_owned(),
    ];
    let mut guest = Guest::boot_debian(RECENT, &script.concat());
    let mut check = |script: &str| {
        guest.run(&format!("perl -T -I/tests/lib /tests/{script}"), PATIENCE * 7).unwrap();
    };
    check("devices.t");

    dev.quoin(&["volume", "publish", "fast/vm-100-disk-0", "gateway-2"]).ok();
    let gateways = dev.json(&["gateway", "list"]);
    let other = gateways["gateways"].as_array().unwrap().iter().find(|one| one["id"] == "gateway-2").unwrap();
    let address: SocketAddr =
        other["nbd_address"].as_str().unwrap().split(',').find_map(|text| text.parse().ok()).unwrap();
    let mut old_node = Nbd::open(address, "fast/vm-100-disk-0").unwrap();
    old_node.write(0, &b"there...".repeat(512)).unwrap();
    dev.signal("gateway-2", Signal::STOP);
    check("silent-source.t");
    dev.signal("gateway-2", Signal::CONT);
    assert!(old_node.write(0, &[7; 4096]).is_err(), "the old node can still write");

    dev.signal("cluster-manager-1", Signal::STOP);
    check("no-managers.t vm-100-disk-0");
}
