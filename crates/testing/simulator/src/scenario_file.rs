//! Scenarios from files: weights of the kinds of faults, and the set-ups that runs may have.
//! `scenarios.toml` has a table for each scenario with a name, and `scenarios/` an example of a file.

use crate::faults::Kind;
use crate::queue::MILLISECOND;
use crate::setup::Setup;
use crate::world::Episode;
use quoin_types::random::Random;
use quoin_types::{Durability, EXTENT_BYTES};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::Path;

/// The content of a scenario file. Everything is optional.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub(crate) struct ScenarioFile {
    /// How likely each kind of fault is, compared with the others.
    pub(crate) faults: BTreeMap<Kind, u64>,
    /// The set-ups that runs may have.
    pub(crate) setup: Bounds,
    /// A scenario whose faults it has, too.
    pub(crate) like: Option<String>,
    /// The kinds that every run has. Each of the others is missing from one run in four.
    pub(crate) always: Vec<Kind>,
    pub(crate) features: Vec<Feature>,
    /// What happens before the random faults begin.
    pub(crate) episode: Option<Episode>,
    /// How many times as long clients wait between their requests.
    pub(crate) slowness: Option<u64>,
    /// Whether each run has only some of the faults and features.
    pub(crate) swarm: bool,
    /// The kinds that a swarm does not combine.
    pub(crate) conflicts: BTreeMap<Kind, Vec<Kind>>,
}

/// Something about a scenario's cluster, clients or checks that does not follow from its faults.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Feature {
    /// Many requests trim or zero long ranges.
    Trims,
    /// Volumes can only be opened under a publication.
    Guarded,
    /// A guest migrates again and again, and must never wait long.
    OnlyMigrations,
    /// All disks are slower than the clients.
    SlowDisks,
    /// A modest volume shares such disks with greedy ones.
    Neighbours,
    /// A modest volume shares slow links with greedy ones.
    SlowLinks,
    /// Clients commit, and their waits for the disks are counted.
    Commits,
    /// One thing is made slow, and the diagnosis must name it.
    Culprit,
    /// The managers soon rebuild the copies of storage nodes that are away.
    QuickRepairs,
    /// There is a node on which copies can be rebuilt.
    SpareNode,
    /// Nodes have defects that last until their copies are replaced (`world/defects.rs`).
    Defects,
    /// Copies take longer to fill than an attachment lasts.
    ShortAttachments,
    /// Clients name their connections, and leave them with requests under way (`world/client/device.rs`).
    Reconnects,
    /// There is no spare node, so lost disks are refilled in place.
    Refills,
    /// No takeover can lose the writes that only the gateway remembers (rule W2).
    OneGateway,
    /// The link that is cut is always the same, and clients must not wait long.
    OnlyOneLink,
    /// In some runs, maps have several pages of entries.
    LargeMaps,
}

/// Lists of values, from each of which a run picks one. An empty list keeps the default.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub(crate) struct Bounds {
    pub(crate) replicas: Vec<usize>,
    pub(crate) volumes: Vec<usize>,
    gateways: Vec<usize>,
    segments: Vec<u32>,
    segment_extents: Vec<u64>,
    write_through: Vec<bool>,
    clients: Vec<usize>,
    depth: Vec<usize>,
    operations: Vec<u64>,
    disk_latency_ms: Vec<u64>,
    request_gap_ms: Vec<u64>,
    fault_gap_ms: Vec<u64>,
    fault_time_ms: Vec<u64>,
}

/// The greatest weight of a kind of fault.
const WEIGHT_MAX: u64 = 100;

impl ScenarioFile {
    pub(crate) fn read(path: &Path) -> Result<Self, String> {
        let text = std::fs::read_to_string(path).map_err(|error| format!("{}: {error}", path.display()))?;
        Self::parse(&text).map_err(|problem| format!("{}: {problem}", path.display()))
    }

    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let file: Self = toml::from_str(text).map_err(|error| error.to_string())?;
        if let Some((kind, weight)) = file.faults.iter().find(|(_, weight)| **weight > WEIGHT_MAX) {
            return Err(format!("faults: the weight {weight} of {kind:?} is more than {WEIGHT_MAX}"));
        }
        within("slowness", file.slowness.as_slice(), 1..=100)?;
        file.setup.check()?;
        Ok(file)
    }
}

fn within<T: Copy + PartialOrd + std::fmt::Display>(
    name: &str,
    values: &[T],
    bounds: RangeInclusive<T>,
) -> Result<(), String> {
    match values.iter().find(|value| !bounds.contains(value)) {
        None => Ok(()),
        Some(value) => {
            Err(format!("setup: {name} = {value} is not between {} and {}", bounds.start(), bounds.end()))
        }
    }
}

impl Bounds {
    fn check(&self) -> Result<(), String> {
        within("replicas", &self.replicas, 1..=5)?;
        within("volumes", &self.volumes, 1..=6)?;
        within("gateways", &self.gateways, 1..=8)?;
        within("segments", &self.segments, 1..=8)?;
        within("segment-extents", &self.segment_extents, 1..=256)?;
        within("clients", &self.clients, 1..=16)?;
        within("depth", &self.depth, 1..=64)?;
        within("operations", &self.operations, 1..=1_000_000)?;
        within("disk-latency-ms", &self.disk_latency_ms, 1..=10)?;
        within("request-gap-ms", &self.request_gap_ms, 1..=10_000)?;
        within("fault-gap-ms", &self.fault_gap_ms, 1..=60_000)?;
        within("fault-time-ms", &self.fault_time_ms, 1..=60_000)
    }

    /// Applies the bounds to a set-up, except for the numbers of replicas and volumes, which were drawn first because
    /// other values depend on them.
    pub(crate) fn apply(&self, mut setup: Setup, random: &mut Random) -> Setup {
        fn pick<T: Copy>(values: &[T], random: &mut Random, into: &mut T) {
            if !values.is_empty() {
                *into = random.pick(values);
            }
        }
        fn pick_ms(values: &[u64], random: &mut Random, into: &mut u64) {
            if !values.is_empty() {
                *into = random.pick(values) * MILLISECOND;
            }
        }
        pick(&self.gateways, random, &mut setup.gateways);
        pick(&self.depth, random, &mut setup.depth);
        pick(&self.operations, random, &mut setup.operations);
        pick_ms(&self.disk_latency_ms, random, &mut setup.disk_latency);
        pick_ms(&self.request_gap_ms, random, &mut setup.request_gap);
        pick_ms(&self.fault_gap_ms, random, &mut setup.fault_gap);
        pick_ms(&self.fault_time_ms, random, &mut setup.fault_time);
        for volume in &mut setup.volumes {
            pick(&self.segments, random, &mut volume.segments);
            pick(&self.clients, random, &mut volume.clients);
            if !self.segment_extents.is_empty() {
                volume.segment_bytes = random.pick(&self.segment_extents) * EXTENT_BYTES;
            }
            if !self.write_through.is_empty() {
                let write_through = random.pick(&self.write_through);
                volume.durability = if write_through { Durability::WriteThrough } else { Durability::Flush };
            }
        }
        setup
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_name_the_mistake() {
        let problem = |text: &str| ScenarioFile::parse(text).unwrap_err();
        assert!(problem("[faults]\nkill-nod = 1").contains("kill-node"));
        assert!(problem("[faults]\nkill-node = 101").contains("more than 100"));
        assert!(problem("[setup]\nreplicas = [3, 9]").contains("replicas = 9 is not between 1 and 5"));
        assert!(problem("[setup]\nreplica = [3]").contains("unknown field"));
    }

    #[test]
    fn the_examples_are_read() {
        let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios");
        let files: Vec<_> = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect();
        assert!(!files.is_empty());
        for file in files {
            assert!(!ScenarioFile::read(&file).unwrap().faults.is_empty(), "{}", file.display());
        }
    }
}
