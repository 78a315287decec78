//! What gateways reported recently, and who uses which volume.

use super::seen::Seen;
use super::{AttachmentReport, Live, Presence};
use quoin_api::v1;
use quoin_cluster::{ClusterTime, Command, State, Volume};
use quoin_types::{GatewayId, InstanceId, VolumeId};
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a gateway that no longer reports is shown.
pub(super) const GATEWAY_SHOWN: Duration = Duration::from_secs(600);
/// The most volumes with stranded clients that are kept for a gateway.
const STRANDED_MAX: usize = 1024;

/// A gateway's last heartbeat.
#[derive(Clone, Debug)]
pub(crate) struct GatewayReport {
    pub(crate) at: ClusterTime,
    /// Since when no other process has reported under this gateway's name, as far as this leader knows.
    alone_since: ClusterTime,
    pub(crate) instance: InstanceId,
    pub(crate) nbd_address: String,
    pub(crate) iscsi_addresses: Vec<String>,
    pub(crate) version: String,
    /// The machine that it runs on, for programs and for people.
    pub(crate) machine: String,
    pub(crate) host: String,
    /// This is the last heartbeat: the gateway has stopped.
    pub(crate) left: bool,
    /// The volumes that had clients then.
    pub(crate) stranded: Vec<VolumeId>,
    /// The initiators that it sends to other gateways in vain.
    pub(crate) failed_redirects: Vec<v1::FailedRedirect>,
    /// Whether it probes storage nodes. Only simulated ones do not.
    pub(crate) probes: bool,
    pub(super) seen: Seen,
    /// What this process has ever answered.
    load: v1::Load,
    /// A request waits for a report that is made after this moment.
    pub(super) wanted_after: Option<ClusterTime>,
    pub(crate) attachments: BTreeMap<VolumeId, AttachmentReport>,
    /// The volumes with a replica that is not in sync, so that duties need not search all the others.
    behind: Vec<VolumeId>,
}

/// Why a volume cannot be taken from the gateway that has it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum InUse {
    /// The gateway reports clients.
    Clients { gateway: GatewayId, clients: u32 },
    /// The gateway got the volume, or this leader began to lead, so recently that there is no report on the volume yet.
    NotKnownYet { gateway: GatewayId },
    /// The gateway no longer reports, but may still serve clients.
    Silent { gateway: GatewayId },
}

impl Live {
    /// Must be called before an attachment is proposed. A gateway attaches a volume because a client has connected, and
    /// reports that a little later. Until then, the volume must not count as unused.
    pub(crate) fn attaching(&mut self, volume: VolumeId, gateway: GatewayId) {
        self.attaching.insert((volume, gateway), self.now());
    }

    /// Must be called for each command of a duty, because a steward needs time to report, too.
    pub(crate) fn proposing(&mut self, command: &Command) {
        if let Command::AssignSteward(steward) = command {
            self.attaching(steward.volume, steward.gateway.clone());
        }
    }

    /// Whether a gateway was given a volume so recently that it may not have reported on it yet.
    pub(crate) fn is_attaching(&self, volume: &Volume, gateway: &GatewayId) -> bool {
        self.attaching.get(&(volume.id, gateway.clone())).is_some_and(|at| self.is_recent(*at))
    }

    /// Records the heartbeat of a process that may use its gateway's name.
    pub(crate) fn record_gateway_report(
        &mut self,
        instance: InstanceId,
        heartbeat: &v1::GatewayHeartbeatRequest,
    ) {
        let gateway = GatewayId(heartbeat.gateway.clone());
        let before = self.gateways.get(&gateway).filter(|known| known.instance == instance);
        if before.is_some_and(|known| known.left) {
            // It was sent before the gateway said that it is stopping.
            return;
        }
        let attachments: BTreeMap<VolumeId, AttachmentReport> =
            heartbeat.attachments.iter().map(|report| (VolumeId(report.volume), report.into())).collect();
        let report = GatewayReport {
            at: self.now(),
            alone_since: before.map_or(self.now(), |known| known.alone_since),
            instance,
            nbd_address: heartbeat.nbd_address.clone(),
            iscsi_addresses: heartbeat.iscsi_addresses.clone(),
            version: heartbeat.version.clone(),
            machine: heartbeat.machine.clone(),
            host: heartbeat.host.clone(),
            left: heartbeat.leaving,
            stranded: heartbeat.stranded.iter().take(STRANDED_MAX).copied().map(VolumeId).collect(),
            failed_redirects: heartbeat.failed_redirects.iter().take(STRANDED_MAX).cloned().collect(),
            probes: heartbeat.probes,
            seen: self.read_seen(heartbeat.seen.unwrap_or_default()),
            load: heartbeat.load.unwrap_or_default(),
            wanted_after: before.and_then(|known| known.wanted_after),
            behind: attachments
                .iter()
                .filter(|(_, report)| report.has_any_behind())
                .map(|(id, _)| *id)
                .collect(),
            attachments,
        };
        // What a gateway has done during a long silence would look like a burst.
        if let Some(earlier) = before.filter(|known| self.is_recent(known.at)) {
            self.load.add(report.load.since(earlier.load));
        }
        self.gateways.insert(gateway, report);
    }

    /// A process was refused its name. It is alive all the same, and so are its attachments.
    pub(crate) fn gateway_name_refused(&mut self, state: &State, gateway: &GatewayId, process: InstanceId) {
        let mut attached = state.volumes_attached_to(gateway).filter_map(|volume| volume.attachment.as_ref());
        let (now, holder) = (self.now(), self.gateways.get_mut(gateway));
        if let Some(holder) = holder.filter(|_| attached.any(|attachment| attachment.instance == process)) {
            holder.alone_since = now;
        }
    }

    /// Forgets a gateway's last report.
    pub(crate) fn forget_gateway(&mut self, gateway: &GatewayId) {
        self.gateways.remove(gateway);
    }

    pub(crate) fn gateways(&self) -> &BTreeMap<GatewayId, GatewayReport> {
        &self.gateways
    }

    pub(crate) fn online_gateways(&self) -> impl Iterator<Item = (&GatewayId, &GatewayReport)> {
        self.gateways.iter().filter(|(_, report)| self.is_online(report))
    }

    pub(super) fn is_online(&self, report: &GatewayReport) -> bool {
        !report.left && self.is_recent(report.at)
    }

    /// The volumes of which an online gateway reports a replica that is not in sync.
    pub(crate) fn volumes_with_copies_behind(&self) -> impl Iterator<Item = VolumeId> {
        self.online_gateways().flat_map(|(_, report)| report.behind.iter().copied())
    }

    /// Those of them with a failed replica.
    pub(crate) fn volumes_with_failed_copies(&self) -> impl Iterator<Item = VolumeId> {
        self.online_gateways().flat_map(|(_, report)| {
            report.behind.iter().copied().filter(move |id| report.attachments[id].has_any_failed())
        })
    }

    /// How long a gateway without a report has been silent at least.
    pub(crate) fn gateways_known_for(&self) -> Duration {
        self.led_for.min(GATEWAY_SHOWN)
    }

    pub(crate) fn gateway_presence(&self, gateway: &GatewayId) -> Presence {
        match self.gateways.get(gateway) {
            Some(report) if self.is_online(report) => Presence::Online,
            None if self.is_recent(self.since) => Presence::Unknown,
            _ => Presence::Unreachable,
        }
    }

    /// For how long this leader has not heard from a gateway that is unreachable and has not signed off.
    pub(crate) fn gateway_silence(&self, gateway: &GatewayId) -> Option<Duration> {
        let report = self.gateways.get(gateway);
        let is_silent = self.gateway_presence(gateway) == Presence::Unreachable
            && report.is_none_or(|report| !report.left);
        is_silent.then(|| self.now().since(report.map_or(self.since, |report| report.at)))
    }

    /// What the attached gateway last reported on a volume in its current attachment, however long ago.
    pub(crate) fn attachment_report(&self, volume: &Volume) -> Option<&AttachmentReport> {
        let attachment = volume.attachment.as_ref()?;
        let report = self.gateways.get(&attachment.gateway)?;
        report.attachments.get(&volume.id).filter(|report| report.epoch == attachment.epoch)
    }

    /// The same, but only if it is recent and comes from the process that has the attachment. Steps of the protocol rely
    /// on no other report, except for the end of a fence.
    pub(crate) fn current_report(&self, volume: &Volume) -> Option<&AttachmentReport> {
        let attachment = volume.attachment.as_ref()?;
        let gateway = self.gateways.get(&attachment.gateway)?;
        self.attachment_report(volume)
            .filter(|_| self.is_online(gateway) && gateway.instance == attachment.instance)
    }

    /// The gateway that last had a volume for clients, if it may not have noticed yet that its attachment has ended.
    pub(crate) fn former_holder<'a>(&self, volume: &'a Volume) -> Option<&'a GatewayId> {
        let gateway = &volume.run.as_ref()?.gateway;
        let present = volume.attachment.as_ref().map(|attachment| attachment.epoch);
        let holds_it = match self.gateway_presence(gateway) {
            Presence::Online => self.gateways[gateway]
                .attachments
                .get(&volume.id)
                .is_some_and(|report| Some(report.epoch) != present),
            Presence::Unknown => true,
            Presence::Unreachable => false,
        };
        holds_it.then_some(gateway)
    }

    /// Whether a gateway's process has ended: it said that it is stopping, or only another process has reported under
    /// its name for three heartbeats. While both report in turn, both are alive.
    pub(crate) fn has_ended(&self, gateway: &GatewayId, process: InstanceId) -> bool {
        self.gateways.get(gateway).is_some_and(|report| match report.instance == process {
            true => report.left,
            false => self.is_online(report) && !self.is_recent(report.alone_since),
        })
    }

    /// Whether a volume may have clients, for requests that cannot be undone. Only its gateway can say that it has none,
    /// and only in a report after `requested_at`, because one may have connected since the last.
    pub(crate) fn may_be_in_use(&self, volume: &Volume, requested_at: ClusterTime) -> Option<InUse> {
        let attachment = volume.serving()?;
        let gateway = attachment.gateway.clone();
        let own = self.gateways.get(&gateway).filter(|report| report.instance == attachment.instance);
        if own.is_some_and(|report| report.left) {
            return None;
        }
        if self.gateway_presence(&gateway) == Presence::Unreachable {
            return Some(InUse::Silent { gateway });
        }
        let is_outdated = !self.is_report_newer(volume, requested_at);
        self.in_use(volume, None).or(is_outdated.then_some(InUse::NotKnownYet { gateway }))
    }

    /// Whether taking a volume away would hurt clients: another gateway that is alive has some. A steward has none.
    ///
    /// A silent gateway is no obstacle here, or nothing could fail over. That loses no data: the next epoch fences it.
    pub(crate) fn in_use(&self, volume: &Volume, by_other_than: Option<&GatewayId>) -> Option<InUse> {
        let attachment = volume.serving()?;
        if by_other_than == Some(&attachment.gateway) {
            return None;
        }
        let gateway = attachment.gateway.clone();
        match self.gateway_presence(&gateway) {
            Presence::Unreachable => None,
            Presence::Unknown => Some(InUse::NotKnownYet { gateway }),
            Presence::Online => match self.attachment_report(volume).map(|report| report.clients) {
                None if self.is_attaching(volume, &gateway) => Some(InUse::NotKnownYet { gateway }),
                None | Some(0) => None,
                Some(clients) => Some(InUse::Clients { gateway, clients }),
            },
        }
    }
}
