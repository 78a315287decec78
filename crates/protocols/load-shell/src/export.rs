//! Where an NBD export is, and how long to wait for it.

use crate::{Bulk, Connection, Disk, Error, Target};
use percent_encoding::percent_decode_str;
use quoin_nbd::client::ClientHandshake;
use quoin_nbd::{ConnectionName, STRING_BYTES_MAX};
use quoin_os::clock::now;
use quoin_types::Moment;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use url::Url;

/// The prefix of a Unix socket's address.
pub(crate) const UNIX: &str = "unix://";
const PORT_DEFAULT: u16 = 10_809;
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// An export of any NBD server, without TLS.
#[derive(Clone, Debug)]
pub struct Export {
    pub(crate) address: String,
    name: String,
    patience: Duration,
    is_cancelled: Arc<AtomicBool>,
}

impl Export {
    /// The address is `host:port` or `unix:///path`. A request or a handshake may take as long as `patience`.
    ///
    /// # Errors
    /// The name is too long.
    pub fn new(address: &str, name: &str, patience: Duration) -> Result<Self, Error> {
        if name.len() > STRING_BYTES_MAX {
            return Err(Error::Invalid(format!(
                "the name of an export has at most {STRING_BYTES_MAX} bytes"
            )));
        }
        Ok(Self {
            address: address.to_owned(),
            name: name.to_owned(),
            patience,
            is_cancelled: Arc::default(),
        })
    }

    /// The same for `nbd://HOST[:PORT]/NAME` or `nbd+unix:///NAME?socket=PATH`.
    ///
    /// # Errors
    /// The URI has neither form.
    pub fn from_uri(uri: &str, patience: Duration) -> Result<Self, Error> {
        let (address, name) = parse(uri).ok_or_else(|| {
            Error::Invalid(format!("{uri:?} is not nbd://HOST[:PORT]/NAME or nbd+unix:///NAME?socket=PATH"))
        })?;
        Self::new(&address, &name, patience)
    }

    /// Opens a connection without a name, which replaces no other.
    ///
    /// # Errors
    /// The server does not answer, or refuses.
    pub fn open(&self) -> Result<Connection, Error> {
        Connection::open(self, ClientHandshake::new(&self.name))
    }

    /// Opens a connection for large transfers.
    ///
    /// # Errors
    /// The server does not answer, or refuses.
    pub fn open_bulk(&self) -> Result<Bulk, Error> {
        Bulk::open(self, ClientHandshake::new(&self.name).with_allocation())
    }

    /// Does some work on a new connection, and begins again if that breaks or is refused. The work must only read.
    ///
    /// # Errors
    /// Any other error of the work, or the last one when the patience has run out.
    pub fn retry<T>(&self, mut work: impl FnMut(&mut dyn Disk) -> Result<T, Error>) -> Result<T, Error> {
        let begun = now();
        loop {
            match self.open().and_then(|mut connection| work(&mut connection)) {
                Err(Error::Broken(_) | Error::Refused(_)) if now().since(begun) < self.patience => {
                    std::thread::park_timeout(RETRY_AFTER);
                }
                result => return result,
            }
        }
    }

    /// Ends everything that uses this export or a clone of it, now or later, with [`Error::Cancelled`].
    pub fn cancel(&self) {
        self.is_cancelled.store(true, Ordering::Relaxed);
    }

    /// Checks that something that began then may continue.
    pub(crate) fn may_continue(&self, begun: Moment) -> Result<(), Error> {
        if self.is_cancelled.load(Ordering::Relaxed) {
            Err(Error::Cancelled)
        } else if now().since(begun) > self.patience {
            Err(Error::Silent)
        } else {
            Ok(())
        }
    }
}

impl Target for Export {
    fn connect(&self, load: u64, client: u64) -> Result<Box<dyn Disk>, Error> {
        // Rule U1: no request of this client's former connection can begin after one of the new connection.
        let name =
            ConnectionName { client: u128::from(load).to_be_bytes(), process: 0, number: client as u32 };
        Ok(Box::new(Connection::open(self, ClientHandshake::new(&self.name).named(name))?))
    }
}

/// The address and the export's name in a URI (the NBD project's uri.md).
fn parse(uri: &str) -> Option<(String, String)> {
    let decode = |text: &str| percent_decode_str(text).decode_utf8().ok().map(String::from);
    let url = Url::parse(uri).ok()?;
    let address = match url.scheme() {
        "nbd" => format!("{}:{}", url.host_str()?, url.port().unwrap_or(PORT_DEFAULT)),
        "nbd+unix" => {
            let path = url.query()?.split('&').find_map(|pair| pair.strip_prefix("socket="))?;
            format!("{UNIX}{}", decode(path)?)
        }
        _ => return None,
    };
    Some((address, decode(url.path().strip_prefix('/').unwrap_or(url.path()))?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    #[test]
    fn uris_are_parsed() {
        for (uri, address, name) in [
            ("nbd://host", "host:10809", ""),
            ("nbd://[::1]:7/team/db%40monday+ro", "[::1]:7", "team/db@monday+ro"),
            ("nbd+unix:///db?socket=/run/a%20b+c", "unix:///run/a b+c", "db"),
        ] {
            assert_eq!(parse(uri), Some((address.to_owned(), name.to_owned())));
        }
        for uri in ["", "nbds://host/db", "nbd+unix:///db", &format!("nbd://host/{}", "a".repeat(5000))] {
            assert!(matches!(Export::from_uri(uri, Duration::MAX), Err(Error::Invalid(_))), "{uri}");
        }
    }

    #[test]
    fn a_wait_for_a_silent_server_can_be_cancelled_and_times_out() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let export = Export::new(&address, "", Duration::MAX).unwrap();
        std::thread::scope(|scope| {
            let opening = scope.spawn(|| export.open());
            let _accepted = listener.accept().unwrap();
            export.cancel();
            assert!(matches!(opening.join().unwrap(), Err(Error::Cancelled)));
        });
        let impatient = Export::new(&address, "", Duration::from_millis(10)).unwrap();
        assert!(matches!(impatient.open(), Err(Error::Silent)));
    }
}
