//! Runs the system's programs that format, check, mount and grow a filesystem. It does not decide whether they should.
//!
//! A program may outlive the process that started it, and a `mkfs` that kept running after the next process had mounted
//! the volume would destroy it. So the programs inherit a lock: it is on the file that takes their output. Unlike a
//! pipe, that file also lets them finish when nobody is left to read it.

use crate::filesystem::{Kind, system};
use crate::{Error, lock, selinux};
use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// Exclusive access to one volume's filesystem. Take it before deciding what to do.
#[derive(Debug)]
pub struct Tools {
    file: File,
    path: PathBuf,
}

impl Tools {
    /// Waits until no other process works on this volume, nor any program that one has started. `directory` is that of
    /// the locks.
    ///
    /// # Errors
    ///
    /// The lock's file cannot be created.
    pub fn lock(directory: &Path, volume: &str) -> Result<Self, Error> {
        Self::open(directory, volume, File::lock).map_err(Error::io(format!("lock volume {volume}")))
    }

    /// Like [`Tools::lock`], but `None` unless it succeeds at once.
    pub fn try_lock(directory: &Path, volume: &str) -> Option<Self> {
        Self::open(directory, volume, |file| file.try_lock().map_err(TryLockError::into)).ok()
    }

    fn open(directory: &Path, volume: &str, take: impl Fn(&File) -> io::Result<()>) -> io::Result<Self> {
        fs::create_dir_all(directory)?;
        let path = lock::path(directory, volume).with_extension("work");
        loop {
            let file = File::options().create(true).append(true).open(&path)?;
            take(&file)?;
            // The previous holder may have removed this file.
            if file.metadata()?.nlink() > 0 {
                return Ok(Self { file, path });
            }
        }
    }

    /// Creates a filesystem and makes it durable. With `force`, it replaces one that is there.
    ///
    /// # Errors
    ///
    /// `mkfs` or the device fails.
    pub fn format(&self, device: &Path, kind: Kind, force: bool) -> Result<(), Error> {
        let action = format!("make a filesystem on {}", device.display());
        self.run(&mut kind.format(device, force), &action, 0)?;
        File::open(device).and_then(|file| file.sync_all()).map_err(Error::io(action))
    }

    /// Checks an unmounted filesystem, and repairs only what is safe to repair without asking. XFS does that when it is
    /// mounted.
    ///
    /// # Errors
    ///
    /// The filesystem needs a repair by hand.
    pub fn check(&self, device: &Path, filesystem: &str) -> Result<(), Error> {
        if !filesystem.starts_with("ext") {
            return Ok(());
        }
        let action = format!("use the filesystem on {} before it is repaired", device.display());
        // Exit codes up to 3 say that all errors were corrected.
        self.run(system("e2fsck").arg("-p").arg(device), &action, 3)
    }

    /// Mounts a filesystem. `flags` override the default options, but not `read_only`.
    ///
    /// # Errors
    ///
    /// `mount` fails.
    pub fn mount(
        &self,
        device: &Path,
        filesystem: &str,
        directory: &Path,
        read_only: bool,
        flags: &[String],
    ) -> Result<(), Error> {
        let mut options = vec![if read_only { "ro" } else { "rw,discard" }];
        // A copy of a volume has the same UUID, and XFS would refuse it beside the original.
        options.extend((filesystem == "xfs").then_some("nouuid"));
        options.extend(flags.iter().map(String::as_str));
        options.extend(read_only.then_some("ro"));
        let (mut mount, options) = (system("mount"), options.join(","));
        selinux::prepare(&options)?;
        mount.args(["-t", filesystem, "-o", &options]).arg(device).arg(directory);
        self.run(&mut mount, &format!("mount {} on {}", device.display(), directory.display()), 0)
    }

    /// Lets a filesystem fill its device. It must be mounted on `directory` for writing.
    ///
    /// # Errors
    ///
    /// `resize2fs` or `xfs_growfs` fails.
    pub fn grow(&self, device: &Path, filesystem: &str, directory: &Path) -> Result<(), Error> {
        let (program, path) =
            if filesystem == "xfs" { ("xfs_growfs", directory) } else { ("resize2fs", device) };
        self.run(system(program).arg(path), &format!("grow the filesystem on {}", device.display()), 0)
    }

    /// Runs a program to its end. Exit codes up to `good_max` mean success.
    fn run(&self, command: &mut Command, action: &str, good_max: i32) -> Result<(), Error> {
        let program = command.get_program().display().to_string();
        let mut run = || {
            self.file.set_len(0)?;
            command
                .stdin(Stdio::null())
                .stdout(self.file.try_clone()?)
                .stderr(self.file.try_clone()?)
                .status()
        };
        let status = run().map_err(Error::program(&program, action))?;
        if status.code().is_some_and(|code| code <= good_max) {
            return Ok(());
        }
        let output = fs::read(&self.path).unwrap_or_default();
        let output = String::from_utf8_lossy(&output);
        // `mkfs.xfs` follows its reason with a page of help.
        let lines = output.lines().map(str::trim).take_while(|line| !line.starts_with("Usage:"));
        let output = lines.filter(|line| !line.is_empty()).collect::<Vec<_>>().join("; ");
        Err(Error::Program { action: action.to_owned(), program, output, status })
    }
}

impl Drop for Tools {
    fn drop(&mut self) {
        // If this fails, the file is reused.
        let _ = fs::remove_file(&self.path);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::FileExt;

    #[test]
    fn a_filesystem_that_needs_a_decision_is_not_repaired() {
        let directory = tempfile::tempdir().unwrap();
        let tools = Tools::lock(directory.path(), "v").unwrap();
        assert!(Tools::try_lock(directory.path(), "v").is_none());
        let path = directory.path().join("disk");
        let disk = File::create(&path).unwrap();
        disk.set_len(16 << 20).unwrap();
        tools.format(&path, Kind::Ext4, false).unwrap();
        tools.check(&path, "ext4").unwrap();
        // Everything but the superblock.
        disk.write_all_at(&vec![0xff; 15 << 20], 2048).unwrap();
        let error = tools.check(&path, "ext4").unwrap_err();
        assert!(matches!(&error, Error::Program { output, .. } if !output.is_empty()), "{error}");
        tools.format(&path, Kind::Ext4, true).unwrap();
        tools.check(&path, "ext4").unwrap();
    }
}
