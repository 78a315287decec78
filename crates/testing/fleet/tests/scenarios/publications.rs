//! Volumes that are published to gateways, and taken from them.

use crate::*;
use quoin_cluster::{Access, Content};
use quoin_fleet::Life;
use quoin_types::VolumeId;

pub(crate) fn volume(fleet: &Fleet, id: u64) -> Option<v1::VolumeRef> {
    Some(v1::VolumeRef { cluster_id: fleet.state().cluster_id().unwrap().0.to_vec(), id })
}

pub(crate) fn publish(fleet: &mut Fleet, id: u64, gateway: u64) -> Result<Reply, Refused> {
    let (volume, gateway) = (volume(fleet, id), format!("gateway-{gateway}"));
    fleet.ask(&Request::PublishVolume(v1::PublishVolumeRequest {
        volume,
        gateway,
        sets_content: true,
        ..Default::default()
    }))
}

pub(crate) fn fence(fleet: &mut Fleet, id: u64, if_silent: bool) -> Result<bool, Refused> {
    let asked = v1::FenceRequest {
        volume: volume(fleet, id),
        gateway: "gateway-1".to_owned(),
        if_silent,
        ..Default::default()
    };
    Ok(fleet.call(asked)?.done)
}

fn set_content(fleet: &mut Fleet, id: u64, gateway: u64, content: v1::Content) -> Result<Reply, Refused> {
    let (volume, gateway) = (volume(fleet, id), format!("gateway-{gateway}"));
    fleet.ask(&Request::SetContent(v1::SetContentRequest { volume, gateway, content: content.into() }))
}

#[test]
fn a_fence_does_not_wait_for_stewards_that_are_busy() {
    let mut fleet = start(Layout { gateways: 2, attached: 1, copy_time: 60 * MINUTE, ..USUAL });
    publish(&mut fleet, 1, 1).unwrap();
    assert!(fence(&mut fleet, 1, true).unwrap_err().message.contains("not known to be silent"));
    fleet.gateways[0].life = Life::Dead;
    for number in 2..=10 {
        fleet
            .ask(&Request::SetReplicas(v1::SetReplicasRequest {
                volume: format!("volume-{number}"),
                replicas: 4,
            }))
            .unwrap();
    }
    fleet.run(10 * SECOND);
    assert!(publish(&mut fleet, 1, 2).unwrap_err().message.contains("gateway-1"), "although it is dead");
    assert_eq!(fence(&mut fleet, 1, true), Ok(true));
    publish(&mut fleet, 1, 2).unwrap();
    assert_eq!(fence(&mut fleet, 1, false), Ok(true), "a late request");
    fleet.ask(&fleet.gateways[1].attach("volume-1")).unwrap();
}

#[test]
fn a_fence_waits_for_a_majority_and_another_leader_completes_it() {
    let mut fleet = start(Layout { nodes: 3, volumes: 1, attached: 1, ..USUAL });
    publish(&mut fleet, 1, 1).unwrap();
    fleet.nodes[..2].iter_mut().for_each(|node| node.kill());
    fleet.run(5 * SECOND);
    assert_eq!(fence(&mut fleet, 1, false), Ok(false));
    assert_says(&fleet, "is being taken from gateway gateway-1");
    for gateway in [1, 2] {
        assert_eq!(publish(&mut fleet, 1, gateway).unwrap_err().code, "fencing");
        fleet.ask(&fleet.gateways[gateway as usize - 1].attach("volume-1")).unwrap_err();
    }
    let stored = quoin_cluster::State::decode(&fleet.state().encode()).unwrap();
    assert_eq!(stored.volumes(), fleet.state().volumes());
    change_leader(&mut fleet);
    fleet.nodes[0].start();
    fleet.until(10 * SECOND, |fleet| fleet.state().volumes()[&VolumeId(1)].access == Access::Guarded);
}

#[test]
pub(crate) fn nothing_that_clients_may_have_used_is_formatted() {
    use v1::Content::{Formatting, HandedOut};
    let mut fleet = start(Layout { attached: 1, ..USUAL });
    assert_eq!(publish(&mut fleet, 1, 2).unwrap_err().code, "volume_in_use");
    (1..=3).for_each(|id| drop(publish(&mut fleet, id, 1).unwrap()));
    assert!(set_content(&mut fleet, 1, 1, Formatting).is_err(), "it had clients before it was published");
    assert!(set_content(&mut fleet, 2, 2, Formatting).is_err(), "another gateway has it");
    for content in [Formatting, Formatting, HandedOut, HandedOut] {
        set_content(&mut fleet, 2, 1, content).unwrap();
    }
    assert!(set_content(&mut fleet, 2, 1, Formatting).unwrap_err().message.contains("must not be formatted"));
    set_content(&mut fleet, 3, 1, Formatting).unwrap();
    fleet.managers.recover_from_first();
    assert_eq!(
        [2, 3].map(|id| fleet.state().volumes()[&VolumeId(id)].content),
        [Content::HandedOut, Content::Unknown]
    );
}
