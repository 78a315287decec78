//! One member at a time, driven by hand: what it sends before and after its disk has it, and how requests wait.

use quoin_api::v1;
use quoin_cluster::RequestId;
use quoin_cluster_manager::Survivor;
use quoin_cluster_manager::member::{
    Answer, Greeted, MemberConfig, MemberError, OutboundMessage, Reply, Request, Ticket,
};
use quoin_disk::{Effect, Fault, FaultyDir, MemDir, Operation};
use quoin_fleet::network::{ANSWER_WITHIN, Network, address, peers};
use quoin_types::{DiskId, GatewayId, NodeId};
use std::collections::BTreeMap;
use std::time::Duration;

const TICK: Duration = Duration::from_millis(100);
const HEARTBEAT: Duration = Duration::from_millis(500);

/// Members whose messages arrive at once, on disks that can fail.
struct Group {
    network: Network,
    disks: BTreeMap<u64, FaultyDir>,
    last_request: u64,
}

impl Group {
    /// Starts this many members and waits until one leads.
    fn of(count: u64) -> Self {
        Self::on((0..count).map(|_| FaultyDir::new(MemDir::new())).collect())
    }

    /// Starts a member on each disk and waits until one leads.
    fn on(disks: Vec<FaultyDir>) -> Self {
        let mut group = Self { network: Network::new(1), disks: (1..).zip(disks).collect(), last_request: 0 };
        (1..=group.disks.len() as u64).for_each(|id| group.start(id));
        group.run(10);
        assert!(group.network.leader().is_some());
        group
    }

    /// Starts a member on its disk.
    fn start(&mut self, id: u64) {
        let config = MemberConfig {
            authorities: Vec::new(),
            heartbeat_interval: HEARTBEAT,
            naming: quoin_cluster::Naming {
                target_prefix: Some(format!("iqn.2001-04.org.example:{id}")),
                ieee_company_id: Some(0xac_de48),
            },
            ..self.network.config(id, peers(self.disks.len() as u64))
        };
        self.network.start(id, config, &self.disks[&id]);
    }

    fn run(&mut self, seconds: u32) {
        (0..10 * seconds).for_each(|_| self.network.tick());
    }

    fn leader(&self) -> u64 {
        self.network.leader().unwrap()
    }

    fn begin(&mut self, request: Request) -> Ticket {
        self.last_request += 1;
        let request_id = RequestId(u128::from(self.last_request).to_le_bytes());
        self.network.request(self.leader(), request_id, request).unwrap()
    }

    /// Asks the leader. Returns the answer if there is one at once.
    fn ask(&mut self, request: Request) -> Result<Answer, Ticket> {
        let ticket = self.begin(request);
        self.network.deliver_all();
        self.network.answers.remove(&ticket).ok_or(ticket)
    }

    fn reply(&mut self, request: Request) -> Reply {
        match self.ask(request) {
            Ok(Answer::Reply(reply)) => reply,
            other => panic!("{other:?}"),
        }
    }

    fn fail_next_sync(&self, id: u64) {
        let (operation, effect) = (Operation::Sync, Effect::InputOutput);
        self.disks[&id].inject(Fault { operation, name_prefix: "raft".into(), after: 0, times: 1, effect });
    }

    fn advance(&mut self, id: u64) -> (Vec<OutboundMessage>, Result<(), MemberError>) {
        let mut sent = Vec::new();
        let result = self
            .network
            .members
            .get_mut(&id)
            .unwrap()
            .advance(self.network.now, &mut |message| sent.push(message));
        (sent, result)
    }

    /// A storage node with one replica, that of a ready volume `v`.
    fn with_volume() -> Self {
        let mut group = Self::of(1);
        let cluster_id = group.network.members[&1].state().cluster_id().unwrap().0.to_vec();
        let register = v1::RegisterNodeRequest {
            cluster_id,
            name: "node-1".to_owned(),
            disk: vec![7; 16],
            start_count: 1,
            capacity_bytes: 1 << 40,
            version: quoin_fleet::VERSION.to_owned(),
            ..v1::RegisterNodeRequest::default()
        };
        group.reply(Request::RegisterNode(register));
        group.create_volume();
        group
    }

    fn create_volume(&mut self) {
        let create = v1::CreateVolumeRequest {
            name: "v".to_owned(),
            size_bytes: 1 << 20,
            replicas: 1,
            ..v1::CreateVolumeRequest::default()
        };
        let creating = self.ask(Request::CreateVolume(create)).unwrap_err();
        let replicas = self.network.members[&1].node_view(NodeId(1), DiskId([7; 16])).replicas;
        let created: Vec<u64> = replicas
            .iter()
            .filter(|replica| replica.state() == v1::ReplicaState::Creating)
            .map(|replica| replica.replica)
            .collect();
        assert_eq!(created.len(), 1);
        let report = v1::ReportReplicasRequest { node: 1, disk: vec![7; 16], created, dropped: Vec::new() };
        self.reply(Request::ReportReplicas(report));
        let Some(Answer::Reply(Reply::CreateVolume(volume))) = self.network.answers.remove(&creating) else {
            panic!("not answered when the replica was there")
        };
        assert_eq!(volume.state(), v1::VolumeState::Ready);
    }
}

/// A command that changes nothing.
fn nothing() -> Request {
    Request::ReportReplicas(v1::ReportReplicasRequest { node: 9, disk: vec![0; 16], ..Default::default() })
}

fn attach(gateway: &str) -> Request {
    Request::Attach(v1::AttachRequest {
        volume: "v".to_owned(),
        gateway: gateway.to_owned(),
        instance: vec![1; 16],
        take_over: false,
        version: quoin_fleet::VERSION.to_owned(),
        ..v1::AttachRequest::default()
    })
}

fn report(gateway: &str, attachments: Vec<v1::AttachmentReport>) -> Request {
    Request::GatewayHeartbeat(v1::GatewayHeartbeatRequest {
        gateway: gateway.to_owned(),
        instance: vec![1; 16],
        attachments,
        version: quoin_fleet::VERSION.to_owned(),
        ..v1::GatewayHeartbeatRequest::default()
    })
}

fn clients(epoch: u64, clients: u32) -> Vec<v1::AttachmentReport> {
    vec![v1::AttachmentReport { volume: 1, epoch, clients, ..v1::AttachmentReport::default() }]
}

#[test]
fn a_leader_sends_entries_before_its_disk_has_them_but_counts_itself_after() {
    let mut group = Group::of(3);
    let leader = group.leader();
    let ticket = group.begin(nothing());
    group.fail_next_sync(leader);
    let (sent, result) = group.advance(leader);
    assert_eq!(sent.len(), 2, "the entry goes to both others while the disk works");
    assert!(matches!(result, Err(MemberError::Store(_))), "{result:?}");
    let member = group.network.members.get_mut(&leader).unwrap();
    assert!(member.take_answers().iter().all(|(answered, _)| *answered != ticket));
    let (sent, result) = group.advance(leader);
    assert!(sent.is_empty() && matches!(result, Err(MemberError::Ended)), "{result:?}");
}

#[test]
fn a_follower_promises_nothing_that_its_disk_does_not_have() {
    let mut group = Group::of(3);
    let leader = group.leader();
    group.begin(nothing());
    let (sent, result) = group.advance(leader);
    result.unwrap();
    for message in sent {
        group.network.send(leader, message);
        let follower = group.network.deliver_next().unwrap();
        group.fail_next_sync(follower);
        let (promises, result) = group.advance(follower);
        assert!(promises.is_empty() && result.is_err(), "{promises:?}, {result:?}");
    }
}

#[test]
fn taking_a_volume_waits_until_it_is_known_who_uses_it() {
    let mut group = Group::with_volume();
    let Reply::Attach(first) = group.reply(attach("gw-a")) else { panic!() };
    assert_eq!(first.volume.map(|volume| volume.epoch), Some(1));
    assert_eq!(group.network.members[&1].gateway_view(&GatewayId("gw-a".to_owned())).volumes.len(), 1);
    // The gateway is alive, and has had no time to report its clients.
    group.reply(report("gw-a", Vec::new()));
    let waiting = [0; 2].map(|_| group.ask(attach("gw-b")).unwrap_err());
    group.reply(report("gw-a", clients(1, 1)));
    for ticket in waiting {
        let answer = group.network.answers.remove(&ticket);
        let Some(Answer::Refused(refused)) = answer else { panic!("{answer:?}") };
        assert!(refused.message.contains("1 client uses"), "{refused:?}");
    }
    group.reply(report("gw-a", clients(1, 0)));
    let Reply::Attach(second) = group.reply(attach("gw-b")) else { panic!() };
    assert_eq!((second.previous_epoch, second.volume.map(|volume| volume.epoch)), (1, Some(2)));
}

#[test]
fn if_two_take_a_volume_at_once_the_second_one_looks_again() {
    let mut group = Group::with_volume();
    group.reply(report("gw-a", Vec::new()));
    let tickets = ["gw-a", "gw-b"].map(|gateway| group.begin(attach(gateway)));
    group.network.deliver_all();
    assert!(matches!(group.network.answers.remove(&tickets[0]), Some(Answer::Reply(Reply::Attach(_)))));
    assert_eq!(group.network.answers.get(&tickets[1]), None, "the other one finds it attached, and waits");
    group.reply(report("gw-a", clients(1, 3)));
    let answer = group.network.answers.remove(&tickets[1]);
    let Some(Answer::Refused(refused)) = answer else { panic!("{answer:?}") };
    assert!(refused.message.contains("3 clients"), "{refused:?}");
}

#[test]
fn a_volume_that_is_not_ready_in_time_is_shown_as_it_is() {
    let mut group = Group::with_volume();
    let create = v1::CreateVolumeRequest {
        name: "w".to_owned(),
        size_bytes: 1 << 20,
        replicas: 1,
        ..v1::CreateVolumeRequest::default()
    };
    let node = v1::NodeHeartbeatRequest {
        node: 1,
        disk: vec![7; 16],
        start_count: 1,
        capacity_bytes: 1 << 40,
        ..v1::NodeHeartbeatRequest::default()
    };
    group.reply(Request::NodeHeartbeat(node));
    let ticket = group.ask(Request::CreateVolume(create)).unwrap_err();
    let asked = group.network.now;
    while !group.network.answers.contains_key(&ticket) {
        group.network.tick();
    }
    let waited = group.network.now.since(asked);
    assert!(waited < ANSWER_WITHIN && waited > ANSWER_WITHIN * 3 / 4, "{waited:?}");
    let answer = group.network.answers.remove(&ticket);
    let Some(Answer::Reply(Reply::CreateVolume(volume))) = answer else { panic!("{answer:?}") };
    assert_eq!(volume.state(), v1::VolumeState::Creating);
}

/// The unwanted replicas that the answer to a node's report names.
fn unwanted(group: &mut Group, created: &[u64], dropped: &[u64]) -> Vec<u64> {
    let (created, dropped) = (created.to_vec(), dropped.to_vec());
    let report = v1::ReportReplicasRequest { node: 1, disk: vec![7; 16], created, dropped };
    match group.reply(Request::ReportReplicas(report)) {
        Reply::ReportReplicas(reply) => reply.unwanted,
        other => panic!("{other:?}"),
    }
}

/// A disk may have a replica that was deleted long ago, created because of an outdated list. Ids that were never given
/// out are not named: they may come from a state that these managers have lost.
#[test]
fn a_disk_learns_which_of_its_replicas_are_unwanted() {
    let mut group = Group::with_volume();
    assert_eq!(unwanted(&mut group, &[1, 2], &[]), [0; 0]);
    let delete = v1::DeleteVolumeRequest { name: "v".to_owned(), now: true, ..Default::default() };
    assert!(matches!(group.reply(Request::DeleteVolume(delete)), Reply::DeleteVolume(_)));
    assert_eq!(unwanted(&mut group, &[1], &[]), [0; 0], "it is still listed, as to be dropped");
    assert_eq!(unwanted(&mut group, &[], &[1]), [0; 0]);
    assert_eq!(unwanted(&mut group, &[1, 2], &[]), [1]);
}

#[test]
fn a_leader_that_is_cut_off_tells_its_callers_to_try_again() {
    let mut group = Group::of(2);
    let leader = group.leader();
    let ticket = group.begin(nothing());
    let mut answers = Vec::new();
    for _ in 0..25 {
        group.network.now = group.network.now + TICK;
        let now = group.network.now;
        let member = group.network.members.get_mut(&leader).unwrap();
        member.tick(now);
        member.advance(now, &mut |_| {}).unwrap();
        answers.extend(member.take_answers());
    }
    assert_eq!(answers, [(ticket, Answer::TryAgain { leader: None })], "it no longer leads");
    assert!(!group.network.members[&leader].leads());
}

#[test]
fn a_lossy_attachment_is_recorded_once() {
    let mut group = Group::with_volume();
    group.reply(attach("gw-a"));
    let lossy = vec![v1::AttachmentReport { lossy: true, ..clients(1, 1).remove(0) }];
    group.reply(report("gw-a", lossy.clone()));
    let is_lossy = |group: &Group| {
        let state = group.network.members[&1].state();
        state.volume_named("v").and_then(|volume| volume.attachment.as_ref().map(|at| at.lossy))
    };
    assert_eq!(is_lossy(&group), Some(true));
    let applied = group.network.members[&1].applied_index();
    group.reply(report("gw-a", lossy));
    assert_eq!(group.network.members[&1].applied_index(), applied, "a heartbeat adds no entry");
}

#[test]
fn a_gateway_learns_since_when_it_has_served_a_volume_without_a_break() {
    let mut group = Group::with_volume();
    let told = |group: &mut Group, gateway: &str| {
        let Reply::Attach(reply) = group.reply(attach(gateway)) else { panic!() };
        let attachment = reply.volume.unwrap().attachment.unwrap();
        (attachment.epoch, attachment.unbroken_since)
    };
    assert_eq!(told(&mut group, "gw-a"), (1, 1));
    assert_eq!(told(&mut group, "gw-a"), (2, 1), "it was killed, and is back");
    // Before a lossy attachment begins, the gateway waits until the view that it watches shows it.
    let shown = |group: &Group| {
        let view = group.network.members[&1].gateway_view(&GatewayId("gw-a".to_owned()));
        let attachment = view.volumes[0].attachment.clone().unwrap();
        (attachment.lossy, attachment.unbroken_since)
    };
    assert_eq!(shown(&group), (false, 1));
    let before = group.network.members[&1].state().gateway_revision(&GatewayId("gw-a".to_owned()));
    group.reply(report("gw-a", vec![v1::AttachmentReport { lossy: true, ..clients(2, 0).remove(0) }]));
    assert_eq!(shown(&group), (true, 2));
    let after = group.network.members[&1].state().gateway_revision(&GatewayId("gw-a".to_owned()));
    assert!(after > before, "the gateway must look again");
    assert_eq!(told(&mut group, "gw-a"), (3, 2));
    group.reply(report("gw-a", clients(3, 0)));
    assert_eq!(told(&mut group, "gw-b"), (4, 4));
}

#[test]
fn a_stopping_node_is_answered_once_the_state_says_so() {
    let mut group = Group::with_volume();
    let heartbeat = |leaving| {
        Request::NodeHeartbeat(v1::NodeHeartbeatRequest {
            node: 1,
            disk: vec![7; 16],
            start_count: 1,
            leaving,
            disk_format: 5,
            ..v1::NodeHeartbeatRequest::default()
        })
    };
    assert_eq!(
        group.reply(heartbeat(false)),
        Reply::NodeHeartbeat(v1::HeartbeatReply {
            known: true,
            leader: address(1),
            ..v1::HeartbeatReply::default()
        })
    );
    let is_online = |group: &Group| group.network.members[&1].state().nodes()[&NodeId(1)].health.is_online();
    assert!(is_online(&group));
    assert_eq!(
        group.reply(heartbeat(true)),
        Reply::NodeHeartbeat(v1::HeartbeatReply {
            known: true,
            leader: address(1),
            ..v1::HeartbeatReply::default()
        })
    );
    assert!(!is_online(&group), "at the same moment");
}

#[test]
fn while_a_majority_lacks_room_requests_that_need_it_are_refused() {
    let disks: Vec<FaultyDir> = (0..3).map(|_| FaultyDir::new(MemDir::new())).collect();
    for disk in &disks[1..] {
        let (operation, effect) = (Operation::Allocate, Effect::NoSpace);
        disk.inject(Fault { operation, name_prefix: "raft".into(), after: 0, times: u64::MAX, effect });
    }
    let mut group = Group::on(disks);
    let create = v1::CreateVolumeRequest {
        name: "v".to_owned(),
        size_bytes: 1 << 20,
        replicas: 1,
        ..v1::CreateVolumeRequest::default()
    };
    let refusal = |group: &mut Group| match group.ask(Request::CreateVolume(create.clone())) {
        Ok(Answer::Refused(refused)) => refused.message,
        other => panic!("{other:?}"),
    };
    assert_eq!(refusal(&mut group), "too few cluster managers have free disk space (full: 2, 3)");
    assert!(matches!(group.reply(Request::GetQuotas(Default::default())), Reply::GetQuotas(_)));
    group.disks[&2].heal();
    (0..40).for_each(|_| group.network.tick());
    assert!(refusal(&mut group).contains("node"), "only the storage nodes are missing now");
}

#[test]
fn a_repeated_request_gets_its_first_answer_even_if_it_would_be_refused_by_now() {
    let mut group = Group::with_volume();
    let delete =
        Request::DeleteVolume(v1::DeleteVolumeRequest { name: "v".to_owned(), ..Default::default() });
    let before = group.last_request;
    let first = group.reply(delete.clone());
    group.create_volume();
    group.reply(attach("gw-a"));
    let report_client = |group: &mut Group, reply| {
        let in_use = vec![v1::AttachmentReport { volume: 2, ..clients(1, 1).remove(0) }];
        let Request::GatewayHeartbeat(mut heartbeat) = report("gw-a", in_use) else { unreachable!() };
        heartbeat.seen = Some(v1::Seen { view_revision: 0, reply });
        let Reply::GatewayHeartbeat(reply) = group.reply(heartbeat.into()) else { unreachable!() };
        reply
    };
    let earlier = report_client(&mut group, None);
    let ticket = group.ask(delete.clone()).expect_err("the leader waits for the gateway's next report");
    group.network.tick();
    let later = report_client(&mut group, earlier.stamp);
    assert!(!earlier.report_again && later.report_again);
    (0..10).for_each(|_| group.network.tick());
    assert!(!group.network.answers.contains_key(&ticket), "that report may be older than the request");
    report_client(&mut group, later.stamp.map(|stamp| v1::ReplyStamp { term: stamp.term - 1, ..stamp }));
    assert!(!group.network.answers.contains_key(&ticket), "that is the time of another leader");
    assert!(!report_client(&mut group, later.stamp).report_again);
    group.network.tick();
    assert!(matches!(group.network.answers.remove(&ticket), Some(Answer::Refused(_))));
    // The next request has the id of the first one.
    group.last_request = before;
    assert_eq!(group.reply(delete), first);
    assert!(group.network.members[&1].state().volume_named("v").is_some());
}

#[test]
fn the_founder_chooses_the_naming_for_all_managers_gateways_and_catalogs() {
    let chosen =
        v1::Naming { target_prefix: "iqn.2001-04.org.example:1".into(), ieee_company_id: Some(0xac_de48) };
    for member in Group::of(3).network.members.values() {
        let roster = member.node_view(NodeId(1), DiskId([7; 16])).roster.unwrap();
        assert_eq!(roster.naming.as_ref(), Some(&chosen));
        assert_eq!(member.gateway_view(&GatewayId("gw-a".to_owned())).naming.as_ref(), Some(&chosen));
    }
}

#[test]
fn abandoned_managers_stand_down_for_good_and_can_be_added_again() {
    let mut group = Group::of(3);
    let recover = |group: &mut Group, id: u64, unix_ms: u8| {
        group.network.members.clear();
        let ids = [[unix_ms; 16], [unix_ms + 1; 16]];
        Survivor::read(&group.disks[&id]).unwrap().recover(id, ids, unix_ms.into()).unwrap();
    };
    let leaders = |group: &Group| -> Vec<u64> {
        group.network.members.iter().filter(|(_, member)| member.leads()).map(|(id, _)| *id).collect()
    };
    recover(&mut group, 1, 10);
    (2..=3).for_each(|id| group.start(id));
    group.run(10);
    assert_eq!(leaders(&group).len(), 1, "nobody has told them yet");
    group.start(1);
    group.run(10);
    assert_eq!(leaders(&group), [1]);
    group.network.members.clear();
    (2..=3).for_each(|id| group.start(id));
    group.run(10);
    assert_eq!(leaders(&group), [0; 0]);

    // They have kept their data, so the operator can still choose one of them instead.
    recover(&mut group, 2, 20);
    (1..=3).for_each(|id| group.start(id));
    group.run(10);
    assert_eq!(leaders(&group), [2]);
    for number in [1, 3] {
        let ticket =
            group.begin(Request::AddManager(v1::AddManagerRequest { id: number, address: address(number) }));
        group.run(5);
        assert!(matches!(group.network.answers.remove(&ticket), Some(Answer::Reply(_))));
    }
    group.network.members.remove(&2);
    group.run(10);
    assert_eq!(leaders(&group).len(), 1);
}

#[test]
fn in_a_secure_cluster_a_manager_does_not_stop_for_hearsay_without_a_proof() {
    let mut network = Network::new(1);
    network.authorities = vec![v1::Authority { id: vec![1; 16], certificate: vec![1] }];
    let disks = [(); 3].map(|()| MemDir::new());
    for (id, disk) in (1..).zip(&disks) {
        let config = network.config(id, peers(3));
        network.start(id, config, disk);
    }
    (0..100).for_each(|_| network.tick());
    let own = network.members[&1].state().ranked_history().unwrap();
    let mut is_member_after = |proof: &[u8]| {
        let answer = network.members.get_mut(&2).unwrap().greet(&v1::Greeting::default(), network.now);
        let newest_history =
            Some(v1::History { id: vec![7; 16], rank: 7, proof: proof.to_vec(), ..own.clone() });
        let greeted = Greeted::Answer(Box::new(v1::Greeting { newest_history, ..answer }));
        network.members.get_mut(&1).unwrap().greeted(&address(2), &greeted, network.now);
        (0..20).for_each(|_| network.tick());
        network.members[&1].member_id().is_some()
    };
    assert!(is_member_after(b""), "a manager of version 0.5.0 repeats what any member claims");
    assert!(!is_member_after(b"checked by the other manager"));
}

/// Three managers, each with a storage node on its host.
fn three_machines() -> Group {
    let mut group = Group::of(3);
    let cluster_id = group.network.members[&1].state().cluster_id().unwrap().0.to_vec();
    for n in 1..=3 {
        group.reply(Request::RegisterNode(v1::RegisterNodeRequest {
            cluster_id: cluster_id.clone(),
            name: format!("node-{n}"),
            data_address: format!("manager-{n}:2"),
            disk: vec![n; 16],
            start_count: 1,
            capacity_bytes: 1 << 40,
            version: quoin_fleet::VERSION.to_owned(),
            ..Default::default()
        }));
        group.reply(Request::NodeHeartbeat(v1::NodeHeartbeatRequest {
            node: n.into(),
            disk: vec![n; 16],
            start_count: 1,
            capacity_bytes: 1 << 40,
            ..Default::default()
        }));
    }
    group
}

/// Why maintenance of a node is refused; empty if it is granted.
fn maintenance(group: &mut Group, node: u64, for_ms: u64) -> String {
    let request =
        v1::AnnounceMaintenanceRequest { name: format!("node-{node}"), for_ms, ..Default::default() };
    match group.ask(Request::AnnounceMaintenance(request)).unwrap() {
        Answer::Refused(refused) => refused.message,
        _ => String::new(),
    }
}

#[test]
fn maintenance_leaves_the_managers_a_majority() {
    let mut group = three_machines();
    assert_eq!(maintenance(&mut group, 1, 60_000), "");
    assert!(maintenance(&mut group, 2, 60_000).ends_with("no majority (manager 1 is in maintenance)"));
    assert_eq!(maintenance(&mut group, 1, 0), "");
    let lost = group.leader() % 3 + 1;
    group.network.members.remove(&lost);
    group.run(3);
    assert!(
        maintenance(&mut group, lost % 3 + 1, 60_000).contains(&format!("manager {lost} does not answer"))
    );
    assert_eq!(maintenance(&mut group, lost, 60_000), "");
}

#[test]
fn maintenance_waits_until_the_last_machine_has_caught_up() {
    let mut group = three_machines();
    let create = v1::CreateVolumeRequest { name: "v".to_owned(), size_bytes: 1 << 20, ..Default::default() };
    group.ask(Request::CreateVolume(create)).unwrap_err();
    let leader = group.leader();
    let copies = [1, 2, 3].map(|n: u8| {
        let replica =
            group.network.members[&leader].node_view(NodeId(n.into()), DiskId([n; 16])).replicas[0].replica;
        let (node, disk, created) = (n.into(), vec![n; 16], vec![replica]);
        group.reply(Request::ReportReplicas(v1::ReportReplicasRequest {
            node,
            disk,
            created,
            dropped: Vec::new(),
        }));
        replica
    });
    group.reply(attach("a"));
    let mut ask_with = |first: v1::ReplicaHealth| {
        let mut reports = clients(1, 1);
        let healths = copies.into_iter().zip([first, v1::ReplicaHealth::InSync, v1::ReplicaHealth::InSync]);
        reports[0].available = true;
        reports[0].replicas = healths
            .map(|(replica, health)| v1::ReplicaReport {
                replica,
                health: health.into(),
                ..Default::default()
            })
            .collect();
        group.reply(report("a", reports));
        maintenance(&mut group, 2, 60_000)
    };
    assert!(ask_with(v1::ReplicaHealth::CatchingUp).ends_with("v (node-1 is catching up)"));
    assert!(ask_with(v1::ReplicaHealth::Missing).ends_with("v (a copy on node-1 cannot be used)"));
    assert_eq!(ask_with(v1::ReplicaHealth::InSync), "");

    // The gateway has not noticed yet that a disk hangs.
    assert_eq!(maintenance(&mut group, 2, 0), "");
    group.reply(Request::NodeHeartbeat(v1::NodeHeartbeatRequest {
        node: 1,
        disk: vec![1; 16],
        start_count: 1,
        capacity_bytes: 1 << 40,
        disk_stuck_ms: 60_000,
        ..Default::default()
    }));
    assert!(maintenance(&mut group, 2, 60_000).ends_with("v (a copy on node-1 cannot be used)"));
}

#[test]
fn only_an_answer_about_one_volume_names_its_clients_and_only_a_few() {
    let mut group = Group::with_volume();
    group.reply(attach("gw-a"));
    let client = v1::Client { protocol: "nbd".to_owned(), name: "ä".repeat(10_000), connections: 1 };
    let many = v1::AttachmentReport { client_list: vec![client; 100], ..clients(1, 100).remove(0) };
    group.reply(report("gw-a", vec![many]));
    let get = v1::GetVolumeRequest { name: "v".to_owned(), volume: None };
    let Reply::GetVolume(volume) = group.reply(get.into()) else { panic!() };
    let named = volume.attachment.unwrap().client_list;
    assert_eq!((named.len(), named[0].name.len()), (16, 256));
    let Reply::ListVolumes(list) = group.reply(v1::ListVolumesRequest::default().into()) else { panic!() };
    assert_eq!(list.volumes[0].attachment.as_ref().unwrap().client_list, []);
}

#[test]
fn nobody_else_may_make_the_leaders_own_requests() {
    let answer = Group::of(1).ask(quoin_cluster_manager::member::ConfirmMembers.into()).unwrap();
    assert!(matches!(&answer, Answer::Refused(refused) if refused.code == "not_allowed"), "{answer:?}");
}

fn reference(group: &Group) -> Option<v1::VolumeRef> {
    Some(v1::VolumeRef {
        cluster_id: group.network.members[&1].state().cluster_id().unwrap().0.to_vec(),
        id: 1,
    })
}

fn code_of(answer: Option<Answer>) -> &'static str {
    let Some(Answer::Refused(refused)) = answer else { panic!("{answer:?}") };
    refused.code
}

#[test]
fn a_gateway_that_has_just_attached_a_volume_is_not_gone() {
    let mut group = Group::with_volume();
    group.reply(attach("gw-a"));
    let detach = v1::DetachVolumeRequest { volume: reference(&group), gateway: "gw-a".to_owned() };
    assert_eq!(code_of(group.ask(detach.into()).ok()), "gateway_online");
}

#[test]
fn a_deletion_is_not_planned_again_if_the_volume_has_changed() {
    let mut group = Group::with_volume();
    group.begin(attach("gw-a"));
    let deleting = group.begin(v1::DeleteVolumeRequest { name: "v".to_owned(), ..Default::default() }.into());
    group.network.deliver_all();
    assert_eq!(code_of(group.network.answers.remove(&deleting)), "attached_meanwhile");
}

#[test]
fn a_login_finds_a_volume_that_is_renamed_at_that_moment() {
    let mut group = Group::with_volume();
    group.begin(v1::RenameVolumeRequest { volume: reference(&group), name: "w".to_owned() }.into());
    let (gateway, instance) = ("gw-a".to_owned(), vec![1; 16]);
    let login = group.ask(
        v1::AttachRequest {
            volume_id: 1,
            gateway,
            instance,
            version: quoin_fleet::VERSION.to_owned(),
            ..Default::default()
        }
        .into(),
    );
    let Ok(Answer::Reply(Reply::Attach(reply))) = login else { panic!("{login:?}") };
    assert_eq!(reply.volume.unwrap().name, "w");
}
