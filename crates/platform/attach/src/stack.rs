//! What is built on some disks: their partitions, the devices of LVM, LUKS, RAID and loops, and the filesystems and swap
//! areas on any of those. Everything is read from `/sys` and `/proc`, so nothing here waits for a disk, until it is taken
//! down.

use crate::device::{Device, Places};
use crate::filesystem::system;
use crate::mounts::{self, Mount, Table};
use crate::users::{entries, name};
use quoin_input::fstab::unescaped;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

const SWAPS: &str = "/proc/swaps";

/// Everything that needs some disks.
pub struct Stack {
    table: Table,
    /// The `major:minor` of its devices.
    numbers: BTreeSet<String>,
    /// Their files.
    paths: BTreeSet<PathBuf>,
}

impl Stack {
    /// Looks at what is on these disks now.
    ///
    /// # Errors
    ///
    /// The table of mounts cannot be read.
    pub fn on(places: &Places, disks: &[Device]) -> io::Result<Self> {
        let mut stack =
            Self { table: Table::read(&places.mounts)?, numbers: BTreeSet::new(), paths: BTreeSet::new() };
        disks.iter().for_each(|disk| stack.add(&places.directory(*disk)));
        // A loop device names only its file, which may be on another one.
        let backing = |directory: PathBuf| Some((read(&directory.join("loop/backing_file"))?, directory));
        let mut loops: Vec<_> = entries(&places.sys_block).filter_map(backing).collect();
        while let Some(at) = loops.iter().position(|(file, _)| stack.has(Path::new(file))) {
            stack.add(&loops.swap_remove(at).1);
        }
        Ok(stack)
    }

    /// Whether the machine swaps to this disk, directly or not.
    pub fn has_swap(places: &Places, disk: Device) -> bool {
        let all = swap_areas(Path::new(SWAPS));
        !all.is_empty() && Self::on(places, &[disk]).is_ok_and(|stack| all.iter().any(|area| stack.has(area)))
    }

    /// Turns off the swap areas and unmounts the filesystems, as far as nothing uses them. This waits until they are
    /// written back. Returns the mount points that are left.
    ///
    /// # Errors
    ///
    /// The table of mounts cannot be read.
    pub fn take_down(places: &Places, disks: &[Device]) -> io::Result<Vec<PathBuf>> {
        let stack = Self::on(places, disks)?;
        for area in swap_areas(Path::new(SWAPS)).iter().filter(|area| stack.has(area)) {
            if !system("swapoff").arg(area).status().is_ok_and(|status| status.success()) {
                tracing::warn!(area = %area.display(), "cannot turn the swap area off");
            }
        }
        let mut points = stack.mount_points();
        // One mount may keep another busy, as that of a loop device does.
        loop {
            for point in &points {
                // What is still there is seen below.
                let _ = mounts::unmount(point, false);
            }
            let left = Self::on(places, disks)?.mount_points();
            if left.len() >= points.len() {
                return Ok(left);
            }
            points = left;
        }
    }

    /// Adds the device with this directory in `/sys`, and those above it.
    fn add(&mut self, directory: &Path) {
        if !read(&directory.join("dev")).is_some_and(|number| self.numbers.insert(number)) {
            return;
        }
        self.paths.insert(Path::new("/dev").join(name(directory)));
        self.paths.extend(read(&directory.join("dm/name")).map(|name| Path::new("/dev/mapper").join(name)));
        let partitions = entries(directory).filter(|entry| entry.join("partition").exists());
        partitions.chain(entries(directory.join("holders"))).for_each(|upper| self.add(&upper));
    }

    /// Whether a path is one of its devices, or a file on one.
    fn has(&self, path: &Path) -> bool {
        self.paths.contains(path) || self.table.below(path).is_some_and(|mount| self.has_mount(mount))
    }

    fn has_mount(&self, mount: &Mount) -> bool {
        // Btrfs reports a number of its own.
        self.numbers.iter().any(|number| mount.is_on(number)) || self.paths.contains(Path::new(&mount.source))
    }

    /// Its mounts and all others below them, the deepest first. The root filesystem has to stay.
    fn mount_points(&self) -> Vec<PathBuf> {
        let own = self.table.iter().filter(|mount| self.has_mount(mount) && mount.point.parent().is_some());
        let mut found: Vec<&Mount> = own.collect();
        let mut ids: BTreeSet<u64> = found.iter().map(|mount| mount.id).collect();
        while let Some(below) =
            self.table.iter().find(|one| ids.contains(&one.parent) && !ids.contains(&one.id))
        {
            ids.insert(below.id);
            found.push(below);
        }
        let mut points: Vec<PathBuf> = found.into_iter().map(|mount| mount.point.clone()).collect();
        points.sort_by(|one, other| other.cmp(one));
        points
    }
}

fn swap_areas(list: &Path) -> Vec<PathBuf> {
    let text = read(list).unwrap_or_default();
    text.lines().skip(1).filter_map(|line| Some(unescaped(line.split_whitespace().next()?).into())).collect()
}

fn read(file: &Path) -> Option<String> {
    Some(fs::read_to_string(file).ok()?.trim_end().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    const MOUNTS: &str = "\
        1 0 8:1 / / rw - ext4 /dev/sda1 rw\n\
        2 1 254:0 / /mnt/a\\040b rw - ext4 /dev/mapper/vg-lv rw\n\
        3 2 0:40 / /mnt/a\\040b/tmp rw - tmpfs tmpfs rw\n\
        4 1 7:0 / /image rw - ext4 /dev/loop0 rw\n\
        5 1 0:41 / /pool rw - btrfs /dev/nbd0p2 rw\n\
        6 1 43:32 / /other rw - ext4 /dev/nbd1 rw\n\
        7 1 7:1 / /snap ro - squashfs /dev/loop1 ro\n";

    #[test]
    fn everything_above_a_disk_is_found_and_nothing_else() {
        let root = tempfile::tempdir().unwrap();
        let places = Places::below(root.path());
        for (file, text) in [
            ("nbd0/dev", "43:0"),
            ("nbd0/nbd0p1/dev", "43:1"),
            ("nbd0/nbd0p1/partition", "1"),
            ("nbd0/nbd0p1/holders/dm-0/dev", "254:0"),
            ("nbd0/nbd0p2/dev", "43:2"),
            ("nbd0/nbd0p2/partition", "2"),
            ("nbd1/dev", "43:32"),
            ("loop0/dev", "7:0"),
            ("loop0/loop/backing_file", "/mnt/a b/image"),
            ("loop1/dev", "7:1"),
            ("loop1/loop/backing_file", "/var/snap"),
        ] {
            let path = places.sys_block.join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, format!("{text}\n")).unwrap();
        }
        fs::write(&places.mounts, MOUNTS).unwrap();
        let stack = Stack::on(&places, &[Device(0)]).unwrap();
        assert_eq!(stack.mount_points(), ["/pool", "/mnt/a b/tmp", "/mnt/a b", "/image"].map(PathBuf::from));

        let list = root.path().join("swaps");
        let swaps =
            "Filename Type\n/dev/dm-0 partition\n/dev/sda2 partition\n/mnt/a\\040b/swap file\n/swap file\n";
        fs::write(&list, swaps).unwrap();
        assert_eq!(
            Vec::from_iter(swap_areas(&list).iter().map(|area| stack.has(area))),
            [true, false, true, false]
        );
    }
}
