//! When a gateway reports to the cluster managers, and what. It reports at each interval, and at once when something
//! has changed that the managers act on.
//!
//! Only the first [shard](crate::shards) sends heartbeats. The others tell it when they have news, and it asks each of
//! them for every heartbeat, so that no report is sent twice.

use super::{Clients, Control};
use crate::convert;
use crate::core::{Core, FreezeReport, Pause, SegmentStatus, SizedSnapshot, VolumeReport};
use quoin_api::v1;
use quoin_replication::writer::VoterHealth;
use quoin_types::{Epoch, Moment, SnapshotId, VolumeId};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::mem::{Discriminant, discriminant};
use std::time::Duration;

/// How often to check for changes while the core is busy.
const CHECK_EVERY: Duration = Duration::from_millis(100);
/// How much later than planned a heartbeat may be, so that it can share a wake-up with a tick.
const SLACK: Duration = Duration::from_millis(10);

/// What the managers were last told, and what they answered.
#[derive(Default, Debug)]
pub(super) struct Heartbeats {
    sent: Vec<Outline>,
    sent_at: Option<Moment>,
    next_check: Moment,
    /// Whether a view with a group of snapshots has come since the last check, a key order has been carried out, or the
    /// managers have asked for a report.
    pub(super) is_urgent: bool,
    name: NameClaim,
    /// Whether all managers understand packed reports.
    may_pack: bool,
    seen: v1::Seen,
}

impl Heartbeats {
    /// The command that has caused a view waits for a heartbeat that names it. The other shards get the view before they
    /// are asked for their reports, so that heartbeat speaks for them, too.
    pub(super) fn view_applied(&mut self, revision: u64) {
        if std::mem::replace(&mut self.seen.view_revision, revision) != revision {
            self.sent_at = None;
        }
    }
}

/// Whether the managers let this gateway use its name. Another gateway may have the same one.
#[derive(Default, PartialEq, Eq, Debug)]
enum NameClaim {
    #[default]
    Pending,
    Granted,
    Refused(String),
}

/// The parts of a report whose changes are sent at once: the state of a volume and its replicas, but not their speed;
/// and its clients, because an unused volume may be given to another gateway.
#[derive(PartialEq, Debug)]
struct Outline {
    volume: VolumeId,
    epoch: Epoch,
    available: bool,
    exclusive: bool,
    lossy: bool,
    clients: Clients,
    segments: Vec<SegmentStatus>,
    snapshots: Vec<SizedSnapshot>,
    pauses: BTreeMap<SnapshotId, Pause>,
    freeze: FreezeReport,
    is_filled: bool,
    trimmed: bool,
    is_compared: bool,
    /// Whether a steward's replicas are all whole, so that it can be relieved. Writes would keep changing that.
    is_whole: bool,
    replicas: Vec<(Discriminant<VoterHealth>, bool)>,
}

impl Outline {
    fn new(report: &VolumeReport, clients: Clients, core: &Core) -> Self {
        let VolumeReport { volume, epoch, available, exclusive, lossy, trimmed, .. } = *report;
        let is_filled = report.fill.as_ref().is_some_and(|fill| fill.durable);
        let is_steward = core.attachment(volume).is_some_and(|own| own.purpose.is_steward());
        let only_waits = is_steward && (is_filled || report.fill.is_none());
        let (segments, snapshots) = (report.segments.clone(), report.snapshots.clone());
        let replicas = report.replicas.iter().map(|one| (discriminant(&one.health), one.shaken)).collect();
        Self {
            volume,
            epoch,
            available,
            exclusive,
            lossy,
            clients,
            segments,
            snapshots,
            pauses: report.pauses.clone(),
            freeze: report.freeze.clone(),
            is_filled,
            trimmed,
            is_compared: report.comparison.as_ref().is_some_and(|it| it.segment.is_none()),
            is_whole: only_waits && report.replicas.iter().all(|one| one.whole),
            replicas,
        }
    }
}

impl Control {
    /// When to call [`Control::heartbeat`] next. If the core is not busy now, also call it after the next event or
    /// tick, and when a client comes or goes.
    pub fn next_heartbeat(&self, core: &Core) -> Moment {
        match self.heartbeats.sent_at {
            Some(at) if !core.is_busy() => at.next_multiple(self.profile.heartbeat_interval) + SLACK,
            _ => self.heartbeats.next_check,
        }
    }

    /// Whether to call [`Control::heartbeat`] at once, even if the core is busy, because clients of other gateways may be
    /// waiting for the news (rule N8). Ask after each view, and after each reply to a heartbeat.
    pub fn has_urgent_news(&self) -> bool {
        self.heartbeats.is_urgent
    }

    /// The heartbeat to send, if one is due or something has changed. `reports` are the core's. Pass the reply to
    /// [`Control::on_heartbeat_reply`].
    pub fn heartbeat(
        &mut self,
        core: &Core,
        reports: &[VolumeReport],
        clients_of: &dyn Fn(VolumeId) -> Clients,
        now: Moment,
    ) -> Option<v1::GatewayHeartbeatRequest> {
        let has_news = self.has_news(core, reports, clients_of, now);
        let key_results = self.key_orders.take_results();
        let (interval, state) = (self.profile.heartbeat_interval, &mut self.heartbeats);
        let is_same = !has_news && key_results.is_empty();
        if state.sent_at.is_some_and(|at| now < at.next_multiple(interval)) && is_same {
            return None;
        }
        state.sent_at = Some(now);
        let gone = if state.name == NameClaim::Granted { Vec::new() } else { self.gone() };
        let failed_redirects = self.failed_redirects(now);
        let mut request =
            v1::GatewayHeartbeatRequest { gone, key_results, failed_redirects, ..self.introduce(core) };
        self.add_attachments(&mut request, self.attachments(reports));
        Some(request)
    }

    /// Makes the next call of [`Control::heartbeat`] return one, because another shard has news, or the last one was not sent.
    pub fn hasten_heartbeat(&mut self) {
        self.heartbeats.sent_at = None;
    }

    /// For the other shards: when to call [`Control::has_news`] next. If there is no such time, call it after the next
    /// event or tick, and when a client comes or goes.
    pub fn next_check(&self, core: &Core) -> Option<Moment> {
        core.is_busy().then_some(self.heartbeats.next_check)
    }

    /// Whether something has changed since the last call that the managers must hear at once.
    pub fn has_news(
        &mut self,
        core: &Core,
        reports: &[VolumeReport],
        clients_of: &dyn Fn(VolumeId) -> Clients,
        now: Moment,
    ) -> bool {
        let clients = |volume| self.with_expected_login(volume, clients_of(volume), now);
        let outlines = reports.iter().map(|one| Outline::new(one, clients(one.volume), core)).collect();
        let state = &mut self.heartbeats;
        state.is_urgent = false;
        state.next_check = (now + CHECK_EVERY).min(now.next_multiple(self.profile.heartbeat_interval));
        std::mem::replace(&mut state.sent, outlines) != state.sent
    }

    /// What one of the other shards contributes to a heartbeat, for [`Control::add_attachments`].
    pub fn contribute(
        &mut self,
        core: &Core,
        reports: &[VolumeReport],
        clients_of: &dyn Fn(VolumeId) -> Clients,
        now: Moment,
    ) -> Vec<v1::AttachmentReport> {
        self.has_news(core, reports, clients_of, now);
        self.attachments(reports)
    }

    /// The initiators that this shard sends to other gateways in vain. Each shard adds its own to a heartbeat.
    pub fn failed_redirects(&self, now: Moment) -> Vec<v1::FailedRedirect> {
        self.redirects.failed(now)
    }

    /// Adds the reports of a shard to a heartbeat.
    pub fn add_attachments(
        &self,
        request: &mut v1::GatewayHeartbeatRequest,
        more: Vec<v1::AttachmentReport>,
    ) {
        let pack =
            |report: v1::AttachmentReport| if self.heartbeats.may_pack { report.packed() } else { report };
        request.attachments.extend(more.into_iter().map(pack));
        // The first shard may still have a steward that an attachment on another one has replaced.
        request.attachments.sort_by_key(|report| (report.volume, Reverse(report.epoch)));
        request.attachments.dedup_by_key(|report| report.volume);
    }

    /// The reports that have just been outlined, with their clients.
    fn attachments(&self, reports: &[VolumeReport]) -> Vec<v1::AttachmentReport> {
        let serves_iscsi = !self.profile.iscsi_addresses.is_empty();
        let with_clients = |(report, outline): (_, &Outline)| {
            outline.clients.clone().add_to(convert::attachment_report(report), serves_iscsi)
        };
        reports.iter().zip(&self.heartbeats.sent).map(with_clients).collect()
    }

    /// Takes the managers' reply to a heartbeat. If they refuse the gateway's name, each heartbeat asks for it again.
    pub fn on_heartbeat_reply(&mut self, reply: &v1::HeartbeatReply) {
        let (state, reason) = (&mut self.heartbeats, &reply.refused);
        state.seen.reply = reply.stamp;
        if reply.report_again {
            state.sent_at = None;
            state.is_urgent = true;
        }
        if reply.known {
            (state.name, state.may_pack) = (NameClaim::Granted, reply.takes_packed);
        } else if reason.is_empty() {
            if state.name == NameClaim::Granted {
                state.name = NameClaim::Pending;
            }
        } else if !matches!(&state.name, NameClaim::Refused(logged) if logged == reason) {
            tracing::error!(reason, "this gateway gets no volumes: give every gateway a `name` of its own");
            state.name = NameClaim::Refused(reason.clone());
        }
    }

    /// The volumes that have clients. Ask each shard before the gateway closes their connections to stop.
    pub fn volumes_in_use(&self, clients_of: &dyn Fn(VolumeId) -> Clients) -> Vec<VolumeId> {
        self.all_attached().map(|volume| volume.id).filter(|id| clients_of(*id).count() > 0).collect()
    }

    /// The last heartbeat, which frees the gateway's name. `in_use` comes from [`Control::volumes_in_use`].
    pub fn goodbye(&self, core: &Core, in_use: &[VolumeId]) -> v1::GatewayHeartbeatRequest {
        let stranded = in_use.iter().map(|id| id.0).collect();
        v1::GatewayHeartbeatRequest { leaving: true, stranded, ..self.introduce(core) }
    }

    fn introduce(&self, core: &Core) -> v1::GatewayHeartbeatRequest {
        let profile = &self.profile;
        v1::GatewayHeartbeatRequest {
            gateway: profile.name.clone(),
            instance: core.instance().as_bytes().to_vec(),
            nbd_address: profile.nbd_address.clone(),
            iscsi_addresses: profile.iscsi_addresses.clone(),
            version: profile.version.clone(),
            machine: profile.machine.clone(),
            zone: profile.zone.clone(),
            // Managers of version 0.5.0 would take a gateway without these bits for an old one.
            knows_limits: true,
            knows_publications: true,
            knows_groups: true,
            knows_sources: true,
            knows_encryption: true,
            knows_turns: true,
            knows_comparisons: true,
            seen: Some(self.heartbeats.seen),
            ..Default::default()
        }
    }
}
