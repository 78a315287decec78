//! Faults that take data from a disk: rot, dropped writes, a return to an earlier image, and the loss of a volume's only
//! current copy.

use crate::Outcome;
use crate::faults::Injector;
use crate::rack::NODES;
use crate::site::{copies, export, find, list, text};
use crate::timeline::{Setback, require};
use quoin_e2e::failing_disk::Image;
use quoin_e2e::processes::Signal;
use quoin_e2e::{Cluster, files};
use quoin_load::{BLOCK, Kind, Request};
use quoin_load_shell::Disk;
use std::fs::File;
use std::io::Read;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// How many blocks rot, and within how many at the beginning of the data file, which is used first.
const ROTTEN_BLOCKS: u32 = 200;
const ROTTEN_WITHIN: u64 = 4096;
/// How often writes are dropped until one is met, and every how many changed blocks.
const DROPS_MAX: u32 = 4;
const DROPPED_EVERY: usize = 8;
const FIRST_MIB: Request = Request { kind: Kind::Read, first_block: 0, blocks: 256 };

/// The part of a file that is used first.
fn beginning(path: &Path) -> Vec<u8> {
    let mut bytes = Vec::new();
    let file = File::open(path).expect("a file of the disk");
    file.take(ROTTEN_WITHIN * BLOCK as u64).read_to_end(&mut bytes).expect("a working disk");
    bytes
}

/// Undoes some changes of a file since it began with `old`. A map's first block is its header, which has no entries.
fn put_back(path: &Path, old: &[u8]) {
    let (new, file) = (beginning(path), File::options().write(true).open(path).expect("a file of the disk"));
    let blocks = (0..).zip(old.chunks(BLOCK).zip(new.chunks(BLOCK))).skip(1);
    for (block, (old, _)) in blocks.filter(|(_, (old, new))| old != new).step_by(DROPPED_EVERY) {
        file.write_all_at(old, block * BLOCK as u64).expect("a working disk");
    }
    file.sync_all().expect("a working disk");
}

impl Injector<'_> {
    /// With a copy missing, these faults would lose data of the users' volumes.
    fn await_all_copies(&self) -> Outcome {
        self.site.watch("status", |status| {
            let is_whole = |copy: &serde_json::Value| {
                !matches!(text(&copy["health"]), "missing" | "catching_up" | "failed")
            };
            let is_damaged = list(&status["nodes"]).iter().any(|node| node["damaged_extents"] != 0);
            require(
                !is_damaged && list(&status["volumes"]).iter().flat_map(copies).all(is_whole),
                &status["problems"],
            )
        })
    }

    /// Flips bits on a stopped node, whose scrub begins when it starts again.
    pub(crate) fn rot(&mut self) -> Outcome {
        self.await_all_copies()?;
        let node = self.random.pick(&NODES);
        self.rack.roles.end(node, Signal::TERM);
        let path = self.rack.disks[node].path().join("data/data");
        let data = File::options().read(true).write(true).open(path).expect("the data file");
        for _ in 0..ROTTEN_BLOCKS {
            let (at, mut byte) = (self.random.below(ROTTEN_WITHIN * BLOCK as u64), [0]);
            if data.read_exact_at(&mut byte, at).is_ok() {
                data.write_all_at(&[byte[0] ^ 1], at).expect("room for a byte");
            }
        }
        data.sync_all().expect("a working disk");
        self.rack.start_again(node);
        self.hold(&format!("{node} has rotten blocks"));
        let repaired = self.await_repairs(node)?;
        self.site.timeline.count("rotten extents repaired", repaired);
        Ok(())
    }

    /// Puts the former content back into some blocks of a node's data and maps, as if the disk had only claimed to write them.
    /// Clients may overwrite those before anybody reads them, so it is repeated until the node has met one.
    pub(crate) fn drop_writes(&mut self) -> Outcome {
        for _ in 0..DROPS_MAX {
            self.await_all_copies()?;
            let node = self.random.pick(&NODES);
            let disk = self.rack.disks[node].path().join("data");
            self.rack.roles.end(node, Signal::TERM);
            let is_hit = |name: &str| name == "data" || name.starts_with("map.");
            let paths = files::entries(&disk)
                .filter(|path| path.file_name().is_some_and(|it| is_hit(&it.to_string_lossy())));
            let former = Vec::from_iter(paths.map(|path| (beginning(&path), path)));
            self.rack.start_again(node);
            self.hold(&format!("{node} takes writes that it will drop"));
            self.await_all_copies()?;
            self.rack.roles.end(node, Signal::TERM);
            former.iter().filter(|(_, path)| path.exists()).for_each(|(old, path)| put_back(path, old));
            self.rack.start_again(node);
            let repaired = self.await_repairs(node)?;
            self.site.timeline.count("extents with dropped writes repaired", repaired);
            if repaired > 0 {
                return Ok(());
            }
        }
        Err("no node has met a dropped write".to_owned())
    }

    /// Waits until a node that has just started has found all its damage. Returns how many extents it has repaired.
    fn await_repairs(&self, node: &str) -> Outcome<u64> {
        let metric = |name: &str| {
            self.rack.roles.metric(node, &format!("quoin_storage_node_{name}")).map_err(Setback::Transient)
        };
        self.site.timeline.until("the damage to be repaired", || {
            let (laps, damaged) = (metric("scrub_laps_total")?, metric("damaged_extents")?);
            require(laps > 0.0 && damaged == 0.0, format!("{laps} laps, {damaged} damaged extents"))
        })?;
        let repaired = metric("repaired_extents_total").unwrap_or(0.0) as u64;
        // So much damage marks the disk as failing. Only what the managers have heard of can be cleared.
        let repaired_at = quoin_e2e::clock::now();
        self.site.timeline.until("the node's next report", || {
            let waited_ms = repaired_at.elapsed().as_millis() as u64;
            let shown = self.site.ask(&format!("node show {node}"))?;
            require(shown["last_heartbeat_age_ms"].as_u64() < Some(waited_ms), &shown)
        })?;
        self.site.run(&format!("node clear-errors {node}")).map(|()| repaired)
    }

    /// As a hypervisor does with a snapshot that it took of the running machine.
    pub(crate) fn revert_disk(&mut self) -> Outcome {
        self.await_all_copies()?;
        let node = self.random.pick(&NODES);
        let (disk, image) = (self.rack.disks[node].path().join("data"), self.rack.roles.beside("image"));
        self.rack.roles.signal(node, Signal::STOP);
        let image = Image::take(disk, image);
        self.rack.roles.signal(node, Signal::CONT);
        self.hold(&format!("{node} goes on after an image was made"));
        self.await_all_copies()?;
        self.rack.roles.end(node, Signal::KILL);
        image.restore();
        self.rack.disks[node].remount();
        self.rack.start_again(node);
        self.hold(&format!("{node} is reverted"));
        self.await_all_copies()
    }

    /// One of two copies goes on alone and is lost. The volume continues from the other, and is rolled back.
    pub(crate) fn salvage(&mut self) -> Outcome {
        let site = self.site;
        let name = site.name("pair");
        let show = format!("volume show {name}");
        self.await_all_copies()?;
        site.create(&name, &format!("volume create {name} --size 4MiB --copies 2 --min-copies 1"))?;
        let (shown, nodes) = (site.watch(&show, Ok)?, site.watch("node list", Ok)?);
        let has_copy = |node: &&str| {
            find(&nodes["nodes"], "name", node)
                .is_some_and(|it| copies(&shown).any(|copy| copy["node"] == it["id"]))
        };
        let holders: Vec<&str> = NODES.into_iter().filter(has_copy).collect();
        let call = |kind: Kind, data: &[u8]| {
            site.timeline.until(&format!("a request to {name}"), || {
                Ok(export(site.gateways[0], &name).open()?.call(Request { kind, ..FIRST_MIB }, data)?)
            })
        };
        let filled = |byte: u8| vec![byte; FIRST_MIB.length() as usize];
        call(Kind::Write { fua: true }, &filled(1))?;
        site.ensure(&format!("snapshot create {name} good"), &show, |shown| {
            shown["snapshots"][0]["state"] == "ready"
        })?;
        self.await_all_copies()?;

        self.rack.roles.end(holders[0], Signal::TERM);
        let written = call(Kind::Write { fua: true }, &filled(2));
        // The users' volumes wait while both are away.
        self.rack.roles.end(holders[1], Signal::TERM);
        self.rack.start_again(holders[0]);
        let salvaged = written.and_then(|_| {
            site.ensure(&format!("volume salvage {name} --yes"), &show, |shown| shown["salvaged"].is_string())
        });
        self.rack.start_again(holders[1]);
        salvaged?;
        call(Kind::Write { fua: true }, &filled(3))?;
        site.run(&format!("volume rollback {name} good --yes --ignore-space"))?;
        if call(Kind::Read, &[])? != filled(1) {
            return Err(format!("{name} does not have the data of its snapshot"));
        }
        site.delete(&name, "")
    }
}
