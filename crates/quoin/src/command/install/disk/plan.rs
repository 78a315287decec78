//! Decides whether a device or directory may be used, and under which name. Pure.

use super::source::Source;
use crate::command::install::record::{Disk, Record};
use crate::failure::Failure;
use quoin_api::v1::Node;
use quoin_attach::filesystem::Content;

/// Twice a node's journal.
const BYTES_MIN: u64 = 1 << 30;
/// With a machine's name before it and a number after it, this still fits a node's name.
const STEM_BYTES_MAX: usize = 10;
/// The directories of the other units.
const RESERVED: [&str; 4] = ["gateway", "mover", "console", "cluster-manager"];

/// The disk that an earlier run has made of this source, or has begun to.
pub(super) fn recognise<'a>(record: &'a Record, source: &Source) -> Option<&'a Disk> {
    // An interrupted mkfs leaves data without a signature.
    let unsigned =
        source.device.as_ref().filter(|_| matches!(source.content, Content::Empty | Content::Unknown));
    record.disks.iter().find(|disk| {
        source.id.as_ref() == Some(&disk.source)
            || unsigned.is_some_and(|device| disk.formatting.as_ref() == Some(&device.instance))
    })
}

/// Whether a known disk is done with: its node was removed, or is to get a new disk. All others are only started, so
/// that repeating a command with --erase erases nothing.
pub(super) fn is_retired(disk: &Disk, node: Option<&Node>, is_replaced: bool) -> bool {
    disk.is_added && node.is_none_or(|node| is_replaced && node.drain.is_some())
}

/// Checks that no volume needs a node's present disk.
pub(super) fn check_replaceable(node: &Node) -> Result<(), Failure> {
    if node
        .drain
        .as_ref()
        .is_some_and(|drain| drain.copies == 0 || (drain.refillable() && drain.held == drain.copies))
    {
        return Ok(());
    }
    let name = &node.name;
    Err(Failure::failed(format!("the disk of {name} may still be needed"))
        .hint(format!("run `quoin disk replace {name}` first")))
}

/// Checks that a source may become an empty disk.
pub(super) fn check_new(source: &Source, may_erase: bool) -> Result<(), Failure> {
    let path = &source.path;
    let content = match &source.content {
        Content::Empty => None,
        _ if may_erase && source.device.is_some() => None,
        _ if source.is_quoins => Some("the data of a storage node".to_owned()),
        Content::Filesystem(kind) => Some(format!("a filesystem ({kind})")),
        Content::Other(what) => Some(what.clone()),
        Content::Unknown => Some("data of an unknown kind".to_owned()),
    };
    if let Some(content) = content {
        let reuse = if source.is_quoins {
            "after a reinstall, --reuse starts that node again; otherwise "
        } else {
            ""
        };
        let other = match source.device {
            Some(_) => "check that it is the right device, and add --erase to destroy all that is on it",
            None => "name an empty directory",
        };
        return Err(Failure::failed(format!("{path} is not empty: it contains {content}"))
            .hint(format!("{reuse}{other}")));
    }
    if source.bytes < BYTES_MIN {
        return Err(
            Failure::failed(format!("{path} is too small")).hint("a storage node needs at least 1 GiB")
        );
    }
    Ok(())
}

/// Checks that a node could reserve its space there. Otherwise overwrites fill the filesystem, and the node cannot start.
pub(super) fn check_filesystem(source: &Source) -> Result<(), Failure> {
    let Some(kind) = &source.copying_filesystem else { return Ok(()) };
    Err(Failure::failed(format!("{} is on {kind}, which needs new space for every overwrite", source.path)).hint(
        "use a device, or a directory on ext4, XFS or btrfs; on ZFS, add a zvol that is not sparse. If you are only \
         trying Quoin out, add --trial",
    ))
}

/// The names to try for a new disk. A device's own may belong to a disk that had it before a reboot.
pub(super) fn names(path: &str) -> impl Iterator<Item = String> + use<> {
    let last = path.rsplit('/').next().unwrap_or_default();
    let plain = last.chars().filter(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_'));
    let stem: String = plain.take(STEM_BYTES_MAX).collect();
    let stem = if stem.is_empty() { "disk".to_owned() } else { stem };
    let all =
        (1..1000).map(move |number| if number == 1 { stem.clone() } else { format!("{stem}-{number}") });
    all.filter(|name| !RESERVED.contains(&name.as_str()))
}

#[cfg(test)]
mod tests {
    use super::super::source::Device;
    use super::*;
    use quoin_api::v1::NodeDrain;

    fn device(content: Content) -> Source {
        let device = Some(Device { instance: "this".into(), ..Device::default() });
        Source {
            path: "/dev/sdb".into(),
            id: None,
            content,
            is_quoins: false,
            bytes: BYTES_MIN,
            device,
            copying_filesystem: None,
        }
    }

    #[test]
    fn only_erase_takes_a_device_with_anything_on_it_and_nothing_takes_a_directory_with_files() {
        assert_eq!(check_new(&device(Content::Empty), false), Ok(()));
        assert!(check_new(&Source { bytes: BYTES_MIN - 1, ..device(Content::Empty) }, true).is_err());
        for content in
            [Content::Filesystem("xfs".into()), Content::Other("LVM2_member".into()), Content::Unknown]
        {
            let source = device(content);
            assert!(check_new(&source, false).is_err());
            assert_eq!(check_new(&source, true), Ok(()));
            assert!(check_new(&Source { device: None, ..source }, true).is_err());
        }
    }

    #[test]
    fn a_filesystem_that_copies_on_every_write_is_refused_with_a_way_out() {
        assert_eq!(check_filesystem(&device(Content::Empty)), Ok(()));
        let dataset =
            Source { copying_filesystem: Some("zfs".into()), device: None, ..device(Content::Empty) };
        let refusal = format!("{:?}", check_filesystem(&dataset).unwrap_err());
        assert!(refusal.contains("is on zfs") && refusal.contains("zvol"), "{refusal}");
    }

    #[test]
    fn formatting_resumes_only_on_the_same_device_and_not_over_what_somebody_has_put_there_since() {
        let is_known = |formatting: Option<&str>, source: &Source| {
            let disk = Disk {
                source: "UUID=1".into(),
                formatting: formatting.map(str::to_owned),
                ..Disk::default()
            };
            recognise(&Record { disks: vec![disk], ..Record::default() }, source).is_some()
        };
        let formatted =
            |id: &str| Source { id: Some(id.into()), ..device(Content::Filesystem("ext4".into())) };
        assert!(is_known(Some("this"), &device(Content::Unknown)));
        assert!(is_known(None, &formatted("UUID=1")));
        assert!(!is_known(Some("before the reboot"), &device(Content::Unknown)));
        assert!(!is_known(Some("this"), &formatted("UUID=2")));
        assert!(!is_known(None, &device(Content::Empty)));
    }

    #[test]
    fn a_disk_in_service_is_never_given_up() {
        let disk = Disk { is_added: true, ..Disk::default() };
        let draining =
            |copies| Node { drain: Some(NodeDrain { copies, ..Default::default() }), ..Node::default() };
        assert!(!is_retired(&disk, Some(&Node::default()), true));
        assert!(!is_retired(&disk, Some(&draining(0)), false));
        assert!(!is_retired(&Disk::default(), None, false));
        assert!(is_retired(&disk, None, false) && is_retired(&disk, Some(&draining(0)), true));
        assert!(check_replaceable(&Node::default()).is_err() && check_replaceable(&draining(1)).is_err());
        assert_eq!(check_replaceable(&draining(0)), Ok(()));
    }

    #[test]
    fn names_fit_units_and_avoid_the_other_roles() {
        assert_eq!(names("/dev/sdb").take(2).collect::<Vec<_>>(), ["sdb", "sdb-2"]);
        for (path, name) in [("/srv/gateway", "gateway-2"), ("/a/%i $x", "ix"), ("/a/…", "disk")] {
            assert_eq!(names(path).next().unwrap(), name);
        }
    }
}
