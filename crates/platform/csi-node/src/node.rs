//! What all calls share, and how they wait and fail.

use crate::Config;
use parking_lot::Mutex;
use quoin_attach::daemon::{self, Cause, Refusal};
use quoin_attach::device::{Attached, Places};
use quoin_attach::{Error, State, Tools};
use quoin_csi::VolumeHandle;
use quoin_rpc::Managers;
use quoin_types::in_use::InUse;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::Instant;
use tonic::{Code, Result, Status};

/// How long a call waits for the daemon or the gateway. Kubelet waits longer, so users see our reason, not a timeout.
const WAIT_MAX: Duration = Duration::from_secs(20);
const LOOK_AGAIN: Duration = Duration::from_millis(100);
/// How long the managers or the daemon may take for an answer that one can do without.
const GLANCE_MAX: Duration = Duration::from_secs(3);

pub(crate) struct Node {
    pub(crate) config: Config,
    pub(crate) managers: Managers,
    pub(crate) places: Places,
    /// Why volumes could not be staged, by id. Only for reports of health.
    pub(crate) failures: Mutex<BTreeMap<String, String>>,
    /// Held while a volume's filesystem is asked something, by id.
    pub(crate) asking: Mutex<InUse<tokio::sync::Mutex<()>>>,
}

impl Node {
    pub(crate) fn new(managers: Managers, config: Config) -> Self {
        Self {
            config,
            managers,
            places: Places::default(),
            failures: Mutex::default(),
            asking: Mutex::default(),
        }
    }

    /// Waits for former plugins, and for the programs that they have left running.
    pub(crate) fn lock(&self, handle: VolumeHandle) -> Result<Tools> {
        Tools::lock(&self.places.run, &handle.to_string()).map_err(failed)
    }
}

pub(crate) fn require_nbd() -> Result<()> {
    let message = "this node's kernel has no NBD client: run `modprobe nbd` there (Talos: add nbd to \
                   machine.kernel.modules), then restart its node plugin";
    if Path::new("/sys/module/nbd").exists() { Ok(()) } else { Err(Status::failed_precondition(message)) }
}

/// Waits for a future on a call's own thread.
pub(crate) fn wait<T>(future: impl Future<Output = T>) -> T {
    Handle::current().block_on(future)
}

/// Gives up on an answer after a short time.
pub(crate) async fn glance<T>(answer: impl Future<Output = Result<T>>) -> Result<T> {
    let answer = tokio::time::timeout(GLANCE_MAX, answer).await;
    answer.map_err(|_| Status::unavailable(format!("no answer within {} s", GLANCE_MAX.as_secs())))?
}

/// Repeats an attempt for a while, as long as it is `UNAVAILABLE`. Every error doubles kubelet's pause.
pub(crate) fn patiently<T>(mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    let deadline = Instant::now() + WAIT_MAX;
    loop {
        match attempt() {
            Err(status) if status.code() == Code::Unavailable && Instant::now() < deadline => {
                wait(tokio::time::sleep(LOOK_AGAIN));
            }
            done => return done,
        }
    }
}

/// The state of a device, which is served afterwards unless it has failed.
pub(crate) fn state(attached: &Attached) -> Result<State> {
    wait(daemon::take_over(&attached.backend)).map_err(refused)
}

pub(crate) async fn states() -> Result<BTreeMap<String, State>> {
    glance(async { daemon::states().await.map_err(refused) }).await
}

pub(crate) fn refused(refusal: Refusal) -> Status {
    let code = match refusal.cause {
        Cause::NoDaemon | Cause::Unavailable | Cause::InUse => Code::Unavailable,
        Cause::NotFound => Code::NotFound,
        Cause::Other => Code::Internal,
    };
    Status::new(code, refusal.message)
}

#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
pub(crate) fn failed(error: Error) -> Status {
    match error {
        Error::MountInUse(_) | Error::NoProgram { .. } => Status::failed_precondition(error.to_string()),
        _ => Status::internal(error.to_string()),
    }
}

pub(crate) fn cannot(verb: &str, path: &Path) -> impl FnOnce(std::io::Error) -> Status {
    move |error| Status::internal(format!("cannot {verb} {}: {error}", path.display()))
}
