//! Processes whose output nobody reads: roles keep running, commands end.

use rustix::process::{Pid, Signal, kill_process};
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(60);

/// Ends the process if the test does not.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        // It has ended already, or it ends now.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn quoin(directory: &Path) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quoin"));
    command.current_dir(directory).stdin(Stdio::null()).stdout(Stdio::null());
    for (variable, _) in std::env::vars_os() {
        if variable.as_encoded_bytes().starts_with(b"QUOIN_") {
            command.env_remove(variable);
        }
    }
    // A cluster that is installed on this machine must be left alone.
    command.env("QUOIN_CONFIG_DIR", "/nonexistent");
    command
}

/// A port that is free now.
fn free() -> SocketAddr {
    TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap().local_addr().unwrap()
}

/// Looks again until it finds something, or patience ends.
fn until<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    let (_never, waiting) = std::sync::mpsc::channel::<()>();
    for _ in 0..PATIENCE.as_millis() / 20 {
        if let Some(found) = look() {
            return found;
        }
        let _ = waiting.recv_timeout(Duration::from_millis(20));
    }
    panic!("no {what} within {PATIENCE:?}")
}

/// Whether a role's process answers at its admin port.
fn is_alive(admin: SocketAddr) -> Option<()> {
    let mut stream = TcpStream::connect(admin).ok()?;
    stream.write_all(b"GET /healthz HTTP/1.0\r\n\r\n").ok()?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).ok()?;
    answer.ends_with("ok\n").then_some(())
}

/// Runs a role until it answers, and ends it.
fn live(command: &mut Command, admin: SocketAddr) -> ExitStatus {
    command.args(["--data-dir", "data", "--admin-listen", &admin.to_string()]);
    let mut running = Running(command.spawn().unwrap());
    until("answer", || {
        assert_eq!(running.0.try_wait().unwrap(), None, "{command:?} ended");
        is_alive(admin)
    });
    kill_process(Pid::from_child(&running.0), Signal::TERM).unwrap();
    until("end", || running.0.try_wait().unwrap())
}

#[test]
fn no_role_depends_on_its_log() {
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("run/quoin/nbd.sock");
    let (manager, node) = (free().to_string(), free().to_string());
    let peers = format!("1={manager}");
    let listen = format!("unix://{}", socket.display());
    let roles = [
        &["cluster-manager", "--id", "1", "--listen", &manager, "--peers", &peers][..],
        &["storage-node", "--name", "a", "--listen", &node, "--managers", &manager, "--capacity", "64MiB"],
        &["gateway", "--name", "a", "--listen", &listen, "--managers", &manager],
    ];
    for role in roles {
        let full = File::options().write(true).open("/dev/full").unwrap();
        let status = live(quoin(directory.path()).args(role).stderr(full), free());
        assert_eq!(status.code(), Some(0), "with a full disk: {role:?}");
        let (reader, writer) = io::pipe().unwrap();
        drop(reader);
        let status = live(quoin(directory.path()).args(role).stderr(writer), free());
        assert_eq!(status.code(), Some(0), "with nobody there: {role:?}");
        let (_reader, writer) = io::pipe().unwrap();
        let loud = ["--log", "trace"];
        let status = live(quoin(directory.path()).args(role).args(loud).stderr(writer), free());
        assert_eq!(status.code(), Some(0), "without a reader: {role:?}");
    }
}

#[test]
fn a_command_ends_with_its_reader() {
    let directory = tempfile::tempdir().unwrap();
    let mut command = quoin(directory.path());
    command.args(["status", "--watch", "--manager", "127.0.0.1:1"]);
    let mut running = Running(command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap());
    let mut line = String::new();
    BufReader::new(running.0.stdout.take().unwrap()).read_line(&mut line).unwrap();
    assert!(!line.is_empty());
    assert_eq!(until("end", || running.0.try_wait().unwrap()).code(), Some(0));
}
