//! Many direct reads and writes at once, from one thread.
//!
//! A queue is only a faster way. It may refuse any request, and the caller then uses the blocking calls of [`File`].
//! Requests end in any order, so those that are in flight together should not overlap.

use crate::aio::{self, Context, Control};
use crate::aligned::{Unfilled, aligned_copy};
use crate::direct::{has_whole_pages, is_aligned};
use crate::os::SLICES_MAX;
use crate::{DIRECT_BYTES, File};
use bytes::Bytes;
use quoin_types::random::Random;
use rustix::event::{EventfdFlags, eventfd};
use rustix::io::ReadWriteFlags;
use std::io::{self, IoSlice};
use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::Arc;

/// How many of a thousand requests a model refuses.
const MODEL_REFUSED_PERMILLE: u64 = 100;

/// What serves the queues for a directory's files ([`crate::Dir::queueing`]).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Queueing {
    /// There are no queues.
    Unsupported,
    /// Linux AIO.
    Kernel,
    /// A model, which ends requests in a random order and refuses some. It makes the file's own direct call when a request
    /// ends, so the file's faults apply.
    Model {
        /// Decides the order and the refusals.
        seed: u64,
    },
}

/// What to do with a request that cannot begin at once, because the file is locked or the device's queue is full.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum IfBusy {
    /// [`Queue::submit`] blocks.
    Wait,
    /// It is refused (`RWF_NOWAIT`). So are most writes, because they change the file's times.
    Refuse,
}

/// How a request has ended.
#[derive(Debug)]
pub enum Outcome {
    /// With all data of a read, or with none for a write. A write is durable only after [`File::sync`].
    Done(Bytes),
    /// It must be repeated with a blocking call. A part of a write may have been written.
    Refused,
    /// The device or the filesystem has failed it.
    Failed(io::Error),
}

enum Transfer {
    Read(Unfilled),
    Write(Vec<Bytes>),
}

struct Request<T> {
    file: Arc<dyn File>,
    offset: u64,
    transfer: Transfer,
    tag: T,
}

/// Requests in flight, each with a tag of the caller's. The queue keeps file, memory and tag until the device is done.
///
/// Add requests, [submit](Queue::submit) them, and then [reap](Queue::reap). Dropping a queue waits for its requests, and
/// takes Linux many milliseconds even without any, so keep it.
pub struct Queue<T> {
    /// `None` in a model.
    context: Option<Context>,
    page_bytes: u64,
    random: Random,
    if_busy: IfBusy,
    signal: Option<Arc<OwnedFd>>,
    slots: Vec<Option<Request<T>>>,
    free: Vec<usize>,
    unsubmitted: Vec<usize>,
    ended: Vec<(T, Outcome)>,
}

impl<T> Queue<T> {
    /// A queue for `depth` requests at once; it refuses more.
    ///
    /// # Errors
    /// AIO is missing or forbidden, or the machine's `fs.aio-max-nr` is used up.
    pub fn new(queueing: Queueing, depth: usize, if_busy: IfBusy) -> io::Result<Self> {
        let (context, seed) = match queueing {
            Queueing::Unsupported => return Err(io::ErrorKind::Unsupported.into()),
            Queueing::Kernel => (Some(Context::new(depth)?), 0),
            Queueing::Model { seed } => (None, seed),
        };
        Ok(Self {
            page_bytes: if context.is_some() { quoin_os::processor::page_bytes() } else { DIRECT_BYTES },
            context,
            random: Random::new(seed),
            if_busy,
            signal: None,
            slots: (0..depth).map(|_| None).collect(),
            free: (0..depth).rev().collect(),
            unsubmitted: Vec::new(),
            ended: Vec::new(),
        })
    }

    /// Creates an `eventfd` that the kernel signals whenever it ends a request that is submitted from now on. Requests
    /// that it never takes give no signal: see [`Queue::has_ended`].
    pub fn signal(&mut self) -> io::Result<Arc<OwnedFd>> {
        let signal = Arc::new(eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?);
        self.signal = Some(signal.clone());
        Ok(signal)
    }

    /// How many requests have not been reaped.
    pub fn len(&self) -> usize {
        self.slots.len() - self.free.len() + self.ended.len()
    }

    /// Whether all requests have been reaped.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// How many more requests it takes.
    pub fn room(&self) -> usize {
        self.free.len()
    }

    /// Whether a request has ended without reaching the device, and can be reaped.
    pub fn has_ended(&self) -> bool {
        !self.ended.is_empty()
    }

    /// Adds a read like [`File::read_direct_at`], into new memory. Offset and length must be multiples of [`DIRECT_BYTES`].
    pub fn read(&mut self, file: Arc<dyn File>, offset: u64, length: usize, tag: T) {
        self.add(Request { file, offset, transfer: Transfer::Read(Unfilled::new(length)), tag });
    }

    /// Adds a write like [`File::write_direct_at`]. It is refused if it has more than 1,024 pieces, or one that is not
    /// aligned as by [`aligned_copy`], or if it covers only a part of one of the kernel's pages.
    pub fn write(&mut self, file: Arc<dyn File>, offset: u64, pieces: Vec<Bytes>, tag: T) {
        if has_whole_pages(&pieces, offset, self.page_bytes)
            && pieces.len() <= SLICES_MAX
            && pieces.iter().all(|piece| is_aligned(piece))
        {
            self.add(Request { file, offset, transfer: Transfer::Write(pieces), tag });
        } else {
            self.ended.push((tag, Outcome::Refused));
        }
    }

    fn add(&mut self, request: Request<T>) {
        assert!(request.offset.is_multiple_of(DIRECT_BYTES), "a direct request at {}", request.offset);
        match self.free.pop() {
            Some(slot) => {
                self.slots[slot] = Some(request);
                self.unsubmitted.push(slot);
            }
            None => self.ended.push((request.tag, Outcome::Refused)),
        }
    }

    /// Gives the device all added requests, usually in one system call.
    pub fn submit(&mut self) {
        let Some(context) = &self.context else { return self.unsubmitted.clear() };
        let flags = if self.if_busy == IfBusy::Refuse { ReadWriteFlags::NOWAIT.bits() } else { 0 };
        let mut controls = Vec::with_capacity(self.unsubmitted.len());
        let mut lists = Vec::new();
        let mut refused = Vec::new();
        for slot in self.unsubmitted.drain(..) {
            let request = self.slots[slot].as_mut().expect("an added request");
            let Some(descriptor) = request.file.direct_descriptor() else {
                refused.push(slot);
                continue;
            };
            let (operation, address, count) = request.transfer.describe(&mut lists);
            controls.push(Control {
                data: slot as u64,
                key_and_flags: u64::from(flags) << 32,
                operation,
                descriptor: descriptor.as_raw_fd(),
                address: address as u64,
                count: count as u64,
                offset: request.offset,
                flags: if self.signal.is_some() { aio::SIGNALS } else { 0 },
                eventfd: self.signal.as_ref().map_or(0, |signal| signal.as_raw_fd()),
                ..Control::default()
            });
        }
        let mut next = 0;
        while next < controls.len() {
            // SAFETY: `lists` outlives the call. The buffers are on the heap and belong to their slots, and the slot of a
            // taken request is not touched until its event has come or the context is destroyed.
            match unsafe { context.submit(&mut controls[next..]) } {
                Ok(taken) if taken > 0 => next += taken,
                // No error of this call comes from the device.
                _ => {
                    refused.push(controls[next].data as usize);
                    next += 1;
                }
            }
        }
        for slot in refused {
            let request = self.take(slot);
            self.ended.push((request.tag, Outcome::Refused));
        }
    }

    /// Submits, and returns the requests that have ended. Blocks until those are `wanted` many, or all.
    pub fn reap(&mut self, wanted: usize) -> std::vec::Drain<'_, (T, Outcome)> {
        self.submit();
        while self.free.len() < self.slots.len() {
            self.collect(wanted.min(self.len()).saturating_sub(self.ended.len()));
            if self.ended.len() >= wanted {
                break;
            }
        }
        self.ended.drain(..)
    }

    fn collect(&mut self, wanted: usize) {
        let Some(context) = &mut self.context else { return self.end_one_in_model() };
        for event in context.events(wanted) {
            let slot = event.data as usize;
            let Request { transfer, tag, .. } = self.slots[slot].take().expect("a request for each event");
            self.free.push(slot);
            let outcome = match transfer {
                _ if event.result != transfer.bytes() as i64 => incomplete(event.result),
                // SAFETY: the kernel has ended the read, and has filled the whole buffer.
                Transfer::Read(buffer) => Outcome::Done(unsafe { buffer.freeze() }),
                Transfer::Write(_) => Outcome::Done(Bytes::new()),
            };
            self.ended.push((tag, outcome));
        }
    }

    fn end_one_in_model(&mut self) {
        let used: Vec<usize> = (0..self.slots.len()).filter(|slot| self.slots[*slot].is_some()).collect();
        let slot = self.random.pick(&used);
        let Request { file, offset, transfer, tag } = self.take(slot);
        if self.random.permille(MODEL_REFUSED_PERMILLE) {
            return self.ended.push((tag, Outcome::Refused));
        }
        let result = match transfer {
            Transfer::Read(buffer) => {
                let mut data = vec![0; buffer.bytes()];
                file.read_direct_at(&mut data, offset).map(|()| aligned_copy(&data))
            }
            Transfer::Write(pieces) => {
                let slices: Vec<IoSlice<'_>> = pieces.iter().map(|piece| IoSlice::new(piece)).collect();
                file.write_direct_at(&slices, offset).map(|()| Bytes::new())
            }
        };
        let outcome = match result {
            Ok(data) => Outcome::Done(data),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Outcome::Refused,
            Err(error) => Outcome::Failed(error),
        };
        self.ended.push((tag, outcome));
    }

    fn take(&mut self, slot: usize) -> Request<T> {
        self.free.push(slot);
        self.slots[slot].take().expect("a slot in use")
    }
}

impl<T> Drop for Queue<T> {
    fn drop(&mut self) {
        if self.context.take().is_some_and(|context| context.destroy().is_err()) {
            // The device may still be using the buffers.
            std::mem::forget(std::mem::take(&mut self.slots));
        }
    }
}

impl Transfer {
    fn bytes(&self) -> usize {
        match self {
            Self::Read(buffer) => buffer.bytes(),
            Self::Write(pieces) => pieces.iter().map(Bytes::len).sum(),
        }
    }

    /// The operation, address and count for the kernel. A write's list of slices is kept in `lists`.
    fn describe(&mut self, lists: &mut Vec<Vec<libc::iovec>>) -> (u16, usize, usize) {
        match self {
            Self::Read(buffer) => (aio::READ, buffer.as_mut_ptr().expose_provenance(), buffer.bytes()),
            Self::Write(pieces) => {
                let slice = |piece: &Bytes| libc::iovec {
                    iov_base: piece.as_ptr().cast_mut().cast(),
                    iov_len: piece.len(),
                };
                let list: Vec<libc::iovec> = pieces.iter().map(slice).collect();
                let address = list.as_ptr().expose_provenance();
                lists.push(list);
                (aio::WRITE_VECTORED, address, pieces.len())
            }
        }
    }
}

/// The meaning of an error or of a short result. The blocking call finds the reason for the latter.
fn incomplete(result: i64) -> Outcome {
    match -result as i32 {
        ..=0 | libc::EAGAIN | libc::EINTR | libc::EINVAL | libc::ENOMEM | libc::EOPNOTSUPP => {
            Outcome::Refused
        }
        // Splitting an unwritten extent may need a block, and ext4 keeps a reserve for the page cache's write-back.
        libc::ENOSPC | libc::EDQUOT => Outcome::Refused,
        error => Outcome::Failed(io::Error::from_raw_os_error(error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Dir, Effect, Fault, FaultyDir, MemDir, OpenMode, Operation, OsDir};

    /// The largest that Linux has on our architectures.
    const PAGE: usize = 64 << 10;

    /// A file beside this program, because a temporary directory may be in memory.
    fn real_file() -> (tempfile::TempDir, Arc<dyn File>) {
        let dir = tempfile::tempdir_in(std::env::current_exe().unwrap().parent().unwrap()).unwrap();
        let file = OsDir::open(dir.path()).unwrap().open("data", OpenMode::CreateNew).unwrap();
        file.write_at(&[9; 4 * PAGE], 0).unwrap();
        (dir, file)
    }

    /// The data of all requests by their tags; `None` for those that were refused.
    fn results(queue: &mut Queue<u8>) -> Vec<Option<Vec<u8>>> {
        let mut ended: Vec<_> = queue.reap(usize::MAX).collect();
        ended.sort_by_key(|(tag, _)| *tag);
        let data = |(_, outcome): (u8, Outcome)| match outcome {
            Outcome::Done(data) => Some(data.to_vec()),
            Outcome::Refused => None,
            Outcome::Failed(error) => panic!("{error}"),
        };
        ended.into_iter().map(data).collect()
    }

    #[test]
    fn the_queue_and_the_page_cache_see_each_others_writes() {
        let (_dir, file) = real_file();
        let mut queue = Queue::new(Queueing::Kernel, 4, IfBusy::Wait).unwrap();
        let signal = queue.signal().unwrap();
        queue.read(file.clone(), 0, PAGE, 0);
        queue.write(file.clone(), PAGE as u64, vec![aligned_copy(&[1; PAGE]), aligned_copy(&[2; PAGE])], 1);
        assert_eq!(results(&mut queue), [Some(vec![9; PAGE]), Some(vec![])]);
        let mut all = vec![0; 4 * PAGE];
        file.read_at(&mut all, 0).unwrap();
        assert_eq!(all, [[9; PAGE], [1; PAGE], [2; PAGE], [9; PAGE]].concat());
        drop(queue);
        let mut count = [0_u8; 8];
        rustix::io::read(&*signal, &mut count[..]).unwrap();
        assert_eq!(u64::from_ne_bytes(count), 2);
    }

    #[test]
    fn a_refused_request_does_not_affect_the_others() {
        let (_dir, file) = real_file();
        let without_descriptor = MemDir::new().open("data", OpenMode::CreateNew).unwrap();
        let mut queue = Queue::new(Queueing::Kernel, 5, IfBusy::Wait).unwrap();
        queue.read(file.clone(), 0, PAGE, 0);
        // The kernel stops at a negative offset, and the read after it is short.
        queue.read(file.clone(), 1 << 63, PAGE, 1);
        queue.read(file.clone(), 3 * PAGE as u64, 2 * PAGE, 2);
        queue.read(without_descriptor, 0, PAGE, 3);
        queue.write(file.clone(), 0, vec![aligned_copy(&[0; 2 * PAGE]).slice(1..=PAGE)], 4);
        queue.read(file.clone(), 0, PAGE, 5);
        assert_eq!(queue.room(), 0);
        queue.read(file, 0, PAGE, 6);
        let page = Some(vec![9; PAGE]);
        assert_eq!(results(&mut queue), [page.clone(), None, None, None, None, page, None]);
        assert_eq!(queue.room(), 5);
    }

    #[test]
    fn a_part_of_a_large_page_is_left_to_the_page_cache() {
        let (_dir, file) = real_file();
        let mut queue = Queue::new(Queueing::Kernel, 4, IfBusy::Wait).unwrap();
        queue.page_bytes = PAGE as u64;
        for (tag, offset, bytes) in [(0, 0, PAGE / 2), (1, PAGE / 2, PAGE), (2, 2 * PAGE, PAGE)] {
            queue.write(file.clone(), offset as u64, vec![aligned_copy(&vec![1; bytes])], tag);
        }
        assert_eq!(results(&mut queue), [None, None, Some(vec![])]);
    }

    #[test]
    fn a_full_filesystem_is_not_a_failed_device() {
        assert!(matches!(incomplete(-i64::from(libc::ENOSPC)), Outcome::Refused));
        assert!(matches!(incomplete(-i64::from(libc::EIO)), Outcome::Failed(_)));
    }

    #[test]
    fn the_model_reorders_refuses_and_fails() {
        let dir = FaultyDir::new(MemDir::new());
        let file = dir.open("data", OpenMode::CreateNew).unwrap();
        file.write_at(&[9; PAGE], 0).unwrap();
        let effect = Effect::InputOutput;
        dir.inject(Fault {
            operation: Operation::Read,
            name_prefix: String::new(),
            after: 3,
            times: 1,
            effect,
        });
        let mut queue = Queue::new(dir.queueing(), 200, IfBusy::Refuse).unwrap();
        (0..200).for_each(|tag| queue.read(file.clone(), 0, PAGE, tag));
        let (tags, outcomes): (Vec<u8>, Vec<Outcome>) = queue.reap(200).unzip();
        assert!(tags.len() == 200 && !tags.is_sorted());
        assert!(outcomes.iter().any(|outcome| matches!(outcome, Outcome::Refused)));
        assert_eq!(outcomes.iter().filter(|outcome| matches!(outcome, Outcome::Failed(_))).count(), 1);
    }
}
