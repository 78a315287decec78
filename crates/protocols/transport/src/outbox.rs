//! The sending half of a connection.

use crate::handover::Handover;
use crate::{Senders, Socket, Stream};
use bytes::{Buf, Bytes, BytesMut};
use quoin_wire::Message;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::rc::Rc;
use std::sync::Arc;
use tokio::sync::Notify;

/// The most slices in one system call.
const SLICES_MAX: usize = 128;
/// Most calls have no more slices than this, and need not prepare room for all.
const SLICES_FEW: usize = 8;
/// Room for headers is allocated in pieces of this size, when less than an eighth of one is left.
const HEADERS_BYTES: usize = 2048;
/// Payloads up to this size are copied behind their header instead of being sent as a slice of their own.
const COPY_BYTES_MAX: usize = 256;

/// Bytes to send, in order. Payloads are shared, not copied.
#[derive(Debug, Default)]
pub struct Queue {
    ready: VecDeque<Bytes>,
    tail: BytesMut,
    bytes: usize,
}

impl Queue {
    /// Queues a frame with its data, unless the data is lent.
    fn push_message(&mut self, message: &Message, lend: impl FnOnce(&Bytes) -> Option<u64>) {
        let mut data = Bytes::new();
        self.append(|out| data = quoin_wire::encode_lending(message, out, lend));
        self.push_payload(data);
    }

    /// Appends a header. Call [`Queue::push_payload`] next, if there is a payload.
    pub fn append(&mut self, header: impl FnOnce(&mut BytesMut)) {
        let before = self.tail.len();
        if self.tail.capacity() - before < HEADERS_BYTES / 8 {
            self.tail.reserve(HEADERS_BYTES);
        }
        header(&mut self.tail);
        self.bytes += self.tail.len() - before;
    }

    /// Queues a payload, without copying it if it is large.
    pub fn push_payload(&mut self, data: Bytes) {
        self.bytes += data.len();
        if data.len() <= COPY_BYTES_MAX {
            self.tail.extend_from_slice(&data);
        } else {
            self.end_tail();
            self.ready.push_back(data);
        }
    }

    /// Moves all of another queue to the end of this one.
    pub(crate) fn take_from(&mut self, other: &mut Self) {
        self.end_tail();
        other.end_tail();
        self.ready.append(&mut other.ready);
        self.bytes += std::mem::take(&mut other.bytes);
    }

    fn end_tail(&mut self) {
        if !self.tail.is_empty() {
            self.ready.push_back(self.tail.split().freeze());
        }
    }

    /// The number of queued bytes.
    pub fn len(&self) -> usize {
        self.bytes
    }

    /// Whether nothing is queued.
    pub fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    /// Writes as much as the socket takes now. `Ok(true)`: the queue is empty.
    ///
    /// # Errors
    /// The socket failed.
    pub fn write_to(
        &mut self,
        mut write: impl FnMut(&[IoSlice<'_>]) -> io::Result<usize>,
    ) -> io::Result<bool> {
        self.end_tail();
        while self.bytes > 0 {
            let written = if self.ready.len() <= SLICES_FEW {
                self.write_first::<SLICES_FEW>(&mut write)
            } else {
                self.write_first::<SLICES_MAX>(&mut write)
            };
            match written {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(written) => self.advance(written),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(false),
                Err(error) => return Err(error),
            }
        }
        Ok(true)
    }

    fn write_first<const SLICES: usize>(
        &self,
        write: &mut impl FnMut(&[IoSlice<'_>]) -> io::Result<usize>,
    ) -> io::Result<usize> {
        let mut slices = [IoSlice::new(&[]); SLICES];
        for (slice, bytes) in slices.iter_mut().zip(&self.ready) {
            *slice = IoSlice::new(bytes);
        }
        write(&slices[..self.ready.len().min(SLICES)])
    }

    /// Sends everything queued, and waits for the socket as needed. If the future is dropped, the rest stays queued.
    ///
    /// # Errors
    /// The socket failed.
    pub async fn send_all(&mut self, socket: &impl Socket) -> io::Result<()> {
        while !(self.write_to(|slices| socket.try_write_vectored(slices))? && socket.try_flush()?) {
            socket.writable().await?;
        }
        Ok(())
    }

    fn advance(&mut self, mut written: usize) {
        self.bytes -= written;
        while written > 0 {
            let front = self.ready.front_mut().expect("as many bytes were written as were queued at most");
            if front.len() > written {
                front.advance(written);
                return;
            }
            written -= front.len();
            self.ready.pop_front();
        }
    }
}

/// A socket with its queue. Cheap to clone; for one thread.
#[derive(Debug)]
pub struct Outbox<S = Stream> {
    stream: Rc<S>,
    queue: Rc<RefCell<Queue>>,
    /// Whether the last write left something for the writer task.
    behind: Rc<Cell<bool>>,
    blocked: Arc<Notify>,
    handover: Option<Arc<Handover>>,
}

impl<S> Clone for Outbox<S> {
    fn clone(&self) -> Self {
        Self {
            stream: self.stream.clone(),
            queue: self.queue.clone(),
            behind: self.behind.clone(),
            blocked: self.blocked.clone(),
            handover: self.handover.clone(),
        }
    }
}

impl Outbox {
    /// Leaves long queues to other threads, if the connection uses TCP. Call this before the outbox is used or cloned.
    /// Nothing else may write to the stream afterwards.
    #[must_use]
    pub fn with_senders(mut self, senders: &Senders) -> Self {
        if let Some((socket, session)) = self.stream.for_senders() {
            self.handover =
                Some(Arc::new(Handover::new(senders.clone(), socket, session, self.blocked.clone())));
        }
        self
    }

    /// Queues a frame. The next flush sends it.
    pub fn push(&self, message: &Message) {
        let lend = |data: &Bytes| self.stream.sharing()?.lend(data);
        self.queue.borrow_mut().push_message(message, lend);
    }
}

impl<S: Socket> Outbox<S> {
    /// The sending half of a connection. [`Outbox::run`] must run concurrently with the reading.
    pub fn new(stream: Rc<S>) -> Self {
        Self { stream, queue: Rc::default(), behind: Rc::default(), blocked: Arc::default(), handover: None }
    }

    /// Changes the queue.
    pub fn with<T>(&self, change: impl FnOnce(&mut Queue) -> T) -> T {
        change(&mut self.queue.borrow_mut())
    }

    /// The number of queued bytes, including those that wait for the senders.
    pub fn len(&self) -> usize {
        self.queue.borrow().len() + self.handover.as_deref().map_or(0, Handover::unsent_bytes)
    }

    /// Whether nothing is queued.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Writes as much as the socket takes now, and leaves the rest to the writer task. The task that reads notices if
    /// the socket failed.
    pub fn flush(&self) {
        if !matches!(self.write(), Ok(true)) {
            self.blocked.notify_one();
        }
    }

    /// Writes as much as the socket takes now, or hands it to the senders. `Ok(true)`: nothing is left for this
    /// thread, neither in the queue nor in the socket.
    fn write(&self) -> io::Result<bool> {
        self.behind.set(true);
        let mut queue = self.queue.borrow_mut();
        self.stream.before_write(&mut queue);
        if let Some(handover) = &self.handover
            && handover.offer(&mut queue)?
        {
            self.behind.set(false);
            return Ok(true);
        }
        let emptied = queue.write_to(|slices| self.stream.try_write_vectored(slices))?;
        self.behind.set(!emptied || !self.stream.try_flush()?);
        Ok(!self.behind.get())
    }

    /// The writer task: sends what a full socket left in the queue. Ends when the socket fails.
    ///
    /// # Errors
    /// The socket failed.
    pub async fn run(&self) -> io::Result<()> {
        loop {
            self.send_some().await?;
        }
    }

    /// One step of the writer task: waits until something is left and the socket takes more, and writes it.
    ///
    /// # Errors
    /// The socket failed.
    pub async fn send_some(&self) -> io::Result<()> {
        while !self.behind.get() {
            self.blocked.notified().await;
            self.handover.as_deref().map_or(Ok(()), Handover::check)?;
        }
        self.stream.writable().await?;
        self.write().map(drop)
    }

    /// Sends everything queued, and waits for the socket as needed.
    ///
    /// # Errors
    /// The socket failed.
    pub async fn drain(&self) -> io::Result<()> {
        while !self.write()? {
            self.stream.writable().await?;
        }
        match &self.handover {
            Some(handover) => handover.until_sent().await,
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_headers_of_a_batch_share_their_memory() {
        let mut queue = Queue::default();
        for _ in 0..16 {
            queue.append(|out| out.extend_from_slice(&[1; 70]));
            queue.push_payload(Bytes::from_static(&[2; 4096]));
        }
        assert_eq!(queue.ready[30].as_ptr().addr(), queue.ready[0].as_ptr().addr() + 15 * 70);
    }

    #[test]
    fn bytes_leave_in_order_whatever_the_socket_takes() {
        let mut queue = Queue::default();
        let mut expected = Vec::new();
        for round in 0..200_usize {
            let header = vec![round as u8; 1 + round % 40];
            let payload = vec![!(round as u8); round * 7 % 900];
            queue.append(|out| out.extend_from_slice(&header));
            queue.push_payload(Bytes::from(payload.clone()));
            expected.extend(header);
            expected.extend(payload);
        }
        assert_eq!(queue.len(), expected.len());
        let mut sent = Vec::new();
        let mut step = 0;
        while !queue.is_empty() {
            step += 1;
            let mut budget = step * 13 % 700;
            let emptied = queue.write_to(|slices| {
                let mut written = 0;
                for slice in slices {
                    let take = slice.len().min(budget);
                    sent.extend_from_slice(&slice[..take]);
                    written += take;
                    budget -= take;
                }
                if written == 0 { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(written) }
            });
            assert_eq!(emptied.unwrap(), queue.is_empty());
        }
        assert_eq!(sent, expected);
    }
}
