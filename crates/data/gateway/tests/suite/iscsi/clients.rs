//! How a volume's clients reach the cluster managers.

use super::rig::{Rig, initiator};
use crate::control::Gateway;
use prost::Message;
use quoin_api::v1;
use quoin_gateway::control::Clients;
use quoin_types::{InstanceId, IscsiUsage};

/// The report on a volume with the rig's sessions and these NBD connections, as a manager decodes it.
fn report(rig: &Rig, nbd: &[&str]) -> v1::AttachmentReport {
    let mut gateway = Gateway::new();
    gateway.attach(InstanceId::default());
    let sent = gateway.heartbeat(0, &Clients::new(nbd.iter().copied(), Some(&rig.target), rig.now)).unwrap();
    v1::GatewayHeartbeatRequest::decode(&*sent.encode_to_vec()).unwrap().attachments.remove(0)
}

fn named(report: &v1::AttachmentReport) -> Vec<String> {
    report
        .client_list
        .iter()
        .map(|one| format!("{} {} {}", one.protocol, one.name, one.connections))
        .collect()
}

#[test]
fn clients_are_named_in_order_with_their_connections() {
    let (mut rig, _) = Rig::with(["b", "a"]);
    rig.log_in("b", 1);
    let report = report(&rig, &["pid 7", "192.0.2.9", "pid 7"]);
    let expected =
        ["iscsi iqn.2026-12.test:a 1", "iscsi iqn.2026-12.test:b 2", "nbd 192.0.2.9 1", "nbd pid 7 2"];
    assert_eq!((named(&report), report.clients), (expected.map(String::from).to_vec(), 6));
}

#[test]
fn all_clients_are_counted_but_only_sixteen_are_named() {
    let peers: Vec<_> = (10..50).rev().map(|pid| format!("pid {pid}")).collect();
    let report = report(&Rig::new(), &peers.iter().map(String::as_str).collect::<Vec<_>>());
    let first: Vec<_> = (10..26).map(|pid| format!("nbd pid {pid} 1")).collect();
    assert_eq!((named(&report), report.clients), (first, 40));
}

#[test]
fn the_usage_survives_protobuf_with_and_without_a_sole_initiator() {
    let usage = |rig: &Rig, nbd: &[&str]| IscsiUsage::from(report(rig, nbd).iscsi.unwrap());
    let (mut rig, _) = Rig::with(["a"]);
    assert_eq!(
        usage(&rig, &[]),
        IscsiUsage { clients: 1, sole_initiator: Some(initiator("a")), logins: 1, ..Default::default() }
    );
    assert_eq!(
        usage(&rig, &["local"]),
        IscsiUsage { clients: 1, sole_initiator: None, logins: 1, ..Default::default() }
    );
    let second = rig.ready("b");
    rig.target.close(second, quoin_gateway::iscsi::Ending::LoggedOut, rig.now);
    rig.ready("c");
    assert_eq!(
        usage(&rig, &[]),
        IscsiUsage { clients: 2, sole_initiator: None, logins: 3, ..Default::default() }
    );
}

/// How many clients a gateway reports so long after it has attached the volume for a login.
fn count_after_attach(ms: u64, clients: &Clients) -> u32 {
    let mut gateway = Gateway::new();
    gateway.attach_for_login();
    gateway.heartbeat(ms, clients).unwrap().attachments[0].clients
}

#[test]
fn the_login_for_which_a_volume_is_attached_counts_for_a_while_before_it_has_a_session() {
    assert_eq!([0, 1999, 2000].map(|ms| count_after_attach(ms, &Clients::default())), [1, 1, 0]);
}

#[test]
fn that_login_counts_once_and_no_longer_than_its_session() {
    let count =
        |rig: &Rig| count_after_attach(0, &Clients::new(std::iter::empty(), Some(&rig.target), rig.now));
    let mut rig = Rig::new();
    assert_eq!(count(&rig), 1);
    rig.target.on_login_waits(&initiator("a"), rig.now);
    assert_eq!(count(&rig), 1);
    let session = rig.ready("a");
    assert_eq!(count(&rig), 1);
    rig.target.close(session, quoin_gateway::iscsi::Ending::LoggedOut, rig.now);
    assert_eq!(count(&rig), 0);
}

#[test]
fn a_gateway_is_cut_off_when_no_client_answers_on_any_session() {
    let (mut rig, [a, b]) = Rig::with(["a", "b"]);
    let second_path = rig.log_in("a", 1);
    let mut after_silence_of = |session, nbd: &[&str]| {
        rig.pipe(session).is_silent = true;
        let usage = report(&rig, nbd).iscsi.unwrap();
        (usage.silent.len(), usage.is_cut_off)
    };
    assert_eq!(after_silence_of(a, &[]), (0, false));
    assert_eq!(after_silence_of(second_path, &[]), (1, false));
    assert_eq!(after_silence_of(b, &[]), (2, true));
    assert_eq!(after_silence_of(b, &["local"]), (2, false));
}
