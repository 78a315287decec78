//! Listening sockets that outlive a process, because the program that starts it opens them and keeps them open.
//!
//! The protocol is systemd's (`sd_listen_fds(3)`): the descriptors begin at 3, `LISTEN_FDS` is their number, and
//! `LISTEN_PID` the process they are for. While one process ends and the next one starts, connections wait in the
//! socket's queue, and none is refused.

use rustix::fd::{AsFd, BorrowedFd, FromRawFd, OwnedFd, RawFd};
use rustix::io::{Errno, FdFlags};
use rustix::net::sockopt::socket_acceptconn;
use std::io;
use std::mem::ManuallyDrop;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

/// The first descriptor that is passed on.
const FIRST: RawFd = 3;
/// The most sockets. A greater number is an error.
const COUNT_MAX: RawFd = 64;

/// The listening sockets that this process was started with, if any. Only the first call returns them.
///
/// # Errors
/// The variables are set, but their values are invalid, or the sockets do not exist.
pub fn listening_sockets() -> io::Result<Vec<OwnedFd>> {
    static TAKEN: AtomicBool = AtomicBool::new(false);
    let variable = |name| std::env::var(name).ok();
    let count = passed_count(variable("LISTEN_FDS"), variable("LISTEN_PID"), std::process::id())?;
    if TAKEN.swap(true, Ordering::Relaxed) {
        return Ok(Vec::new());
    }
    (FIRST..FIRST + count).map(take).collect()
}

/// How many sockets are meant for this process. Without `LISTEN_PID`, which can only be set between `fork` and `exec`,
/// the number alone counts. `quoin dev` relies on that.
fn passed_count(count: Option<String>, pid: Option<String>, own_pid: u32) -> io::Result<RawFd> {
    let Some(count) = count else { return Ok(0) };
    if pid.is_some_and(|pid| pid.parse() != Ok(own_pid)) {
        return Ok(0);
    }
    match count.parse() {
        Ok(count) if (0..=COUNT_MAX).contains(&count) => Ok(count),
        _ => Err(io::Error::new(
            io::ErrorKind::InvalidInput,
            format!("LISTEN_FDS={count} is not a valid number of sockets"),
        )),
    }
}

fn take(number: RawFd) -> io::Result<OwnedFd> {
    let none = || {
        io::Error::new(
            io::ErrorKind::InvalidInput,
            format!("LISTEN_FDS announces a listening socket as descriptor {number}, but there is none"),
        )
    };
    // SAFETY: the descriptor is only queried, and only during this call. If it is closed, that is an error.
    let borrowed = unsafe { BorrowedFd::borrow_raw(number) };
    match socket_acceptconn(borrowed) {
        Ok(true) => {}
        Ok(false) | Err(Errno::BADF | Errno::NOTSOCK) => return Err(none()),
        Err(error) => return Err(error.into()),
    }
    // SAFETY: the program that started this process passed it this descriptor, which is open and a listening socket.
    // Nothing in this program listens before it has called this function, and each descriptor is returned only once.
    let socket = unsafe { OwnedFd::from_raw_fd(number) };
    rustix::io::fcntl_setfd(&socket, FdFlags::CLOEXEC)?;
    Ok(socket)
}

/// Passes sockets to the process that this command will start.
pub fn pass_listening_sockets(command: &mut Command, sockets: &[impl AsFd]) -> io::Result<()> {
    let count = RawFd::try_from(sockets.len()).map_err(io::Error::other)?;
    assert!(count <= COUNT_MAX, "too many sockets to pass on");
    // The copies have higher numbers than their final ones, so that `dup2` does not overwrite any of them.
    let copies: Result<Vec<OwnedFd>, Errno> =
        sockets.iter().map(|socket| rustix::io::fcntl_dupfd_cloexec(socket, FIRST + count)).collect();
    let copies = copies?;
    command.env("LISTEN_FDS", count.to_string()).env_remove("LISTEN_PID").env_remove("LISTEN_FDNAMES");
    let place = move || {
        for (number, copy) in (FIRST..).zip(&copies) {
            // SAFETY: this runs in the child, before `exec`. The number is closed, or belongs to something that the new
            // program does not need. The handle is never dropped, so the descriptor stays open.
            let mut target = ManuallyDrop::new(unsafe { OwnedFd::from_raw_fd(number) });
            rustix::io::dup2(copy, &mut target)?;
        }
        Ok(())
    };
    // SAFETY: the closure only makes system calls that are safe between `fork` and `exec`. It allocates nothing and
    // takes no lock.
    unsafe { command.pre_exec(place) };
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    #[test]
    fn the_variables_count_only_for_the_process_they_name() {
        let text = |text: &str| Some(text.to_owned());
        assert_eq!(passed_count(None, text("7"), 7).unwrap(), 0);
        assert_eq!(passed_count(text("2"), text("7"), 7).unwrap(), 2);
        assert_eq!(passed_count(text("2"), None, 7).unwrap(), 2);
        assert_eq!(passed_count(text("2"), text("8"), 7).unwrap(), 0, "they are for the parent");
        for bad in ["", "-1", "65", "two"] {
            assert!(passed_count(text(bad), text("7"), 7).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_child_gets_the_sockets_in_order() {
        let sockets: Vec<TcpListener> = (0..3).map(|_| TcpListener::bind("127.0.0.1:0").unwrap()).collect();
        // The child prints the inodes of its descriptors 3 to 5.
        let mut command = Command::new("sh");
        command.args(["-c", "echo $LISTEN_FDS; for n in 3 4 5; do readlink /proc/self/fd/$n; done"]);
        pass_listening_sockets(&mut command, &sockets).unwrap();
        let output = command.output().unwrap();
        let expected: Vec<String> = sockets
            .iter()
            .map(|socket| format!("socket:[{}]", rustix::fs::fstat(socket).unwrap().st_ino))
            .collect();
        let told = String::from_utf8(output.stdout).unwrap();
        assert_eq!(
            told,
            format!("3\n{}\n", expected.join("\n")),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
    }

    #[test]
    fn a_descriptor_must_be_a_listening_socket() {
        let file = tempfile::tempfile().unwrap();
        let number = std::os::fd::AsRawFd::as_raw_fd(&file);
        assert!(take(number).unwrap_err().to_string().contains(&number.to_string()));
        assert!(take(100_000).is_err());
        file.set_len(1).unwrap();
    }
}
