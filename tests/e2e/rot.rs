//! Flips bits on the disks of a running cluster: scrub and reads find the damage, peers repair it, and clients do not
//! notice.

use crate::PATIENCE;
use quoin_e2e::load::Plan;
use quoin_e2e::nbd::{Nbd, NbdError};
use quoin_e2e::pattern::{self, BLOCK};
use quoin_e2e::{Background, Cluster, Dev, Load, until};
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

const EXTENT: u64 = 64 << 10;
/// The part that nobody writes to while bits are flipped. Clients work in the part before it.
const COLD: std::ops::Range<u64> = (32 << 20)..(48 << 20);
/// After a write of this size, the map's file has the extents' entries. Fewer would wait in memory.
const MAPPED_BYTES: usize = 1 << 20;
const PLAN: Plan = Plan { clients: 2, blocks: 4096, reads_of_ten: 5, ..Plan::PLAIN };

/// A storage node's files, for damaging them.
pub(crate) struct Disk {
    dir: PathBuf,
    map: File,
    data: File,
}

impl Disk {
    pub(crate) fn of(dev: &Dev, n: u32) -> Self {
        Self::at(dev.dir().join(format!("data/storage-node-{n}")))
    }

    pub(crate) fn at(dir: PathBuf) -> Self {
        let names =
            fs::read_dir(&dir).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
        let maps: Vec<String> = names.filter(|name| name.starts_with("map.")).collect();
        assert_eq!(maps.len(), 1, "one volume of one segment: {maps:?}");
        let open = |name: &str| File::options().read(true).write(true).open(dir.join(name)).unwrap();
        Self { map: open(&maps[0]), data: open("data"), dir }
    }

    /// The slot of an extent in the data file, from its map entry.
    fn slot(&self, extent: u64) -> Result<u64, String> {
        let mut entry = [0; 16];
        self.map.read_exact_at(&mut entry, 4096 + extent * 96).map_err(|error| error.to_string())?;
        let word = |at: usize| u64::from_le_bytes(entry[at..at + 8].try_into().expect("eight bytes"));
        let (slot, version) = (word(0), word(8));
        if version > 0 && slot < 1 << 20 {
            Ok(slot)
        } else {
            Err(format!("{}: {entry:?}", self.dir.display()))
        }
    }

    fn flip(file: &File, at: u64) {
        let mut byte = [0];
        file.read_exact_at(&mut byte, at).unwrap();
        file.write_all_at(&[byte[0] ^ 0x20], at).unwrap();
    }

    /// Flips a bit of a block of an extent.
    pub(crate) fn rot_block(&self, extent: u64, block: u64) {
        let slot = until("an extent to be in its place", PATIENCE, || self.slot(extent));
        Self::flip(&self.data, slot * EXTENT + block * BLOCK as u64 + 1234);
    }

    /// The bytes of an extent's map entry.
    pub(crate) fn entry(&self, extent: u64) -> [u8; 96] {
        let mut entry = [0; 96];
        self.map.read_exact_at(&mut entry, 4096 + extent * 96).unwrap();
        entry
    }

    pub(crate) fn set_entry(&self, extent: u64, entry: &[u8; 96]) {
        self.map.write_all_at(entry, 4096 + extent * 96).unwrap();
    }

    /// The first block of a map is its header, and each later one has the entries of 42 extents or so.
    pub(crate) fn destroy_map_block(&self, block: u64) {
        self.map.write_all_at(&[0x5a; BLOCK], block * BLOCK as u64).unwrap();
    }

    pub(crate) fn remove_summary(&self) {
        let files = ["summary.0", "summary.1"].map(|name| self.dir.join(name));
        files.iter().filter(|path| path.exists()).for_each(|path| fs::remove_file(path).unwrap());
    }

    /// Flips a bit of an extent's map entry.
    fn rot_entry(&self, extent: u64) {
        Self::flip(&self.map, 4096 + extent * 96 + 20);
    }
}

fn cold_extents() -> std::ops::Range<u64> {
    COLD.start / EXTENT..COLD.end / EXTENT
}

fn check_cold(nbd: &mut Nbd) -> Result<(), String> {
    for offset in COLD.step_by(1 << 20) {
        let content = nbd.read(offset, 1 << 20).map_err(|error| format!("at {offset}: {error}"))?;
        for (number, block) in (offset / BLOCK as u64..).zip(content.chunks(BLOCK)) {
            if pattern::version(number, block)? != 1 {
                return Err(format!("block {number} is not what was written"));
            }
        }
    }
    Ok(())
}

/// Restarts node 1 as a child of the test, with a scrub that never pauses for long.
fn scrubbing_node(dev: &Dev) -> Background {
    dev.kill_node(1);
    let config = dev.dir().join("config/storage-node-1.toml").display().to_string();
    let log = File::create(dev.beside("node-1.log")).unwrap();
    let mut command = quoin_e2e::quoin(&["storage-node", "--config", &config]);
    command.args(["--scrub-rate", "64MiB", "--scrub-interval", "1s"]);
    let node = Background::start_with_stderr(&mut command, log);
    dev.until_healthy();
    node
}

pub(crate) fn until_metric(dev: &Dev, n: u32, name: &str, is_enough: impl Fn(f64) -> bool) {
    until(&format!("{name} of node {n}"), PATIENCE, || {
        let value = dev.node_metric(n, name)?;
        if is_enough(value) { Ok(()) } else { Err(format!("{name} is {value}")) }
    });
}

#[test]
fn rot_is_found_and_repaired_under_clients_that_notice_nothing() {
    let dev = Dev::start(&["--size", "64MiB"]);
    let mut nbd = dev.nbd();
    for number in COLD.start / BLOCK as u64..COLD.end / BLOCK as u64 {
        nbd.write(number * BLOCK as u64, &pattern::block(number, 1)).unwrap();
    }
    nbd.flush().unwrap();
    let node = scrubbing_node(&dev);
    let load = Load::start(dev.nbd_address(), "vol1", PLAN);
    load.until_more(5000, PATIENCE);
    until_metric(&dev, 1, "scrub_laps_total", |laps| laps >= 2.0);
    until_metric(&dev, 1, "scrub_lap_age_seconds", |age| age < 30.0);
    assert!(dev.node_metric(1, "scrubbed_bytes_total").unwrap() > 16e6);
    assert_eq!(dev.node_metric(1, "damage_found_total"), Ok(0.0));

    // Damage in the unused part: every extent is found and repaired.
    let disk = Disk::of(&dev, 1);
    let cold: Vec<u64> = cold_extents().step_by(16).collect();
    // The entries come first, because the repair of a neighbour would write their block again from the node's cache.
    cold.iter().step_by(3).for_each(|extent| disk.rot_entry(*extent));
    until_metric(&dev, 1, "damage_found_total", |damage| damage >= cold.len().div_ceil(3) as f64);
    for (index, extent) in (0..).zip(&cold).filter(|(index, _)| index % 3 != 0) {
        disk.rot_block(*extent, index % 16);
    }
    let found = cold.len() as f64;
    until_metric(&dev, 1, "damage_found_total", |damage| damage >= found);
    until_metric(&dev, 1, "repaired_extents_total", |repaired| repaired >= found);
    until_metric(&dev, 1, "damaged_extents", |damaged| damaged == 0.0);
    // Damage where clients work may disappear: a write replaces it, or makes the node catch up, which repairs all other
    // damage, too. So it comes later, or the damage above might be repaired before it is found.
    for extent in 0..6 {
        if extent % 2 == 0 { disk.rot_entry(extent * 40) } else { disk.rot_block(extent * 40, 3) }
    }
    let laps = dev.node_metric(1, "scrub_laps_total").unwrap();
    until_metric(&dev, 1, "scrub_laps_total", |now| now >= laps + 2.0);
    until_metric(&dev, 1, "damaged_extents", |damaged| damaged == 0.0);
    load.until_more(2000, PATIENCE);
    let work = load.stop();
    assert_eq!(work.errors, [""; 0], "no client may see an error");
    work.verify(&mut nbd);
    check_cold(&mut nbd).unwrap();
    dev.until_healthy();
    let log = fs::read_to_string(dev.beside("node-1.log")).unwrap();
    for words in ["the map entry of extent", "is damaged", "a damaged extent was repaired"] {
        assert!(log.contains(words), "the log does not say \"{words}\":\n{log}");
    }

    // The same extents rot on node 3, and node 2 is gone. So reads now return the repaired data of node 1.
    dev.kill_node(2);
    let other = Disk::of(&dev, 3);
    cold.iter().for_each(|extent| other.rot_block(*extent, 7));
    check_cold(&mut nbd).unwrap();
    drop(node);
}

#[test]
fn damage_on_every_reachable_copy_is_reported_and_repaired_when_a_good_one_is_back() {
    let dev = Dev::start(&["--size", "64MiB"]);
    let mut nbd = dev.nbd();
    let extent = COLD.start / EXTENT;
    let content: Vec<u8> =
        (COLD.start / BLOCK as u64..).take(MAPPED_BYTES / BLOCK).flat_map(|n| pattern::block(n, 1)).collect();
    nbd.write_fua(COLD.start, &content).unwrap();
    let node = scrubbing_node(&dev);
    until_metric(&dev, 1, "scrub_laps_total", |laps| laps >= 2.0);
    dev.kill_node(2);
    Disk::of(&dev, 3).rot_block(extent, 1);
    Disk::of(&dev, 1).rot_block(extent, 1);
    until_metric(&dev, 1, "damaged_extents", |damaged| damaged == 1.0);
    let error = nbd.read(COLD.start, EXTENT as u32).map(drop).unwrap_err();
    assert!(matches!(error, NbdError::Answer(5)), "{error}");
    let problems = until("the status to show the damage", PATIENCE, || {
        let problems = dev.try_status()?["problems"].to_string();
        if problems.contains("damaged") { Ok(problems) } else { Err(problems) }
    });
    assert!(problems.contains("storage node node-1: 1 extent of its disk is damaged"), "{problems}");
    assert_eq!(dev.json(&["node", "show", "node-1"])["damaged_extents"], 1);
    let shown = dev.quoin(&["node", "show", "node-1"]).ok().stdout;
    assert!(shown.contains("1 extent, not repaired yet"), "{shown}");

    dev.control("start", "storage-node-2").ok();
    until_metric(&dev, 1, "damaged_extents", |damaged| damaged == 0.0);
    assert_eq!(nbd.read(COLD.start, MAPPED_BYTES as u32).unwrap(), content);
    dev.until_healthy();
    drop(node);

    // The record outlives the repair and the process.
    dev.control("start", "storage-node-1").ok();
    dev.until_healthy();
    let shown = dev.quoin(&["node", "show", "node-1"]).ok().stdout;
    assert!(shown.contains("1 damaged extent on record; nothing left to repair"), "{shown}");
    assert_eq!(dev.json(&["node", "clear-errors", "node-1"])["disk_record"]["damaged_extents"], 0);
}

#[test]
fn damage_that_only_a_snapshot_keeps_is_shown_and_repaired_although_nobody_uses_the_volume() {
    let dev = Dev::start(&["--size", "64MiB"]);
    let mut nbd = dev.nbd();
    nbd.write_fua(0, &vec![1; MAPPED_BYTES]).unwrap();
    let disk = Disk::of(&dev, 1);
    let slot = until("the extent to be in its place", PATIENCE, || disk.slot(0));
    dev.quoin(&["snapshot", "create", "vol1", "old"]).ok();
    nbd.write_fua(0, &[2; EXTENT as usize]).unwrap();
    drop(nbd);
    dev.until_healthy();
    dev.control("stop", "gateway-1").ok();
    // After an orderly stop, the journal has nothing that could mend the extent.
    dev.control("stop", "storage-node-1").ok();
    Disk::flip(&disk.data, slot * EXTENT + 1234);
    dev.control("start", "storage-node-1").ok();
    until("the status to show the damage", PATIENCE, || {
        let problems = dev.try_status()?["problems"].to_string();
        if problems.contains("node-1: 1 extent of its disk is damaged") { Ok(()) } else { Err(problems) }
    });

    dev.control("start", "gateway-1").ok();
    until_metric(&dev, 1, "repaired_extents_total", |repaired| repaired == 1.0);
    until("the steward to be relieved", PATIENCE, || {
        let status = dev.try_status()?;
        let is_over = status["healthy"] == true && status["volumes"][0]["attachment"].is_null();
        if is_over { Ok(()) } else { Err(status.to_string()) }
    });
    dev.control("stop", "storage-node-1").ok();
    quoin_e2e::run(quoin_e2e::quoin(&["disk", "check"]).arg(&disk.dir), PATIENCE).ok();
}
