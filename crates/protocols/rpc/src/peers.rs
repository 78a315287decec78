//! The managers that a client may call, and the check of every answer (rule C7).

use crate::headers::Link;
use crate::known::{Known, Untrusted};
use crate::managers::{AddressError, is_unreachable};
use crate::{Connector, explain, known_file, names};
use quoin_api::v1::{History, KnownManagers};
use quoin_disk::Dir;
use quoin_identity::Security;
use quoin_types::identity::Role;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::watch;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};

/// How long a connection attempt may take.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long one call may take before another manager is tried. Does not apply to watch streams.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// How long an answer waits until its history is on the disk.
const SAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// The channels to one address. They connect on first use.
#[derive(Debug)]
pub(crate) struct Peer {
    pub(crate) address: String,
    pub(crate) calls: Channel,
    pub(crate) streams: Channel,
    /// Whether the log says that this one is abandoned.
    is_logged: AtomicBool,
}

impl Peer {
    pub(crate) fn new(address: &str, security: &Security) -> Result<Arc<Self>, AddressError> {
        let endpoint = Endpoint::from_shared(format!("http://{address}"))
            .map_err(|_| AddressError { address: address.to_owned() })?
            .connect_timeout(CONNECT_TIMEOUT)
            .http2_keep_alive_interval(Duration::from_secs(2))
            .keep_alive_timeout(Duration::from_secs(2))
            .keep_alive_while_idle(false);
        let connector =
            Connector { tcp: names::connector(address), security: security.clone(), server: Role::Manager };
        let streams = endpoint.connect_with_connector_lazy(connector.clone());
        let calls = endpoint.timeout(CALL_TIMEOUT).connect_with_connector_lazy(connector);
        Ok(Arc::new(Self { address: address.to_owned(), calls, streams, is_logged: AtomicBool::new(false) }))
    }
}

/// The address that is tried first.
#[derive(Default, Debug)]
pub(crate) struct Preferred {
    first: Mutex<String>,
    /// One that is known to work, if the first is not.
    second: Mutex<String>,
}

impl Preferred {
    /// Empty before the first call.
    pub(crate) fn get(&self) -> String {
        lock(&self.first).clone()
    }

    pub(crate) fn set(&self, address: &str) {
        address.clone_into(&mut lock(&self.first));
    }

    /// Prefers another address, and falls back on the present one.
    pub(crate) fn try_first(&self, address: &str) {
        let former = std::mem::replace(&mut *lock(&self.first), address.to_owned());
        if former != address {
            *lock(&self.second) = former;
        }
    }

    /// Moves on from an address that has failed, unless another call has done that already.
    pub(crate) fn pass(&self, failed: &str, next: &str) {
        let mut address = lock(&self.first);
        if *address == failed {
            next.clone_into(&mut address);
        }
    }
}

/// The configured managers, and those that were learned.
#[derive(Debug)]
pub(crate) struct Peers {
    pub(crate) security: Security,
    known: watch::Sender<Known>,
    /// What is on the disk, for clients that have one.
    saved: Option<watch::Receiver<KnownManagers>>,
    peers: Mutex<Vec<Arc<Peer>>>,
}

impl Peers {
    pub(crate) fn new(configured: &[String], dir: Option<Arc<dyn Dir>>) -> Result<Self, AddressError> {
        let security = Security::default();
        let peers: Vec<_> =
            configured.iter().map(|address| Peer::new(address, &security)).collect::<Result<_, _>>()?;
        if peers.is_empty() {
            return Err(AddressError { address: String::new() });
        }
        let stored = dir.as_deref().map(known_file::load).unwrap_or_default();
        let known = watch::Sender::new(Known::new(stored.clone(), configured));
        let saved = dir.map(|dir| {
            let (sender, saved) = watch::channel(stored.clone());
            let mut news = known.subscribe();
            if !stored.histories.is_empty() && stored.configured != configured {
                news.mark_changed();
            }
            tokio::spawn(known_file::keep(dir, news, sender));
            saved
        });
        let all = Self { security, known, saved, peers: Mutex::new(peers) };
        all.update_peers();
        Ok(all)
    }

    fn update_peers(&self) {
        let mut peers = lock(&self.peers);
        let peer = |address: &String| {
            peers
                .iter()
                .find(|peer| peer.address == *address)
                .cloned()
                .or_else(|| Peer::new(address, &self.security).ok())
        };
        *peers = self.known.borrow().addresses().filter_map(peer).collect();
    }

    /// All managers, in the order in which to try them.
    pub(crate) fn starting_at(&self, preferred: &Preferred) -> Vec<Arc<Peer>> {
        let (mut peers, mut address) = (lock(&self.peers).clone(), lock(&preferred.first));
        match peers.iter().position(|peer| peer.address == *address) {
            Some(first) => peers.rotate_left(first),
            None => address.clone_from(&peers[0].address),
        }
        let second = lock(&preferred.second);
        peers[1..].sort_by_key(|peer| peer.address != *second);
        peers
    }

    pub(crate) fn is_configured(&self, address: &str) -> bool {
        self.known.borrow().is_configured(address)
    }

    pub(crate) fn link(&self, channel: &Channel) -> Link {
        Link::new(channel.clone(), self.history())
    }

    fn history(&self) -> Option<History> {
        self.known.borrow().history().cloned()
    }

    /// Ends when the client follows another history than it does now.
    pub(crate) fn history_changes(&self) -> impl Future<Output = ()> + use<> {
        let followed = |known: &Known| known.history().map(|own| (own.cluster_id.clone(), own.id.clone()));
        let now = followed(&self.known.borrow());
        let mut known = self.known.subscribe();
        async move { drop(known.wait_for(|known| followed(known) != now).await) }
    }

    /// Passes on the result of a call if it counts, and learns from it. Otherwise the manager is unavailable.
    pub(crate) async fn accept<T>(
        &self,
        peer: &Peer,
        link: &Link,
        result: Result<T, Status>,
    ) -> Result<T, Status> {
        let Some(answerer) = link.answerer() else {
            return result.map_err(|status| explain(status, Role::Manager, &peer.address));
        };
        // A manager refuses a stranger before it says who it is.
        if result
            .as_ref()
            .is_err_and(|status| matches!(status.code(), Code::Unauthenticated | Code::PermissionDenied))
        {
            return result;
        }
        let history = answerer.history.as_ref();
        let mut checked = Ok(());
        let is_news = self.known.send_if_modified(|known| {
            checked = known.check(&peer.address, history);
            checked.is_ok() && result.is_ok() && known.learn(answerer.clone())
        });
        if is_news {
            self.update_peers();
        }
        if checked.is_ok() && result.is_ok() {
            self.until_saved(history).await?;
            // A newer history may have answered meanwhile.
            checked = self.known.borrow().check(&peer.address, history);
        }
        let is_abandoned = checked == Err(Untrusted::Abandoned);
        if !peer.is_logged.swap(is_abandoned, Ordering::Relaxed) && is_abandoned {
            tracing::warn!(address = peer.address, "ignoring a cluster manager of an abandoned history");
        }
        match (checked, result) {
            (Err(_), Err(status)) if is_unreachable(&status) => Err(status),
            (Err(why), _) => Err(Status::unavailable(format!("the manager at {} {why}", peer.address))),
            (Ok(()), result) => result,
        }
    }

    /// Nothing is done for a recovered cluster that a restart could leave to the abandoned managers to judge.
    async fn until_saved(&self, history: Option<&History>) -> Result<(), Status> {
        let Some((history, saved)) =
            history.filter(|named| named.began_with_recovery()).zip(self.saved.as_ref())
        else {
            return Ok(());
        };
        let mut saved = saved.clone();
        let is_saved = saved.wait_for(|saved| saved.histories.iter().any(|known| known.id == history.id));
        match tokio::time::timeout(SAVE_TIMEOUT, is_saved).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err(Status::unavailable("cannot write the file `managers` in the data directory")),
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
