//! States that earlier releases have left, roles of the last release, and roles that are too old.

use crate::*;
use prost::Message as _;
use quoin_cluster::commands::{RaiseFormat, RegisterNode, Upgrade};
use quoin_cluster::{Command, Format, apply};
use quoin_cluster_manager::member::Answer;
use quoin_disk::OsDir;
use quoin_types::{DirectoryId, DiskId, HistoryId};
use raft::eraftpb::{ConfState, HardState, Snapshot, SnapshotMetadata};
use std::path::Path;

const SMALL: Layout = Layout { nodes: 3, volumes: 2, attached: 1, segments: 1, ..USUAL };
const HISTORY: HistoryId = HistoryId([9; 16]);

/// The directory of one of three managers, with a state in this format as the snapshot at index 1 of term 1.
fn old_directory(root: &Path, number: u8, format: Format) -> Box<OsDir> {
    let (mut state, mut values) = (SMALL.older_state(), Vec::new());
    if format > Format::V4 {
        let directories = (1..=3).map(|id: u8| (id.into(), DirectoryId([id; 16]))).collect();
        apply(&mut state, &Upgrade { history: HISTORY, directories }.into()).unwrap();
        apply(&mut state, &RaiseFormat { format, members: [1, 2, 3].into() }.into()).unwrap();
        let identity = v1::ManagerIdentity {
            directory: vec![number; 16],
            number: number.into(),
            member: number.into(),
            history: HISTORY.0.to_vec(),
            ..Default::default()
        };
        values.push(("identity", identity.encode_to_vec()));
    }
    let conf_state = Some(ConfState { voters: vec![1, 2, 3], ..Default::default() });
    let metadata = Some(SnapshotMetadata { conf_state, index: 1, term: 1 });
    values.extend([
        ("format", b"1".to_vec()),
        ("hard_state", HardState { term: 1, vote: 0, commit: 1 }.encode_to_vec()),
        ("snapshot", Snapshot { data: state.encode(), metadata }.encode_to_vec()),
        ("compacted", 1_u64.to_le_bytes().repeat(2)),
    ]);
    let path = root.join(number.to_string());
    std::fs::create_dir(&path).unwrap();
    let database = redb::Database::create(path.join("raft.redb")).unwrap();
    let transaction = database.begin_write().unwrap();
    for (key, value) in values {
        let mut meta = transaction.open_table(redb::TableDefinition::<&str, &[u8]>::new("meta")).unwrap();
        meta.insert(key, value.as_slice()).unwrap();
    }
    transaction.commit().unwrap();
    Box::new(OsDir::open(&path).unwrap())
}

/// Starts the first so many of three managers on old directories.
fn upgraded(root: &Path, format: Format, count: u8) -> Fleet {
    let mut fleet = Fleet::open(SMALL, old_directory(root, 1, format));
    for number in 2..=count {
        fleet.managers.add(old_directory(root, number, format));
    }
    fleet
}

fn members(fleet: &Fleet) -> Vec<u64> {
    fleet.state().managers().keys().copied().collect()
}

fn do_all_agree(fleet: &Fleet) -> bool {
    fleet.managers.leader().has_confirmed_members()
        && fleet.managers.members().iter().all(|member| *member.state() == *fleet.state())
}

fn refusal_of(peer: &str, version: &str) -> String {
    format!(
        "{peer} runs {version}, which is too old for this cluster: upgrade it to 0.5.0 first, or stop the whole \
         cluster and upgrade everything at once"
    )
}

#[test]
fn a_leader_raises_an_old_state_before_it_answers() {
    for format in [Format::V4, Format::V5, Format::V6, Format::V7, Format::V8] {
        let root = tempfile::tempdir().unwrap();
        let mut fleet = upgraded(root.path(), format, 3);
        let volumes = fleet.state().volumes().clone();
        assert!(!fleet.state().is_raised());
        // The messages take time, so that the steps can be seen.
        fleet.managers.network.faults.delay_ms = 200;
        fleet.until(MINUTE, |fleet| fleet.managers.leader().leads());
        assert!(fleet.state().format() >= Format::BASE && fleet.state().is_raised(), "{format:?}");
        assert_eq!(*fleet.state().volumes(), volumes);

        fleet.managers.network.faults.delay_ms = 0;
        fleet.until(MINUTE, |fleet| is_healthy(fleet) && do_all_agree(fleet));
        assert_eq!(fleet.state().format(), Format::NEWEST);
        assert_eq!(members(&fleet), [1, 2, 3], "nobody had to be readmitted");
        assert!(fleet.gateways[0].view().naming.is_some());
        fleet.call(lineage::cloning("test", "volume-2")).unwrap();
    }
}

#[test]
fn a_majority_serves_from_an_old_state_and_the_last_manager_follows() {
    // Format 4 knows no directories, so there it comes back as a new member.
    for (format, expected) in [(Format::V4, [1, 2, 4]), (Format::V5, [1, 2, 3]), (Format::V7, [1, 2, 3])] {
        let root = tempfile::tempdir().unwrap();
        let mut fleet = upgraded(root.path(), format, 2);
        fleet.until(MINUTE, |fleet| fleet.managers.leader().leads() && is_healthy(fleet));
        create(&mut fleet, "new", 3, None).unwrap();

        fleet.managers.add(old_directory(root.path(), 3, format));
        fleet.until(MINUTE, |fleet| members(fleet) == expected && do_all_agree(fleet));
        fleet.managers.network.lose(1);
        fleet.until(MINUTE, |fleet| fleet.managers.leader().leads() && is_healthy(fleet));
        create(&mut fleet, "next", 3, None).unwrap();
        assert_eq!(fleet.state().volumes().len(), 4, "{format:?}");
    }
}

#[test]
fn a_manager_among_old_ones_changes_nothing_and_says_why() {
    let root = tempfile::tempdir().unwrap();
    let mut fleet = upgraded(root.path(), Format::V7, 1);
    fleet.managers.network.versions = [(2, "0.4.0+81f4ca6e"), (3, "")].into();
    for number in [2, 3] {
        fleet.managers.add(old_directory(root.path(), number, Format::V7));
    }
    let before = fleet.state().clone();
    fleet.run(MINUTE);
    let first = fleet.managers.members()[0];
    assert_eq!((first.term(), first.applied_index(), &*first.state()), (1, 1, &before));

    let network = &mut fleet.managers.network;
    let id = network.request_id();
    let ticket = network.request(1, id, v1::ListManagersRequest {}.into()).unwrap();
    network.advance(1);
    let Some(Answer::Reply(Reply::ListManagers(list))) = network.answers.remove(&ticket) else { panic!() };
    assert_eq!(list.managers[1].detail, refusal_of("the manager at manager-2:1", "version 0.4.0"));
    assert_eq!(list.managers[2].detail, refusal_of("the manager at manager-3:1", "a version before 0.5.0"));

    fleet.managers.network.versions.insert(2, "0.5.0+d345549f");
    fleet.managers.restart(1);
    fleet.until(MINUTE, |fleet| fleet.managers.leader().leads());
    fleet.run(10 * SECOND);
    assert_eq!(*fleet.managers.members()[2].state(), before, "the old one gets no entries");
    let problems = fleet.call(v1::GetStatusRequest { brief: true }).unwrap().problems;
    assert!(problems.iter().any(|line| line.contains("manager-3:1 runs a version before")), "{problems:?}");
}

#[test]
fn an_old_manager_is_not_added() {
    let mut fleet = start(SMALL);
    fleet.managers.network.versions.insert(4, "0.4.0");
    let mut config = fleet.managers.network.config(4, quoin_fleet::network::peers(4));
    config.join_only = true;
    fleet.managers.network.start(4, config, &MemDir::new());
    let before = members(&fleet);
    let refused = fleet.call(v1::AddManagerRequest { id: 4, address: "manager-4:1".into() }).unwrap_err();
    assert_eq!(refused.message, refusal_of("the manager at manager-4:1", "version 0.4.0"));
    assert_eq!(members(&fleet), before);
}

#[test]
fn an_old_storage_node_is_refused_even_if_earlier_managers_have_registered_it() {
    let mut fleet = start(SMALL);
    let cluster_id = fleet.state().cluster_id().unwrap();
    let (name, disk) = ("old".to_owned(), DiskId([9; 16]));
    let request = |version: &str, start_count| v1::RegisterNodeRequest {
        cluster_id: cluster_id.0.to_vec(),
        name: name.clone(),
        disk: disk.0.to_vec(),
        start_count,
        version: version.to_owned(),
        ..Default::default()
    };
    let refused = fleet.call(request("0.4.0+81f4ca6e", 1)).unwrap_err();
    assert_eq!((refused.code, refused.message), ("too_old", refusal_of("storage node old", "version 0.4.0")));
    assert!(fleet.state().node_named("old").is_none());
    assert_says(&fleet, "storage node old is refused: storage node old runs version 0.4.0");

    let version = "0.4.0".to_owned();
    let earlier =
        RegisterNode { cluster_id, name: name.clone(), disk, start_count: 1, version, ..Default::default() };
    fleet.call(Command::from(earlier)).unwrap();
    let node = fleet.state().node_named("old").unwrap().id.0;
    let heartbeat = |start_count, disk_format| v1::NodeHeartbeatRequest {
        node,
        disk: disk.0.to_vec(),
        start_count,
        disk_format,
        ..Default::default()
    };
    let reply = fleet.call(heartbeat(1, 3)).unwrap();
    assert_eq!((reply.known, reply.disk_format), (false, 0), "it has to register again");

    // A node of 0.5.0 only raises the format of its disk when it is told to.
    assert!(fleet.call(request("0.5.0+d345549f", 2)).unwrap().knows_pools);
    let reply = fleet.call(heartbeat(2, 2)).unwrap();
    assert_eq!((reply.known, reply.disk_format), (true, 5));
}

#[test]
fn a_gateway_that_names_its_version_only_in_heartbeats_is_judged_by_those() {
    let mut fleet = start(SMALL);
    for (index, version) in ["0.4.0+81f4ca6e", "0.5.0+d345549f"].into_iter().enumerate() {
        let gateway = fleet.add_gateway(&format!("new-{index}"));
        gateway.set_version(version);
        let Request::Attach(attach) = gateway.attach("volume-2") else { unreachable!() };
        // The leader has had no heartbeat yet.
        let attached = fleet.call(v1::AttachRequest { version: String::new(), ..attach });
        let refusal = (index == 0).then(|| refusal_of("gateway new-0", "version 0.4.0"));
        assert_eq!(attached.err().map(|refused| refused.message), refusal);
        assert_eq!(lineage::named(&fleet, "volume-2").attachment.is_some(), index == 1);
    }
    assert_says(&fleet, "gateway new-0 is refused: gateway new-0 runs version 0.4.0");
    assert!(fleet.status(true).gateways.iter().all(|gateway| gateway.id != "new-0"));

    let heartbeat =
        v1::GatewayHeartbeatRequest { gateway: "first".into(), instance: vec![7; 16], ..Default::default() };
    let reply = fleet.call(heartbeat).unwrap();
    assert_eq!((reply.known, reply.refused), (false, refusal_of("gateway first", "a version before 0.5.0")));
}

#[test]
fn an_old_mover_is_refused() {
    let mut fleet = start(SMALL);
    let heartbeat = |last: v1::BackupTaskKind| v1::MoverHeartbeatRequest {
        name: "mover".into(),
        instance: vec![7; 16],
        kinds: vec![v1::BackupTaskKind::BackUp.into(), last.into()],
        ..Default::default()
    };
    let refused = fleet.call(heartbeat(v1::BackupTaskKind::Expire)).unwrap_err();
    assert_eq!(refused.message, refusal_of("mover mover", "a version before 0.5.0"));
    assert_eq!(fleet.status(true).movers, []);
    assert!(fleet.call(heartbeat(v1::BackupTaskKind::Withdrawal)).unwrap().known);
}

#[test]
fn the_newest_format_of_disks_waits_for_all_roles_and_then_shuts_older_ones_out() {
    const OLD: &str = "0.5.0+d345549f";
    let mut fleet = start(SMALL);
    let heartbeat = |version: &str| v1::GatewayHeartbeatRequest {
        gateway: "late".into(),
        instance: vec![7; 16],
        version: version.into(),
        ..Default::default()
    };
    let allowed = |fleet: &mut Fleet, version: &str| {
        for _ in 0..10 {
            fleet.call(heartbeat(version)).unwrap();
            fleet.run(Duration::from_secs(1));
        }
        fleet.call(heartbeat(version)).unwrap().disk_format
    };
    assert_eq!(allowed(&mut fleet, OLD), 0);
    assert_eq!(allowed(&mut fleet, quoin_fleet::VERSION), 6);
    assert_eq!(allowed(&mut fleet, OLD), 0, "a role can go back while no disk has the format");

    let cluster_id = fleet.state().cluster_id().unwrap().0.to_vec();
    let node = |version: &str, start_count| v1::RegisterNodeRequest {
        cluster_id: cluster_id.clone(),
        name: "late".into(),
        disk: vec![9; 16],
        start_count,
        version: version.into(),
        ..Default::default()
    };
    fleet.call(node(OLD, 1)).unwrap();
    assert_eq!(allowed(&mut fleet, quoin_fleet::VERSION), 0, "an old node counts even if it is down");

    fleet.nodes[0].disk_format = 6;
    assert_eq!(allowed(&mut fleet, quoin_fleet::VERSION), 6);
    let refusal = |role| {
        format!(
            "{role} late is too old for this cluster, whose disks have a newer format: upgrade it to 0.6.0 or later"
        )
    };
    assert_eq!(fleet.call(heartbeat(OLD)).unwrap().refused, refusal("gateway"));
    assert_eq!(fleet.call(node(OLD, 2)).unwrap_err().message, refusal("storage node"));
    let kinds = vec![v1::BackupTaskKind::Withdrawal.into()];
    let mover =
        v1::MoverHeartbeatRequest { name: "late".into(), instance: vec![8; 16], kinds, ..Default::default() };
    assert_eq!(fleet.call(mover).unwrap_err().message, refusal("mover"));
}
