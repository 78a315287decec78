//! Serves the backups that are being restored, with the messages that read a snapshot from a storage node (rule F8).
//!
//! Call [`Server::on_orders`] with each reply to a heartbeat, and [`Server::tick`] about once a second. Begin a session
//! with [`greet`], and pass each further message that its [`Grants`] allow to [`Server::answer`]. Like the operations of
//! `quoin_backup`, that only waits for the answers to its calls, and any number may be under way on one thread.
//!
//! Whatever cannot be done now is refused, and the reader asks again. Only damage makes it give up.

mod buffers;
mod compare;
mod grants;
mod images;
#[cfg(test)]
mod tests;
mod verdicts;

pub use compare::{Mark, MarkError};
pub use grants::Grants;

use crate::pins::{id_of, series_of};
use buffers::Buffers;
use bytes::Bytes;
use images::{Images, Open};
use quoin_api::v1;
use quoin_backup::{Error, Image, JobId, Repository, Series};
use quoin_types::block::{BlockRun, BlockState};
use quoin_types::limits::{BACKUP_READ_BYTES_MAX, SEGMENT_BYTES_MAX};
use quoin_types::{
    BootId, ClusterId, DiskId, EXTENT_BYTES, Moment, ReplicaId, SessionId, SnapshotId, VolumeId,
};
use quoin_wire::{
    ChangedBlocks, Changes, ChangesReply, HeartbeatReply, Hello, HelloReply, Message, ReadReply, ReadResult,
    ReadSnapshot, Refusal, Since,
};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

/// The memory of all requests, from their arrival until their replies are sent.
const REQUESTS_BYTES_MAX: u64 = 64 << 20;
/// How much of it fills may take. Together with comparisons, they still leave room for clients.
const FILLS_BYTES_MAX: u64 = 24 << 20;
/// What a question counts as: the pages of the index that it reads.
const QUESTION_BYTES: u64 = 1 << 20;
/// The same for a comparison, which also reads a part of the mark.
const COMPARISON_BYTES: u64 = 2 * compare::READ_BYTES;
/// How many comparisons may be under way. They wait for storage nodes, and must leave memory for what clients need.
const COMPARISONS_MAX: usize = 4;
/// From when on a request that waits is reported.
const SLOW_AFTER: Duration = Duration::from_secs(10);
/// For how long a failure is reported. Readers that still need the data have asked again by then.
const TROUBLE_SHOWN: Duration = Duration::from_secs(20);

/// What a [`Server`] needs of its process.
pub trait Surroundings {
    /// A mark that is open for reading.
    type Mark: Mark;

    /// The repository with this id, if it is open.
    fn repository(&self, id: &[u8]) -> Option<Repository>;

    /// Opens a snapshot in the cluster. The error is for people.
    fn open_mark(
        &self,
        cluster: ClusterId,
        volume: VolumeId,
        mark: SnapshotId,
    ) -> impl Future<Output = Result<Self::Mark, String>>;

    /// Does work that keeps a processor busy. A process with threads uses another one for that.
    fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = T> {
        std::future::ready(work())
    }
}

/// A restore, as the managers have described it.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Order {
    repository: Vec<u8>,
    series: Series,
    backup: JobId,
    cluster: ClusterId,
    volume: VolumeId,
    mark: Option<SnapshotId>,
    /// A pinned backup of the series that equals the mark.
    base: Option<JobId>,
}

impl Order {
    fn of(message: v1::RestoreOrder) -> Option<(SnapshotId, Self)> {
        let backup = message.backup?;
        let order = Self {
            series: series_of(&backup)?,
            backup: id_of(backup.id.as_ref()?)?,
            repository: backup.repository_id,
            cluster: ClusterId::from_slice(&message.cluster_id)?,
            volume: VolumeId(message.volume_id),
            mark: (message.mark != 0).then_some(SnapshotId(message.mark)),
            base: message.base.as_ref().and_then(id_of),
        };
        Some((SnapshotId(message.id), order))
    }
}

/// A request that is under way.
struct Request {
    restore: SnapshotId,
    repository: Vec<u8>,
    since: Moment,
    bytes: u64,
    kind: Kind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// A question or a small read, which a client may wait for.
    Small,
    Comparison,
    /// A read that is larger than those of clients.
    Fill,
}

/// The requests that are under way, by their numbers.
type Requests = Rc<RefCell<BTreeMap<u64, Request>>>;

/// A request's part of the memory.
struct Share {
    requests: Requests,
    number: u64,
    kind: Kind,
}

impl Drop for Share {
    fn drop(&mut self) {
        self.requests.borrow_mut().remove(&self.number);
    }
}

/// A message to send. Keep this until it has left the process, because it counts towards the limit on memory.
pub struct Reply {
    /// The message.
    pub message: Message,
    _share: Option<Share>,
}

/// The answer to the first message of a session; `None` if that is not meant for a mover.
pub fn greet(hello: &Hello) -> Option<HelloReply> {
    hello.node.is_mover().then_some(HelloReply {
        node: hello.node,
        disk: DiskId([0; 16]),
        session: SessionId(0),
        boot: BootId([0; 16]),
    })
}

/// Serves restores. It takes at most about 750 MiB, whatever their number and size.
pub struct Server<S: Surroundings> {
    surroundings: S,
    now: Cell<Moment>,
    orders: RefCell<BTreeMap<SnapshotId, Order>>,
    /// How many repositories they name.
    repositories: Cell<u64>,
    images: RefCell<Images<S::Mark>>,
    buffers: RefCell<Buffers>,
    requests: Requests,
    last_request: Cell<u64>,
    /// The last failure of each restore, and when that was.
    failures: RefCell<BTreeMap<SnapshotId, (Error, Moment)>>,
}

impl<S: Surroundings> Server<S> {
    /// A server without restores.
    pub fn new(surroundings: S, now: Moment) -> Self {
        let (orders, requests, last_request, failures) = Default::default();
        let (now, images) = (Cell::new(now), RefCell::new(Images::new()));
        Self {
            surroundings,
            now,
            orders,
            repositories: Cell::new(0),
            images,
            buffers: RefCell::default(),
            requests,
            last_request,
            failures,
        }
    }

    /// Takes all restores that the managers name. Without replies, it goes on serving those that it has.
    pub fn on_orders(&self, orders: Vec<v1::RestoreOrder>) {
        let orders: BTreeMap<SnapshotId, Order> = orders.into_iter().filter_map(Order::of).collect();
        self.images.borrow_mut().retain(|id, order| orders.get(&id) == Some(order));
        self.failures.borrow_mut().retain(|id, _| orders.contains_key(id));
        self.repositories
            .set(orders.values().map(|order| &order.repository).collect::<BTreeSet<_>>().len() as u64);
        if orders.is_empty() {
            self.buffers.take();
        }
        self.orders.replace(orders);
    }

    /// Lets time pass.
    pub fn tick(&self, now: Moment) {
        self.now.set(now);
        self.images.borrow_mut().tick(now);
        self.failures.borrow_mut().retain(|_, (_, at)| now.since(*at) < TROUBLE_SHOWN);
    }

    /// What is wrong with its restores, for the next heartbeat.
    pub fn troubles(&self) -> Vec<v1::RestoreTrouble> {
        let mut found = BTreeMap::new();
        for request in self.requests.borrow().values() {
            if self.now.get().since(request.since) >= SLOW_AFTER {
                found.insert(request.restore, ("a read has had no answer for a long time".to_owned(), false));
            }
        }
        for (id, (error, _)) in self.failures.borrow().iter() {
            found.insert(*id, (error.to_string(), error.is_damage()));
        }
        let trouble =
            |(id, (trouble, is_damage)): (SnapshotId, _)| v1::RestoreTrouble { id: id.0, trouble, is_damage };
        found.into_iter().map(trouble).collect()
    }

    /// Answers a message of a session that has named this cluster. `None` if no reader sends that: end the session.
    pub async fn answer(&self, cluster: ClusterId, message: Message) -> Option<Reply> {
        match message {
            // Gateways end a session that is silent.
            Message::Heartbeat(heartbeat) => {
                let reply = HeartbeatReply { stamp: heartbeat.stamp, granted: Vec::new(), disk_fault: None };
                Some(Reply { message: Message::HeartbeatReply(reply), _share: None })
            }
            Message::ReadSnapshot(read) => self.read(cluster, read).await,
            Message::Changes(changes) => self.changes(cluster, changes).await,
            _ => None,
        }
    }

    async fn read(&self, cluster: ClusterId, request: ReadSnapshot) -> Option<Reply> {
        let ReadSnapshot { id, replica, snapshot, offset, length } = request;
        let range = range_of(replica, offset, length.into())?;
        // The extents that it touches, and their copy in the reply.
        let kind = if u64::from(length) > BACKUP_READ_BYTES_MAX { Kind::Fill } else { Kind::Small };
        let share = self.admit(snapshot, 2 * (u64::from(length) + EXTENT_BYTES), kind);
        let read = async |image: &Image, _: &Open<S::Mark>| {
            if kind == Kind::Fill {
                self.read_for_fill(image, range).await
            } else {
                read_for_client(image, range).await
            }
        };
        let result =
            self.serve(cluster, snapshot, share.as_ref(), read).await.unwrap_or_else(ReadResult::Refused);
        Some(Reply {
            message: Message::ReadSnapshotReply(ReadReply { id, replica, result, times: None }),
            _share: share,
        })
    }

    async fn read_for_fill(&self, image: &Image, range: Range<u64>) -> Result<ReadResult, Error> {
        let length = (range.end - range.start) as usize;
        let fetched = image.fetch(range).await?;
        let mut buffer = self.buffers.borrow_mut().take(length);
        let open = move || {
            let checksums = fetched.open_into(&mut buffer).map(|()| quoin_wire::block_checksums(&buffer));
            (buffer, checksums)
        };
        let (buffer, checksums) = self.surroundings.compute(open).await;
        let data = self.buffers.borrow_mut().lend(buffer);
        Ok(ReadResult::Data { checksums: checksums?, data })
    }

    async fn changes(&self, cluster: ClusterId, request: Changes) -> Option<Reply> {
        let Changes { id, replica, of, since, offset, length } = request;
        let (snapshot, range) = (of.snapshot()?, range_of(replica, offset, length)?);
        let mark = self.orders.borrow().get(&snapshot).and_then(|order| order.mark);
        let share = match since {
            Since::Beginning => self.admit(snapshot, QUESTION_BYTES, Kind::Small),
            Since::Snapshot(_) | Since::Point(_) => self.admit(snapshot, COMPARISON_BYTES, Kind::Comparison),
        };
        let runs = match since {
            Since::Beginning => {
                let ask = async |image: &Image, _: &Open<S::Mark>| image.changes(None, range).await;
                self.serve(cluster, snapshot, share.as_ref(), ask).await.map(since_beginning)
            }
            Since::Snapshot(wanted) if Some(wanted) == mark => {
                let ask = async |image: &Image, open: &Open<S::Mark>| {
                    self.compare(image, open, wanted, range).await
                };
                self.serve(cluster, snapshot, share.as_ref(), ask).await
            }
            Since::Snapshot(_) | Since::Point(_) => Err(Refusal::WrongState),
        };
        let result = runs.map(|runs| ChangedBlocks { runs, point: None });
        let reply = ChangesReply { id, replica, snapshot: Some(snapshot), result };
        Some(Reply { message: Message::ChangesReply(reply), _share: share })
    }

    async fn compare(
        &self,
        image: &Image,
        open: &Open<S::Mark>,
        id: SnapshotId,
        range: Range<u64>,
    ) -> Result<Vec<BlockRun>, Error> {
        // B7: the parts of the index that both backups share are not even read.
        if let Some(base) = open.base() {
            match async { image.changes(Some(&*base.await?), range.clone()).await }.await {
                // The damage may be only in the older backup, and the mark can tell the same.
                Err(error) if error.is_damage() => {}
                runs => return runs,
            }
        }
        let Order { cluster, volume, .. } = open.order;
        let mut mark = match open.idle_mark.take() {
            Some(mark) => mark,
            None => self.surroundings.open_mark(cluster, volume, id).await.map_err(Error::Source)?,
        };
        let runs = compare::differences(&open.repository, image, &mut mark, &open.verdicts, range).await?;
        open.idle_mark.set(Some(mark));
        Ok(runs)
    }

    /// Gives a request its part of the memory, if that much is left. The repositories get equal parts, so that one
    /// that hangs cannot take it all.
    fn admit(&self, restore: SnapshotId, bytes: u64, kind: Kind) -> Option<Share> {
        let mut requests = self.requests.borrow_mut();
        let repository = self.orders.borrow().get(&restore)?.repository.clone();
        let fits = |only: Option<Kind>, bytes_max: u64| {
            let counted = requests.values().filter(|request| only.is_none_or(|kind| request.kind == kind));
            let all: u64 = counted.clone().map(|request| request.bytes).sum();
            let own: u64 =
                counted.filter(|request| request.repository == repository).map(|request| request.bytes).sum();
            all + bytes <= bytes_max && (own == 0 || own + bytes <= bytes_max / self.repositories.get())
        };
        let has_room = match kind {
            Kind::Small => true,
            Kind::Comparison => fits(Some(kind), COMPARISONS_MAX as u64 * COMPARISON_BYTES),
            Kind::Fill => fits(Some(kind), FILLS_BYTES_MAX),
        };
        if !has_room || !fits(None, REQUESTS_BYTES_MAX) {
            return None;
        }
        let number = self.last_request.get() + 1;
        self.last_request.set(number);
        requests.insert(number, Request { restore, repository, since: self.now.get(), bytes, kind });
        Some(Share { requests: self.requests.clone(), number, kind })
    }

    /// Does something with the backup of a restore, and notes how that went.
    async fn serve<T>(
        &self,
        cluster: ClusterId,
        id: SnapshotId,
        share: Option<&Share>,
        work: impl AsyncFnOnce(&Image, &Open<S::Mark>) -> Result<T, Error>,
    ) -> Result<T, Refusal> {
        let order = self.orders.borrow().get(&id).filter(|order| order.cluster == cluster).cloned();
        let order = order.ok_or(Refusal::LacksSnapshot)?;
        let repository = share.and(self.surroundings.repository(&order.repository)).ok_or(Refusal::Behind)?;
        let is_fill = share.is_some_and(|share| share.kind == Kind::Fill);
        let open = self.images.borrow_mut().get(id, order, repository, is_fill, self.now.get());
        let open = open.ok_or(Refusal::Behind)?;
        let (result, is_open) = match open.image().await {
            Ok(image) => (work(&image, &open).await, true),
            Err(error) => (Err(error), false),
        };
        let mut failures = self.failures.borrow_mut();
        let error = match result {
            Ok(value) => {
                if failures.get(&id).is_some_and(|(error, _)| !error.is_damage()) {
                    failures.remove(&id);
                }
                return Ok(value);
            }
            Err(error) => error,
        };
        // The repository may have been opened with other credentials since.
        if !is_open || matches!(error, Error::Bucket { .. }) {
            self.images.borrow_mut().close(id, &open);
        }
        let refusal = if error.is_damage() { Refusal::Disk } else { Refusal::Behind };
        failures.insert(id, (error, self.now.get()));
        Err(refusal)
    }
}

/// It does not queue behind fills, and its extents stay in the cache for the reads that follow.
async fn read_for_client(image: &Image, range: Range<u64>) -> Result<ReadResult, Error> {
    let mut parts = image.read(range).await?;
    let data = if parts.len() == 1 { parts.remove(0) } else { Bytes::from(parts.concat()) };
    Ok(ReadResult::Data { checksums: quoin_wire::block_checksums(&data), data })
}

/// The bytes of the backup that a request means; `None` unless they are within one segment.
fn range_of(replica: ReplicaId, offset: u64, length: u64) -> Option<Range<u64>> {
    let start = u64::from(replica.segment_at_mover()) * SEGMENT_BYTES_MAX;
    (length > 0 && offset.checked_add(length)? <= SEGMENT_BYTES_MAX)
        .then(|| start + offset..start + offset + length)
}

/// Compared with the beginning, holes are what has not changed.
fn since_beginning(mut runs: Vec<BlockRun>) -> Vec<BlockRun> {
    runs.iter_mut()
        .filter(|run| run.state == BlockState::Hole)
        .for_each(|run| run.state = BlockState::Unchanged);
    runs
}
