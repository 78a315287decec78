//! Measures the free space of the filesystem that the disk is on. The managers divide it among the nodes that share it.

use quoin_api::v1::FilesystemRoom;
use quoin_input::mountinfo::Table;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;
use tokio::sync::watch;

/// The last measurement, unless it has failed.
pub(super) type Room = watch::Receiver<Option<FilesystemRoom>>;

/// Measures now, and then at this interval until the result is dropped. That takes a thread, because the heartbeats
/// must go on while a filesystem hangs.
pub(super) fn follow(dir: &Path, interval: Duration) -> Room {
    let (sender, room) = watch::channel(None);
    let started = File::open(dir).and_then(|dir| {
        let id = identify(&dir)?;
        sender.send_replace(measure(&dir, &id));
        std::thread::Builder::new().name("free-space".to_owned()).spawn(move || {
            while sender.send(measure(&dir, &id)).is_ok() {
                std::thread::park_timeout(interval);
            }
        })
    });
    if let Err(error) = started {
        tracing::warn!(%error, "cannot measure the filesystem, so the free space that is shown may be too large");
    }
    room
}

fn measure(dir: &File, id: &str) -> Option<FilesystemRoom> {
    // Some filesystems in user space report only zeros.
    let found = rustix::fs::fstatvfs(dir).ok().filter(|found| found.f_blocks > 0)?;
    let available_bytes = found.f_bavail.saturating_mul(found.f_frsize);
    Some(FilesystemRoom { id: id.to_owned(), available_bytes, held_bytes: 0 })
}

/// The kernel's boot and its number for the filesystem, which all containers and bind mounts agree on. A UUID would
/// also be the same on all machines that were made from one image.
fn identify(dir: &File) -> io::Result<String> {
    let read = |path: &str| String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned();
    let about = read(&format!("/proc/self/fdinfo/{}", dir.as_raw_fd()));
    let mounts = Table::parse(&read("/proc/self/mountinfo"));
    let mount = about.lines().find_map(|line| line.strip_prefix("mnt_id:")?.trim().parse().ok());
    let device = dir.metadata()?.dev();
    let device = format!("{}:{}", rustix::fs::major(device), rustix::fs::minor(device));
    let pool = mount.and_then(|mount| pool_of(&mounts, mount)).unwrap_or(&device);
    Ok(format!("{}/{pool}", quoin_os::clock::boot_id()?))
}

/// Where a mount's space comes from. Unlike `stat`, `mountinfo` gives all subvolumes of btrfs the same device.
fn pool_of(mounts: &Table, id: u64) -> Option<&str> {
    let mount = mounts.iter().find(|mount| mount.id == id)?;
    if mount.filesystem == "zfs" { mount.source.split('/').next() } else { Some(mount.number()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bind_mounts_subvolumes_and_datasets_share_their_space() {
        let mounts = "10 1 8:1 / / rw shared:1 - ext4 /dev/sda1 rw\n\
                      1 10 8:1 /srv/a /data rw - ext4 /dev/sda1 rw\n\
                      2 10 0:35 /a /a rw - btrfs /dev/sdb rw,subvol=/a\n\
                      3 10 0:35 /b /b rw - btrfs /dev/sdb rw,subvol=/b\n\
                      4 10 0:41 / /tank rw - zfs tank rw\n\
                      5 10 0:42 / /tank/b rw - zfs tank/b rw\n";
        let mounts = Table::parse(mounts);
        let pools = [10, 1, 2, 3, 4, 5, 6].map(|mount| pool_of(&mounts, mount).unwrap_or("none"));
        assert_eq!(pools, ["8:1", "8:1", "0:35", "0:35", "tank", "tank", "none"]);
    }

    #[test]
    fn directories_have_the_id_of_their_filesystem() {
        let id = |path| identify(&File::open(path).unwrap()).unwrap();
        assert_eq!(id("."), id("src"));
        assert_ne!(id("."), id("/proc"));
    }
}
