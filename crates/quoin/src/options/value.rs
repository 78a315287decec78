//! The types of options: how each is written, and which values are valid.

use crate::units::duration::Period;
use crate::units::rate::Rate;
use crate::units::size::Size;
use crate::units::whole_number;
use quoin_cluster::rules;
use quoin_gateway_shell::{ClientCertificates, ListenAddress};
use quoin_service::accounts::Accounts;
use quoin_service::logging::LogFormat;
use quoin_service::loopback::LoopbackUsers;
use rustix::net::sockopt::set_tcp_congestion;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV6, TcpListener};
use std::path::{Path, PathBuf};
use std::str::FromStr;

/// The type of an option.
pub(crate) trait Value: Sized {
    /// What a good value looks like.
    const HINT: &'static str;

    /// Parses a value, or says what is wrong with the text.
    fn read(text: &str) -> Result<Self, String>;
}

macro_rules! values {
    ($($kind:ty: $hint:literal),* $(,)?) => {$(
        impl Value for $kind {
            const HINT: &'static str = $hint;

            fn read(text: &str) -> Result<Self, String> {
                text.trim().parse().map_err(|error: <$kind as FromStr>::Err| error.to_string())
            }
        }
    )*};
}

values! {
    Size: "write for example 4GiB, 512MiB or 4096",
    Rate: "write for example 200MiB/s or 1Gbit/s",
    Period: "write for example 500ms or 2s",
    SocketAddr: "write an IP address and a port, for example 127.0.0.1:7400 or [::]:7400",
    ipnet::IpNet: "write for example 198.51.100.0/24 or 2001:db8::/64",
    PoolName: "write for example hdd",
    LogFormat: "write text or json",
    ListenAddress: "write for example tcp://127.0.0.1:10809, unix:///run/quoin/nbd.sock or iscsi://127.0.0.1:3260",
}

impl Value for u64 {
    const HINT: &'static str = "write a whole number, for example 3";

    fn read(text: &str) -> Result<Self, String> {
        whole_number(text).map_err(|error| error.to_string())
    }
}

impl Value for u32 {
    const HINT: &'static str = u64::HINT;

    fn read(text: &str) -> Result<Self, String> {
        Self::try_from(u64::read(text)?).map_err(|_| format!("it is more than {}", Self::MAX))
    }
}

impl Value for bool {
    const HINT: &'static str = "write true or false";

    fn read(text: &str) -> Result<Self, String> {
        match word(text).as_str() {
            "true" | "yes" | "on" | "1" => Ok(true),
            "false" | "no" | "off" | "0" => Ok(false),
            _ => Err("it is neither true nor false".to_owned()),
        }
    }
}

/// A word that is chosen from a few, in which case does not matter.
fn word(text: &str) -> String {
    text.trim().to_ascii_lowercase()
}

impl Value for PathBuf {
    const HINT: &'static str = "write a full path";

    fn read(text: &str) -> Result<Self, String> {
        let path = Path::new(text);
        match text.chars().next() {
            None => Err("the path is empty".to_owned()),
            // Data may already be in a directory of that very name.
            Some(sign @ ('~' | '$')) if !path.exists() => Err(format!("only a shell expands `{sign}`")),
            Some(_) => Ok(path.to_owned()),
        }
    }
}

/// A file's permissions, in octal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct FileMode(pub(crate) u32);

impl Value for FileMode {
    const HINT: &'static str = "write three octal digits, for example 0660";

    fn read(text: &str) -> Result<Self, String> {
        let digits = text.trim().trim_start_matches("0o");
        match u32::from_str_radix(digits, 8) {
            // This is what most modes look like that a template has turned into decimal numbers, such as 432 for 0660.
            Ok(mode) if mode & 0o202 == 0o002 => {
                Err("this lets everybody write, except the owner".to_owned())
            }
            Ok(mode) if mode <= 0o777 && !digits.starts_with('+') => Ok(Self(mode)),
            _ => Err("this is not a file mode".to_owned()),
        }
    }
}

/// Whether clients may, or must, use TLS.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum TlsMode {
    Off,
    Available,
    Required,
}

impl Value for TlsMode {
    const HINT: &'static str = "write off, available or required";

    fn read(text: &str) -> Result<Self, String> {
        match word(text).as_str() {
            "off" | "false" | "no" => Ok(Self::Off),
            "available" | "optional" => Ok(Self::Available),
            "required" => Ok(Self::Required),
            "on" | "true" | "yes" => Err("this does not say whether clients may or must use TLS".to_owned()),
            _ => Err("this is not a TLS mode".to_owned()),
        }
    }
}

/// Whether clients need certificates.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ClientCertificatesMode(pub(crate) ClientCertificates);

impl Value for ClientCertificatesMode {
    const HINT: &'static str = "write off, optional or required";

    fn read(text: &str) -> Result<Self, String> {
        match word(text).as_str() {
            "off" | "false" | "no" => Ok(Self(ClientCertificates::Off)),
            "optional" => Ok(Self(ClientCertificates::Optional)),
            "required" => Ok(Self(ClientCertificates::Required)),
            _ => Err("there is no such mode".to_owned()),
        }
    }
}

/// A log filter in the syntax of `tracing`.
#[derive(Clone, Debug)]
pub(crate) struct LogFilter(pub(crate) String);

impl Value for LogFilter {
    const HINT: &'static str = "write for example info, or info,quoin_store=debug";

    fn read(text: &str) -> Result<Self, String> {
        quoin_service::logging::check_filter(text).map_err(|error| error.to_string())?;
        Ok(LogFilter(text.to_owned()))
    }
}

/// The name of a storage node or a gateway.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct MemberName(pub(crate) String);

impl Value for MemberName {
    const HINT: &'static str = "write for example node-1";

    fn read(text: &str) -> Result<Self, String> {
        rules::check_member_name(text, "a node or gateway").map_err(|refusal| refusal.hint().to_owned())?;
        Ok(Self(text.to_owned()))
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct PoolName(pub(crate) String);

impl FromStr for PoolName {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        quoin_api::pools::check_name(text).map(|()| Self(text.to_owned()))
    }
}

/// A name that was chosen outside Quoin, such as that of a zone, a host or a Kubernetes object. The managers take any
/// text for these; the limits here catch mistakes such as a variable that was not expanded.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Name<const BYTES_MAX: usize = 63>(pub(crate) String);

/// As long as a host's name may be.
pub(crate) type MachineName = Name<253>;

impl<const BYTES_MAX: usize> Value for Name<BYTES_MAX> {
    const HINT: &'static str = "write only letters, digits, `-`, `.` and `_`";

    fn read(text: &str) -> Result<Self, String> {
        match text.len() {
            0 => Err("it is empty".to_owned()),
            length if length > BYTES_MAX => Err(format!("it is longer than {BYTES_MAX} characters")),
            _ if !text.chars().all(is_in_host_name) => Err("this is not a valid name".to_owned()),
            _ => Ok(Self(text.to_owned())),
        }
    }
}

fn is_in_host_name(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '-' | '.' | '_')
}

/// A TCP congestion control that this kernel offers and this process may use.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct CongestionControl(pub(crate) String);

impl Value for CongestionControl {
    const HINT: &'static str = "one of /proc/sys/net/ipv4/tcp_available_congestion_control; without CAP_NET_ADMIN, of tcp_allowed_congestion_control";

    fn read(text: &str) -> Result<Self, String> {
        let socket = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).map_err(|error| error.to_string())?;
        match set_tcp_congestion(&socket, text) {
            Ok(()) => Ok(Self(text.to_owned())),
            Err(error) => Err(format!("the kernel refuses it: {error}")),
        }
    }
}

/// `host:port`, where the host may be a name.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct HostPort(pub(crate) String);

impl Value for HostPort {
    const HINT: &'static str = "write a host and a port, for example manager-1.example.net:7400";

    fn read(text: &str) -> Result<Self, String> {
        let text = text.trim();
        let (host, port) = text.rsplit_once(':').ok_or("it has no port")?;
        let is_v6 = format!("{host}:0").parse::<SocketAddrV6>().is_ok();
        if host.is_empty() || !(is_v6 || host.chars().all(is_in_host_name)) {
            return Err(format!("`{host}` is not a valid host"));
        }
        match port.parse::<u16>() {
            Ok(port) if port > 0 => Ok(HostPort(text.to_owned())),
            _ => Err(format!("`{port}` is not a valid port")),
        }
    }
}

/// Where a gateway serves NBD.
#[derive(Debug)]
pub(crate) struct GatewayAddress(pub(crate) String);

impl Value for GatewayAddress {
    const HINT: &'static str = "write HOST:PORT or unix:///PATH";

    fn read(text: &str) -> Result<Self, String> {
        match text.starts_with("unix://") {
            true => ListenAddress::read(text).map(|address| Self(address.to_string())),
            false => HostPort::read(text).map(|address| Self(address.0)),
        }
    }
}

/// Whether an address means every interface.
pub(super) fn is_wildcard(address: &str) -> bool {
    address.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_unspecified())
}

/// A list, separated by commas. Never empty.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct List<T>(pub(crate) Vec<T>);

impl<T: Value> Value for List<T> {
    const HINT: &'static str = T::HINT;

    fn read(text: &str) -> Result<Self, String> {
        let items = text.split(',').map(str::trim).filter(|item| !item.is_empty());
        let items: Vec<T> = items
            .map(|item| T::read(item).map_err(|reason| format!("`{item}`: {reason}")))
            .collect::<Result<_, _>>()?;
        if items.is_empty() { Err("the list is empty".to_owned()) } else { Ok(List(items)) }
    }
}

impl Value for LoopbackUsers {
    const HINT: &'static str =
        "write names from /etc/passwd or ids, for example libvirt-qemu,1000, or * for all users";

    fn read(text: &str) -> Result<Self, String> {
        let users = text.split(',').map(str::trim).filter(|user| !user.is_empty());
        if users.clone().any(|user| user == "*") {
            return Ok(Self::All);
        }
        let accounts = Accounts::read();
        let id = |user: &str| {
            let id = user.parse().ok().or_else(|| accounts.id_of(user));
            id.ok_or_else(|| format!("/etc/passwd has no user `{user}`"))
        };
        users.map(id).collect::<Result<_, _>>().map(Self::OwnAnd)
    }
}

/// The socket of a CSI plugin: `unix:///PATH`, or only the path.
#[derive(Clone, Debug)]
pub(crate) struct Endpoint(pub(crate) PathBuf);

impl Value for Endpoint {
    const HINT: &'static str = "write for example unix:///csi/csi.sock";

    fn read(text: &str) -> Result<Self, String> {
        let path = PathBuf::from(text.strip_prefix("unix://").or(text.strip_prefix("unix:")).unwrap_or(text));
        path.is_absolute()
            .then_some(Self(path))
            .ok_or_else(|| "it is not a Unix socket with a full path".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_and_port_are_checked() {
        for text in ["a:1", "manager-1.example.net:7400", "10.0.0.1:65535", "[::1]:7400"] {
            assert_eq!(HostPort::read(text), Ok(HostPort(text.to_owned())));
        }
        for text in ["", "a", ":1", "a:0", "a:65536", "http://a:1", "::1:80", "a b:1", "[a]:1", "[::1]"] {
            assert!(HostPort::read(text).is_err(), "{text}");
        }
    }

    #[test]
    fn lists_forgive_blanks_but_not_bad_items() {
        let good = List::<HostPort>::read("a:1, b:2,").unwrap();
        assert_eq!(good.0, [HostPort("a:1".to_owned()), HostPort("b:2".to_owned())]);
        assert!(List::<HostPort>::read("a:1,b").unwrap_err().contains("`b`"));
        assert!(List::<HostPort>::read(" , ").is_err());
    }

    #[test]
    fn modes_are_octal() {
        assert_eq!(FileMode::read("0660"), Ok(FileMode(0o660)));
        assert_eq!(FileMode::read("0o660"), Ok(FileMode(0o660)));
        assert_eq!(FileMode::read("600"), Ok(FileMode(0o600)));
        for text in ["", "0o", "432", "0x1b0", "680", "1777", "-1", "+60", "rw"] {
            assert!(FileMode::read(text).is_err(), "{text}");
        }
    }

    #[test]
    fn names_are_checked() {
        assert!(<Name>::read("node-1.rack_2").is_ok());
        for text in ["", "a b", "ä", "a/b"] {
            assert!(<Name>::read(text).is_err(), "{text}");
        }
        assert!(<Name>::read(&"x".repeat(64)).is_err());
    }
}
