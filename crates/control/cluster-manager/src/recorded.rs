//! A volume's settings as a backup records them. The keys are part of the format: docs/internals/backup-format.md.

use quoin_api::zones;
use quoin_cluster::restores::PinnedBackup;
use quoin_cluster::{Placement, VolumeSettings, rules};
use quoin_types::IoLimits;
use std::collections::BTreeMap;
use std::str::FromStr;

/// The key of each label that the storage nodes must have follows this.
const ON: &str = "on.";
/// The zones have a key of their own.
const ZONES: &str = "zones";

/// Leaves out the optional settings that are not set.
pub(crate) fn record(settings: &VolumeSettings) -> BTreeMap<String, String> {
    let VolumeSettings {
        replicas,
        min_replicas,
        durability,
        placement,
        limits,
        shared,
        labels: _,
        wrapped_key: _,
    } = settings;
    let numbers = [
        ("replicas", u64::from(*replicas)),
        ("min_replicas", min_replicas.unwrap_or(0).into()),
        ("iops", limits.iops.into()),
        ("bytes_per_second", limits.bytes_per_second),
        ("burst_ms", limits.burst_ms.into()),
    ];
    let numbers =
        numbers.into_iter().filter(|(_, number)| *number > 0).map(|(key, one)| (key, one.to_string()));
    let words = [("durability", durability.to_string())].into_iter();
    let flags = [("local", placement.local), ("shared", *shared)].into_iter().filter(|(_, is_set)| *is_set);
    let own = numbers.chain(words).chain(flags.map(|(key, _)| (key, true.to_string())));
    let own = own.chain(placement.zones().map(|zones| (ZONES, zones.to_owned())));
    let on = placement.labels().map(|(key, value)| (format!("{ON}{key}"), value.clone()));
    own.map(|(key, value)| (key.to_owned(), value)).chain(on).collect()
}

/// A setting that this version does not understand has its default, so that it cannot prevent a restore.
pub(crate) fn settings_of(backup: &PinnedBackup) -> VolumeSettings {
    fn get<T: FromStr>(backup: &PinnedBackup, key: &str) -> Option<T> {
        backup.settings.get(key)?.parse().ok()
    }
    let on = backup
        .settings
        .iter()
        .filter_map(|(key, value)| Some((key.strip_prefix(ON)?.to_owned(), value.clone())));
    let zones = backup.settings.get(ZONES).and_then(|list| zones::parse(list).ok());
    let on = on.chain(zones.map(|list| (zones::KEY.to_owned(), list)));
    let mut labels = backup.labels.clone();
    // With this label, the volume would be deleted when its clients have left.
    labels.remove(rules::TEMPORARY_LABEL);
    let usual = VolumeSettings::default();
    VolumeSettings {
        replicas: get(backup, "replicas").unwrap_or(usual.replicas),
        min_replicas: get(backup, "min_replicas"),
        durability: get(backup, "durability").unwrap_or(usual.durability),
        placement: Placement { on: on.collect(), local: get(backup, "local").unwrap_or(false) },
        labels,
        limits: IoLimits {
            iops: get(backup, "iops").unwrap_or(0),
            bytes_per_second: get(backup, "bytes_per_second").unwrap_or(0),
            burst_ms: get(backup, "burst_ms").unwrap_or(0),
        },
        wrapped_key: backup.wrapped_key.clone(),
        shared: get(backup, "shared").unwrap_or(false),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_types::Durability;

    #[test]
    fn all_settings_come_back() {
        let on = [("ssd", "true"), (zones::KEY, "a,b")].map(|(key, value)| (key.into(), value.into())).into();
        let unusual = VolumeSettings {
            min_replicas: Some(1),
            shared: true,
            durability: Durability::WriteThrough,
            placement: Placement { on, local: true },
            limits: IoLimits { iops: 500, bytes_per_second: 1 << 30, burst_ms: 20 },
            ..VolumeSettings::with_replicas(2)
        };
        for own in [VolumeSettings::default(), unusual] {
            let (settings, labels) =
                (record(&own), [(rules::TEMPORARY_LABEL.to_owned(), String::new())].into());
            let backup = PinnedBackup { settings, labels, ..PinnedBackup::default() };
            assert_eq!(settings_of(&backup), own);
            assert!(backup.settings.keys().all(|key| !key.contains(zones::KEY)));
        }
    }
}
