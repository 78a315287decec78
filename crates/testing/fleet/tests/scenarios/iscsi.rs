//! Where initiators are sent, and what becomes of their reservations.

use crate::publications::{publish, volume};
use crate::*;
use quoin_cluster::RefusalKind;
use quoin_cluster_manager::member::Method;
use quoin_fleet::Life;
use quoin_types::VolumeId;

/// Volume 1 has a client on gateway 1, and the given gateways serve iSCSI.
fn with_portals(gateways: &[usize]) -> Fleet {
    let mut fleet = start(Layout { nodes: 3, volumes: 2, attached: 1, ..USUAL });
    for number in gateways {
        fleet.gateways[number - 1].serve_iscsi(&format!("portal-{number}:3260"));
    }
    fleet.run(2 * SECOND);
    fleet
}

fn log_in(fleet: &mut Fleet, gateway: usize, take_over: Option<u64>) -> Result<v1::AttachReply, Refused> {
    Ok(v1::AttachRequest::reply(fleet.ask(&fleet.gateways[gateway - 1].log_in(1, take_over))?).unwrap())
}

/// Where an initiator is served that logs in at a gateway.
fn served_at(fleet: &mut Fleet, gateway: usize, take_over: Option<u64>) -> String {
    let reply = log_in(fleet, gateway, take_over).unwrap();
    assert_ne!(reply.redirect.is_some(), reply.volume.is_some());
    reply.redirect.map_or_else(|| "here".to_owned(), |redirect| redirect.iscsi_addresses.join(","))
}

fn epoch(fleet: &Fleet) -> u64 {
    fleet.state().volumes()[&VolumeId(1)].epoch.0
}

fn hand_over(fleet: &mut Fleet, gateway: usize) -> Result<Reply, Refused> {
    let (volume, gateway) = (volume(fleet, 1), format!("gateway-{gateway}"));
    fleet.ask(&Request::HandOver(v1::HandOverRequest { volume, gateway }))
}

fn table(version: u64, key: u64) -> Option<v1::Reservations> {
    let initiator = "iqn.2026-12.org.example:host".to_owned();
    let holder = v1::Registration { initiator, isid: vec![1; 6], key, all_target_ports: true, holder: true };
    let kind = v1::ReservationKind::WriteExclusive.into();
    Some(v1::Reservations { version, generation: 7, registrations: vec![holder], kind, aptpl: true })
}

fn reserve(fleet: &mut Fleet, epoch: u64, version: u64, key: u64) -> Result<(), RefusalKind> {
    let asked = v1::SetReservationsRequest { volume: 1, epoch, reservations: table(version, key) };
    fleet.ask(&Request::SetReservations(asked)).map(drop).map_err(|refused| refused.kind)
}

#[test]
fn initiators_are_sent_to_the_gateway_that_has_the_volume_until_it_dies() {
    let mut fleet = with_portals(&[1, 2, 3]);
    let redirect = log_in(&mut fleet, 2, None).unwrap().redirect.unwrap();
    assert_eq!((redirect.epoch, redirect.usage.unwrap().clients), (epoch(&fleet), 1));
    change_leader(&mut fleet);
    assert_eq!(served_at(&mut fleet, 2, None), "portal-1:3260");
    fleet.gateways[0].life = Life::Dead;
    fleet.run(4 * SECOND);
    assert_eq!(served_at(&mut fleet, 2, None), "here");
    assert_eq!(served_at(&mut fleet, 3, None), "portal-2:3260");
}

#[test]
fn of_two_gateways_that_take_over_the_second_redirects() {
    let mut fleet = with_portals(&[1, 2, 3]);
    let seen = Some(epoch(&fleet));
    assert_eq!([2, 3].map(|gateway| served_at(&mut fleet, gateway, seen)), ["here", "portal-2:3260"]);
}

#[test]
fn an_idle_volume_goes_to_the_gateway_that_announces_a_login_first() {
    let mut fleet = with_portals(&[1, 2]);
    fleet.gateways[0].is_idle = true;
    fleet.run(2 * SECOND);
    let announce = Request::AnnounceLogin(v1::AnnounceLoginRequest { volume: 1, epoch: epoch(&fleet) });
    fleet.ask(&announce).unwrap();
    assert_eq!(served_at(&mut fleet, 2, None), "portal-1:3260");
    // That login has not led to a session. Now the other gateway is first.
    fleet.run(4 * SECOND);
    fleet.managers.request(fleet.gateways[1].log_in(1, None));
    assert_eq!(fleet.ask(&announce).unwrap_err().kind, RefusalKind::Precondition);
    assert_eq!(served_at(&mut fleet, 1, None), "portal-2:3260");
}

#[test]
fn clients_keep_a_volume_where_initiators_cannot_follow() {
    let mut fleet = with_portals(&[2]);
    assert_eq!(log_in(&mut fleet, 2, None).unwrap_err().kind, RefusalKind::Precondition);
    for (gateway, why) in [(2, "NBD clients"), (3, "does not serve iSCSI"), (4, "no gateway")] {
        assert!(hand_over(&mut fleet, gateway).unwrap_err().message.contains(why), "{why}");
    }
    fleet.gateways[0].serve_iscsi("127.0.0.1:3260");
    fleet.run(2 * SECOND);
    assert_eq!(log_in(&mut fleet, 2, None).unwrap_err().kind, RefusalKind::Precondition);
}

#[test]
fn a_number_does_not_lead_to_a_new_volume_of_the_same_name() {
    let mut fleet = with_portals(&[1]);
    let delete = v1::DeleteVolumeRequest { name: "volume-1".to_owned(), force: true, ..Default::default() };
    fleet.ask(&Request::DeleteVolume(delete)).unwrap();
    create(&mut fleet, "volume-1", 3, None).unwrap();
    assert_eq!(log_in(&mut fleet, 1, None).unwrap_err().kind, RefusalKind::NotFound);
}

#[test]
fn a_successor_gets_the_volume_when_the_other_gateway_lets_go() {
    let mut fleet = with_portals(&[1, 2, 3]);
    hand_over(&mut fleet, 2).unwrap();
    let stored = quoin_cluster::State::decode(&fleet.state().encode()).unwrap();
    assert_eq!(stored.volumes(), fleet.state().volumes());
    change_leader(&mut fleet);
    assert_eq!([1, 3].map(|gateway| served_at(&mut fleet, gateway, None)), ["portal-2:3260"; 2]);
    assert_eq!(fleet.gateways[0].view().volumes[0].successor, "gateway-2");
    fleet.managers.request(fleet.gateways[1].log_in(1, None));
    fleet.run(SECOND);
    assert_eq!(fleet.gateways[1].view().volumes, [], "its login waits");
    let (volume, gateway) = ("volume-1".to_owned(), "gateway-1".to_owned());
    fleet
        .ask(&Request::Detach(v1::DetachRequest { volume, gateway, epoch: epoch(&fleet), clean: true }))
        .unwrap();
    fleet.run(SECOND);
    assert_eq!(fleet.gateways[1].view().volumes[0].successor, "");
}

#[test]
fn nobody_is_sent_to_a_successor_that_was_cancelled_or_has_died() {
    let mut fleet = with_portals(&[1, 2, 3]);
    hand_over(&mut fleet, 2).unwrap();
    hand_over(&mut fleet, 1).unwrap();
    assert_eq!(served_at(&mut fleet, 3, None), "portal-1:3260");
    hand_over(&mut fleet, 2).unwrap();
    fleet.gateways[1].life = Life::Dead;
    fleet.run(4 * SECOND);
    assert_eq!(served_at(&mut fleet, 1, None), "here");
}

#[test]
fn a_published_volume_stays_with_its_gateway() {
    let mut fleet = with_portals(&[1, 2]);
    publish(&mut fleet, 1, 1).unwrap();
    let seen = Some(epoch(&fleet));
    assert_eq!(served_at(&mut fleet, 2, seen), "portal-1:3260");
    assert!(hand_over(&mut fleet, 2).unwrap_err().message.contains("guarded"));
    fleet.gateways[0].life = Life::Dead;
    fleet.run(4 * SECOND);
    assert!(log_in(&mut fleet, 2, seen).unwrap_err().message.contains("published"));
}

#[test]
fn reservations_go_from_one_attachment_to_the_next() {
    let mut fleet = with_portals(&[1, 2]);
    let (first, refused) = (epoch(&fleet), Err(RefusalKind::Precondition));
    assert_eq!(reserve(&mut fleet, first, 1, 11), Ok(()));
    assert_eq!(reserve(&mut fleet, first, 1, 11), Ok(()), "repeated");
    assert_eq!(reserve(&mut fleet, first, 1, 12), refused, "based on an older table");
    assert_eq!(reserve(&mut fleet, first, 2, 12), Ok(()));
    assert_eq!(reserve(&mut fleet, first, 1, 11), refused, "repeated late");
    let naming = fleet.state().naming().unwrap();
    fleet.managers.recover_from_first();
    let reply = log_in(&mut fleet, 2, Some(first)).unwrap();
    assert_eq!((reply.volume.unwrap().reservations, reply.naming), (table(2, 12), Some(naming)));
    assert_eq!(reserve(&mut fleet, first, 3, 13), refused, "from the former gateway");
}

#[test]
fn clearing_reservations_makes_the_gateway_attach_again() {
    let mut fleet = with_portals(&[1]);
    let (first, volume) = (epoch(&fleet), volume(&fleet, 1));
    let clear =
        |force| Request::ClearReservations(v1::ClearReservationsRequest { volume: volume.clone(), force });
    fleet.ask(&clear(true)).unwrap();
    assert_eq!(reserve(&mut fleet, first, 1, 11), Ok(()), "there was nothing to clear");
    assert!(fleet.ask(&clear(false)).unwrap_err().hint.contains("--force"));
    fleet.gateways[0].life = Life::CutOff;
    fleet.run(5 * SECOND);
    assert!(fleet.ask(&clear(false)).unwrap_err().message.contains("may still serve clients"));
    fleet.gateways[0].life = Life::Running;
    fleet.ask(&clear(true)).unwrap();
    assert_eq!(reserve(&mut fleet, first, 3, 12), Err(RefusalKind::Precondition));
    let cleared = v1::Reservations { version: 2, generation: 8, ..Default::default() };
    assert_eq!(log_in(&mut fleet, 1, None).unwrap().volume.unwrap().reservations, Some(cleared));
}

#[test]
fn the_status_names_an_initiator_that_has_lost_its_path() {
    let mut fleet = with_portals(&[1, 2]);
    let initiator = "iqn.2026-12.org.example:host".to_owned();
    fleet.gateways[0].silent_initiators = vec![initiator.clone()];
    fleet.run(2 * SECOND);
    assert_says(&fleet, "example:host no longer answers gateway gateway-1, which serves volume-1");

    fleet.gateways[0].silent_initiators.clear();
    let failed = v1::FailedRedirect { volume: 1, initiator, epoch: epoch(&fleet), logins: 0 };
    fleet.gateways[1].failed_redirects = vec![failed];
    fleet.run(2 * SECOND);
    assert_says(&fleet, "example:host cannot reach gateway gateway-1, which serves volume-1");
    assert!(!is_healthy(&fleet));

    // The owner has counted another number of logins since, so the initiator may have arrived.
    fleet.gateways[1].failed_redirects[0].logins = 7;
    fleet.until(5 * SECOND, is_healthy);
}
