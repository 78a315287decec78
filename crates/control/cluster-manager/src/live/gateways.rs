//! What gateways reported recently, and who uses which volume.

use super::{AttachmentReport, Live, Presence};
use quoin_cluster::{State, Volume};
use quoin_types::{GatewayId, InstanceId, Moment, VolumeId};
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a gateway that no longer reports is shown.
const GATEWAY_SHOWN: Duration = Duration::from_secs(600);

/// A gateway's last heartbeat.
#[derive(Clone, Debug)]
pub(crate) struct GatewayReport {
    pub(crate) at: Moment,
    /// Since when no other process has reported under this gateway's name, as far as this leader knows.
    pub(crate) alone_since: Moment,
    pub(crate) instance: InstanceId,
    pub(crate) nbd_address: String,
    pub(crate) iscsi_addresses: Vec<String>,
    pub(crate) version: String,
    /// The machine that it runs on, for programs and for people.
    pub(crate) machine: String,
    pub(crate) host: String,
    /// This is the last heartbeat: the gateway has stopped.
    pub(crate) left: bool,
    /// Whether it is new enough to serve publications and to fence.
    pub(crate) knows_publications: bool,
    /// Whether it is new enough to probe storage nodes.
    pub(crate) probes: bool,
    pub(crate) attachments: BTreeMap<VolumeId, AttachmentReport>,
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
    /// Must be called before an attachment is proposed. A gateway attaches a volume because a client is there, and
    /// reports that a little later. Until then, the volume must not count as unused.
    pub(crate) fn attaching(&mut self, volume: VolumeId, gateway: GatewayId, at: Moment) {
        self.attaching.insert((volume, gateway), at);
    }

    /// Forgets gateways that have been silent for long, and attachments that are no longer new.
    pub(super) fn forget_old(&mut self, now: Moment) {
        let patience = self.patience();
        self.attaching.retain(|_, known| now.since(*known) <= patience);
        self.arrivals.retain(|_, arrival| now.since(arrival.at) <= patience);
        self.gateways.retain(|_, known| now.since(known.at) < GATEWAY_SHOWN);
    }

    pub(super) fn is_new(&self, volume: &Volume, gateway: &GatewayId, now: Moment) -> bool {
        let attaching = self.attaching.get(&(volume.id, gateway.clone()));
        attaching.is_some_and(|at| now.since(*at) <= self.patience())
    }

    pub(crate) fn gateway_heard(&mut self, gateway: GatewayId, mut report: GatewayReport) {
        let now = report.at;
        let before = self.gateways.get(&gateway).filter(|known| known.instance == report.instance);
        if before.is_some_and(|known| known.left) {
            // It was sent before the gateway said that it is stopping.
            return;
        }
        report.alone_since = before.map_or(now, |known| known.alone_since);
        for (volume, attachment) in &report.attachments {
            self.failures.heard(*volume, attachment);
            self.progress.heard(*volume, attachment);
        }
        self.gateways.insert(gateway, report);
    }

    /// A process was refused its name. It is alive all the same, and so are its attachments.
    pub(crate) fn gateway_name_refused(
        &mut self,
        state: &State,
        gateway: &GatewayId,
        process: InstanceId,
        now: Moment,
    ) {
        let mut attached = state.volumes_attached_to(gateway).filter_map(|volume| volume.attachment.as_ref());
        let holder = self.gateways.get_mut(gateway);
        if let Some(holder) = holder.filter(|_| attached.any(|attachment| attachment.instance == process)) {
            holder.alone_since = now;
        }
    }

    pub(crate) fn gateways(&self) -> &BTreeMap<GatewayId, GatewayReport> {
        &self.gateways
    }

    /// How long a gateway without a report has been silent at least.
    pub(crate) fn gateways_known_for(&self, now: Moment) -> Duration {
        now.since(self.since).min(GATEWAY_SHOWN)
    }

    pub(crate) fn knows_publications(&self, gateway: &GatewayId) -> bool {
        self.gateways.get(gateway).is_some_and(|report| report.knows_publications)
    }

    pub(crate) fn gateway_presence(&self, gateway: &GatewayId, now: Moment) -> Presence {
        match self.gateways.get(gateway) {
            Some(report) if !report.left && now.since(report.at) <= self.patience() => Presence::Online,
            None if now.since(self.since) <= self.patience() => Presence::Unknown,
            _ => Presence::Unreachable,
        }
    }

    /// What the attached gateway last reported on a volume in its present attachment.
    pub(crate) fn attachment_report(&self, volume: &Volume) -> Option<&AttachmentReport> {
        let attachment = volume.attachment.as_ref()?;
        let report = self.gateways.get(&attachment.gateway)?;
        report.attachments.get(&volume.id).filter(|report| report.epoch == attachment.epoch)
    }

    /// Whether the process that has an attachment is gone: it said that it is stopping, or only another process has
    /// reported under its gateway's name for three heartbeats. While both report in turn, both are alive.
    pub(super) fn is_replaced(&self, gateway: &GatewayId, process: InstanceId, now: Moment) -> bool {
        self.gateways.get(gateway).is_some_and(|report| {
            if report.instance == process {
                return report.left;
            }
            !report.left
                && now.since(report.at) <= self.patience()
                && now.since(report.alone_since) > self.patience()
        })
    }

    /// Whether a volume may have clients, for requests that cannot be undone. Only its gateway can say that it has none,
    /// and only in a report after `asked`, because one may have connected since the last.
    pub(crate) fn may_be_in_use(&self, volume: &Volume, asked: Moment, now: Moment) -> Option<InUse> {
        let attachment = volume.serving()?;
        let gateway = attachment.gateway.clone();
        let own = self.gateways.get(&gateway).filter(|report| report.instance == attachment.instance);
        if own.is_some_and(|report| report.left) {
            return None;
        }
        if self.gateway_presence(&gateway, now) == Presence::Unreachable {
            return Some(InUse::Silent { gateway });
        }
        let is_current = own.is_some_and(|report| report.at > asked);
        self.in_use(volume, None, now).or((!is_current).then_some(InUse::NotKnownYet { gateway }))
    }

    /// Whether taking a volume away would hurt clients: another gateway that is alive has some. A steward has none.
    ///
    /// A silent gateway is no obstacle here, or nothing could fail over. That loses no data: the next epoch fences it.
    pub(crate) fn in_use(
        &self,
        volume: &Volume,
        by_other_than: Option<&GatewayId>,
        now: Moment,
    ) -> Option<InUse> {
        let attachment = volume.serving()?;
        if by_other_than == Some(&attachment.gateway) {
            return None;
        }
        let gateway = attachment.gateway.clone();
        match self.gateway_presence(&gateway, now) {
            Presence::Unreachable => None,
            Presence::Unknown => Some(InUse::NotKnownYet { gateway }),
            Presence::Online => match self.attachment_report(volume).map(|report| report.clients) {
                None if self.is_new(volume, &gateway, now) => Some(InUse::NotKnownYet { gateway }),
                None | Some(0) => None,
                Some(clients) => Some(InUse::Clients { gateway, clients }),
            },
        }
    }
}
