//! The exchange with the cluster managers: heartbeats with reports, and the watch of attachments. Never on the I/O
//! path.

use super::metrics::Figures;
use super::probe::Probes;
use super::{Gateway, Shell, iscsi, keys, questions};
use quoin_api::v1;
use quoin_gateway::control::{Clients, Control};
use quoin_gateway::core::{Core, VolumeReport};
use quoin_gateway::iscsi::locate::ANNOUNCE_MAX;
use quoin_gateway::shards::REPORT_MAX;
use quoin_os::clock;
use quoin_replication::Nearby;
use quoin_rpc::{AgentClient, is_unreachable};
use quoin_service::alarm::Alarm;
use quoin_service::log_limit::LogLimit;
use quoin_types::{Moment, VolumeId};
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::task::{JoinHandle, spawn_local};
use tonic::{Code, Status};

/// Checking for changes takes longer the more segments there are. The pause after it is this many times as long.
const PAUSE_FACTOR: u32 = 20;
/// A heartbeat describes all volumes. Unless news is urgent, the next one waits this long for each, up to a quarter of the
/// interval, so that it carries more changes the more it costs.
const PAUSE_PER_VOLUME: Duration = Duration::from_micros(500);
/// The gateway ends when a shard has missed so many heartbeats in a row. They are counted, not timed, so that a process
/// that was suspended goes on.
const MISSED_MAX: u32 = 30;
/// How long reporting the end may take.
const GOODBYE_MAX: Duration = Duration::from_millis(500);
/// How long to wait before a broken watch or call is started again.
const TRY_AGAIN: Duration = Duration::from_millis(200);

/// Starts the tasks that talk to the cluster managers. The one that is returned ends early if a shard hangs.
pub(super) fn spawn(gateway: &Rc<Gateway>) -> JoinHandle<Option<()>> {
    let stopping = &gateway.shell.stopping;
    spawn_local(stopping.clone().run_until_cancelled_owned(watch(gateway.clone())));
    spawn_local(stopping.clone().run_until_cancelled_owned(heartbeats(gateway.clone())))
}

/// Reports that an attachment has ended.
pub(super) async fn detach(shell: &Shell, request: v1::DetachRequest) {
    if let Err(status) = shell.managers.agent(async |mut client| client.detach(request.clone()).await).await {
        let (volume, error) = (&request.volume, status.message());
        tracing::debug!(volume, error, "could not report that a volume is detached");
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

/// Announces a login, and returns whether the managers refuse it.
pub(super) async fn is_login_refused(shell: &Shell, request: v1::AnnounceLoginRequest) -> bool {
    let call = shell.managers.agent(async |mut client| client.announce_login(request).await);
    let answer = tokio::time::timeout(ANNOUNCE_MAX, call).await;
    matches!(answer, Ok(Err(status)) if status.code() == Code::FailedPrecondition)
}

/// By this, the other shards tell the first one to send a heartbeat.
#[derive(Default)]
pub(super) struct News {
    urgent: Notify,
    other: Notify,
}

/// When a shard looks for news.
struct Checks {
    alarm: Alarm,
    pause_until: Moment,
}

impl Checks {
    fn new() -> Self {
        Self { alarm: Alarm::new(), pause_until: clock::now() }
    }

    /// Waits until the next check is due, which is at `latest` if nothing happens.
    async fn due(&mut self, shell: &Shell, latest: Option<Moment>) {
        let is_busy = shell.core.borrow().is_busy();
        let due = async {
            tokio::select! {
                () = self.alarm.until(latest.unwrap_or_default()), if latest.is_some() => {}
                () = shell.may_have_news.notified(), if !is_busy => {}
            }
            self.alarm.until(self.pause_until).await;
        };
        tokio::select! {
            () = due => {}
            () = shell.has_urgent_news.notified() => {}
        }
    }

    fn pause_for(&mut self, shell: &Shell, volumes: usize) {
        let pause = (PAUSE_PER_VOLUME * volumes as u32).min(shell.config.heartbeat_interval / 4);
        self.pause_until = self.pause_until.max(clock::now() + pause);
    }

    fn run<T>(&mut self, shell: &Shell, check: Check<T>) -> (T, Vec<VolumeReport>) {
        let now = clock::now();
        let result = look(shell, check);
        self.pause_until =
            now + (clock::now().since(now) * (1 + PAUSE_FACTOR)).min(shell.config.heartbeat_interval);
        result
    }
}

/// One of the functions of [`Control`] that look at all volumes and their clients.
type Check<T> = fn(&mut Control, &Core, &[VolumeReport], &dyn Fn(VolumeId) -> Clients, Moment) -> T;

fn look<T>(shell: &Shell, check: Check<T>) -> (T, Vec<VolumeReport>) {
    let (core, now) = (shell.core.borrow(), clock::now());
    let reports = core.reports();
    let nbd = shell.clients.nbd_peers();
    let clients = |volume| iscsi::clients_of(shell, volume, nbd.get(&volume).map_or(&[], Vec::as_slice), now);
    (check(&mut shell.control.borrow_mut(), &core, &reports, &clients, now), reports)
}

/// Runs on each shard but the first, and tells that one when a heartbeat is needed.
pub(super) async fn pass_news_on(shell: Rc<Shell>) {
    let mut checks = Checks::new();
    loop {
        let latest = shell.control.borrow().next_check(&shell.core.borrow());
        checks.due(&shell, latest).await;
        let is_urgent = shell.control.borrow().has_urgent_news();
        let (has_news, reports) = checks.run(&shell, Control::has_news);
        checks.pause_for(&shell, reports.len());
        if has_news {
            let news = &shell.shard_has_news;
            if is_urgent { &news.urgent } else { &news.other }.notify_one();
        }
    }
}

/// Adds the reports of the other shards to a heartbeat, and updates the metrics.
async fn complete(gateway: &Gateway, request: &mut v1::GatewayHeartbeatRequest, reports: Vec<VolumeReport>) {
    let Gateway { shell, shards, .. } = gateway;
    let figures = |shell: &Shell, reports| {
        shell.routes.memory.reclaim();
        Figures::of(shell, reports)
    };
    let contribute = move |shell: &Rc<Shell>| {
        let (attachments, reports) = look(shell, Control::contribute);
        (attachments, shell.control.borrow().failed_redirects(clock::now()), figures(shell, reports))
    };
    let mut all = vec![figures(shell, reports)];
    for answer in shards.all().skip(1).map(|shard| shards.ask(shard, contribute)).collect::<Vec<_>>() {
        let (attachments, failed_redirects, figures) = answer.await;
        request.failed_redirects.extend(failed_redirects);
        shell.control.borrow().add_attachments(request, attachments);
        all.push(figures);
    }
    request.load = all.iter().map(Figures::load).reduce(v1::Load::plus);
    shell.metrics.update(&all);
}

/// Returns only if a shard hangs.
async fn heartbeats(gateway: Rc<Gateway>) {
    let (shell, mut checks, probes, mut missed) = (&gateway.shell, Checks::new(), Probes::default(), 0);
    let refusals = LogLimit::<1>::default();
    while missed < MISSED_MAX {
        let latest = shell.control.borrow().next_heartbeat(&shell.core.borrow());
        let news = &shell.shard_has_news;
        let hasten = || shell.control.borrow_mut().hasten_heartbeat();
        let due = async {
            tokio::select! {
                biased;
                () = news.other.notified() => {
                    hasten();
                    checks.due(shell, Some(clock::now())).await;
                }
                () = checks.due(shell, Some(latest)) => {}
            }
        };
        tokio::select! {
            biased;
            () = news.urgent.notified() => hasten(),
            () = due => {}
        }
        let (Some(mut request), reports) = checks.run(shell, Control::heartbeat) else { continue };
        if tokio::time::timeout(REPORT_MAX, complete(&gateway, &mut request, reports)).await.is_err() {
            if missed == 0 {
                tracing::warn!(
                    "a thread does not answer; the cluster managers get no heartbeats until it does"
                );
            }
            missed += 1;
            news.urgent.notify_one();
            continue;
        }
        missed = 0;
        checks.pause_for(shell, request.attachments.len());
        let request = v1::GatewayHeartbeatRequest { probed: probes.take(), ..with_host(request) };
        let call = async |mut client: AgentClient<_>| {
            Ok(client.gateway_heartbeat(request.clone()).await?.into_inner())
        };
        match shell.managers.heartbeat(shell.config.heartbeat_interval, call).await {
            Ok(reply) => {
                shell.control.borrow_mut().on_heartbeat_reply(&reply);
                if let Some(nearby) = reply.nearby.as_ref().map(Nearby::from) {
                    gateway.shards.tell_all(move |shell| shell.core.borrow_mut().set_nearby(nearby));
                }
                let format = reply.disk_format;
                if format != shell.core.borrow().disk_format() {
                    gateway.shards.tell_all(move |shell| shell.core.borrow_mut().set_disk_format(format));
                }
                report_if_urgent(shell);
                let orders = shell.control.borrow_mut().take_key_orders(&reply);
                orders.into_iter().for_each(|order| keys::begin_order(shell, order));
                if reply.known {
                    shell.metrics.set_ready();
                    probes.begin(shell, reply.probe);
                    reply.questions.into_iter().for_each(|question| questions::answer(&gateway, question));
                }
            }
            Err(status)
                if status.code() == Code::FailedPrecondition && refusals.count(clock::now()).is_some() =>
            {
                tracing::warn!(error = status.message(), "the cluster managers take no heartbeat");
            }
            Err(status) => tracing::debug!(error = status.message(), "a heartbeat failed"),
        }
    }
}

/// The volumes that have clients. A shard that hangs must not keep the gateway from stopping.
pub(super) async fn volumes_in_use(Gateway { shards, .. }: &Gateway) -> Vec<VolumeId> {
    let of_shard =
        |shell: &Rc<Shell>| look(shell, |control, _, _, clients, _| control.volumes_in_use(clients)).0;
    let deadline = tokio::time::Instant::now() + GOODBYE_MAX;
    let mut in_use = Vec::new();
    for answer in shards.all().map(|shard| shards.ask(shard, of_shard)).collect::<Vec<_>>() {
        in_use.extend(tokio::time::timeout_at(deadline, answer).await.unwrap_or_default());
    }
    in_use
}

/// Reports that the gateway stops, which frees its name. It stops even if that fails.
pub(super) async fn say_goodbye(shell: &Shell, in_use: &[VolumeId]) {
    let last = with_host(shell.control.borrow().goodbye(&shell.core.borrow(), in_use));
    let call = shell.managers.heartbeat(GOODBYE_MAX, async |mut client| {
        Ok(client.gateway_heartbeat(last.clone()).await?.into_inner())
    });
    if !matches!(tokio::time::timeout(GOODBYE_MAX, call).await, Ok(Ok(_))) {
        tracing::debug!("could not tell the cluster managers that this gateway stops");
    }
}

/// Adds what only a real process has: a host name, files, and sockets to probe storage nodes with.
fn with_host(heartbeat: v1::GatewayHeartbeatRequest) -> v1::GatewayHeartbeatRequest {
    let host = quoin_service::host::name();
    v1::GatewayHeartbeatRequest {
        host,
        exposed_files: quoin_service::secrets::exposed(),
        probes: true,
        ..heartbeat
    }
}

async fn watch(gateway: Rc<Gateway>) {
    loop {
        if let Err(status) = watch_once(&gateway).await {
            tracing::debug!(error = status.message(), "the watch of attachments broke; trying again");
        }
        tokio::time::sleep(TRY_AGAIN).await;
    }
}

async fn watch_once(Gateway { shell, shards, .. }: &Gateway) -> Result<(), Status> {
    let request = v1::WatchGatewayRequest {
        gateway: shell.config.id.clone(),
        instance: shell.core.borrow().instance().as_bytes().to_vec(),
        differences: true,
    };
    let stream = shell
        .managers
        .agent_stream(async |mut client| Ok(client.watch_gateway(request.clone()).await?.into_inner()))
        .await?;
    // The first message of a stream is a whole view, which replaces the last one.
    let take = |next: v1::GatewayView| {
        learn_nodes(shell, &next.nodes);
        shards.on_view(next);
    };
    stream.follow(take).await
}

/// Notes the names that the certificates of some storage nodes must have.
pub(super) fn learn_nodes(shell: &Shell, nodes: &[v1::NodeAddress]) {
    shell.managers.security().learn_nodes(nodes.iter().map(|node| (node.node, node.name.as_str())));
}

/// Applies a shard's part of the managers' view.
pub(super) fn take_view(shell: &Rc<Shell>, view: &v1::GatewayView) {
    for volume in shell.event(|core, now| shell.control.borrow_mut().on_view(core, view, now)) {
        iscsi::hand_over(shell, volume);
    }
    report_if_urgent(shell);
}

fn report_if_urgent(shell: &Shell) {
    if shell.control.borrow().has_urgent_news() {
        shell.has_urgent_news.notify_one();
    }
}
