//! The daemon. Each device has a thread of its own, so that none waits for another, and busy ones use all processors.

use super::{Cause, Config, Request, RequestError, SOCKET, receive, send, stopping};
use crate::device::{Attached, Device, Places};
use crate::kernel::POLL_INTERVAL;
use crate::state::Monitor;
use crate::{Error, Options, Session, State, lock};
use parking_lot::Mutex;
use quoin_disk::LockedFile;
use quoin_service::poll;
use quoin_types::in_use::InUse;
use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;
use std::{fs, io};
use tokio::net::{UnixListener, UnixSocket, UnixStream};
use tokio::sync::{Mutex as Turn, OwnedMutexGuard, oneshot};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// How long a process that was killed may take to release its locks.
const EXIT_MAX: Duration = Duration::from_secs(1);
/// How long the devices may take to answer the requests in flight.
const LEAVE_MAX: Duration = Duration::from_secs(8);
/// The pause before trying again to get the daemon's lock, or to accept a connection.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

#[derive(Default)]
struct Daemon {
    /// The devices that are served here, by their backend identifiers.
    monitors: Mutex<BTreeMap<String, Weak<Monitor>>>,
    /// Sessions for one volume start one after the other.
    turns: Mutex<InUse<Turn<()>>>,
    threads: TaskTracker,
    stop: CancellationToken,
    busy_poll: Duration,
}

/// Waits until any previous daemon has ended, takes over all devices that no process serves, calls `ready`, and serves
/// until `stop`, which says whether a replacement was announced. Then it leaves all devices to the next daemon.
///
/// # Errors
///
/// Its lock or its socket cannot be created, or the devices cannot be listed.
pub async fn run(
    config: Config,
    stop: impl Future<Output = bool>,
    ready: impl FnOnce(),
) -> Result<(), Error> {
    let mut stop = pin!(stop);
    let _lock = tokio::select! {
        lock = lock_daemon() => lock?,
        _ = &mut stop => return Ok(()),
    };
    let daemon = Arc::new(Daemon { busy_poll: config.busy_poll, ..Daemon::default() });
    let inherited: JoinSet<_> = attached()?.into_iter().map(|one| daemon.clone().inherit(one)).collect();
    inherited.join_all().await;
    if let Some(after) = config.dead_timeout {
        stopping::set_dead_timeouts(daemon.disks(), after).await;
    }
    let listener = listen().map_err(Error::io(format!("listen on {SOCKET}")))?;
    tracing::info!(devices = daemon.states().len(), "ready");
    ready();
    let leave = async {
        if stop.await || config.shutdown_wait.is_zero() {
            stopping::before_replacement(|| daemon.states().into_values().collect()).await;
        } else {
            stopping::before_shutdown(config.shutdown_wait, || daemon.disks()).await;
        }
    };
    tokio::select! {
        () = leave => {}
        () = daemon.accept(listener) => {}
    }
    daemon.stop.cancel();
    daemon.threads.close();
    // The kernel repeats whatever stays unanswered.
    let _ = timeout(LEAVE_MAX, daemon.threads.wait()).await;
    Ok(())
}

/// Waits until this is the machine's only daemon.
async fn lock_daemon() -> Result<LockedFile, Error> {
    let directory = Path::new(SOCKET).parent().expect("it is in a directory");
    if let Some(pid) = lock::holder(directory, "attach") {
        tracing::info!(pid, "waiting for the running daemon to end");
    }
    loop {
        match lock::take(directory, "attach")? {
            Some(lock) => return Ok(lock),
            None => sleep(RETRY_PAUSE).await,
        }
    }
}

fn listen() -> io::Result<UnixListener> {
    // If the file cannot be removed, binding reports the error.
    let _ = fs::remove_file(SOCKET);
    let socket = UnixSocket::new_stream()?;
    socket.bind(SOCKET)?;
    fs::set_permissions(SOCKET, fs::Permissions::from_mode(0o600))?;
    socket.listen(1024)
}

fn attached() -> Result<Vec<Attached>, Error> {
    Places::default().attached().map_err(Error::io("read /sys/block"))
}

fn find(backend: &str) -> Result<Option<Attached>, Error> {
    Ok(attached()?.into_iter().find(|attached| attached.backend.to_string() == backend))
}

impl Daemon {
    async fn inherit(self: Arc<Self>, attached: Attached) {
        let is_released = || lock::holder(lock::DIRECTORY.as_ref(), &attached.backend.volume).is_none();
        if poll::until(EXIT_MAX, POLL_INTERVAL, is_released).await
            && let Err(error) = self.take_over(&attached.backend.to_string()).await
        {
            tracing::error!(device = %attached.device, %error, "cannot take over the device");
        }
    }

    async fn accept(self: &Arc<Self>, listener: UnixListener) {
        loop {
            match listener.accept().await {
                Ok((stream, _)) => drop(tokio::spawn(self.clone().answer(stream))),
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection");
                    sleep(RETRY_PAUSE).await;
                }
            }
        }
    }

    async fn answer(self: Arc<Self>, mut stream: UnixStream) -> io::Result<()> {
        let stream = &mut stream;
        match receive(stream).await {
            Ok(Request::States) => send(stream, &Ok::<_, RequestError>(self.states())).await,
            Ok(Request::Attach(options)) => send(stream, &self.attach(options).await).await,
            Ok(Request::TakeOver { backend }) => send(stream, &self.take_over(&backend).await).await,
            Ok(Request::Fail { backend }) => {
                self.fail(&backend);
                send(stream, &Ok::<_, RequestError>(())).await
            }
            Ok(Request::Detach { backend, force }) => send(stream, &self.detach(&backend, force).await).await,
            Err(error) => {
                let message =
                    format!("`quoin attach-daemon` does not support this request; upgrade it: {error}");
                send(stream, &Err::<(), _>(RequestError { cause: Cause::Other, message })).await
            }
        }
    }

    fn states(&self) -> BTreeMap<String, State> {
        let monitors = self.monitors.lock();
        monitors.iter().filter_map(|(backend, one)| Some((backend.clone(), one.upgrade()?.state()))).collect()
    }

    /// The devices that are served here.
    fn disks(&self) -> Vec<Attached> {
        let all = attached().unwrap_or_default().into_iter();
        all.filter(|one| self.monitor(&one.backend.to_string()).is_some()).collect()
    }

    fn monitor(&self, backend: &str) -> Option<Arc<Monitor>> {
        self.monitors.lock().get(backend)?.upgrade()
    }

    fn fail(&self, backend: &str) {
        if let Some(monitor) = self.monitor(backend) {
            monitor.fenced.cancel();
        }
    }

    async fn attach(&self, options: Options) -> Result<Device, RequestError> {
        let _turn = self.turn(&options.volume).await;
        Ok(self.start(async move || Session::attach(&options).await).await?)
    }

    async fn take_over(&self, backend: &str) -> Result<State, RequestError> {
        let Some(attached) = find(backend)? else { return Ok(State::Failed) };
        let _turn = self.turn(&attached.backend.volume).await;
        if let Some(monitor) = self.monitor(backend) {
            return Ok(monitor.state());
        }
        match self.start(async move || Session::resume(&attached).await).await {
            Ok(_) => Ok(State::Waiting),
            Err(Error::AttachedHere { .. }) => Ok(State::Serving),
            // It is detached, and only remains because a program has it open.
            Err(Error::Kernel { error, .. }) if error.kind() == io::ErrorKind::InvalidInput => {
                Ok(State::Failed)
            }
            Err(error) => Err(error.into()),
        }
    }

    async fn detach(&self, backend: &str, force: bool) -> Result<(), RequestError> {
        let Some(attached) = find(backend)? else { return Ok(()) };
        if force {
            self.fail(backend);
        }
        match crate::detach(attached, force).await {
            Err(Error::Stuck(..)) if force => Ok(()),
            detached => Ok(detached?),
        }
    }

    async fn turn(&self, volume: &str) -> OwnedMutexGuard<()> {
        let turn = self.turns.lock().share(volume, Turn::default);
        turn.lock_owned().await
    }

    /// Opens a session on a new thread, which then serves it.
    async fn start(
        &self,
        open: impl AsyncFnOnce() -> Result<Session, Error> + Send + 'static,
    ) -> Result<Device, Error> {
        let ((report, opened), stop, running) = (oneshot::channel(), self.stop.clone(), self.threads.token());
        let busy_poll = self.busy_poll;
        let serve = async move || {
            let session = match open().await {
                Ok(session) => session.with_busy_poll(busy_poll),
                Err(error) => return drop(report.send(Err(error))),
            };
            let (device, (backend, monitor)) = (session.device(), session.monitor());
            // This thread does nothing else, so the span can stay entered.
            let _span = tracing::info_span!("disk", %device).entered();
            tracing::info!(backend, is_new = session.is_new(), "attached");
            let _ = report.send(Ok((device, backend, monitor)));
            let ended = session.run(CancellationToken::new(), stop).await;
            tracing::info!(?ended, "no longer served");
        };
        let thread = std::thread::Builder::new().name("disk".to_owned()).spawn(move || {
            let _running = running;
            match tokio::runtime::Builder::new_current_thread().enable_all().build() {
                Ok(runtime) => quoin_service::runtime::block_on(&runtime, serve()),
                Err(error) => tracing::error!(%error, "cannot start a runtime"),
            }
        });
        thread.map_err(Error::io("start a thread"))?;
        let (device, backend, monitor) =
            opened.await.map_err(io::Error::other).map_err(Error::io("start a thread"))??;
        let mut monitors = self.monitors.lock();
        monitors.retain(|_, monitor| monitor.strong_count() > 0);
        monitors.insert(backend, monitor);
        Ok(device)
    }
}
