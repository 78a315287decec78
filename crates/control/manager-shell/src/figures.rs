//! Metrics that visit the whole state. They are computed when somebody asks for them.

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use quoin_api::v1::{
    ClusterSpace, DiskRecord, ListedPolicy, Node, Policy, PolicyStatus, Pool, StandbyStatus,
};
use quoin_cluster::{Volume, VolumeStage};
use quoin_cluster_manager::shared::Shared;
use quoin_cluster_manager::view::View;
use quoin_cluster_manager::view::series::{Ages, RepositoryFigures};
use quoin_os::clock;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

/// The state of the volumes that a metric counts.
#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
struct StateLabel {
    state: &'static str,
}

/// Reads the state that a member has applied.
pub(crate) struct Figures(pub(crate) Arc<Shared>);

impl fmt::Debug for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Figures")
    }
}

impl Collector for Figures {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let leading = self.0.leadership.borrow().leading;
        let counts = |view: View<'_>| (view.lost_copies(), view.faulty_count());
        let (lost, faulty) = if leading { self.0.view(clock::now(), counts) } else { (0, 0) };
        let (lost, faulty) = (count(lost), count(faulty));
        let of_leader = |figure: fn(View<'_>) -> usize| {
            if leading { count(self.0.view(clock::now(), figure)) } else { 0 }
        };
        let shut_out = of_leader(|view| view.nodes_shut_out().len());
        let wrong_clocks = of_leader(|view| view.wrong_clocks());
        let contended = of_leader(|view| view.contended_volumes().len());
        let bin_bytes = of_leader(|view| view.bin_bytes().try_into().unwrap_or(usize::MAX));
        let authorities = count(self.0.state().security().trust().authorities.len());
        let volumes = Family::<StateLabel, Gauge>::default();
        let (nodes, online, [retained, in_bin, filling, sourceless]) = {
            let state = self.0.state();
            for (label, stage) in [
                ("creating", VolumeStage::Creating),
                ("ready", VolumeStage::Ready),
                ("deleting", VolumeStage::Deleting),
            ] {
                let of_stage =
                    state.outlines().filter(|(volume, it)| it.stage == stage && !state.is_expendable(volume));
                volumes.get_or_create(&StateLabel { state: label }).set(count(of_stage.count()));
            }
            let online = state.nodes().values().filter(|node| node.health.is_online());
            let of = |is_so: &dyn Fn(&Volume) -> bool| {
                count(state.volumes().values().filter(|one| is_so(one)).count())
            };
            let lineage = [
                of(&|volume| volume.retained.is_some() && state.is_wanted(volume)),
                count(state.bin().count()),
                of(&Volume::is_filling),
                of(&|volume| !state.is_whole(volume.source) && state.is_wanted(volume)),
            ];
            (count(state.nodes().len()), count(online.count()), lineage)
        };
        for (name, help, figure) in [
            (
                "nodes_online",
                "Registered storage nodes that are online (0 on followers)",
                if leading { online } else { 0 },
            ),
            ("nodes_faulty", "Storage nodes that report but do not work (0 on followers)", faulty),
            ("nodes_shut_out", "Storage nodes without a valid certificate (0 on followers)", shut_out),
            ("wrong_clocks", "Managers whose clocks are wrong (0 on followers)", wrong_clocks),
            ("trusted_cas", "CAs that are trusted: two while one replaces the other", authorities),
            ("volumes_retained", "Deleted volumes that are kept for their snapshots", retained),
            ("volumes_in_bin", "Deleted volumes that can be undeleted", in_bin),
            (
                "bin_bytes",
                "What emptying the bin would free on all disks, at least (0 on followers)",
                bin_bytes,
            ),
            ("volumes_filling", "Volumes that are being flattened, or copied after a rollback", filling),
            ("volumes_lacking_source", "Volumes whose source is lost, at least in part", sourceless),
            ("volumes_contended", "Shared volumes with over 60 turns a minute (0 on followers)", contended),
            ("nodes", "Storage nodes that are registered", nodes),
            (
                "lost_copies",
                "Copies on storage nodes that are gone for good, not rebuilt elsewhere yet (0 on followers)",
                lost,
            ),
        ] {
            let encoder = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            ConstGauge::new(figure).encode(encoder)?;
        }
        if leading {
            encode_space(&self.0, &mut encoder)?;
            encode_disk_records(&self.0.view(clock::now(), |view| view.nodes()), &mut encoder)?;
            encode_policies(&self.0.view(clock::now(), |view| view.policies()), &mut encoder)?;
            encode_repositories(&self.0.view(clock::now(), |view| view.repository_figures()), &mut encoder)?;
            encode_ages(&self.0.view(clock::now(), |view| view.backup_ages()), &mut encoder)?;
            let (standbys, split) =
                self.0.view(clock::now(), |view| (view.standbys(), view.promoted_elsewhere()));
            encode_standbys(&standbys, &split, &mut encoder)?;
        }
        volumes.encode(encoder.encode_descriptor("volumes", "Volumes by state", None, MetricType::Gauge)?)
    }
}

fn encode_space(shared: &Shared, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let nodes = shared.view(clock::now(), |view| view.nodes());
    let help = "The share of a disk that new writes can take, as far as its filesystem has room";
    let mut family = encoder.encode_descriptor("disk_free_ratio", help, None, MetricType::Gauge)?;
    for node in &nodes {
        let Some(free) = node.free_bytes else { continue };
        let ratio = ConstGauge::new(free as f64 / node.usable_bytes().max(1) as f64);
        ratio.encode(family.encode_family(&[("storage_node", node.name.as_str())])?)?;
    }
    let space = ClusterSpace::of(&nodes);
    let help = "The capacity of all disks: used, free, reserved or offline";
    let mut family = encoder.encode_descriptor("space_bytes", help, None, MetricType::Gauge)?;
    for (state, bytes) in space.parts() {
        gauge(bytes).encode(family.encode_family(&[("state", state)])?)?;
    }
    let help = "The capacity of a pool's disks: used, free, reserved or offline";
    let mut family = encoder.encode_descriptor("pool_space_bytes", help, None, MetricType::Gauge)?;
    for pool in nodes.iter().map(|node| node.pool()).collect::<BTreeSet<_>>() {
        for (state, bytes) in ClusterSpace::of(nodes.iter().filter(|node| node.pool() == pool)).parts() {
            gauge(bytes).encode(family.encode_family(&[("pool", pool), ("state", state)])?)?;
        }
    }
    let pools = shared.view(clock::now(), |view| view.pools(&nodes));
    type Figure = fn(&Pool) -> Option<u64>;
    let figures: [(&str, &str, Figure); 2] = [
        ("pool_room_bytes", "How much more a pool's volumes can hold", |pool| pool.room_bytes),
        ("pool_full_in_seconds", "When a pool will be full, if it grows", |pool| {
            Some(pool.full_in_ms? / 1000)
        }),
    ];
    for (name, help, figure) in figures {
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for pool in &pools {
            let Some(value) = figure(pool) else { continue };
            gauge(value).encode(family.encode_family(&[("pool", pool.name.as_str())])?)?;
        }
    }
    let help = "What the copies of all volumes would take if they were full";
    let bytes = u64::try_from(shared.state().provisioned_copies().values().sum::<u128>()).unwrap_or(u64::MAX);
    gauge(bytes).encode(encoder.encode_descriptor("provisioned_bytes", help, None, MetricType::Gauge)?)
}

fn encode_disk_records(nodes: &[Node], encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    type Figure = fn(DiskRecord) -> u64;
    let figures: [(&str, &str, Figure); 3] = [
        ("disk_damaged_extents", "Damaged extents on a disk's record, repaired or not", |record| {
            record.errors.unwrap_or_default().damaged_extents
        }),
        ("disk_io_errors", "I/O errors on a disk's record", |record| {
            record.errors.unwrap_or_default().io_errors
        }),
        ("disk_failing", "1 if a disk keeps failing", |record| record.failing.into()),
    ];
    for (name, help, figure) in figures {
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for node in nodes {
            let Some(record) = node.disk_record else { continue };
            gauge(figure(record)).encode(family.encode_family(&[("storage_node", node.name.as_str())])?)?;
        }
    }
    Ok(())
}

/// Volumes have no series of their own, because there may be a hundred thousand.
fn encode_policies(policies: &[ListedPolicy], encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    type Figure = fn(&Policy, &PolicyStatus) -> Option<u64>;
    let figures: [(&str, &str, Figure); 5] = [
        ("policy_interval_seconds", "How often a policy runs", |policy, _| Some(policy.every_seconds)),
        (
            "policy_snapshot_age_seconds",
            "The longest time since a policy took a snapshot of one of its volumes, except unused ones",
            |policy, status| policy.repository.is_none().then_some(status.age_seconds),
        ),
        (
            "policy_backup_age_seconds",
            "The age of the oldest among the last backups that a policy has made of its volumes",
            |policy, status| policy.repository.is_some().then_some(status.age_seconds),
        ),
        ("policy_volumes", "Volumes that a policy applies to", |_, status| Some(status.volumes)),
        ("policy_late_volumes", "Volumes whose scheduled snapshot or backup is overdue", |_, status| {
            Some(status.late)
        }),
    ];
    for (name, help, figure) in figures {
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (policy, status) in policies.iter().filter_map(|one| one.policy.as_ref().zip(one.status.as_ref()))
        {
            let Some(value) = figure(policy, status) else { continue };
            gauge(value).encode(family.encode_family(&[("policy", policy.name.as_str())])?)?;
        }
    }
    Ok(())
}

fn encode_repositories(
    all: &BTreeMap<String, RepositoryFigures>,
    encoder: &mut DescriptorEncoder<'_>,
) -> fmt::Result {
    type Figure = fn(&RepositoryFigures) -> u64;
    let figures: [(&str, &str, Figure); 11] = [
        ("backup_jobs", "Jobs that run or wait", |one| one.jobs),
        ("backup_jobs_failing", "Pending jobs whose last attempt has failed", |one| one.failing_jobs),
        (
            "backup_checks_failed",
            "Volumes whose backups are damaged, or cannot be checked or read back",
            |one| one.failed_checks,
        ),
        ("backup_checks_late", "Volumes whose check is overdue", |one| one.late_checks),
        ("backup_drills_failed", "Volumes whose last drill has failed", |one| one.failed_drills),
        ("backup_drills_late", "Volumes whose drill is overdue", |one| one.late_drills),
        ("backup_collections_blocked", "Series whose last collection has failed", |one| {
            one.blocked_collections
        }),
        ("backup_repository_unwritable", "1 if a policy names it, but no mover can write to it", |one| {
            one.is_unwritable.into()
        }),
        ("backup_repository_bytes", "What the backups of this cluster need there", |one| one.bytes),
        ("backup_read_back_period_seconds", "Within which time all that is read back; 0: never", |one| {
            one.read_back_period_seconds
        }),
        ("backup_read_back_late", "1 if the reading is behind that period", |one| {
            one.is_read_back_late.into()
        }),
    ];
    for (name, help, figure) in figures {
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (repository, one) in all {
            gauge(figure(one)).encode(family.encode_family(&[("repository", repository.as_str())])?)?;
        }
    }
    Ok(())
}

fn encode_ages(all: &[Ages], encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    type Figure = fn(&Ages) -> Option<u64>;
    let figures: [(&str, &str, Figure); 3] = [
        ("backup_age_seconds", "The age of a volume's last backup", |one| Some(one.backup_seconds)),
        ("backup_check_age_seconds", "The time since a volume's backup was checked", |one| one.check_seconds),
        ("backup_drill_age_seconds", "The time since a volume's backup passed a drill", |one| {
            one.drill_seconds
        }),
    ];
    for (name, help, figure) in figures {
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for one in all {
            let Some(value) = figure(one) else { continue };
            let labels = [("volume", one.volume.as_str()), ("repository", one.repository.as_str())];
            gauge(value).encode(family.encode_family(&labels)?)?;
        }
    }
    Ok(())
}

fn encode_standbys(
    standbys: &[StandbyStatus],
    promoted_elsewhere: &BTreeSet<String>,
    encoder: &mut DescriptorEncoder<'_>,
) -> fmt::Result {
    let help = "The age of the newest data that a standby has completely";
    let mut family = encoder.encode_descriptor("standby_behind_seconds", help, None, MetricType::Gauge)?;
    for one in standbys {
        gauge(one.behind_ms / 1000).encode(family.encode_family(&[("volume", one.volume.as_str())])?)?;
    }
    let help = "What that age should stay below, if a policy backs up the volume that it follows";
    let mut family =
        encoder.encode_descriptor("standby_behind_max_seconds", help, None, MetricType::Gauge)?;
    for one in standbys.iter().filter(|one| one.behind_max_ms > 0) {
        gauge(one.behind_max_ms / 1000).encode(family.encode_family(&[("volume", one.volume.as_str())])?)?;
    }
    let stuck = encoder.encode_descriptor(
        "standbys_stuck",
        "Standbys that cannot advance",
        None,
        MetricType::Gauge,
    )?;
    ConstGauge::new(count(standbys.iter().filter(|one| !one.trouble.is_empty()).count())).encode(stuck)?;
    let help = "Volumes that admit clients although a standby of theirs was promoted";
    let split = encoder.encode_descriptor("volumes_promoted_elsewhere", help, None, MetricType::Gauge)?;
    ConstGauge::new(count(promoted_elsewhere.len())).encode(split)
}

fn gauge(value: u64) -> ConstGauge<i64> {
    ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX))
}

fn count(number: usize) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}
