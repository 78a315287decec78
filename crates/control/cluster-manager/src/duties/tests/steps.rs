//! A leader that completes changes, snapshots and stewardships. The reports of gateways are made up.

use super::*;
use quoin_api::v1;
use quoin_cluster::commands::{
    Attach, BeginChange, BeginSnapshot, ChangeHealth, CommitSnapshot, CreateVolume, Detach, EnterJoint,
    FinishChange, RegisterNode, ReportReplicas, ResizeVolume, Shrink,
};
use quoin_cluster::{
    Candidate, Cause, Command, HealthChange, ReplicaState, SegmentAt, SegmentChange, State, Volume,
    VolumeSettings, apply,
};
use quoin_types::{ClusterId, DiskId, Epoch, InstanceId, ReplicaId, ReplicaRole, SnapshotId};

fn gateway(name: &str) -> GatewayId {
    GatewayId(name.to_owned())
}

fn process(number: u8) -> InstanceId {
    InstanceId([number; 16])
}

/// A leader, five nodes, and the volume `v` of two segments.
pub(super) struct Leader {
    pub(super) state: State,
    pub(super) live: Live,
    pub(super) duties: Duties,
}

impl Leader {
    pub(super) fn of(replicas: u32, min_replicas: Option<u32>) -> Self {
        let (live, duties) = (Live::new(SECOND, at(100), ClusterTime::ZERO), Duties::new(10 * SECOND));
        let cluster_id = ClusterId([9; 16]);
        let mut leader = Self {
            state: State::found(cluster_id, Default::default(), BTreeMap::new(), Default::default()),
            live,
            duties,
        };
        for number in 1..=5_u8 {
            let (name, disk) = (format!("node-{number}"), DiskId([number; 16]));
            let node = RegisterNode { cluster_id, name, disk, start_count: 1, ..RegisterNode::default() };
            leader.apply(&Command::RegisterNode(node));
        }
        let node = |number| Candidate { node: NodeId(number), free_bytes: 1 << 40, replicas_max: None };
        leader.apply(&Command::CreateVolume(CreateVolume {
            name: "v".to_owned(),
            size_bytes: 2 * 65536,
            segment_bytes: 65536,
            candidates: (1..=u64::from(replicas)).map(node).collect(),
            settings: VolumeSettings { replicas, min_replicas, ..Default::default() },
            ..Default::default()
        }));
        leader.settle();
        for node in leader.state.nodes().values() {
            leader.live.record_node_report(node, NodeReport::default());
        }
        leader
    }

    pub(super) fn apply(&mut self, command: &Command) {
        apply(&mut self.state, command).unwrap();
    }

    /// Every node reports that it has created and dropped everything.
    pub(super) fn settle(&mut self) {
        for node in self.state.nodes().values().map(|node| (node.id, node.disk)).collect::<Vec<_>>() {
            let here = |wanted| {
                let replicas = self.state.replicas_on(node.0).filter(|(.., replica)| replica.state == wanted);
                replicas.map(|(.., replica)| replica.id).collect::<Vec<ReplicaId>>()
            };
            let (created, dropped) = (here(ReplicaState::Creating), here(ReplicaState::Dropping));
            self.apply(&Command::ReportReplicas(ReportReplicas {
                node: node.0,
                disk: node.1,
                created,
                dropped,
            }));
        }
    }

    pub(super) fn volume(&self) -> &Volume {
        self.state.volume_named("v").unwrap()
    }

    pub(super) fn attach(&mut self, name: &str, number: u8, second: u32) {
        let id = self.volume().id;
        advance(&mut self.live, second).attaching(id, gateway(name));
        let (gateway, instance, expected_epoch) = (gateway(name), process(number), self.volume().epoch);
        self.apply(&Command::Attach(Attach {
            volume: "v".to_owned(),
            gateway,
            instance,
            expected_epoch,
            knows_sources: false,
        }));
    }

    pub(super) fn detach(&mut self, name: &str, clean: bool) {
        let (gateway, epoch) = (gateway(name), self.volume().epoch);
        self.apply(&Command::Detach(Detach {
            volume: "v".to_owned(),
            gateway,
            epoch,
            clean,
            unless_awaited: false,
        }));
    }

    pub(super) fn lose(&mut self, number: u64) {
        let node = &self.state.nodes()[&NodeId(number)];
        let (disk, start_count, absent) = (node.disk, node.start_count, Some(Cause::Silent));
        let change = HealthChange { node: node.id, disk, start_count, known: None, absent };
        self.apply(&Command::ChangeHealth(ChangeHealth { at: self.state.time(), changes: vec![change] }));
    }

    pub(super) fn bring_back(&mut self, number: u64) {
        let node = &self.state.nodes()[&NodeId(number)];
        let (disk, start_count, known) = (node.disk, node.start_count, node.health.cause());
        let change = HealthChange { node: node.id, disk, start_count, known, absent: None };
        self.apply(&Command::ChangeHealth(ChangeHealth { at: self.state.time(), changes: vec![change] }));
    }

    /// Begins to move the copies on node 1 to node 4.
    pub(super) fn begin_move(&mut self) {
        let volume = self.volume();
        let change = |(index, segment): (u32, &quoin_cluster::Segment)| SegmentChange {
            at: SegmentAt { index, generation: segment.generation },
            add: vec![NodeId(4)],
            remove: vec![segment.replicas.iter().find(|replica| replica.node == NodeId(1)).unwrap().id],
            reason: quoin_cluster::Reason::Requested,
        };
        let segments = (0..).zip(&volume.segments).map(change).collect();
        let (volume, epoch) = (volume.id, volume.epoch);
        self.apply(&Command::BeginChange(BeginChange { volume, epoch, replicas: None, segments }));
    }

    /// What the present attachment's gateway reports if everything is in sync except on these nodes.
    pub(super) fn good_report(&self, behind: &[u64]) -> v1::AttachmentReport {
        let volume = self.volume();
        let health = |node: NodeId| match behind.contains(&node.0) {
            true => v1::ReplicaHealth::CatchingUp,
            false => v1::ReplicaHealth::InSync,
        };
        let members = volume.segments.iter().flat_map(|segment| segment.members());
        let segment = |(index, segment): (u32, &quoin_cluster::Segment)| v1::SegmentReport {
            index,
            generation: segment.generation.0,
            settled: false,
        };
        v1::AttachmentReport {
            volume: volume.id.0,
            epoch: volume.epoch.0,
            available: true,
            replicas: members
                .map(|(replica, _)| v1::ReplicaReport {
                    replica: replica.id.0,
                    health: health(replica.node).into(),
                    whole: !behind.contains(&replica.node.0),
                    ..v1::ReplicaReport::default()
                })
                .collect(),
            segments: (0..).zip(&volume.segments).map(segment).collect(),
            ..v1::AttachmentReport::default()
        }
    }

    pub(super) fn hear(&mut self, name: &str, number: u8, second: u32, report: Option<v1::AttachmentReport>) {
        let heartbeat = v1::GatewayHeartbeatRequest {
            gateway: name.to_owned(),
            attachments: Vec::from_iter(report),
            ..Default::default()
        };
        advance(&mut self.live, second).record_gateway_report(process(number), &heartbeat);
    }

    /// Carries out the leader's next steps.
    pub(super) fn look(&mut self, second: u32) -> Vec<Command> {
        let Self { state, live, duties } = self;
        advance(live, second).tidy(state);
        let mut steps = duties.run(state, live, |all| &mut all.ended);
        steps.extend(duties.run(state, live, |all| &mut all.damage));
        steps.extend(duties.run(state, live, |all| &mut all.steps));
        for step in &steps {
            self.live.proposing(step);
            self.apply(step);
        }
        steps
    }

    /// The roles in a segment, by node.
    pub(super) fn roles(&self, segment: usize) -> Vec<(u64, ReplicaRole)> {
        let members = self.volume().segments[segment].members();
        let mut roles: Vec<_> = members.map(|(replica, role)| (replica.node.0, role)).collect();
        roles.sort_unstable();
        roles
    }

    fn steward(&self) -> Option<(String, InstanceId)> {
        let attachment =
            self.volume().attachment.as_ref().filter(|attachment| attachment.purpose.is_steward())?;
        Some((attachment.gateway.0.clone(), attachment.instance))
    }
}

#[test]
fn a_change_continues_when_its_gateway_reports_on_the_present_configuration() {
    let mut leader = Leader::of(3, None);
    leader.attach("gw", 1, 100);
    leader.begin_move();
    leader.settle();
    leader.hear("gw", 1, 101, Some(leader.good_report(&[4])));
    assert_eq!(leader.look(101), [], "not filled");
    let before = v1::AttachmentReport { epoch: 0, ..leader.good_report(&[]) };
    leader.hear("gw", 1, 101, Some(before));
    assert_eq!(leader.look(101), [], "of another attachment");
    let mut one_late = leader.good_report(&[]);
    one_late.segments[1].generation -= 1;
    leader.hear("gw", 2, 101, Some(one_late.clone()));
    assert_eq!(leader.look(101), [], "another process");
    leader.hear("gw", 1, 101, Some(one_late.clone()));
    assert_eq!(leader.look(105), [], "said too long ago");
    leader.hear("gw", 1, 105, Some(one_late));
    assert!(
        matches!(&leader.look(105)[..], [Command::EnterJoint(EnterJoint { segments, .. })] if segments.len() == 1)
    );
    assert_eq!(leader.roles(0)[3], (4, ReplicaRole::Incoming));
    assert_eq!(leader.roles(1)[3], (4, ReplicaRole::Learner));
    // The other segment follows. The report on segment 0 is about another generation, so it is not settled by that.
    let mut report = leader.good_report(&[]);
    report.segments[0] = v1::SegmentReport { index: 0, generation: 2, settled: true };
    leader.hear("gw", 1, 106, Some(report));
    assert!(matches!(&leader.look(106)[..], [Command::EnterJoint(_)]));
    let mut report = leader.good_report(&[]);
    leader.hear("gw", 1, 107, Some(report.clone()));
    assert_eq!(leader.look(107), [], "not settled");
    report.segments.iter_mut().for_each(|segment| segment.settled = true);
    leader.hear("gw", 1, 108, Some(report));
    assert!(
        matches!(&leader.look(108)[..], [Command::FinishChange(FinishChange { segments, .. })] if segments.len() == 2)
    );
    assert_eq!(leader.roles(0), [2, 3, 4].map(|node| (node, ReplicaRole::Voter)));
    assert_eq!(leader.look(108), []);
}

#[test]
fn copies_are_not_removed_while_the_remaining_ones_are_behind() {
    let mut leader = Leader::of(3, None);
    leader.attach("gw", 1, 100);
    let segments = &leader.volume().segments;
    let change = |(index, segment): (u32, &quoin_cluster::Segment)| SegmentChange {
        at: SegmentAt { index, generation: segment.generation },
        add: Vec::new(),
        remove: segment.replicas.iter().filter(|replica| replica.node.0 != 3).map(|r| r.id).collect(),
        reason: quoin_cluster::Reason::Requested,
    };
    let segments = (0..).zip(segments).map(change).collect();
    let (volume, epoch) = (leader.volume().id, leader.volume().epoch);
    leader.apply(&Command::BeginChange(BeginChange { volume, epoch, replicas: Some(1), segments }));
    leader.hear("gw", 1, 101, Some(leader.good_report(&[3])));
    assert_eq!(leader.look(101), []);
    leader.hear("gw", 1, 102, Some(leader.good_report(&[1])));
    assert!(matches!(&leader.look(102)[..], [Command::EnterJoint(_)]));
}

#[test]
fn a_snapshot_is_kept_when_its_gateway_says_that_it_is_durable() {
    let mut leader = Leader::of(3, None);
    leader.attach("gw", 1, 100);
    leader.apply(&Command::BeginSnapshot(BeginSnapshot { volume: "v".to_owned(), name: "s".to_owned() }));
    let mut report = leader.good_report(&[]);
    leader.hear("gw", 1, 101, Some(report.clone()));
    assert_eq!(leader.look(101), []);
    report.snapshots = vec![1];
    leader.hear("gw", 1, 102, Some(report));
    let (volume, epoch) = (leader.volume().id, Epoch(1));
    assert_eq!(
        leader.look(102),
        [Command::CommitSnapshot(CommitSnapshot {
            volume,
            snapshot: SnapshotId(1),
            epoch,
            freeze: None,
            size_bytes: None
        })]
    );
    assert_eq!(leader.look(102), []);
}

#[test]
fn a_volume_continues_with_one_of_two_copies_if_that_is_whole() {
    let mut leader = Leader::of(2, Some(1));
    leader.attach("gw", 1, 100);
    let mut report = v1::AttachmentReport { clients: 1, ..leader.good_report(&[2]) };
    let of_node_1 = leader.volume().segments[0].replicas.iter().find(|replica| replica.node.0 == 1);
    let id = of_node_1.unwrap().id.0;
    report.replicas.iter_mut().for_each(|told| told.whole = told.replica == id);
    leader.hear("gw", 1, 101, Some(report.clone()));
    assert_eq!(leader.look(101), [], "both nodes are online");
    leader.lose(2);
    let mut before = report.clone();
    before.replicas.iter_mut().for_each(|told| told.health = v1::ReplicaHealth::InSync.into());
    leader.hear("gw", 1, 101, Some(before));
    assert_eq!(leader.look(101), [], "reported before the gateway lost the other copy");
    leader.hear("gw", 1, 101, Some(v1::AttachmentReport { clients: 0, ..report.clone() }));
    assert_eq!(leader.look(101), [], "nobody needs the volume");
    leader.hear("gw", 1, 101, Some(report.clone()));
    // In segment 1, no copy is known to be whole.
    let steps = leader.look(101);
    assert!(
        matches!(&steps[..], [Command::Shrink(Shrink { segment: SegmentAt { index: 0, .. }, .. })]),
        "{steps:?}"
    );
    assert_eq!(leader.roles(0), [(1, ReplicaRole::Voter), (2, ReplicaRole::Learner)]);
    leader.hear("gw", 1, 102, Some(report));
    assert_eq!(leader.look(102), []);
}

#[test]
fn a_steward_stays_for_a_snapshot_that_begins_while_it_is_being_relieved() {
    let mut leader = Leader::of(3, None);
    leader.attach("gw", 1, 100);
    leader.hear("gw", 1, 100, None);
    leader.detach("gw", false);
    assert!(matches!(&leader.look(101)[..], [Command::AssignSteward(_)]));
    leader.hear("gw", 1, 102, Some(leader.good_report(&[])));
    let Leader { state, live, duties } = &mut leader;
    let relief = duties.run(state, live, |all| &mut all.steps);
    assert!(matches!(&relief[..], [Command::Detach(_)]), "{relief:?}");
    leader.apply(&Command::BeginSnapshot(BeginSnapshot { volume: "v".to_owned(), name: "s".to_owned() }));
    leader.apply(&relief[0]);
    assert!(leader.steward().is_some() && leader.volume().is_taking());
}

#[test]
fn a_volume_that_was_not_detached_cleanly_has_a_steward_until_it_is_in_sync() {
    let mut leader = Leader::of(3, None);
    leader.attach("gw", 1, 100);
    leader.hear("gw", 1, 100, None);
    leader.detach("gw", true);
    assert_eq!(leader.look(101), [], "nothing to do");
    leader.attach("gw", 1, 101);
    leader.detach("gw", false);
    assert!(matches!(&leader.look(101)[..], [Command::AssignSteward(_)]));
    assert_eq!(leader.steward(), Some(("gw".to_owned(), process(1))));
    leader.hear("gw", 1, 102, None);
    assert_eq!(leader.look(102), [], "it has had no time yet");
    leader.hear("gw", 1, 103, Some(leader.good_report(&[2])));
    assert_eq!(leader.look(103), []);
    leader.hear("gw", 1, 104, Some(leader.good_report(&[])));
    assert!(matches!(&leader.look(104)[..], [Command::Detach(Detach { clean: true, .. })]));
    assert!(!leader.volume().dirty && leader.volume().attachment.is_none());
    assert_eq!(leader.look(104), []);
}

#[test]
fn a_steward_does_not_wait_for_a_node_that_is_gone() {
    let mut leader = Leader::of(3, None);
    leader.attach("gw", 1, 100);
    leader.detach("gw", false);
    leader.lose(3);
    leader.hear("gw", 1, 101, None);
    leader.look(101);
    assert!(leader.steward().is_some(), "the other two may differ");
    leader.hear("gw", 1, 102, Some(leader.good_report(&[3])));
    assert!(matches!(&leader.look(102)[..], [Command::Detach(Detach { clean: false, .. })]));
    assert_eq!(leader.look(102), [], "not again, as long as nothing has changed");
    leader.bring_back(3);
    assert!(matches!(&leader.look(102)[..], [Command::AssignSteward(_)]));
    // With two of three nodes gone, no steward can do anything.
    leader.lose(2);
    leader.lose(3);
    let nothing_yet = v1::AttachmentReport { segments: Vec::new(), ..leader.good_report(&[1, 2, 3]) };
    leader.hear("gw", 1, 103, Some(nothing_yet));
    assert!(matches!(&leader.look(103)[..], [Command::Detach(Detach { clean: false, .. })]));
    assert_eq!(leader.look(103), []);
}

#[test]
fn a_detached_volume_is_changed_and_snapshotted_by_a_steward() {
    let mut leader = Leader::of(3, None);
    leader.hear("gw", 1, 101, None);
    leader.begin_move();
    leader.settle();
    leader.apply(&Command::BeginSnapshot(BeginSnapshot { volume: "v".to_owned(), name: "s".to_owned() }));
    assert!(matches!(&leader.look(101)[..], [Command::AssignSteward(_)]));
    let report = v1::AttachmentReport { snapshots: vec![1], ..leader.good_report(&[]) };
    leader.hear("gw", 1, 102, Some(report));
    assert!(matches!(&leader.look(102)[..], [Command::CommitSnapshot(_)]), "one thing after the other");
    assert!(matches!(&leader.look(102)[..], [Command::EnterJoint(_)]));
    leader.hear("gw", 1, 103, Some(leader.good_report(&[])));
    assert_eq!(leader.look(103), [], "all in sync, but not done");
    let mut report = leader.good_report(&[]);
    report.segments.iter_mut().for_each(|segment| segment.settled = true);
    leader.hear("gw", 1, 103, Some(report));
    assert!(matches!(&leader.look(103)[..], [Command::FinishChange(_)]));
    leader.hear("gw", 1, 104, Some(leader.good_report(&[])));
    assert!(matches!(&leader.look(104)[..], [Command::Detach(Detach { clean: true, .. })]));
}

impl Leader {
    /// A steward has taken a snapshot, which is ready. Returns its report: the last copy has not synced the snapshot.
    fn with_unsynced_snapshot() -> (Self, v1::AttachmentReport) {
        let mut leader = Self::of(3, None);
        leader.hear("gw", 1, 101, None);
        leader.apply(&Command::BeginSnapshot(BeginSnapshot { volume: "v".to_owned(), name: "s".to_owned() }));
        leader.look(101);
        let mut report = v1::AttachmentReport { snapshots: vec![1], ..leader.good_report(&[]) };
        report.replicas.last_mut().unwrap().whole = false;
        leader.hear("gw", 1, 102, Some(report.clone()));
        assert!(
            matches!(&leader.look(102)[..], [Command::CommitSnapshot(_)]),
            "a majority is enough for that"
        );
        (leader, report)
    }
}

#[test]
fn a_steward_stays_until_its_work_is_durable_on_every_copy() {
    let (mut leader, _) = Leader::with_unsynced_snapshot();
    assert_eq!(leader.look(102), []);
    leader.hear("gw", 1, 103, Some(leader.good_report(&[])));
    assert!(matches!(&leader.look(103)[..], [Command::Detach(Detach { clean: true, .. })]));
}

#[test]
fn a_copy_that_never_syncs_keeps_no_steward_and_is_checked_when_its_node_returns() {
    let (mut leader, report) = Leader::with_unsynced_snapshot();
    let node = leader.volume().segments[1].replicas.last().unwrap().node.0;
    leader.lose(node);
    leader.hear("gw", 1, 103, Some(report));
    assert!(matches!(&leader.look(103)[..], [Command::Detach(Detach { clean: false, .. })]));
    assert_eq!(leader.look(103), []);
    leader.bring_back(node);
    assert!(matches!(&leader.look(103)[..], [Command::AssignSteward(_)]));
}

#[test]
fn a_steward_that_is_gone_is_replaced_by_another() {
    let mut leader = Leader::of(3, None);
    leader.attach("gw-a", 1, 100);
    leader.detach("gw-a", false);
    leader.hear("gw-a", 1, 101, None);
    leader.look(101);
    assert_eq!(leader.steward().unwrap().0, "gw-a");
    leader.hear("gw-b", 2, 104, None);
    assert_eq!(leader.look(104), []);
    assert!(matches!(&leader.look(105)[..], [Command::AssignSteward(_)]));
    assert_eq!(leader.steward().unwrap().0, "gw-b");
    // A gateway that is online and does not take the volume is replaced, too: by another one if there is one, else by
    // itself.
    leader.hear("gw-a", 3, 108, None);
    leader.hear("gw-b", 2, 108, None);
    leader.look(109);
    assert_eq!(leader.steward(), Some(("gw-a".to_owned(), process(3))));
    leader.hear("gw-a", 4, 113, None);
    leader.look(113);
    assert_eq!(leader.steward(), Some(("gw-a".to_owned(), process(4))));
}

#[test]
fn the_pause_between_stewards_that_reach_no_majority_doubles() {
    let mut leader = Leader::of(3, None);
    leader.attach("gw-a", 1, 100);
    leader.detach("gw-a", false);
    let mut appointed = Vec::new();
    for second in 101..1400 {
        for (name, number) in [("gw-a", 1), ("gw-b", 2)] {
            let mut report = leader.good_report(&[]);
            report.replicas.iter_mut().for_each(|copy| copy.set_health(v1::ReplicaHealth::Missing));
            leader.hear(name, number, second, Some(report));
        }
        appointed.extend(leader.look(second).iter().map(|_| second));
    }
    // Each steward has at least three heartbeats to report.
    let pauses: Vec<u32> = appointed.windows(2).map(|pair| pair[1] - pair[0]).collect();
    assert_eq!(pauses, [4, 4, 6, 12, 24, 48, 96, 192, 384, 384]);
}

/// The only gateway detached the volume, became its steward at once, and went away.
#[test]
fn a_lost_steward_leaves_the_volume_detached_if_there_is_no_other() {
    let mut leader = Leader::of(3, None);
    leader.attach("gw", 1, 100);
    leader.detach("gw", false);
    leader.hear("gw", 1, 101, None);
    leader.look(101);
    assert!(leader.steward().is_some());
    assert!(matches!(&leader.look(110)[..], [Command::Detach(Detach { clean: false, .. })]));
    assert!(leader.volume().attachment.is_none());
    assert_eq!(leader.look(111), []);
    leader.hear("gw", 2, 112, None);
    assert!(matches!(&leader.look(112)[..], [Command::AssignSteward(_)]), "it is back");
}

#[test]
fn an_attachment_ends_when_its_process_ends_and_not_when_it_is_silent() {
    let mut leader = Leader::of(3, None);
    leader.attach("gw", 1, 100);
    leader.hear("gw", 1, 101, Some(leader.good_report(&[])));
    leader.hear("other", 9, 120, None);
    assert_eq!(leader.look(120), [], "silent, but its clients may continue");
    // Two processes with one name report in turn: both are alive.
    for second in 120..130 {
        leader.hear("gw", 1 + (second % 2) as u8, second, None);
        assert_eq!(leader.look(second), []);
    }
    for second in 130..134 {
        leader.hear("gw", 2, second, None);
    }
    let steps = leader.look(134);
    assert!(matches!(&steps[..], [Command::Detach(Detach { clean: false, .. })]), "{steps:?}");
    assert!(matches!(&leader.look(134)[..], [Command::AssignSteward(_)]));
    // A process that attaches before its first report is not mistaken for the one before.
    leader.attach("gw", 3, 134);
    assert_eq!(leader.look(134), []);
}

#[test]
fn a_gateway_is_the_steward_of_a_few_volumes_at_once() {
    let mut leader = Leader::of(3, None);
    leader.hear("gw", 1, 101, None);
    for number in 0..6 {
        let name = format!("w{number}");
        let node = |number| Candidate { node: NodeId(number), free_bytes: 1 << 40, replicas_max: None };
        leader.apply(&Command::CreateVolume(CreateVolume {
            name: name.clone(),
            size_bytes: 4096,
            segment_bytes: 65536,
            candidates: (1..=3).map(node).collect(),
            settings: VolumeSettings::with_replicas(1),
            ..Default::default()
        }));
        leader.settle();
        leader.apply(&Command::BeginSnapshot(BeginSnapshot { volume: name, name: "s".to_owned() }));
    }
    assert_eq!(leader.look(101).len(), crate::duties::stewards::STEWARDED_MAX);
    assert_eq!(leader.look(101).len(), 0);
}

#[test]
fn a_snapshot_has_the_size_that_its_volume_had_when_the_gateway_took_it() {
    let mut leader = Leader::of(3, None);
    leader.attach("gw", 1, 100);
    leader.apply(&Command::BeginSnapshot(BeginSnapshot { volume: "v".to_owned(), name: "s".to_owned() }));
    let candidates = (1..=3)
        .map(|node| Candidate { node: NodeId(node), free_bytes: 1 << 40, replicas_max: None })
        .collect();
    leader.apply(&Command::ResizeVolume(ResizeVolume {
        name: "v".to_owned(),
        size_bytes: 4 * 65536,
        candidates,
    }));
    leader.settle();
    let (snapshots, snapshot_bytes) = (vec![1], [(1, 3 * 65536)].into());
    leader.hear(
        "gw",
        1,
        101,
        Some(v1::AttachmentReport { snapshots, snapshot_bytes, ..leader.good_report(&[]) }),
    );
    leader.look(101);
    let snapshot = &leader.volume().snapshots[0];
    assert_eq!((snapshot.state, snapshot.size_bytes), (quoin_cluster::SnapshotState::Ready, 3 * 65536));
}

impl Leader {
    /// A second passes in which these nodes and the gateway report, the first node with so many damaged extents.
    /// Returns whether the volume has a steward then.
    fn has_steward_with_damage(&mut self, second: u32, nodes: u64, extents: u64) -> bool {
        for node in self.state.nodes().values().filter(|node| node.id.0 <= nodes) {
            let damaged = (node.id.0 == 1 && extents > 0).then_some((self.volume().id.0, extents));
            let report =
                NodeReport { damaged_volumes: damaged.into_iter().collect(), ..NodeReport::default() };
            advance(&mut self.live, second).record_node_report(node, report);
        }
        self.hear("gw", 1, second, self.steward().map(|_| self.good_report(&[])));
        self.look(second);
        self.steward().is_some()
    }
}

#[test]
fn a_detached_volume_has_a_steward_while_its_damage_gets_less() {
    let mut leader = Leader::of(3, None);
    assert!(!leader.has_steward_with_damage(100, 5, 0));
    assert!((101..300).all(|second| leader.has_steward_with_damage(second, 5, u64::from(320 - second) / 20)));
    assert!(!leader.has_steward_with_damage(300, 5, 0));
    assert!(!leader.volume().dirty);
}

#[test]
fn damage_beyond_repair_is_tried_again_much_later_or_when_a_node_returns() {
    let mut leader = Leader::of(3, None);
    let mut stewarded = |seconds: std::ops::Range<u32>, nodes| {
        seconds.filter(|second| leader.has_steward_with_damage(*second, nodes, 1)).count()
    };
    assert_eq!([stewarded(100..700, 4), stewarded(700..800, 4), stewarded(800..900, 5)], [30, 30, 30]);
    assert!(!Leader::of(1, None).has_steward_with_damage(100, 5, 1), "there is no other copy");
}
