//! What is measured at the end of each month, and how much of it there may be.

use super::Cluster;
use crate::backup_policies::objects;
use crate::*;
use prost::Message as _;
use quoin_cluster::State;
use quoin_cluster::events::EVENTS_MAX;
use quoin_cluster::requests::ANSWERED_REQUESTS_MAX;
use quoin_disk::OpenMode;
use redb::{ReadableDatabase as _, ReadableTableMetadata as _};

/// How much of something there may be.
#[derive(Clone, Copy)]
enum Limit {
    /// As much as when it was full. The calendar and longer numbers may add a twentieth.
    Level,
    AtMost(usize),
}

use Limit::{AtMost, Level};

pub(super) struct Figures(Vec<(&'static str, usize, Limit)>);

impl Figures {
    pub(super) fn of(cluster: &mut Cluster) -> Self {
        let leader = (LEADER, leader_memory(cluster), Level);
        let state = cluster.site.fleet.state();
        let mut all = of_state(&state, cluster.done.disks);
        all.extend(of_log(&cluster.site.fleet));
        all.push(leader);
        all.extend(of_memory(cluster));
        all.extend(of_repository(cluster, &state));
        Self(all)
    }

    /// No leader lasts longer than a month, so its memory is compared with that of one that has just begun.
    pub(super) fn with_new_leader(mut self, cluster: &mut Cluster) -> Self {
        let new = leader_memory(cluster);
        self.0
            .iter_mut()
            .filter(|(name, ..)| *name == LEADER)
            .for_each(|(.., limit)| *limit = AtMost(new + new / 20));
        self.0.push(("a new leader's, as text", new, Level));
        self
    }
}

const LEADER: &str = "leader's memory, as text";

fn of_state(state: &State, disks: usize) -> Vec<(&'static str, usize, Limit)> {
    let bytes = state.encode();
    let mut stored = v1::StateSnapshot::decode(bytes.as_slice()).unwrap();
    // These keep the latest ones, and take months to fill.
    let events = std::mem::take(&mut stored.events).len();
    let answered = std::mem::take(&mut stored.answered).len();
    stored.backups.iter_mut().for_each(|backups| backups.jobs.clear());
    let (backups, security, volumes) = (state.backups(), state.security(), state.volumes().values());
    let catalog =
        quoin_cluster_manager::watch::NodeWatch::new(NodeId(1), state.nodes()[&NodeId(1)].disk, false)
            .next(state)
            .unwrap();
    vec![
        ("state, bytes", bytes.len(), AtMost(640 << 10)),
        ("events", events, AtMost(EVENTS_MAX)),
        ("remembered requests", answered, AtMost(ANSWERED_REQUESTS_MAX)),
        ("ended jobs", backups.ended().count(), AtMost(512)),
        ("state without these, bytes", stored.encoded_len(), Level),
        ("pending jobs", backups.pending().len(), AtMost(0)),
        ("unclaimed pins", backups.unclaimed().count(), AtMost(0)),
        ("series", backups.records_from(Default::default()).count(), Level),
        ("accepted heads", stored.backups.unwrap().accepted.len(), Level),
        ("volumes", volumes.len(), Level),
        ("deleted volumes", state.deleted_volumes().count(), AtMost(0)),
        ("snapshots", volumes.map(|volume| volume.snapshots.len()).sum(), Level),
        ("hosts", state.hosts().len(), Level),
        ("gateways", state.gateways().len(), Level),
        ("members", security.members().len(), Level),
        // Nothing says that a disk or a certificate will never be seen again. The three gateways have rejoined.
        ("retired disks", stored.retired_disks.len(), AtMost(disks)),
        ("revoked names", security.trust().revoked.len(), AtMost(disks + 3)),
        ("roster, bytes", catalog.roster.unwrap().encoded_len(), AtMost(1024 + 32 * disks)),
        ("catalog of all volumes, bytes", catalog_bytes(state), Level),
    ]
}

/// What a node stores that has a copy of everything.
fn catalog_bytes(state: &State) -> usize {
    let all = state.nodes().values().flat_map(|node| {
        quoin_cluster_manager::watch::NodeWatch::new(node.id, node.disk, false).next(state).unwrap().volumes
    });
    let sizes: std::collections::BTreeMap<u64, usize> = all.map(|one| (one.id, one.encoded_len())).collect();
    sizes.values().sum()
}

fn of_log(fleet: &Fleet) -> [(&'static str, usize, Limit); 2] {
    let file = fleet.managers.directory(0).open("raft.redb", OpenMode::Existing).unwrap();
    let mut bytes = vec![0; file.len().unwrap() as usize];
    file.read_at(&mut bytes, 0).unwrap();
    let copy = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&copy, &bytes).unwrap();
    let database = redb::Database::open(&copy).unwrap();
    let log =
        database.begin_read().unwrap().open_table(redb::TableDefinition::<u64, &[u8]>::new("log")).unwrap();
    // The managers reserve that much from the start.
    [
        ("raft log, entries", log.len().unwrap() as usize, AtMost(1300)),
        ("its file, bytes", bytes.len(), AtMost(16 << 20)),
    ]
}

/// The least of a few seconds, because orders that are on their way come and go. A leak is there in all of them.
fn leader_memory(cluster: &mut Cluster) -> usize {
    let sizes = (0..5).map(|_| {
        cluster.run(SECOND);
        format!("{:?}", cluster.site.fleet.managers.leader()).len()
    });
    sizes.min().unwrap()
}

fn of_memory(cluster: &Cluster) -> [(&'static str, usize, Limit); 2] {
    let (leader, mover) = (format!("{:?}", cluster.site.fleet.managers.leader()), &cluster.site.movers[0]);
    [
        (
            "gone names that the leader has",
            cluster.gone.iter().filter(|name| leader.contains(*name)).count(),
            AtMost(0),
        ),
        ("mover's memory, as text", format!("{:?} {:?}", mover.core, mover.lookout).len(), Level),
    ]
}

fn of_repository(cluster: &Cluster, state: &State) -> [(&'static str, usize, Limit); 4] {
    let site = &cluster.site;
    let known = state.backups().records_from(Default::default());
    let known: Vec<String> =
        known.map(|one| format!("{}.{}/", site.series.cluster, one.volume_id.0)).collect();
    let heads = objects(site, "heads/");
    let last = heads.iter().filter(|name| !known.iter().any(|series| name.contains(series)));
    let last_heads = last.clone().count();
    let forgotten: BTreeSet<_> = last.map(|name| name.rsplit_once('/').unwrap().0).collect();
    [
        // B1: it hides any head that a paused job still writes.
        ("last heads of forgotten series", last_heads, AtMost(forgotten.len())),
        ("other objects", site.objects.objects.len() - last_heads, Level),
        ("pins", objects(site, "pins/").len(), AtMost(1)),
        ("notices", objects(site, "promotions/").len(), AtMost(0)),
    ]
}

pub(super) fn print(months: &[Figures]) {
    println!("\n{:32}{}", "month", String::from_iter((1..=months.len()).map(|month| format!("{month:9}"))));
    for (row, (name, ..)) in months[0].0.iter().enumerate() {
        println!(
            "{name:32}{}",
            String::from_iter(months.iter().map(|month| format!("{:9}", month.0[row].1)))
        );
    }
}

/// Names the figures that have exceeded their limits.
pub(super) fn complaints(months: &[Figures], full_after: usize) -> Vec<String> {
    let mut complaints = Vec::new();
    for (month, figures) in (1..).zip(months) {
        for (row, &(name, value, limit)) in figures.0.iter().enumerate() {
            let full = months[..full_after].iter().map(|earlier| earlier.0[row].1).max().unwrap();
            let most = match limit {
                Level => full + full / 20,
                AtMost(most) => most,
            };
            complaints
                .extend((value > most).then(|| format!("{name}: {value} in month {month}, above {most}")));
        }
    }
    complaints
}
