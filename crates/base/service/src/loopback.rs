//! Which of a machine's users may be served over loopback. Every user can connect there, so the address proves nothing, but
//! the kernel knows who owns the other end. Connections over a network are not judged here.

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::net::{IpAddr, SocketAddr};
use tokio::sync::Semaphore;

const TABLES: [&str; 2] = ["/proc/net/tcp", "/proc/net/tcp6"];
/// A table is read in pieces, and a line can be missed if sockets close in between.
const READINGS_MAX: usize = 3;

/// Strangers must not occupy any number of threads.
static READERS: Semaphore = Semaphore::const_new(2);

/// The users who are served.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LoopbackUsers {
    /// Root, this process's own user, and those with these ids.
    OwnAnd(Vec<u32>),
    /// Everybody.
    All,
}

/// Why a client is not served.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Stranger {
    /// It belongs to the user with this id.
    #[error("user {0} is not served on loopback")]
    User(u32),
    /// Its user could not be found out.
    #[error("a client on loopback is not served if its user is unknown: {0}")]
    Unknown(String),
}

impl LoopbackUsers {
    /// Judges the TCP connection from `client` to `server`.
    ///
    /// # Errors
    /// It is on loopback, and is not known to belong to one of these users.
    pub async fn admit(&self, client: SocketAddr, server: SocketAddr) -> Result<(), Stranger> {
        let Self::OwnAnd(others) = self else { return Ok(()) };
        let ends = [client, server].map(|end| SocketAddr::new(end.ip().to_canonical(), end.port()));
        // A client can connect to loopback from any address of its machine.
        if !ends.iter().any(|end| end.ip().is_loopback()) {
            return Ok(());
        }
        let user = owner(ends).await.map_err(|error| Stranger::Unknown(error.to_string()))?;
        let is_own = user == 0 || user == rustix::process::geteuid().as_raw();
        if is_own || others.contains(&user) { Ok(()) } else { Err(Stranger::User(user)) }
    }
}

async fn owner(ends: [SocketAddr; 2]) -> io::Result<u32> {
    let turn = READERS.acquire().await.expect("it is never closed");
    let search = move || {
        let _turn = turn;
        for path in TABLES.iter().cycle().take(READINGS_MAX * TABLES.len()) {
            let table = match File::open(path) {
                // IPv6 may be switched off.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                table => BufReader::new(table?),
            };
            for line in table.lines() {
                if let Some(user) = owner_in(&line?, ends) {
                    return Ok(user);
                }
            }
        }
        Err(io::Error::other("/proc/net/tcp does not list its socket"))
    };
    tokio::task::spawn_blocking(search).await?
}

/// The columns are in Linux's `Documentation/networking/proc_net_tcp.rst`.
fn owner_in(line: &str, [client, server]: [SocketAddr; 2]) -> Option<u32> {
    let mut columns = line.split_ascii_whitespace().skip(1);
    if address(columns.next()?)? != client || address(columns.next()?)? != server {
        return None;
    }
    let user = columns.nth(4)?.parse().ok()?;
    // A socket that its process has closed has no inode, and is listed as root's. What it has sent can still be read.
    (columns.nth(1)? != "0").then_some(user)
}

/// An address is printed as words of 32 bits in the machine's byte order.
fn address(text: &str) -> Option<SocketAddr> {
    let (words, port) = text.split_once(':')?;
    let mut bytes = [0; 16];
    for (index, word) in bytes.chunks_mut(4).take(words.len() / 8).enumerate() {
        word.copy_from_slice(
            &u32::from_str_radix(words.get(8 * index..8 * index + 8)?, 16).ok()?.to_ne_bytes(),
        );
    }
    let ip = if words.len() == 8 { IpAddr::from(*bytes.first_chunk::<4>()?) } else { IpAddr::from(bytes) };
    Some(SocketAddr::new(ip.to_canonical(), u16::from_str_radix(port, 16).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};

    const OWN: LoopbackUsers = LoopbackUsers::OwnAnd(Vec::new());

    #[tokio::test]
    async fn a_client_has_an_owner_only_until_it_closes_its_socket() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = listener.local_addr().unwrap();
        let stream = TcpStream::connect(server).unwrap();
        let (_accepted, client) = listener.accept().unwrap();
        assert_eq!(owner([client, server]).await.unwrap(), rustix::process::geteuid().as_raw());
        assert_eq!(OWN.admit(client, server).await, Ok(()));
        drop(stream);
        assert!(matches!(OWN.admit(client, server).await, Err(Stranger::Unknown(_))));
        assert_eq!(LoopbackUsers::All.admit(client, server).await, Ok(()));
    }

    #[tokio::test]
    async fn a_connection_is_judged_if_either_end_is_on_loopback() {
        for (client, server, is_judged) in [
            ("192.0.2.1:1", "192.0.2.2:2", false),
            ("192.0.2.1:1", "127.0.0.1:2", true),
            ("[::ffff:127.0.0.2]:1", "[::ffff:192.0.2.2]:2", true),
            ("[::1]:1", "[::1]:2", true),
        ] {
            let admitted = OWN.admit(client.parse().unwrap(), server.parse().unwrap()).await;
            assert_eq!(admitted.is_err(), is_judged, "{client} to {server}");
        }
    }

    #[test]
    fn a_socket_for_ipv6_may_be_the_client_of_one_for_ipv4() {
        let mapped = "0000000000000000FFFF00000100007F";
        let line =
            format!("0: {mapped}:C000 {mapped}:2A39 01 00000000:00000000 00:00000000 00000000 1000 0 77 1");
        let [client, server] = ["127.0.0.1:49152", "127.0.0.1:10809"].map(|end| end.parse().unwrap());
        assert_eq!(owner_in(&line, [client, server]), Some(1000));
        assert_eq!(owner_in(&line, [server, client]), None);
    }
}
