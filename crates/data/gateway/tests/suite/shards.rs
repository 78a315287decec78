//! Which shard gets a volume, and how the reports of several shards become one heartbeat.

use crate::control::{Gateway, VOLUME};
use quoin_api::v1;
use quoin_gateway::control::{AttachFor, Clients};
use quoin_gateway::shards::{Placement, Router, Shard};
use quoin_types::{InstanceId, Moment, VolumeId};

/// A volume as the managers describe it. Its revision is its epoch.
fn volume(id: u64, epoch: u64, steward: bool) -> v1::Volume {
    let attachment = Some(v1::Attachment { epoch, steward, ..Default::default() });
    v1::Volume { id, name: format!("v{id}"), revision: epoch, attachment, ..Default::default() }
}

fn reply(id: u64, epoch: u64) -> v1::AttachReply {
    v1::AttachReply { volume: Some(volume(id, epoch, false)), ..Default::default() }
}

fn attach(router: &mut Router, id: u64, epoch: u64) -> usize {
    router.place(&reply(id, epoch), |_| true).shard.0
}

/// Shows a view, and returns the volumes that are news to each shard.
fn show(router: &mut Router, revision: u64, volumes: &[v1::Volume]) -> Vec<Vec<u64>> {
    let view = v1::GatewayView { revision, volumes: volumes.to_vec(), ..Default::default() };
    router.on_view(view);
    router.shards().map(|shard| router.view_for(shard).volumes.iter().map(|one| one.id).collect()).collect()
}

#[test]
fn a_shard_starts_only_when_all_others_have_volumes() {
    let mut router = Router::new(3);
    assert_eq!((attach(&mut router, 1, 1), router.shards().count()), (0, 1));
    show(&mut router, 2, &[]);
    assert_eq!((attach(&mut router, 2, 3), router.shards().count()), (0, 1), "the first volume has left");
    show(&mut router, 2, &[]);
    assert_eq!([3, 4, 5, 6].map(|id| attach(&mut router, id, 3)), [1, 2, 0, 1], "an old view ends nothing");
}

#[test]
fn a_shard_that_cannot_start_gets_no_volume() {
    let mut router = Router::new(2);
    attach(&mut router, 1, 1);
    assert_eq!(router.place(&reply(2, 1), |_| false), Placement { shard: Shard::FIRST, needs_view: false });
    assert_eq!(router.place(&reply(3, 1), |_| true), Placement { shard: Shard(1), needs_view: true });
}

/// R2: on another shard, neither a client nor a fence would wait for the leases of this one.
#[test]
fn a_volume_returns_to_its_shard_and_so_do_its_stewards() {
    let mut router = Router::new(2);
    assert_eq!([1, 2].map(|id| attach(&mut router, id, 1)), [0, 1]);
    assert_eq!(show(&mut router, 2, &[volume(2, 2, true), volume(3, 2, true)]), [[3], [2]]);
    assert_eq!(attach(&mut router, 2, 3), 1, "though the first shard has no volume");
}

/// W4
#[test]
fn no_epoch_of_a_steward_goes_to_two_shards() {
    let mut router = Router::new(3);
    attach(&mut router, 1, 1);
    let stewards = [volume(1, 1, false), volume(2, 5, true), volume(3, 5, true)];
    assert_eq!(show(&mut router, 5, &stewards), [[1, 2, 3]]);
    assert_eq!(attach(&mut router, 2, 6), 1);
    assert_eq!(attach(&mut router, 3, 4), 0, "its reply is late");
    assert_eq!(show(&mut router, 5, &stewards), [vec![3], vec![]]);
}

#[test]
fn a_name_leads_to_the_newest_volume_that_is_attached_under_it() {
    let mut router = Router::new(2);
    attach(&mut router, 1, 1);
    let again = v1::Volume { name: "v1".into(), ..volume(2, 1, false) };
    router.place(&v1::AttachReply { volume: Some(again), ..Default::default() }, |_| true);
    let (export, login) = (
        AttachFor::Export("v1".into()),
        AttachFor::Login { volume: VolumeId(2), name: "v1".into(), take_over: None },
    );
    assert_eq!([&export, &login].map(|client| router.shard_for(client).0), [1, 1]);
    show(&mut router, 2, &[volume(1, 1, false)]);
    assert_eq!([&export, &login].map(|client| router.shard_for(client).0), [0, 1]);
}

#[test]
fn another_shard_tells_its_news_once_and_a_heartbeat_has_the_newest_attachment() {
    let (mut first, mut other, nobody) = (Gateway::new(), Gateway::new(), Clients::default());
    other.attach(InstanceId([9; 16]));
    let Gateway { core, control } = &mut other;
    let news =
        [(); 2].map(|()| control.has_news(core, &core.reports(), &|_| Clients::default(), Moment::ZERO));
    assert_eq!(news, [true, false]);
    let contributed = control.contribute(core, &core.reports(), &|_| Clients::default(), Moment::ZERO);

    assert_eq!([0, 1].map(|ms| first.heartbeat(ms, &nobody).is_some()), [true, false]);
    first.control.hasten_heartbeat();
    let mut request = first.heartbeat(2, &nobody).unwrap();
    request.attachments.push(v1::AttachmentReport { volume: VOLUME.0, epoch: 4, ..Default::default() });
    first.control.add_attachments(&mut request, contributed);
    assert_eq!(
        request.attachments.iter().map(|one| (one.volume, one.epoch)).collect::<Vec<_>>(),
        [(VOLUME.0, 5)]
    );
}

#[test]
fn a_shard_is_shown_only_what_has_changed() {
    let mut router = Router::new(1);
    let mut volumes: Vec<_> = (1..=3).map(|id| volume(id, 1, false)).collect();
    show(&mut router, 1, &volumes);
    volumes[1].size_bytes = 4096;
    assert_eq!(show(&mut router, 2, &volumes), [[2]]);

    let mut next = |changed: &[u64], volumes, address: &str| {
        let difference = Some(v1::Difference { volumes: changed.to_vec(), nodes: vec![1] });
        let nodes = vec![v1::NodeAddress { node: 1, data_address: address.into(), ..Default::default() }];
        router.on_view(v1::GatewayView { volumes, nodes, difference, ..Default::default() });
        let view = router.view_for(Shard::FIRST);
        [view.difference.unwrap().volumes, view.volumes.iter().map(|one| one.id).collect()]
    };
    assert_eq!(next(&[1, 4], vec![volume(4, 1, false)], "here"), [vec![1, 4], vec![4]]);
    assert_eq!(next(&[], Vec::new(), "there"), [[2, 3, 4]; 2], "their descriptions have the address");
}

#[test]
fn an_attachment_that_no_difference_mentions_ends() {
    let mut gateway = Gateway::new();
    gateway.attach(InstanceId([9; 16]));
    let is_attached = [1, 3].map(|revision| {
        let view = v1::GatewayView { revision, difference: Some(Default::default()), ..Default::default() };
        gateway.control.on_view(&mut gateway.core, &view, Moment::ZERO);
        gateway.core.is_attached(VOLUME)
    });
    assert_eq!(is_attached, [true, false]);
}

#[test]
fn a_shared_volume_stays_with_its_shard_between_turns() {
    let mut router = Router::new(2);
    assert_eq!([1, 2].map(|id| attach(&mut router, id, 1)), [0, 1]);
    router.on_view(v1::GatewayView {
        revision: 2,
        published: vec![volume(2, 2, false)],
        ..Default::default()
    });
    assert_eq!([0, 1].map(|shard| router.view_for(Shard(shard)).published.len()), [0, 1]);
    assert_eq!(router.shard_for(&AttachFor::Export("v2".into())), Shard(1));
    let has_news = |revision| router.has_news_for(&v1::Queued { volume: 2, revision, detail: String::new() });
    assert_eq!([1, 2].map(has_news), [true, false]);
    router.on_view(v1::GatewayView { revision: 3, ..Default::default() });
    let view = router.view_for(Shard(1));
    assert!(view.published.is_empty());
    assert_eq!(view.difference.unwrap().volumes, [2]);
}
