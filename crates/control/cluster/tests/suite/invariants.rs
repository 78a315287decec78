//! What must hold after any commands in any order.

use crate::support::{in_old_format, initialised_with, step};
use proptest::prelude::*;
use quoin_cluster::commands::Attach;
use quoin_cluster::{
    ClusterTime, Command, Format, Health, Outcome, Proposal, ReplicaState, RequestId, Segment, SnapshotState,
    State, apply, apply_proposal,
};
use quoin_types::{
    Epoch, GatewayId, Generation, NodeId, Purpose, ReplicaId, ReplicaRole, SegmentId, SnapshotId, VolumeId,
    joint,
};
use std::collections::{BTreeMap, BTreeSet};

/// The members of a configuration with their roles.
type Configuration = Vec<(ReplicaId, ReplicaRole)>;

/// What is remembered of earlier states, to compare later ones with.
#[derive(Default)]
struct History {
    epochs: BTreeMap<VolumeId, Epoch>,
    given_epochs: BTreeSet<(VolumeId, Epoch)>,
    replicas: BTreeMap<ReplicaId, (u64, [u8; 16], ReplicaState)>,
    starts: BTreeMap<[u8; 16], u64>,
    sizes: BTreeMap<VolumeId, u64>,
    healths: BTreeMap<NodeId, Health>,
    time: ClusterTime,
    configurations: BTreeMap<SegmentId, (Generation, Configuration)>,
    snapshots: BTreeMap<SnapshotId, (VolumeId, String, SnapshotState)>,
    snapshots_gone: BTreeSet<SnapshotId>,
    runs: BTreeMap<VolumeId, Vec<Given>>,
    revision: u64,
    ids_max: [u64; 4],
}

/// An attachment that a volume had.
struct Given {
    gateway: GatewayId,
    epoch: Epoch,
    purpose: Purpose,
    lossy: bool,
}

impl History {
    fn check(&mut self, state: &State, command: &Command, outcome: Option<Outcome>) {
        if let Some(Outcome::Attached { volume, epoch, .. }) = outcome {
            assert!(self.given_epochs.insert((volume, epoch)), "epoch {epoch} was given twice");
        }
        for volume in state.volumes().values() {
            let known = self.epochs.insert(volume.id, volume.epoch).unwrap_or_default();
            assert!(volume.epoch >= known, "an epoch fell");

            let size = self.sizes.insert(volume.id, volume.size_bytes).unwrap_or(0);
            assert!(volume.size_bytes >= size, "a volume shrank");
        }
        state.check_invariants();
        self.check_runs(state);
        self.check_replicas(state);
        self.check_configurations(state, command);
        self.check_snapshots(state);
        for node in state.nodes().values() {
            let known = self.starts.insert(node.disk.0, node.start_count).unwrap_or(0);
            assert!(node.start_count >= known, "a start count fell");
        }
        self.check_healths(state);
        let counters = state.counters();
        let ids = [counters.volume, counters.replica, counters.node, counters.snapshot];
        assert!(ids.iter().zip(&self.ids_max).all(|(now, before)| now >= before));
        self.ids_max = ids;
        assert_eq!(state.revision(), self.revision + u64::from(outcome.is_some()));
        self.revision = state.revision();
    }

    fn check_healths(&mut self, state: &State) {
        assert!(state.time() >= self.time, "time went back");
        self.time = state.time();
        for node in state.nodes().values() {
            let known = self.healths.insert(node.id, node.health).and_then(Health::absence);
            let (Some(absence), since) = (node.health.absence(), known.map(|known| known.since)) else {
                continue;
            };

            assert!(since.is_none_or(|since| absence.since >= since), "an absence began earlier than before");
        }
    }

    /// Rule C1: one step and one generation at a time, and every majority of a configuration shares a voter with every
    /// majority of the next.
    fn check_configurations(&mut self, state: &State, command: &Command) {
        for volume in state.volumes().values().filter(|volume| !volume.deleting) {
            for (index, segment) in (0..).zip(&volume.segments) {
                let id = SegmentId { volume: volume.id, index };
                let now = configuration(segment);

                let next = (segment.generation, now.clone());
                let Some((generation, before)) = self.configurations.insert(id, next) else { continue };
                if segment.generation == generation {
                    assert_eq!(before, now, "a configuration changed under its generation");
                    continue;
                }
                assert_eq!(segment.generation, generation.next(), "a generation fell, or two steps at once");
                match command {
                    // Rule C3 requires a proof instead.
                    Command::Shrink(_) => {
                        assert_eq!(voters(&before).len(), 2);
                        assert!(voters(&before).is_superset(&voters(&now)) && voters(&now).len() == 1);
                    }
                    // Nobody has used this configuration, and nobody can yet.
                    Command::RegisterNode(_) | Command::RemoveNode(_)
                        if index as usize >= volume.usable_segments().len() =>
                    {
                        assert_eq!(voters(&before).len(), voters(&now).len());
                    }
                    _ => assert!(majorities_meet(&before, &now), "{before:?} and {now:?} can be split"),
                }
            }
        }
    }

    /// A simple model of `Volume::run`: it searches all attachments that the volume ever had.
    fn check_runs(&mut self, state: &State) {
        for volume in state.volumes().values() {
            let Some(now) = &volume.attachment else {
                assert_eq!(volume.unbroken_since(), None);
                continue;
            };
            let given = self.runs.entry(volume.id).or_default();
            if given.last().is_none_or(|last| last.epoch != now.epoch) {
                let (gateway, epoch, purpose) = (now.gateway.clone(), now.epoch, now.purpose);
                given.push(Given { gateway, epoch, purpose, lossy: false });
            }
            given.last_mut().expect("just pushed").lossy = now.lossy;
            let mut unbroken = BTreeSet::new();
            for back in given.iter().rev() {
                if !back.purpose.is_steward() && back.gateway != now.gateway {
                    break;
                }
                unbroken.extend((!back.purpose.is_steward()).then_some(back.epoch));
                if back.lossy {
                    break;
                }
            }
            let served = given.iter().filter(|given| !given.purpose.is_steward()).map(|given| given.epoch);
            match volume.unbroken_since() {
                None => assert!(now.purpose.is_steward()),
                Some(since) => {
                    assert!(!now.purpose.is_steward());
                    assert_eq!(served.filter(|epoch| *epoch >= since).collect::<BTreeSet<_>>(), unbroken);
                }
            }
        }
    }

    fn check_snapshots(&mut self, state: &State) {
        let mut there = BTreeSet::new();
        for volume in state.volumes().values() {
            for snapshot in &volume.snapshots {
                there.insert(snapshot.id);
                assert!(!self.snapshots_gone.contains(&snapshot.id), "a snapshot came back");
                let now = (volume.id, snapshot.name.clone(), snapshot.state);
                let before = self.snapshots.insert(snapshot.id, now.clone()).unwrap_or_else(|| now.clone());
                assert_eq!((before.0, before.1), (now.0, now.1), "an id of a snapshot was given twice");
                assert!(snapshot.state == SnapshotState::Ready || before.2 == SnapshotState::Taking);
            }
        }
        let gone = self.snapshots.keys().filter(|id| !there.contains(id));
        self.snapshots_gone.extend(gone);
    }

    fn check_replicas(&mut self, state: &State) {
        for volume in state.volumes().values() {
            for (.., replica) in volume.replicas() {
                let now = (replica.node.0, replica.disk.0, replica.state);
                let before = self.replicas.insert(replica.id, now).unwrap_or_else(|| {
                    let there = state.nodes()[&replica.node].health.is_online();
                    assert!(there, "a replica was placed on a node that is unreachable");
                    now
                });
                assert_eq!((before.0, before.1), (now.0, now.1), "a replica moved under its id");
                assert!(now.2 >= before.2, "a replica went back to an earlier state");
            }
        }
    }
}

fn configuration(segment: &Segment) -> Configuration {
    let mut members: Configuration = segment.members().map(|(replica, role)| (replica.id, role)).collect();
    members.sort_unstable();
    members
}

fn voters(of: &Configuration) -> BTreeSet<ReplicaId> {
    of.iter().filter(|(_, role)| role.votes()).map(|(id, _)| *id).collect()
}

/// Tries all subsets.
fn majorities_meet(one: &Configuration, other: &Configuration) -> bool {
    let majorities = |of: &Configuration| -> Vec<BTreeSet<ReplicaId>> {
        let subset = |bits: u32| -> BTreeSet<ReplicaId> {
            let chosen = of.iter().enumerate().filter(|(index, _)| bits >> index & 1 == 1);
            chosen.map(|(_, (id, _))| *id).collect()
        };
        let subsets = (0..1_u32 << of.len()).map(subset);
        subsets.filter(|ids| joint::is_majority(of, |m| m.1, |m| ids.contains(&m.0))).collect()
    };
    let others = majorities(other);
    majorities(one).iter().all(|majority| others.iter().all(|other| !majority.is_disjoint(other)))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn invariants_hold_and_members_agree(
        steps in prop::collection::vec(step(), 1..120),
        is_replayed in prop::bool::weighted(0.25),
    ) {
        let first = || if is_replayed { in_old_format(Format::V4, 4) } else { initialised_with(4) };
        let mut state = first();
        let mut other = first();
        let mut history = History { revision: state.revision(), ..History::default() };
        for (index, step) in steps.into_iter().enumerate() {
            let command = step.command(&state);
            let steward = matches!(command, Command::AssignSteward(_));
            let attached: Vec<_> = state.volumes().values().map(|v| (v.id, v.attachment.clone())).collect();
            let request = RequestId((index as u128).to_be_bytes());
            let proposal = Proposal { request, unix_ms: 0, elapsed_ms: 0, actor: String::new(), command };
            let before = state.encode();
            let result = apply_proposal(&mut state, &proposal);
            history.check(&state, &proposal.command, result.as_ref().ok().copied());
            if let (true, Ok(Outcome::Attached { volume, .. })) = (steward, &result) {
                let before = attached.iter().find(|(id, _)| id == volume).and_then(|(_, at)| at.as_ref());
                prop_assert!(before.is_none_or(|at| at.purpose.is_steward()), "a steward took a real attachment's place");
            }
            if result.is_err() {
                prop_assert_eq!(&before, &state.encode(), "a refused command changed something");
            } else {
                // A repeated request gets the same answer and changes nothing.
                let after = state.encode();
                prop_assert_eq!(&apply_proposal(&mut state, &proposal), &result);
                prop_assert_eq!(after, state.encode());
            }
            // Another member gets the log entry as bytes and the state as a snapshot.
            let decoded = Proposal::decode(&proposal.encode()).unwrap();
            prop_assert_eq!(&decoded, &proposal);
            other = State::decode(&other.encode()).unwrap();
            prop_assert_eq!(apply_proposal(&mut other, &decoded), result);
            prop_assert_eq!(&other, &state);
        }
    }

    #[test]
    fn garbage_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        let _ = Proposal::decode(&bytes);
        let _ = State::decode(&bytes);
    }
}

#[test]
fn a_command_of_a_later_version_is_refused() {
    // A proposal with a request id and field 99, which no version has yet.
    let mut bytes = vec![0x0a, 16];
    bytes.extend([1; 16]);
    bytes.extend([0x9a, 0x06, 0]);
    let error = Proposal::decode(&bytes).unwrap_err();
    assert!(error.to_string().contains("later version"), "{error}");
}

#[test]
fn a_refused_command_can_be_repeated() {
    let mut state = initialised_with(3);
    let attach = Command::Attach(Attach {
        volume: "none".to_owned(),
        gateway: GatewayId("gw".to_owned()),
        instance: quoin_types::InstanceId([1; 16]),
        expected_epoch: Epoch::ZERO,
        knows_sources: false,
    });
    assert!(apply(&mut state, &attach).is_err());
    assert!(apply(&mut state, &attach).is_err());
}
