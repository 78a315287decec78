//! Which names, sizes and counts are allowed.

use crate::labels::Labels;
use crate::refusal::Refusal;
use crate::volume::segment_count;
use crate::{Feature, State};
use quoin_api::zones;
use quoin_types::limits::{
    REPLICAS_MAX, SEGMENT_BYTES_MAX, SEGMENTS_MAX, VOLUME_BYTES_MAX, VOLUME_NAME_BYTES_MAX,
};
use quoin_types::{BLOCK_BYTES, EXTENT_BYTES, IoLimits};

/// The number of copies if a request does not give one.
pub const REPLICAS_DEFAULT: u32 = 3;
/// The longest maintenance that can be announced.
pub const MAINTENANCE_MAX: std::time::Duration = std::time::Duration::from_secs(7 * 86_400);
/// The longest name of a node, gateway or snapshot, in bytes.
pub const MEMBER_NAME_BYTES_MAX: usize = 63;
/// The most volumes in a group of snapshots. All of them pause until the slowest has answered.
pub const GROUP_MEMBERS_MAX: usize = 64;
/// The longest address, zone or version, in bytes.
pub const TEXT_BYTES_MAX: usize = 256;
/// The most labels of a storage node, and the most that a volume may ask for.
pub const LABELS_MAX: usize = 64;
/// A clone with more sources behind it than this is filled at once, so that reads pass through few.
pub const SOURCES_UNFILLED_MAX: usize = 8;
/// The most sources behind a volume. Only snapshots of clones that are still being filled get beyond the limit above.
pub const SOURCES_MAX: usize = 16;
/// The most publications of a shared volume, including those that are withdrawn.
pub const PUBLICATIONS_MAX: usize = 16;
/// The most holds on one snapshot.
pub const HOLDS_MAX: usize = 1024;
/// How the names of the snapshots begin that the CSI driver takes to back them up.
pub const BACKUP_SNAPSHOT_PREFIX: &str = "backup-";
/// The most volumes that are rolled back together.
pub const ROLLBACK_VOLUMES_MAX: usize = 64;
/// The longest reason for the failure of a drill, in bytes.
pub const DRILL_TROUBLE_BYTES_MAX: usize = 1024;
/// The label of the volumes that `quoin mount` makes of snapshots, and drills of backups. They are not filled, and are
/// deleted after some time without clients.
pub const TEMPORARY_LABEL: &str = "quoin.io/temporary";
/// How the names of the temporary volumes begin through which snapshots and backups are mounted.
pub const MOUNT_PREFIX: &str = "mounted-snapshot/";
/// The label with the only gateway that may open a temporary volume. That gateway may also delete it.
pub const MOUNTED_BY_LABEL: &str = "quoin.io/mounted-by";
/// The label of the volumes of `quoin drill`.
pub const DRILL_LABEL: &str = "quoin.io/drill";
/// The label of a volume that Kubernetes has deleted. Its value is the volume's handle, so it means nothing on a restored one.
pub const DELETED_LABEL: &str = "csi.quoin.io/deleted";
/// The hold on a policy's snapshot that was imported into Kubernetes.
pub const IMPORT_HOLD: &str = "kubernetes-import";
/// The longest key or value of a label, in bytes: the longest key in Kubernetes.
const LABEL_BYTES_MAX: usize = 317;
/// The lowest limits. Below them, even a short queue of requests would run into its client's timeout.
const IOPS_MIN: u32 = 100;
const BYTES_PER_SECOND_MIN: u64 = 1 << 20;
/// The same before [`Feature::LowBandwidth`].
const FORMER_BYTES_PER_SECOND_MIN: u64 = 10 << 20;
/// The shortest burst lasts for several ticks of a busy gateway, so that no allowance is lost between them.
const BURST_MS: std::ops::RangeInclusive<u32> = 10..=60_000;

/// Which names a cluster may have.
pub const CLUSTER_NAME_HINT: &str =
    "a cluster's name has 1 to 63 ASCII letters, digits and . _ - (the first a letter, a digit or _)";
const LABEL_HINT: &str = "a label's key and value have 1 to 317 ASCII letters, digits and . _ - / each (the first a letter, a digit or _)";
const VOLUME_NAME_HINT: &str =
    "a volume's name has 1 to 128 ASCII letters, digits and . _ - : / (the first a letter, a digit or _)";
const SNAPSHOT_NAME_HINT: &str =
    "a snapshot's name has 1 to 63 ASCII letters, digits and . _ - (the first a letter, a digit or _)";
const MEMBER_NAME_HINT: &str = "a node's or gateway's name has 1 to 63 ASCII letters, digits and . _ - (the first a letter, a digit or _)";

/// Checks a volume's name: 1 to 128 ASCII letters, digits and `. _ - : /`, beginning with a letter, a digit or `_`. (A
/// leading `-` would look like an option, a leading `/` or `.` like a path.)
pub fn check_volume_name(name: &str) -> Result<(), Refusal> {
    check_name(name, VOLUME_NAME_BYTES_MAX, b"._-:/", "a volume", VOLUME_NAME_HINT)
}

/// Checks a snapshot's name: like a volume's, but at most 63 bytes and without `:` and `/`.
pub fn check_snapshot_name(name: &str) -> Result<(), Refusal> {
    check_name(name, MEMBER_NAME_BYTES_MAX, b"._-", "a snapshot", SNAPSHOT_NAME_HINT)
}

/// Checks a cluster's name, which is like a snapshot's.
pub fn check_cluster_name(name: &str) -> Result<(), Refusal> {
    check_name(name, MEMBER_NAME_BYTES_MAX, b"._-", "a cluster", CLUSTER_NAME_HINT)
}

/// Checks the name of a hold: like a volume's, but with up to 317 bytes.
pub fn check_hold_name(name: &str) -> Result<(), Refusal> {
    let hint =
        "a hold's name has 1 to 317 ASCII letters, digits and . _ - : / (the first a letter, a digit or _)";
    check_name(name, LABEL_BYTES_MAX, b"._-:/", "a hold", hint)
}

/// Checks the name of a storage node or gateway: like a volume's, but at most 63 bytes and without `:` and `/`.
pub fn check_member_name(name: &str, what: &str) -> Result<(), Refusal> {
    check_name(name, MEMBER_NAME_BYTES_MAX, b"._-", what, MEMBER_NAME_HINT)
}

/// Checks the labels of a storage node, or those that a volume asks for.
pub fn check_labels(labels: &Labels) -> Result<(), Refusal> {
    if labels.len() > LABELS_MAX {
        return Err(Refusal::Invalid(
            format!("{} labels are too many", labels.len()),
            "at most 64 are allowed",
        ));
    }
    let mut words = labels.iter().flat_map(|(key, value)| [key, value]);
    words.try_for_each(|word| check_name(word, LABEL_BYTES_MAX, b"._-/", "a label", LABEL_HINT))
}

/// Checks the labels and the zones that a volume asks for.
pub fn check_on(on: &Labels) -> Result<(), Refusal> {
    let mut labels = on.clone();
    if let Some(list) = labels.remove(zones::KEY) {
        let refused = |hint| Refusal::Invalid(format!("`{}` is no list of zones", list.escape_debug()), hint);
        if zones::parse(&list).map_err(refused)? != list {
            return Err(refused("sort the zones, name each once, and leave out spaces"));
        }
    }
    check_labels(&labels)
}

/// Checks that all managers accept limits that [`check_limits`] does.
pub(crate) fn check_limits_are_known(state: &State, limits: IoLimits) -> Result<(), Refusal> {
    let bytes_per_second = limits.bytes_per_second;
    if state.supports(Feature::LowBandwidth) || !(1..FORMER_BYTES_PER_SECOND_MIN).contains(&bytes_per_second)
    {
        return Ok(());
    }
    let message = format!("a limit of {bytes_per_second} bytes per second is too low");
    Err(Refusal::Invalid(message, "the lowest is 10MiB/s until all cluster managers are upgraded"))
}

/// Checks the limits of a volume.
pub fn check_limits(limits: IoLimits) -> Result<(), Refusal> {
    let IoLimits { iops, bytes_per_second, burst_ms } = limits;
    let (message, hint) = if (1..IOPS_MIN).contains(&iops) {
        (
            format!("a limit of {iops} IOPS is too low"),
            "the lowest is 100, because clients would time out; 0 means no limit",
        )
    } else if (1..BYTES_PER_SECOND_MIN).contains(&bytes_per_second) {
        (
            format!("a limit of {bytes_per_second} bytes per second is too low"),
            "the lowest is 1MiB/s, because clients would time out; 0 means no limit",
        )
    } else if limits.any() && !BURST_MS.contains(&burst_ms) {
        ("the burst is too short or too long".to_owned(), "a burst lasts from 10ms to 60s")
    } else if !limits.any() && burst_ms > 0 {
        ("a burst needs a limit".to_owned(), "also give a limit on IOPS or bandwidth")
    } else {
        return Ok(());
    };
    Err(Refusal::Invalid(message, hint))
}

fn check_name(name: &str, max: usize, others: &[u8], what: &str, hint: &'static str) -> Result<(), Refusal> {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || others.contains(&byte);
    let first_allowed = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
    let good =
        name.len() <= max && name.as_bytes().first().is_some_and(first_allowed) && name.bytes().all(allowed);
    if good {
        Ok(())
    } else {
        Err(Refusal::Invalid(format!("`{}` is not a valid name for {what}", name.escape_debug()), hint))
    }
}

/// Checks text that a node reports about itself.
pub fn check_text(text: &str, what: &str) -> Result<(), Refusal> {
    if text.len() <= TEXT_BYTES_MAX && !text.chars().any(char::is_control) {
        return Ok(());
    }
    Err(Refusal::Invalid(
        format!("the {what} is too long or not plain text"),
        "at most 256 bytes, on one line",
    ))
}

/// Checks the size of a volume and of its segments.
pub fn check_size(size_bytes: u64, segment_bytes: u64) -> Result<(), Refusal> {
    let in_range = (BLOCK_BYTES..=VOLUME_BYTES_MAX).contains(&size_bytes);
    if !in_range || !size_bytes.is_multiple_of(BLOCK_BYTES) {
        return Err(Refusal::Invalid(
            format!("a volume cannot have {size_bytes} bytes"),
            "the size is a multiple of 4096 bytes, from 4096 bytes to 64 TiB",
        ));
    }
    let segment_fits = (EXTENT_BYTES..=SEGMENT_BYTES_MAX).contains(&segment_bytes);
    if !segment_fits || !segment_bytes.is_multiple_of(EXTENT_BYTES) {
        return Err(Refusal::Invalid(
            format!("a segment cannot have {segment_bytes} bytes"),
            "the segment size is a multiple of 65536 bytes, from 65536 bytes to 16 GiB",
        ));
    }
    let segments = segment_count(size_bytes, segment_bytes);
    if segments > SEGMENTS_MAX {
        return Err(Refusal::Invalid(
            format!("the volume would have {segments} segments, but at most {SEGMENTS_MAX} are allowed"),
            "choose larger segments (the default is 16 GiB)",
        ));
    }
    Ok(())
}

/// Checks the number of copies.
pub fn check_replicas(replicas: u32) -> Result<(), Refusal> {
    if (1..=REPLICAS_MAX).contains(&(replicas as usize)) {
        return Ok(());
    }
    Err(Refusal::Invalid(
        format!("a volume cannot have {replicas} copies"),
        "choose 1 to 7 copies; with 3, any one can be lost",
    ))
}

/// Checks the fewest copies that a volume may run with (rule C3).
pub fn check_min_replicas(min: Option<u32>, replicas: u32) -> Result<(), Refusal> {
    if min.is_none_or(|min| (1..=replicas).contains(&min)) {
        return Ok(());
    }
    Err(Refusal::Invalid(
        format!("a volume with {replicas} copies cannot have a minimum of {}", min.unwrap_or_default()),
        "choose a minimum from 1 to the number of copies",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_would_be_mistaken_for_something_else_are_refused() {
        for good in ["a", "vol1", "pvc-0a1b", "team/db:data.0", "_x", &"n".repeat(128)] {
            assert_eq!(check_volume_name(good), Ok(()), "{good}");
        }
        for bad in ["", "-v", "/etc", "..", "a b", "a\n", "ü", &"n".repeat(129)] {
            assert!(check_volume_name(bad).is_err(), "{bad}");
        }
        assert!(check_member_name("a/b", "a node").is_err());
    }

    #[test]
    fn sizes_fit_blocks_and_extents() {
        assert_eq!(check_size(4096, 65536), Ok(()));
        assert_eq!(check_size(64 << 40, 16 << 30), Ok(()));
        for (size, segment) in [
            (0, 65536),
            (4097, 65536),
            ((64 << 40) + 4096, 16 << 30),
            (4096, 0),
            (4096, 4096),
            (1 << 40, 65536),
        ] {
            assert!(check_size(size, segment).is_err(), "{size} {segment}");
        }
        assert!(check_replicas(0).is_err() && check_replicas(8).is_err());
    }
}
