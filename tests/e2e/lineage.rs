//! Clones and rollbacks through the command line, with real clients.

use crate::PATIENCE;
use quoin_e2e::command::program;
use quoin_e2e::pattern::block;
use quoin_e2e::processes::Signal;
use quoin_e2e::roles::Version;
use quoin_e2e::{Dev, Nbd, Ran, Roles, run, until};
use std::ops::Range;

const MIB: usize = 1 << 20;
const SIZE: usize = 16 * MIB;

/// What a volume must contain.
#[derive(Clone)]
struct Image(Vec<u8>);

impl Image {
    fn write(&mut self, nbd: &mut Nbd, bytes: Range<usize>, version: u64) {
        let data: Vec<u8> =
            bytes.clone().step_by(4096).flat_map(|at| block(at as u64 / 4096, version)).collect();
        nbd.write_fua(bytes.start as u64, &data).unwrap();
        self.0[bytes].copy_from_slice(&data);
    }

    fn trim(&mut self, nbd: &mut Nbd, bytes: Range<usize>) {
        nbd.trim(bytes.start as u64, bytes.len() as u32).unwrap();
        nbd.flush().unwrap();
        self.0[bytes].fill(0);
    }

    /// `nbdcopy` skips what the gateway calls a hole, so this also checks the block status.
    #[track_caller]
    fn assert_is_in(&self, dev: &Dev, volume: &str) {
        let file = dev.beside("copy");
        run(program("nbdcopy", &[&dev.uri_of(volume)]).arg(&file), PATIENCE).ok();
        let copy = std::fs::read(file).unwrap();
        let differing = copy.chunks(4096).zip(self.0.chunks(4096)).position(|(is, should)| is != should);
        assert_eq!((copy.len(), differing), (self.0.len(), None), "{volume}");
    }
}

fn quoin(dev: &Dev, command: &str) -> Ran {
    dev.quoin(&command.split(' ').collect::<Vec<_>>())
}

/// `vol1` has data in its first half, and the snapshot `monday` of that.
fn with_monday(nodes: &str) -> (Dev, Image) {
    let dev = Dev::start(&["--nodes", nodes, "--size", "16MiB"]);
    let mut image = Image(vec![0; SIZE]);
    image.write(&mut dev.nbd(), 0..8 * MIB, 1);
    quoin(&dev, "snapshot create vol1 monday").ok();
    (dev, image)
}

fn restart_gateway(dev: &Dev, volume: &str) {
    dev.replace("gateway-1", Signal::KILL);
    until("the gateway to serve again", PATIENCE, || {
        dev.try_nbd(volume).map_err(|error| format!("{error:?}"))
    });
    dev.until_healthy(PATIENCE);
}

/// Runs a command once the gateway has reported that the volume's clients are gone.
fn when_unused(dev: &Dev, command: &str) -> Ran {
    until("the clients to be gone", PATIENCE, || {
        let ran = quoin(dev, command);
        if ran.stderr.contains("is attached to gateway") { Err(ran.stderr) } else { Ok(ran) }
    })
}

#[test]
fn a_clone_outlives_its_source_the_moves_of_both_and_its_gateway_and_is_then_flattened() {
    let (dev, mut image) = with_monday("4");
    image.clone().write(&mut dev.nbd(), 0..SIZE, 2);
    quoin(&dev, "volume create test --from vol1@monday --size 20MiB").ok();
    image.0.resize(20 * MIB, 0);
    let mut nbd = dev.try_nbd("test").unwrap();
    image.write(&mut nbd, 4096..8192, 3);
    image.write(&mut nbd, 17 * MIB..18 * MIB, 3);
    image.trim(&mut nbd, 2 * MIB..3 * MIB);
    drop(nbd);

    let deleted = when_unused(&dev, "volume delete vol1 --yes").ok().stdout;
    assert_eq!(deleted, "deleted vol1; it is retained as vol1~1 for volume test\n");
    assert!(dev.try_nbd("vol1~1").is_err());
    for node in ["node-1", "node-2", "node-3"] {
        quoin(&dev, &format!("node drain {node}")).ok();
        quoin(&dev, &format!("node uncordon {node}")).ok();
    }
    restart_gateway(&dev, "test");
    image.assert_is_in(&dev, "test");

    quoin(&dev, "volume create other --from test --copies 1").ok();
    image.assert_is_in(&dev, "other");
    quoin(&dev, "volume delete other --yes --force").ok();
    quoin(&dev, "volume flatten test --wait").ok();
    until("the source to be gone", PATIENCE, || {
        let volumes = dev.json(&["volume", "list", "--all"])["volumes"].take();
        if volumes.as_array().unwrap().len() == 1 { Ok(()) } else { Err(volumes.to_string()) }
    });
    restart_gateway(&dev, "test");
    image.assert_is_in(&dev, "test");
}

#[test]
fn a_rollback_survives_its_gateway_and_all_managers_and_can_be_undone() {
    let (dev, mut monday) = with_monday("3");
    let (mut nbd, mut later) = (dev.nbd(), monday.clone());
    later.write(&mut nbd, 4 * MIB..12 * MIB, 2);
    later.trim(&mut nbd, 0..MIB);
    assert!(
        quoin(&dev, "volume rollback vol1 monday --yes").code(1).stderr.contains("disconnect its clients")
    );
    drop(nbd);
    assert!(when_unused(&dev, "volume rollback vol1 monday").code(1).stderr.contains("not confirmed"));
    quoin(&dev, "volume rollback vol1 sunday --yes").code(3);

    let said = quoin(&dev, "volume rollback vol1 monday --yes").ok().stdout;
    monday.write(&mut dev.nbd(), 5 * MIB..5 * MIB + 4096, 3);
    for manager in ["cluster-manager-1", "cluster-manager-2", "cluster-manager-3"] {
        dev.replace(manager, Signal::KILL);
    }
    restart_gateway(&dev, "vol1");
    monday.assert_is_in(&dev, "vol1");
    until("the rollback to be copied", PATIENCE, || {
        let volume = dev.json(&["volume", "show", "vol1"]);
        if volume["rolling_back"] == false { Ok(()) } else { Err(volume.to_string()) }
    });
    monday.assert_is_in(&dev, "vol1");

    let undo = said.lines().find_map(|line| line.strip_prefix("to undo this: quoin ")).unwrap();
    when_unused(&dev, &format!("{undo} --yes --wait")).ok();
    later.assert_is_in(&dev, "vol1");
}

#[test]
fn a_gateway_of_the_last_release_is_refused_a_clone() {
    let mut roles = Roles::start();
    let new = roles.start_gateway("gateway-1");
    roles.quoin(&["volume", "create", "db", "--size", "16MiB"]).ok();
    Nbd::open(new, "db").unwrap().write_fua(0, &[7; 4096]).unwrap();
    roles.quoin(&["volume", "create", "test", "--from", "db"]).ok();
    roles.quoin(&["volume", "create", "plain", "--size", "16MiB"]).ok();
    roles.version = Version::Released;
    let old = roles.start_gateway("gateway-2");
    Nbd::open(old, "plain").unwrap();
    assert!(Nbd::open(old, "test").is_err());
    assert!(Nbd::open(new, "test").unwrap().read(0, 4096).unwrap() == [7; 4096]);
}
