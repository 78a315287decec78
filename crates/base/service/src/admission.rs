//! Decides which connections a port accepts: limits their number, in total and for each address.
//!
//! A *stranger* is a connection that has not said what it wants: it has not chosen a volume, sent its hello, or made a
//! call. It costs its client nothing. So at a limit, the oldest stranger is closed to make room for a new connection,
//! or else the one that has been idle between calls for longest. The new one is refused only if there is neither. That
//! way neither half-open connections nor slow handshakes can keep anybody out, and no busy connection is displaced.

use quoin_types::collections::HashMap;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// How many displaced connections may still be open. Their descriptors are not part of any limit.
const CLOSING_MAX: usize = 16;

/// How many connections a port may have.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// In total.
    pub connections_max: usize,
    /// From one IP address.
    pub per_address_max: usize,
    /// Of strangers.
    pub strangers_max: usize,
}

impl Limits {
    /// A limit on the total only.
    pub fn of(connections_max: usize) -> Self {
        Self { connections_max, per_address_max: usize::MAX, strangers_max: usize::MAX }
    }
}

/// Why a connection is not admitted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Refused {
    /// [`Limits::connections_max`] is reached.
    Full,
    /// [`Limits::per_address_max`] is reached.
    AddressFull,
}

/// The limits, and the connections that were admitted.
pub struct Admission {
    limits: Limits,
    admitted: Mutex<Admitted>,
    /// Notified when a displaced connection has closed.
    closed: Notify,
}

#[derive(Default)]
struct Admitted {
    /// Gives connections their numbers, and idle ones their order.
    counter: u64,
    count: usize,
    /// The displaced connections whose tasks have not ended yet.
    closing: usize,
    from: HashMap<IpAddr, usize>,
    /// By number, so the oldest is first.
    strangers: BTreeMap<u64, Displaceable>,
    /// The one that has been idle for longest is first.
    idle: BTreeMap<u64, Displaceable>,
    /// The connections that have made a call, by number.
    callers: HashMap<u64, Caller>,
}

#[derive(Default)]
struct Caller {
    under_way: usize,
    /// Its key among the idle ones, while no call is in flight.
    idle_key: u64,
}

struct Displaceable {
    address: Option<IpAddr>,
    displaced: CancellationToken,
}

/// Held by an admitted connection. Dropping it makes room for another one.
pub struct Permit {
    admission: Arc<Admission>,
    number: u64,
    address: Option<IpAddr>,
    displaced: CancellationToken,
}

/// A call in flight, which keeps its connection from being displaced.
pub struct Call(Arc<Permit>);

impl Admission {
    /// For a port without connections.
    pub fn new(limits: Limits) -> Arc<Self> {
        Arc::new(Self { limits, admitted: Mutex::default(), closed: Notify::new() })
    }

    /// Waits until another connection may be accepted. In a flood, accepting is faster than closing what was displaced,
    /// and would use up the process's descriptors.
    pub async fn until_ready(&self) {
        loop {
            let closed = self.closed.notified();
            if self.admitted().closing < CLOSING_MAX {
                return;
            }
            closed.await;
        }
    }

    /// Admits a connection as a stranger, if necessary in place of another one.
    ///
    /// # Errors
    /// A limit is reached, and no connection can be displaced.
    pub fn admit(self: &Arc<Self>, address: Option<IpAddr>) -> Result<Permit, Refused> {
        let mut admitted = self.admitted();
        if let Some(address) = address
            && admitted.from.get(&address).is_some_and(|count| *count >= self.limits.per_address_max)
            && !admitted.displace(|other| other.address == Some(address))
        {
            return Err(Refused::AddressFull);
        }
        let is_full = admitted.count >= self.limits.connections_max
            || admitted.strangers.len() >= self.limits.strangers_max;
        if is_full && !admitted.displace(|_| true) {
            return Err(Refused::Full);
        }
        admitted.count += 1;
        if let Some(address) = address {
            *admitted.from.entry(address).or_default() += 1;
        }
        let number = admitted.next();
        let permit = Permit { admission: self.clone(), number, address, displaced: CancellationToken::new() };
        permit.offer(&mut admitted.strangers, number);
        Ok(permit)
    }

    fn admitted(&self) -> MutexGuard<'_, Admitted> {
        self.admitted.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Admitted {
    fn next(&mut self) -> u64 {
        self.counter += 1;
        self.counter
    }

    /// Displaces the first matching connection. It no longer counts, and its task ends by itself.
    fn displace(&mut self, fits: impl Fn(&Displaceable) -> bool) -> bool {
        let first_of =
            |list: &mut BTreeMap<u64, Displaceable>| list.extract_if(.., |_, one| fits(one)).next();
        let Some((_, one)) = first_of(&mut self.strangers).or_else(|| first_of(&mut self.idle)) else {
            return false;
        };
        one.displaced.cancel();
        self.closing += 1;
        self.left(one.address);
        true
    }

    fn left(&mut self, address: Option<IpAddr>) {
        self.count -= 1;
        if let Some(address) = address
            && let Some(count) = self.from.get_mut(&address)
        {
            *count -= 1;
            if *count == 0 {
                self.from.remove(&address);
            }
        }
    }
}

impl Permit {
    /// Sets whether the connection is a stranger. One that waits for this process does not count as one meanwhile.
    pub fn set_stranger(&self, is_stranger: bool) {
        let strangers = &mut self.admission.admitted().strangers;
        if is_stranger {
            self.offer(strangers, self.number);
        } else {
            strangers.remove(&self.number);
        }
    }

    /// Whether it is a stranger that has not been displaced.
    pub fn is_stranger(&self) -> bool {
        self.admission.admitted().strangers.contains_key(&self.number)
    }

    /// Counts a call until the result is dropped. The connection is no longer a stranger.
    pub fn begin_call(self: &Arc<Self>) -> Call {
        let Admitted { strangers, idle, callers, .. } = &mut *self.admission.admitted();
        let caller = callers.entry(self.number).or_default();
        caller.under_way += 1;
        idle.remove(&caller.idle_key);
        strangers.remove(&self.number);
        Call(self.clone())
    }

    /// Waits until the connection is displaced.
    pub async fn displaced(&self) {
        self.displaced.cancelled().await;
    }

    /// Adds it to a list of connections that may be displaced.
    fn offer(&self, list: &mut BTreeMap<u64, Displaceable>, key: u64) {
        if !self.displaced.is_cancelled() {
            list.insert(key, Displaceable { address: self.address, displaced: self.displaced.clone() });
        }
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        let mut admitted = self.0.admission.admitted();
        let key = admitted.next();
        let Some(caller) = admitted.callers.get_mut(&self.0.number) else { return };
        caller.under_way -= 1;
        if caller.under_way == 0 {
            caller.idle_key = key;
            self.0.offer(&mut admitted.idle, key);
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut admitted = self.admission.admitted();
        if let Some(caller) = admitted.callers.remove(&self.number) {
            admitted.idle.remove(&caller.idle_key);
        }
        if self.displaced.is_cancelled() {
            admitted.closing -= 1;
            self.admission.closed.notify_waiters();
        } else {
            admitted.strangers.remove(&self.number);
            admitted.left(self.address);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn admission(connections_max: usize, per_address_max: usize) -> Arc<Admission> {
        Admission::new(Limits { per_address_max, ..Limits::of(connections_max) })
    }

    fn address(last: u8) -> Option<IpAddr> {
        Some(IpAddr::from([192, 0, 2, last]))
    }

    #[test]
    fn only_the_oldest_stranger_makes_room() {
        let admission = admission(3, 3);
        let client = admission.admit(address(1)).unwrap();
        client.set_stranger(false);
        let (first, second) = (admission.admit(address(2)).unwrap(), admission.admit(address(3)).unwrap());
        let third = admission.admit(address(4)).unwrap();
        assert!(first.displaced.is_cancelled() && !second.displaced.is_cancelled());
        second.set_stranger(false);
        third.set_stranger(false);
        assert_eq!(admission.admit(address(5)).err(), Some(Refused::Full));
        drop(first);
        assert_eq!(admission.admit(address(5)).err(), Some(Refused::Full), "its place was already taken");
        drop(second);
        assert!(admission.admit(address(5)).is_ok());
    }

    #[test]
    fn each_address_has_its_own_limit_and_unix_clients_have_none() {
        let admission = admission(10, 2);
        let permits = [admission.admit(address(1)).unwrap(), admission.admit(address(1)).unwrap()];
        let elsewhere = admission.admit(address(2)).unwrap();
        permits[1].set_stranger(false);
        let third = admission.admit(address(1)).unwrap();
        assert!(permits[0].displaced.is_cancelled() && !elsewhere.displaced.is_cancelled());
        third.set_stranger(false);
        assert_eq!(admission.admit(address(1)).err(), Some(Refused::AddressFull));
        let local: Vec<_> = (0..3).map(|_| admission.admit(None).unwrap()).collect();
        drop((local, permits, third, elsewhere));
        let admitted = admission.admitted();
        assert_eq!((admitted.count, admitted.from.len(), admitted.strangers.len()), (0, 0, 0));
    }

    #[test]
    fn a_displaced_connection_does_not_return_by_choosing_late() {
        let admission = admission(1, 1);
        let first = admission.admit(None).unwrap();
        let second = admission.admit(None).unwrap();
        first.set_stranger(true);
        first.set_stranger(false);
        drop(first);
        assert_eq!(admission.admitted().count, 1);
        second.set_stranger(false);
        assert_eq!(admission.admit(None).err(), Some(Refused::Full));
    }

    #[test]
    fn nobody_is_accepted_while_many_displaced_connections_are_still_open() {
        let admission = admission(1, 1);
        let mut permits: Vec<Permit> = (0..=CLOSING_MAX).map(|_| admission.admit(None).unwrap()).collect();
        let mut ready = std::pin::pin!(admission.until_ready());
        let mut context = std::task::Context::from_waker(std::task::Waker::noop());
        assert!(ready.as_mut().poll(&mut context).is_pending());
        permits.remove(0);
        assert!(ready.poll(&mut context).is_ready());
    }

    #[test]
    fn strangers_have_a_limit_of_their_own() {
        let admission = Admission::new(Limits { strangers_max: 2, ..Limits::of(10) });
        let permits: Vec<Permit> = (0..5).map(|_| admission.admit(None).unwrap()).collect();
        let displaced: Vec<bool> = permits.iter().map(|permit| permit.displaced.is_cancelled()).collect();
        assert_eq!(displaced, [true, true, true, false, false]);
    }

    #[test]
    fn strangers_go_first_then_the_longest_idle_and_never_one_with_a_call() {
        let admission = admission(4, 4);
        let [busy, recent, idle, stranger] = [(); 4].map(|()| Arc::new(admission.admit(None).unwrap()));
        let _watch = busy.begin_call();
        [&busy, &recent, &idle, &recent].into_iter().for_each(|permit| drop(permit.begin_call()));
        let mut calls = Vec::new();
        for next in [&stranger, &idle, &recent] {
            assert!(!next.displaced.is_cancelled());
            calls.push(Arc::new(admission.admit(None).unwrap()).begin_call());
            assert!(next.displaced.is_cancelled());
        }
        assert_eq!(admission.admit(None).err(), Some(Refused::Full));
    }
}
