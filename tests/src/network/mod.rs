//! A network that fails on demand: TCP proxies between processes, which control each direction of each link by itself.
//!
//! They keep TCP's promises: bytes arrive complete and in order, perhaps late, or never. A link that *holds* looks like
//! a silent partition to both ends: nothing arrives, and neither end is told. When it heals, everything that was sent
//! meanwhile arrives, however late, even on connections that one end has closed since.
//!
//! A link is named by the process that connects and the one that it connects to. The proxies recognize callers by their
//! pids, since `/proc` shows which process has a connection.

mod caller;
mod pump;

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::{Builder, Handle};
use tokio::sync::{oneshot, watch};

/// What one direction of a link does with bytes.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Way {
    /// Lets them through.
    #[default]
    Pass,
    /// Lets them through after this time.
    Delay(Duration),
    /// Lets through this many per second.
    Rate(u32),
    /// Keeps them silently until the rule changes.
    Hold,
}

/// What a link does.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Link {
    /// From the process that connected.
    pub there: Way,
    /// To the process that connected.
    pub back: Way,
}

impl Link {
    /// Nothing gets through in either direction.
    pub const PARTITION: Link = Link { there: Way::Hold, back: Way::Hold };
    /// Requests arrive, but answers do not.
    pub const NO_ANSWERS: Link = Link { there: Way::Pass, back: Way::Hold };
    /// Answers arrive, but requests do not.
    pub const NO_REQUESTS: Link = Link { there: Way::Hold, back: Way::Pass };

    /// Delays each direction by half of this time.
    pub fn round_trip(time: Duration) -> Link {
        Link { there: Way::Delay(time / 2), back: Way::Delay(time / 2) }
    }
}

/// The names of the two processes: the one that connects, and the other.
type Ends = (String, String);

/// The rules of all links, and the names of the callers.
#[derive(Clone, Default, Debug)]
struct Rules {
    links: BTreeMap<Ends, Link>,
    /// How often the connections of a link were cut.
    cuts: BTreeMap<Ends, u64>,
    /// The names of the callers, by pid.
    callers: BTreeMap<u32, String>,
    /// Bytes to look for, and how many pieces of the traffic have contained them.
    search: Option<(Vec<u8>, Arc<AtomicU64>)>,
}

/// The proxies, which run in a thread of their own. Dropping this closes all connections.
pub struct Network {
    /// Where new proxies listen.
    ip: Mutex<Ipv4Addr>,
    rules: Arc<watch::Sender<Rules>>,
    runtime: Handle,
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Network {
    /// Starts without a proxy.
    pub fn start() -> Self {
        let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime");
        let (stop, stopped) = oneshot::channel();
        let handle = runtime.handle().clone();
        let thread = std::thread::spawn(move || {
            // An error means that the sender is gone. Remaining tasks end with the runtime.
            let _ = runtime.block_on(stopped);
        });
        let rules = Arc::new(watch::Sender::new(Rules::default()));
        Self {
            ip: Mutex::new(Ipv4Addr::LOCALHOST),
            rules,
            runtime: handle,
            stop: Some(stop),
            thread: Some(thread),
        }
    }

    /// Gives later proxies another address than their callers have, so that these take them for another machine.
    pub fn seem_remote(&self) {
        *self.ip.lock().expect("a lock") = Ipv4Addr::new(127, 0, 0, 2);
    }

    /// Starts a proxy for the process that listens at `target`, and returns the proxy's address.
    #[track_caller]
    pub fn proxy(&self, name: &str, target: SocketAddr) -> SocketAddr {
        let listener =
            std::net::TcpListener::bind((*self.ip.lock().expect("a lock"), 0)).expect("a free port");
        listener.set_nonblocking(true).expect("a socket");
        let address = listener.local_addr().expect("bound");
        let (rules, name) = (self.rules.clone(), name.to_owned());
        self.runtime.spawn(async move {
            let listener = TcpListener::from_std(listener).expect("a socket");
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve(stream, name.clone(), target, rules.clone()));
            }
        });
        address
    }

    /// Gives a process its name.
    pub fn call(&self, name: &str, pid: u32) {
        self.rules.send_modify(|rules| {
            rules.callers.insert(pid, name.to_owned());
        });
    }

    /// Sets what a link does from now on, also with data that is already on its way.
    pub fn set(&self, from: &str, to: &str, link: Link) {
        self.rules.send_modify(|rules| {
            rules.links.insert((from.to_owned(), to.to_owned()), link);
        });
    }

    /// Looks for these bytes on all links from now on. The result counts the pieces of traffic that contain them.
    pub fn search(&self, bytes: &[u8]) -> Arc<AtomicU64> {
        let found = Arc::<AtomicU64>::default();
        self.rules.send_modify(|rules| rules.search = Some((bytes.to_vec(), found.clone())));
        found
    }

    /// Lets all links pass everything again.
    pub fn heal(&self) {
        self.rules.send_modify(|rules| rules.links.clear());
    }

    /// Resets all connections of a link. New ones may be made.
    pub fn cut(&self, from: &str, to: &str) {
        self.rules.send_modify(|rules| {
            *rules.cuts.entry((from.to_owned(), to.to_owned())).or_default() += 1;
        });
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        drop(self.stop.take());
        if let Some(thread) = self.thread.take() {
            // If the thread panicked, its message was shown, and the test has seen broken connections.
            let _ = thread.join();
        }
    }
}

/// Handles one connection until it ends.
async fn serve(near: TcpStream, to: String, target: SocketAddr, rules: Arc<watch::Sender<Rules>>) {
    let Some(from) = caller::of(&near, &rules).await else { return };
    let ends = (from, to);
    let mut watched = rules.subscribe();
    let cuts = |rules: &Rules| rules.cuts.get(&ends).copied().unwrap_or_default();
    let cuts_before = cuts(&watched.borrow());
    let cut = async { watched.wait_for(|rules| cuts(rules) > cuts_before).await.is_ok() };
    let is_broken = tokio::select! {
        result = carry(&near, &ends, target, &rules) => result.is_err(),
        cut = cut => cut,
    };
    // An orderly end has already been passed on. Anything else is a reset.
    if is_broken {
        let _ = near.set_zero_linger();
    }
}

async fn carry(
    near: &TcpStream,
    ends: &Ends,
    target: SocketAddr,
    rules: &watch::Sender<Rules>,
) -> io::Result<()> {
    let link = |rules: &Rules| rules.links.get(ends).copied().unwrap_or_default();
    // No connection can be made through a partition.
    let through = |rules: &Rules| link(rules).there != Way::Hold && link(rules).back != Way::Hold;
    rules.subscribe().wait_for(|rules| through(rules)).await.map_err(io::Error::other)?;
    let far = TcpStream::connect(target).await?;
    near.set_nodelay(true)?;
    far.set_nodelay(true)?;
    let there = pump::run(near, &far, rules.subscribe(), |rules| link(rules).there);
    let back = pump::run(&far, near, rules.subscribe(), |rules| link(rules).back);
    tokio::try_join!(there, back).map(drop)
}
