//! Finds out whether a directory or a disk is likely to be empty or gone after a reboot. It changes nothing, and what it
//! cannot find out counts as lasting.

use crate::fstab;
use quoin_attach::device::Backend;
use quoin_attach::mounts::Table;
use quoin_input::fstab::Entry;
use rustix::fs::{major, minor};
use std::fs;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

/// Systems empty these at boot, or delete old files in them.
const TEMPORARY: [&str; 4] = ["/tmp", "/var/tmp", "/run", "/dev/shm"];
const IN_MEMORY: [&str; 3] = ["tmpfs", "ramfs", "devtmpfs"];
/// How many devices may lie on each other. Paths from another mount namespace can lead in a circle.
const DEPTH_MAX: u8 = 8;

fn without_links(path: &Path) -> Option<PathBuf> {
    let path = std::path::absolute(path).ok()?;
    let real = path
        .ancestors()
        .find_map(|above| Some(above.canonicalize().ok()?.join(path.strip_prefix(above).ok()?)))?;
    // Joining nothing leaves a slash at the end, with which a device is not found.
    Some(real.components().collect())
}

/// Why data may be gone after a reboot.
pub(crate) struct Risk {
    pub(crate) text: String,
    /// If not, the operator may have seen to it.
    pub(crate) is_certain: bool,
}

impl Risk {
    fn certain(text: String) -> Option<Self> {
        Some(Self { text, is_certain: true })
    }

    fn after(self, words: &str) -> Self {
        Self { text: format!("{words} {}", self.text), ..self }
    }
}

/// What is known about this machine's storage.
pub(crate) struct System {
    mounts: Table,
    fstab: Vec<Entry>,
    /// The kernel's directory with a link to each block device, by its number.
    devices: PathBuf,
    is_container: bool,
}

impl System {
    pub(crate) fn read() -> Self {
        Self {
            mounts: Table::read(Path::new("/proc/self/mountinfo")).unwrap_or_else(|_| Table::parse("")),
            fstab: fstab::entries().unwrap_or_default(),
            devices: "/sys/dev/block".into(),
            is_container: Path::new("/run/systemd/container").exists(),
        }
    }

    /// Whether data at this path is at risk. A directory need not exist yet.
    pub(crate) fn risk(&self, path: &Path) -> Option<Risk> {
        let real = without_links(path)?;
        let why = match real.metadata() {
            Ok(found) if found.file_type().is_block_device() => {
                let number = format!("{}:{}", major(found.rdev()), minor(found.rdev()));
                self.of_device(&self.devices.join(number), 0)
            }
            _ => self.of_file(&real, 0),
        };
        Some(why?.after(&format!("the data in {} may be lost, because it is", path.display())))
    }

    pub(crate) fn risk_of_data_dir(&self, dir: &Path) -> Option<Risk> {
        self.risk(dir).map(|risk| risk.after("option `data_dir`:"))
    }

    /// What a role reports at its start. Without a file of settings that lasts, it belongs to a trial or a test.
    pub(crate) fn risk_at_start(&self, data_dir: &Path, settings: Option<&Path>) -> Option<Risk> {
        settings.filter(|file| self.risk(file).is_none()).and_then(|_| self.risk_of_data_dir(data_dir))
    }

    /// This reason, and those below, continue "it is".
    fn of_file(&self, path: &Path, depth: u8) -> Option<Risk> {
        let paths = [Some(path.to_owned()), self.mounts.origin(path)];
        let has_it = |dir: &&&str| paths.iter().flatten().any(|path| path.starts_with(dir));
        if let Some(dir) = TEMPORARY.iter().find(has_it) {
            return Risk::certain(format!(
                "in {dir}, where the system deletes files at boot or when they are old"
            ));
        }
        let mount = self.mounts.below(path)?;
        match mount.filesystem.as_str() {
            kind if IN_MEMORY.contains(&kind) => {
                Risk::certain(format!("on {kind}, which exists only in memory"))
            }
            // A container keeps its overlay until it is deleted.
            "overlay" => Some(Risk {
                text: "on an overlay, which ends with its container or live system".to_owned(),
                is_certain: !self.is_container,
            }),
            _ => self.of_device(&self.devices.join(mount.number()), depth),
        }
    }

    /// `device` leads to its directory in sysfs.
    fn of_device(&self, device: &Path, depth: u8) -> Option<Risk> {
        let mut device = device.canonicalize().ok().filter(|_| depth < DEPTH_MAX)?;
        if device.join("partition").exists() {
            device.pop();
        }
        let name = device.file_name()?.to_str()?;
        let attribute =
            |file: &str| fs::read_to_string(device.join(file)).unwrap_or_default().trim().to_owned();
        if attribute("backend").parse::<Backend>().is_ok() || attribute("device/vendor") == "QUOIN" {
            return Risk::certain(format!(
                "on {name}, a volume of Quoin, which cannot come back before its own cluster"
            ));
        }
        match name.trim_end_matches(|character: char| character.is_ascii_digit()) {
            "zram" | "ram" => Risk::certain(format!("on {name}, which exists only in memory")),
            "loop" => self.of_loop(name, &attribute("loop/backing_file"), depth),
            // LVM, RAID and encryption list their parts.
            _ => {
                let mut parts = fs::read_dir(device.join("slaves")).ok()?.flatten();
                parts.find_map(|part| self.of_device(&part.path(), depth + 1))
            }
        }
    }

    fn of_loop(&self, name: &str, file: &str, depth: u8) -> Option<Risk> {
        if file.ends_with(" (deleted)") {
            return Risk::certain(format!("on {name}, whose file has been deleted"));
        }
        if let Some(why) = self.of_file(Path::new(file), depth + 1) {
            // The path may be that of another mount namespace.
            let is_certain = why.is_certain && Path::new(file).exists();
            return Some(Risk { is_certain, ..why.after(&format!("on {name}, whose file {file} is")) });
        }
        let text = format!("on {name}, a loop device that no boot sets up again unless you arrange that");
        self.fstab.iter().all(|entry| entry.source != file).then_some(Risk { text, is_certain: false })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    const MOUNTS: &str = "1 0 8:1 / / rw - ext4 /dev/sda1 rw\n\
        2 1 0:2 / /mnt/memory rw - tmpfs tmpfs rw\n\
        3 1 0:3 / /mnt/layers rw - overlay overlay rw\n\
        4 1 8:1 /tmp/disk /var/lib/quoin/bound rw - ext4 /dev/sda1 rw\n\
        5 1 8:1 /srv /run/shown rw - ext4 /dev/sda1 rw\n\
        6 2 8:1 /srv /mnt/memory/disk rw - ext4 /dev/sda1 rw\n\
        7 1 7:0 / /mnt/loop rw - ext4 /dev/loop0 rw\n\
        8 1 7:9 / /mnt/circle rw - ext4 /dev/loop9 rw\n";
    /// Each has its number, its directory, and a file with its content.
    const DEVICES: [[&str; 4]; 13] = [
        ["8:0", "sda", "device/vendor", "ATA     "],
        ["8:1", "sda/sda1", "partition", "1"],
        ["8:16", "sdb", "device/vendor", "QUOIN   "],
        ["43:0", "nbd0", "backend", "quoin:127.0.0.1:10809/db"],
        ["1:0", "ram0", "size", "8"],
        ["252:0", "zram0", "size", "8"],
        ["7:0", "loop0", "loop/backing_file", "/srv/disk.img"],
        ["259:0", "loop0/loop0p1", "partition", "1"],
        ["7:1", "loop1", "loop/backing_file", "/srv/my disk.img"],
        ["7:2", "loop2", "loop/backing_file", "/var/tmp/disk.img"],
        ["7:3", "loop3", "loop/backing_file", "/srv/gone.img (deleted)"],
        ["7:9", "loop9", "loop/backing_file", "/mnt/circle/disk.img"],
        ["253:0", "dm-0", "slaves/.keep", ""],
    ];

    fn system(dir: &Path) -> System {
        for [number, name, file, content] in DEVICES {
            let file = dir.join(name).join(file);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, format!("{content}\n")).unwrap();
            symlink(name, dir.join(number)).unwrap();
        }
        symlink("../../zram0", dir.join("dm-0/slaves/zram0")).unwrap();
        let fstab = "#/srv/disk.img /a ext4 loop\n/srv/my\\040disk.img /b ext4 loop\n/var/tmp/disk.img /c ext4 loop\n";
        System {
            mounts: Table::parse(MOUNTS),
            fstab: quoin_input::fstab::parse(fstab),
            devices: dir.to_owned(),
            is_container: false,
        }
    }

    #[track_caller]
    fn assert_reason(subject: &str, found: Option<Risk>, expected: Option<&str>) {
        let found = found.map(|risk| risk.text);
        let found = found.as_deref();
        let agrees =
            found.zip(expected).map_or(found == expected, |(found, expected)| found.contains(expected));
        assert!(agrees, "{subject}: {found:?}");
    }

    #[test]
    fn directories_are_judged_by_their_place_and_by_what_is_below_them() {
        let dir = tempfile::tempdir().unwrap();
        let system = system(dir.path());
        for (path, expected) in [
            ("/srv/disk", None),
            ("/tmpfiles/disk", None),
            ("/mnt/memory/disk/a", None),
            ("/tmp/disk", Some("in /tmp,")),
            ("/var/tmp", Some("in /var/tmp,")),
            ("/run/shown/disk", Some("in /run,")),
            ("/dev/shm/disk", Some("in /dev/shm,")),
            ("/var/lib/quoin/bound", Some("in /tmp,")),
            ("/mnt/memory/other", Some("on tmpfs")),
            ("/mnt/layers/disk", Some("overlay")),
            ("/mnt/loop/disk", Some("on loop0")),
            ("/mnt/circle/disk", Some("on loop9")),
        ] {
            assert_reason(path, system.of_file(Path::new(path), 0), expected);
        }
    }

    #[test]
    fn devices_are_judged_by_what_they_consist_of() {
        let dir = tempfile::tempdir().unwrap();
        let system = system(dir.path());
        for (number, expected) in [
            ("8:0", None),
            ("8:1", None),
            ("7:1", None),
            ("9:9", None),
            ("8:16", Some("volume of Quoin")),
            ("43:0", Some("volume of Quoin")),
            ("1:0", Some("only in memory")),
            ("253:0", Some("on zram0")),
            ("259:0", Some("no boot sets up")),
            ("7:2", Some("/var/tmp/disk.img is in /var/tmp,")),
            ("7:3", Some("deleted")),
        ] {
            assert_reason(number, system.of_device(&dir.path().join(number), 0), expected);
        }
    }

    #[test]
    fn a_loop_device_is_only_certain_to_lose_a_file_that_is_seen_in_such_a_place() {
        let (dir, file) =
            (tempfile::tempdir().unwrap(), tempfile::NamedTempFile::new_in("/dev/shm").unwrap());
        let system = system(dir.path());
        let is_certain = |file: &str| system.of_loop("loop0", file, 0).unwrap().is_certain;
        assert!(is_certain(file.path().to_str().unwrap()));
        assert!(!is_certain("/srv/disk.img") && !is_certain("/tmp/of/another/namespace"));
    }

    #[test]
    fn a_reboot_erases_the_overlay_of_a_live_system_but_not_that_of_a_container() {
        let dir = tempfile::tempdir().unwrap();
        let is_certain =
            |system: &System| system.of_file(Path::new("/mnt/layers/disk"), 0).unwrap().is_certain;
        let live = system(dir.path());
        assert!(is_certain(&live) && !is_certain(&System { is_container: true, ..live }));
    }

    #[test]
    fn only_a_role_that_is_meant_to_last_logs_the_warning() {
        let dir = tempfile::tempdir().unwrap();
        let system = system(dir.path());
        let logs = |data_dir, settings: Option<&str>| {
            system.risk_at_start(Path::new(data_dir), settings.map(Path::new)).is_some()
        };
        assert!(logs("/tmp/disk", Some("/etc/quoin/role.toml")));
        assert!(!logs("/srv/disk", Some("/etc/quoin/role.toml")));
        assert!(!logs("/tmp/disk", Some("/tmp/role.toml")) && !logs("/tmp/disk", None));
    }

    #[test]
    fn a_device_is_not_taken_for_a_missing_directory_in_dev() {
        assert!(without_links(Path::new("/dev/null")).unwrap().exists());
    }

    #[test]
    fn a_link_is_followed_even_to_a_directory_that_is_still_missing() {
        let dir = tempfile::tempdir().unwrap();
        symlink("/dev/shm", dir.path().join("link")).unwrap();
        let said = system(dir.path()).risk(&dir.path().join("link/not/yet"));
        assert_reason("link", said, Some("link/not/yet may be lost, because it is in /dev/shm,"));
    }
}
