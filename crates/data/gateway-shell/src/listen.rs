//! The addresses where a gateway serves its clients, as written in a configuration.

use quoin_iscsi::PORT_DEFAULT;
use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::str::FromStr;

/// Where clients connect: `tcp://IP:PORT` (or just `IP:PORT`) or `unix:///PATH` for NBD, or `iscsi://IP:PORT`.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum ListenAddress {
    /// A TCP port.
    Tcp(SocketAddr),
    /// A Unix socket, by its absolute path.
    Unix(PathBuf),
    /// A TCP port for iSCSI.
    Iscsi(SocketAddr),
}

/// The longest path of a Unix socket, in bytes: the size of `sun_path`, without the final NUL.
const UNIX_PATH_BYTES_MAX: usize = 107;

/// The text is not an address.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ListenAddressError {
    /// Neither an IP address with a port, nor a URI of a known kind.
    #[error("`{0}` is not IP:PORT, tcp://IP:PORT, unix:///PATH or iscsi://IP:PORT")]
    Unknown(String),
    /// A Unix socket's path is not absolute.
    #[error("the path of a Unix socket must be absolute: unix:///run/quoin/nbd.sock has three slashes")]
    Relative,
    /// A Unix socket's path is too long for the system.
    #[error("the path of a Unix socket must be at most {UNIX_PATH_BYTES_MAX} bytes")]
    Long,
}

impl FromStr for ListenAddress {
    type Err = ListenAddressError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if let Some(path) = text.strip_prefix("unix://") {
            return match path {
                _ if !path.starts_with('/') => Err(ListenAddressError::Relative),
                _ if path.len() > UNIX_PATH_BYTES_MAX => Err(ListenAddressError::Long),
                _ => Ok(Self::Unix(path.into())),
            };
        }
        let address = match text.strip_prefix("iscsi://") {
            Some(portal) => {
                portal.parse().or_else(|_| format!("{portal}:{PORT_DEFAULT}").parse()).map(Self::Iscsi)
            }
            None => text.strip_prefix("tcp://").unwrap_or(text).parse().map(Self::Tcp),
        };
        address.map_err(|_| ListenAddressError::Unknown(text.to_owned()))
    }
}

impl fmt::Display for ListenAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(address) => write!(f, "{address}"),
            Self::Unix(path) => write!(f, "unix://{}", path.display()),
            Self::Iscsi(address) => write!(f, "iscsi://{address}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_survive_formatting() {
        for (text, formatted) in [
            ("127.0.0.1:10809", "127.0.0.1:10809"),
            ("tcp://[::1]:10809", "[::1]:10809"),
            ("iscsi://127.0.0.1:3261", "iscsi://127.0.0.1:3261"),
            ("iscsi://[::1]", "iscsi://[::1]:3260"),
            ("unix:///run/quoin/nbd.sock", "unix:///run/quoin/nbd.sock"),
        ] {
            let address: ListenAddress = text.parse().unwrap();
            assert_eq!(address.to_string(), formatted);
            assert_eq!(formatted.parse(), Ok(address));
        }
    }

    #[test]
    fn errors_say_what_is_wrong_with_an_address() {
        let read = |text: &str| text.parse::<ListenAddress>().unwrap_err();
        assert_eq!(read("unix://run/nbd.sock"), ListenAddressError::Relative);
        assert_eq!(read(&format!("unix:///{}", "x".repeat(107))), ListenAddressError::Long);
        assert!(format!("unix:///{}", "x".repeat(106)).parse::<ListenAddress>().is_ok());
        for text in [
            "",
            "localhost:10809",
            "tcp://",
            "127.0.0.1",
            "udp://127.0.0.1:1",
            "iscsi://",
            "iscsi://127.0.0.1:65536",
        ] {
            assert_eq!(read(text), ListenAddressError::Unknown(text.to_owned()));
        }
    }
}
