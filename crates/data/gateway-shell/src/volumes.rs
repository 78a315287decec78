//! The calls to the cluster managers that clients cause: attaching volumes, and questions about them.

use super::clients::Arriving;
use super::{Gateway, Shell, keys};
use quoin_api::v1;
use quoin_gateway::control::OpenErrorKind::{Denied, Unavailable, Unknown};
use quoin_gateway::control::{AttachFor, AttachStep, Attaching, Description, OpenError, is_read_only};
use quoin_gateway::core::LONG_WAIT_FOR_TURN;
use quoin_gateway::shards::REPORT_MAX;
use quoin_os::clock;
use quoin_rpc::is_unreachable;
use quoin_types::{Moment, SnapshotId, VolumeId};
use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{Mutex, Semaphore};
use tonic::{Code, Status};

/// How long an NBD client's open keeps trying to reach a cluster manager.
const OPEN_MAX: Duration = Duration::from_secs(20);
/// How long an open waits for a turn on a shared volume, or for a rollback.
const TURN_MAX: Duration = Duration::from_secs(15);
/// The pause between attempts.
const TRY_AGAIN: Duration = Duration::from_millis(100);

/// How many requests to attach are in flight. The managers commit them together, and more would only wait there. If more
/// than 20 timed out at once, HTTP/2 would take that for an attack and end the connection.
const CALLS_MAX: usize = 16;
const NO_ANSWER: &str = "no cluster manager answers";

/// The locks on attaching (rule A4).
pub(super) struct Locks {
    by_name: RefCell<HashMap<String, Weak<Mutex<()>>>>,
    calls: Semaphore,
    /// When the managers last answered one of those.
    answered_at: Cell<Option<Moment>>,
}

impl Default for Locks {
    fn default() -> Self {
        Self { by_name: RefCell::default(), calls: Semaphore::new(CALLS_MAX), answered_at: Cell::new(None) }
    }
}

impl Locks {
    /// The reason for a client that has waited in vain, if that is the queue here and not the managers.
    pub(super) fn congestion(&self) -> Option<&'static str> {
        let managers_answer = self.answered_at.get().is_some_and(|at| clock::now().since(at) < OPEN_MAX / 4);
        (managers_answer && self.calls.available_permits() == 0)
            .then_some("the gateway is busy attaching other volumes; try again later")
    }

    fn of(&self, name: String) -> Arc<Mutex<()>> {
        let mut all = self.by_name.borrow_mut();
        if all.len() == all.capacity() {
            // Clients choose the names, so unused ones go before the table grows.
            all.retain(|_, lock| lock.strong_count() > 0);
        }
        let lock = all.get(&name).and_then(Weak::upgrade).unwrap_or_default();
        all.insert(name, Arc::downgrade(&lock));
        lock
    }
}

pub(super) fn open_error(status: &Status) -> OpenError {
    if std::error::Error::source(status).is_some() {
        // It was made here, for a broken connection, and says little more than "http2 error".
        return OpenError::new(Unavailable, format!("{NO_ANSWER} ({})", status.message()));
    }
    let kind = match status.code() {
        Code::NotFound => Unknown,
        _ if is_unreachable(status) => Unavailable,
        _ => Denied,
    };
    OpenError::new(kind, status.message())
}

/// Tries once to attach a client's volume, unless it already is. Only a login can get a redirect instead.
pub(super) async fn attach(
    gateway: &Gateway,
    client: &AttachFor,
    arriving: Option<&Arriving>,
) -> Result<Option<v1::Redirect>, OpenError> {
    let Gateway { shell, shards, .. } = gateway;
    let mut attaching = Attaching::new(client.clone(), arriving);
    let mut step = AttachStep::Ask;
    let mut lock = None;
    let begun = clock::now();
    // The core asks again for requests that wait. Their attempt ends only so that the reason can be logged.
    let wait_max = if matches!(client, AttachFor::Turn(_)) { LONG_WAIT_FOR_TURN } else { TURN_MAX };
    loop {
        step = match step {
            AttachStep::Ask => ask(gateway, attaching.clone(), lock.is_some()).await?,
            AttachStep::Lock(name) => {
                let of_volume = gateway.attaching.of(name).lock_owned().await;
                lock = Some((of_volume, gateway.attaching.calls.acquire().await));
                AttachStep::Ask
            }
            AttachStep::Call(request) => {
                let request = *request;
                let call = shell
                    .managers
                    .agent(async |mut client| Ok(client.attach(request.clone()).await?.into_inner()));
                let reply = call.await.map_err(|status| open_error(&status))?;
                gateway.attaching.answered_at.set(Some(clock::now()));
                super::manager::learn_nodes(shell, &reply.nodes);
                attaching.on_reply(reply)
            }
            AttachStep::Wait(queued) if clock::now().since(begun) >= wait_max => {
                // QEMU does not show why a reconnect has failed.
                if let AttachFor::Export(volume) = client {
                    tracing::warn!(
                        volume,
                        reason = queued.detail,
                        "refusing a client that has waited too long for its volume"
                    );
                }
                let message = format!("this gateway cannot serve the volume yet: {}", queued.detail);
                return Err(OpenError::new(Denied, message));
            }
            AttachStep::Wait(queued) => {
                shards.await_news(&queued).await;
                AttachStep::Ask
            }
            AttachStep::Unwrap(wrapped) => attaching.on_keys(keys::unwrap(shell, &wrapped).await?),
            AttachStep::Start(reply) => {
                let started = shards.ask(shards.place(&reply), move |shell| {
                    shell.event(|core, now| {
                        let connections = &mut *shell.clients.links.borrow_mut();
                        attaching.start(&mut shell.control.borrow_mut(), core, connections, *reply, now)
                    })
                });
                return started.await;
            }
            AttachStep::Done => return Ok(None),
        };
        lock = lock.filter(|_| step.keeps_lock());
    }
}

/// Asks the volume's shard for the next step. One that hangs must not keep the lock for ever.
async fn ask(
    Gateway { shards, .. }: &Gateway,
    attaching: Attaching,
    has_lock: bool,
) -> Result<AttachStep, OpenError> {
    let step = shards.ask(shards.shard_for(attaching.client()), move |shell| {
        attaching.ask(&shell.control.borrow(), &shell.core.borrow(), has_lock)
    });
    let is_late = |_| OpenError::new(Unavailable, "one of the gateway's threads does not answer");
    if has_lock { tokio::time::timeout(REPORT_MAX, step).await.map_err(is_late) } else { Ok(step.await) }
}

/// Describes a volume that is attached.
pub(super) async fn describe(Gateway { shards, .. }: &Gateway, name: &str) -> Result<Description, OpenError> {
    let (shard, name) = (shards.shard_for(&AttachFor::Export(name.to_owned())), name.to_owned());
    shards.ask(shard, move |shell| shell.control.borrow().open(&shell.core.borrow(), &name)).await
}

/// Repeats an attempt while the gateway cannot answer, for as long as an NBD client may wait.
pub(super) async fn patiently<T>(attempt: impl AsyncFn() -> Result<T, OpenError>) -> Result<T, OpenError> {
    let mut obstacle = NO_ANSWER.to_owned();
    let attempts = async {
        loop {
            match attempt().await {
                Err(error) if error.kind == Unavailable => obstacle = error.message,
                result => return result,
            }
            tokio::time::sleep(TRY_AGAIN).await;
        }
    };
    let result = tokio::time::timeout(OPEN_MAX, attempts).await;
    result.map_err(|_| OpenError::new(Unavailable, format!("{obstacle}; try again later")))?
}

/// Attaches a volume for an NBD client, and describes it.
pub(super) async fn open(
    gateway: &Gateway,
    name: &str,
    arriving: &Arriving,
) -> Result<Description, OpenError> {
    let (shell, client) = (&gateway.shell, AttachFor::Export(name.to_owned()));
    match patiently(async || attach(gateway, &client, Some(arriving)).await).await {
        Ok(_) => describe(gateway, name).await,
        Err(error) if error.kind == Denied => {
            let volume = get_by_name(shell, name).await.ok();
            let elsewhere = volume.and_then(|volume| shell.control.borrow().attachment_elsewhere(&volume));
            Err(OpenError { elsewhere, ..error })
        }
        Err(error)
            if error.kind == Unavailable
                && let Some(reason) = gateway.attaching.congestion() =>
        {
            Err(OpenError::new(Unavailable, reason))
        }
        Err(error) => Err(error),
    }
}

/// The ids and names of the volumes that are ready, and that a front end `serves`.
pub(super) async fn list(
    shell: &Shell,
    serves: fn(&v1::Volume) -> bool,
) -> Result<Vec<(VolumeId, String)>, OpenError> {
    let (mut names, request) =
        (Vec::new(), v1::ListVolumesRequest { without_segments: true, ..Default::default() });
    let take = |volume: v1::Volume| {
        if volume.state() == v1::VolumeState::Ready && volume.import.is_none() && serves(&volume) {
            names.push((VolumeId(volume.id), volume.name));
        }
    };
    let listed = shell.managers.each_volume(request, take).await;
    listed.map_err(|status| OpenError::new(Unavailable, status.message()))?;
    Ok(names)
}

/// A volume's size in bytes, and whether it is read-only. Does not attach the volume, because a client that only asks
/// does not use it.
pub(super) async fn info(gateway: &Gateway, name: &str) -> Result<(u64, bool), OpenError> {
    if let Ok(volume) = describe(gateway, name).await {
        return Ok((volume.size_bytes, volume.read_only));
    }
    let volume = get_by_name(&gateway.shell, name).await?;
    match volume.state() {
        v1::VolumeState::Ready => Ok((volume.size_bytes, is_read_only(&volume, &gateway.shell.config.id))),
        _ => Err(OpenError::new(Denied, "the volume is being created or deleted")),
    }
}

/// The snapshots of a volume that clients can compare with. Without `with_snapshots`, only checks that the volume
/// exists.
pub(super) async fn snapshots(
    gateway: &Gateway,
    name: &str,
    with_snapshots: bool,
) -> Result<Vec<(String, SnapshotId)>, OpenError> {
    if !with_snapshots && describe(gateway, name).await.is_ok() {
        return Ok(Vec::new());
    }
    let volume = get_by_name(&gateway.shell, name).await?;
    let ready = volume.snapshots.into_iter().filter(|one| one.state() == v1::SnapshotState::Ready);
    Ok(ready.map(|snapshot| (snapshot.name, SnapshotId(snapshot.id))).collect())
}

/// Asks the cluster managers for a volume's name.
pub(super) async fn name_of(shell: &Shell, volume: v1::VolumeRef) -> Result<String, OpenError> {
    Ok(get(shell, v1::GetVolumeRequest { name: String::new(), volume: Some(volume) }).await?.name)
}

async fn get_by_name(shell: &Shell, name: &str) -> Result<v1::Volume, OpenError> {
    let name = quoin_types::import_name::split(name).0.to_owned();
    get(shell, v1::GetVolumeRequest { name, volume: None }).await
}

async fn get(shell: &Shell, request: v1::GetVolumeRequest) -> Result<v1::Volume, OpenError> {
    let call =
        shell.managers.cluster(async |mut client| Ok(client.get_volume(request.clone()).await?.into_inner()));
    call.await.map_err(|status| open_error(&status))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_open_that_gives_up_names_its_last_obstacle() {
        let refused = patiently::<()>(async || Err(OpenError::new(Unavailable, "a thread hangs"))).await;
        assert_eq!(refused.unwrap_err().message, "a thread hangs; try again later");

        let unanswered = patiently::<()>(async || std::future::pending().await).await;
        assert_eq!(unanswered.unwrap_err().message, "no cluster manager answers; try again later");
    }
}
