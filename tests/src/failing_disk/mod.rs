//! A real filesystem on a device whose blocks can fail, and which can lose power: a loop device on a FUSE file. It needs
//! root.

mod blocks;
mod cache;

pub use blocks::Image;

use crate::dev::PATIENCE;
use crate::fuse::{FuseFile, loop_device};
use crate::{Background, processes, program, run, until};
use cache::Cache;
use rustix::fs::{FallocateFlags, Mode, OFlags, fallocate, open};
use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};
use rustix::process::{Signal, set_parent_process_death_signal};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use tempfile::TempDir;

const BLOCK: u64 = 4096;
/// A little more than XFS needs.
const BYTES: u64 = 320 << 20;
/// In the disk's directory: the FUSE file, the mounted filesystem, and an empty file for each fault.
const DEVICE: &str = "device";
const MOUNTED: &str = "mounted";
const FAULTS: &str = "faults";
/// This file exists while the power is off.
const OFF: &str = "off";

/// What is wrong with a block.
#[derive(Clone, Copy, Debug)]
pub enum Fault {
    /// It cannot be read until it is written.
    BadSector,
    /// Its next write fails.
    FailedWrite,
}

impl Fault {
    fn file(self, dir: &Path, block: u64) -> PathBuf {
        dir.join(FAULTS).join(format!("{self:?}-{block}"))
    }
}

/// A mounted disk. Dropping this removes it.
pub struct FailingDisk {
    filesystem: &'static str,
    device: String,
    _handle: File,
    server: Background,
    dir: TempDir,
}

impl FailingDisk {
    /// Creates and mounts `ext4` or `xfs`. `server` is the program `failing-disk`.
    pub fn new(server: &str, filesystem: &'static str) -> Self {
        Self::with_size(server, filesystem, BYTES, 0)
    }

    /// The same with another size. The seed chooses the blocks that power cuts lose.
    pub fn with_size(server: &str, filesystem: &'static str, bytes: u64, seed: u64) -> Self {
        let dir = tempfile::Builder::new().prefix("quoin-disk-").tempdir().expect("a temporary directory");
        [MOUNTED, FAULTS].iter().for_each(|name| fs::create_dir(dir.path().join(name)).expect("a directory"));
        fs::write(dir.path().join(DEVICE), "").expect("a mount point");
        let mut command = Command::new(server);
        command.arg(dir.path()).arg(bytes.to_string()).arg(seed.to_string());
        let mut server = Background::start_with_stderr(&mut command, Stdio::inherit());
        let (device, handle) = loop_device(&dir.path().join(DEVICE), &mut server);
        run(&mut program(&format!("mkfs.{filesystem}"), &["-q", &device]), PATIENCE).ok();
        let disk = Self { filesystem, device, _handle: handle, server, dir };
        disk.mount();
        disk
    }

    /// Where it is mounted.
    pub fn path(&self) -> PathBuf {
        self.dir.path().join(MOUNTED)
    }

    fn mount(&self) {
        mount(&*self.device, self.path(), self.filesystem, MountFlags::empty(), None)
            .expect("a mounted disk");
    }

    fn unmount(&self) {
        until("the disk to be unused", PATIENCE, || {
            unmount(self.path(), UnmountFlags::empty()).map_err(|error| error.to_string())
        });
        // A container that has started meanwhile may have a copy of the mount, which goes with its mount point.
        fs::remove_dir(self.path()).expect("an empty directory");
        fs::create_dir(self.path()).expect("a directory");
    }

    /// Mounts it again, which empties its page cache.
    pub fn remount(&self) {
        self.unmount();
        self.mount();
    }

    /// The device takes no more requests until its power is cut, so whatever is written meanwhile stays in the page cache.
    pub fn stall(&self) {
        processes::send(self.server.pid(), Signal::STOP);
    }

    /// The device will lose about half of the blocks that were not flushed, and all that are written from now on. It
    /// still confirms those, so kill its users first.
    pub fn cut_power(&self) {
        fs::write(self.dir.path().join(OFF), "").expect("a file");
        processes::send(self.server.pid(), Signal::CONT);
    }

    /// Mounts what the power cut has left.
    pub fn restore_power(&self) {
        self.unmount();
        until("the filesystem to release its device", PATIENCE, || {
            let flags = OFlags::EXCL | OFlags::CLOEXEC;
            open(self.device.as_str(), flags, Mode::empty()).map(drop).map_err(|error| error.to_string())
        });
        fs::remove_file(self.dir.path().join(OFF)).expect("the power is off");
        run(&mut program("blockdev", &["--flushbufs", &self.device]), PATIENCE).ok();
        self.mount();
    }

    /// Adds a fault where the device has this block of a file.
    pub fn add(&self, fault: Fault, file: &Path, block: u64) {
        let extent = blocks::extents(file).into_iter().find(|extent| extent.blocks.contains(&block));
        let extent = extent.unwrap_or_else(|| panic!("{} has no block {block}", file.display()));
        let on_device = extent.first_on_device + block - extent.blocks.start;
        fs::write(fault.file(self.dir.path(), on_device), "").expect("a file");
    }

    /// Whether all faults are over.
    pub fn is_sound(&self) -> bool {
        crate::files::entries(&self.dir.path().join(FAULTS)).next().is_none()
    }

    /// Takes all free space, as another program might, in a directory that it returns.
    pub fn fill(&self) -> PathBuf {
        let dir = self.path().join("others");
        fs::create_dir_all(&dir).expect("a directory");
        let mut names = (crate::files::entries(&dir).count()..).map(|number| dir.join(number.to_string()));
        let rest = File::options().append(true).create(true).open(dir.join("rest")).expect("a file");
        let grow =
            |file: &File, bytes| Ok(fallocate(file, FallocateFlags::empty(), file.metadata()?.len(), bytes)?);
        for bytes in [16 << 20, 1 << 20, 64 << 10, BLOCK] {
            names.find(|name| File::create(name).and_then(|file| grow(&file, bytes)).is_err());
        }
        // XFS still has some blocks when it refuses new files.
        while grow(&rest, BLOCK).is_ok() {}
        dir
    }
}

impl Drop for FailingDisk {
    fn drop(&mut self) {
        // A stalled device would keep its filesystem from being unmounted.
        processes::send(self.server.pid(), Signal::CONT);
        for name in [MOUNTED, DEVICE] {
            if let Err(error) = unmount(self.dir.path().join(name), UnmountFlags::DETACH) {
                eprintln!("cannot unmount the disk: {error}");
            }
        }
    }
}

/// Serves the disk in this directory until it is unmounted, or the test ends.
pub fn serve(dir: &Path, bytes: u64, seed: u64) -> io::Result<()> {
    set_parent_process_death_signal(Some(Signal::KILL))?;
    let image = tempfile::tempfile_in(dir)?;
    image.set_len(bytes)?;
    let (mut file, mut replies) = FuseFile::mount(&dir.join(DEVICE), bytes)?;
    file.has_cache = true;
    let mut cache = Cache::new(&image, seed);
    while let Some(access) = file.next_access()? {
        cache.set_power(!dir.join(OFF).exists())?;
        if access.is_flush {
            cache.flush();
        }
        let offset = access.offset as u64;
        let blocks = offset / BLOCK..(offset + access.length as u64) / BLOCK;
        let end = |fault: Fault| {
            blocks.clone().filter(|block| fs::remove_file(fault.file(dir, *block)).is_ok()).count()
        };
        let reply = match access.written {
            Some(_) if end(Fault::FailedWrite) > 0 => access.reply_with_error(),
            Some(data) => {
                cache.before_write(blocks.clone())?;
                image.write_all_at(data, offset)?;
                end(Fault::BadSector);
                access.reply_to_write()
            }
            None if blocks.clone().any(|block| Fault::BadSector.file(dir, block).exists()) => {
                access.reply_with_error()
            }
            None => {
                let mut data = vec![0; access.length];
                image.read_exact_at(&mut data, offset)?;
                access.reply_to_read(&data)
            }
        };
        replies.send(&reply);
    }
    Ok(())
}
