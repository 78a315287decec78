//! Finds the address at which the other machines reach this one. It never guesses among several.

use super::host::output_of;
use crate::command::confirm;
use crate::failure::Failure;
use crate::options::value::{HostPort, Value};
use serde_json::Value as Json;
use std::io::{self, IsTerminal};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, ToSocketAddrs};

pub(super) const MANAGER_PORT: u16 = 7400;
const HINT: &str = "give the one at which the other machines reach it, with --address";

#[derive(Debug)]
struct Candidate {
    host: String,
    interface: String,
}

/// Reads a host, and returns it as it is written before a port.
pub(super) fn read(text: &str) -> Result<String, String> {
    match text.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(ip) if ip.is_unspecified() || ip.is_multicast() => {
            Err("this is not the address of one machine".to_owned())
        }
        Ok(IpAddr::V4(ip)) => Ok(ip.to_string()),
        Ok(IpAddr::V6(ip)) => Ok(format!("[{ip}]")),
        Err(_) if HostPort::read(&format!("{text}:1")).is_ok() => Ok(text.trim().to_owned()),
        Err(_) => Err("write an IP address or a DNS name, without a port".to_owned()),
    }
}

/// Reads where a manager is, with or without its port.
pub(super) fn read_manager(text: &str) -> Result<String, String> {
    let with_port = |reason| HostPort::read(text).map(|address| address.0).map_err(|_| reason);
    read(text.trim()).map(|host| format!("{host}:{MANAGER_PORT}")).or_else(with_port)
}

/// `None` for a DNS name.
pub(super) fn ip(host: &str) -> Option<IpAddr> {
    host.trim_matches(['[', ']']).parse().ok()
}

pub(super) fn is_own(host: &str) -> bool {
    resolve(host).iter().any(|address| TcpListener::bind(address).is_ok())
}

/// Refuses a flag's address if it would not lead other machines to this one.
pub(super) fn check_usable(host: &str, flag: &str) -> Result<(), Failure> {
    let is_link_local = |address: &SocketAddr| match address.ip().to_canonical() {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    let found = resolve(host);
    // A machine's own name often stands for a loopback address, but only on that machine.
    let what = if ip(host).is_some_and(|ip| ip.to_canonical().is_loopback()) {
        "a loopback address"
    } else if !found.is_empty() && found.iter().all(is_link_local) {
        "a link-local address"
    } else if !is_own(host) {
        "not an address of this machine"
    } else {
        return Ok(());
    };
    Err(Failure::bad_usage(format!("{host} is {what}")).hint(format!(
        "set up the network first, and give {flag} an address from `ip address show scope global`"
    )))
}

pub(super) fn choose(given: Option<&str>, data_address: Option<&str>) -> Result<String, Failure> {
    if let Some(host) = given {
        let other = || Failure::bad_usage(format!("{host} is not an address of this machine")).hint(HINT);
        return is_own(host).then(|| host.to_owned()).ok_or_else(other);
    }
    let listed = output_of("ip", &["-json", "address", "show", "up"]).map_err(|failure| {
        Failure::failed(format!("cannot list this machine's addresses: {}", failure.message)).hint(HINT)
    })?;
    let mut found = candidates(&listed);
    if found.len() > 1 {
        found.retain(|one| Some(one.host.as_str()) != data_address);
    }
    match found.as_slice() {
        [] => Err(Failure::bad_usage("no address of this machine was found").hint(HINT)),
        [only] => Ok(only.host.clone()),
        several => ask(several),
    }
}

fn ask(candidates: &[Candidate]) -> Result<String, Failure> {
    let mut list = "this machine has several addresses:\n".to_owned();
    for (index, Candidate { host, interface }) in candidates.iter().enumerate() {
        list += &format!("  {}. {host} on {interface}\n", index + 1);
    }
    if !io::stdin().is_terminal() {
        return Err(Failure::bad_usage(list).hint(HINT));
    }
    eprint!("{list}Which one should the other machines use? [1-{}] ", candidates.len());
    let answer =
        confirm::read_answer(io::stdin().lock()).map_err(|error| Failure::io("read the answer", &error))?;
    chosen(candidates, &answer).map(|one| one.host.clone()).ok_or_else(|| {
        Failure::bad_usage("no address was chosen: the answer must be one number or address of the list")
            .hint(HINT)
    })
}

/// The answer may be a number, an address or an interface, or a line of the list or of `ip address`.
fn chosen<'a>(candidates: &'a [Candidate], answer: &[u8]) -> Option<&'a Candidate> {
    let answer = confirm::text_of(answer);
    let words = answer.split(|character: char| !character.is_alphanumeric() && !".:-_".contains(character));
    let words: Vec<_> =
        words.map(|word| word.trim_end_matches('.')).filter(|word| !word.is_empty()).collect();
    if let [word] = words[..]
        && let Ok(number) = word.parse::<usize>()
    {
        return candidates.get(number.checked_sub(1)?);
    }
    let has_host = |one: &Candidate| words.iter().any(|word| read(word).is_ok_and(|host| host == one.host));
    let mut named = candidates.iter().filter(|one| has_host(one) || words == [one.interface.as_str()]);
    let first = named.next()?;
    named.all(|other| other.host == first.host).then_some(first)
}

/// The lasting addresses in the output of `ip -json address`, on interfaces that have a link.
fn candidates(listed: &str) -> Vec<Candidate> {
    let interfaces: Vec<Json> = serde_json::from_str(listed).unwrap_or_default();
    let mut found = Vec::new();
    for interface in interfaces.iter().filter(|interface| interface["operstate"] != "DOWN") {
        for address in interface["addr_info"].as_array().into_iter().flatten() {
            let lasts = address["temporary"].is_null() && address["deprecated"].is_null();
            if let Some(Ok(host)) = address["local"].as_str().map(read)
                && lasts
                && address["scope"] == "global"
            {
                found.push(Candidate {
                    host,
                    interface: interface["ifname"].as_str().unwrap_or("?").to_owned(),
                });
            }
        }
    }
    found
}

fn resolve(host: &str) -> Vec<SocketAddr> {
    format!("{host}:0").to_socket_addrs().into_iter().flatten().collect()
}

/// What to listen on. Unlike the address itself, it can be bound before the network is up.
pub(super) fn wildcard(host: &str) -> &'static str {
    if resolve(host).iter().any(SocketAddr::is_ipv6) { "[::]" } else { "0.0.0.0" }
}

pub(super) fn is_free(port: u16) -> bool {
    TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_that_others_can_keep_using_are_offered() {
        let listed = r#"[
            {"ifname": "lo", "operstate": "UNKNOWN", "addr_info": [{"local": "127.0.0.1", "scope": "host"}]},
            {},
            {"ifname": "docker0", "operstate": "DOWN", "addr_info": [{"local": "198.51.100.1", "scope": "global"}]},
            {"ifname": "eth0", "operstate": "UP", "addr_info": [
                {"local": "192.0.2.11", "scope": "global"},
                {"local": "2001:db8::1", "scope": "global"},
                {"local": "2001:db8::2", "scope": "global", "temporary": true},
                {"local": "fe80::1", "scope": "link"}]}]"#;
        let hosts: Vec<String> = candidates(listed).into_iter().map(|one| one.host).collect();
        assert_eq!(hosts, ["192.0.2.11", "[2001:db8::1]"]);
    }

    #[test]
    fn an_answer_may_be_pasted_but_must_name_one_address() {
        let candidates = [("192.0.2.1", "eth0"), ("192.0.2.11", "eth1"), ("[2001:db8::1]", "eth1")]
            .map(|(host, interface)| Candidate { host: host.to_owned(), interface: interface.to_owned() });
        let host = |answer: &str| chosen(&candidates, answer.as_bytes()).map(|one| one.host.as_str());
        for answer in [
            " 2\r\n",
            "2.",
            "\x1b[200~2\x1b[201~",
            "'192.0.2.11'",
            "  2. 192.0.2.11 on eth1",
            "inet 192.0.2.11/24 brd 192.0.2.255 scope global eth1",
        ] {
            assert_eq!(host(answer), Some("192.0.2.11"), "{answer:?}");
        }
        assert_eq!(host("eth0"), Some("192.0.2.1"));
        assert_eq!(host("[2001:DB8::1]"), Some("[2001:db8::1]"));
        for answer in ["", "0", "4", "1 2", "eth1", "192.0.2.111", "192.0.2.1, 192.0.2.11"] {
            assert_eq!(host(answer), None, "{answer:?}");
        }
    }

    #[test]
    fn a_manager_has_the_usual_port_unless_one_is_given() {
        for (text, address) in
            [("a", "a:7400"), ("a:1", "a:1"), ("::1", "[::1]:7400"), ("[::1]:1", "[::1]:1")]
        {
            assert_eq!(read_manager(text).unwrap(), address);
        }
    }

    #[test]
    fn an_address_names_one_machine_and_no_port() {
        assert_eq!(read("[::1]"), read("::1"));
        assert_eq!(read("host-1.example.net").unwrap(), "host-1.example.net");
        for text in ["", "0.0.0.0", "::", "host:7400", "a\"b"] {
            assert!(read(text).is_err(), "{text}");
        }
    }
}
