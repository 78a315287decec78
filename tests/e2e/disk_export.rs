//! `quoin disk export`, on the disks of a cluster that was killed.

use crate::PATIENCE;
use quoin_e2e::{Cluster, Dev, Ran, keys, program, quoin, run};
use serde_json::Value;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;

const SEGMENT: u64 = 16 << 30;

fn does(dev: &Dev, line: &str) {
    dev.quoin(&line.split(' ').collect::<Vec<_>>()).ok();
}

fn write(dev: &Dev, volume: &str, offset: u64, byte: u8) {
    dev.try_nbd(volume).unwrap().write_fua(offset, &[byte; 4096]).unwrap();
}

/// Runs the command with the disks of these nodes, and with neither managers nor an identity.
fn export(dev: &Dev, nodes: &[u32], flags: &str) -> Ran {
    let mut command = quoin(&["disk", "export", "--output", "json"]);
    command.args(nodes.iter().map(|node| dev.dir().join(format!("data/storage-node-{node}"))));
    run(command.args(flags.split_whitespace()).current_dir(dev.beside("")), PATIENCE)
}

/// What the exported image has in the blocks at these offsets.
#[track_caller]
fn exported<const N: usize>(dev: &Dev, nodes: &[u32], flags: &str, offsets: [u64; N]) -> ([u8; N], Value) {
    let json = export(dev, nodes, &format!("--to image.raw --force --volume {flags}")).ok().json();
    let image = File::open(dev.beside("image.raw")).unwrap();
    let byte = |offset| {
        let mut block = [0; 4096];
        image.read_exact_at(&mut block, offset).unwrap();
        assert!(block.iter().all(|byte| *byte == block[0]), "at {offset}");
        block[0]
    };
    (offsets.map(byte), json)
}

fn fingerprint(dev: &Dev) -> String {
    let mut find = program("find", &[".", "-printf", "%p %s %T@ %C@\\n"]);
    run(find.current_dir(dev.dir().join("data")), PATIENCE).ok().stdout
}

#[test]
fn volumes_snapshots_and_encrypted_clones_come_out_of_killed_disks_which_stay_unchanged() {
    let mut dev = Dev::start(&["--size", "1MiB"]);
    keys::provide(&dev.dir().join("keys"), &["main"]);
    does(&dev, "volume create db --size 1GiB --encrypt main");
    write(&dev, "db", 0, 1);
    write(&dev, "db", 8192, 1);
    does(&dev, "snapshot create db monday");
    does(&dev, "volume create trial --from db@monday");
    write(&dev, "db", 0, 2);
    write(&dev, "trial", 4096, 3);
    does(&dev, "volume verify db");
    does(&dev, "volume verify trial");
    assert!(export(&dev, &[1], "").code(1).stderr.contains("in use"));
    dev.kill_node(3);
    write(&dev, "db", 4096, 4);
    dev.kill_everything();
    let before = fingerprint(&dev);

    let listed = export(&dev, &[1], "").ok().json();
    let names =
        Vec::from_iter(listed["volumes"].as_array().unwrap().iter().map(|one| one["name"].as_str().unwrap()));
    assert_eq!(names, ["db", "db@monday", "trial", "vol1"]);
    export(&dev, &[1], "--volume db --to image.raw").code(1);
    assert!(!dev.beside("image.raw").exists(), "there is no key");
    for (nodes, name, blocks, may_be_behind) in [
        (&[3][..], "db", [2, 0, 1], true),
        (&[3, 1], "db", [2, 4, 1], false),
        (&[3], "db@monday", [1, 0, 1], false),
        (&[2], "trial", [1, 3, 1], true),
    ] {
        let (found, json) = exported(&dev, nodes, &format!("{name} --keys-dir dev/keys"), [0, 4096, 8192]);
        assert_eq!(
            (found, json["may_be_behind"].as_bool()),
            (blocks, Some(may_be_behind)),
            "{name} from {nodes:?}"
        );
    }
    assert_eq!(fingerprint(&dev), before);
    let readme = fs::read_to_string(dev.dir().join("data/storage-node-1/README.txt")).unwrap();
    assert!(readme.contains("quoin disk export DIR"));
}

#[test]
fn missing_or_damaged_data_never_passes_for_zeros_and_another_disk_makes_up_for_it() {
    let mut dev = Dev::start(&["--size", "1MiB"]);
    does(&dev, "volume create large --size 48GiB --copies 1");
    let offsets = [0, SEGMENT, 2 * SEGMENT];
    offsets.into_iter().zip(1..).for_each(|(offset, byte)| write(&dev, "large", offset, byte));
    let mut nbd = dev.nbd();
    nbd.write_fua(0, &[0x5a; 65536]).unwrap();
    nbd.disconnect().unwrap();
    does(&dev, "volume verify vol1");
    dev.interrupt();

    assert_eq!(exported(&dev, &[1, 2, 3], "large", offsets).0, [1, 2, 3]);
    export(&dev, &[1, 2], "--volume large --to part.raw").code(5);
    assert!(!dev.beside("part.raw").exists());
    let partial = export(&dev, &[1, 2], "--volume large --to part.raw --skip-damaged").code(5).json();
    assert_eq!(partial["damage"]["lost_bytes"], SEGMENT);

    let data =
        File::options().read(true).write(true).open(dev.dir().join("data/storage-node-1/data")).unwrap();
    let has_it = |offset: &u64| {
        let mut block = [0; 4096];
        data.read_exact_at(&mut block, *offset).unwrap();
        block == [0x5a; 4096]
    };
    data.write_all_at(b"rot", (0..).step_by(4096).find(has_it).unwrap()).unwrap();
    export(&dev, &[1], "--volume vol1 --to rotten.raw").code(5);
    assert_eq!(exported(&dev, &[1, 2], "vol1", [0, 4096]).0, [0x5a; 2]);
}
