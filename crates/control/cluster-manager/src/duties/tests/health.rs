//! A leader that receives reports, and records which storage nodes are unreachable.

use super::*;
use quoin_api::v1;
use quoin_cluster::commands::{Attach, ChangeHealth, CreateVolume, RegisterNode, ReportReplicas};
use quoin_cluster::{Absence, Candidate, Cause, Command, Health, Node, State, VolumeSettings, apply};
use quoin_types::{ClusterId, DiskId, Epoch, InstanceId};

const CLUSTER: ClusterId = ClusterId([9; 16]);

fn cluster_time(seconds: u64) -> ClusterTime {
    ClusterTime::from_millis(seconds * 1000)
}

fn disk(number: u64) -> DiskId {
    let mut bytes = [0; 16];
    bytes[..8].copy_from_slice(&number.to_le_bytes());
    DiskId(bytes)
}

/// The state, and the memory of the present leader.
struct Leader {
    state: State,
    live: Live,
}

impl Leader {
    /// Leads from second 100 on. The nodes have registered with earlier leaders.
    fn of(nodes: u64) -> Self {
        let mut leader = Self {
            state: State::found(CLUSTER, Default::default(), BTreeMap::new(), Default::default()),
            live: Live::default(),
        };
        for number in 1..=nodes {
            leader.register(number, 1);
        }
        leader.begin(100);
        leader
    }

    /// Another leader takes over.
    fn begin(&mut self, second: u32) {
        self.live = Live::new(SECOND, at(second), self.state.time());
        assert_eq!(self.conclude(second), 0);
    }

    fn register(&mut self, number: u64, start_count: u64) {
        let node = RegisterNode {
            cluster_id: CLUSTER,
            name: format!("node-{number}"),
            disk: disk(number),
            start_count,
            ..RegisterNode::default()
        };
        apply(&mut self.state, &Command::RegisterNode(node)).unwrap();
    }

    fn node(&self, number: u64) -> Node {
        self.state.nodes()[&NodeId(number)].clone()
    }

    fn hear_report(&mut self, number: u64, second: u32, leaving: bool) {
        let report = NodeReport { capacity_bytes: 1, leaving, ..NodeReport::default() };
        let node = self.node(number);
        advance(&mut self.live, second).record_node_report(&node, report);
    }

    fn hear(&mut self, number: u64, second: u32) {
        self.hear_report(number, second, false);
    }

    /// Lets the leader draw its conclusions once. Returns how many changes it made.
    fn conclude(&mut self, second: u32) -> usize {
        advance(&mut self.live, second).tidy(&self.state);
        let Some(command) = Duties::default().run(&self.state, &self.live, |all| &mut all.health).pop()
        else {
            return 0;
        };
        apply(&mut self.state, &command).unwrap();
        let Command::ChangeHealth(ChangeHealth { changes, .. }) = command else { panic!("{command:?}") };
        changes.len()
    }

    fn presence(&mut self, number: u64, second: u32) -> Presence {
        advance(&mut self.live, second).node_presence(&self.state.nodes()[&NodeId(number)])
    }

    /// For how long node 1 has been silent.
    fn silence(&mut self, second: u32) -> Duration {
        advance(&mut self.live, second).node_silence(&self.state.nodes()[&NodeId(1)])
    }

    fn candidates(&self) -> crate::view::candidates::Candidates {
        Duties::default().view(&self.state, &self.live).candidates()
    }
}

#[test]
fn a_new_leader_waits_before_it_calls_anyone_unreachable() {
    let mut leader = Leader::of(1);
    assert_eq!((leader.conclude(103), leader.presence(1, 103)), (0, Presence::Unknown));
    assert_eq!((leader.conclude(104), leader.presence(1, 104)), (1, Presence::Unreachable));
    // It is concluded only once.
    assert_eq!(leader.conclude(105), 0);
    leader.hear(1, 106);
    assert_eq!(leader.presence(1, 106), Presence::Unreachable, "not before the state says so");
    assert_eq!((leader.conclude(106), leader.presence(1, 109)), (1, Presence::Online));
    assert_eq!((leader.conclude(109), leader.presence(1, 109)), (0, Presence::Online));
    assert_eq!(leader.presence(1, 110), Presence::Unknown, "missed, but not concluded yet");
    assert_eq!((leader.conclude(110), leader.presence(1, 110)), (1, Presence::Unreachable));
    assert_eq!(leader.silence(116), 10 * SECOND);
}

#[test]
fn the_next_leader_knows_who_was_unreachable_and_waits_for_the_others() {
    let mut leader = Leader::of(3);
    leader.hear(1, 101);
    leader.hear(2, 101);
    leader.hear_report(3, 101, true);
    assert_eq!(leader.conclude(101), 1);
    // Another machine, with another clock.
    leader.begin(7);
    assert_eq!(
        [1, 2, 3].map(|n| leader.presence(n, 7)),
        [Presence::Unknown, Presence::Unknown, Presence::Unreachable]
    );
    leader.hear(1, 8);
    let candidates = leader.candidates();
    let online: Vec<NodeId> = candidates.online.iter().map(|candidate| candidate.node).collect();
    assert_eq!((online, candidates.unknown), (vec![NodeId(1)], 1));
    leader.hear(1, 11);
    assert_eq!((leader.conclude(11), leader.presence(2, 11)), (1, Presence::Unreachable));
    assert_eq!(leader.candidates().unknown, 0);
}

#[test]
fn the_next_leader_continues_to_count_an_absence() {
    let mut leader = Leader::of(1);
    leader.hear_report(1, 110, true);
    leader.conclude(110);
    let absent = Health::Unreachable(Absence { cause: Cause::Left, since: cluster_time(10) });
    assert_eq!(leader.node(1).health, absent);
    for second in 111..=290 {
        assert_eq!(leader.conclude(second), 0);
    }
    assert_eq!(leader.state.time(), cluster_time(190), "recorded once a minute");
    // This leader ends ten seconds after it recorded the time: they are lost, and nothing is made up.
    leader.begin(5000);
    assert_eq!(leader.silence(5007), 187 * SECOND);
    leader.register(1, 2);
    leader.hear(1, 5008);
    for second in 5008..5308 {
        leader.hear(1, second);
        leader.conclude(second);
    }
    assert_eq!(leader.state.time(), cluster_time(190), "nobody is absent, so no time is recorded");
}

#[test]
fn a_good_bye_ends_a_start_and_says_nothing_about_the_next() {
    let mut leader = Leader::of(1);
    leader.hear_report(1, 101, true);
    // It was sent before that, and is late.
    leader.hear(1, 101);
    assert_eq!((leader.conclude(101), leader.presence(1, 101)), (1, Presence::Unreachable));
    leader.hear(1, 102);
    assert_eq!(leader.conclude(102), 0);
    leader.begin(200);
    leader.hear(1, 201);
    assert_eq!((leader.conclude(201), leader.presence(1, 201)), (0, Presence::Unreachable));
    // Start 2 says good-bye, and start 3 registers before the leader concludes anything.
    leader.begin(300);
    leader.register(1, 2);
    leader.hear_report(1, 310, true);
    leader.register(1, 3);
    assert_eq!((leader.conclude(310), leader.presence(1, 310)), (0, Presence::Unknown));
    leader.hear(1, 311);
    assert_eq!((leader.conclude(311), leader.presence(1, 311)), (0, Presence::Online));
}

#[test]
fn a_silent_node_that_says_good_bye_counts_as_stopped() {
    let mut leader = Leader::of(1);
    assert_eq!(leader.conclude(104), 1);
    leader.hear_report(1, 110, true);
    assert_eq!(leader.conclude(110), 1);
    let absent = Health::Unreachable(Absence { cause: Cause::Left, since: cluster_time(10) });
    assert_eq!(leader.node(1).health, absent);
}

#[test]
fn a_thousand_nodes_that_are_lost_at_once_take_one_command() {
    let mut leader = Leader::of(1000);
    for number in 1..=1000 {
        leader.hear(number, 101);
    }
    assert_eq!(leader.conclude(104), 0);
    let revision = leader.state.revision();
    assert_eq!(leader.conclude(105), 1000);
    assert_eq!(leader.state.revision(), revision + 1);
    assert_eq!(leader.conclude(106), 0);
}

#[test]
fn a_leader_that_was_suspended_does_not_count_that_time() {
    let mut leader = Leader::of(1);
    leader.hear(1, 101);
    // The machine is suspended for a while.
    [102, 500].into_iter().for_each(|second| leader.live.advance(at(second)));
    assert_eq!((leader.conclude(501), leader.presence(1, 501)), (0, Presence::Online));
    assert_eq!((leader.conclude(503), leader.presence(1, 503)), (1, Presence::Unreachable));
    let absent = Health::Unreachable(Absence { cause: Cause::Silent, since: cluster_time(5) });
    assert_eq!(leader.node(1).health, absent, "time in which nobody led is not counted");
}

/// Tells the leader of an attachment, then creates the volume `v` and attaches it to the gateway.
fn attach(leader: &mut Leader, gateway: &GatewayId, second: u32) {
    let create = Command::CreateVolume(CreateVolume {
        name: "v".to_owned(),
        size_bytes: 4096,
        segment_bytes: 65536,
        candidates: vec![Candidate { node: NodeId(1), free_bytes: 1 << 40, replicas_max: None }],
        settings: VolumeSettings::with_replicas(1),
        ..Default::default()
    });
    apply(&mut leader.state, &create).unwrap();
    let volume = leader.state.volume_named("v").unwrap();
    let (id, created) = (volume.id, volume.replicas().map(|(.., replica)| replica.id).collect());
    let report = Command::ReportReplicas(ReportReplicas {
        node: NodeId(1),
        disk: disk(1),
        created,
        dropped: Vec::new(),
    });
    apply(&mut leader.state, &report).unwrap();
    advance(&mut leader.live, second).attaching(id, gateway.clone());
    let attach = Command::Attach(Attach {
        volume: "v".to_owned(),
        gateway: gateway.clone(),
        instance: InstanceId([1; 16]),
        expected_epoch: Epoch::ZERO,
        knows_sources: false,
    });
    apply(&mut leader.state, &attach).unwrap();
}

/// Lets `gw-a` report, also on its first attachment if it knows of that.
fn gateway_reports(leader: &mut Leader, second: u32, clients: Option<u32>) {
    let report = |clients| v1::AttachmentReport { volume: 1, epoch: 1, clients, ..Default::default() };
    let (gateway, attachments) = ("gw-a".to_owned(), Vec::from_iter(clients.map(report)));
    let heartbeat = v1::GatewayHeartbeatRequest { gateway, attachments, ..Default::default() };
    advance(&mut leader.live, second).record_gateway_report(InstanceId([1; 16]), &heartbeat);
}

#[test]
fn a_volume_counts_as_used_until_its_gateway_had_time_to_report() {
    let mut leader = Leader::of(1);
    let (gateway, other) = (GatewayId("gw-a".to_owned()), GatewayId("gw-b".to_owned()));
    gateway_reports(&mut leader, 101, None);
    attach(&mut leader, &gateway, 101);
    // Another gateway that was just too late looks again.
    leader.live.attaching(VolumeId(1), other.clone());
    let in_use = |leader: &mut Leader, second: u32| {
        let volume = leader.state.volume_named("v").unwrap();
        advance(&mut leader.live, second).in_use(volume, Some(&other))
    };
    assert_eq!(in_use(&mut leader, 101), Some(InUse::NotKnownYet { gateway: gateway.clone() }));
    gateway_reports(&mut leader, 102, Some(1));
    assert_eq!(in_use(&mut leader, 102), Some(InUse::Clients { gateway: gateway.clone(), clients: 1 }));
    gateway_reports(&mut leader, 103, Some(0));
    assert_eq!(in_use(&mut leader, 103), None);
    // A gateway that stays alive and never reports on the volume does not have it, so nobody waits forever.
    gateway_reports(&mut leader, 104, None);
    assert_eq!(in_use(&mut leader, 104), Some(InUse::NotKnownYet { gateway }));
    assert_eq!(in_use(&mut leader, 105), None);
}
