//! Whether a volume that exists is the one that a command asks for. Settings that the command leaves open may have any
//! value, because people change them later.

use crate::failure::Failure;
use crate::units::size::Size;
use quoin_api::pools;
use quoin_api::v1::{self, CreateVolumeRequest, Volume};
use quoin_cluster::rules::REPLICAS_DEFAULT;
use quoin_types::quorum::majority;
use std::collections::BTreeMap;

/// For a repeated `volume create`.
pub(super) fn check(
    volume: &Volume,
    wanted: &CreateVolumeRequest,
    from: Option<&v1::SnapshotRef>,
    flatten: bool,
) -> Result<(), Failure> {
    let mut all = differences(volume, wanted);
    let mut note = |differs: bool, text: String| all.extend(differs.then_some(text));
    let size = format!("its size is {} ({} bytes)", Size(volume.size_bytes), volume.size_bytes);
    note(![0, volume.size_bytes].contains(&wanted.size_bytes), size);
    note(volume.import.is_some(), "it is being imported".to_owned());
    note(volume.standby.is_some(), "it is a standby".to_owned());
    // Whoever names no number relies on the default to survive the loss of a machine.
    let survives = volume.replicas >= REPLICAS_DEFAULT || (volume.replicas, volume.min_replicas) == (2, 1);
    note(
        wanted.replicas == 0 && from.is_none() && !survives,
        "it has fewer copies than the default".to_owned(),
    );
    if let Some(from) = from {
        note(!descends(volume, from), "it was not created from that source".to_owned());
        note(flatten && volume.source.is_some_and(|source| !source.fill), "it is not flattened".to_owned());
    }
    refuse(volume, &all)
}

/// For a later pass of an import, whose size follows the source.
pub(super) fn check_settings(volume: &Volume, wanted: &CreateVolumeRequest) -> Result<(), Failure> {
    refuse(volume, &differences(volume, wanted))
}

fn refuse(volume: &Volume, differences: &[String]) -> Result<(), Failure> {
    if differences.is_empty() {
        return Ok(());
    }
    let name = &volume.name;
    Err(Failure::failed(format!("volume {name} already exists, but {}", differences.join(", and ")))
        .hint(format!("nothing was changed; `quoin volume show {name}` shows its settings")))
}

/// A clone that was flattened or rolled back remembers only the volume that it came from.
fn descends(volume: &Volume, from: &v1::SnapshotRef) -> bool {
    let inherits = volume.source.is_some_and(|source| source.volume != volume.id);
    match volume.source_name.split_once('@').filter(|_| inherits) {
        // A deleted volume or snapshot has `~ID` behind its name.
        Some((source, snapshot)) => {
            let is = |found: &str, name: &str| found == name || found.split('~').next() == Some(name);
            is(source, &from.volume_name) && (from.name.is_empty() || is(snapshot, &from.name))
        }
        None => volume.ancestors.first().is_some_and(|parent| parent.volume == from.volume_name),
    }
}

fn differences(volume: &Volume, wanted: &CreateVolumeRequest) -> Vec<String> {
    let mut all = Vec::new();
    let mut note = |differs: bool, text: String| all.extend(differs.then_some(text));
    note(
        ![0, volume.replicas].contains(&wanted.replicas),
        format!("its number of copies is {}", volume.replicas),
    );
    let minimum = if volume.min_replicas == 0 {
        majority(volume.replicas as usize) as u32
    } else {
        volume.min_replicas
    };
    note(![0, minimum].contains(&wanted.min_replicas), format!("its minimum of copies is {minimum}"));
    let durability = volume.durability().or_default();
    let is_given = wanted.durability() != v1::Durability::Unspecified;
    note(
        is_given && wanted.durability().or_default() != durability,
        format!("its durability is {durability}"),
    );

    let (placement, mut asked) =
        (volume.placement.clone().unwrap_or_default(), wanted.placement.clone().unwrap_or_default());
    let pool = asked.on.remove(pools::LABEL);
    note(pool.is_some_and(|pool| pool != volume.pool()), format!("it is in pool {}", volume.pool()));
    note(!includes(&placement.on, &asked.on), "its copies are not restricted to those nodes".to_owned());
    note(asked.local && !placement.local, "it keeps no local copy".to_owned());
    note(!includes(&volume.labels, &wanted.labels), "it lacks those labels".to_owned());
    note(
        wanted.limits.is_some() && wanted.limits != volume.limits,
        "it does not have those limits".to_owned(),
    );

    let later = volume.import.unwrap_or_default();
    note(wanted.guarded && !volume.guarded && !later.guarded, "it is not guarded".to_owned());
    note(wanted.shared && !volume.shared && !later.shared, "it is not shared".to_owned());
    let key = volume.key().map(|key| key.name().to_string());
    let encryption =
        key.as_ref().map_or_else(|| "it is not encrypted".to_owned(), |key| format!("its key is {key}"));
    note(!wanted.encrypt.is_empty() && key.as_ref() != Some(&wanted.encrypt), encryption);
    all
}

fn includes(all: &BTreeMap<String, String>, some: &BTreeMap<String, String>) -> bool {
    some.iter().all(|(key, value)| all.get(key) == Some(value))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::{Cli, Command};
    use crate::command::volume;
    use clap::Parser;

    /// What differs between a volume and the flags of `volume create`.
    fn objection(volume: &Volume, flags: &str) -> String {
        let words = "quoin volume create db".split(' ').chain(flags.split(' '));
        let Command::Volume(args) = Cli::parse_from(words).command else { unreachable!() };
        let volume::Command::Create(args) = args.command else { unreachable!() };
        let message = args.check(volume).err().map(|failure| failure.message).unwrap_or_default();
        message.replace("volume db already exists, but ", "")
    }

    fn a_volume() -> Volume {
        let labels =
            [("team".to_owned(), "web".to_owned()), ("policy".to_owned(), "daily".to_owned())].into();
        Volume { id: 2, name: "db".to_owned(), size_bytes: 1 << 30, replicas: 3, labels, ..Volume::default() }
    }

    #[test]
    fn every_flag_that_is_given_must_hold() {
        let same = "--size 1GiB --copies 3 --min-copies 2 --durability flush --pool default --label team=web";
        assert_eq!(objection(&a_volume(), same), "");
        assert_eq!(objection(&a_volume(), "--size 2GiB"), "its size is 1 GiB (1073741824 bytes)");
        for flags in [
            "--copies 5",
            "--min-copies 3",
            "--durability write-through",
            "--pool fast",
            "--on ssd=true",
            "--zones a",
            "--local",
            "--label team=search",
            "--iops 100",
            "--guarded",
            "--shared",
            "--encrypt main",
            "--from base",
        ] {
            let said = objection(&a_volume(), &format!("--size 1GiB {flags}"));
            assert!(!said.is_empty() && !said.contains(", and "), "{flags}: {said}");
        }
    }

    #[test]
    fn a_single_copy_or_an_unfinished_import_does_not_pass_for_a_usual_volume() {
        let single = Volume { replicas: 1, ..a_volume() };
        assert_eq!(objection(&single, "--size 1GiB"), "it has fewer copies than the default");
        assert_eq!(objection(&single, "--size 1GiB --copies 1"), "");
        let importing = Volume { import: Some(v1::Import::default()), ..a_volume() };
        assert_eq!(objection(&importing, "--size 1GiB"), "it is being imported");
    }

    #[test]
    fn a_clone_must_come_from_the_same_source() {
        let source = Some(v1::Source { volume: 1, ..Default::default() });
        let ancestors = vec![v1::Ancestor { volume: "base".to_owned(), ..Default::default() }];
        let clone = Volume { source, source_name: "base@monday~7".to_owned(), ancestors, ..a_volume() };
        let flattened = Volume { source: None, source_name: String::new(), ..clone.clone() };
        for (volume, flags, is_same) in [
            (&clone, "--from base@monday", true),
            (&clone, "--from base", true),
            (&clone, "--from base@tuesday", false),
            (&clone, "--from base@monday --flatten", false),
            (&flattened, "--from base@monday --flatten", true),
            (&flattened, "--from other@monday", false),
        ] {
            assert_eq!(objection(volume, flags).is_empty(), is_same, "{flags}");
        }
    }
}
