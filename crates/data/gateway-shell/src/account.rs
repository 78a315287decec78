//! Admits clients' requests, and accounts for the memory that clients make the gateway hold: incomplete requests,
//! answers to reads in flight, and answers that are not fetched.
//!
//! Each client may have a number of requests in flight and hold a share of the memory, and all together a total. No
//! client may hold more than half of what is left of the total, so there is always some left for the small requests of
//! others. When half of the total is held, or a client has to wait for it, clients that hold memory and make no
//! progress are disconnected.
//!
//! Writes in flight are limited by the core instead, because they wait for storage nodes and not for clients.
//!
//! A client with a command window sends data that cannot be refused. That is counted apart, as *kept*, so that it
//! never holds up the reads that it waits behind. Its target keeps that within the same total.

use crate::config::ClientLimits;
use quoin_gateway::core::ANSWER_BYTES_MIN;
use quoin_gateway::iscsi::{Kept, Room};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// While memory is short, a client that holds some is disconnected if it moves fewer bytes than this between two
/// checks.
const PROGRESS_BYTES_MIN: u64 = 64 * 1024;
/// Incomplete requests up to this size are not counted, and may always be received.
const SMALL_REQUEST_BYTES_MAX: usize = 128 * 1024;
/// Unsent answers up to this size never stop a client's socket from being read.
const UNSENT_BYTES_SMALL: usize = 256 * 1024;

/// The accounts of all clients of a shard, and what they may hold together.
pub(super) struct Accounts {
    requests_max: usize,
    share_bytes: usize,
    total_bytes: Cell<usize>,
    held: Cell<usize>,
    kept: Cell<Kept>,
    /// How many clients wait for memory that others hold.
    blocked: Cell<usize>,
    next: Cell<u64>,
    open: RefCell<BTreeMap<u64, Rc<State>>>,
    freed: Notify,
}

#[derive(Default)]
struct State {
    /// Bytes of answers to reads in flight.
    promised: Cell<usize>,
    /// Bytes of answers that the socket has not taken.
    unsent: Cell<usize>,
    /// Bytes of an incomplete request.
    unread: Cell<usize>,
    /// The memory for a command window and its data, and whether some of that is incomplete.
    kept: Cell<Kept>,
    keeps_incomplete: Cell<bool>,
    /// All bytes received and sent so far.
    moved: Cell<u64>,
    moved_at_last_check: Cell<u64>,
    /// For how many more checks an incomplete request does not count against the client.
    excused_checks: Cell<u8>,
    evict: CancellationToken,
}

/// What one client has in flight, and the memory that it holds. Dropping it gives everything back.
pub(super) struct Account {
    accounts: Rc<Accounts>,
    number: u64,
    state: Rc<State>,
    requests: Cell<usize>,
    answered: Notify,
}

impl Accounts {
    pub(super) fn new(limits: &ClientLimits) -> Rc<Self> {
        Rc::new(Self {
            requests_max: limits.client_requests_max,
            share_bytes: limits.client_memory_bytes_max,
            total_bytes: Cell::new(limits.clients_memory_bytes_max),
            held: Cell::new(0),
            kept: Cell::default(),
            blocked: Cell::new(0),
            next: Cell::new(0),
            open: RefCell::default(),
            freed: Notify::new(),
        })
    }

    pub(super) fn open(self: &Rc<Self>) -> Account {
        let number = self.next.get();
        self.next.set(number + 1);
        let state = Rc::new(State::default());
        self.open.borrow_mut().insert(number, state.clone());
        Account { accounts: self.clone(), number, state, requests: Cell::new(0), answered: Notify::new() }
    }

    /// Lowers the total, because another shard gets a part of it. What is held stays, and new requests wait.
    pub(super) fn set_total(&self, bytes: usize) {
        self.total_bytes.set(bytes);
    }

    /// How many bytes are held for all clients.
    pub(super) fn held(&self) -> usize {
        self.held.get() + self.kept.get().data_bytes()
    }

    /// How many bytes are left of the total.
    fn free(&self) -> usize {
        self.total_bytes.get().saturating_sub(self.held())
    }

    /// The limits of each client with a command window.
    pub(super) fn room_of_sessions(&self) -> Room {
        let (commands, share_bytes) = (self.requests_max, self.share_bytes);
        Room { commands, share_bytes, pool_bytes: self.total_bytes.get() / 2, all: self.kept.get() }
    }

    /// Waits for a condition that comes true when memory is given back.
    pub(super) async fn until(&self, condition: impl Fn() -> bool) {
        while !condition() {
            self.freed.notified().await;
        }
    }

    /// Checks which clients have made progress since the last check. If memory is short, disconnects the others and
    /// returns their number.
    pub(super) fn evict_stalled(&self) -> usize {
        let is_short = self.held() > self.total_bytes.get() / 2 || self.blocked.get() > 0;
        let mut count = 0;
        for state in self.open.borrow().values() {
            let moved = state.moved.get();
            let progress = moved - state.moved_at_last_check.replace(moved);
            let is_excused = state.excused_checks.replace(state.excused_checks.get().saturating_sub(1)) > 0;
            let is_incomplete = state.unread.get() > 0 || state.keeps_incomplete.get();
            let waits_for_client = state.unsent.get() > 0 || is_incomplete && !is_excused;
            if is_short && waits_for_client && progress < PROGRESS_BYTES_MIN && !state.evict.is_cancelled() {
                state.evict.cancel();
                count += 1;
            }
        }
        count
    }
}

impl State {
    fn held(&self) -> usize {
        self.promised.get() + self.unsent.get() + self.unread.get()
    }
}

impl Account {
    /// Whether another request may be taken. One that already got room is always taken, because it could not arrive
    /// completely otherwise.
    pub(super) fn may_take(&self) -> bool {
        self.state.unread.get() > 0 || self.has_room(ANSWER_BYTES_MIN)
    }

    /// Begins a request that has arrived completely, unless there is no room for its answer. Only reads and block
    /// status need much; all other requests may begin once they are taken.
    pub(super) fn begin(&self, answer_bytes: usize) -> bool {
        self.unread(0);
        let may_begin = answer_bytes <= ANSWER_BYTES_MIN || self.has_room(answer_bytes);
        if may_begin {
            self.promise(answer_bytes);
        }
        may_begin
    }

    /// The answer to a request has moved to the queue, which now has `unsent` bytes.
    pub(super) fn answered(&self, answer_bytes: usize, unsent: usize) {
        self.change(|state| &state.promised, self.state.promised.get() - answer_bytes);
        self.change(|state| &state.unsent, unsent);
        self.requests.set(self.requests.get() - 1);
        self.answered.notify_one();
    }

    /// Whether any request is in flight.
    pub(super) fn is_busy(&self) -> bool {
        self.requests.get() > 0
    }

    /// The volume's limits hold requests back. The gateway may not take the rest of an incomplete one until the client's
    /// earlier ones are answered, which may be just before the check after the next.
    pub(super) fn excuse(&self) {
        if self.is_busy() {
            self.state.excused_checks.set(2);
        }
    }

    /// Whether as many requests as allowed are in flight.
    pub(super) fn is_full(&self) -> bool {
        self.requests.get() >= self.accounts.requests_max
    }

    /// Whether a queue of this length is more than the client may leave unread.
    pub(super) fn is_congested(&self, unsent: usize) -> bool {
        unsent > UNSENT_BYTES_SMALL && unsent > self.accounts.share_bytes.min(self.accounts.free())
    }

    /// This much is kept for a client with a command window.
    pub(super) fn keep(&self, kept: Kept, is_incomplete: bool) {
        let (all, before) = (&self.accounts, self.state.kept.replace(kept));
        self.state.keeps_incomplete.set(is_incomplete);
        all.kept.set(all.kept.get().with_part_changed(before, kept));
        if kept.asked_bytes < before.asked_bytes || kept.unasked_bytes < before.unasked_bytes {
            all.freed.notify_waiters();
        }
    }

    /// Memory that stays counted after the client has gone, because storage nodes still send it.
    pub(super) fn leave_behind(&self, bytes: usize) -> LeftBehind {
        self.accounts.held.set(self.accounts.held.get() + bytes);
        LeftBehind { accounts: self.accounts.clone(), bytes }
    }

    /// Waits for the next answer.
    pub(super) async fn next_answer(&self) {
        self.answered.notified().await;
    }

    /// Waits until there is room for an answer of this size.
    pub(super) async fn room(&self, answer_bytes: usize) {
        while !self.has_room(answer_bytes) {
            tokio::select! {
                () = self.next_answer() => {}
                () = self.freed(answer_bytes) => {}
            }
        }
    }

    /// Waits until a request of this size may be received and held until it is complete. `is_volume_full` tells whether
    /// as many bytes as allowed are in flight on the volume.
    pub(super) async fn room_to_receive(&self, request_bytes: usize, is_volume_full: impl Fn() -> bool) {
        while self.is_busy() && is_volume_full() {
            self.next_answer().await;
        }
        let held = self.state.unread.get();
        if request_bytes > SMALL_REQUEST_BYTES_MAX && request_bytes > held {
            self.room(request_bytes - held).await;
            self.unread(request_bytes);
        }
    }

    /// The queue now has this many bytes.
    pub(super) fn unsent(&self, bytes: usize) {
        let sent = self.state.unsent.get().saturating_sub(bytes);
        self.moved(sent);
        self.change(|state| &state.unsent, bytes);
    }

    /// The client has sent or received this many bytes.
    pub(super) fn moved(&self, bytes: usize) {
        self.state.moved.set(self.state.moved.get() + bytes as u64);
    }

    /// Waits until the client must be disconnected, because it makes no progress while memory is short.
    pub(super) async fn evicted(&self) {
        self.state.evict.cancelled().await;
    }

    /// Whether the client may have another request in flight, and make the gateway hold this much more. If nothing is
    /// held at all, no request is too large to be served.
    fn has_room(&self, bytes: usize) -> bool {
        let all = &self.accounts;
        let left = all.total_bytes.get().saturating_sub(all.held.get());
        self.requests.get() < all.requests_max
            && (all.held.get() == 0 || self.is_within_share(bytes) && self.state.held() + bytes <= left / 2)
    }

    /// A client that holds nothing may exceed its share with one request.
    fn is_within_share(&self, bytes: usize) -> bool {
        let held = self.state.held();
        held == 0 || held + bytes <= self.accounts.share_bytes
    }

    /// Waits until some memory is given back. For a client that has no room for `bytes` more.
    async fn freed(&self, bytes: usize) {
        let _blocked = self.is_within_share(bytes).then(|| Blocked::new(&self.accounts));
        self.accounts.freed.notified().await;
    }

    /// A request with an answer of this size is in flight.
    fn promise(&self, bytes: usize) {
        self.requests.set(self.requests.get() + 1);
        self.change(|state| &state.promised, self.state.promised.get() + bytes);
    }

    /// This many bytes are held for an incomplete request.
    fn unread(&self, bytes: usize) {
        self.change(|state| &state.unread, bytes);
    }

    fn change(&self, which: impl Fn(&State) -> &Cell<usize>, bytes: usize) {
        let before = which(&self.state).replace(bytes);
        self.accounts.held.set(self.accounts.held.get() - before + bytes);
        if bytes < before {
            self.accounts.freed.notify_waiters();
        }
    }
}

/// The answer to a read whose client has gone. Dropping it gives the memory back.
pub(super) struct LeftBehind {
    accounts: Rc<Accounts>,
    bytes: usize,
}

impl Drop for LeftBehind {
    fn drop(&mut self) {
        self.accounts.held.set(self.accounts.held.get() - self.bytes);
        self.accounts.freed.notify_waiters();
    }
}

/// Counts a client that waits for memory that others hold.
struct Blocked<'a>(&'a Accounts);

impl<'a> Blocked<'a> {
    fn new(accounts: &'a Accounts) -> Self {
        accounts.blocked.set(accounts.blocked.get() + 1);
        Self(accounts)
    }
}

impl Drop for Blocked<'_> {
    fn drop(&mut self) {
        self.0.blocked.set(self.0.blocked.get() - 1);
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        self.keep(Kept::NOTHING, false);
        self.accounts.open.borrow_mut().remove(&self.number);
        self.accounts.held.set(self.accounts.held.get() - self.state.held());
        self.accounts.freed.notify_waiters();
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use std::future::Future;
    use std::task::Poll;
    use std::time::Duration;

    pub(crate) fn accounts(share_bytes: usize, total_bytes: usize) -> Rc<Accounts> {
        Accounts::new(&ClientLimits {
            connections_max: usize::MAX,
            connections_per_address_max: usize::MAX,
            handshake_timeout: Duration::MAX,
            peer_timeout: Duration::MAX,
            client_requests_max: 20_000,
            client_memory_bytes_max: share_bytes,
            clients_memory_bytes_max: total_bytes,
        })
    }

    #[test]
    fn some_memory_is_left_however_many_clients_hold_all_they_can() {
        for size in [10, 300, 5000] {
            let all = accounts(40_000, 100_000);
            let hogs: Vec<_> = (0..20).map(|_| all.open()).collect();
            for _ in 0..10_000 {
                for hog in hogs.iter().filter(|hog| hog.has_room(size)) {
                    hog.promise(size);
                }
            }
            assert!(all.held() > 40_000, "{}", all.held());
            assert!(all.open().has_room(1000), "a newcomer has room: {}", all.held());
        }
        let alone = accounts(400, 1000);
        let hog = alone.open();
        for _ in 0..1000 {
            if hog.has_room(10) {
                hog.promise(10);
            }
        }
        assert_eq!(alone.held(), 330, "no more than half of what is left");
        drop(hog);
        assert_eq!(alone.held(), 0);
    }

    #[test]
    fn the_share_limits_everything_beyond_one_request() {
        let all = accounts(100, 1_000_000);
        let (client, _other) = (all.open(), all.open());
        assert!(client.has_room(5000));
        client.promise(5000);
        assert!(!client.has_room(1));
        client.answered(5000, 5000);
        client.unsent(90);
        assert!(client.has_room(10) && !client.has_room(11));
    }

    #[test]
    fn no_request_is_too_large_while_nothing_is_held() {
        let all = accounts(100, 100);
        let (first, second) = (all.open(), all.open());
        assert!(first.has_room(5000));
        first.promise(5000);
        assert!(!second.has_room(1));
        first.answered(5000, 0);
        assert!(second.has_room(5000));
    }

    #[test]
    fn a_client_that_waits_for_its_limits_stays_unless_it_leaves_answers_unfetched() {
        let all = accounts(1000, 1000);
        let clients = [(); 3].map(|()| all.open());
        let [waiting, idle, deaf] = &clients;
        [waiting, deaf].iter().for_each(|client| client.promise(0));
        clients.iter().for_each(|client| client.unread(200));
        deaf.unsent(1);
        clients.iter().for_each(Account::excuse);
        assert_eq!(all.evict_stalled(), 2);
        assert!(idle.state.evict.is_cancelled() && deaf.state.evict.is_cancelled());
        assert_eq!([(); 2].map(|()| all.evict_stalled()), [0, 1], "the excuse ends");
    }

    #[test]
    fn clients_without_progress_are_disconnected_when_memory_is_short() {
        let all = accounts(1000, 1000);
        let (stalled, slow, waiting) = (all.open(), all.open(), all.open());
        stalled.unread(100);
        waiting.promise(100);
        slow.promise(0);
        slow.answered(0, 200);
        all.evict_stalled();
        assert!(!stalled.state.evict.is_cancelled(), "memory is not short");
        slow.moved(PROGRESS_BYTES_MIN as usize);
        waiting.promise(300);
        assert_eq!(all.evict_stalled(), 1);
        assert!(stalled.state.evict.is_cancelled());
        assert!(!slow.state.evict.is_cancelled() && !waiting.state.evict.is_cancelled());
        assert_eq!(all.evict_stalled(), 1, "now the slow one has made no progress");
    }

    #[tokio::test]
    async fn memory_is_short_when_a_client_has_to_wait_for_others() {
        let all = accounts(1000, 1000);
        let (stalled, newcomer) = (all.open(), all.open());
        stalled.unread(100);
        assert!(!newcomer.has_room(800));
        assert_eq!(all.evict_stalled(), 0);
        let mut waiting = Box::pin(newcomer.freed(800));
        assert!(
            std::future::poll_fn(|context| Poll::Ready(waiting.as_mut().poll(context).is_pending())).await
        );
        assert_eq!(all.evict_stalled(), 1);
        drop(stalled);
        waiting.await;
        assert!(newcomer.has_room(800));
        assert_eq!(all.blocked.get(), 0);
    }

    #[test]
    fn kept_data_stops_no_read_and_costs_only_a_client_that_owes_some() {
        let all = accounts(4 << 20, 4 << 20);
        let clients = [(); 3].map(|()| all.open());
        let evicted = || clients.each_ref().map(|client| client.state.evict.is_cancelled());
        let data = |unasked_bytes| Kept { unasked_bytes, ..Kept::NOTHING };
        clients[0].keep(data(3 << 20), false);
        clients[1].keep(data(1 << 20), true);
        assert!(all.free() == 0 && clients[0].begin(1 << 20));
        clients[2].keep(data(1 << 20), false);
        assert_eq!(evicted(), [false; 3]);
        all.evict_stalled();
        assert_eq!(evicted(), [false, true, false], "waiting for storage is not the client's fault");
        drop(clients);
        assert_eq!(all.held(), 0);
    }

    #[test]
    fn a_request_that_got_room_to_arrive_begins_even_at_the_limit() {
        let all = accounts(1 << 40, 1 << 40);
        let client = all.open();
        for _ in 0..all.requests_max {
            assert!(client.may_take() && client.begin(ANSWER_BYTES_MIN));
        }
        assert!(!client.may_take() && !client.begin(ANSWER_BYTES_MIN + 1));
        client.unread(200_000);
        assert!(client.may_take() && client.begin(ANSWER_BYTES_MIN));
        assert!(!client.may_take());
        client.answered(ANSWER_BYTES_MIN, 0);
        client.answered(ANSWER_BYTES_MIN, 0);
        assert!(client.may_take());
    }
}
