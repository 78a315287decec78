//! What a change of addresses does to the text of a role's file. Doing it twice changes nothing more.

use crate::command::install::record::{Change, Record};
use crate::command::install::service::Service;
use crate::command::install::{address, settings};

/// Replaces the machine's former addresses. Ports stay, and so do other addresses that the operator has chosen.
pub(super) fn own_addresses(service: &Service, text: &str, record: &Record, change: &Change) -> String {
    let main = (change.former_address.as_str(), record.address.as_str());
    let data = (change.former_data_host.as_str(), record.data_host());
    let keys: &[_] = match service {
        Service::Manager => &[("listen", [main, main]), ("admin_listen", [main, main])],
        // Its `listen` has to match the socket unit.
        Service::Gateway => &[("admin_listen", [main, main])],
        _ => &[("advertise", [data, main]), ("listen", [data, main]), ("admin_listen", [main, data])],
    };
    let mut text = text.to_owned();
    for &(key, moves) in keys {
        let value = settings::get(&text, key).unwrap_or_default();
        let Some((host, port)) = value.rsplit_once(':').filter(|(host, _)| *host != moves[0].1) else {
            continue;
        };
        let next = match moves.into_iter().find(|(former, _)| *former == host) {
            Some((_, next)) if key == "advertise" || address::ip(next).is_some() => next,
            Some((_, name)) => address::wildcard(name),
            None if host == "0.0.0.0" && moves[0].0 != moves[0].1 => address::wildcard(moves[0].1),
            None => host,
        };
        if next != host {
            text = settings::set(&text, key, &format!("{next}:{port}").into());
        }
    }
    if *service == Service::Manager { peers(&text, record, change) } else { text }
}

fn peers(text: &str, record: &Record, change: &Change) -> String {
    let former = settings::peers_in(text);
    let mut peers = former.clone();
    let own = settings::own_peer(text).map(|(number, _)| (number, record.manager_address()));
    for (number, address) in change.peers.iter().cloned().chain(own) {
        // It may have been the address of a manager that is down.
        peers.retain(|_, other| *other != address);
        peers.insert(number, address);
    }
    if peers == former { text.to_owned() } else { settings::set(text, "peers", &settings::peers(&peers)) }
}

/// Names the managers at their new addresses.
pub(super) fn managers(text: &str, change: &Change) -> String {
    let named = settings::managers_in(text);
    if change.managers.iter().all(|address| named.contains(address)) {
        return text.to_owned();
    }
    settings::set(text, "managers", &change.managers.clone().into())
}

/// The settings that name a host.
pub(super) fn keys_with(host: &str, text: &str) -> Vec<String> {
    let has_it = |key: &&String| {
        let value = settings::get(text, key).unwrap_or_default();
        value.split([',', '/', '=', ' ']).any(|word| word.starts_with(&format!("{host}:")))
    };
    text.parse::<toml::Table>().unwrap_or_default().keys().filter(has_it).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const LAN: &str = "192.0.2.1";
    const NEW: &str = "203.0.113.1";
    const CABLE: &str = "[2001:db8::1]";

    /// `from` and `to` have the address and the data address.
    fn rewritten(service: &Service, text: &str, from: [&str; 2], to: [&str; 2]) -> String {
        let record = Record { address: to[0].into(), data_address: Some(to[1].into()), ..Record::default() };
        let change =
            Change { former_address: from[0].into(), former_data_host: from[1].into(), ..Change::default() };
        let once = own_addresses(service, text, &record, &change);
        assert_eq!(own_addresses(service, &once, &record, &change), once);
        once
    }

    #[test]
    fn a_node_follows_the_data_address_and_keeps_what_was_edited() {
        let file = |[advertise, listen, admin]: [&str; 3]| {
            format!(
                "advertise = \"{advertise}:9\" # mine\nlisten = \"{listen}:8\"\nadmin_listen = \"{admin}:7\"\n"
            )
        };
        for (from, to, before, after) in [
            ([LAN, LAN], [LAN, CABLE], [LAN, "0.0.0.0", LAN], [CABLE, "[::]", LAN]),
            ([LAN, CABLE], [LAN, LAN], [CABLE; 3], [LAN; 3]),
            ([LAN, CABLE], [NEW, CABLE], [CABLE, "[::]", LAN], [CABLE, "[::]", NEW]),
            ([LAN, CABLE], [CABLE, LAN], [CABLE, CABLE, LAN], [LAN, LAN, CABLE]),
            ([LAN, LAN], [NEW, NEW], ["192.0.2.11", LAN, "127.0.0.1"], ["192.0.2.11", NEW, "127.0.0.1"]),
        ] {
            assert_eq!(rewritten(&Service::Node("sdb".into()), &file(before), from, to), file(after));
        }
    }

    #[test]
    fn a_manager_ignores_the_data_address_and_names_no_address_twice() {
        let text = format!("id = 1\nlisten = '0.0.0.0:7400'\npeers = '1={LAN}:7400,2={NEW}:7400,3=c:1'");
        assert_eq!(rewritten(&Service::Manager, &text, [LAN, LAN], [LAN, CABLE]), text);
        let moved = rewritten(&Service::Manager, &text, [LAN, LAN], [NEW, NEW]);
        assert_eq!(settings::get(&moved, "peers").unwrap(), format!("1={NEW}:7400,3=c:1"));
    }

    #[test]
    fn what_clients_connect_to_is_only_pointed_out() {
        let text = format!("listen = ['iscsi://{LAN}:3260']\nmanagers = '{LAN}1:7400'");
        assert_eq!(rewritten(&Service::Gateway, &text, [LAN, LAN], [NEW, NEW]), text);
        assert_eq!(keys_with(LAN, &text), ["listen"]);
    }
}
