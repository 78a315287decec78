//! Storage nodes on real ext4 and XFS, over a device that fails. These tests also keep the simulator's model of a disk
//! true to Linux.

mod lost_writes;

use crate::PATIENCE;
use quoin_disk::{Dir, MemDir, OpenMode, OsDir};
use quoin_e2e::failing_disk::{FailingDisk, Fault};
use quoin_e2e::nbd::NbdError;
use quoin_e2e::processes::Signal;
use quoin_e2e::{Cluster, Dev, Nbd, Roles, files, program, quoin, run, until};
use rustix::process::{Pid, Resource, Rlimit, prlimit};
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::symlink;
use std::path::PathBuf;

const FILESYSTEMS: [&str; 2] = ["ext4", "xfs"];
const NODE: &str = "node-1";
const MIB: u64 = 1 << 20;

fn disk(filesystem: &'static str) -> FailingDisk {
    println!("on {filesystem}");
    FailingDisk::new(env!("CARGO_BIN_EXE_failing-disk"), filesystem)
}

/// A cluster whose first node has the failing disk, and a volume with a copy on each node.
struct Site {
    roles: Roles,
    gateway: SocketAddr,
    disk: FailingDisk,
}

impl Site {
    fn start(filesystem: &'static str, nodes: u32, capacity: &str) -> Self {
        let disk = disk(filesystem);
        let mut roles = Roles::setup().start_managers();
        roles.until_ready();
        symlink(disk.path(), roles.beside("data/node-1")).unwrap();
        (1..=nodes).for_each(|n| roles.start_node_with(n, &format!("capacity = \"{capacity}\"")));
        let gateway = roles.start_gateway("gateway");
        roles.quoin(&["volume", "create", "v", "--size", "4GiB", "--copies", &nodes.to_string()]).ok();
        Self { roles, gateway, disk }
    }

    fn open(&self) -> Nbd {
        Nbd::open(self.gateway, "v").unwrap()
    }

    fn map(&self) -> PathBuf {
        files::find(&self.disk.path(), |name| name.starts_with("map.")).unwrap()
    }

    /// Ends the node and starts it again. Returns whether it says that power was lost.
    fn restart(&mut self, signal: Signal, meanwhile: impl FnOnce(&Self)) -> bool {
        self.roles.end(NODE, signal);
        meanwhile(self);
        self.roles.start_again("storage-node", NODE);
        self.roles.until_ready();
        let log = self.roles.log(NODE);
        let opened = log.lines().rfind(|line| line.contains("the disk is open")).unwrap();
        assert!(opened.contains("\"read_all_maps\":false"), "{opened}");
        opened.contains("\"power_was_lost\":true")
    }

    fn check(&self) {
        run(quoin(&["disk", "check"]).arg(self.disk.path()), PATIENCE).ok();
    }
}

fn write(nbd: &mut Nbd, mebibytes: impl IntoIterator<Item = u64>, byte: u8) {
    mebibytes.into_iter().for_each(|at| nbd.write(at * MIB, &vec![byte; MIB as usize]).unwrap());
    nbd.flush().unwrap();
}

#[track_caller]
fn expect(nbd: &mut Nbd, mebibytes: impl IntoIterator<Item = u64>, byte: u8) {
    for at in mebibytes {
        assert!(nbd.read(at * MIB, MIB as u32).unwrap() == vec![byte; MIB as usize], "at {at} MiB");
    }
}

/// What a program sees after a failed write-back of the first block of a file, and with a bad sector in its second.
fn observe(
    dir: &dyn Dir,
    fail_write_back: impl FnOnce(),
    add_bad_sector: impl FnOnce(),
) -> Vec<Result<u8, Option<i32>>> {
    let file = dir.open("file", OpenMode::CreateNew).unwrap();
    file.expect_random_reads().unwrap();
    let read = |offset| {
        let mut byte = [0];
        file.read_at(&mut byte, offset).map(|()| byte[0])
    };
    file.write_at(&[1; 8192], 0).unwrap();
    file.sync().unwrap();
    file.write_at(&[2; 96], 0).unwrap();
    fail_write_back();
    let restarted = dir.open("file", OpenMode::Existing).unwrap();
    let mut seen = vec![restarted.sync().and_then(|()| read(0))];
    add_bad_sector();
    file.drop_cached(0, 8192).unwrap();
    seen.extend([read(0), read(4096)]);
    seen.extend([96, 4096].map(|bytes| file.write_at(&vec![3; bytes], 4096).and_then(|()| read(4096))));
    seen.into_iter().map(|result| result.map_err(|error| error.raw_os_error())).collect()
}

#[test]
fn the_model_of_a_disk_fails_as_linux_does() {
    let model = MemDir::new();
    let modelled = observe(
        &model,
        || model.fail_write_back("file", || true),
        || model.add_bad_sector("file", 4096).unwrap(),
    );
    assert_eq!(modelled, [Ok(2), Ok(1), Err(Some(5)), Err(Some(5)), Ok(3)]);
    for disk in FILESYSTEMS.into_iter().map(disk) {
        let path = disk.path().join("file");
        let fail_write_back = || {
            disk.add(Fault::FailedWrite, &path, 0);
            fs::File::open(&path).unwrap().sync_data().unwrap_err();
        };
        let dir = OsDir::open(disk.path()).unwrap();
        assert_eq!(observe(&dir, fail_write_back, || disk.add(Fault::BadSector, &path, 1)), modelled);
    }
}

#[test]
fn a_power_cut_keeps_what_was_synced_and_only_some_of_what_the_device_had_cached() {
    for disk in FILESYSTEMS.into_iter().map(disk) {
        let path = disk.path().join("file");
        fs::write(&path, vec![1; MIB as usize]).unwrap();
        disk.remount();
        let file = OsDir::open(disk.path()).unwrap().open("file", OpenMode::Existing).unwrap();
        file.write_at(&vec![2; MIB as usize], 0).unwrap();
        file.sync().unwrap();
        file.write_at(&vec![3; MIB as usize], 0).unwrap();
        file.write_out(0..MIB).unwrap();
        disk.cut_power();
        file.write_at(&vec![4; MIB as usize], 0).unwrap();
        file.sync().unwrap();
        drop(file);
        disk.restore_power();
        assert_eq!(BTreeSet::from_iter(fs::read(path).unwrap()), BTreeSet::from([2, 3]));
    }
}

#[test]
fn a_power_cut_does_not_bring_back_the_pin_of_a_finished_restore() {
    let disk = disk("xfs");
    let dev = Dev::start(&["--size", "16MiB"]);
    dev.quoin(&["backup", "create", "vol1", "monday"]).ok();
    let usual = dev.dir().join("backups");
    let repository = disk.path().join("backups");
    run(program("mv", &[]).arg(&usual).arg(&repository), PATIENCE).ok();
    symlink(&repository, usual).unwrap();
    dev.replace("mover-1", Signal::KILL);

    until("a restore", PATIENCE, || {
        let ran = dev.quoin(&["backup", "restore", "vol1@monday", "--to", "restored"]);
        if ran.code == Some(0) { Ok(()) } else { Err(ran.stderr) }
    });
    until("the pin to be removed", PATIENCE, || {
        let jobs = dev.quoin(&["backup", "jobs", "--all"]).answered()?.stdout;
        if jobs.lines().any(|job| job.contains("unpin") && job.contains("done")) { Ok(()) } else { Err(jobs) }
    });
    disk.cut_power();
    disk.restore_power();
    let series = files::entries(&repository.join("pins")).next().unwrap();
    assert_eq!(files::entries(&series).next(), None);
}

#[test]
fn a_map_does_not_go_back_to_old_entries_when_a_failed_page_is_evicted() {
    for disk in FILESYSTEMS.into_iter().map(disk) {
        let dir = OsDir::open(disk.path()).unwrap();
        let map = dir.open_map("map").unwrap();
        map.write_at(&[1; 4096], 0).unwrap();
        map.sync().unwrap();
        disk.add(Fault::FailedWrite, &disk.path().join("map"), 0);
        map.write_at(&[2; 96], 0).unwrap();
        let kernel = dir.open("map", OpenMode::Existing).unwrap();
        kernel.write_out(0..4096).unwrap_err();
        kernel.drop_cached(0, 4096).unwrap();
        assert!(map.read_at(&mut [0; 96], 0).is_err() && map.sync().is_err());
    }
}

#[test]
fn zeros_outlast_a_failed_write_and_a_lost_cache_counts_as_a_loss_of_power() {
    for filesystem in FILESYSTEMS {
        let mut site = Site::start(filesystem, 1, "128MiB");
        let mut nbd = site.open();
        write(&mut nbd, 0..12, 5);
        assert!(!site.restart(Signal::KILL, |_| ()));
        site.disk.add(Fault::FailedWrite, &site.map(), 2);
        nbd.trim(0, 8 << 20).unwrap();
        nbd.flush().unwrap();
        assert!(site.restart(Signal::TERM, |site| assert!(site.disk.is_sound(), "no write has failed")));
        assert!(site.restart(Signal::KILL, |site| site.disk.remount()));
        assert!(!site.restart(Signal::TERM, |site| site.disk.remount()));
        expect(&mut nbd, 0..8, 0);
        expect(&mut nbd, 8..12, 5);
    }
}

#[test]
fn a_bad_sector_under_a_map_is_repaired_from_the_other_copies() {
    for filesystem in FILESYSTEMS {
        let mut site = Site::start(filesystem, 3, "128MiB");
        let mut nbd = site.open();
        write(&mut nbd, 0..8, 5);
        // Clients wait only for a majority. A write uses space before it is accepted, and one that comes again after the
        // restart would replace damaged entries without a repair.
        until("the first node to have all data", PATIENCE, || {
            let bytes = |name| site.roles.metric(NODE, &format!("quoin_storage_node_{name}_bytes_total"));
            let stored = bytes("write")? + bytes("resync_pulled")?;
            (stored >= (8 * MIB) as f64).then_some(()).ok_or(stored.to_string())
        });
        site.restart(Signal::TERM, |site| {
            site.disk.remount();
            site.disk.add(Fault::BadSector, &site.map(), 2);
        });
        expect(&mut nbd, 0..8, 5);
        until("the entries of that block to be repaired", PATIENCE, || {
            let repaired = site.roles.metric(NODE, "quoin_storage_node_repaired_extents_total")?;
            (repaired == 44.0).then_some(()).ok_or(repaired.to_string())
        });
        assert!(site.disk.is_sound() && site.roles.log(NODE).contains("a map has a bad sector"));
        site.roles.end(NODE, Signal::TERM);
        site.disk.remount();
        site.check();
    }
}

#[test]
fn on_a_full_filesystem_a_node_recovers_overwrites_and_outlasts_a_new_volume() {
    const PLACES: [u64; 4] = [0, 448, 1280, 2880];
    for filesystem in FILESYSTEMS {
        let mut site = Site::start(filesystem, 1, "128MiB");
        let mut nbd = site.open();
        site.roles.quoin(&["snapshot", "create", "v", "empty"]).ok();
        write(&mut nbd, PLACES, 5);
        site.restart(Signal::KILL, |site| {
            site.disk.remount();
            site.disk.fill();
            // This brings the maps into the page cache in large pages.
            site.check();
        });
        write(&mut nbd, PLACES, 6);
        let others = site.disk.fill();
        // The node may or may not find blocks for it.
        site.roles.quoin(&["volume", "create", "new", "--size", "64MiB", "--copies", "1", "--wait", "2s"]);
        site.roles.until_ready();
        expect(&mut nbd, PLACES, 6);
        fs::remove_dir_all(others).unwrap();
        assert!(!site.restart(Signal::TERM, Site::check));
    }
}

#[test]
fn a_disk_is_only_as_large_as_its_data_file_can_be() {
    for (filesystem, capacity) in [("ext4", (16 << 40) - (64 << 10)), ("xfs", 20_u64 << 40)] {
        let site = Site::start(filesystem, 1, "20TiB");
        assert_eq!(site.roles.json(&["node", "show", NODE])["capacity_bytes"], Value::from(capacity));
        let log = site.roles.log(NODE);
        assert_eq!(log.contains("the capacity is limited"), filesystem == "ext4");
        assert!(!log.contains("are supported"));
    }
}

#[test]
fn a_limit_on_the_size_of_files_is_a_full_disk() {
    let site = Site::start("ext4", 1, "1GiB");
    let limit = Some(fs::metadata(site.disk.path().join("data")).unwrap().len() + 40 * MIB);
    let pid = Pid::from_raw(site.roles.pid(NODE) as i32);
    prlimit(pid, Resource::Fsize, Rlimit { current: limit, maximum: limit }).unwrap();
    let mut nbd = site.open();
    let refused = (0..4000).find_map(|extent| nbd.write(extent << 16, &[7; 4096]).err());
    assert!(matches!(refused, Some(NbdError::Answer(28))), "{refused:?}");
    write(&mut nbd, [0], 8);
    expect(&mut nbd, [0], 8);
}

/// btrfs keeps a large extent until all of it is overwritten, so overwrites that copy would need far more space.
#[test]
fn overwrites_take_no_more_space_on_btrfs() {
    let mut site = Site::start("btrfs", 1, "128MiB");
    let mut nbd = site.open();
    write(&mut nbd, 0..64, 1);
    site.restart(Signal::TERM, |_| {});
    let data = files::find(&site.disk.path(), |name| name == "data").unwrap();
    let attributes = run(program("lsattr", &[]).arg(data), PATIENCE).ok().stdout;
    assert!(attributes.split(' ').next().unwrap().contains('C'), "{attributes}");
    (2..6).for_each(|byte| write(&mut nbd, (0..64).step_by(2), byte));
    assert_eq!(nbd.read(2 * MIB, 1).unwrap(), [5]);
    assert!(!site.roles.quoin(&["status"]).stdout.contains("copy-on-write"));
}
