//! Tests one connection, with the kernel and the gateway played here, byte by byte.

use super::*;
use quoin_nbd::{
    AttachmentInfo, BlockSizes, ConnectionName, ExportError, ExportErrorKind, ExportInfo, Handshake, Limits,
    Step,
};
use std::cell::Cell;
use std::future::Future;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UnixStream};
use tokio::sync::Mutex;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::LocalSet;

/// Nothing here takes this long unless it hangs.
const PATIENCE: Duration = Duration::from_secs(20);

fn request(kind: u16, cookie: u64, len_bytes: u32, data: &[u8]) -> Vec<u8> {
    let (magic, kind) = (0x2560_9513_u32.to_be_bytes(), kind.to_be_bytes());
    [&magic[..], &[0, 0], &kind, &cookie.to_be_bytes(), &[0; 8], &len_bytes.to_be_bytes(), data].concat()
}

fn reply(errno: u32, cookie: u64, data: &[u8]) -> Vec<u8> {
    let magic = 0x6744_6698_u32.to_be_bytes();
    [&magic[..], &errno.to_be_bytes(), &cookie.to_be_bytes(), data].concat()
}

async fn expect(stream: &mut (impl tokio::io::AsyncRead + Unpin), bytes: &[u8]) {
    let mut read = vec![0; bytes.len()];
    stream.read_exact(&mut read).await.unwrap();
    assert!(read == bytes, "{read:02x?} instead of {bytes:02x?}");
}

/// The attachment that the devices here began with.
const FIRST: AttachmentInfo = AttachmentInfo { cluster: [3; 16], volume: 7, epoch: 5, unbroken_since: 2 };

/// A gateway that answers handshakes by itself. The tests do the rest.
struct Gateway(TcpListener);

impl Gateway {
    async fn accept(&self) -> TcpStream {
        self.accept_with(64 << 20, Some(FIRST)).await
    }

    async fn accept_under(&self, unbroken_since: u64, epoch: u64) -> TcpStream {
        self.accept_with(64 << 20, Some(AttachmentInfo { epoch, unbroken_since, ..FIRST })).await
    }

    /// Accepts the next client that completes the handshake.
    async fn accept_with(&self, size_bytes: u64, attachment: Option<AttachmentInfo>) -> TcpStream {
        self.accept_named(size_bytes, attachment).await.0
    }

    /// Also returns the name of its connection.
    async fn accept_named(
        &self,
        size_bytes: u64,
        attachment: Option<AttachmentInfo>,
    ) -> (TcpStream, Option<ConnectionName>) {
        loop {
            let (stream, _) = self.0.accept().await.unwrap();
            let answer = Ok(ExportInfo {
                name: "vol1".into(),
                description: String::new(),
                size_bytes,
                read_only: false,
                multi_conn: true,
                block_sizes: BlockSizes::default(),
                attachment,
            });
            if let Ok(accepted) = shake_hands(stream, answer).await {
                return accepted;
            }
        }
    }

    /// Refuses the next client that opens the volume, because another gateway has it under this attachment.
    async fn refuse(&self, elsewhere: Option<AttachmentInfo>) {
        let refusal = ExportError::new(ExportErrorKind::Policy, "it is another gateway's");
        let refusal = ExportError { elsewhere, ..refusal };
        loop {
            let (stream, _) = self.0.accept().await.unwrap();
            match shake_hands(stream, Err(refusal.clone())).await {
                Err(error) if error.kind() == io::ErrorKind::PermissionDenied => return,
                _ => {}
            }
        }
    }
}

/// Runs the handshake until the client has its answer. A refusal is returned as an error.
async fn shake_hands(
    mut stream: TcpStream,
    answer: Result<ExportInfo, ExportError>,
) -> io::Result<(TcpStream, Option<ConnectionName>)> {
    let mut handshake = Handshake::new(Limits::default());
    let mut input = BytesMut::new();
    let (mut is_refused, refused) = (false, io::ErrorKind::PermissionDenied);
    loop {
        match handshake.advance(&mut input).unwrap() {
            Step::NeedMore { .. } => {
                if stream.read_buf(&mut input).await? == 0 {
                    return Err(if is_refused { refused } else { io::ErrorKind::UnexpectedEof }.into());
                }
            }
            Step::Send(bytes) => stream.write_all(&bytes).await?,
            Step::OpenExport { .. } => {
                is_refused = answer.is_err();
                handshake.answer_open(answer.clone());
            }
            Step::Transmission { negotiated, .. } => return Ok((stream, negotiated.connection)),
            other => panic!("{other:?}"),
        }
    }
}

fn pair() -> (UnixStream, Duplex) {
    let (kernel, ours) = crate::kernel::pair().unwrap();
    kernel.set_nonblocking(true).unwrap();
    (UnixStream::from_std(kernel).unwrap(), ours)
}

/// Plays the kernel when it gets new sockets. The test receives the other ends.
struct Renewals {
    kernels: UnboundedSender<UnixStream>,
    is_detached: Cell<bool>,
}

impl Sockets for Renewals {
    async fn renew(&self, _: usize) -> Option<Duplex> {
        let (kernel, ours) = pair();
        self.kernels.send(kernel).unwrap();
        (!self.is_detached.get()).then_some(ours)
    }
}

struct Bench {
    gateway: Gateway,
    shared: Rc<Shared>,
    sockets: Rc<Renewals>,
    kernels: Mutex<UnboundedReceiver<UnixStream>>,
}

impl Bench {
    async fn new(connections: usize, timeout: Duration) -> Self {
        Self::with_origin(connections, timeout, Some(FIRST.into())).await
    }

    async fn with_origin(connections: usize, timeout: Duration, origin: Option<Origin>) -> Self {
        let gateway = Gateway(TcpListener::bind("127.0.0.1:0").await.unwrap());
        let (sender, kernels) = unbounded_channel();
        let backend =
            Backend { gateway: gateway.0.local_addr().unwrap().to_string(), volume: "vol1".into(), origin };
        let name = ConnectionName { client: [7; 16], process: 1, number: 0 };
        let shared = Rc::new(Shared::new(backend, name, 64 << 20, timeout, connections));
        let sockets = Rc::new(Renewals { kernels: sender, is_detached: Cell::new(false) });
        Self { gateway, shared, sockets, kernels: Mutex::new(kernels) }
    }

    /// Starts a connection, and returns the kernel's end.
    fn link(&self, number: usize) -> (UnixStream, tokio::task::JoinHandle<()>) {
        let (kernel, ours) = pair();
        let link = Link::new(self.shared.clone(), number, ours);
        (kernel, tokio::task::spawn_local(link.run(None, self.sockets.clone())))
    }

    /// Starts a connection, and returns the kernel's and the gateway's ends.
    async fn connected(&self, number: usize) -> (UnixStream, TcpStream, tokio::task::JoinHandle<()>) {
        let (kernel, link) = self.link(number);
        (kernel, self.gateway.accept().await, link)
    }

    async fn renewed(&self) -> UnixStream {
        self.kernels.lock().await.recv().await.unwrap()
    }
}

fn play(scene: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let scene = async { tokio::time::timeout(PATIENCE, scene).await.expect("nothing hangs") };
    LocalSet::new().block_on(&runtime, scene);
}

#[test]
fn requests_that_a_lost_gateway_left_unanswered_are_sent_again() {
    play(async {
        let bench = Bench::new(1, Duration::from_secs(30)).await;
        let (mut kernel, mut gateway, link) = bench.connected(0).await;
        let (write, read) = (request(1, 1, 4, b"data"), request(0, 2, 3, b""));
        kernel.write_all(&[&write[..], &read].concat()).await.unwrap();
        expect(&mut gateway, &[&write[..], &read].concat()).await;
        // The first request is answered, the second only in part.
        let cut = &reply(0, 2, b"abc")[..18];
        gateway.write_all(&[&reply(0, 1, b"")[..], cut].concat()).await.unwrap();
        expect(&mut kernel, &reply(0, 1, b"")).await;
        drop(gateway);
        // Meanwhile the kernel sends another request.
        let flush = request(3, 3, 0, b"");
        kernel.write_all(&flush).await.unwrap();
        let mut gateway = bench.gateway.accept().await;
        expect(&mut gateway, &[&read[..], &flush].concat()).await;
        gateway.write_all(&[reply(0, 3, b""), reply(0, 2, b"abc")].concat()).await.unwrap();
        expect(&mut kernel, &[reply(0, 3, b""), reply(0, 2, b"abc")].concat()).await;
        kernel.write_all(&request(2, 0, 0, b"")).await.unwrap();
        link.await.unwrap();
    });
}

#[test]
fn a_write_that_was_cut_off_is_sent_again_as_a_whole() {
    play(async {
        let bench = Bench::new(1, Duration::from_secs(30)).await;
        let (kernel, mut gateway, _link) = bench.connected(0).await;
        // More than all buffers on the way hold.
        let data: Vec<u8> = (0..32_u32 << 20).map(|n| (n % 251) as u8).collect();
        let write = request(1, 1, data.len() as u32, &data);
        let (mut from_relay, mut to_relay) = kernel.into_split();
        let sent = write.clone();
        let sending =
            tokio::task::spawn_local(async move { to_relay.write_all(&sent).await.map(|()| to_relay) });
        expect(&mut gateway, &write[..1 << 20]).await;
        drop(gateway);
        let mut gateway = bench.gateway.accept().await;
        expect(&mut gateway, &write).await;
        gateway.write_all(&reply(0, 1, b"")).await.unwrap();
        expect(&mut from_relay, &reply(0, 1, b"")).await;
        sending.await.unwrap().unwrap();
    });
}

#[test]
fn after_its_time_out_the_kernel_gets_a_new_socket_and_no_old_answer() {
    play(async {
        let bench = Bench::new(1, Duration::from_secs(30)).await;
        let (mut kernel, mut gateway, link) = bench.connected(0).await;
        let read = request(0, 1, 3, b"");
        kernel.write_all(&read).await.unwrap();
        expect(&mut gateway, &read).await;
        drop(kernel);
        let mut kernel = bench.renewed().await;
        let again = request(0, 7, 3, b"");
        kernel.write_all(&again).await.unwrap();
        expect(&mut gateway, &again).await;
        gateway.write_all(&[reply(0, 1, b"old"), reply(0, 7, b"new")].concat()).await.unwrap();
        expect(&mut kernel, &reply(0, 7, b"new")).await;
        // A detached device gets no new socket.
        bench.sockets.is_detached.set(true);
        drop(kernel);
        link.await.unwrap();
    });
}

#[test]
fn writes_wait_on_all_connections_while_one_is_unanswered_for_too_long() {
    play(async {
        // Half of this timeout is zero, so this applies at once.
        let bench = Bench::new(2, Duration::ZERO).await;
        let (mut first, mut gateway_of_first, _one) = bench.connected(0).await;
        let (mut second, mut gateway_of_second, _two) = bench.connected(1).await;
        let old = request(1, 1, 3, b"old");
        first.write_all(&old).await.unwrap();
        expect(&mut gateway_of_first, &old).await;
        // The kernel repeats the write on the other connection, and also reads there.
        let (again, read) = (request(1, 5, 3, b"old"), request(0, 6, 1, b""));
        second.write_all(&[&read[..], &again].concat()).await.unwrap();
        expect(&mut gateway_of_second, &read).await;
        gateway_of_second.write_all(&reply(0, 6, b"x")).await.unwrap();
        expect(&mut second, &reply(0, 6, b"x")).await;
        until_held(&bench, 1).await;
        gateway_of_first.write_all(&reply(0, 1, b"")).await.unwrap();
        expect(&mut gateway_of_second, &again).await;
    });
}

/// Waits until the relay has taken a request that it holds back.
async fn until_held(bench: &Bench, number: usize) {
    while bench.shared.relays[number].borrow().waiting_since().is_none() {
        tokio::task::yield_now().await;
    }
}

/// The kernel does not repeat the second write until that one's own timeout.
#[test]
fn a_write_that_has_not_timed_out_is_answered_on_the_new_socket() {
    play(async {
        let bench = Bench::new(1, Duration::from_secs(30)).await;
        let (mut kernel, mut gateway, _link) = bench.connected(0).await;
        let (old, young, again) = (request(1, 1, 1, b"a"), request(1, 2, 1, b"b"), request(1, 3, 1, b"a"));
        while bench.shared.monitor.connected.load(Ordering::Relaxed) == 0 {
            tokio::task::yield_now().await;
        }
        let long_ago = since_boot().saturating_sub(bench.shared.timeout);
        bench.shared.relays[0].borrow_mut().take_requests(&mut old[..].into(), long_ago).unwrap();
        bench.shared.pass_on(0, &mut Queue::default()).unwrap();
        kernel.write_all(&young).await.unwrap();
        until_held(&bench, 0).await;
        drop(kernel);
        let mut kernel = bench.renewed().await;
        kernel.write_all(&again).await.unwrap();
        gateway.write_all(&reply(0, 1, b"")).await.unwrap();
        expect(&mut gateway, &young).await;
        gateway.write_all(&reply(0, 2, b"")).await.unwrap();
        expect(&mut gateway, &again).await;
        gateway.write_all(&reply(0, 3, b"")).await.unwrap();
        expect(&mut kernel, &[reply(0, 2, b""), reply(0, 3, b"")].concat()).await;
    });
}

/// When two connections time out together, the kernel repeats the first request on the second one, and closes that.
#[test]
fn a_write_that_is_only_read_after_the_kernel_closed_its_end_is_answered_on_the_new_socket() {
    play(async {
        let bench = Bench::new(1, Duration::from_secs(30)).await;
        let (kernel, mut gateway, _link) = bench.connected(0).await;
        let (old, last) = (request(1, 1, 1, b"a"), request(1, 2, 1, b"b"));
        while bench.shared.monitor.connected.load(Ordering::Relaxed) == 0 {
            tokio::task::yield_now().await;
        }
        let long_ago = since_boot().saturating_sub(bench.shared.timeout);
        bench.shared.relays[0].borrow_mut().take_requests(&mut old[..].into(), long_ago).unwrap();
        bench.shared.pass_on(0, &mut Queue::default()).unwrap();
        assert_eq!(rustix::io::write(&kernel, &last), Ok(last.len()));
        drop(kernel);
        let mut kernel = bench.renewed().await;
        gateway.write_all(&reply(0, 1, b"")).await.unwrap();
        expect(&mut gateway, &last).await;
        gateway.write_all(&reply(0, 2, b"")).await.unwrap();
        expect(&mut kernel, &reply(0, 2, b"")).await;
    });
}

/// The later one may be its repetition, or a newer write to the same place.
#[test]
fn a_write_that_waits_for_its_connection_is_not_overtaken() {
    play(async {
        let bench = Bench::new(2, Duration::from_secs(30)).await;
        let (mut second, mut gateway_of_second, _two) = bench.connected(1).await;
        let (mut first, _one) = bench.link(0);
        let (earlier, later) = (request(1, 1, 1, b"a"), request(1, 2, 1, b"b"));
        first.write_all(&earlier).await.unwrap();
        until_held(&bench, 0).await;
        second.write_all(&later).await.unwrap();
        until_held(&bench, 1).await;
        expect(&mut bench.gateway.accept().await, &earlier).await;
        expect(&mut gateway_of_second, &later).await;
    });
}

#[test]
fn the_kernel_gets_a_new_socket_even_while_the_gateway_takes_nothing() {
    play(async {
        let bench = Bench::new(1, Duration::from_secs(30)).await;
        let (mut kernel, mut gateway, _link) = bench.connected(0).await;
        let write = request(1, 1, 32 << 20, &vec![0; 32 << 20]);
        kernel.write_all(&write).await.unwrap();
        expect(&mut gateway, &write[..28]).await;
        drop(kernel);
        bench.renewed().await;
    });
}

/// Otherwise the kernel would repeat it again and again.
#[test]
fn zeroing_that_exceeds_the_kernels_time_out_is_done_once() {
    play(async {
        let bench = Bench::new(2, Duration::from_secs(30)).await;
        let (mut first, mut gateway_of_first, _one) = bench.connected(0).await;
        let (mut second, mut gateway_of_second, _two) = bench.connected(1).await;
        // The tag stays the same, and the count rises.
        let cookie = |count: u64| u64::from_be_bytes((count << 32 | 9).to_ne_bytes());
        let zeroing = request(6, cookie(1), u32::MAX, b"");
        first.write_all(&zeroing).await.unwrap();
        expect(&mut gateway_of_first, &zeroing).await;
        drop(first);
        let _first = bench.renewed().await;
        second.write_all(&request(6, cookie(2), u32::MAX, b"")).await.unwrap();
        gateway_of_first.write_all(&reply(0, cookie(1), b"")).await.unwrap();
        expect(&mut second, &reply(0, cookie(2), b"")).await;
        // The repeated request is not passed on to the gateway.
        let flush = request(3, 3, 0, b"");
        second.write_all(&flush).await.unwrap();
        expect(&mut gateway_of_second, &flush).await;
    });
}

/// The kernel's timeout began when it sent the request, not when that was passed on.
#[test]
fn a_repeated_write_waits_for_the_first_one_however_recent_that_is() {
    play(async {
        let bench = Bench::new(2, Duration::from_secs(30)).await;
        let (mut first, mut gateway_of_first, _one) = bench.connected(0).await;
        let (mut second, mut gateway_of_second, _two) = bench.connected(1).await;
        let write = request(1, 1, 3, b"old");
        first.write_all(&write).await.unwrap();
        expect(&mut gateway_of_first, &write).await;
        drop(first);
        let _first = bench.renewed().await;
        let (again, read) = (request(1, 5, 3, b"old"), request(0, 6, 1, b""));
        second.write_all(&[&read[..], &again].concat()).await.unwrap();
        expect(&mut gateway_of_second, &read).await;
        gateway_of_second.write_all(&reply(0, 6, b"x")).await.unwrap();
        expect(&mut second, &reply(0, 6, b"x")).await;
        until_held(&bench, 1).await;
        gateway_of_first.write_all(&reply(0, 1, b"")).await.unwrap();
        expect(&mut gateway_of_second, &again).await;
    });
}

/// A gateway that stops answers the same as one that has lost the volume. So the relay reconnects to find out.
#[test]
fn requests_refused_by_a_stopping_gateway_go_to_its_successor() {
    play(async {
        let bench = Bench::new(2, Duration::from_secs(30)).await;
        let (mut first, mut gateway_of_first, _one) = bench.connected(0).await;
        let (mut second, mut gateway_of_second, _two) = bench.connected(1).await;
        let (write, flush, read) = (request(1, 1, 1, b"x"), request(3, 2, 0, b""), request(0, 3, 2, b""));
        first.write_all(&[&write[..], &flush].concat()).await.unwrap();
        second.write_all(&read).await.unwrap();
        expect(&mut gateway_of_first, &[&write[..], &flush].concat()).await;
        expect(&mut gateway_of_second, &read).await;
        gateway_of_first.write_all(&reply(108, 2, b"")).await.unwrap();
        let mut gateway_of_first = bench.gateway.accept_under(2, 6).await;
        expect(&mut gateway_of_first, &[&write[..], &flush].concat()).await;
        gateway_of_first.write_all(&[reply(0, 2, b""), reply(0, 1, b"")].concat()).await.unwrap();
        expect(&mut first, &[reply(0, 2, b""), reply(0, 1, b"")].concat()).await;
        gateway_of_second.write_all(&reply(0, 3, b"ab")).await.unwrap();
        expect(&mut second, &reply(0, 3, b"ab")).await;
    });
}

#[test]
fn a_gateway_that_hangs_up_at_once_is_tried_less_and_less_often() {
    play(async {
        let bench = Bench::new(1, Duration::from_secs(30)).await;
        let begun = since_boot();
        let (_kernel, link) = bench.link(0);
        for _ in 0..7 {
            drop(bench.gateway.accept().await);
        }
        // The pauses start at 5 ms, and double each time.
        assert!(since_boot() - begun >= Duration::from_millis(315));
        link.abort();
    });
}

#[test]
fn requests_fail_if_a_restarted_gateway_has_lost_the_volume() {
    play(async {
        let bench = Bench::new(1, Duration::from_secs(30)).await;
        let (mut kernel, mut gateway, _link) = bench.connected(0).await;
        let write = request(1, 1, 1, b"x");
        kernel.write_all(&write).await.unwrap();
        expect(&mut gateway, &write).await;
        gateway.write_all(&reply(108, 1, b"")).await.unwrap();
        expect_silence(bench.gateway.accept_under(7, 7).await).await;
        expect(&mut kernel, &reply(108, 1, b"")).await;
    });
}

/// They fail at once. Nobody need wait for the other gateway to release the volume.
#[test]
fn requests_fail_if_another_gateway_has_the_volume_and_wait_after_other_refusals() {
    play(async {
        let bench = Bench::new(1, Duration::from_secs(30)).await;
        let (mut kernel, _link) = bench.link(0);
        drop(bench.gateway.accept().await);
        let flush = request(3, 1, 0, b"");
        kernel.write_all(&flush).await.unwrap();
        // First refused without an attachment, then because a gateway of the same run has the volume.
        bench.gateway.refuse(None).await;
        bench.gateway.refuse(Some(AttachmentInfo { epoch: 6, ..FIRST })).await;
        let mut gateway = bench.gateway.accept_under(2, 6).await;
        expect(&mut gateway, &flush).await;
        drop(gateway);
        bench.gateway.refuse(Some(AttachmentInfo { epoch: 7, unbroken_since: 7, ..FIRST })).await;
        expect(&mut kernel, &reply(108, 1, b"")).await;
    });
}

/// Without an origin to compare, the device cannot tell whether the gateway has lost the volume.
#[test]
fn without_an_origin_requests_fail_when_the_gateway_shuts_down() {
    play(async {
        let bench = Bench::with_origin(2, Duration::from_secs(30), None).await;
        let (mut first, mut gateway_of_first, one) = bench.connected(0).await;
        let (mut second, mut gateway_of_second, two) = bench.connected(1).await;
        first.write_all(&request(1, 1, 1, b"x")).await.unwrap();
        second.write_all(&request(3, 2, 0, b"")).await.unwrap();
        expect(&mut gateway_of_first, &request(1, 1, 1, b"x")).await;
        expect(&mut gateway_of_second, &request(3, 2, 0, b"")).await;
        gateway_of_first.write_all(&reply(108, 1, b"")).await.unwrap();
        expect(&mut first, &reply(108, 1, b"")).await;
        expect(&mut second, &reply(108, 2, b"")).await;
        second.write_all(&request(0, 3, 4096, b"")).await.unwrap();
        expect(&mut second, &reply(108, 3, b"")).await;
        for (mut kernel, link) in [(first, one), (second, two)] {
            kernel.write_all(&request(2, 0, 0, b"")).await.unwrap();
            link.await.unwrap();
        }
    });
}

#[test]
fn if_the_kernel_closes_its_end_without_a_timeout_only_its_disconnect_counts() {
    play(async {
        let bench = Bench::new(1, Duration::from_secs(30)).await;
        // A request, and then the end, before the relay reads anything.
        let (mut kernel, link) = bench.link(0);
        kernel.write_all(&request(1, 1, 1, b"x")).await.unwrap();
        drop(kernel);
        let mut gateway = bench.gateway.accept().await;
        let mut kernel = bench.renewed().await;
        let flush = request(3, 2, 0, b"");
        kernel.write_all(&flush).await.unwrap();
        expect(&mut gateway, &flush).await;
        gateway.write_all(&reply(0, 2, b"")).await.unwrap();
        expect(&mut kernel, &reply(0, 2, b"")).await;
        kernel.write_all(&request(2, 0, 0, b"")).await.unwrap();
        drop(kernel);
        link.await.unwrap();
        assert!(bench.kernels.lock().await.try_recv().is_err(), "no new socket was requested");
    });
}

#[test]
fn a_smaller_volume_is_another_one() {
    play(async {
        let bench = Bench::new(1, Duration::from_secs(30)).await;
        let (mut kernel, _link) = bench.link(0);
        drop(bench.gateway.accept().await);
        kernel.write_all(&request(3, 1, 0, b"")).await.unwrap();
        bench.gateway.accept_with(32 << 20, Some(FIRST)).await;
        expect(&mut kernel, &reply(108, 1, b"")).await;
    });
}

#[test]
fn all_connections_are_opened_again_when_one_finds_the_volume_grown() {
    play(async {
        let bench = Bench::new(2, Duration::from_secs(30)).await;
        let (_first, gateway_of_first, _one) = bench.connected(0).await;
        let (mut second, gateway_of_second, _two) = bench.connected(1).await;
        drop(gateway_of_first);
        let _gateway_of_first = bench.gateway.accept_with(128 << 20, Some(FIRST)).await;
        bench.shared.size_bytes.subscribe().wait_for(|bytes| *bytes == 128 << 20).await.unwrap();
        let write = request(1, 1, 1, b"x");
        second.write_all(&write).await.unwrap();
        expect_silence(gateway_of_second).await;
        expect(&mut bench.gateway.accept_with(128 << 20, Some(FIRST)).await, &write).await;
    });
}

#[test]
fn a_process_that_leaves_answers_every_request_that_the_kernel_could_send() {
    play(async {
        let bench = Bench::new(1, Duration::from_secs(30)).await;
        let (mut kernel, mut gateway, _link) = bench.connected(0).await;
        for cookie in 1..=2 {
            let write = request(1, cookie, 1, b"x");
            kernel.write_all(&write).await.unwrap();
            expect(&mut gateway, &write).await;
            bench.shared.leaving.cancel();
        }
        gateway.write_all(&[reply(0, 1, b""), reply(0, 2, b"")].concat()).await.unwrap();
        expect(&mut kernel, &reply(0, 1, b"")).await;
        let refused = kernel.write_all(&request(1, 3, 1, b"x")).await.unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::BrokenPipe);
        expect(&mut kernel, &reply(0, 2, b"")).await;
    });
}

/// Waits until the relay closes the connection, and checks that it has sent nothing.
async fn expect_silence(mut gateway: TcpStream) {
    let mut said = Vec::new();
    gateway.read_to_end(&mut said).await.unwrap();
    assert!(said.is_empty(), "{said:02x?}");
}

#[test]
fn a_device_goes_on_through_all_attachments_of_a_run() {
    play(async {
        let bench = Bench::new(1, Duration::from_secs(30)).await;
        let (mut kernel, _link) = bench.link(0);
        let mut gateway = bench.gateway.accept_under(5, 5).await;
        let write = request(1, 1, 1, b"x");
        kernel.write_all(&write).await.unwrap();
        for (unbroken_since, epoch) in [(2, 6), (5, 9), (2, 40)] {
            expect(&mut gateway, &write).await;
            drop(gateway);
            gateway = bench.gateway.accept_under(unbroken_since, epoch).await;
        }
        expect(&mut gateway, &write).await;
        gateway.write_all(&reply(0, 1, b"")).await.unwrap();
        expect(&mut kernel, &reply(0, 1, b"")).await;
    });
}

/// The attachment turned out to be lossy after the device had continued under it. It is not the device's origin.
#[test]
fn requests_fail_once_a_later_attachment_turns_out_to_be_lossy() {
    play(async {
        let bench = Bench::new(1, Duration::from_secs(30)).await;
        let (mut kernel, _link) = bench.link(0);
        drop(bench.gateway.accept().await);
        let mut gateway = bench.gateway.accept_under(2, 6).await;
        let flush = request(3, 1, 0, b"");
        kernel.write_all(&flush).await.unwrap();
        expect(&mut gateway, &flush).await;
        drop(gateway);
        expect_silence(bench.gateway.accept_under(6, 6).await).await;
        expect(&mut kernel, &reply(108, 1, b"")).await;
    });
}

#[test]
fn nothing_is_sent_again_if_another_gateway_had_the_volume_meanwhile() {
    play(async {
        let bench = Bench::new(2, Duration::from_secs(30)).await;
        let (mut first, mut gateway_of_first, one) = bench.connected(0).await;
        let (mut second, mut gateway_of_second, two) = bench.connected(1).await;
        let (write, flush) = (request(1, 1, 1, b"x"), request(3, 2, 0, b""));
        first.write_all(&write).await.unwrap();
        second.write_all(&flush).await.unwrap();
        expect(&mut gateway_of_first, &write).await;
        expect(&mut gateway_of_second, &flush).await;
        // One connection is opened again within the run. The other one follows after another gateway had the volume.
        drop(gateway_of_first);
        let mut gateway_of_first = bench.gateway.accept_under(2, 6).await;
        expect(&mut gateway_of_first, &write).await;
        drop(gateway_of_second);
        expect_silence(bench.gateway.accept_under(8, 8).await).await;
        expect(&mut second, &reply(108, 2, b"")).await;
        expect(&mut first, &reply(108, 1, b"")).await;
        expect_silence(gateway_of_first).await;
        for (mut kernel, link) in [(first, one), (second, two)] {
            kernel.write_all(&[request(0, 3, 4096, b""), request(2, 0, 0, b"")].concat()).await.unwrap();
            expect(&mut kernel, &reply(108, 3, b"")).await;
            link.await.unwrap();
        }
    });
}

#[test]
fn a_new_volume_of_the_same_name_is_another_one() {
    play(async {
        let bench = Bench::new(1, Duration::from_secs(30)).await;
        let (mut kernel, _link) = bench.link(0);
        drop(bench.gateway.accept().await);
        kernel.write_all(&request(3, 1, 0, b"")).await.unwrap();
        let other = AttachmentInfo { volume: 8, epoch: 5, unbroken_since: 1, ..FIRST };
        expect_silence(bench.gateway.accept_with(64 << 20, Some(other)).await).await;
        expect(&mut kernel, &reply(108, 1, b"")).await;
    });
}

/// Another NBD server has the address. The gateway may still return, and confirm it.
#[test]
fn requests_wait_while_the_gateway_does_not_send_its_attachment() {
    play(async {
        let bench = Bench::new(1, Duration::from_secs(30)).await;
        let (mut kernel, _link) = bench.link(0);
        drop(bench.gateway.accept().await);
        let flush = request(3, 1, 0, b"");
        kernel.write_all(&flush).await.unwrap();
        for _ in 0..2 {
            expect_silence(bench.gateway.accept_with(64 << 20, None).await).await;
        }
        let mut gateway = bench.gateway.accept_under(2, 6).await;
        expect(&mut gateway, &flush).await;
        gateway.write_all(&reply(0, 1, b"")).await.unwrap();
        expect(&mut kernel, &reply(0, 1, b"")).await;
    });
}

#[test]
fn a_probe_has_no_name_so_that_it_and_a_disk_do_not_replace_each_other() {
    play(async {
        let bench = Bench::new(1, Duration::from_secs(30)).await;
        let accept = || bench.gateway.accept_named(64 << 20, Some(FIRST));
        let (probe, (_stream, name)) =
            tokio::join!(crate::probe::Probe::open(&bench.shared.gateway, "vol1"), accept());
        probe.unwrap();
        assert_eq!(name, None);
        let _disk = bench.link(0);
        assert_eq!(accept().await.1, Some(bench.shared.name));
    });
}
