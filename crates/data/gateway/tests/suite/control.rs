//! The gateway's side of the control plane. The tests play the cluster managers.

use crate::world::turns::Client;
use quoin_api::v1;
use quoin_gateway::connections::Connections;
use quoin_gateway::control::{AttachFor, Attaching, Clients, Control, OpenErrorKind, Profile};
use quoin_gateway::core::Core;
use quoin_replication::Timing;
use quoin_types::{EXTENT_BYTES, Epoch, InstanceId, Moment, VolumeId};
use quoin_wire::LeaseHolder;
use std::time::Duration;

pub(crate) const VOLUME: VolumeId = VolumeId(7);
pub(crate) const PORTAL: &str = "192.0.2.1:3260";
const CLUSTER: [u8; 16] = [1; 16];
const OWN: InstanceId = InstanceId([2; 16]);
const GONE: InstanceId = InstanceId([3; 16]);

pub(crate) struct Gateway {
    pub(crate) core: Core,
    pub(crate) control: Control,
}

impl Gateway {
    /// A gateway that has had a view without volumes.
    pub(crate) fn new() -> Self {
        let mut core = Core::new(OWN, 1 << 20, Timing::default());
        let mut control = Control::new(Profile {
            name: "here".into(),
            machine: "machine".into(),
            zone: String::new(),
            version: "1".into(),
            gone: vec![GONE],
            nbd_address: String::new(),
            iscsi_addresses: vec![PORTAL.into()],
            heartbeat_interval: Duration::from_secs(1),
        });
        let naming = Some(v1::Naming { target_prefix: "iqn.2026-12.test".into(), ..Default::default() });
        let view = v1::GatewayView { revision: 1, cluster_id: CLUSTER.into(), naming, ..Default::default() };
        control.on_view(&mut core, &view, Moment::ZERO);
        Self { core, control }
    }

    /// Gets the volume in epoch 5, after `previous` had it in epoch 4.
    pub(crate) fn attach(&mut self, previous: InstanceId) {
        let reply = Self::grant(previous);
        assert_eq!(self.control.on_attach_reply(&mut self.core, reply, &[], Moment::ZERO), Ok(None));
    }

    /// The same for an iSCSI login, which has not taken its next step yet.
    pub(crate) fn attach_for_login(&mut self) {
        let Self { core, control } = self;
        let attaching =
            Attaching::new(AttachFor::Login { volume: VOLUME, name: "volume".into(), take_over: None }, None);
        let (mut connections, reply) = (Connections::<Client>::default(), Self::grant(GONE));
        assert_eq!(attaching.start(control, core, &mut connections, reply, Moment::ZERO), Ok(None));
    }

    fn grant(previous: InstanceId) -> v1::AttachReply {
        let replicas = vec![v1::Replica { id: 1, node: 1, ..Default::default() }];
        let volume = v1::Volume {
            id: VOLUME.0,
            name: "volume".into(),
            revision: 2,
            size_bytes: EXTENT_BYTES,
            segment_bytes: EXTENT_BYTES,
            segments: vec![v1::Segment { generation: 1, replicas, ..Default::default() }],
            attachment: Some(v1::Attachment { epoch: 5, instance: OWN.0.into(), ..Default::default() }),
            ..Default::default()
        };
        v1::AttachReply {
            volume: Some(volume),
            nodes: vec![v1::NodeAddress { node: 1, ..Default::default() }],
            cluster_id: CLUSTER.into(),
            previous_epoch: 4,
            previous_instance: previous.0.into(),
            ..Default::default()
        }
    }

    pub(crate) fn heartbeat(&mut self, at_ms: u64, clients: &Clients) -> Option<v1::GatewayHeartbeatRequest> {
        self.control.heartbeat(&self.core, &self.core.reports(), &|_| clients.clone(), at(at_ms))
    }
}

fn at(ms: u64) -> Moment {
    Moment::ZERO + Duration::from_millis(ms)
}

#[test]
fn only_the_lease_of_a_process_that_is_proven_gone_is_void() {
    let void_after = |previous| {
        let mut gateway = Gateway::new();
        gateway.attach(previous);
        gateway.core.attachment(VOLUME).unwrap().void
    };
    assert_eq!(void_after(GONE), Some(LeaseHolder { instance: GONE, epoch: Epoch(4) }));
    assert_eq!([OWN, InstanceId([4; 16])].map(void_after), [None, None]);
}

#[test]
fn a_volume_is_attached_once_until_it_is_released() {
    let (mut gateway, client) = (Gateway::new(), AttachFor::Export("volume".into()));
    assert_eq!(gateway.control.attach_request(&gateway.core, &client, &[]).unwrap().gone, [GONE.0]);
    gateway.attach(GONE);
    let Gateway { core, control } = &mut gateway;
    assert_eq!(control.attach_request(core, &client, &[]), None);
    assert_eq!(control.open(core, "volume").unwrap().attachment.epoch, Epoch(5));
    let detach = control.release(core, VOLUME, Moment::ZERO).unwrap();
    assert_eq!((detach.epoch, detach.clean), (5, false), "its only copy has never answered");
    assert!(control.open(core, "volume").is_err());
    control.forget(VOLUME);
    assert!(control.attach_request(core, &client, &[]).is_some());
}

#[test]
fn a_heartbeat_is_sent_in_each_interval_and_at_once_after_a_change() {
    let (mut gateway, nobody) = (Gateway::new(), Clients::default());
    assert_eq!(
        [0, 999, 1000, 1001].map(|ms| gateway.heartbeat(ms, &nobody).is_some()),
        [true, false, true, false]
    );
    assert_eq!(gateway.control.next_heartbeat(&gateway.core), at(2010), "an idle gateway sleeps until then");
    gateway.attach(GONE);
    assert_eq!([1100, 1200].map(|ms| gateway.heartbeat(ms, &nobody).is_some()), [true, false]);
    assert_eq!(gateway.control.next_heartbeat(&gateway.core), at(1300), "a busy one checks for changes");
}

#[test]
fn former_processes_are_named_until_the_managers_grant_the_name() {
    let mut gateway = Gateway::new();
    let named = [(0, false), (1000, true), (2000, false)].map(|(ms, known)| {
        gateway.control.on_heartbeat_reply(&v1::HeartbeatReply { known, ..Default::default() });
        gateway.heartbeat(ms, &Clients::default()).unwrap().gone.len()
    });
    assert_eq!(named, [1, 0, 1]);
}

#[test]
fn an_attachment_brings_the_next_tick_forward() {
    let mut gateway = Gateway::new();
    assert_eq!(gateway.core.next_tick(at(50)), None);
    gateway.attach(GONE);
    assert_eq!(gateway.core.next_tick(at(50)), Some(at(50)));
    gateway.core.tick(at(60));
    assert!(gateway.core.next_tick(at(61)).is_some_and(|next| next > at(61)));
}

#[test]
fn the_attachment_under_a_former_name_ends_before_the_next_one_begins() {
    let mut gateway = Gateway::new();
    gateway.attach(GONE);
    let volume = Some(v1::Volume { id: VOLUME.0, name: "renamed".into(), ..Default::default() });
    let reply = v1::AttachReply { volume, ..Default::default() };
    let error = gateway.control.on_attach_reply(&mut gateway.core, reply, &[], Moment::ZERO).unwrap_err();
    assert_eq!(error.kind, OpenErrorKind::Unavailable);
    assert!(!gateway.core.is_attached(VOLUME));
}

#[test]
fn only_a_fence_tells_the_client_of_a_shared_volume_to_give_up() {
    let told = |withdrawn| {
        let own = v1::Publication { gateway: "here".into(), withdrawn, ..Default::default() };
        let attachment = Some(v1::Attachment { epoch: 5, gateway: "there".into(), ..Default::default() });
        let volume = v1::Volume {
            shared: true,
            guarded: true,
            epoch: 5,
            attachment,
            publications: vec![own],
            ..Default::default()
        };
        Gateway::new().control.attachment_elsewhere(&volume).map(|info| info.unbroken_since)
    };
    assert_eq!([false, true].map(told), [None, Some(Epoch(6))]);
}
