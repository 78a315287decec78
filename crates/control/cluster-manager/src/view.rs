//! The state combined with the leader's knowledge, and how people and tools see it. Each module adds the methods for
//! one subject to [`View`].

pub(crate) mod absence;
mod awaited_nodes;
pub(crate) mod backups;
pub(crate) mod candidates;
pub(crate) mod drain;
pub(crate) mod excluded;
pub(crate) mod faults;
pub(crate) mod lineage;
mod lost;
pub(crate) mod members;
mod movers;
pub(crate) mod needs;
mod pairs;
mod policies;
pub(crate) mod pools;
mod read_back;
mod recovery;
mod replaced;
mod repositories;
pub(crate) mod restores;
mod room;
pub mod series;
mod standby_groups;
pub(crate) mod standbys;
pub(crate) mod standing;
mod stranded;
mod unchecked;

use crate::findings::Found;
use crate::live::{AttachmentReport, Live, Presence};
use crate::remains::Remains;
use crate::remark::Remark;
use quoin_api::v1;
use quoin_cluster::codec::Codec;
use quoin_cluster::{
    Access, Attachment, Cause, Change, ChangeStage, ClusterTime, HasSettings, Node, Replica, ReplicaState,
    Retained, Segment, State, Volume, VolumeStage,
};
use quoin_types::units::duration::human;
use quoin_types::{GatewayId, NodeId, ReplicaRole};
use std::collections::BTreeSet;
use std::time::Duration;

/// What a view is made from.
#[derive(Clone, Copy)]
pub struct View<'a> {
    /// The state.
    pub state: &'a State,
    /// What was reported recently.
    pub(crate) live: &'a Live,
    /// What the leader's duties have found.
    pub(crate) duties: Found<'a>,
}

impl View<'_> {
    /// The time.
    pub(crate) fn now(&self) -> ClusterTime {
        self.live.now()
    }

    /// How many copies are on lost storage nodes and not replaced yet.
    pub fn lost_copies(&self) -> usize {
        self.duties.repair.lost_copies()
    }

    /// What the volumes take that would go if the bin were emptied, on all disks together.
    pub fn bin_bytes(&self) -> u64 {
        self.state.nodes().keys().map(|node| self.live.bin_bytes(*node)).fold(0, u64::saturating_add)
    }

    /// The names of the shared volumes on which several machines work at once.
    pub fn contended_volumes(&self) -> Vec<String> {
        let volumes = self.duties.turns.contended().filter_map(|id| self.state.living(id).ok());
        volumes.map(|volume| volume.name.clone()).collect()
    }

    /// Whether a node is online.
    pub(crate) fn presence(&self, node: NodeId) -> Presence {
        // The state knows the nodes of all replicas: a node is only forgotten after its replicas.
        let node = self.state.nodes().get(&node);
        node.map_or(Presence::Unreachable, |node| self.live.node_presence(node))
    }

    /// A volume with the health of its replicas and of its attachment.
    pub fn volume(&self, volume: &Volume) -> v1::Volume {
        self.volume_with(volume, &volume.segments)
    }

    /// Like [`View::volume`], for an answer about this volume alone, which also has its reservations and its clients.
    pub(crate) fn single_volume(&self, volume: &Volume) -> v1::Volume {
        let mut message = with_reservations(self.volume(volume), volume);
        if let (Some(attachment), Some(report)) = (&mut message.attachment, self.live.current_report(volume))
        {
            attachment.client_list.clone_from(&report.client_list);
        }
        message
    }

    /// Like [`View::volume`], with only the first segments, or none.
    pub(crate) fn volume_with(&self, volume: &Volume, segments: &[Segment]) -> v1::Volume {
        let mut message = v1::Volume {
            cluster_id: cluster_id(self.state),
            naming: self.state.naming(),
            space: self.live.space_of(self.state, volume),
            unchecked: self.is_unchecked(volume),
            comparison: self.comparison(volume),
            continues_on_demand: self.continues_on_demand(volume),
            relocation: self.relocation(volume),
            retained: volume.retained.is_some(),
            bin_left_ms: volume
                .bin()
                .zip(self.live.elapsed_ms(self.state))
                .map_or(0, |(bin, now)| bin.left_ms(now)),
            expendable: self.state.is_expendable(volume),
            backed_up_unix_ms: self.state.backups().backed_up_unix_ms(volume.id),
            ..stored_volume(volume, segments)
        };
        if !segments.is_empty() {
            message.set_remedy(Remains::of(self.state, self.live, volume).remedy());
            message.lost = self.lost_ranges(volume);
        }
        self.fill_lineage(&mut message, volume);
        let report = self.live.attachment_report(volume);
        let shown = message.segments.iter_mut().flat_map(|segment| &mut segment.replicas);
        for (shown, copy) in shown.zip(segments.iter().flat_map(|segment| &segment.replicas)) {
            self.show_standing(shown, volume, copy);
        }
        if let (Some(attachment), Some(stored)) = (&mut message.attachment, &volume.attachment) {
            self.fill_attachment(attachment, stored, report);
            attachment.available |= message.continues_on_demand;
        }
        message
    }

    /// The comparison of a volume's copies, with its progress.
    fn comparison(&self, volume: &Volume) -> Option<v1::Comparison> {
        let stored = volume.comparison.clone()?;
        let reported = self.live.current_report(volume).and_then(|report| report.comparison.as_deref());
        let permille = reported.filter(|it| stored.running && it.id == stored.id).map_or(0, |it| it.permille);
        Some(v1::Comparison { permille, ..stored })
    }

    /// Whether a gateway has stopped reporting without saying that it stops. It may still serve clients.
    pub(crate) fn is_silent(&self, gateway: &GatewayId) -> bool {
        self.live.gateway_presence(gateway) == Presence::Unreachable
            && self
                .live
                .gateways()
                .get(gateway)
                .map_or(!self.state.stranded().contains_key(gateway), |report| !report.left)
    }

    fn fill_attachment(
        &self,
        message: &mut v1::Attachment,
        stored: &Attachment,
        report: Option<&AttachmentReport>,
    ) {
        let gateway = &stored.gateway;
        message.applied_revision = self.live.applied_revision(gateway);
        if let Some(last) = self.live.gateways().get(gateway) {
            message.machine.clone_from(&last.machine);
        }
        match (self.live.gateway_presence(gateway), report) {
            (Presence::Unreachable, _) => {
                message.silent = self.is_silent(gateway);
                // Scripts wait for 0 before they use the volume elsewhere, and silence does not mean that.
                message.clients = report.filter(|_| message.silent).map_or(0, |report| report.clients);
                message.detail = format!("gateway {gateway} no longer reports");
            }
            (_, Some(report)) => {
                message.clients = report.clients;
                message.lossy |= report.lossy;
                (message.held_back_ms, message.at_limit) = (report.held_back_ms, report.at_limit);
                message.available = report.available;
                message.detail.clone_from(&report.detail);
            }
            // The gateway has just attached, or the leader has just taken over: no reason to worry yet.
            (_, None) => {
                message.available = true;
                message.detail = format!("gateway {gateway} has not reported on it yet");
            }
        }
    }

    /// What a fence waits for before the former gateway counts as shut out.
    pub(crate) fn fence_waits_for(&self, volume: &Volume) -> Remark {
        if let Some(holder) = volume.serving().map(|at| &at.gateway).filter(|at| self.is_silent(at)) {
            let text = format!(
                "gateway {holder} has the turn, but no longer reports; if it is gone, unpublish it, too"
            );
            return text.into();
        }
        match self.live.attachment_report(volume) {
            Some(report) if report.available => "its leases have not ended yet".into(),
            Some(report) if !report.detail.is_empty() => report.detail.as_str().into(),
            _ => Remark::suggest(
                "that needs a running gateway and a majority of the copies; if they are lost for good, ",
                "quoin status",
                " says what can be done",
            ),
        }
    }

    /// A storage node with its health.
    pub fn node(&self, node: &Node) -> v1::Node {
        let presence = self.live.node_presence(node);
        let report = self.live.node_report(node);
        let silence = self.live.node_silence(node);
        let (health, detail) = match (self.live.refusal_of(node), presence) {
            _ if let Some(why) = self.node_shut_out(node) => {
                (v1::NodeHealth::Refused, format!("it {}", why.reason()))
            }
            (Some(why), _) => (v1::NodeHealth::Refused, why.text.clone()),
            (None, Presence::Online) => match self.fault_of(node) {
                Some(fault) => (v1::NodeHealth::Faulty, fault.to_string()),
                None => (v1::NodeHealth::Online, self.cut_off_from(node.id).unwrap_or_default()),
            },
            (None, Presence::Unknown) if report.is_none() => {
                (v1::NodeHealth::Online, "has not reported to the new leader yet".to_owned())
            }
            (None, Presence::Unknown) => (v1::NodeHealth::Online, self.absence(node.id)),
            (None, Presence::Unreachable) => (v1::NodeHealth::Unreachable, self.absence(node.id)),
        };
        v1::Node {
            awaited_by: String::new(),
            drain_obstacle: String::new(),
            id: node.id.0,
            name: node.name.clone(),
            data_address: node.data_address.clone(),
            admin_address: node.admin_address.clone(),
            zone: node.zone.clone(),
            disk: node.disk.0.to_vec(),
            start_count: node.start_count,
            health: health.into(),
            detail,
            capacity_bytes: report.map_or(node.capacity_bytes, |report| report.capacity_bytes),
            used_bytes: report.map_or(0, |report| report.used_bytes),
            free_bytes: report.map(|report| report.free_bytes()),
            unbacked_bytes: report.map_or(0, |report| report.unbacked_bytes),
            replicas: u32::try_from(self.state.replica_count_on(node.id)).unwrap_or(u32::MAX),
            last_heartbeat_age_ms: millis(silence),
            version: node.version.clone(),
            damaged_extents: report.map_or(0, |report| report.damaged_extents),
            disk_record: Some(self.live.disk_record(node)),
            machine: node.machine().to_owned(),
            filesystem_full: report.is_some_and(|report| report.filesystem_full),
            disk_is_slow: report.is_some_and(|report| report.disk_is_slow),
            replica_limit: report.and_then(|report| report.replica_limit.clone()),
            labels: node.all_labels(),
            pool: node.pool.clone(),
            device: node.device.clone(),
            serial: node.serial.clone(),
            mode: node.mode.to_message(),
            maintenance_ms: self.maintenance(node).map_or(0, millis),
            drain: node.is_drained().then(|| drain::progress(self, node)),
        }
    }

    /// Like [`View::node`], for an answer about this node alone, which also says whether it can be refilled.
    pub fn single_node(&self, node: &Node) -> v1::Node {
        let mut message = self.node(node);
        message.awaited_by = self.volume_awaiting(node).map(|volume| volume.name.clone()).unwrap_or_default();
        if let Some(drain) = &mut message.drain {
            let why = (drain.copies > 0).then(|| drain::why_not_refillable(self, node)).flatten();
            (drain.refillable, drain.not_refillable) = (Some(why.is_none()), why.unwrap_or_default());
        }
        message
    }

    /// How much longer a node's announced maintenance lasts.
    pub(crate) fn maintenance(&self, node: &Node) -> Option<Duration> {
        Some(node.maintenance_until.since(self.now())).filter(|left| !left.is_zero())
    }

    /// The gateways that reported recently, and have not stopped.
    pub fn gateways(&self) -> Vec<v1::Gateway> {
        self.all_gateways().gateways.into_iter().filter(|gateway| !gateway.stopped).collect()
    }

    /// All gateways that reported recently.
    pub fn all_gateways(&self) -> v1::ListGatewaysReply {
        let gateway = |(id, report): (&GatewayId, &crate::live::GatewayReport)| v1::Gateway {
            id: id.0.clone(),
            instance: report.instance.0.to_vec(),
            online: self.live.gateway_presence(id) != Presence::Unreachable,
            nbd_address: report.nbd_address.clone(),
            iscsi_addresses: report.iscsi_addresses.clone(),
            attached_volumes: u32::try_from(self.state.attached_count(id)).unwrap_or(u32::MAX),
            clients: report.attachments.values().map(|attachment| attachment.clients).sum(),
            version: report.version.clone(),
            machine: report.machine.clone(),
            silent_ms: millis(self.now().since(report.at)),
            stopped: report.left,
            host: report.host.clone(),
        };
        v1::ListGatewaysReply {
            gateways: self.live.gateways().iter().map(gateway).collect(),
            others_silent_ms: millis(self.live.gateways_known_for()),
        }
    }

    /// All storage nodes.
    pub fn nodes(&self) -> Vec<v1::Node> {
        self.state.nodes().values().map(|node| self.node(node)).collect()
    }

    /// A node's name, or its id if it has none.
    pub(crate) fn node_name(&self, node: NodeId) -> String {
        self.state.nodes().get(&node).map_or_else(|| format!("node {node}"), |node| node.name.clone())
    }

    /// Why a node is absent, in words that follow its name.
    fn absence(&self, node: NodeId) -> String {
        let Some(node) = self.state.nodes().get(&node) else { return "is not known".to_owned() };
        if let Some(why) = self.node_shut_out(node) {
            return why.reason().to_owned();
        }
        let seconds = self.live.node_silence(node).as_secs();
        let time = human(Duration::from_secs(seconds));
        match node.health.cause() {
            Some(Cause::Left) if seconds == 0 => "was stopped".to_owned(),
            _ if seconds == 0 => "has stopped reporting".to_owned(),
            Some(Cause::Left) => format!("was stopped, and has been silent for {time}"),
            Some(Cause::Silent) | None => format!("has not reported for {time}"),
        }
    }
}

pub(crate) fn millis(time: Duration) -> u64 {
    time.as_millis().try_into().unwrap_or(u64::MAX)
}

/// The cluster's id, as messages have it.
pub(crate) fn cluster_id(state: &State) -> Vec<u8> {
    state.cluster_id().map(|id| id.0.to_vec()).unwrap_or_default()
}

/// A volume as it is stored, with the given segments and without live values.
pub(crate) fn stored_volume(volume: &Volume, segments: &[Segment]) -> v1::Volume {
    let state = match volume.stage() {
        VolumeStage::Creating => v1::VolumeState::Creating,
        VolumeStage::Ready => v1::VolumeState::Ready,
        VolumeStage::Deleting => v1::VolumeState::Deleting,
    };
    let indices = 0..;
    v1::Volume {
        id: volume.id.0,
        name: volume.name.clone(),
        size_bytes: volume.size_bytes,
        segment_bytes: volume.segment_bytes,
        state: state.into(),
        segments: indices.zip(segments).map(|(index, segment)| stored_segment(index, segment)).collect(),
        epoch: volume.epoch.0,
        attachment: volume.attachment.as_ref().map(|attachment| v1::Attachment {
            gateway: attachment.gateway.0.clone(),
            instance: attachment.instance.0.to_vec(),
            epoch: attachment.epoch.0,
            lossy: attachment.lossy,
            steward: attachment.purpose.is_steward(),
            unbroken_since: volume.unbroken_since().map_or(0, |epoch| epoch.0),
            ..v1::Attachment::default()
        }),
        revision: volume.revision,
        snapshots: volume.snapshots.to_message(),
        created_unix_ms: volume.created_unix_ms,
        guarded: volume.access != Access::Open,
        publication: volume.publication().map(Into::into),
        publications: volume.access.publications().iter().map(Into::into).collect(),
        content: volume.content.to_message(),
        successor: volume.successor.clone().unwrap_or_default().0,
        salvaged: volume.salvaged.to_message(),
        source: volume.source.to_message(),
        rollback: volume.rollback.to_message(),
        restores: volume.restores.to_message(),
        standby: volume.standby.to_message(),
        demotion: volume.demotion.to_message(),
        import: volume.import,
        ancestors: volume.ancestors.clone(),
        dismissed_notices: volume.dismissed_notices.clone(),
        rekeying: volume.rekeying.to_message(),
        // A steward trims a retained volume, and one of version 0.5.0 does not know the bin.
        retained: volume.retained.is_some() && !volume.is_in_bin(),
        bin: volume.bin().to_message(),
        trimmed: volume.retained == Some(Retained::Trimmed),
        ..v1::Volume::from_settings(&volume.settings)
    }
}

/// Adds a volume's persistent reservations to its message. Lists and watches do without, because they can be long.
pub fn with_reservations(message: v1::Volume, volume: &Volume) -> v1::Volume {
    v1::Volume { reservations: volume.reservations.to_message(), ..message }
}

fn stored_segment(index: u32, segment: &Segment) -> v1::Segment {
    let replica = |replica: &Replica| v1::Replica {
        id: replica.id.0,
        node: replica.node.0,
        disk: replica.disk.0.to_vec(),
        state: replica.state.to_message(),
        role: segment.role(replica).map_or(v1::ReplicaRole::Unspecified, role).into(),
        reason: replica.reason.to_message(),
        ..v1::Replica::default()
    };
    v1::Segment {
        index,
        generation: segment.generation.0,
        replicas: segment.replicas.iter().map(replica).collect(),
        change: segment.change.as_ref().map(stored_change),
    }
}

fn stored_change(change: &Change) -> v1::ReplicaChange {
    v1::ReplicaChange {
        add: change.add.iter().map(|id| id.0).collect(),
        remove: change.remove.iter().map(|id| id.0).collect(),
        joint: change.stage == ChangeStage::Joint,
    }
}

fn role(role: ReplicaRole) -> v1::ReplicaRole {
    match role {
        ReplicaRole::Voter => v1::ReplicaRole::Voter,
        ReplicaRole::Learner => v1::ReplicaRole::Learner,
        ReplicaRole::Incoming => v1::ReplicaRole::Incoming,
        ReplicaRole::Outgoing => v1::ReplicaRole::Outgoing,
    }
}

/// A volume as its gateway must know it: the segments that hold its present size, each with the members of its
/// configuration. Replicas that are still to be dropped only concern the storage nodes.
pub(crate) fn gateway_volume(volume: &Volume) -> v1::Volume {
    let mut message = stored_volume(volume, volume.served_segments());
    message.name = volume.export_name();
    message.reached.clone_from(&volume.reached);
    message.comparison = volume.comparison.clone().filter(|comparison| comparison.running);
    // F7: the steward that takes a mark must not fill the volume from its former source. Nor is one in the bin filled.
    message.source.take_if(|_| volume.rollback.is_some() || volume.is_in_bin());
    for segment in &mut message.segments {
        segment.replicas.retain(|replica| replica.state() != v1::ReplicaState::Dropping);
    }
    message
}

/// Where gateways find these nodes.
pub(crate) fn node_addresses(state: &State, nodes: &[NodeId]) -> Vec<v1::NodeAddress> {
    let known = nodes.iter().filter_map(|id| state.nodes().get(id));
    known
        .map(|node| v1::NodeAddress {
            node: node.id.0,
            name: node.name.clone(),
            data_address: node.data_address.clone(),
        })
        .collect()
}

/// The nodes that have members of these volumes, in order.
pub(crate) fn nodes_of<'a>(state: &State, volumes: impl IntoIterator<Item = &'a Volume>) -> Vec<NodeId> {
    let mut nodes = Vec::new();
    for outline in volumes.into_iter().map(|volume| state.outline(volume)) {
        nodes.extend(outline.nodes.iter().chain(outline.learners.iter().map(|(_, node)| node)));
    }
    nodes.sort_unstable();
    nodes.dedup();
    nodes
}

/// How many replicas of a volume do not exist yet, and the nodes that have to create them.
pub(crate) fn awaited(volume: &Volume) -> (usize, BTreeSet<NodeId>) {
    let creating = volume.replicas().filter(|(.., replica)| replica.state == ReplicaState::Creating);
    let nodes: Vec<NodeId> = creating.map(|(.., replica)| replica.node).collect();
    (nodes.len(), nodes.into_iter().collect())
}

/// All quotas, and what volumes may take.
pub fn quotas(state: &State) -> v1::Quotas {
    let quota = |(prefix, limit): (&String, &u64)| v1::Quota {
        prefix: prefix.clone(),
        limit_bytes: *limit,
        used_bytes: state.provisioned(prefix),
    };
    v1::Quotas {
        quotas: state.quotas().iter().map(quota).collect(),
        overcommit_percent: state.overcommit_percent(),
        provisioned_bytes: state.provisioned_copies().values().sum::<u128>().try_into().unwrap_or(u64::MAX),
        pools: pools::all(state, &[]),
        capacity_bytes: state.nodes().values().map(|node| node.capacity_bytes).sum(),
    }
}

/// The last events after a number.
pub fn events(state: &State, request: &v1::ListEventsRequest) -> v1::ListEventsReply {
    let mut newest: Vec<v1::Event> =
        state.events().after(request.after).rev().map(Codec::to_message).collect();
    if request.last > 0 {
        newest.truncate(request.last as usize);
    }
    newest.reverse();
    v1::ListEventsReply { events: newest, last: state.events().last() }
}
