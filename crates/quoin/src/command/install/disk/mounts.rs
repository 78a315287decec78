//! Mounts disks through `/etc/fstab`, where their nodes' units find them.

use crate::command::install::host::Host;
use crate::command::install::record::Disk;
use crate::command::install::service::Service;
use crate::failure::Failure;
use crate::files::cannot;
use crate::fstab;
use quoin_attach::mounts::Table;
use quoin_input::fstab::Entry;
use std::path::{Path, PathBuf};

/// The type of a directory's entry.
pub(super) const BIND: &str = "none";

pub(super) fn point(name: &str) -> PathBuf {
    Service::Node(name.to_owned()).data_dir()
}

pub(super) fn table() -> Result<Table, Failure> {
    let path = Path::new("/proc/self/mountinfo");
    Table::read(path).map_err(cannot("read", path))
}

/// Whether fstab mounts anything for a disk of this name.
pub(super) fn is_listed(name: &str) -> Result<bool, Failure> {
    Ok(fstab::at(&point(name))?.is_some())
}

/// Mounts a disk, now and at every boot.
pub(super) fn add(host: &Host, disk: &Disk) -> Result<(), Failure> {
    if let Some(line) = entry(disk)
        && !is_listed(&disk.name)?
        && host.step(format!("add to {}: {line}", fstab::PATH))
    {
        fstab::add(&line)?;
    }
    let point = point(&disk.name);
    if table()?.at(&point).is_none() {
        host.run("systemctl", &["daemon-reload"])?;
        host.run("systemctl", &["start", &point.to_string_lossy()])?;
    }
    Ok(())
}

/// Undoes [`add`]. The disk's node must have stopped.
pub(in crate::command::install) fn remove(host: &Host, disk: &Disk) -> Result<(), Failure> {
    if disk.filesystem.is_none() {
        return Ok(());
    }
    let point = point(&disk.name);
    if table()?.at(&point).is_some() {
        host.run("umount", &[&point.to_string_lossy()])?;
    }
    if is_listed(&disk.name)? && host.step(format!("remove {} from {}", point.display(), fstab::PATH)) {
        fstab::remove(&point)?;
    }
    host.run("systemctl", &["daemon-reload"])
}

/// With `nofail`, the machine boots without the disk. Its gateway starts after its nodes, so the wait is limited, too.
fn entry(disk: &Disk) -> Option<Entry> {
    let filesystem = disk.filesystem.clone()?;
    let (options, pass) = if filesystem == BIND {
        ("bind,nofail", 0)
    } else {
        ("noatime,nofail,x-systemd.device-timeout=30s", 2)
    };
    Some(Entry {
        source: disk.source.clone(),
        point: point(&disk.name),
        filesystem,
        options: options.to_owned(),
        pass,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_is_bound_to_the_place_of_its_node() {
        let disk = Disk {
            name: "a".into(),
            source: "/my disks\\a".into(),
            filesystem: Some(BIND.into()),
            ..Disk::default()
        };
        assert_eq!(
            entry(&disk).unwrap().to_string(),
            "/my\\040disks\\134a /var/lib/quoin/a none bind,nofail 0 0"
        );
    }
}
