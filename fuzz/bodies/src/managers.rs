//! The targets for what the cluster managers read: their log, their snapshots, and the inventories of a rebuild or a
//! recovery.

use crate::messages::edited;
use crate::source::Source;
use prost::Message;
use quoin_api::v1::{self, Catalog, FoundReplica, Inventory, Roster, RosterNode};
use quoin_cluster::rebuild::{Rebuilt, adoption, rebuild};
use quoin_cluster::{Manager, Proposal, RequestId, State, Volume, apply};
use quoin_types::HistoryId;
use std::collections::BTreeSet;
use std::sync::LazyLock;

pub(crate) const SEGMENT_BYTES: u64 = 1 << 20;

/// Three disks. Each has a volume of two segments with a snapshot, and a clone of that. The last disk is behind.
pub(crate) fn valid_inventories() -> Vec<Inventory> {
    let node = |n: u8| RosterNode {
        id: n.into(),
        name: format!("node-{n}"),
        disk: vec![n; 16],
        ..Default::default()
    };
    let (size_bytes, state) = (2 * SEGMENT_BYTES, v1::SnapshotState::Ready.into());
    let volume = |id, name: &str| v1::Volume {
        id,
        name: name.to_owned(),
        size_bytes,
        segment_bytes: SEGMENT_BYTES,
        replicas: 3,
        fewest_voters: 3,
        ..Default::default()
    };
    let snapshot = v1::Snapshot { id: 1, name: "monday".to_owned(), state, size_bytes, ..Default::default() };
    let source = v1::Source { volume: 1, snapshot: 1, size_bytes, ..Default::default() };
    let volumes = vec![
        v1::Volume { snapshots: vec![snapshot], ..volume(1, "db") },
        v1::Volume { source: Some(source), ..volume(2, "clone") },
    ];
    let roster = Some(Roster { nodes: (1..=3).map(node).collect(), ..Default::default() });
    let catalog = Catalog { revision: 10, roster, volumes, ..Default::default() };
    let inventory = |RosterNode { id, name, disk, .. }| {
        let replica = |(volume, segment): (u64, u32)| FoundReplica {
            id: 16 * id + 2 * volume + u64::from(segment),
            volume,
            segment,
            segment_bytes: SEGMENT_BYTES,
            promised_epoch: 2,
            epoch: 2,
            seq: 5 - id / 3,
            snapshots: Vec::from_iter((volume == 1).then_some(1)),
            ..Default::default()
        };
        let replicas = [(1, 0), (1, 1), (2, 0), (2, 1)].map(replica).into();
        let catalog = Some(catalog.clone());
        Inventory { cluster_id: vec![9; 16], disk, name, catalog, replicas, ..Default::default() }
    };
    (1..=3).map(node).map(inventory).collect()
}

/// As `manager rebuild` stores it.
fn recovered(mut state: State) -> State {
    let survivor = Manager { number: 1, address: String::new(), directory: None };
    state.recover(HistoryId([1; 16]), survivor, 0);
    state
}

/// Edits of one inventory, or of its catalog, which then is the newest. The first byte also leaves out other disks.
fn edited_inventories(input: &[u8], mut all: Vec<Inventory>) -> Vec<Inventory> {
    let mut source = Source(input);
    let mode = source.u8().unwrap_or_default();
    all.drain(..usize::from(mode >> 1 & 3).min(2));
    let last = all.last_mut().expect("one is left");
    if mode & 1 == 0 {
        *last = edited("Inventory", last, &mut source);
    } else {
        last.catalog = last.catalog.as_ref().map(|catalog| edited("Catalog", catalog, &mut source));
    }
    all
}

pub(crate) fn inventories(input: &[u8]) {
    let all = edited_inventories(input, valid_inventories());
    let Ok(Rebuilt { state, volumes, .. }) = rebuild(&all, 0) else { return };
    let mut names = BTreeSet::new();
    for volume in state.volumes().values().filter(|volume| !volume.deleting) {
        assert!(names.insert(&volume.name), "two volumes are called {}", volume.name);
        assert!(volumes.iter().any(|found| found.name == volume.name), "the operator is not told of one");
    }
    let stored = recovered(state).encode();
    let read = State::decode(&stored).expect("a manager can start from the rebuilt state");
    assert_eq!(read.encode(), stored);
}

/// The same edits, sent by running nodes to a recovered manager. Their catalogs are newer than its state. A forged id
/// may then belong to two volumes, so the state's invariants are not promised.
pub(crate) fn adoption(input: &[u8]) {
    let mut state = rebuild(&valid_inventories(), 0).expect("they are valid").state;
    let (mut awaited, mut later) = (state.next_adoption(), valid_inventories());
    (awaited.lost, awaited.accepts_loss) = (later.iter().map(|one| one.name.clone()).collect(), true);
    for catalog in later.iter_mut().filter_map(|one| one.catalog.as_mut()) {
        catalog.revision = state.revision() + 1;
        catalog.volumes[1].name = "renamed".to_owned();
    }
    state = recovered(state);
    state.await_adoption(awaited.clone());
    let mut all = edited_inventories(input, later);
    all.retain(adoption::is_usable);
    let describe = |volume: &Volume| {
        let valid = valid_inventories().remove(0).catalog.expect("each has one");
        valid.volumes.into_iter().find(|one| one.id == volume.id.0).expect("the state was made from these")
    };
    let Ok(plan) = adoption::plan(&state, &awaited, &all, describe) else { return };
    let (request, command) = (RequestId([1; 16]), plan.command.into());
    let proposal = Proposal { request, unix_ms: 0, elapsed_ms: 0, actor: String::new(), command };
    let logged = Proposal::decode(&proposal.encode()).expect("the other managers can read the command");
    apply(&mut state, &logged.command).expect("the plan fits its state");
    assert!(input.len() > 1 || state.volumes().values().any(|volume| volume.name == "renamed"));
    State::decode(&state.encode()).expect("a manager can start from the state");
}

/// A snapshot with its volumes in the head, where edits reach them.
static VALID_STATE: LazyLock<v1::StateSnapshot> = LazyLock::new(|| {
    let state = recovered(rebuild(&valid_inventories(), 0).expect("they are valid").state);
    state.check_invariants();
    let mut snapshot = v1::StateSnapshot::decode(&*state.encode()).expect("its own bytes");
    let records = std::mem::take(&mut snapshot.records).into_iter();
    snapshot.volumes = records.map(|record| Message::decode(&*record).expect("its own bytes")).collect();
    assert_eq!(snapshot.volumes.len(), 2);
    snapshot
});

/// Any bytes as a snapshot of the state, or edits of a valid one.
pub(crate) fn state(input: &[u8]) {
    let Some(bytes) = raw_or_edited("StateSnapshot", &*VALID_STATE, input) else { return };
    let Ok(state) = State::decode(&bytes) else { return };
    let stored = state.encode();
    let read = State::decode(&stored).expect("a manager can read its own snapshot");
    assert_eq!(read.encode(), stored);
}

/// Any bytes as an entry of the log, or any command with any fields.
pub(crate) fn command(input: &[u8]) {
    let empty = v1::Proposal { request_id: vec![1; 16], ..Default::default() };
    let Some(bytes) = raw_or_edited("Proposal", &empty, input) else { return };
    let Ok(proposal) = Proposal::decode(&bytes) else { return };
    proposal.command.needs();
    let read = Proposal::decode(&proposal.encode()).expect("a manager can read its own command");
    assert_eq!(read, proposal);
}

fn raw_or_edited<M: Message + Default>(name: &str, valid: &M, input: &[u8]) -> Option<Vec<u8>> {
    let mut source = Source(input);
    Some(match source.pick(8)? {
        0 => source.0.to_vec(),
        _ => edited(name, valid, &mut source).encode_to_vec(),
    })
}
