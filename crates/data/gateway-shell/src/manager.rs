//! The exchange with the cluster managers: heartbeats with reports, and the watch of attachments. Never on the I/O
//! path.

use super::probe::Probes;
use super::{Shell, iscsi, keys};
use quoin_api::v1;
use quoin_gateway::iscsi::locate::ANNOUNCE_MAX;
use quoin_os::clock;
use quoin_rpc::{AgentClient, is_unreachable};
use quoin_service::alarm::Alarm;
use std::rc::Rc;
use std::time::Duration;
use tonic::Status;

/// Checking for changes takes longer the more segments there are. The pause after it is this many times as long.
const PAUSE_FACTOR: u32 = 20;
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
    matches!(answer, Ok(Err(status)) if status.code() == tonic::Code::FailedPrecondition)
}

async fn heartbeats(shell: &Rc<Shell>) {
    let (mut alarm, mut pause_until, probes) = (Alarm::new(), clock::now(), Probes::default());
    loop {
        let next = shell.control.borrow().next_heartbeat(&shell.core.borrow());
        let is_busy = shell.core.borrow().is_busy();
        let due = async {
            tokio::select! {
                () = alarm.until(next) => {}
                () = shell.may_have_news.notified(), if !is_busy => {}
            }
            alarm.until(pause_until).await;
        };
        tokio::select! {
            () = due => {}
            () = shell.has_urgent_news.notified() => {}
        }
        let now = clock::now();
        let reports = shell.core.borrow().reports();
        let clients = |volume| iscsi::clients_of(shell, volume, now);
        let request = shell.control.borrow_mut().heartbeat(&shell.core.borrow(), &reports, clients, now);
        pause_until =
            now + (clock::now().since(now) * (1 + PAUSE_FACTOR)).min(shell.config.heartbeat_interval);
        let Some(request) = request else { continue };
        shell.routes.memory.reclaim();
        shell.metrics.update(&reports, &shell.clients, shell.accounts.held());
        shell
            .metrics
            .update_held_back(&reports, |id| Some(shell.control.borrow().attached(id)?.name.clone()));
        let request = v1::GatewayHeartbeatRequest { probed: probes.take(), ..with_host(request) };
        let call = async |mut client: AgentClient<_>| {
            Ok(client.gateway_heartbeat(request.clone()).await?.into_inner())
        };
        match shell.managers.heartbeat(shell.config.heartbeat_interval, call).await {
            Ok(reply) => {
                shell.control.borrow_mut().on_heartbeat_reply(&reply);
                let orders = shell.control.borrow_mut().take_key_orders(&reply);
                orders.into_iter().for_each(|order| keys::begin_order(shell, order));
                if reply.known {
                    shell.metrics.set_ready();
                    probes.begin(shell, reply.probe);
                }
            }
            Err(status) => tracing::debug!(error = status.message(), "a heartbeat failed"),
        }
    }
}

/// Reports that the gateway stops, which frees its name. It stops even if that fails.
pub(super) async fn say_goodbye(shell: &Shell) {
    let last = with_host(shell.control.borrow().goodbye(&shell.core.borrow()));
    let call = shell.managers.agent(async |mut client| client.gateway_heartbeat(last.clone()).await);
    if !matches!(tokio::time::timeout(GOODBYE_MAX, call).await, Ok(Ok(_))) {
        tracing::debug!("could not tell the cluster managers that this gateway stops");
    }
}

/// Adds what only a real process has: a host name, and sockets to probe storage nodes with.
fn with_host(heartbeat: v1::GatewayHeartbeatRequest) -> v1::GatewayHeartbeatRequest {
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    v1::GatewayHeartbeatRequest { host, probes: true, ..heartbeat }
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
        for volume in shell.event(|core, now| shell.control.borrow_mut().on_view(core, &view, now)) {
            iscsi::hand_over(shell, volume);
        }
        if shell.control.borrow().has_urgent_news() {
            shell.has_urgent_news.notify_one();
        }
    };
    shell.managers.follow(stream, take).await
}
