//! A proxy in front of the S3 server, which holds requests back or answers them itself.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

/// What becomes of a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Fate {
    /// The server answers it.
    Pass,
    /// It waits for the next rule.
    Hold,
    /// The proxy answers it, with this status and body.
    Answer(u16, Vec<u8>),
    /// Its connection is closed.
    Cut,
}

/// Decides by a request's first line, such as `GET /bucket/format HTTP/1.1`.
type Rule = Box<dyn Fn(&str) -> Fate + Send>;

struct Shared {
    rule: Mutex<Rule>,
    has_changed: Condvar,
}

impl Shared {
    fn rule(&self) -> MutexGuard<'_, Rule> {
        self.rule.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The proxy. Its threads end with the test's process.
pub struct S3Proxy {
    /// Where it listens.
    pub address: SocketAddr,
    shared: Arc<Shared>,
}

impl S3Proxy {
    /// Starts one that passes everything on to this server.
    pub fn start(server: SocketAddr) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
        let rule: Mutex<Rule> = Mutex::new(Box::new(|_| Fate::Pass));
        let shared = Arc::new(Shared { rule, has_changed: Condvar::new() });
        let proxy = Self { address: listener.local_addr().expect("bound"), shared: shared.clone() };
        std::thread::spawn(move || {
            for near in listener.incoming().flatten() {
                let shared = shared.clone();
                std::thread::spawn(move || {
                    let Ok(far) = TcpStream::connect(server) else { return };
                    // The client sees any failure as a broken connection.
                    let _ = serve(&near, &far, &shared);
                    let _ = (near.shutdown(Shutdown::Both), far.shutdown(Shutdown::Both));
                });
            }
        });
        proxy
    }

    /// Sets what becomes of requests from now on, including those that are held.
    pub fn set(&self, rule: impl Fn(&str) -> Fate + Send + 'static) {
        *self.shared.rule() = Box::new(rule);
        self.shared.has_changed.notify_all();
    }
}

/// A client sends its next request only after the last answer, so the server's answers need not be parsed.
fn serve(mut near: &TcpStream, mut far: &TcpStream, shared: &Shared) -> io::Result<()> {
    near.set_nodelay(true)?;
    far.set_nodelay(true)?;
    let (mut answers, mut back) = (far.try_clone()?, near.try_clone()?);
    std::thread::spawn(move || (io::copy(&mut answers, &mut back), back.shutdown(Shutdown::Both)));
    let mut requests = BufReader::new(near);
    loop {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if requests.read_line(&mut head)? == 0 {
                return Ok(());
            }
        }
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        let mut body = vec![0; length.unwrap_or(0)];
        requests.read_exact(&mut body)?;
        let line = head.lines().next().unwrap_or_default();
        let rule = shared.has_changed.wait_while(shared.rule(), |rule| rule(line) == Fate::Hold);
        let fate = rule.unwrap_or_else(PoisonError::into_inner)(line);
        match fate {
            Fate::Pass => far.write_all(&[head.as_bytes(), &body].concat())?,
            Fate::Answer(status, body) => {
                let headers = "ETag: \"0\"\r\nLast-Modified: Mon, 04 Jan 2027 00:00:00 GMT";
                let (length, last) = (body.len(), body.len().saturating_sub(1));
                let sizes = format!("Content-Length: {length}\r\nContent-Range: bytes 0-{last}/{length}");
                write!(near, "HTTP/1.1 {status} -\r\n{headers}\r\n{sizes}\r\n\r\n")?;
                near.write_all(&body)?;
            }
            Fate::Cut | Fate::Hold => return Ok(()),
        }
    }
}
