//! The parameters of StorageClasses and VolumeAttributesClasses, and requested sizes.

use crate::v1::CapacityRange;
use quoin_api::v1::{Placement, Volume};
use quoin_api::{pools, zones};
use quoin_attach::Readahead;
use quoin_cluster::codec::Codec;
use quoin_cluster::commands::changed_limits;
use quoin_cluster::{Labels, Refusal, rules};
use quoin_types::limits::VOLUME_BYTES_MAX;
use quoin_types::units::duration::Period;
use quoin_types::units::rate::Rate;
use quoin_types::{BLOCK_BYTES, Durability, IoLimits, IoLimitsChange, KeyName};
use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::ops::RangeInclusive;
use std::str::FromStr;
use tonic::{Result, Status};

const ALL: &[&str] = &[
    "replicas",
    "durability",
    "minReplicas",
    "pool",
    "on",
    "zones",
    "local",
    "clone",
    "encrypt",
    "iops",
    "bandwidth",
    "burst",
    "readahead",
    "restoreFrom",
    "site",
];
const MUTABLE: &[&str] = &["replicas", "minReplicas", "durability", "iops", "bandwidth", "burst", "pool"];

/// What a class asks for.
#[derive(Default, PartialEq, Debug)]
pub(super) struct Parameters {
    pub(super) replicas: Option<u32>,
    pub(super) durability: Option<Durability>,
    pub(super) limits: IoLimitsChange,
    /// 0 is a majority.
    pub(super) min_replicas: Option<u32>,
    pub(super) pool: Option<String>,
    /// For a new volume. It includes the pool.
    pub(super) placement: Option<Placement>,
    /// Whether a clone gets its own copy of everything in the background.
    pub(super) flatten: bool,
    /// The key to encrypt with. Without one, a clone is encrypted as its source is.
    pub(super) encrypt: Option<KeyName>,
    pub(super) readahead: Option<Readahead>,
}

impl Parameters {
    /// Mutable parameters override fixed ones.
    pub(super) fn read(fixed: &BTreeMap<String, String>, mutable: &BTreeMap<String, String>) -> Result<Self> {
        Self::read_for(rules::REPLICAS_DEFAULT, fixed, mutable)
    }

    /// The same for a volume that has this many copies unless the parameters say otherwise.
    pub(super) fn read_for(
        replicas: u32,
        fixed: &BTreeMap<String, String>,
        mutable: &BTreeMap<String, String>,
    ) -> Result<Self> {
        check_keys(fixed, ALL, "a StorageClass")?;
        check_keys(mutable, MUTABLE, "a VolumeAttributesClass")?;
        let given = |key| mutable.get_key_value(key).or_else(|| fixed.get_key_value(key));
        let mut placement = quoin_cluster::Placement {
            on: given("on").map(|(_, text)| labels(text)).transpose()?.unwrap_or_default(),
            local: parse(given("local"), "true or false")?.unwrap_or(false),
        };
        placement.on.extend(given("zones").map(|(_, text)| zone_list(text)).transpose()?);
        let pool = given("pool").map(|(_, text)| pool_name(text)).transpose()?;
        if let Some(pool) = &pool {
            placement.set_pool(pool);
        }
        let read = Self {
            replicas: parse(given("replicas"), "a number")?,
            durability: parse(given("durability"), "flush or write-through")?,
            limits: IoLimitsChange {
                iops: parse(given("iops"), "a number")?,
                bytes_per_second: parse(given("bandwidth"), "a rate like 125MiB")?.map(|Rate(bytes)| bytes),
                burst_ms: parse(given("burst"), "a duration like 5s")?.map(Period::saturating_ms),
            },
            min_replicas: match given("minReplicas") {
                Some((_, text)) if text.trim() == "majority" => Some(0),
                number => parse(number, "a number from 1, or majority")?.map(NonZeroU32::get),
            },
            placement: placement.to_message(),
            pool,
            flatten: given("clone").map_or(Ok(false), |(_, text)| is_full(text))?,
            encrypt: parse(given("encrypt"), "the name of a key, like tenant-a")?,
            readahead: parse(given("readahead"), "a multiple of 4KiB, from 0 to 64MiB")?,
        };
        let replicas = read.replicas.unwrap_or(replicas);
        valid(rules::check_replicas(replicas))?;
        valid(rules::check_min_replicas(read.min_replicas.filter(|min| *min > 0), replicas))?;
        Ok(read)
    }

    /// The limits that a volume gets if it has these now.
    pub(super) fn limits_after(&self, limits: IoLimits) -> Result<IoLimits> {
        valid(changed_limits(limits, self.limits))
    }

    /// Whether a volume has exactly these settings, with the defaults for those that are not given.
    pub(super) fn match_with_defaults(&self, volume: &Volume) -> bool {
        self.replicas.unwrap_or(rules::REPLICAS_DEFAULT) == volume.replicas
            && self.durability.unwrap_or_default() == volume.durability().or_default()
            && IoLimits::default().with(self.limits) == volume.io_limits()
            && self.min_replicas.unwrap_or(0) == volume.min_replicas
            && is_local(self.placement.as_ref()) == is_local(volume.placement.as_ref())
            && self.is_encrypted_enough(volume)
    }

    /// Whether a volume has the settings that are given, whatever its others are.
    pub(super) fn match_given(&self, volume: &Volume) -> bool {
        self.replicas.is_none_or(|replicas| replicas == volume.replicas)
            && self.durability.is_none_or(|durability| durability == volume.durability().or_default())
            && volume.io_limits().with(self.limits) == volume.io_limits()
            && self.min_replicas.is_none_or(|min| min == volume.min_replicas)
            && (!is_local(self.placement.as_ref()) || is_local(volume.placement.as_ref()))
            && self.is_encrypted_enough(volume)
    }

    /// The name of the key is not compared, because the volume may have been rewrapped since.
    fn is_encrypted_enough(&self, volume: &Volume) -> bool {
        self.encrypt.is_none() || !volume.wrapped_key.is_empty()
    }
}

/// All that is compared of a placement. A volume that has moved to another pool or other labels keeps its class.
fn is_local(placement: Option<&Placement>) -> bool {
    placement.is_some_and(|placement| placement.local)
}

fn pool_name(text: &str) -> Result<String> {
    let refused = |why| Status::invalid_argument(format!("the parameter `pool` cannot be {text:?}: {why}"));
    pools::check_name(text.trim()).map_err(refused)?;
    Ok(text.trim().to_owned())
}

fn zone_list(text: &str) -> Result<(String, String)> {
    let refused = |why| Status::invalid_argument(format!("the parameter `zones` cannot be {text:?}: {why}"));
    Ok((zones::KEY.to_owned(), zones::parse(text).map_err(refused)?))
}

/// Refuses unknown keys, except those that the sidecars add.
pub(super) fn check_keys(given: &BTreeMap<String, String>, known: &[&str], class: &str) -> Result<()> {
    let is_unknown =
        |key: &&String| !known.contains(&key.as_str()) && !key.starts_with("csi.storage.k8s.io/");
    let Some(key) = given.keys().find(is_unknown) else { return Ok(()) };
    let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
    Err(Status::invalid_argument(format!("unknown parameter {key:?}: {class} of Quoin takes {known}")))
}

fn parse<T: FromStr>(given: Option<(&String, &String)>, expected: &str) -> Result<Option<T>> {
    let Some((key, value)) = given else { return Ok(None) };
    let refused =
        |_| Status::invalid_argument(format!("the parameter `{key}` must be {expected}, not {value:?}"));
    value.trim().parse().map(Some).map_err(refused)
}

fn is_full(text: &str) -> Result<bool> {
    match text.trim() {
        "thin" => Ok(false),
        "full" => Ok(true),
        _ => {
            Err(Status::invalid_argument(format!("the parameter `clone` must be thin or full, not {text:?}")))
        }
    }
}

fn labels(text: &str) -> Result<Labels> {
    let refused = || {
        Status::invalid_argument(format!(
            "the parameter `on` must be like ssd=true,rack=7, with each key once, not {text:?}"
        ))
    };
    let mut labels = Labels::new();
    for pair in text.split(',').filter(|pair| !pair.trim().is_empty()) {
        let (key, value) = pair.split_once('=').ok_or_else(refused)?;
        if labels.insert(key.trim().to_owned(), value.trim().to_owned()).is_some() {
            return Err(refused());
        }
    }
    valid(rules::check_labels(&labels)).map(|()| labels)
}

pub(super) fn valid<T>(checked: Result<T, Refusal>) -> Result<T> {
    checked.map_err(|refusal| Status::invalid_argument(format!("{refusal}: {}", refusal.hint())))
}

/// The sizes that a volume can have within a requested range. Both ends are whole blocks.
pub(super) fn sizes(range: CapacityRange) -> Result<RangeInclusive<u64>> {
    let (required, limit) = crate::bounds(range)?;
    let limit = if limit == 0 { VOLUME_BYTES_MAX } else { limit.min(VOLUME_BYTES_MAX) };
    let sizes = required.max(1).next_multiple_of(BLOCK_BYTES)..=limit - limit % BLOCK_BYTES;
    if sizes.is_empty() {
        return Err(Status::out_of_range(format!(
            "no volume can have at least {required} and at most {limit} bytes: sizes are multiples of 4096 bytes, up to 64 TiB"
        )));
    }
    Ok(sizes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tonic::Code;

    fn read(fixed: &[(&str, &str)], mutable: &[(&str, &str)]) -> Result<Parameters> {
        let map = |pairs: &[(&str, &str)]| {
            pairs.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect()
        };
        Parameters::read(&map(fixed), &map(mutable))
    }

    #[test]
    fn mutable_parameters_win_and_wrong_ones_are_named() {
        let fixed = [("replicas", "2"), ("on", "ssd=true, rack = 7\n"), ("csi.storage.k8s.io/pv/name", "x")];
        let good = read(&fixed, &[("replicas", " 5")]).unwrap();
        assert_eq!((good.replicas, good.placement.unwrap().on["rack"].as_str()), (Some(5), "7"));
        for (wrong, named) in [
            (("replica", "3"), "takes replicas,"),
            (("replicas", "three"), "a number"),
            (("replicas", "0"), "1 to 7"),
            (("minReplicas", "4"), "minimum"),
            (("minReplicas", "0"), "or majority"),
            (("durability", "always"), "write-through"),
            (("local", "yes"), "true or false"),
            (("clone", "true"), "thin or full"),
            (("encrypt", "../a"), "the name of a key"),
            (("encrypt", ""), "the name of a key"),
            (("iops", "-1"), "a number"),
            (("bandwidth", "1Gbps"), "125MiB"),
            (("burst", "5"), "5s"),
            (("readahead", "128"), "4KiB"),
            (("pool", "Hard disks"), "`pool`"),
            (("zones", ""), "`zones`"),
            (("zones", "a b"), "like a,b"),
            (("on", "ssd"), "ssd=true"),
            (("on", "a=1,a=2"), "once"),
            (("on", "a=b c"), "label"),
        ] {
            let refused = read(&[wrong], &[]).unwrap_err();
            assert!(
                refused.code() == Code::InvalidArgument && refused.message().contains(named),
                "{refused}"
            );
        }
        assert!(read(&[], &[("local", "true")]).unwrap_err().message().contains("VolumeAttributesClass"));
    }

    #[test]
    fn attributes_replace_the_pool_of_a_class_and_keep_its_labels() {
        let class = read(&[("pool", "hdd"), ("on", "rack=7")], &[("pool", " nvme")]).unwrap();
        let on = class.placement.unwrap().on;
        assert_eq!((pools::of(&on), on["rack"].as_str()), ("nvme", "7"));
        assert_eq!(read(&[("pool", "hdd")], &[("pool", "default")]).unwrap().placement, None);
    }

    /// Released versions have accepted it, and the parameters of a class cannot be changed.
    #[test]
    fn a_class_may_ask_for_the_label_of_a_pool() {
        let on = |attributes| read(&[("on", "quoin.io/pool=hdd")], attributes).unwrap().placement.unwrap().on;
        assert_eq!(pools::of(&on(&[])), "hdd");
        assert_eq!(pools::of(&on(&[("pool", "nvme")])), "nvme");
    }

    #[test]
    fn a_minimum_can_be_taken_back_and_must_fit_the_copies_that_the_volume_has() {
        let class = read(&[("minReplicas", "1")], &[("minReplicas", "majority")]).unwrap();
        assert_eq!(class.min_replicas, Some(0));
        let four = BTreeMap::from([("minReplicas".to_owned(), "4".to_owned())]);
        let fits = [2, 5].map(|replicas| Parameters::read_for(replicas, &BTreeMap::new(), &four).is_ok());
        assert_eq!(fits, [false, true]);
    }

    #[test]
    fn a_limit_that_is_left_out_stays_and_zero_removes_one() {
        let class = read(&[("iops", "3000"), ("bandwidth", "10Mi")], &[("bandwidth", "125MiB/s")]).unwrap();
        let limits = class.limits_after(IoLimits::default()).unwrap();
        assert_eq!(limits, IoLimits { iops: 3000, bytes_per_second: 125 << 20, burst_ms: 1000 });
        let after = |pair| read(&[], &[pair]).unwrap().limits_after(limits);
        assert_eq!(after(("iops", "0")).unwrap(), IoLimits { iops: 0, ..limits });
        assert_eq!(after(("burst", "5s")).unwrap(), IoLimits { burst_ms: 5000, ..limits });
        for wrong in [("iops", "99"), ("bandwidth", "1023Ki"), ("burst", "2m")] {
            assert_eq!(after(wrong).unwrap_err().code(), Code::InvalidArgument);
        }
    }

    #[test]
    fn sizes_are_whole_blocks_within_the_range() {
        let of = |required_bytes, limit_bytes| {
            sizes(CapacityRange { required_bytes, limit_bytes }).map_err(|status| status.code())
        };
        assert_eq!(of(4097, 13_000), Ok(8192..=12_288));
        assert_eq!(of(0, 0), Ok(4096..=VOLUME_BYTES_MAX));
        for (required, limit) in [(4097, 8000), (8192, 4096), (i64::MAX, 0), (0, 1)] {
            assert_eq!(of(required, limit), Err(Code::OutOfRange));
        }
        assert_eq!(of(-1, 0), Err(Code::InvalidArgument));
    }
}
