//! A client that commits numbered rows to every server that accepts them, so it would notice two active ones.
//!
//! It speaks the "simple query" part of PostgreSQL's protocol by itself, because starting `psql` for every attempt would
//! take the guests' processor time.

use super::PATIENCE;
use parking_lot::Mutex;
use quoin_e2e::clock::{now, think};
use quoin_e2e::until;
use std::collections::BTreeSet;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

#[derive(Clone, Copy)]
pub(super) struct Commit {
    row: u64,
    pub(super) server: SocketAddr,
    pub(super) at: Instant,
}

#[derive(Default)]
pub(super) struct Client {
    next_row: AtomicU64,
    pub(super) commits: Mutex<Vec<Commit>>,
}

impl Client {
    /// Writes to a guest, whenever it runs PostgreSQL, until the guest ends.
    pub(super) fn write_to(self: &Arc<Self>, server: SocketAddr) {
        let client = Arc::clone(self);
        std::thread::spawn(move || {
            while client.insert(server).is_err_and(|error| error.kind() != io::ErrorKind::ConnectionRefused) {
                think(Duration::from_secs(1));
            }
        });
    }

    fn insert(&self, server: SocketAddr) -> io::Result<()> {
        let mut connection = Connection::open(server)?;
        connection.query("create table if not exists rows (n bigint)")?;
        loop {
            let row = self.next_row.fetch_add(1, Ordering::Relaxed);
            connection.query(&format!("insert into rows values ({row})"))?;
            self.commits.lock().push(Commit { row, server, at: now() });
            think(Duration::from_millis(50));
        }
    }

    /// Waits until a server has confirmed some more rows.
    pub(super) fn until_served_by(&self, server: SocketAddr) {
        let before = self.commits.lock().len();
        until("commits", PATIENCE, || {
            let count = self.commits.lock()[before..].iter().filter(|commit| commit.server == server).count();
            if count >= 20 { Ok(()) } else { Err(format!("{count} so far")) }
        });
    }

    /// Checks that a server has every row that any has confirmed, and returns their number.
    pub(super) fn check(&self, server: SocketAddr) -> usize {
        let confirmed: BTreeSet<u64> = self.commits.lock().iter().map(|commit| commit.row).collect();
        let rows = Connection::open(server).unwrap().query("select n from rows").unwrap();
        let found: BTreeSet<u64> = rows.iter().map(|row| row.parse().unwrap()).collect();
        let missing = &confirmed - &found;
        assert!(missing.is_empty(), "confirmed rows are missing: {missing:?}");
        confirmed.len()
    }
}

struct Connection(TcpStream);

impl Connection {
    fn open(server: SocketAddr) -> io::Result<Self> {
        let mut connection = Self(TcpStream::connect(server)?);
        connection.0.set_read_timeout(Some(PATIENCE))?;
        // The first message has no kind, and asks for version 3.0.
        connection.ask(b"", b"\0\x03\0\0user\0postgres\0\0")?;
        Ok(connection)
    }

    /// Returns the rows, which must have one column.
    fn query(&mut self, sql: &str) -> io::Result<Vec<String>> {
        self.ask(b"Q", format!("{sql}\0").as_bytes())
    }

    fn ask(&mut self, kind: &[u8], request: &[u8]) -> io::Result<Vec<String>> {
        let length = u32::try_from(request.len() + 4).unwrap().to_be_bytes();
        self.0.write_all(&[kind, length.as_slice(), request].concat())?;
        let mut rows = Vec::new();
        loop {
            let mut header = [0; 5];
            self.0.read_exact(&mut header)?;
            let [kind, length @ ..] = header;
            let mut body = vec![0; u32::from_be_bytes(length) as usize - 4];
            self.0.read_exact(&mut body)?;
            match kind {
                // The value follows the number of columns and its own length.
                b'D' => rows.push(String::from_utf8_lossy(&body[6..]).into_owned()),
                b'E' => return Err(io::Error::other(String::from_utf8_lossy(&body).into_owned())),
                b'Z' => return Ok(rows),
                _ => {}
            }
        }
    }
}
