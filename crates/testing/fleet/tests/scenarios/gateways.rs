//! Gateways that are gone for good.

use crate::publications::{publish, volume};
use crate::*;
use quoin_cluster::apply;
use quoin_cluster::commands::Attach;
use quoin_cluster_manager::watch::GatewayWatch;
use quoin_fleet::Life;
use quoin_types::{GatewayId, InstanceId};

/// Gateway 1 has volumes 1 and 3, and gateway 2 has volumes 2 and 4.
fn attached() -> Fleet {
    start(Layout { gateways: 2, volumes: 4, attached: 4, ..USUAL })
}

fn detach(fleet: &mut Fleet, id: u64, gateway: &str) -> Result<Option<String>, &'static str> {
    let request = v1::DetachVolumeRequest { volume: volume(fleet, id), gateway: gateway.to_owned() };
    let volume = fleet.call(request).map_err(|refused| refused.code)?;
    Ok(volume.attachment.filter(|attachment| !attachment.steward).map(|attachment| attachment.gateway))
}

fn forget(fleet: &mut Fleet, name: &str) -> Result<(), &'static str> {
    fleet
        .call(v1::ForgetGatewayRequest { name: name.to_owned(), keep_certificate: false })
        .map(drop)
        .map_err(|refused| refused.code)
}

fn listed(fleet: &mut Fleet, with_absent: bool) -> Vec<String> {
    let gateways = fleet.call(v1::ListGatewaysRequest { with_absent }).unwrap().gateways;
    gateways.iter().map(|it| format!("{} {} {}", it.id, it.online, it.attached_volumes)).collect()
}

#[test]
fn a_volume_is_only_taken_from_the_named_gateway_and_only_once_that_is_silent() {
    let mut fleet = attached();
    assert_eq!(detach(&mut fleet, 1, "gateway-1"), Err("gateway_online"));
    // A new leader has not heard from anybody yet.
    change_leader(&mut fleet);
    assert_eq!(detach(&mut fleet, 1, "gateway-1"), Err("gateway_online"));
    fleet.gateways[0].life = Life::Dead;
    fleet.run(5 * SECOND);
    assert_eq!(detach(&mut fleet, 2, "gateway-1"), Ok(Some("gateway-2".to_owned())));
    let epoch = fleet.state().volume_named("volume-1").unwrap().epoch;
    for _ in 0..2 {
        assert_eq!(detach(&mut fleet, 1, "gateway-1"), Ok(None));
    }
    assert!(fleet.state().volume_named("volume-3").unwrap().serving().is_some());
    assert_eq!(fleet.state().events().after(0).filter(|event| event.kind == "volume_detached").count(), 1);
    // A steward checks the copies under a new epoch, which also fences the gateway.
    fleet.until(MINUTE, |fleet| {
        fleet.state().volume_named("volume-1").is_some_and(|it| it.epoch > epoch && !it.dirty)
    });
}

#[test]
fn a_gateway_with_volumes_is_listed_until_it_is_forgotten() {
    let mut fleet = attached();
    assert_eq!(forget(&mut fleet, "gateway-1"), Err("gateway_online"));
    assert_eq!(forget(&mut fleet, "gateway-9"), Err("gateway_unknown"));
    assert_eq!(forget(&mut fleet, "no name"), Err("invalid"));
    fleet.gateways[0].life = Life::Dead;
    change_leader(&mut fleet);
    fleet.run(7 * SECOND);
    assert_eq!(listed(&mut fleet, false), ["gateway-2 true 2"]);
    assert_eq!(listed(&mut fleet, true), ["gateway-1 false 2", "gateway-2 true 2"]);
    assert_eq!(forget(&mut fleet, "gateway-1"), Ok(()));
    assert!(fleet.state().events().after(0).all(|event| event.kind != "volume_detached"));
    fleet.until(MINUTE, is_at_rest);
    assert_eq!(listed(&mut fleet, true), ["gateway-2 true 2"]);

    fleet.gateways[1].life = Life::CutOff;
    fleet.run(5 * SECOND);
    assert_eq!(forget(&mut fleet, "gateway-2"), Ok(()));
    assert!(listed(&mut fleet, true).is_empty());
    // It was not gone after all: it is listed again, and learns that it has lost its volumes.
    fleet.gateways[1].life = Life::Running;
    fleet.until(MINUTE, is_at_rest);
    assert_eq!(listed(&mut fleet, true), ["gateway-2 true 0"]);
    assert!(fleet.gateways[1].view().volumes.is_empty());
}

#[test]
fn published_volumes_are_only_taken_by_a_fence() {
    let mut fleet = start(Layout { gateways: 2, volumes: 3, attached: 1, ..USUAL });
    [1, 3].into_iter().for_each(|id| drop(publish(&mut fleet, id, 1).unwrap()));
    fleet.gateways[0].life = Life::Dead;
    fleet.run(5 * SECOND);
    assert_eq!(detach(&mut fleet, 1, "gateway-1"), Err("published"));
    for (id, refused) in [(1, "published"), (3, "gateway_has_publications")] {
        assert_eq!(forget(&mut fleet, "gateway-1"), Err(refused));
        let fence = v1::FenceRequest { volume: volume(&fleet, id), ..Default::default() };
        assert!(fleet.call(fence).unwrap().done);
    }
    assert_eq!(forget(&mut fleet, "gateway-1"), Ok(()));
}

#[test]
fn a_gateway_has_time_to_find_a_new_leader_before_it_counts_as_gone() {
    let mut fleet = attached();
    fleet.gateways[0].life = Life::CutOff;
    change_leader(&mut fleet);
    assert_eq!(forget(&mut fleet, "gateway-1"), Err("leader_is_new"));
    fleet.gateways[0].life = Life::Running;
    assert_eq!(forget(&mut fleet, "gateway-1"), Err("gateway_online"));
}

#[test]
fn a_gateway_that_has_stopped_is_not_online_although_it_has_just_attached_a_volume() {
    let mut fleet = attached();
    fleet.ask(&fleet.gateways[0].attach("volume-1")).unwrap();
    fleet.gateways[0].stop(&mut fleet.managers);
    assert_eq!(forget(&mut fleet, "gateway-1"), Ok(()));
}

#[test]
fn an_attachment_that_its_gateway_never_learned_of_holds_up_no_repair() {
    let mut fleet = start(Layout { nodes: 6, volumes: 1, attached: 0, segments: 1, ..USUAL });
    fleet.gateways[2].is_watch_stalled = true;
    fleet.ask(&fleet.gateways[2].attach("volume-1")).unwrap();
    let node = (1..=6).find(|node| copies_on(&fleet, *node) > 0).unwrap();
    set_mode(&mut fleet, node, v1::NodeMode::Draining);
    fleet.until(2 * MINUTE, |fleet| copies_on(fleet, node) == 0);
}

#[test]
fn a_gateway_that_falls_silent_before_it_reports_an_attachment_keeps_it() {
    let mut fleet = start(Layout { volumes: 1, attached: 0, ..USUAL });
    fleet.gateways[0].life = Life::CutOff;
    fleet.ask(&fleet.gateways[0].attach("volume-1")).unwrap();
    fleet.run(20 * SECOND);
    assert!(lineage::named(&fleet, "volume-1").serving().is_some());
}

#[test]
fn the_index_forgets_gateways_without_volumes_and_their_watchers_miss_nothing() {
    let mut state = start(Layout { nodes: 3, volumes: 1, attached: 0, segments: 1, ..USUAL }).state().clone();
    let gateway = |number: u32| GatewayId(format!("worker-{number}"));
    let mut watch = GatewayWatch::new(gateway(0), true);
    assert_eq!(watch.next(&state).unwrap().volumes, []);
    for number in 0..5000 {
        let attach = Attach {
            volume: "volume-1".to_owned(),
            gateway: gateway(number),
            instance: InstanceId([1; 16]),
            expected_epoch: state.volume_named("volume-1").unwrap().epoch,
            knows_sources: true,
        };
        apply(&mut state, &attach.into()).unwrap();
    }
    let known = format!("{state:?}").split_once("index: ").unwrap().1.matches("worker-").count();
    assert!(known < 2100, "{known}");
    assert!(watch.next(&state).is_some(), "its gateway has to learn that it has lost the volume");
}
