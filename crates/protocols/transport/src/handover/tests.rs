use super::HANDOVER_BYTES_MIN;
use crate::testing::{encrypted_pair, pairs};
use crate::{Outbox, Senders, Stream};
use bytes::{Bytes, BytesMut};
use rustix::net::sockopt;
use std::io;
use std::rc::Rc;
use std::thread::{self, ThreadId};
use std::time::Duration;
use tokio::sync::oneshot;

/// Far more than the sockets of [`connections`] hold.
const MUCH_BYTES: usize = 8 << 20;

/// A connection without TLS and one with it.
async fn connections() -> [(Rc<Stream>, Rc<Stream>); 2] {
    let [open, _] = pairs().await;
    [open, encrypted_pair().await].map(|(one, other)| {
        for stream in [&one, &other] {
            stream.prepare(None).unwrap();
            sockopt::set_socket_send_buffer_size(stream, 128 << 10).unwrap();
        }
        (Rc::new(one), Rc::new(other))
    })
}

async fn in_time<T>(work: impl Future<Output = T>) -> T {
    tokio::select! {
        // First, so that the timer cannot make up for a lost wake-up.
        biased;
        () = tokio::time::sleep(Duration::from_secs(60)) => panic!("it hangs"),
        result = work => result,
    }
}

/// Reads so many bytes, or up to the end of the connection.
async fn read(stream: &Stream, bytes: usize) -> BytesMut {
    let mut buffer = BytesMut::with_capacity(bytes);
    while buffer.len() < bytes {
        in_time(stream.readable()).await.unwrap();
        match stream.try_read(&mut buffer) {
            Ok(0) => break,
            Ok(_) => {}
            Err(error) => assert_eq!(error.kind(), io::ErrorKind::WouldBlock),
        }
    }
    buffer
}

struct Payload {
    bytes: Vec<u8>,
    freed: Option<oneshot::Sender<ThreadId>>,
}

impl AsRef<[u8]> for Payload {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Payload {
    fn drop(&mut self) {
        let _ = self.freed.take().unwrap().send(thread::current().id());
    }
}

/// Queues and flushes a payload. The result tells which thread has freed it.
fn send(outbox: &Outbox, bytes: Vec<u8>) -> oneshot::Receiver<ThreadId> {
    let (freed, freed_by) = oneshot::channel();
    outbox.with(|queue| queue.push_payload(Bytes::from_owner(Payload { bytes, freed: Some(freed) })));
    outbox.flush();
    freed_by
}

/// Sends so many bytes to their end, and returns whether this thread has done it.
async fn is_sent_by_owner(outbox: &Outbox, peer: &Stream, bytes: usize) -> bool {
    let mut freed_by = send(outbox, vec![7; bytes]);
    let drain = async {
        in_time(outbox.drain()).await.unwrap();
        assert!(outbox.is_empty());
        freed_by.try_recv().unwrap()
    };
    let (sender, got) = tokio::join!(drain, read(peer, bytes));
    assert_eq!(got.len(), bytes);
    sender == thread::current().id()
}

#[tokio::test]
async fn only_long_queues_leave_the_owner_and_only_if_it_may_use_more_cores() {
    let senders = Senders::with_threads(2);
    for (own, peer) in connections().await {
        let outbox = Outbox::new(own.clone()).with_senders(&senders);
        for bytes in [4096, HANDOVER_BYTES_MIN, HANDOVER_BYTES_MIN - 1, MUCH_BYTES, 4096] {
            assert_eq!(is_sent_by_owner(&outbox, &peer, bytes).await, bytes < HANDOVER_BYTES_MIN);
        }
        let alone = Outbox::new(own).with_senders(&Senders::new(1));
        assert!(is_sent_by_owner(&alone, &peer, MUCH_BYTES).await);
    }
}

#[tokio::test]
async fn bytes_keep_their_order_in_both_directions_whoever_writes() {
    let senders = Senders::with_threads(3);
    let lengths = [9, 200_000, 1 << 20, 1, 4096, HANDOVER_BYTES_MIN, 70].into_iter().cycle();
    let pieces: Vec<Vec<u8>> = (0..100_u8).zip(lengths).map(|(value, length)| vec![value; length]).collect();
    let expected = pieces.concat();
    let write = async |stream: Rc<Stream>| {
        let outbox = Outbox::new(stream).with_senders(&senders);
        for batch in pieces.chunks(5) {
            for piece in batch {
                drop(send(&outbox, piece.clone()));
                tokio::task::yield_now().await;
            }
            in_time(outbox.drain()).await.unwrap();
        }
    };
    for (one, other) in connections().await {
        let bytes = expected.len();
        let ((), (), here, there) =
            tokio::join!(write(one.clone()), write(other.clone()), read(&one, bytes), read(&other, bytes));
        assert!(here == expected && there == expected);
    }
}

#[tokio::test]
async fn a_hung_peer_holds_no_thread_and_no_memory_after_its_end() {
    let senders = Senders::with_threads(1);
    for ((to_hung, hung), (own, peer)) in connections().await.into_iter().zip(connections().await) {
        let stuck = Outbox::new(to_hung).with_senders(&senders);
        let freed = send(&stuck, vec![1; MUCH_BYTES]);
        let outbox = Outbox::new(own).with_senders(&senders);
        assert!(!is_sent_by_owner(&outbox, &peer, MUCH_BYTES).await);
        assert!((1..MUCH_BYTES).contains(&stuck.len()), "what the senders hold counts as queued");
        drop(stuck);
        in_time(freed).await.unwrap();
        assert!(read(&hung, MUCH_BYTES).await.len() < MUCH_BYTES, "the connection ends");
    }
}

#[tokio::test]
async fn the_owner_learns_that_a_sender_has_failed() {
    let senders = Senders::with_threads(1);
    for (own, peer) in connections().await {
        let outbox = Outbox::new(own).with_senders(&senders);
        drop(send(&outbox, vec![1; MUCH_BYTES]));
        let leave = async move { drop(read(&peer, 1).await) };
        // Each must be woken by itself.
        let run = in_time(crate::seldom(outbox.run()));
        let drain = in_time(crate::seldom(outbox.drain()));
        let (ran, drained, ()) = tokio::join!(run, drain, leave);
        assert!(ran.is_err() && drained.is_err());
        assert!(outbox.drain().await.is_err(), "nothing may follow the gap");
    }
}
