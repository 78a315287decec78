//! Measures what the relay of an attached disk costs. Run it with `cargo xtask bench relay`; it takes under a minute.
//!
//! One client plays the kernel, by turns directly at the gateway and through the relay, which runs on a thread of this
//! program. The cost of the kernel's own client is not included.

use benches::usage::{come_to_rest, machine};
use benches::{Selection, owned, print_table};
use bytes::{BufMut, BytesMut};
use clap::{Parser, value_parser};
use quoin_e2e::Dev;
use quoin_e2e::clock::now;
use quoin_e2e::pattern::mix;
use quoin_nbd::client::{ClientHandshake, ClientStep};
use rustix::net::sockopt;
use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::mpsc;
use std::time::Duration;

const KIB: usize = 1024;
const MIB: usize = KIB * KIB;
const VOLUME: &str = "vol1";
const VOLUME_BYTES: usize = 64 * MIB;
/// Short turns let all ways meet the same changes in the machine's speed.
const TURN: Duration = Duration::from_millis(250);
/// The default of `--busy-poll`.
const BUSY_POLL: Duration = Duration::from_micros(400);

// From proto.md of the NBD project.
const REQUEST_MAGIC: u32 = 0x2560_9513;
const REQUEST_BYTES: usize = 28;
const READ: u16 = 0;
const WRITE: u16 = 1;
const FLUSH: u16 = 3;

struct Line {
    name: &'static str,
    /// The requests of one operation. With several, the depth must be 1.
    commands: &'static [u16],
    bytes: usize,
    depth: u64,
}

/// Reads come first, while the data is cached and nothing is written back.
const LINES: [Line; 6] = [
    Line { name: "read 4k x1", commands: &[READ], bytes: 4 * KIB, depth: 1 },
    Line { name: "read 4k x32", commands: &[READ], bytes: 4 * KIB, depth: 32 },
    Line { name: "read 1m x4", commands: &[READ], bytes: MIB, depth: 4 },
    Line { name: "commit 8k x1", commands: &[WRITE, FLUSH], bytes: 8 * KIB, depth: 1 },
    Line { name: "write 4k x32", commands: &[WRITE], bytes: 4 * KIB, depth: 32 },
    Line { name: "write 1m x4", commands: &[WRITE], bytes: MIB, depth: 4 },
];

/// Measures what the relay of an attached disk costs
#[derive(Parser)]
struct Options {
    /// How long each line takes on each way
    #[arg(long, default_value_t = 2, value_parser = value_parser!(u64).range(1..))]
    seconds: u64,
    #[command(flatten)]
    selection: Selection,
}

/// The sums over the turns of one way.
#[derive(Default)]
struct Totals {
    operations: f64,
    time: Duration,
    relay_cpu_ns: f64,
    relay_sleeps: f64,
}

impl Totals {
    fn rate(&self) -> f64 {
        self.operations / self.time.as_secs_f64()
    }

    fn row(&self, line: &Line, way: &str, direct: &Self) -> Vec<String> {
        vec![
            line.name.to_owned(),
            way.to_owned(),
            format!("{:.0}", self.rate()),
            format!("{:.2}", self.rate() / direct.rate()),
            format!("{:.1} µs", self.relay_cpu_ns / 1e3 / self.operations),
            format!("{:.2}", self.relay_sleeps / self.operations),
        ]
    }
}

fn main() -> Result<(), String> {
    let options = Options::parse();
    let wanted: Vec<_> = LINES.iter().filter(|line| options.selection.wants(line.name)).collect();
    if wanted.is_empty() {
        return Err(options.selection.no_match());
    }
    println!("machine: {}", machine());
    let dev = Dev::start_with_defaults(&["--size", &format!("{}MiB", VOLUME_BYTES / MIB)]);
    let gateway = dev.nbd_address();
    // This connection also keeps the volume attached between the turns.
    let mut nbd = dev.nbd();
    let offsets = || (0..VOLUME_BYTES as u64).step_by(MIB);
    let data = vec![0xa5; MIB];
    offsets().for_each(|offset| nbd.write(offset, &data).expect("a write"));
    nbd.flush().expect("a flush");
    come_to_rest(&dev.dir());
    offsets().for_each(|offset| drop(nbd.read(offset, MIB as u32).expect("a read")));
    let mut table =
        vec![owned(&["workload", "way", "per second", "÷ direct", "relay's CPU", "its wake-ups"])];
    for line in wanted {
        let mut direct = Totals::default();
        let mut relayed = Totals::default();
        let mut polling = Totals::default();
        while direct.time.as_secs() < options.seconds {
            turn(connect(gateway), line, &mut direct);
            relayed_turn(gateway, Duration::ZERO, line, &mut relayed);
            relayed_turn(gateway, BUSY_POLL, line, &mut polling);
        }
        table.push(direct.row(line, "direct", &direct));
        table.push(relayed.row(line, "relay", &direct));
        table.push(polling.row(line, "relay, polling", &direct));
    }
    print_table(&table);
    Ok(())
}

fn connect(gateway: SocketAddr) -> TcpStream {
    let mut stream = TcpStream::connect(gateway).expect("the gateway");
    stream.set_nodelay(true).expect("an open socket");
    // Pacing would slow down the direct way, and flatter the relay.
    let _ = sockopt::set_tcp_congestion(&stream, "cubic")
        .or_else(|_| sockopt::set_tcp_congestion(&stream, "reno"));
    let mut handshake = ClientHandshake::new(VOLUME);
    let mut input = BytesMut::new();
    loop {
        match handshake.advance(&mut input).expect("the volume") {
            ClientStep::NeedMore { .. } => {
                let mut byte = [0];
                stream.read_exact(&mut byte).expect("the handshake");
                input.extend_from_slice(&byte);
            }
            ClientStep::Send(bytes) => stream.write_all(&bytes).expect("the handshake"),
            ClientStep::Opened(_) => return stream,
        }
    }
}

fn relayed_turn(gateway: SocketAddr, busy_poll: Duration, line: &Line, totals: &mut Totals) {
    let (opened, socket) = mpsc::channel();
    let relay = std::thread::spawn(move || {
        quoin_attach::relay_without_device(&gateway.to_string(), VOLUME, busy_poll, &opened)
            .expect("the relay");
        (of_this_thread("schedstat", ""), of_this_thread("status", "voluntary_ctxt_switches:"))
    });
    turn(socket.recv().expect("the relay's socket"), line, totals);
    let (cpu_ns, sleeps) = relay.join().expect("the relay");
    totals.relay_cpu_ns += cpu_ns;
    totals.relay_sleeps += sleeps;
}

/// The first number after `label` in one of this thread's files in `/proc`.
fn of_this_thread(file: &str, label: &str) -> f64 {
    let text = fs::read_to_string(format!("/proc/thread-self/{file}")).unwrap_or_default();
    text.lines()
        .find_map(|line| line.strip_prefix(label)?.split_whitespace().next()?.parse().ok())
        .unwrap_or(f64::NAN)
}

/// Like the kernel, it sends each request by itself, and reads a reply's header before its data.
fn turn(mut socket: impl Read + Write, line: &Line, totals: &mut Totals) {
    let mut buffer = vec![0xa5; REQUEST_BYTES + line.bytes];
    let mut sent = 0;
    let mut answered = 0;
    let begun = now();
    loop {
        while sent - answered < line.depth && begun.elapsed() < TURN {
            socket.write_all(request(line, sent, &mut buffer)).expect("a request");
            sent += 1;
        }
        if answered == sent {
            break;
        }
        let mut reply = [0_u8; 16];
        socket.read_exact(&mut reply).expect("a reply");
        assert_eq!(reply[4..8], [0_u8; 4], "a request failed");
        if line.commands.contains(&READ) {
            socket.read_exact(&mut buffer[REQUEST_BYTES..]).expect("a reply's data");
        }
        answered += 1;
    }
    totals.time += begun.elapsed();
    totals.operations += answered as f64 / line.commands.len() as f64;
}

/// Writes the header of the request with this number before the data in `buffer`, and returns what to send.
fn request<'a>(line: &Line, number: u64, buffer: &'a mut [u8]) -> &'a [u8] {
    let command = line.commands[number as usize % line.commands.len()];
    let bytes = if command == FLUSH { 0 } else { line.bytes };
    let place = mix(number) % (VOLUME_BYTES / line.bytes) as u64;
    let mut header = &mut buffer[..REQUEST_BYTES];
    header.put_u32(REQUEST_MAGIC);
    header.put_u16(0);
    header.put_u16(command);
    header.put_u64(number);
    header.put_u64(place * bytes as u64);
    header.put_u32(bytes as u32);
    &buffer[..REQUEST_BYTES + if command == WRITE { bytes } else { 0 }]
}
