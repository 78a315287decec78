//! Limits on a volume's IOPS and bandwidth.

use crate::support::{candidates, in_old_format, settle};
use quoin_cluster::commands::{CreateVolume, LimitVolume};
use quoin_cluster::{Command, Format, VolumeSettings, apply};
use quoin_types::{IoLimits, IoLimitsChange, VolumeId};

fn create(name: &str, limits: IoLimits) -> Command {
    Command::CreateVolume(CreateVolume {
        name: name.to_owned(),
        size_bytes: 65536,
        segment_bytes: 65536,
        candidates: candidates(1..=3),
        settings: VolumeSettings { limits, ..VolumeSettings::with_replicas(3) },
        ..Default::default()
    })
}

/// A manager of the last release would refuse the command, and its state would then differ from the others'.
#[test]
fn a_low_bandwidth_is_refused_until_all_managers_are_upgraded() {
    for (format, mib, is_accepted) in [(Format::V8, 10, true), (Format::V8, 1, false), (Format::V9, 1, true)]
    {
        let mut state = in_old_format(format, 3);
        apply(&mut state, &create("a", IoLimits::default())).unwrap();
        settle(&mut state);
        let change = IoLimitsChange { bytes_per_second: Some(mib << 20), ..Default::default() };
        let limits = IoLimits { iops: 0, bytes_per_second: mib << 20, burst_ms: 1000 };
        for command in [LimitVolume { volume: VolumeId(1), change }.into(), create("b", limits)] {
            match apply(&mut state, &command) {
                Ok(_) => assert!(is_accepted, "{command:?}"),
                Err(refusal) => assert!(!is_accepted && refusal.to_string().contains("too low"), "{refusal}"),
            }
        }
    }
}
