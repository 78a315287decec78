//! The exchange with the cluster managers: heartbeats with reports, and the watch of attachments. Never on the I/O
//! path.

use super::probe::Probes;
use super::volumes::Attached;
use super::{Shell, iscsi};
use quoin_api::v1;
use quoin_gateway::convert;
use quoin_gateway::core::{SegmentStatus, SizedSnapshot, VolumeReport};
use quoin_os::clock;
use quoin_replication::writer::VoterHealth;
use quoin_rpc::{AgentClient, is_unreachable};
use quoin_service::alarm::Alarm;
use quoin_types::{ClusterId, Epoch, Moment, VolumeId};
use std::mem::Discriminant;
use std::rc::Rc;
use std::time::Duration;
use tonic::Status;

/// How often to check for news while anything is under way.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// Checking takes longer the more segments there are. The pause after it is this many times as long.
const PAUSE_FACTOR: u32 = 20;
/// How much later than planned a heartbeat may be, so that it can share a wake-up with a tick.
const WITH_A_TICK: Duration = Duration::from_millis(10);
/// How long a login waits to be announced.
const ANNOUNCE_MAX: Duration = Duration::from_millis(500);
/// How long reporting the end may take.
const GOODBYE_MAX: Duration = Duration::from_millis(500);
/// How long to wait before a broken watch or call is started again.
const TRY_AGAIN: Duration = Duration::from_millis(200);

/// Starts the tasks that talk to the cluster managers.
pub(super) fn spawn(shell: &Rc<Shell>) {
    let (first, second) = (shell.clone(), shell.clone());
    tokio::task::spawn_local(
        async move { first.stopping.clone().run_until_cancelled(heartbeats(&first)).await },
    );
    tokio::task::spawn_local(
        async move { second.stopping.clone().run_until_cancelled(watch(&second)).await },
    );
}

/// Ends attachments, so that other gateways need not wait. `clean` lists the volumes that need no repair.
pub(super) async fn detach_all(shell: &Rc<Shell>, attached: &[Rc<Attached>], clean: &[VolumeId]) {
    for Attached { name, epoch, id, .. } in attached.iter().map(Rc::as_ref) {
        let request = v1::DetachRequest {
            volume: name.clone(),
            epoch: epoch.0,
            gateway: shell.config.id.clone(),
            clean: clean.contains(id),
        };
        if let Err(status) =
            shell.managers.agent(async |mut client| client.detach(request.clone()).await).await
        {
            tracing::debug!(
                volume = name,
                error = status.message(),
                "could not report that a volume is detached"
            );
        }
    }
}

/// Stores a volume's reservations. Asks until the managers answer, because a call that broke may have had its effect.
pub(super) async fn set_reservations(
    shell: &Shell,
    request: v1::SetReservationsRequest,
) -> Result<(), Status> {
    loop {
        match shell.managers.agent(async |mut client| client.set_reservations(request.clone()).await).await {
            Err(status) if is_unreachable(&status) => tokio::time::sleep(TRY_AGAIN).await,
            answer => return answer.map(drop),
        }
    }
}

/// Announces the first login to an idle volume, which any other gateway could otherwise take until the next report.
/// Returns false if one is doing that already. Without an answer, the login goes ahead.
pub(super) async fn announce_login(shell: &Shell, volume: &Attached) -> bool {
    if clients(shell, volume.id).0 > 0 {
        return true;
    }
    let request = v1::AnnounceLoginRequest { volume: volume.id.0, epoch: volume.epoch.0 };
    let said = shell.managers.agent(async |mut client| client.announce_login(request).await);
    let answer = tokio::time::timeout(ANNOUNCE_MAX, said).await;
    !matches!(answer, Ok(Err(status)) if status.code() == tonic::Code::FailedPrecondition)
}

async fn heartbeats(shell: &Rc<Shell>) {
    let every = shell.config.heartbeat_interval;
    let (mut told, mut told_at) = (Vec::new(), None::<Moment>);
    let (mut name, mut packs) = (Name::Asked, false);
    let (mut alarm, mut next) = (Alarm::new(), clock::now());
    let (mut pause_until, probes) = (next, Probes::default());
    loop {
        // While nothing is under way, news only comes with ticks, if there are any. So a heartbeat that is nearly due
        // waits for the next tick: one wake-up serves both.
        let busy = shell.core.borrow().is_busy();
        let wait = told_at.filter(|_| !busy).map_or(next, |at| at.next_multiple(every) + WITH_A_TICK);
        tokio::select! {
            () = alarm.until(wait) => {}
            () = shell.awake.notified(), if !busy => {}
        }
        alarm.until(pause_until).await;
        let begun = clock::now();
        let reports = shell.core.borrow().reports();
        let news = outline(shell, &reports);
        let now = clock::now();
        pause_until = now + now.since(begun) * PAUSE_FACTOR;
        next = (now + LOOK_EVERY).min(now.next_multiple(every));
        let due = told_at.is_none_or(|at| now >= at.next_multiple(every));
        if !due && news == told {
            continue;
        }
        (told, told_at) = (news, Some(now));
        shell.routes.memory.reclaim();
        shell.metrics.update(&reports, shell.clients.len(), shell.accounts.held());
        let mut request = v1::GatewayHeartbeatRequest { probed: probes.take(), ..heartbeat(shell, &reports) };
        if packs {
            request.attachments = request.attachments.into_iter().map(v1::AttachmentReport::packed).collect();
        }
        if name != Name::Given {
            request.gone = shell.instance_lock.gone();
        }
        let beat = async |mut client: AgentClient<_>| {
            Ok(client.gateway_heartbeat(request.clone()).await?.into_inner())
        };
        let sent = shell.managers.heartbeat(every, beat).await;
        match sent {
            Ok(reply) if reply.known => {
                (name, packs) = (Name::Given, reply.takes_packed);
                shell.metrics.set_ready();
                probes.begin(shell, reply.probe);
            }
            Ok(reply) => name = name.refused(reply.refused),
            Err(status) => tracing::debug!(error = status.message(), "a heartbeat failed"),
        }
    }
}

/// Whether the managers let this gateway use its name.
#[derive(PartialEq, Eq)]
enum Name {
    Asked,
    Given,
    Refused(String),
}

impl Name {
    /// Another gateway may have the name. That is logged once, and each heartbeat asks again.
    fn refused(self, reason: String) -> Self {
        if reason.is_empty() {
            return if self == Self::Given { Self::Asked } else { self };
        }
        let now = Self::Refused(reason);
        if let (Self::Refused(reason), true) = (&now, self != now) {
            tracing::error!(reason, "this gateway gets no volumes: give every gateway a `name` of its own");
        }
        now
    }
}

/// Reports that the gateway stops and gives up its name. It stops even if that fails.
pub(super) async fn say_goodbye(shell: &Rc<Shell>) {
    let last = v1::GatewayHeartbeatRequest { leaving: true, ..heartbeat(shell, &[]) };
    let said = shell.managers.agent(async |mut client| client.gateway_heartbeat(last.clone()).await);
    if !matches!(tokio::time::timeout(GOODBYE_MAX, said).await, Ok(Ok(_))) {
        tracing::debug!("could not tell the cluster managers that this gateway stops");
    }
}

/// The parts of a report whose changes are sent at once: the state of a volume and its replicas, but not the speed; and
/// the number of clients, because an unused volume may be given to another gateway.
#[derive(PartialEq, Eq)]
struct Outline {
    volume: VolumeId,
    epoch: Epoch,
    available: bool,
    exclusive: bool,
    lossy: bool,
    clients: (u32, Option<v1::IscsiUsage>),
    segments: Vec<SegmentStatus>,
    snapshots: Vec<SizedSnapshot>,
    replicas: Vec<(Discriminant<VoterHealth>, bool)>,
}

fn outline(shell: &Shell, reports: &[VolumeReport]) -> Vec<Outline> {
    reports
        .iter()
        .map(|report| Outline {
            volume: report.volume,
            epoch: report.epoch,
            available: report.available,
            exclusive: report.exclusive,
            lossy: report.lossy,
            clients: clients(shell, report.volume),
            segments: report.segments.clone(),
            replicas: report
                .replicas
                .iter()
                .map(|replica| (std::mem::discriminant(&replica.health), replica.shaken))
                .collect(),
            snapshots: report.snapshots.clone(),
        })
        .collect()
}

/// How many clients a volume has, and which of them use iSCSI if this gateway serves that.
fn clients(shell: &Shell, volume: VolumeId) -> (u32, Option<v1::IscsiUsage>) {
    let (others, usage) = (shell.clients.count(volume), shell.iscsi.usage(volume));
    (others + usage.clients, (!shell.config.iscsi.advertise.is_empty()).then(|| usage.beside(others).into()))
}

fn heartbeat(shell: &Shell, reports: &[VolumeReport]) -> v1::GatewayHeartbeatRequest {
    v1::GatewayHeartbeatRequest {
        gateway: shell.config.id.clone(),
        instance: shell.core.borrow().instance().as_bytes().to_vec(),
        nbd_address: shell.nbd_addresses(),
        iscsi_addresses: shell.config.iscsi.advertise.clone(),
        version: quoin_service::build::version(),
        attachments: reports
            .iter()
            .map(|report| {
                let (clients, iscsi) = clients(shell, report.volume);
                v1::AttachmentReport { iscsi, ..convert::attachment_report(report, clients) }
            })
            .collect(),
        machine: shell.machine.clone(),
        host: rustix::system::uname().nodename().to_string_lossy().into_owned(),
        gone: Vec::new(),
        leaving: false,
        probes: true,
        probed: Vec::new(),
        knows_publications: true,
    }
}

async fn watch(shell: &Rc<Shell>) {
    loop {
        if let Err(status) = watch_once(shell).await {
            tracing::debug!(error = status.message(), "the watch of attachments broke; trying again");
        }
        tokio::time::sleep(TRY_AGAIN).await;
    }
}

async fn watch_once(shell: &Rc<Shell>) -> Result<(), Status> {
    let request = v1::WatchGatewayRequest {
        gateway: shell.config.id.clone(),
        instance: shell.core.borrow().instance().as_bytes().to_vec(),
        differences: true,
    };
    let stream = shell
        .managers
        .agent_stream(async |mut client| Ok(client.watch_gateway(request.clone()).await?.into_inner()))
        .await?;
    let mut view = v1::GatewayView::default();
    let take = |next| {
        view.update(next);
        shell.cluster.set(ClusterId::from_slice(&view.cluster_id).or(shell.cluster.get()));
        let converted = convert::view(&view);
        shell.event(|core, now| core.on_view(&converted, now));
        iscsi::on_view(shell, &view);
    };
    shell.managers.follow(stream, take).await
}
