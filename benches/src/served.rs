//! Other servers, for comparison.

use quoin_e2e::{Background, program, until};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(60);

/// A server that listens on this machine. Dropping this ends it.
pub struct Served {
    process: Background,
    /// The address at which it listens.
    pub address: SocketAddr,
}

impl Served {
    /// Starts a program and waits until it listens. `arguments` makes its arguments from the port.
    ///
    /// # Panics
    /// If it does not listen.
    pub fn start(name: &str, arguments: impl FnOnce(&str) -> Vec<String>) -> Self {
        Self::start_command(|address| {
            let mut command = program(name, &[]);
            command.args(arguments(&address.port().to_string()));
            command
        })
    }

    /// The same as [`Served::start`], with a function that makes the whole command from the address.
    pub fn start_command(command: impl FnOnce(SocketAddr) -> Command) -> Self {
        let address = free_address();
        let mut command = command(address);
        let mut process = Background::start(&mut command);
        until("a server to listen", PATIENCE, || match TcpStream::connect(address) {
            Ok(_) => Ok(()),
            Err(error) if process.is_running() => Err(error.to_string()),
            Err(error) => panic!("{command:?} has ended: {error}"),
        });
        Self { process, address }
    }

    /// nbdkit's file plugin.
    pub fn nbdkit(file: &Path) -> Self {
        Self::start("nbdkit", |port| {
            let file = file.display().to_string();
            owned(&["-f", "-i", "127.0.0.1", "-p", port, "file", &file])
        })
    }

    /// The server's pid.
    pub fn pid(&self) -> u32 {
        self.process.pid()
    }
}

/// Copies arguments into owned strings.
pub fn owned(words: &[&str]) -> Vec<String> {
    words.iter().map(|word| (*word).to_owned()).collect()
}

fn free_address() -> SocketAddr {
    let listener = TcpListener::bind(("127.0.0.1", 0)).and_then(|listener| listener.local_addr());
    listener.expect("a free port")
}
