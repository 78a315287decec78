//! Scenarios: which faults a run may have.

mod combinations;

use crate::faults::Kind;
use crate::scenario_file::{Bounds, ScenarioFile};
use quoin_types::random::Random;
use std::path::Path;

/// The faults and set-ups from which runs are drawn.
#[derive(Clone, Debug)]
pub struct Scenario {
    name: String,
    /// The name without its prefixes.
    base: String,
    /// Numbers of replicas, each listed as often as its weight says.
    pub(crate) replicas: Vec<usize>,
    /// Numbers of volumes, likewise.
    pub(crate) volumes: Vec<usize>,
    weights: Vec<(Kind, u64)>,
    /// The set-ups that a scenario file allows.
    pub(crate) bounds: Bounds,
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
}

/// Nearly all kinds of faults. Each run draws how often each kind comes, so some runs are full of one kind and others
/// lack it.
const DEFAULT: [(Kind, u64); 27] = [
    (Kind::BreakConnections, 12),
    (Kind::Partition, 8),
    (Kind::OneWayPartition, 6),
    (Kind::IsolateNode, 6),
    (Kind::SlowLink, 6),
    (Kind::KillNode, 10),
    (Kind::KillGateway, 4),
    (Kind::PowerNode, 8),
    (Kind::PowerGateway, 2),
    (Kind::PauseNode, 8),
    (Kind::PauseGateway, 5),
    (Kind::HangDisk, 6),
    (Kind::SlowDisk, 5),
    (Kind::FailDisk, 3),
    (Kind::FailSyncs, 3),
    (Kind::TakeOver, 5),
    (Kind::AttachRace, 2),
    (Kind::SplitTakeOver, 4),
    (Kind::ManagersAway, 4),
    (Kind::KillAll, 2),
    (Kind::KillManager, 4),
    (Kind::PowerManager, 3),
    (Kind::PauseManager, 3),
    (Kind::CutManager, 3),
    (Kind::Reconfigure, 8),
    (Kind::Snapshot, 6),
    (Kind::Resize, 2),
];

const POWER: [(Kind, u64); 8] = [
    (Kind::PowerNode, 10),
    (Kind::PowerGateway, 4),
    (Kind::PowerAllNodes, 3),
    (Kind::PowerEverything, 2),
    (Kind::KillNode, 4),
    (Kind::TakeOver, 2),
    (Kind::BreakConnections, 4),
    (Kind::Snapshot, 4),
];

/// What is added to [`DEFAULT`] to read snapshots under all those faults.
const READERS: [(Kind, u64); 8] = [
    (Kind::ReadSnapshot, 15),
    (Kind::ReadSnapshot, 15),
    (Kind::ReadSnapshot, 15),
    (Kind::Snapshot, 20),
    (Kind::Reconfigure, 8),
    (Kind::Resize, 10),
    (Kind::Leave, 4),
    (Kind::PowerAllNodes, 1),
];

/// The scenario whose snapshots are read while their blocks and map entries rot.
const ROTTEN_READERS: &str = "rotten-readers";
const ROTTEN: [(Kind, u64); 7] = [
    (Kind::ReadSnapshot, 4),
    (Kind::ReadSnapshot, 4),
    (Kind::Rot, 4),
    (Kind::Rot, 4),
    (Kind::Snapshot, 6),
    (Kind::BreakConnections, 2),
    (Kind::TakeOver, 1),
];

/// Scenarios with one family of faults each.
const FAMILIES: &[(&str, &[Kind])] = &[
    ("calm", &[]),
    (SLOW, &[]),
    (NEIGHBOURS, &[]),
    (DIAGNOSES, &[]),
    (
        "network",
        &[Kind::BreakConnections, Kind::Partition, Kind::OneWayPartition, Kind::IsolateNode, Kind::SlowLink],
    ),
    ("crashes", &[Kind::KillNode, Kind::KillGateway, Kind::KillAll]),
    ("pauses", &[Kind::PauseNode, Kind::PauseGateway, Kind::HangDisk, Kind::SlowDisk]),
    (
        "disks",
        &[Kind::HangDisk, Kind::SlowDisk, Kind::FailDisk, Kind::FailSyncs, Kind::KillNode, Kind::PowerNode],
    ),
    (
        "takeovers",
        &[
            Kind::TakeOver,
            Kind::AttachRace,
            Kind::SplitTakeOver,
            Kind::PauseGateway,
            Kind::KillGateway,
            Kind::BreakConnections,
        ],
    ),
    (
        "managers",
        &[
            Kind::ManagersAway,
            Kind::KillManager,
            Kind::PowerManager,
            Kind::PauseManager,
            Kind::CutManager,
            Kind::TakeOver,
            Kind::OneWayPartition,
        ],
    ),
    (
        FENCES,
        &[
            Kind::TakeOver,
            Kind::SplitTakeOver,
            Kind::SplitTakeOver,
            Kind::PauseGateway,
            Kind::KillGateway,
            Kind::KillNode,
            Kind::KillManager,
            Kind::CutManager,
            Kind::Partition,
            Kind::Reconfigure,
        ],
    ),
    (
        "changes",
        &[
            Kind::Reconfigure,
            Kind::Reconfigure,
            Kind::Snapshot,
            Kind::Resize,
            Kind::KillNode,
            Kind::CutManager,
            Kind::TakeOver,
            Kind::BreakConnections,
        ],
    ),
    (
        "replacements",
        &[
            Kind::LoseManager,
            Kind::LoseManager,
            Kind::KillManager,
            Kind::PowerManager,
            Kind::PauseManager,
            Kind::ManagersAway,
            Kind::TakeOver,
            Kind::Reconfigure,
            Kind::KillNode,
        ],
    ),
    (
        "setbacks",
        &[
            Kind::SetBackManager,
            Kind::SetBackManager,
            Kind::LoseManager,
            Kind::TakeOver,
            Kind::Reconfigure,
            Kind::KillNode,
            Kind::KillGateway,
        ],
    ),
    (
        "wipes",
        &[
            Kind::Wipe,
            Kind::Wipe,
            Kind::Reconfigure,
            Kind::Snapshot,
            Kind::Resize,
            Kind::KillNode,
            Kind::PowerNode,
            Kind::TakeOver,
            Kind::KillManager,
            Kind::BreakConnections,
        ],
    ),
    (
        "rollbacks",
        &[
            Kind::RollBack,
            Kind::RollBack,
            Kind::RollBack,
            Kind::KillNode,
            Kind::KillNode,
            Kind::PowerNode,
            Kind::Reconfigure,
            Kind::TakeOver,
            Kind::KillManager,
            Kind::BreakConnections,
        ],
    ),
    (
        "full",
        &[
            Kind::FillFilesystem,
            Kind::FillFilesystem,
            Kind::KillNode,
            Kind::PowerNode,
            Kind::KillGateway,
            Kind::TakeOver,
            Kind::BreakConnections,
            Kind::SlowDisk,
        ],
    ),
    (
        "snapshots",
        &[
            Kind::Snapshot,
            Kind::Snapshot,
            Kind::Snapshot,
            Kind::TakeOver,
            Kind::KillGateway,
            Kind::BreakConnections,
            Kind::KillNode,
            Kind::PowerNode,
            Kind::PauseNode,
            Kind::Reconfigure,
        ],
    ),
    (
        TRIMS,
        &[
            Kind::KillNode,
            Kind::KillNode,
            Kind::PowerNode,
            Kind::IsolateNode,
            Kind::PauseNode,
            Kind::BreakConnections,
            Kind::TakeOver,
            Kind::KillGateway,
            Kind::Reconfigure,
            Kind::Snapshot,
        ],
    ),
    (
        "rebuilds",
        &[
            Kind::LoseAllManagers,
            Kind::Reconfigure,
            Kind::Reconfigure,
            Kind::Snapshot,
            Kind::KillNode,
            Kind::IsolateNode,
            Kind::PauseNode,
            Kind::TakeOver,
            Kind::BreakConnections,
        ],
    ),
    (
        "iscsi",
        &[
            Kind::LeaveUnread,
            Kind::LeaveUnread,
            Kind::LeaveUnread,
            Kind::LeaveUnread,
            Kind::HandOver,
            Kind::TurnBack,
            Kind::TakeOver,
            Kind::AttachRace,
            Kind::SplitTakeOver,
            Kind::KillGateway,
            Kind::PowerGateway,
            Kind::PauseGateway,
            Kind::PowerNode,
            Kind::PauseNode,
            Kind::BreakConnections,
            Kind::KillManager,
            Kind::Resize,
        ],
    ),
    (
        "regroups",
        &[Kind::Group, Kind::Group, Kind::Group, Kind::LoseAllManagers, Kind::KillNode, Kind::TakeOver],
    ),
    (
        "limits",
        &[
            Kind::Limit,
            Kind::Limit,
            Kind::Limit,
            Kind::TakeOver,
            Kind::SplitTakeOver,
            Kind::KillGateway,
            Kind::PauseGateway,
            Kind::PowerNode,
            Kind::PowerAllNodes,
            Kind::KillManager,
            Kind::BreakConnections,
            Kind::Snapshot,
        ],
    ),
    (
        "iscsi-limits",
        &[
            Kind::Limit,
            Kind::Limit,
            Kind::Limit,
            Kind::LeaveUnread,
            Kind::LeaveUnread,
            Kind::HandOver,
            Kind::TakeOver,
            Kind::KillGateway,
            Kind::PauseNode,
            Kind::BreakConnections,
        ],
    ),
    (
        REATTACHMENTS,
        &[
            Kind::Leave,
            Kind::TakeOver,
            Kind::SplitTakeOver,
            Kind::SplitTakeOver,
            Kind::SplitTakeOver,
            Kind::Reconfigure,
            Kind::Reconfigure,
            Kind::Snapshot,
            Kind::KillNode,
            Kind::PowerNode,
        ],
    ),
    (
        RECONNECTS,
        &[
            Kind::PowerEverything,
            Kind::Resize,
            Kind::Limit,
            Kind::TakeOver,
            Kind::AttachRace,
            Kind::KillGateway,
            Kind::PauseGateway,
            Kind::PauseNode,
            Kind::BreakConnections,
        ],
    ),
    ("trouble", &[Kind::TroubleOne]),
    (
        "stewards",
        &[
            Kind::Leave,
            Kind::Leave,
            Kind::KillNode,
            Kind::PowerNode,
            Kind::KillGateway,
            Kind::Reconfigure,
            Kind::Snapshot,
            Kind::CutManager,
            Kind::BreakConnections,
        ],
    ),
    (
        "shrink",
        &[
            Kind::LoseNode,
            Kind::PowerNode,
            Kind::KillNode,
            Kind::KillGateway,
            Kind::TakeOver,
            Kind::Reconfigure,
            Kind::BreakConnections,
        ],
    ),
    (CUT_LINK, &[Kind::CutLink]),
    (
        "pairs",
        &[
            Kind::CutLink,
            Kind::CutLink,
            Kind::PowerNode,
            Kind::KillNode,
            Kind::KillGateway,
            Kind::KillManager,
            Kind::CutManager,
            Kind::TakeOver,
            Kind::Snapshot,
        ],
    ),
    (
        REPAIRS,
        &[
            Kind::LoseNode,
            Kind::LoseNode,
            Kind::Drain,
            Kind::Drain,
            Kind::KillNode,
            Kind::PowerNode,
            Kind::KillManager,
            Kind::CutManager,
            Kind::KillGateway,
            Kind::TakeOver,
            Kind::Leave,
            Kind::Snapshot,
            Kind::BreakConnections,
        ],
    ),
    (
        REFILLS,
        &[
            Kind::Wipe,
            Kind::Wipe,
            Kind::KillNode,
            Kind::KillManager,
            Kind::TakeOver,
            Kind::Snapshot,
            Kind::BreakConnections,
        ],
    ),
    (DEFECTS, &[Kind::BreakConnections, Kind::KillManager, Kind::TakeOver, Kind::Leave]),
    ("outages", &[Kind::PowerAllNodes, Kind::PowerAllNodes, Kind::PowerNode, Kind::BreakConnections]),
    ("tails", &[Kind::RotTail, Kind::RotTail, Kind::Snapshot, Kind::SlowDisk]),
    (
        "rot",
        &[
            Kind::Rot,
            Kind::Rot,
            Kind::AtMoment,
            Kind::AtMoment,
            Kind::AtMoment,
            Kind::BreakConnections,
            Kind::KillGateway,
            Kind::TakeOver,
        ],
    ),
    (
        MOMENTS,
        &[
            Kind::AtMoment,
            Kind::AtMoment,
            Kind::AtMoment,
            Kind::AtMoment,
            Kind::AtMoment,
            Kind::AtMoment,
            Kind::Reconfigure,
            Kind::TakeOver,
            Kind::KillNode,
            Kind::PowerNode,
        ],
    ),
];

/// The scenario of faults at moments. Its clients wait `SLOWER` times as long between requests, because a plan has
/// several steps.
const MOMENTS: &str = "moments";
const SLOWER: u64 = 6;
/// The scenario whose clients trim and zero long ranges.
const TRIMS: &str = "trims";
/// The scenario whose volumes go from one gateway to the next by fences and publications.
const FENCES: &str = "fences";
/// The scenario whose managers rebuild the copies of lost nodes by themselves.
const REPAIRS: &str = "repairs";
/// Two copies, of which one may go on alone, and nothing fails but the link to the same one.
const CUT_LINK: &str = "cut-link";
/// The scenario whose nodes have defects that last until their copies are replaced (`world/defects.rs`).
const DEFECTS: &str = "defects";
/// The scenario in which copies take longer to fill than an attachment lasts.
const REATTACHMENTS: &str = "reattachments";
/// The scenario whose clients replace their connections (`world/client/device.rs`).
const RECONNECTS: &str = "reconnects";
/// The scenario without a spare node, in which lost disks are refilled in place.
const REFILLS: &str = "refills";
/// The scenario whose disks are all slower than its clients.
const SLOW: &str = "slow";
/// The scenario in which a modest volume shares such disks with greedy ones.
const NEIGHBOURS: &str = "neighbours";
/// The scenario in which one thing is slow, and the diagnosis must name it.
const DIAGNOSES: &str = "diagnoses";

/// The scenario whose policy takes and prunes snapshots.
const POLICIES: &str = "policies";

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
        let weights: Vec<(Kind, u64)> = match name {
            "default" => {
                let mut weights = DEFAULT.to_vec();
                weights.push((Kind::PowerAllNodes, 1));
                weights
            }
            "power" => POWER.to_vec(),
            "readers" => [&DEFAULT[..], &READERS].concat(),
            ROTTEN_READERS => ROTTEN.to_vec(),
            POLICIES => {
                [&DEFAULT[..], &[(Kind::Policy, 4), (Kind::ReadSnapshot, 4), (Kind::Leave, 4)]].concat()
            }
            "groups" => {
                let more = [(Kind::Group, 10), (Kind::Leave, 4), (Kind::PowerAllNodes, 1)];
                DEFAULT.into_iter().chain(more).collect()
            }
            name => match FAMILIES.iter().find(|(family, _)| *family == name) {
                Some((_, kinds)) => kinds.iter().map(|kind| (*kind, 4)).collect(),
                None => {
                    return Err(format!(
                        "there is no scenario {name}; the scenarios are {}, and clones-NAME, backups-NAME, restores-NAME, standbys-NAME and encrypted-NAME for each",
                        Self::names().join(", ")
                    ));
                }
            },
        };
        let replicas = match name {
            "rot" | "tails" | "wipes" | "rollbacks" | "trouble" | REPAIRS | DEFECTS | REFILLS => {
                vec![3, 3, 5]
            }
            ROTTEN_READERS | DIAGNOSES => vec![3],
            "shrink" | "pairs" | CUT_LINK => vec![2],
            REATTACHMENTS => vec![2, 3, 3, 3],
            NEIGHBOURS => vec![2, 3],
            _ => vec![1, 2, 3, 3, 3, 3, 3, 5],
        };
        let volumes = match name {
            // These need all requests of a run in one place: a plan, a rotten extent, or a queue that grows.
            MOMENTS | SLOW | "rot" | "tails" | "outages" | ROTTEN_READERS => vec![1],
            REATTACHMENTS => vec![1],
            DEFECTS => vec![1, 1, 1, 2],
            NEIGHBOURS | DIAGNOSES => vec![3],
            "groups" | "regroups" => vec![2, 2, 3],
            _ => vec![1, 1, 2, 3],
        };
        Ok(Self {
            name: name.into(),
            base: name.into(),
            replicas,
            volumes,
            weights,
            bounds: Bounds::default(),
            has_sources: false,
            has_keys: false,
            has_backups: false,
            has_standbys: false,
            has_restores: false,
        })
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
        let ScenarioFile { faults, setup: bounds } = ScenarioFile::read(path)?;
        let usual = Self::named("calm")?;
        let or = |given: &[usize], usual| if given.is_empty() { usual } else { given.to_vec() };
        let (replicas, volumes) = (or(&bounds.replicas, usual.replicas), or(&bounds.volumes, usual.volumes));
        let weights: Vec<_> = faults.into_iter().filter(|(_, weight)| *weight > 0).collect();
        let has_backups = weights.iter().any(|(kind, _)| hits_backups(*kind));
        Ok(Self { name: name.into(), replicas, volumes, weights, bounds, has_backups, ..usual })
    }

    /// All names without a prefix.
    fn names() -> Vec<&'static str> {
        let plain = ["default", "power", "readers", ROTTEN_READERS, "groups", POLICIES];
        plain.into_iter().chain(FAMILIES.iter().map(|(name, _)| *name)).collect()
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
        let is_special = self.fills() || self.has_defects() || self.troubles_one() || self.only_cuts_a_link();
        !is_special && !self.weights.iter().any(|(kind, _)| lasts(*kind))
    }

    /// Whether many requests trim or zero long ranges.
    pub(crate) fn trims(&self) -> bool {
        self.base() == TRIMS
    }

    /// Whether volumes can only be opened under a publication.
    pub(crate) fn guards(&self) -> bool {
        self.base() == FENCES
    }

    /// Whether all disks are slower than the clients.
    pub(crate) fn has_slow_disks(&self) -> bool {
        self.base() == SLOW
    }

    /// Whether a modest volume shares slow disks with greedy ones.
    pub(crate) fn has_neighbours(&self) -> bool {
        self.base() == NEIGHBOURS
    }

    /// Whether one thing is made slow.
    pub(crate) fn has_culprit(&self) -> bool {
        self.base() == DIAGNOSES
    }

    /// Whether the managers soon rebuild the copies of storage nodes that are away.
    pub(crate) fn repairs(&self) -> bool {
        self.base() == REPAIRS
    }

    /// Whether nodes have defects that last until their copies are replaced.
    pub(crate) fn has_defects(&self) -> bool {
        self.base() == DEFECTS
    }

    /// Whether copies take longer to fill than an attachment lasts.
    pub(crate) fn has_short_attachments(&self) -> bool {
        self.base() == REATTACHMENTS
    }

    /// Whether clients name their connections, and leave them with requests under way.
    pub(crate) fn has_reconnects(&self) -> bool {
        self.base() == RECONNECTS
    }

    /// Whether lost disks are refilled in place.
    pub(crate) fn refills(&self) -> bool {
        self.base() == REFILLS
    }

    /// Whether faults hit one storage node only, and perhaps the movers, which clients do not need.
    pub(crate) fn troubles_one(&self) -> bool {
        self.weights.iter().any(|(kind, _)| *kind == Kind::TroubleOne)
            && self.weights.iter().all(|(kind, _)| *kind == Kind::TroubleOne || hits_backups(*kind))
    }

    /// Whether bits may flip. Then every disk is scrubbed.
    pub(crate) fn has_rot(&self) -> bool {
        self.weights.iter().any(|(kind, _)| *kind == Kind::Rot)
    }

    /// Whether snapshots may be taken. They need space.
    pub(crate) fn has_snapshots(&self) -> bool {
        self.has_groups()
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

    /// Whether there is only one gateway, so that no takeover loses the writes that it alone remembers (rule W2).
    pub(crate) fn has_one_gateway(&self) -> bool {
        self.base() == "outages"
    }

    /// Whether a volume may continue with one of two copies (rule C3).
    pub(crate) fn may_shrink(&self) -> bool {
        self.weights.iter().any(|(kind, _)| matches!(kind, Kind::LoseNode | Kind::CutLink))
    }

    /// Whether nothing fails but the link to one storage node.
    pub(crate) fn only_cuts_a_link(&self) -> bool {
        self.base() == CUT_LINK
    }

    /// The number of spare nodes, on which lost copies can be rebuilt.
    pub(crate) fn spares(&self) -> usize {
        let rebuilds = self.base() == MOMENTS || self.repairs();
        usize::from(self.weights.iter().any(|(kind, _)| kind.loses_disks()) || rebuilds)
    }

    /// How many times as long clients wait between their requests.
    pub(crate) fn slowness(&self) -> u64 {
        match self.base() {
            MOMENTS => SLOWER,
            // Snapshots must be taken before they can be read.
            "readers" | ROTTEN_READERS | POLICIES => 3,
            // A run must outlast several cuts.
            "pairs" | CUT_LINK => 10,
            _ => 1,
        }
    }

    /// The name of the scenario whose faults and set-ups it has.
    fn base(&self) -> &str {
        &self.base
    }

    /// Its name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Draws the kinds of faults of a run, each listed as often as its weight says.
    pub(crate) fn draw_faults(&self, random: &mut Random) -> Vec<Kind> {
        let mut faults = Vec::new();
        for (kind, weight) in &self.weights {
            let weight = random.pick(&[0, *weight, *weight, 3 * weight]);
            faults.extend((0..weight).map(|_| *kind));
        }
        if faults.is_empty() {
            faults.extend(self.weights.first().map(|(kind, _)| *kind));
        }
        faults
    }
}
