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
    assert_eq!(usage(&rig, &[]), IscsiUsage { clients: 1, sole_initiator: Some(initiator("a")), logins: 1 });
    assert_eq!(usage(&rig, &["local"]), IscsiUsage { clients: 1, sole_initiator: None, logins: 1 });
    let second = rig.ready("b");
    rig.target.close(second, quoin_gateway::iscsi::Ending::LoggedOut, rig.now);
    rig.ready("c");
    assert_eq!(usage(&rig, &[]), IscsiUsage { clients: 2, sole_initiator: None, logins: 3 });
}
