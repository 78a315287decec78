//! Finds the address of a cluster manager by its host name, also while the DNS is down.
//!
//! The DNS server may die with the same machine as the leader. So every name is looked up before it is needed and again
//! from time to time, and the last answer stands in for one that fails or is late.

use futures_util::future::BoxFuture;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::dns::Name;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use std::{io, vec};
use tokio::sync::watch;
use tonic::codegen::Service;

/// How long a connection waits for a new answer before it uses the last one.
const ANSWER_MAX: Duration = Duration::from_millis(200);
/// The pause between two lookups that nobody waits for, and the same after one has failed.
const REFRESH_AFTER: Duration = Duration::from_secs(60);
const RETRY_AFTER: Duration = Duration::from_secs(5);

type Lookup = dyn Fn() -> io::Result<Vec<SocketAddr>> + Send + Sync;

/// A connector for one `host:port`, whose name is looked up at once. Must be called within a tokio runtime.
pub fn connector(address: &str) -> HttpConnector<Resolver> {
    let name = address.to_owned();
    let resolver = Resolver::new(move || name.to_socket_addrs().map(Iterator::collect));
    if address.parse::<SocketAddr>().is_err() {
        resolver.keep_fresh();
    }
    let mut connector = HttpConnector::new_with_resolver(resolver);
    connector.set_nodelay(true);
    connector
}

/// Knows the addresses of one host. Cheap to clone.
#[derive(Clone)]
pub struct Resolver(Arc<Host>);

struct Host {
    lookup: Box<Lookup>,
    known: watch::Sender<Known>,
}

#[derive(Default)]
struct Known {
    addresses: Vec<SocketAddr>,
    is_asking: bool,
    /// Why the last lookup has failed.
    error: Option<String>,
}

impl Resolver {
    fn new(lookup: impl Fn() -> io::Result<Vec<SocketAddr>> + Send + Sync + 'static) -> Self {
        Self(Arc::new(Host { lookup: Box::new(lookup), known: watch::Sender::default() }))
    }

    /// Looks the name up now, and for as long as anybody has this resolver.
    fn keep_fresh(&self) {
        let host = Arc::downgrade(&self.0);
        tokio::spawn(async move {
            while let Some(host) = host.upgrade() {
                Self(host.clone()).look_up().await;
                let pause = if host.known.borrow().error.is_some() { RETRY_AFTER } else { REFRESH_AFTER };
                drop(host);
                tokio::time::sleep(pause).await;
            }
        });
    }

    /// Waits for the lookup that is in progress, or for a new one. It has a thread of its own, because a runtime would
    /// wait for it before the program could exit.
    async fn look_up(&self) {
        let (host, mut known) = (self.0.clone(), self.0.known.subscribe());
        if host.known.send_if_modified(|known| !std::mem::replace(&mut known.is_asking, true)) {
            let thread = std::thread::Builder::new().name("dns".to_owned());
            if let Err(error) = thread.spawn(move || host.note((host.lookup)())) {
                self.0.note(Err(error));
            }
        }
        let _ = known.wait_for(|known| !known.is_asking).await;
    }

    async fn addresses(self) -> io::Result<Vec<SocketAddr>> {
        let is_known = !self.0.known.borrow().addresses.is_empty();
        let patience = if is_known { ANSWER_MAX } else { Duration::MAX };
        let _ = tokio::time::timeout(patience, self.look_up()).await;
        match &*self.0.known.borrow() {
            Known { addresses, error: Some(error), .. } if addresses.is_empty() => {
                Err(io::Error::other(error.clone()))
            }
            known => Ok(known.addresses.clone()),
        }
    }
}

impl Host {
    fn note(&self, answer: io::Result<Vec<SocketAddr>>) {
        self.known.send_modify(|known| {
            known.is_asking = false;
            known.error =
                answer.map(|addresses| known.addresses = addresses).err().map(|error| error.to_string());
        });
    }
}

impl Service<Name> for Resolver {
    type Response = vec::IntoIter<SocketAddr>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Name) -> Self::Future {
        let resolver = self.clone();
        Box::pin(async { resolver.addresses().await.map(Vec::into_iter) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::{Mutex, mpsc};

    #[tokio::test]
    async fn an_early_answer_stands_in_until_the_dns_is_back() {
        let (server, answers) = mpsc::channel();
        let answers = Mutex::new(answers);
        let resolver = Resolver::new(move || answers.lock().unwrap().recv().unwrap());
        let [first, moved] = ["10.0.0.1:1", "10.0.0.2:1"].map(|address| vec![address.parse().unwrap()]);
        server.send(Err(io::Error::other("no such name"))).unwrap();
        assert_eq!(resolver.clone().addresses().await.unwrap_err().to_string(), "no such name");

        server.send(Ok(first.clone())).unwrap();
        resolver.keep_fresh();
        let mut known = resolver.0.known.subscribe();
        drop(known.wait_for(|known| known.addresses == first).await);
        server.send(Err(io::Error::other("refused"))).unwrap();
        for failure in ["refuses", "hangs"] {
            assert_eq!(resolver.clone().addresses().await.unwrap(), first, "the server {failure}");
        }
        server.send(Ok(moved.clone())).unwrap();
        drop(known.wait_for(|known| known.addresses == moved).await);
    }
}
