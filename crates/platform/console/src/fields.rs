//! The fields of forms, and what is wrong with a value, in the form's own words and units.

use quoin_api::v1::{ClusterStatus, Volume};
use quoin_cluster::commands::changed_limits;
use quoin_cluster::{Refusal, rules};
use quoin_diagnosis::states::count;
use quoin_types::limits::{REPLICAS_MAX, VOLUME_BYTES_MAX};
use quoin_types::units::duration::Period;
use quoin_types::units::rate::Rate;
use quoin_types::units::size::Size;
use quoin_types::{IoLimits, IoLimitsChange};

/// Something that the admin fills in.
pub(crate) struct Field {
    pub(crate) key: &'static str,
    pub(crate) kind: Kind,
    pub(crate) label: &'static str,
    pub(crate) help: &'static str,
    pub(crate) default: &'static str,
    /// If it is left empty, the command goes without the option `--key`.
    pub(crate) is_optional: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    NewVolume,
    NewSnapshot,
    Size,
    Copies,
    Iops,
    Bandwidth,
    Repository,
    Maintenance,
}

/// What a value is compared with. The managers decide in the end, so whatever is not known here passes.
#[derive(Clone, Copy, Default)]
pub(crate) struct Facts<'a> {
    pub(crate) status: Option<&'a ClusterStatus>,
    /// The volume that the action is done to.
    pub(crate) volume: Option<&'a Volume>,
    /// Whether a volume has the name that the form gives to a new one.
    pub(crate) is_name_taken: bool,
}

impl Kind {
    pub(crate) const fn field(
        self,
        key: &'static str,
        label: &'static str,
        help: &'static str,
        default: &'static str,
    ) -> Field {
        Field { key, kind: self, label, help, default, is_optional: false }
    }

    /// Why a value cannot be used.
    pub(crate) fn flaw(self, value: &str, facts: Facts<'_>) -> Option<String> {
        let hint = |checked: Result<(), Refusal>| checked.err().map(|refusal| refusal.hint().to_owned());
        let allows = |change: IoLimitsChange| changed_limits(IoLimits::default(), change).is_ok();
        let unless = |is_fine: bool, flaw: &str| (!is_fine).then(|| flaw.to_owned());
        match self {
            Self::NewVolume if facts.is_name_taken => Some("another volume has this name".to_owned()),
            Self::NewVolume => hint(rules::check_volume_name(value)),
            Self::NewSnapshot
                if facts.volume.is_some_and(|it| it.snapshots.iter().any(|one| one.name == value)) =>
            {
                Some("the volume has a snapshot with this name".to_owned())
            }
            Self::NewSnapshot => hint(rules::check_snapshot_name(value)),
            Self::Size => size_flaw(value, facts.volume),
            Self::Copies => copies_flaw(value, facts.status),
            Self::Iops => unless(
                value
                    .parse()
                    .is_ok_and(|iops| allows(IoLimitsChange { iops: Some(iops), ..Default::default() })),
                "write a whole number of at least 100, or 0 for no limit",
            ),
            Self::Bandwidth => unless(
                value.parse().is_ok_and(|Rate(rate)| {
                    allows(IoLimitsChange { bytes_per_second: Some(rate), ..Default::default() })
                }),
                "write at least 1MiB, with its unit, or 0 for no limit",
            ),
            Self::Repository => {
                let mut known = facts.status?.movers.iter().flat_map(|mover| &mover.repositories);
                unless(known.any(|one| one.name == value), "no mover has a repository with this name")
            }
            Self::Maintenance => unless(
                value.parse().is_ok_and(|Period(time)| !time.is_zero() && time <= rules::MAINTENANCE_MAX),
                "write a time of at most 7 days, such as 30m or 2h",
            ),
        }
    }
}

fn size_flaw(value: &str, volume: Option<&Volume>) -> Option<String> {
    // A command takes a bare number for bytes, but nobody means that in a form.
    let size = value.parse::<Size>().ok().filter(|_| value.contains(char::is_alphabetic));
    match (size, volume) {
        (None, _) => Some("write a number and its unit, such as 10GiB or 512MiB".to_owned()),
        (Some(Size(bytes)), _) if !(1..=VOLUME_BYTES_MAX).contains(&bytes) => {
            Some(format!("a volume has from 4 KiB to {}", Size(VOLUME_BYTES_MAX)))
        }
        (Some(Size(bytes)), Some(volume)) if bytes <= volume.size_bytes => {
            Some(format!("the volume has {} already, and can only grow", Size(volume.size_bytes)))
        }
        _ => None,
    }
}

fn copies_flaw(value: &str, status: Option<&ClusterStatus>) -> Option<String> {
    let Some(copies) = value.parse::<usize>().ok().filter(|copies| (1..=REPLICAS_MAX).contains(copies))
    else {
        return Some(format!("write a number from 1 to {REPLICAS_MAX}"));
    };
    let nodes = status?.nodes.len();
    let present = count(nodes, "storage node", "storage nodes");
    (copies > nodes).then(|| format!("each copy needs its own storage node, and the cluster has {present}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_api::v1::{Node, Snapshot};

    #[test]
    fn a_value_is_refused_in_the_words_and_units_of_its_form() {
        let status = ClusterStatus { nodes: vec![Node::default(); 3], ..Default::default() };
        let snapshots = vec![Snapshot { name: "monday".to_owned(), ..Default::default() }];
        let volume = Volume { size_bytes: 1 << 30, snapshots, ..Default::default() };
        let facts = Facts { status: Some(&status), volume: Some(&volume), is_name_taken: false };
        for (kind, good, bad, said) in [
            (Kind::Size, "1.5 GiB", "10", "its unit"),
            (Kind::Size, "2G", "512MiB", "has 1 GiB already"),
            (Kind::Size, "64TiB", "65TiB", "to 64 TiB"),
            (Kind::Copies, "1", "0", "from 1 to 7"),
            (Kind::Copies, "3", "4", "has 3 storage nodes"),
            (Kind::Iops, "0", "99", "at least 100"),
            (Kind::Bandwidth, "0", "100", "at least 1MiB"),
            (Kind::NewVolume, "team/db", "my db", "letters, digits"),
            (Kind::NewSnapshot, "tuesday", "monday", "has a snapshot"),
            (Kind::Maintenance, "7d", "8d", "at most 7 days"),
        ] {
            assert_eq!(kind.flaw(good, facts), None, "{good}");
            assert!(kind.flaw(bad, facts).is_some_and(|flaw| flaw.contains(said)), "{bad}");
        }
        assert!(Kind::NewVolume.flaw("db", Facts { is_name_taken: true, ..facts }).is_some());
        assert!(Kind::Repository.flaw("offsite", facts).is_some());
    }
}
