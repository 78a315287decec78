//! What gateways had received from the managers when they last reported. With this, a request can wait until a gateway
//! has applied its change, or until a report was made after the request arrived, however long messages take.

use super::{Live, Presence};
use quoin_api::v1;
use quoin_cluster::{ClusterTime, State, Volume};
use quoin_types::{GatewayId, VolumeId};

/// What a gateway had received before it made a report.
#[derive(Clone, Copy, Debug)]
pub(super) struct Seen {
    view_revision: u64,
    /// When this leader sent the last reply that the gateway had. Zero if that came from another leader.
    reply_at: ClusterTime,
}

/// A gateway, and the revision that it has to apply before its clients see a change.
#[derive(Clone, Debug)]
pub(crate) struct AwaitedView {
    gateway: GatewayId,
    revision: u64,
}

impl Live {
    /// For the reply to a gateway's heartbeat.
    pub(crate) fn stamp(&self) -> v1::ReplyStamp {
        v1::ReplyStamp { term: self.term, cluster_time_ms: self.now().as_millis() }
    }

    pub(super) fn read_seen(&self, seen: v1::Seen) -> Seen {
        // Managers that were rebuilt count their terms from the start again.
        let is_own = |stamp: &v1::ReplyStamp| {
            stamp.term == self.term && stamp.cluster_time_ms <= self.now().as_millis()
        };
        let reply_ms = seen.reply.filter(is_own).map_or(0, |stamp| stamp.cluster_time_ms);
        Seen { view_revision: seen.view_revision, reply_at: ClusterTime::from_millis(reply_ms) }
    }

    /// Whether the process that serves a volume made its last report after a moment.
    pub(crate) fn is_report_newer(&self, volume: &Volume, than: ClusterTime) -> bool {
        let report = volume.serving().and_then(|attachment| {
            self.gateways.get(&attachment.gateway).filter(|report| report.instance == attachment.instance)
        });
        report.is_some_and(|report| report.at > than && report.seen.reply_at > than)
    }

    /// Asks a volume's gateway for a report that is made after a moment. That saves waiting for a second interval.
    pub(crate) fn want_report(&mut self, volume: &Volume, after: ClusterTime) {
        if let Some(report) =
            volume.serving().and_then(|attachment| self.gateways.get_mut(&attachment.gateway))
        {
            report.wanted_after = report.wanted_after.max(Some(after));
        }
    }

    /// Whether a request waits for a newer report of this gateway.
    pub(crate) fn wants_report(&self, gateway: &GatewayId) -> bool {
        let report = self.gateways.get(gateway);
        report.is_some_and(|report| report.wanted_after.is_some_and(|after| report.seen.reply_at <= after))
    }

    /// The revision of the last view that a gateway has applied, if it has reported and has not stopped. Zero while
    /// a new leader waits for its first report.
    pub(crate) fn applied_revision(&self, gateway: &GatewayId) -> Option<u64> {
        if self.gateway_presence(gateway) == Presence::Unknown {
            return Some(0);
        }
        Some(self.gateways.get(gateway).filter(|report| !report.left)?.seen.view_revision)
    }

    /// Who has to learn what a volume is like now. This includes a gateway that has just lost it, because a gateway opens
    /// the volumes that it has without asking the managers.
    pub(crate) fn awaited_views(&self, state: &State, id: VolumeId) -> Vec<AwaitedView> {
        let volume = state.volumes().get(&id);
        let changed = volume.map_or(state.revision(), |volume| volume.revision);
        let serving = volume.and_then(Volume::serving).map(|attachment| &attachment.gateway);
        let reporting = self.online_gateways().filter(|(_, report)| report.attachments.contains_key(&id));
        let attaching = self.attaching.keys().filter(|(volume, _)| *volume == id).map(|(_, gateway)| gateway);
        let sharing = volume.into_iter().flat_map(Volume::sharers);
        // A gateway gets no view for what happens to a volume after it has lost it.
        let awaited = |gateway: &GatewayId| AwaitedView {
            gateway: gateway.clone(),
            revision: changed.min(state.gateway_revision(gateway)),
        };
        reporting
            .map(|(gateway, _)| gateway)
            .chain(attaching)
            .chain(serving)
            .chain(sharing)
            .map(awaited)
            .collect()
    }

    /// Whether it is worth waiting for this. It is not if the gateway is silent.
    pub(crate) fn is_pending(&self, AwaitedView { gateway, revision }: &AwaitedView) -> bool {
        self.gateway_presence(gateway) != Presence::Unreachable
            && self.applied_revision(gateway).is_some_and(|applied| applied < *revision)
    }
}
