//! A TCP proxy that kills its client after a number of messages, so that a test can interrupt it at each of its steps.

use crate::processes::{self, Signal};
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

/// The process to kill, and how many more of its messages are passed on.
type Countdown = Arc<Mutex<Option<(u32, usize)>>>;

/// The proxy. It lasts until the test ends.
pub struct Tripwire {
    address: SocketAddr,
    countdown: Countdown,
}

impl Tripwire {
    /// Passes connections on to a server.
    pub fn before(server: SocketAddr) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
        let own =
            Self { address: listener.local_addr().expect("it is bound"), countdown: Countdown::default() };
        let countdown = own.countdown.clone();
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let countdown = countdown.clone();
                thread::spawn(move || relay(&client, server, &countdown));
            }
        });
        own
    }

    /// Where clients connect.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Kills this process when it sends for the `number`th time from now. The server still gets that message.
    pub fn arm(&self, pid: u32, number: usize) {
        *self.countdown.lock().expect("no relay panics") = Some((pid, number));
    }

    /// Ends the countdown, and says whether the process was killed.
    pub fn has_tripped(&self) -> bool {
        self.countdown.lock().expect("no relay panics").take().is_none()
    }
}

fn relay(mut client: &TcpStream, server: SocketAddr, countdown: &Countdown) -> io::Result<()> {
    let mut server = &TcpStream::connect(server)?;
    [client, server].into_iter().try_for_each(|stream| stream.set_nodelay(true))?;
    thread::scope(|scope| {
        scope.spawn(move || io::copy(&mut server, &mut client));
        let mut buffer = vec![0; 64 << 10];
        while let Ok(bytes @ 1..) = client.read(&mut buffer) {
            let mut countdown = countdown.lock().expect("no relay panics");
            *countdown = match *countdown {
                Some((pid, ..=1)) => {
                    processes::send(pid, Signal::KILL);
                    None
                }
                left => left.map(|(pid, number)| (pid, number - 1)),
            };
            if server.write_all(&buffer[..bytes]).is_err() {
                break;
            }
        }
        server.shutdown(Shutdown::Write)
    })
}
