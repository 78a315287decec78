//! What the shipped managers do by themselves, with their default settings, as machines come and go.

mod adoption;
mod age;
mod answers;
mod backup_policies;
mod backups;
mod balance;
mod bin;
mod causes;
mod clocks;
mod clones;
mod cluster_drill;
mod cluster_name;
mod consensus;
mod delays;
mod deletion;
mod destruction;
mod disasters;
mod disk_errors;
mod drills;
mod encryption;
mod enrollment;
mod events;
mod every_request;
mod expiry;
mod forecasts;
mod gateway_events;
mod gateways;
mod groups;
mod identities;
mod imports;
mod inquiries;
mod iscsi;
mod key_files;
mod limits;
mod lineage;
mod listing;
mod locate;
mod losses;
mod maintenance;
mod managers;
mod member;
mod mounts;
mod mover_health;
mod movers;
mod nodes;
mod outages;
mod pairs;
mod pauses;
mod placement;
mod policies;
mod policy_runs;
mod pools;
mod publications;
mod read_back;
mod refill;
mod renaming;
mod repair;
mod reserve;
mod restore_checks;
mod restores;
mod retention;
mod rollback;
mod safety;
mod series;
mod shared_filesystems;
mod shutdowns;
mod sizes;
mod space;
mod standby_groups;
mod standbys;
mod starts;
mod status;
mod turns;
mod usage;
mod useless;
mod versions;
mod warnings;
mod withdrawals;
mod witness;
mod world;
mod zones;

use quoin_api::v1;
use quoin_cluster::{Reason, Replica, Segment};
use quoin_cluster_manager::member::{Refused, Reply, Request};
use quoin_disk::MemDir;
use quoin_fleet::{Fleet, Layout};
use quoin_types::NodeId;
use std::collections::BTreeSet;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

/// Each node has 16 copies, which take 40 % of its disk.
const USUAL: Layout = Layout {
    nodes: 12,
    zones: 3,
    gateways: 3,
    volumes: 16,
    attached: 8,
    segments: 4,
    capacity_bytes: 640 << 30,
    copy_bytes: 16 << 30,
    copy_time: Duration::from_secs(10),
    replace_after: Duration::from_secs(600),
    checks_watches: true,
};

fn start(layout: Layout) -> Fleet {
    let directory = MemDir::new();
    layout.write(&directory);
    let mut fleet = Fleet::open(layout, Box::new(directory));
    fleet.until(MINUTE, is_healthy);
    (0..2).for_each(|_| fleet.add_manager(Box::new(MemDir::new())));
    fleet
}

/// Also checks that the brief status, which examines few volumes, agrees with the whole one.
fn is_healthy(fleet: &Fleet) -> bool {
    let (brief, whole) = (fleet.status(true), fleet.status(false));
    assert_eq!(brief.healthy, whole.healthy, "{:?}, but {:?}", brief.problems, whole.problems);
    let is_shortened = brief.problems.iter().any(|problem| problem.contains(" more "));
    assert!(
        is_shortened || brief.problems.len() == whole.problems.len(),
        "{:?}, but {:?}",
        brief.problems,
        whole.problems
    );
    whole.healthy
}

fn is_at_rest(fleet: &Fleet) -> bool {
    is_healthy(fleet) && fleet.state().tended_volumes().next().is_none()
}

#[track_caller]
fn assert_says(fleet: &Fleet, words: &str) {
    let problems = fleet.status(true).problems;
    assert!(problems.iter().any(|problem| problem.contains(words)), "{problems:#?}");
}

fn segments(fleet: &Fleet) -> Vec<Segment> {
    fleet.state().volumes().values().flat_map(|volume| volume.segments.clone()).collect()
}

fn made_for(fleet: &Fleet, reason: Reason) -> Vec<Replica> {
    segments(fleet)
        .iter()
        .flat_map(Segment::next_voters)
        .filter(|replica| replica.reason == reason)
        .cloned()
        .collect()
}

/// The id of the node with this number. For nodes that were added later, the two differ.
fn id_of(fleet: &Fleet, node: u64) -> NodeId {
    fleet.state().node_named(&format!("node-{node}")).map_or(NodeId(node), |known| known.id)
}

fn copies_on(fleet: &Fleet, node: u64) -> usize {
    fleet.state().needed_count_on(id_of(fleet, node))
}

/// Rises with every copy that is begun.
fn copies_begun(fleet: &Fleet) -> usize {
    fleet.state().counters().replica as usize
}

#[track_caller]
fn assert_in_three_zones(fleet: &Fleet) {
    let (segments, state) = (segments(fleet), fleet.state());
    for segment in segments {
        let zones: BTreeSet<_> =
            segment.next_voters().map(|replica| &state.nodes()[&replica.node].zone).collect();
        assert!(zones.len() == 3 && segment.voters().count() >= 3, "{segment:?}");
    }
}

fn set_mode(fleet: &mut Fleet, node: u64, mode: v1::NodeMode) {
    fleet
        .ask(&Request::SetNodeMode(v1::SetNodeModeRequest { name: node.to_string(), mode: mode.into() }))
        .unwrap();
}

/// Creates a volume of four segments.
fn create(
    fleet: &mut Fleet,
    name: &str,
    replicas: u32,
    placement: Option<v1::Placement>,
) -> Result<Reply, Refused> {
    fleet.ask(&Request::CreateVolume(v1::CreateVolumeRequest {
        name: name.to_owned(),
        size_bytes: 64 << 30,
        replicas,
        placement,
        ..Default::default()
    }))
}

fn change_leader(fleet: &mut Fleet) {
    fleet.ask(&Request::TransferLeader(v1::TransferLeaderRequest { from: 0, to: 2 })).unwrap();
    assert!(fleet.managers.members()[1].leads());
}
