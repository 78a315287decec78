//! A model of a cloud disk: ext4 on a loop device, on a FUSE file in memory that delays every answer.
//!
//! Requests are served in the order of their arrival, and reads and writes share the limits. There is no burst credit
//! and no variation. There is no write cache either, so a flush costs nothing.

use crate::fuse::{Access, FuseFile};
use benches::BLOCK;
use quoin_e2e::clock::{now, think};
use quoin_e2e::dev::PATIENCE;
use quoin_e2e::{Background, program, run, until};
use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};
use rustix::process::{Signal, set_parent_process_death_signal};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};
use std::{env, fs, io};

/// The least time that a request takes.
const LATENCY: Duration = Duration::from_micros(600);
const BYTES_PER_SECOND: f64 = 125e6;

/// A mounted disk. Dropping this removes it.
pub(crate) struct CloudDisk {
    dir: PathBuf,
    /// A process that used its own FUSE file could not exit while a request was in flight.
    _server: Background,
}

impl CloudDisk {
    /// Mounts a new disk at an existing directory.
    pub(crate) fn mount(dir: &Path, bytes: u64, iops: u32) -> Self {
        let file = backing_file(dir);
        fs::write(&file, "").expect("a mount point");
        let mut server = Command::new(env::current_exe().expect("this program"));
        server
            .arg("--serve")
            .arg(&file)
            .args([format!("--size-mib={}", bytes >> 20), format!("--iops={iops}")]);
        let mut server = Background::start_with_stderr(&mut server, Stdio::inherit());
        until("the cloud disk", PATIENCE, || {
            assert!(server.is_running(), "the cloud disk needs FUSE");
            let size = fs::metadata(&file).map_err(|error| error.to_string())?.len();
            if size > 0 { Ok(()) } else { Err("it is not mounted".to_owned()) }
        });
        let options = ["--find", "--show", "--direct-io=on", "--sector-size=4096"];
        let device = run(program("losetup", &options).arg(&file), PATIENCE).ok().stdout;
        let device = device.trim();
        // While the device is open, this only makes it go away after its last use.
        let _open = fs::File::open(device).expect("a loop device");
        run(&mut program("losetup", &["--detach", device]), PATIENCE).ok();
        // Lazy initialization would use the disk during the measurements.
        let eager = "nodiscard,lazy_itable_init=0,lazy_journal_init=0";
        run(&mut program("mkfs.ext4", &["-q", "-T", "largefile", "-E", eager, device]), PATIENCE).ok();
        mount(device, dir, "ext4", MountFlags::NOATIME, None).expect("a mounted disk");
        Self { dir: dir.to_owned(), _server: server }
    }
}

impl Drop for CloudDisk {
    fn drop(&mut self) {
        for path in [self.dir.clone(), backing_file(&self.dir)] {
            if let Err(error) = unmount(&path, UnmountFlags::DETACH) {
                eprintln!("cannot unmount {}: {error}", path.display());
            }
        }
    }
}

fn backing_file(dir: &Path) -> PathBuf {
    dir.with_extension("disk")
}

/// Serves a disk at this path until it is unmounted, or the benchmark ends.
pub(crate) fn serve(path: &Path, bytes: u64, iops: u32) -> io::Result<()> {
    set_parent_process_death_signal(Some(Signal::KILL))?;
    let (mut file, mut replies) = FuseFile::mount(path, bytes)?;
    let (delay, delayed) = mpsc::channel::<(Instant, Vec<u8>)>();
    std::thread::spawn(move || {
        for (due, reply) in delayed {
            think(due.saturating_duration_since(now()));
            replies.send(&reply);
        }
    });
    let mut blocks: Vec<Block> = (0..bytes / BLOCK as u64).map(|_| Block::Filled(0)).collect();
    let mut busy_until = now();
    while let Some(access) = file.next()? {
        let begin = busy_until.max(now());
        let cost = (access.length as f64 / BYTES_PER_SECOND).max(1.0 / f64::from(iops));
        busy_until = begin + Duration::from_secs_f64(cost);
        let reply = perform(&access, &mut blocks);
        delay.send((busy_until.max(begin + LATENCY), reply)).map_err(io::Error::other)?;
    }
    Ok(())
}

/// Nearly all blocks of the benchmark repeat one byte, so large disks need little memory.
enum Block {
    Filled(u8),
    Data(Box<[u8; BLOCK]>),
}

/// Returns the reply.
fn perform(access: &Access, blocks: &mut [Block]) -> Vec<u8> {
    assert!((access.offset | access.length).is_multiple_of(BLOCK), "the loop device uses whole blocks");
    let blocks = blocks.iter_mut().skip(access.offset / BLOCK).take(access.length / BLOCK);
    let Some(data) = access.written else {
        let mut data = Vec::with_capacity(access.length);
        blocks.for_each(|block| match block {
            Block::Filled(byte) => data.resize(data.len() + BLOCK, *byte),
            Block::Data(content) => data.extend_from_slice(&content[..]),
        });
        return access.reply_to_read(&data);
    };
    for (block, content) in blocks.zip(data.as_chunks::<BLOCK>().0) {
        let is_filled = content[1..] == content[..BLOCK - 1];
        *block = if is_filled { Block::Filled(content[0]) } else { Block::Data(Box::new(*content)) };
    }
    access.reply_to_write()
}
