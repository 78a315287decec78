//! Finds the device and the drives below a disk, so that people know which one to replace.

use quoin_input::mountinfo::Table;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// The managers refuse longer texts.
const TEXT_BYTES_MAX: usize = 256;

/// Both are empty if they are not known.
#[derive(Default, PartialEq, Eq, Debug)]
pub(super) struct Hardware {
    /// The path of the filesystem's device.
    pub(super) device: String,
    /// The serial numbers of its drives, with commas between them.
    pub(super) serial: String,
}

impl Hardware {
    pub(super) fn below(dir: &Path) -> Self {
        let mounts = Table::read(Path::new("/proc/self/mountinfo")).ok();
        let mount = mounts.as_ref().zip(dir.canonicalize().ok()).and_then(|(mounts, dir)| mounts.below(&dir));
        let Some(mount) = mount.filter(|mount| mount.source.starts_with("/dev/")) else {
            return Self::default();
        };
        // The number of a btrfs filesystem is not that of its device.
        let by_name = Path::new(&mount.source).canonicalize().ok();
        let by_name = by_name.and_then(|path| Some(Path::new("/sys/class/block").join(path.file_name()?)));
        let by_number = Path::new("/sys/dev/block").join(mount.number());
        let entry = [by_number].into_iter().chain(by_name).find(|entry| entry.exists());
        let serials = entry.map(|entry| serials(&entry, Path::new("/run/udev/data"))).unwrap_or_default();
        Self { device: plain(&mount.source), serial: plain(&Vec::from_iter(serials).join(",")) }
    }
}

/// Follows a device's entry in sysfs through partitions, LVM and RAID to the drives.
fn serials(entry: &Path, udev: &Path) -> BTreeSet<String> {
    let mut lower: Vec<PathBuf> =
        fs::read_dir(entry.join("slaves")).into_iter().flatten().flatten().map(|one| one.path()).collect();
    lower.extend(entry.join("partition").exists().then(|| entry.join("..")));
    match lower.is_empty() {
        true => serial(entry, udev).into_iter().collect(),
        false => lower.iter().flat_map(|one| serials(one, udev)).collect(),
    }
}

/// Virtio and NVMe show it as text, and SCSI and SATA in the page "Unit Serial Number". udev also knows USB bridges.
fn serial(drive: &Path, udev: &Path) -> Option<String> {
    let read = |name: &str, skipped: usize| {
        Some(String::from_utf8_lossy(fs::read(drive.join(name)).ok()?.get(skipped..)?).into_owned())
    };
    let of_udev = || {
        let record = fs::read_to_string(udev.join(format!("b{}", read("dev", 0)?.trim()))).ok()?;
        record.lines().find_map(|line| line.strip_prefix("E:ID_SERIAL_SHORT=")).map(str::to_owned)
    };
    let all = [read("serial", 0), read("device/serial", 0), read("device/vpd_pg80", 4), of_udev()];
    all.iter().flatten().map(|text| plain(text)).find(|text| !text.is_empty())
}

/// Drives pad their texts, and may send anything.
fn plain(text: &str) -> String {
    let visible = text.chars().filter(|c| c.is_ascii_graphic() || *c == ' ');
    visible.take(TEXT_BYTES_MAX).collect::<String>().trim().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    #[test]
    fn a_logical_volume_has_the_serial_numbers_of_all_its_drives() {
        let root = tempfile::tempdir().unwrap();
        let at = |name: &str| root.path().join(name);
        for (name, content) in [
            ("sda/device/vpd_pg80", &b"\0\x80\0\x0a   WD-123\0"[..]),
            ("sda/sda2/partition", b"2\n"),
            ("nvme0n1/device/serial", b"S4EW\x1b      \n"),
            ("vda/serial", b""),
            ("sdb/dev", b"8:16\n"),
            ("udev/b8:16", b"E:ID_SERIAL=Bridge_U7\nE:ID_SERIAL_SHORT=U7\n"),
        ] {
            fs::create_dir_all(at(name).parent().unwrap()).unwrap();
            fs::write(at(name), content).unwrap();
        }
        fs::create_dir_all(at("dm-0/slaves")).unwrap();
        for (number, lower) in ["sda/sda2", "nvme0n1", "vda", "sdb"].into_iter().enumerate() {
            symlink(at(lower), at(&format!("dm-0/slaves/{number}"))).unwrap();
        }
        assert_eq!(Vec::from_iter(serials(&at("dm-0"), &at("udev"))), ["S4EW", "U7", "WD-123"]);
    }
}
