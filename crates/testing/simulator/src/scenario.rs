//! Scenarios: which faults a run may have.

mod combinations;

use crate::faults::Kind;
use crate::scenario_file::{Feature, ScenarioFile};
use quoin_types::random::Random;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::LazyLock;

/// The faults and set-ups from which runs are drawn.
#[derive(Clone, Debug, Default)]
pub struct Scenario {
    name: String,
    /// What it is without its prefixes, except for the weights.
    pub(crate) file: ScenarioFile,
    /// A kind may have several weights, each of which a run draws by itself.
    weights: Vec<(Kind, u64)>,
    /// Whether volumes are cloned, rolled back and deleted meanwhile (`world/sources.rs`).
    pub(crate) has_sources: bool,
    /// Whether volumes are encrypted.
    pub(crate) has_keys: bool,
    /// Whether volumes are backed up meanwhile (`world/backups.rs`).
    pub(crate) has_backups: bool,
    /// Whether those backups are restored (`world/restores.rs`).
    pub(crate) has_restores: bool,
    /// Whether standbys follow them (`world/standbys.rs`).
    pub(crate) has_standbys: bool,
    /// Whether gateways never learn that they may mark blocks as inherited, as in a cluster that is half upgraded.
    pub(crate) is_half_upgraded: bool,
}

static NAMED: LazyLock<BTreeMap<String, ScenarioFile>> =
    LazyLock::new(|| toml::from_str(include_str!("../scenarios.toml")).expect("the scenarios are valid"));

/// How many of a thousand runs of a swarm have each of its faults and features.
const SWARM_PERMILLE: u64 = 400;

/// The scenario with clones and rollbacks among the faults of `default`. `clones-NAME` has those of another one.
const CLONES: &str = "clones";

/// The scenario with encrypted volumes among the faults of `default`. `encrypted-NAME` is like another one.
const ENCRYPTED: &str = "encrypted";

/// The scenario with backups among the faults of `default`. `backups-NAME` is like another one.
const BACKUPS: &str = "backups";
/// The faults that these add, for every hundred of the others.
const MOVER_FAULTS: [(Kind, u64); 4] =
    [(Kind::KillMover, 4), (Kind::PauseMover, 4), (Kind::CutMover, 3), (Kind::BucketAway, 2)];

/// The scenario that is like `backups-clones`, and restores its backups. `restores-NAME` has the faults of another one.
const RESTORES: &str = "restores";
/// The same with standbys.
const STANDBYS: &str = "standbys";

fn hits_backups(kind: Kind) -> bool {
    MOVER_FAULTS.iter().any(|(own, _)| *own == kind)
}

impl Scenario {
    /// The scenario with this name.
    ///
    /// # Errors
    /// There is no such scenario, or its checks make no sense with its prefixes.
    pub fn named(name: &str) -> Result<Self, String> {
        let scenario = Self::parse(name)?;
        scenario.conflict().map_or(Ok(scenario), |why| Err(format!("{name} makes no sense: {why}")))
    }

    fn parse(name: &str) -> Result<Self, String> {
        if let Some(upgraded) = name.strip_prefix("half-upgraded-") {
            return Ok(Self { name: name.into(), is_half_upgraded: true, ..Self::parse(upgraded)? });
        }
        let plain = if name == ENCRYPTED { Some("default") } else { name.strip_prefix("encrypted-") };
        if let Some(plain) = plain {
            return Ok(Self { name: name.into(), has_keys: true, ..Self::parse(plain)? });
        }
        let faults = if name == STANDBYS { Some("default") } else { name.strip_prefix("standbys-") };
        if let Some(faults) = faults {
            let scenario = Self::parse(&format!("{RESTORES}-{faults}"))?;
            return Ok(Self { name: name.into(), has_standbys: true, ..scenario });
        }
        let faults = if name == RESTORES { Some("default") } else { name.strip_prefix("restores-") };
        if let Some(faults) = faults {
            let scenario = Self::parse(&format!("{BACKUPS}-{CLONES}-{faults}"))?;
            return Ok(Self { name: name.into(), has_restores: true, ..scenario });
        }
        let without = if name == BACKUPS { Some("default") } else { name.strip_prefix("backups-") };
        if let Some(without) = without {
            let mut scenario = Self { name: name.into(), has_backups: true, ..Self::parse(without)? };
            let others: u64 = scenario.weights.iter().map(|(_, weight)| weight).sum();
            scenario.weights.extend(MOVER_FAULTS.map(|(kind, share)| (kind, (share * others / 100).max(1))));
            return Ok(scenario);
        }
        let faults = if name == CLONES { Some("default") } else { name.strip_prefix("clones-") };
        if let Some(faults) = faults {
            let mut scenario = Self { has_sources: true, ..Self::parse(faults)? };
            scenario.weights.push((Kind::ReadSnapshot, 4));
            return Ok(Self { name: name.into(), ..scenario });
        }
        Self::of(name, Self::table(name)?.clone())
    }

    fn table(name: &str) -> Result<&'static ScenarioFile, String> {
        NAMED.get(name).ok_or_else(|| format!(
 "there is no scenario {name}; the scenarios are {}, and clones-NAME, backups-NAME, restores-NAME, standbys-NAME and encrypted-NAME for each",
 Self::names().join(", ")))
    }

    fn of(name: &str, file: ScenarioFile) -> Result<Self, String> {
        let inherited = file.like.as_deref().map(Self::table).transpose()?;
        let all = inherited.iter().flat_map(|other| &other.faults).chain(&file.faults);
        let weights: Vec<_> =
            all.map(|(kind, weight)| (*kind, *weight)).filter(|(_, weight)| *weight > 0).collect();
        let has_backups = weights.iter().any(|(kind, _)| hits_backups(*kind));
        Ok(Self { name: name.into(), file, weights, has_backups, ..Self::default() })
    }

    /// The scenario of one run. A swarm keeps only some of its features, and some faults that go together.
    pub(crate) fn of_run(&self, seed: u64) -> Self {
        let mut own = self.clone();
        if !self.file.swarm {
            return own;
        }
        let random = &mut Random::split(seed, 41);
        own.file.features.retain(|_| random.permille(SWARM_PERMILLE));
        own.weights.clear();
        let mut left = self.weights.clone();
        while !left.is_empty() {
            let (kind, weight) = left.swap_remove(random.index(left.len()));
            let excludes = |one: Kind, other: Kind| {
                self.file.conflicts.get(&one).is_some_and(|all| all.contains(&other))
            };
            let fits = own.weights.iter().all(|(kept, _)| !excludes(*kept, kind) && !excludes(kind, *kept));
            if fits && random.permille(SWARM_PERMILLE) {
                own.weights.push((kind, weight));
                own.file.always.push(kind);
            }
        }
        own
    }

    /// The scenario with this name, or the one in this file if the name ends with `.toml`.
    ///
    /// # Errors
    /// There is no such scenario, or the file is wrong.
    pub fn find(name: &str) -> Result<Self, String> {
        let path = Path::new(name);
        if path.extension().is_none_or(|extension| extension != "toml") {
            return Self::named(name);
        }
        Self::of(name, ScenarioFile::read(path)?)
    }

    /// All names without a prefix.
    fn names() -> Vec<&'static str> {
        NAMED.keys().map(String::as_str).collect()
    }

    pub(crate) fn has(&self, feature: Feature) -> bool {
        self.file.features.contains(&feature)
    }

    /// Numbers of replicas, each listed as often as its weight says.
    pub(crate) fn replicas(&self) -> &[usize] {
        if self.file.setup.replicas.is_empty() {
            &[1, 2, 3, 3, 3, 3, 3, 5]
        } else {
            &self.file.setup.replicas
        }
    }

    /// Numbers of volumes, likewise.
    pub(crate) fn volumes(&self) -> &[usize] {
        if self.file.setup.volumes.is_empty() { &[1, 1, 2, 3] } else { &self.file.setup.volumes }
    }

    /// Whether clients want more space than the disks have.
    pub(crate) fn fills(&self) -> bool {
        self.weights.iter().any(|(kind, _)| *kind == Kind::FillFilesystem)
    }

    /// Whether clients speak iSCSI.
    pub(crate) fn has_iscsi(&self) -> bool {
        self.weights
            .iter()
            .any(|(kind, _)| matches!(kind, Kind::LeaveUnread | Kind::HandOver | Kind::TurnBack))
    }

    /// Whether volumes may be created among the faults. Those that take data or space away for good are only safe for
    /// volumes that exist.
    pub(crate) fn has_late_volumes(&self) -> bool {
        let lasts = |kind: Kind| kind.loses_disks() || matches!(kind, Kind::LoseNode | Kind::LoseAllManagers);
        let is_special = self.fills()
            || self.has(Feature::Defects)
            || self.troubles_one()
            || self.has(Feature::OnlyOneLink);
        !is_special && !self.weights.iter().any(|(kind, _)| lasts(*kind))
    }

    /// Whether gateways take turns on the volumes. Those are not served over iSCSI.
    pub(crate) fn shares(&self) -> bool {
        self.has(Feature::OnlyMigrations)
            || (self.weights.iter().any(|(kind, _)| *kind == Kind::Fence) && !self.has_iscsi())
    }

    /// Whether faults hit one storage node only, and perhaps the movers, which clients do not need.
    pub(crate) fn troubles_one(&self) -> bool {
        self.weights.iter().any(|(kind, _)| *kind == Kind::TroubleOne)
            && self.weights.iter().all(|(kind, _)| *kind == Kind::TroubleOne || hits_backups(*kind))
    }

    /// Whether volumes move between pools.
    pub(crate) fn has_pools(&self) -> bool {
        self.weights.iter().any(|(kind, _)| *kind == Kind::ChangePool)
    }

    /// Whether bits may flip. Then every disk is scrubbed.
    pub(crate) fn has_rot(&self) -> bool {
        self.weights.iter().any(|(kind, _)| *kind == Kind::Rot)
    }

    /// Whether snapshots may be taken. They need space.
    pub(crate) fn has_snapshots(&self) -> bool {
        self.has_groups()
            || self.file.episode.is_some()
            || self.has_backups
            || self.has_policy()
            || self.weights.iter().any(|(kind, _)| matches!(kind, Kind::Snapshot | Kind::ReadSnapshot))
    }

    /// Whether all managers may be lost.
    pub(crate) fn has_rebuilds(&self) -> bool {
        self.weights.iter().any(|(kind, _)| *kind == Kind::LoseAllManagers)
    }

    /// Whether a policy takes snapshots.
    pub(crate) fn has_policy(&self) -> bool {
        self.weights.iter().any(|(kind, _)| *kind == Kind::Policy)
    }

    /// Whether groups of snapshots may be taken.
    pub(crate) fn has_groups(&self) -> bool {
        self.weights.iter().any(|(kind, _)| *kind == Kind::Group)
    }

    /// Whether a volume may continue with one of two copies (rule C3).
    pub(crate) fn may_shrink(&self) -> bool {
        self.weights.iter().any(|(kind, _)| matches!(kind, Kind::LoseNode | Kind::CutLink))
    }

    /// The number of spare nodes, on which lost copies can be rebuilt.
    pub(crate) fn spares(&self) -> usize {
        usize::from(self.weights.iter().any(|(kind, _)| kind.loses_disks()) || self.has(Feature::SpareNode))
    }

    /// Its name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Draws the kinds of faults of a run, each listed as often as its weight says.
    pub(crate) fn draw_faults(&self, random: &mut Random) -> Vec<Kind> {
        let mut faults = Vec::new();
        for (kind, weight) in &self.weights {
            let least = if self.file.always.contains(kind) { weight.div_ceil(2) } else { 0 };
            let weight = random.pick(&[least, *weight, *weight, 3 * weight]);
            faults.extend((0..weight).map(|_| *kind));
        }
        if faults.is_empty() {
            faults.extend(self.weights.first().map(|(kind, _)| *kind));
        }
        faults
    }
}
