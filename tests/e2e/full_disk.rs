//! Full disks: the filesystem is smaller than the storage nodes' capacity, and another program fills it. Allocated data
//! can still be read and overwritten, other writes fail with "no space left", and everything works again once there is
//! room.

use crate::PATIENCE;
use quoin_csi::v1::volume_capability::access_mode::Mode;
use quoin_e2e::csi::{Controller, capability};
use quoin_e2e::dev::healths;
use quoin_e2e::nbd::NbdError;
use quoin_e2e::{Cluster, Dev, Nbd, http, program, run, until};
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

const MIB: u64 = 1 << 20;
const VOLUME_MIB: u64 = 768;
/// Each of the three nodes gets a third of it, including its journal.
const FILESYSTEM_MIB: u64 = 1728;
/// What another program uses at first and frees at the end. A third of it is more than a node allocates in advance.
const FILLER_MIB: u64 = 768;
const NO_SPACE: u32 = 28;

/// A small, separate filesystem, which is unmounted when this is dropped.
struct Small(TempDir);

impl Small {
    #[track_caller]
    fn mount() -> Self {
        Self::of(FILESYSTEM_MIB)
    }

    #[track_caller]
    fn of(mib: u64) -> Self {
        let dir = tempfile::Builder::new().prefix("quoin-e2e-").tempdir().unwrap();
        let options = format!("size={mib}m");
        let path = dir.path().display().to_string();
        run(&mut program("mount", &["-t", "tmpfs", "-o", &options, "quoin-e2e", &path]), PATIENCE).ok();
        Self(dir)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Another program writes a file of this size, or until there is no more room.
    fn fill(&self, name: &str, mib: u64) {
        let mut file = File::create(self.path(name)).unwrap();
        let zeros = vec![0; 64 << 10];
        for _ in 0..mib * 16 {
            if file.write_all(&zeros).is_err() {
                return;
            }
        }
    }
}

impl Drop for Small {
    fn drop(&mut self) {
        // It disappears once the last process that has files open there has ended.
        let _ = program("umount", &["-l"]).arg(self.0.path()).status();
    }
}

/// Moves the data directories of the three members of a role there.
fn move_data(dev: &Dev, small: &Small, role: &str) {
    for number in 1..=3 {
        let name = format!("{role}-{number}");
        move_dir(&dev.dir().join("data").join(&name), &small.path(&name));
    }
}

/// Moves a directory, and leaves a link to it.
fn move_dir(from: &Path, to: &Path) {
    let path = |path: &Path| path.display().to_string();
    run(&mut program("cp", &["-a", &path(from), &path(to)]), PATIENCE).ok();
    fs::remove_dir_all(from).unwrap();
    std::os::unix::fs::symlink(to, from).unwrap();
}

fn content(mib: u64, round: u8) -> Vec<u8> {
    let mut content = vec![0; MIB as usize];
    for (block, bytes) in content.chunks_exact_mut(4096).enumerate() {
        bytes.fill(block as u8 ^ mib as u8 ^ round);
    }
    content
}

/// Writes the whole volume, and returns the MiBs that had room. The others may fail only for lack of space.
#[track_caller]
fn write_all(nbd: &mut Nbd, round: u8) -> Vec<u64> {
    let mut written = Vec::new();
    for mib in 0..VOLUME_MIB {
        match nbd.write(mib * MIB, &content(mib, round)) {
            Ok(()) => written.push(mib),
            Err(NbdError::Answer(NO_SPACE)) => {}
            Err(error) => panic!("MiB {mib}: {error}"),
        }
    }
    written
}

#[track_caller]
fn overwrite_and_read(nbd: &mut Nbd, written: &[u64], round: u8) {
    for mib in written {
        nbd.write(mib * MIB, &content(*mib, round)).unwrap_or_else(|error| panic!("MiB {mib}: {error}"));
    }
    nbd.flush().unwrap();
    for mib in written {
        assert!(nbd.read(mib * MIB, MIB as u32).unwrap() == content(*mib, round), "MiB {mib}");
    }
}

#[track_caller]
fn until_status(dev: &Dev, is_full: bool) {
    until("the status to show the state of the filesystem", PATIENCE, || {
        let problems = dev.try_status()?["problems"].to_string();
        let all = (1..=3)
            .all(|node| problems.contains(&format!("node-{node}: the filesystem of its disk is full")));
        let none = !problems.contains("the filesystem of its disk is full");
        if (is_full && all) || (!is_full && none) { Ok(()) } else { Err(problems) }
    });
}

/// The nodes compete for the filesystem, so one may have had no room for what the other two took. Its copy stays behind.
#[track_caller]
fn node_that_writes_can_do_without(dev: &Dev) -> u32 {
    until("the status to have the gateway's news", PATIENCE, || {
        let count = |state| http::metric(dev.admin("gateway-1"), &format!("quoin_gateway_replicas_{state}"));
        let not_in_sync = count("catching_up")? + count("missing")?;
        let status = dev.try_status()?;
        let mut behind = healths(&status);
        behind.retain(|(.., health)| health != "in_sync");
        match behind[..] {
            [] if not_in_sync < 1.0 => Ok(3),
            [(_, id, _)] => {
                let node = status["nodes"].as_array().unwrap().iter().find(|node| node["id"] == id).unwrap();
                Ok(node["name"].as_str().unwrap().trim_start_matches("node-").parse().unwrap())
            }
            _ => Err(format!("{behind:?}")),
        }
    })
}

#[test]
fn nodes_on_one_filesystem_have_no_more_free_space_together_than_it_has() {
    let mut dev = Dev::start(&[]);
    dev.until_healthy();
    dev.interrupt().ok();
    let small = Small::mount();
    move_data(&dev, &small, "storage-node");
    dev.start_again(&[]);
    until("the free space to be that of the filesystem", PATIENCE, || {
        let status = dev.try_status()?;
        let free = status["space"]["free_bytes"].as_u64().unwrap() / MIB;
        let fits = status["healthy"] == true && (FILESYSTEM_MIB / 2..FILESYSTEM_MIB).contains(&free);
        if fits { Ok(()) } else { Err(format!("{free} MiB")) }
    });
    let said = dev.quoin(&["status", "--without", "node-1,node-2"]).stdout;
    assert!(said.contains("1 of 1 volume would stop") && said.contains(": vol1"), "{said}");
    assert!(said.contains("left, a majority"), "the managers only share the nodes' address: {said}");
}

#[test]
fn a_full_filesystem_stops_no_reads_or_overwrites_and_free_space_is_used_again() {
    let mut dev = Dev::start_with_defaults(&["--secure", "--size", &format!("{VOLUME_MIB}MiB")]);
    dev.until_healthy();
    dev.interrupt().ok();
    let small = Small::mount();
    move_data(&dev, &small, "storage-node");
    small.fill("filler", FILLER_MIB);
    dev.start_again(&[]);
    let mut nbd = dev.nbd();
    let written = write_all(&mut nbd, 1);
    assert!(written.len() > 64 && written.len() < VOLUME_MIB as usize, "{}", written.len());
    until_status(&dev, true);
    until("the failed writes to be counted", PATIENCE, || {
        let said = dev.quoin(&["volume", "why-slow", "vol1", "--last", "1h"]).stdout;
        let failed = VOLUME_MIB - written.len() as u64;
        if said.contains(&format!("{failed} of its requests failed")) { Ok(()) } else { Err(said) }
    });
    let plugin = Controller::start(&dev, &[]);
    let create = || plugin.create("more", 64 << 20, &capability(None, Mode::SingleNodeWriter));
    let refused = create().unwrap_err();
    assert!(
        refused.code() == tonic::Code::ResourceExhausted && refused.message().contains("free space"),
        "{refused}"
    );
    overwrite_and_read(&mut nbd, &written, 2);
    // Another program takes all that is left.
    small.fill("more", FILESYSTEM_MIB);
    overwrite_and_read(&mut nbd, &written, 3);
    // Reads and overwrites also work after a restart.
    dev.kill_node(2);
    dev.control("start", "storage-node-2").ok();
    overwrite_and_read(&mut nbd, &written, 4);
    // A copy that is behind competes for the space that becomes free.
    let node = node_that_writes_can_do_without(&dev);
    dev.kill_node(node);
    overwrite_and_read(&mut nbd, &written, 5);
    fs::remove_file(small.path("filler")).unwrap();
    fs::remove_file(small.path("more")).unwrap();
    dev.control("start", &format!("storage-node-{node}")).ok();
    until("room for new volumes", PATIENCE, || create().map_err(|status| status.to_string()));
    let next = (0..VOLUME_MIB).find(|mib| !written.contains(mib)).unwrap();
    until("writes to work again", PATIENCE, || {
        nbd.write(next * MIB, &content(next, 6)).map_err(|error| error.to_string())
    });
    dev.until_healthy();
    assert!(nbd.read(next * MIB, MIB as u32).unwrap() == content(next, 6));
}

/// A copy that was away may find the disk full when it returns.
#[test]
fn a_copy_that_lacks_room_waits_and_is_whole_once_there_is_some() {
    let mut dev = Dev::start_with_defaults(&["--secure", "--size", &format!("{VOLUME_MIB}MiB")]);
    dev.until_healthy();
    dev.interrupt().ok();
    let small = Small::mount();
    move_data(&dev, &small, "storage-node");
    // The files that say which processes run cannot be written either.
    move_dir(&dev.dir().join("run"), &small.path("run"));
    small.fill("filler", FILLER_MIB);
    dev.start_again(&[]);
    dev.kill_node(3);
    let mut nbd = dev.nbd();
    let written = write_all(&mut nbd, 1);
    small.fill("more", FILESYSTEM_MIB);
    dev.control("start", "storage-node-3").ok();
    until("the status to say what the copy waits for", PATIENCE, || {
        let volumes = dev.try_status()?["volumes"].to_string();
        if volumes.contains("its disk has no room for the rest") { Ok(()) } else { Err(volumes) }
    });
    overwrite_and_read(&mut nbd, &written, 2);
    fs::remove_file(small.path("filler")).unwrap();
    fs::remove_file(small.path("more")).unwrap();
    dev.until_healthy();
    dev.kill_node(1);
    for mib in written {
        assert!(nbd.read(mib * MIB, MIB as u32).unwrap() == content(mib, 2), "MiB {mib}");
    }
}

/// Managers have blocks in reserve for their own data, so they outlast a full disk.
#[test]
fn cluster_managers_on_a_full_filesystem_still_answer() {
    let mut dev = Dev::start_with_defaults(&["--secure"]);
    dev.until_healthy();
    dev.interrupt().ok();
    let small = Small::mount();
    move_data(&dev, &small, "cluster-manager");
    dev.start_again(&[]);
    dev.until_healthy();
    let managers = || (1..=3).map(|number| dev.pid(&format!("cluster-manager-{number}"))).collect::<Vec<_>>();
    let before = managers();
    small.fill("filler", FILESYSTEM_MIB);
    for number in 0..50 {
        let name = format!("volume-{number}");
        dev.quoin(&["volume", "create", &name, "--size", "1MiB"]).ok();
    }
    assert_eq!(managers(), before, "no manager has ended");
    // They also start again on the full filesystem.
    (1..=3).for_each(|number| dev.kill(&format!("cluster-manager-{number}")));
    until("the managers to run again", PATIENCE, || {
        let now = managers();
        let is_new = now.iter().zip(&before).all(|(now, before)| now.is_some() && now != before);
        if is_new { Ok(()) } else { Err(format!("{now:?}")) }
    });
    dev.until_healthy();
    assert_eq!(dev.status()["volumes"].as_array().unwrap().len(), 51);
}

#[test]
fn a_cluster_starts_again_on_a_full_filesystem() {
    let mut dev = Dev::start_with_defaults(&["--secure", "--size", &format!("{VOLUME_MIB}MiB")]);
    dev.until_healthy();
    dev.interrupt().ok();
    let small = Small::mount();
    for role in ["cluster-manager", "storage-node"] {
        move_data(&dev, &small, role);
    }
    for name in ["config", "run"] {
        move_dir(&dev.dir().join(name), &small.path(name));
    }
    dev.start_again(&[]);
    let written: Vec<u64> = write_all(&mut dev.nbd(), 1).into_iter().step_by(8).collect();
    small.fill("filler", FILESYSTEM_MIB);
    dev.interrupt().ok();
    // What the processes gave back while they stopped is used by others now.
    small.fill("more", FILESYSTEM_MIB);
    dev.start_again(&[]);
    overwrite_and_read(&mut dev.nbd(), &written, 2);
    dev.kill_everything();
    small.fill("rest", FILESYSTEM_MIB);
    dev.start_again(&[]);
    overwrite_and_read(&mut dev.nbd(), &written, 3);
}

#[test]
fn in_a_full_repository_backups_are_restored_and_deleted_again_and_again() {
    let small = Small::of(24);
    let dev = Dev::start(&["--size", "2MiB"]);
    dev.control("stop", "mover-1").ok();
    move_dir(&dev.dir().join("backups"), &small.path("backups"));
    dev.control("start", "mover-1").ok();
    let mut data = Vec::new();
    for name in ["monday", "tuesday", "wednesday"] {
        data = (0..512).flat_map(|_| quoin_backup_shell::random::<4096>()).collect();
        dev.try_nbd("vol1").unwrap().write(0, &data).unwrap();
        dev.quoin(&["backup", "create", "vol1", name]).ok();
    }
    let until_idle = || {
        until("the jobs to end", PATIENCE, || match dev.quoin(&["backup", "jobs"]).answered()?.stdout {
            jobs if jobs.contains("no jobs") => Ok(()),
            jobs => Err(jobs),
        });
    };
    let mut fillers = 0;
    let mut fill = || {
        until_idle();
        fillers += 1;
        small.fill(&fillers.to_string(), 24);
        fs::metadata(small.path(&fillers.to_string())).unwrap().len()
    };
    let spares = || fs::read_dir(small.path("backups/reserve")).map_or(0, Iterator::count);
    let complete = spares();
    fill();
    for name in ["monday", "tuesday"] {
        dev.quoin(&["backup", "restore", "vol1@wednesday", "--to", name, "--wait"]).ok();
        assert!(dev.try_nbd(name).unwrap().read(0, 2 << 20).unwrap() == data);
        fill();
        dev.quoin(&["backup", "delete", &format!("vol1@{name}")]).ok();
        assert!(fill() > MIB, "the space of {name} has not come back");
        assert_eq!(spares(), complete);
    }
    dev.quoin(&[
        "backup",
        "check",
        "vol1@wednesday",
        "--config",
        &dev.dir().join("config/mover-1.toml").display().to_string(),
    ])
    .ok();
}
