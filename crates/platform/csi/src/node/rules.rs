//! The plugin's decisions, without any I/O.

use crate::v1::VolumeCapability;
use crate::v1::volume_capability::access_mode::Mode;
use crate::{Access, HoldHandle};
use quoin_api::v1::{Content, Volume};
use quoin_attach::Origin;
use quoin_attach::filesystem::{self, Content as Found, Kind, Plan};
use quoin_attach::mounts::{Mount, bound_device};
use tonic::{Result, Status};

/// Options that each mount has for itself, with their opposites. The others cannot be compared with `mountinfo`, where
/// filesystems rename them and leave out their defaults.
const COMPARED: [(&str, &str); 4] =
    [("noexec", "exec"), ("nosuid", "suid"), ("nodev", "dev"), ("noatime", "atime")];
/// Flags with which `mount` would do something other than mount the device.
const FORBIDDEN: [&str; 7] = ["bind", "rbind", "move", "remount", "loop", "offset", "sizelimit"];
/// The memory that a busy volume may need in the gateway and the daemon together. One that stalls under large writes can
/// hold more (`docs/setup/sizing.md`), but a higher figure would take volumes off the nodes of existing clusters.
const VOLUME_MEMORY_BYTES: u64 = 128 << 20;

/// Checks a request's capability.
pub(super) fn access(volume_id: &str, capability: Option<&VolumeCapability>) -> Result<Access> {
    let mode = capability.and_then(|capability| capability.access_mode).unwrap_or_default().mode();
    let check = if HoldHandle::parse(volume_id).is_some() { Access::of_snapshot } else { Access::of };
    let access = check(capability).map_err(|status| match mode {
        // "Exceeds capabilities" has another code on the node than on the controller.
        Mode::MultiNodeReaderOnly | Mode::MultiNodeSingleWriter | Mode::MultiNodeMultiWriter => {
            Status::failed_precondition(status.message())
        }
        _ => status,
    })?;
    match FORBIDDEN.iter().find(|name| flags(&access).any(|flag| flag.split('=').next() == Some(name))) {
        Some(name) => Err(Status::invalid_argument(format!("the mount option `{name}` is not supported"))),
        None => Ok(access),
    }
}

fn flags(access: &Access) -> impl DoubleEndedIterator<Item = &str> {
    access.mount.iter().flat_map(|mount| &mount.flags).flat_map(|flag| flag.split(','))
}

/// Whether the flags turn an option on or off, if they name it. The last flag wins.
fn asks_for(access: &Access, (on, off): (&str, &str)) -> Option<bool> {
    flags(access).rfind(|flag| [on, off].contains(flag)).map(|flag| flag == on)
}

pub(super) fn is_read_only(access: &Access) -> bool {
    access.is_read_only() || asks_for(access, ("ro", "rw")) == Some(true)
}

/// How a mount differs from the request, in words that complete "it is mounted …".
pub(super) fn difference(mount: &Mount, access: &Access, read_only: bool) -> Option<String> {
    match (&access.mount, bound_device(mount)) {
        (Some(_), Some(_)) => Some("as a block device".to_owned()),
        (None, None) => Some("as a filesystem".to_owned()),
        (Some(wanted), None) if !wanted.filesystem.is_empty() && !suits_any_class(&mount.filesystem) => {
            Some(format!("as {}", mount.filesystem))
        }
        _ if mount.has("ro") != read_only => {
            Some(if read_only { "for writing" } else { "read-only" }.to_owned())
        }
        _ => COMPARED.into_iter().find_map(|(on, off)| {
            let is_on = mount.has(on);
            (asks_for(access, (on, off))? != is_on)
                .then(|| format!("with `{}`", if is_on { on } else { off }))
        }),
    }
}

/// Whether to format a volume (rule P3). `probe` is not called for an unfinished filesystem, which may look like
/// anything.
pub(super) fn plan(
    volume: &Volume,
    wanted: Option<Kind>,
    read_only: bool,
    probe: impl FnOnce() -> Result<Found>,
) -> Result<Plan> {
    let refuse =
        |why: &str| Status::failed_precondition(format!("volume {} cannot be mounted: {why}", volume.name));
    // A value from a newer manager must not be read as the default, which allows formatting.
    let content = Content::try_from(volume.content).unwrap_or(Content::HandedOut);
    let found = if content == Content::Formatting { Found::Empty } else { probe()? };
    if content == Content::HandedOut && found == Found::Empty {
        return Err(refuse("it has no filesystem, but it was in use before, so it is never formatted"));
    }
    plan_for(&found, wanted, read_only).map_err(|refusal| refuse(&refusal.to_string()))
}

/// What to do with a volume or a snapshot that has this content.
pub(super) fn plan_for(
    found: &Found,
    wanted: Option<Kind>,
    read_only: bool,
) -> Result<Plan, filesystem::Refusal> {
    match found {
        Found::Filesystem(name) if suits_any_class(name) => Ok(Plan::Mount(name.clone())),
        _ => filesystem::plan(found, wanted, read_only),
    }
}

/// A clone or a restored volume has its source's filesystem, but its PersistentVolume names that of its own class, and
/// cannot be changed. Only a node can see what it really has.
fn suits_any_class(filesystem: &str) -> bool {
    filesystem.parse::<Kind>().is_ok()
}

/// Explains why a snapshot's filesystem could not be mounted. The kernel refuses a journal that it cannot replay.
pub(super) fn snapshot_not_mounted(access: &Access, error: &str) -> Status {
    if flags(access).any(|flag| ["norecovery", "noload"].contains(&flag)) {
        return Status::internal(error);
    }
    Status::failed_precondition(format!(
        "{error}; if the filesystem was mounted when the snapshot was taken, its journal cannot be replayed read-only: \
         make a ReadWriteOnce clone of the snapshot, or add the mount option `norecovery`, which may hide synced files"
    ))
}

pub(super) fn is_published_read_only(volume: &Volume, gateway: &str) -> bool {
    volume.publication_of(gateway).is_some_and(|publication| publication.read_only)
}

/// Whether the managers' answer proves that a device can never use its volume again.
pub(super) fn is_stale(origin: Origin, volume: &Volume, gateway: &str) -> bool {
    let is_interrupted = match volume.shared {
        // The turns of other nodes do not interrupt this one's run (rule T6).
        true => volume.run_since(gateway) > origin.epoch.0,
        false => volume.attachment.as_ref().is_some_and(|now| now.unbroken_since > origin.epoch.0),
    };
    // An answer from before the device was made says nothing about it.
    volume.guarded && volume.epoch >= origin.epoch.0 && (is_interrupted || !volume.is_published_to(gateway))
}

/// Volumes per node. 250 volumes, each with four connections and two offers to freeze, stay below the gateway's default
/// limit of 1,536.
pub(super) fn volumes_max(memory_bytes: u64) -> u32 {
    (memory_bytes / VOLUME_MEMORY_BYTES).clamp(16, 250) as u32
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_api::v1::{Attachment, Publication};
    use quoin_attach::mounts::Table;

    #[test]
    fn only_new_and_unfinished_volumes_are_formatted() {
        let (format, mount) = (|| Some(Plan::Format(Kind::Ext4)), || Some(Plan::Mount("xfs".into())));
        for (content, read_only, expected) in [
            (Content::Unspecified as i32, false, [format(), mount(), None]),
            (Content::Unspecified as i32, true, [None, mount(), None]),
            (Content::Formatting as i32, false, [format(), format(), format()]),
            (Content::Formatting as i32, true, [None, None, None]),
            (Content::HandedOut as i32, false, [None, mount(), None]),
            (99, false, [None, mount(), None]),
        ] {
            let volume = Volume { content, ..Default::default() };
            let found = [Found::Empty, Found::Filesystem("xfs".into()), Found::Unknown];
            assert_eq!(
                found.map(|found| plan(&volume, None, read_only, || Ok(found)).ok()),
                expected,
                "{content}"
            );
        }
    }

    #[test]
    fn a_restored_volume_keeps_its_filesystem_in_a_class_that_names_the_other() {
        let volume = Volume { content: Content::HandedOut as i32, ..Default::default() };
        for (name, wanted, is_mounted) in
            [("xfs", Kind::Ext4, true), ("ext4", Kind::Xfs, true), ("vfat", Kind::Ext4, false)]
        {
            let found = Found::Filesystem(name.to_owned());
            let expected = is_mounted.then(|| Plan::Mount(name.to_owned()));
            assert_eq!(plan_for(&found, Some(wanted), true).ok(), expected);
            assert_eq!(plan(&volume, Some(wanted), false, || Ok(found)).ok(), expected);
        }
        assert_eq!(plan_for(&Found::Empty, Some(Kind::Xfs), false), Ok(Plan::Format(Kind::Xfs)));
    }

    #[test]
    fn a_device_is_stale_only_if_the_managers_prove_it() {
        let origin = format!("{}.1.5", "0".repeat(32)).parse().unwrap();
        let volume = |gateway: &str, withdrawn, unbroken_since, epoch| Volume {
            guarded: true,
            epoch,
            publication: Some(Publication { gateway: gateway.into(), withdrawn, ..Default::default() }),
            attachment: Some(Attachment { unbroken_since, ..Default::default() }),
            ..Default::default()
        };
        for (volume, expected) in [
            (volume("here", false, 5, 7), false),
            (volume("here", false, 0, 7), false),
            (volume("here", false, 7, 7), true),
            (volume("here", true, 5, 5), true),
            (volume("there", false, 0, 6), true),
            (volume("there", false, 4, 4), false),
            (Volume { epoch: 5, ..Default::default() }, false),
        ] {
            assert_eq!(is_stale(origin, &volume, "here"), expected, "{volume:?}");
        }
    }

    #[test]
    fn a_device_of_a_shared_volume_depends_only_on_its_own_publication() {
        let origin = format!("{}.1.5", "0".repeat(32)).parse().unwrap();
        let run = |gateway: &str, unbroken_since| Publication {
            gateway: gateway.into(),
            unbroken_since,
            ..Default::default()
        };
        let there = Publication { read_only: true, ..run("there", 9) };
        for (own, expected) in [
            (run("here", 5), false),
            (run("here", 7), true),
            (run("here", 0), true),
            (Publication { withdrawn: true, ..run("here", 5) }, true),
            (run("elsewhere", 5), true),
        ] {
            let volume = Volume {
                guarded: true,
                shared: true,
                epoch: 9,
                publication: Some(there.clone()),
                publications: vec![there.clone(), own],
                attachment: Some(Attachment { unbroken_since: 9, ..Default::default() }),
                ..Default::default()
            };
            assert_eq!(is_stale(origin, &volume, "here"), expected, "{volume:?}");
            assert!(!is_published_read_only(&volume, "here"));
        }
    }

    #[test]
    fn mounts_are_compared_with_what_is_asked_for() {
        let table = Table::parse("3 2 43:0 / /a rw,noexec - ext4 /dev/nbd0 rw");
        for (filesystem, flags, expected) in [
            ("", "exec,noexec,commit=5", None),
            ("ext4", "ro,rw", None),
            ("xfs", "", None),
            ("", "ro", Some("for writing")),
            ("", "exec", Some("with `noexec`")),
            ("", "nosuid", Some("with `suid`")),
        ] {
            let mount =
                Some(crate::access::Mount { filesystem: filesystem.into(), flags: vec![flags.into()] });
            let access = Access { mount, mode: Mode::SingleNodeWriter };
            let found = difference(table.iter().next().unwrap(), &access, is_read_only(&access));
            assert_eq!(found.as_deref(), expected);
        }
    }
}
