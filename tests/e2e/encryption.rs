//! Encrypted volumes: clients see their data, and no storage node does. Keys come from files and commands.

use crate::PATIENCE;
use crate::csi_controller::{block, map, refused};
use crate::snapshot_reads::assert_refused;
use crate::sources::{assert_contains, open, trim};
use quoin_csi::v1::CreateVolumeRequest;
use quoin_e2e::csi::{Controller, at_least, call, content_source};
use quoin_e2e::iscsi::raw::{Connection, flag};
use quoin_e2e::iscsi::run_tool;
use quoin_e2e::manual::{example, shell};
use quoin_e2e::processes::Signal;
use quoin_e2e::{Cluster, Dev, Nbd, Roles, files, http, keys, program, run};
use serde_json::Value;
use std::fs;
use std::ops::Range;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use tonic::Code;

const MIB: usize = 1 << 20;
const SIZE: usize = 32 * MIB;
const SECRET: &str = "secret contents.";
const PUBLIC: &str = "public contents.";

fn text(words: &str, bytes: usize) -> Vec<u8> {
    words.bytes().cycle().take(bytes).collect()
}

/// Writes the secret to a volume, and to its expected contents.
fn write(nbd: &mut Nbd, expected: &mut [u8], range: Range<usize>) {
    expected[range.clone()].copy_from_slice(&text(SECRET, range.len()));
    nbd.write(range.start as u64, &expected[range]).unwrap();
}

/// The files with this text, among these and in these directories.
fn containing(text: &str, places: &[PathBuf]) -> Vec<String> {
    let mut grep = program("grep", &["--recursive", "--files-with-matches", "--fixed-strings", text]);
    let ran = run(grep.args(places).env("LC_ALL", "C"), PATIENCE);
    assert!(matches!(ran.code, Some(0 | 1)), "{ran:?}");
    ran.stdout.lines().map(str::to_owned).collect()
}

fn disks(dev: &Dev) -> Vec<PathBuf> {
    (1..=3).map(|n| dev.dir().join(format!("data/storage-node-{n}"))).collect()
}

/// The descriptors of the memory that a process shares with others.
pub(crate) fn shared_memory(dev: &Dev, process: &str) -> Vec<PathBuf> {
    let descriptors = PathBuf::from(format!("/proc/{}/fd", dev.pid(process).unwrap()));
    let is_shared =
        |path: &PathBuf| fs::read_link(path).is_ok_and(|to| to.to_string_lossy().contains("memfd:quoin"));
    let shared: Vec<_> = files::entries(&descriptors).filter(is_shared).collect();
    assert!(!shared.is_empty());
    shared
}

#[track_caller]
fn assert_hidden(places: &[PathBuf]) {
    assert_eq!(containing(SECRET, places), [""; 0]);
}

fn write_over_iscsi(dev: &Dev, expected: &mut [u8]) {
    let (disk, image) = (dev.disk("db"), dev.beside("image"));
    expected[..2 * MIB].copy_from_slice(&text(SECRET, 2 * MIB));
    fs::write(&image, &expected[..2 * MIB]).unwrap();
    run_tool("qemu-img", &["convert", "-n", "-f", "raw", "-O", "raw", image.to_str().unwrap(), &disk.uri()])
        .ok();
    assert_hidden(&shared_memory(dev, "gateway-1"));

    // WRITE SAME (10), from the middle of one block to the middle of another.
    let (mut session, sector) =
        (Connection::session(&disk, "iqn.2026-01.org.example:host-1"), text(SECRET, 512));
    let at = 20 * MIB + 3 * 512;
    let first = (at as u32 / 512).to_be_bytes();
    session.command(&[&[0x41, 0][..], &first, &[0, 1, 0, 0]].concat(), flag::WRITE, 512, &sector);
    assert_eq!(session.sense(), None);
    expected[at..at + 256 * 512].copy_from_slice(&sector.repeat(256));

    // COMPARE AND WRITE succeeds once, and then finds other data.
    let swap = [&[0x89, 0, 0, 0, 0, 0][..], &first, &[0, 0, 0, 1, 0, 0]].concat();
    for sense in [None, Some([0x0e, 0x1d, 0x00])] {
        session.command(&swap, flag::WRITE, 1024, &[&sector[..], &[7; 512]].concat());
        assert_eq!(session.sense(), sense);
    }
    expected[at..at + 512].fill(7);
}

#[test]
fn no_disk_or_shared_memory_has_what_clients_wrote_and_no_log_has_a_key() {
    let dev = Dev::start(&["--size", "32MiB", "--iscsi", "--iscsi-listen", "127.0.0.1:0"]);
    dev.restart_with("gateway-1", "log", Some("'debug'"));
    keys::provide(&dev.dir().join("keys"), &["tenant-a"]);
    dev.quoin(&["volume", "create", "db", "--size", "32MiB", "--encrypt", "tenant-a"]).ok();
    let (mut nbd, mut expected) = (open(&dev, "db"), vec![0; SIZE]);
    for range in
        [4 * MIB..5 * MIB, 5 * MIB..11 * MIB, 12 * MIB + 100..13 * MIB + 200, 14 * MIB..14 * MIB + 4096]
    {
        write(&mut nbd, &mut expected, range);
        assert_hidden(&shared_memory(&dev, "gateway-1"));
    }
    nbd.zero(6 * MIB as u64 + 10, 70_000).unwrap();
    expected[6 * MIB + 10..][..70_000].fill(0);
    trim(&mut nbd, &mut expected, 8 * MIB..9 * MIB);
    write_over_iscsi(&dev, &mut expected);
    nbd.flush().unwrap();
    assert_contains(&dev, "db", &expected);
    assert_hidden(&[shared_memory(&dev, "gateway-1"), disks(&dev)].concat());
    let lent = http::metric(dev.admin("gateway-1"), "quoin_gateway_lent_data_bytes_total").unwrap();
    assert!(lent >= (8 * MIB) as f64, "ciphertext is lent like any large data, but only {lent} bytes were");

    // The same search finds the data of a plain volume.
    open(&dev, "vol1").write_fua(0, &text(PUBLIC, MIB)).unwrap();
    assert!(
        !containing(PUBLIC, &shared_memory(&dev, "gateway-1")).is_empty()
            && containing(PUBLIC, &disks(&dev)).len() >= 2
    );

    dev.replace("gateway-1", Signal::KILL);
    assert_contains(&dev, "db", &expected);
    let (key, (_, metrics)) =
        (keys::digits("tenant-a"), http::get(dev.admin("gateway-1"), "/metrics").unwrap());
    assert_eq!(containing(&key, &["log", "config", "data"].map(|name| dev.dir().join(name))), [""; 0]);
    assert!(!metrics.contains(&key) && !dev.json(&["volume", "show", "db"]).to_string().contains(&key));
}

#[test]
fn snapshots_clones_and_rollbacks_work_and_a_clone_with_a_new_key_outlives_the_old_one() {
    let dev = Dev::start(&["--size", "32MiB"]);
    let dir = dev.dir().join("keys");
    keys::provide(&dir, &["tenant-a", "tenant-b"]);
    dev.quoin(&["volume", "create", "db", "--size", "32MiB", "--encrypt", "tenant-a"]).ok();
    let (mut nbd, mut monday) = (open(&dev, "db"), vec![0; SIZE]);
    write(&mut nbd, &mut monday, MIB + 7..9 * MIB);
    dev.quoin(&["snapshot", "create", "db", "monday"]).ok();
    write(&mut nbd, &mut vec![0; SIZE], 3..12 * MIB);
    drop(nbd);

    assert_contains(&dev, "db@monday", &monday);
    assert!(open(&dev, "db@monday").read(MIB as u64 + 1, 5000).unwrap() == monday[MIB + 1..][..5000]);
    let file = dev.beside("monday.raw");
    let export = ["snapshot", "export", "db@monday", "--to", file.to_str().unwrap()];
    assert!(dev.quoin(&export).code(1).stderr.contains("--keys-dir") && !file.exists());
    dev.quoin(&[&export[..], &["--keys-dir", dir.to_str().unwrap()]].concat()).ok();
    assert!(fs::read(&file).unwrap() == monday);

    dev.quoin(&["volume", "rollback", "db", "monday", "--yes", "--wait"]).ok();
    assert_contains(&dev, "db", &monday);

    let keys_of = |volume| dev.json(&["volume", "show", volume])["encryption"].take();
    dev.quoin(&["volume", "create", "thin", "--from", "db@monday"]).ok();
    let mut thin = monday.clone();
    write(&mut open(&dev, "thin"), &mut thin, 2 * MIB + 1..2 * MIB + 100);
    assert_contains(&dev, "thin", &thin);
    assert_eq!((keys_of("thin"), keys_of("vol1")), (keys_of("db"), Value::Null));

    // Stewards fill these two.
    let mut public = vec![0; SIZE];
    public[..MIB].copy_from_slice(&text(PUBLIC, MIB));
    dev.nbd().write(0, &public[..MIB]).unwrap();
    for (clone, from) in [("moved", "thin"), ("sealed", "vol1")] {
        dev.quoin(&["volume", "create", clone, "--from", from, "--encrypt", "tenant-b"]).ok();
        dev.quoin(&["volume", "flatten", clone, "--wait"]).ok();
    }
    assert_ne!(keys_of("moved")["data_key_id"], keys_of("db")["data_key_id"]);
    dev.quoin(&["volume", "create", "anew", "--from", "moved", "--encrypt", "tenant-b"]).ok();
    assert_ne!(keys_of("anew")["data_key_id"], keys_of("moved")["data_key_id"]);
    assert_eq!(keys_of("anew")["key_id"], keys_of("moved")["key_id"]);
    assert_contains(&dev, "anew", &thin);
    fs::remove_file(dir.join("tenant-a")).unwrap();
    dev.replace("gateway-1", Signal::KILL);
    assert_contains(&dev, "moved", &thin);
    assert_contains(&dev, "sealed", &public);
    assert_refused(dev.nbd_address(), "db@monday", "tenant-a does not exist");
    assert_hidden(&disks(&dev));
}

#[test]
fn a_missing_or_wrong_key_is_named_and_takes_the_volume_from_nobody() {
    let mut roles = Roles::start();
    let (dir, other_dir) = (roles.beside("keys-a"), roles.beside("keys-b"));
    let first = roles.start_gateway_with("gateway-a", &keys::provide(&dir, &[]));
    let second = roles.start_gateway_with("gateway-b", &keys::provide(&other_dir, &[]));
    let create = ["volume", "create", "db", "--size", "16MiB", "--encrypt", "tenant-a"];
    let refused = quoin_e2e::until("the leader to know both gateways", PATIENCE, || {
        let ran = roles.quoin(&create);
        assert_ne!(ran.code, Some(0), "no gateway has the key");
        if ran.stderr.contains("tenant-a does not exist") { Ok(ran) } else { Err(ran.stderr) }
    });
    let said = refused.code(1).stderr;
    assert!(said.contains("hint:") && said.contains("keys_dir"), "{said}");
    roles.quoin(&["volume", "show", "db"]).code(3);

    keys::provide(&dir, &["tenant-a"]);
    assert!(roles.quoin(&create).ok().stdout.contains("encrypted with key tenant-a"));
    assert!(roles.quoin(&["volume", "show", "db"]).ok().stdout.contains("with key tenant-a"));
    Nbd::open(first, "db").unwrap().write_fua(0, &text(SECRET, 4096)).unwrap();
    let attachment = || {
        let volume = roles.json(&["volume", "show", "db"]);
        (volume["epoch"].clone(), volume["attachment"]["gateway"].clone())
    };
    let before = attachment();
    for (contents, words) in [
        (None, "tenant-a does not exist\nhint: copy the key"),
        (Some(keys::digits("another")), "not the key that the volume was encrypted with\nhint:"),
        (Some("a password".to_owned()), "not 64 hexadecimal digits\nhint:"),
    ] {
        contents.into_iter().for_each(|contents| fs::write(other_dir.join("tenant-a"), contents).unwrap());
        // Until the first gateway has reported that its client has left, the reason is another.
        quoin_e2e::until("the refusal", PATIENCE, || match Nbd::open(second, "db").map(drop) {
            Err(quoin_e2e::nbd::NbdError::Refused(_, message)) if message.contains(words) => Ok(()),
            other => Err(format!("{:?}", other.unwrap_err())),
        });
    }
    assert_eq!(attachment(), before);
    let log = roles.log("gateway-b");
    assert!(log.contains("cannot open an encrypted volume") && !log.contains("a password"), "{log}");
    keys::provide(&other_dir, &["tenant-a"]);
    assert!(Nbd::open(second, "db").unwrap().read(0, 4096).unwrap() == text(SECRET, 4096));
}

#[test]
fn a_volume_in_use_moves_to_a_key_that_a_slow_command_prints() {
    let mut roles = Roles::start();
    let (dir, vault, command) = (roles.beside("keys"), roles.beside("vault"), roles.beside("get-key"));
    keys::provide(&vault, &["new"]);
    // The first time, it takes longer than a request to the managers may.
    let script =
        format!("#!/bin/sh\ncd '{}'\nif mkdir asked; then sleep 5; fi\nexec cat \"$1\"\n", vault.display());
    fs::write(&command, script).unwrap();
    fs::set_permissions(&command, fs::Permissions::from_mode(0o755)).unwrap();
    let settings = format!("{}\nkey_command = '{}'", keys::provide(&dir, &["old"]), command.display());
    let gateway = roles.start_gateway_with("gateway-1", &settings);
    for name in ["db", "gone"] {
        roles.quoin(&["volume", "create", name, "--size", "16MiB", "--encrypt", "old"]).ok();
    }
    roles.quoin(&["snapshot", "create", "gone", "monday"]).ok();
    roles.quoin(&["volume", "delete", "gone", "--yes", "--keep-snapshots"]).ok();
    let (mut nbd, mut expected) = (Nbd::open(gateway, "db").unwrap(), vec![0; MIB]);
    write(&mut nbd, &mut expected, 0..70_000);

    let rewrap = ["volume", "rewrap", "--from-key", "old", "--key", "new", "--output", "json"];
    assert_eq!(roles.quoin(&rewrap).ok().json()["volumes"], serde_json::json!(["db", "gone~2"]));
    let said = roles.quoin(&["volume", "rewrap", "db", "--key", "none"]).code(1).stderr;
    assert!(said.contains("get-key has failed"), "{said}");
    fs::remove_file(dir.join("old")).unwrap();
    write(&mut nbd, &mut expected, 100_000..200_000);
    nbd.flush().unwrap();
    roles.end("gateway-1", Signal::TERM);
    roles.start_again("gateway", "gateway-1");
    roles.until_ready();
    assert!(Nbd::open(gateway, "db").unwrap().read(0, MIB as u32).unwrap() == expected);
}

#[test]
fn a_storage_class_encrypts_its_volumes_and_their_clones_stay_encrypted() {
    let mut roles = Roles::start();
    let setting = keys::provide(&roles.beside("keys"), &["tenant-a"]);
    roles.start_gateway_with("gateway-1", &setting);
    let plugin = Controller::start(&roles, &[]);
    let create = |name: &str, parameters: &[(&str, &str)], from: Option<&str>| {
        let request = CreateVolumeRequest {
            name: name.to_owned(),
            capacity_range: at_least(16 << 20),
            volume_capabilities: vec![block()],
            parameters: map(parameters),
            volume_content_source: from.and_then(content_source),
            ..Default::default()
        };
        call(plugin.client().create_volume(request)).map(|created| created.volume.unwrap().volume_id)
    };
    let class = [("encrypt", "tenant-a")];
    let id = create("pvc-1", &class, None).unwrap();
    assert_eq!(create("pvc-1", &class, None).unwrap(), id);
    create("pvc-2", &[], Some(&id)).unwrap();
    for name in ["pvc-1", "pvc-2"] {
        let shown = roles.json(&["volume", "show", name]);
        assert_eq!(shown["encryption"]["key"], "tenant-a");
    }
    create("thin", &class, Some(&id)).unwrap();
    let keys_of = |name| roles.json(&["volume", "show", name])["encryption"].take();
    assert_eq!(keys_of("thin"), keys_of("pvc-1"));
    create("plain", &[], None).unwrap();
    refused(create("plain", &class, None), Code::AlreadyExists, "different settings");
    refused(create("pvc-3", &[("encrypt", "other")], None), Code::ResourceExhausted, "other does not exist");
}

#[test]
fn the_examples_of_the_manual_work() {
    let dev = Dev::start(&["--size", "16MiB"]);
    let dir = dev.beside("machine");
    fs::create_dir_all(dir.join("etc/quoin")).unwrap();
    let keys = dev.dir().join("keys").display().to_string();
    fs::write(
        dir.join("etc/quoin/gateway.toml"),
        format!("managers = '{}'\nkeys_dir = '{keys}'", dev.managers()),
    )
    .unwrap();
    // On a manager's machine, commands find the CA.
    let manager = dev.dir().join("config/cluster-manager-1.toml");
    fs::copy(manager, dir.join("etc/quoin/cluster-manager.toml")).unwrap();
    keys::provide(keys.as_ref(), &["tenant-a", "tenant-a-2027", "tenant-b"]);
    for text in ["volume create db", "snapshot export", "--from db", "volume rewrap"] {
        shell(&dir, &example("docs/volumes/encryption.md", text).replace("100GiB", "16MiB"), PATIENCE).ok();
    }
    assert_eq!(dev.json(&["volume", "show", "db-test"])["encryption"]["key"], "tenant-a-2027");
}
