//! Finds out whether disks are in use, without opening them. That could block, and QEMU does not open its disks
//! exclusively, so the kernel would not tell.

use crate::device::{Attached, Device, Places};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// The devices that were in use at one moment. Only root sees all processes.
#[derive(Default)]
pub struct Users(BTreeSet<Device>);

impl Users {
    /// Looks at all processes, filesystems, swap areas and stacked devices.
    pub fn find() -> Self {
        let is_process = |path: &PathBuf| name(path).bytes().all(|byte| byte.is_ascii_digit());
        let open = entries("/proc").filter(is_process).flat_map(|process| opened_by(&process));
        // These are listed even if they are only mounted in a container.
        let mounted = entries("/sys/fs/ext4").chain(entries("/sys/fs/xfs"));
        let held = entries(Places::default().sys_block).flat_map(|upper| entries(upper.join("slaves")));
        let listed = entries(Places::default().sys_block)
            .map(|upper| upper.join("loop/backing_file"))
            .chain([PathBuf::from("/proc/swaps")])
            .flat_map(|file| listed_in(&file));
        Self(open.chain(listed).chain(mounted.chain(held).filter_map(|path| disk_of(name(&path)))).collect())
    }

    /// Whether a disk or one of its partitions is mounted, open, or held by LVM or the like.
    pub fn have(&self, disk: &Attached) -> bool {
        !disk.mounted_at.is_empty() || self.0.contains(&disk.device)
    }
}

fn opened_by(process: &Path) -> Vec<Device> {
    // Its probes lose nothing, and last for as long as a disk waits.
    if fs::read_to_string(process.join("comm")).is_ok_and(|program| program.contains("udev")) {
        return Vec::new();
    }
    entries(process.join("fd")).filter_map(|file| disk_of(fs::read_link(file).ok()?.to_str()?)).collect()
}

fn listed_in(file: &Path) -> Vec<Device> {
    fs::read_to_string(file).unwrap_or_default().split_whitespace().filter_map(disk_of).collect()
}

/// The device behind a name like `/dev/nbd3` or `nbd3p1`.
fn disk_of(name: &str) -> Option<Device> {
    name.split('p').next()?.parse().ok()
}

pub(crate) fn name(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}

pub(crate) fn entries(directory: impl AsRef<Path>) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
}
