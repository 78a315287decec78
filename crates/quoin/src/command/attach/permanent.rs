//! Mounts that come back at every boot: their lines in `/etc/fstab`, which the [`helper`](super::helper) carries out.

use crate::command::install::output_of;
use crate::failure::Failure;
use crate::fstab;
use crate::systemd::{self, systemctl};
use quoin_attach::mounts;
use quoin_input::fstab::Entry;
use std::path::Path;

/// The type in such a line, for which `mount` runs [`HELPER`].
const FILESYSTEM: &str = "quoin";
const HELPER: &str = "/sbin/mount.quoin";
/// What comes before the volume's name. Without it, `mount` would take a name like `home` for a path.
pub(super) const SOURCE_PREFIX: &str = "quoin:";
/// What the options of a line begin with that stand for flags of `quoin mount`.
pub(super) const OPTION_PREFIX: &str = "quoin.";
/// The mount waits for the cluster for as long as that takes, and the boot does not wait for the mount.
const OPTIONS: &str = "_netdev,nofail,x-systemd.mount-timeout=infinity";
/// Other init systems wait for each mount.
const OPTIONS_WITHOUT_SYSTEMD: &str = "_netdev,nofail,quoin.wait=2m";

/// The line for a volume that is mounted with these flags, unless it has one. Refuses what could not work at boot.
pub(super) fn plan(volume: &str, directory: &Path, flags: &[String]) -> Result<Option<Entry>, Failure> {
    if volume.contains('@') {
        return Err(Failure::bad_usage(format!("snapshot {volume} cannot be mounted permanently")).hint(
            format!("make a volume of it with `quoin volume create NAME --from {volume}`, and mount that"),
        ));
    }
    if directory.to_str().is_none() || flags.iter().any(|flag| flag.contains(',')) {
        let message =
            format!("{} can take neither a path that is not UTF-8 nor a flag with a comma", fstab::PATH);
        return Err(Failure::bad_usage(message));
    }
    if !Path::new(HELPER).exists() {
        return Err(Failure::failed(format!("nothing could mount it at boot, because {HELPER} is missing"))
            .hint("install the package or the tarball first"));
    }
    let entry = entry(volume, directory, flags, systemd::is_running());
    let mut listed = fstab::entries()?.into_iter();
    match listed.find(|other| other.point == entry.point || other.source == entry.source) {
        None => Ok(Some(entry)),
        // It may have options that somebody has added.
        Some(same) if same.point == entry.point && same.source == entry.source => Ok(None),
        Some(other) => {
            let point = other.point.display();
            Err(Failure::failed(format!("{} already mounts {} on {point}", fstab::PATH, other.source)).hint(
                match other.filesystem == FILESYSTEM {
                    true => format!("run `quoin umount --permanent {point}` first"),
                    false => "remove that line, or choose another directory".to_owned(),
                },
            ))
        }
    }
}

fn entry(volume: &str, directory: &Path, flags: &[String], has_systemd: bool) -> Entry {
    let mut options = if has_systemd { OPTIONS } else { OPTIONS_WITHOUT_SYSTEMD }.to_owned();
    for flag in flags {
        options += &match flag.trim_start_matches('-') {
            "read-only" => ",ro".to_owned(),
            flag => format!(",{OPTION_PREFIX}{flag}"),
        };
    }
    let source = format!("{SOURCE_PREFIX}{volume}");
    Entry { source, point: directory.to_owned(), filesystem: FILESYSTEM.to_owned(), options, pass: 0 }
}

/// Makes a mount permanent, with the line that [`plan`] has returned.
pub(super) fn add(directory: &Path, entry: Option<&Entry>) -> Result<(), Failure> {
    // While the volume is not mounted, a program must fail instead of starting afresh on the root filesystem.
    let doubt = match mounts::seal(directory, true) {
        Ok(true) => None,
        Ok(false) => Some("it hides files of its own".to_owned()),
        Err(error) => Some(format!("it cannot be made immutable: {error}")),
    };
    if let Some(why) = doubt {
        eprintln!(
            "warning: programs can write to {} while the volume is not mounted, because {why}",
            directory.display()
        );
    }
    entry.map_or(Ok(()), fstab::add)?;
    reload()
}

/// The line with this volume or directory.
pub(super) fn find(name: &str) -> Result<Option<Entry>, Failure> {
    let directory = std::path::absolute(name).ok().filter(|_| name.contains('/'));
    let is_named = |entry: &Entry| volume_of(entry) == name || Some(&entry.point) == directory.as_ref();
    Ok(fstab::entries()?.into_iter().find(|entry| entry.filesystem == FILESYSTEM && is_named(entry)))
}

pub(super) fn volume_of(entry: &Entry) -> &str {
    entry.source.strip_prefix(SOURCE_PREFIX).unwrap_or(&entry.source)
}

/// Ends a mount's wait for its volume.
pub(super) fn cancel(entry: &Entry) {
    // Without systemd, or if it does not know the line yet, nothing is waiting.
    let _ = systemctl(&["stop", &entry.point.to_string_lossy()]);
}

/// Undoes [`add`].
pub(super) fn remove(entry: &Entry) -> Result<(), Failure> {
    // This fails where the directory is gone, or was never sealed.
    let _ = mounts::seal(&entry.point, false);
    fstab::remove(&entry.point)?;
    reload()
}

fn reload() -> Result<(), Failure> {
    if systemd::is_running() { output_of("systemctl", &["daemon-reload"]).map(drop) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_line_is_the_manuals_and_has_the_flags() {
        let line = |flags: &[String], has_systemd| {
            entry("vol1", Path::new("/mnt/vol1"), flags, has_systemd).to_string()
        };
        let manual = include_str!("../../../../../docs/clients/attach.md");
        assert!(manual.lines().any(|shown| shown == line(&[], true)), "{}", line(&[], true));
        assert_eq!(
            line(&["--gateway=a:1".into(), "--read-only".into()], false),
            "quoin:vol1 /mnt/vol1 quoin _netdev,nofail,quoin.wait=2m,quoin.gateway=a:1,ro 0 0"
        );
    }
}
