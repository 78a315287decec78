//! The text of the roles' files. Nothing here reads or writes one.

use super::address::{MANAGER_PORT, wildcard};
use super::memory;
use super::record::{Disk, Record};
use super::service::Service;
use crate::options::manager::PeerAddress;
use crate::options::setting::Text;
use crate::options::value::{List, Value as _};
use crate::units::size::Size;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use toml::Value;
use toml::de::DeTable;

const GATEWAY_ADMIN_PORT: u16 = 7421;
pub(super) const MOVER_PORT: u16 = 7470;
const CONSOLE_PORT: u16 = 7480;
const NBD_PORT: u16 = 10809;
/// The ports of a manager and a gateway.
pub(super) const FIXED_PORTS: [u16; 4] = [MANAGER_PORT, MANAGER_PORT + 1, GATEWAY_ADMIN_PORT, NBD_PORT];

pub(super) const CA_FILE: &str = "/etc/quoin/ca.pem";
pub(super) const NBD_ACCESS_FILE: &str = "/etc/quoin/nbd-access.toml";
pub(super) const NBD_ACCESS: &str = "\
# Which NBD clients may use which volumes: those who may write to the Unix socket, which are root and the group quoin.
[[allow]]
volumes = [\"*\"]
unix_socket = true
snapshots = true
";
const LOCAL_SOCKETS: &str = "/run/quoin/local";

/// The managers' addresses, by number.
pub(super) type Managers = BTreeMap<u64, String>;

type Lines = Vec<(&'static str, Value)>;

/// The data ports for storage nodes. Each also takes the next one.
pub(super) fn node_ports() -> impl Iterator<Item = u16> {
    (7410..8000).step_by(2).filter(|port| ![GATEWAY_ADMIN_PORT - 1, MOVER_PORT, CONSOLE_PORT].contains(port))
}

/// The file of a manager that never founds a cluster.
pub(super) fn manager(record: &Record, number: u64, managers: &Managers, cas: &[PathBuf]) -> String {
    let mut all = managers.clone();
    all.insert(number, record.manager_address());
    let lines = vec![
        ("id", number.cast_signed().into()),
        ("peers", peers(&all)),
        ("join_only", true.into()),
        ("data_dir", path(&Service::Manager.data_dir())),
        ("ca", Value::Array(cas.iter().map(|file| path(file)).collect())),
        ("listen", listen(record, MANAGER_PORT)),
        ("admin_listen", listen(record, MANAGER_PORT + 1)),
    ];
    file(&Service::Manager, record, lines)
}

pub(super) fn gateway(record: &Record, managers: &Managers) -> String {
    let mut lines = member(&record.name, managers);
    lines.extend([
        ("data_dir", path(&Service::Gateway.data_dir())),
        (
            "listen",
            vec![format!("tcp://127.0.0.1:{NBD_PORT}"), "unix:///run/quoin/nbd.sock".to_owned()].into(),
        ),
        ("nbd_access_file", NBD_ACCESS_FILE.into()),
        ("admin_listen", listen(record, GATEWAY_ADMIN_PORT)),
        ("local_sockets", LOCAL_SOCKETS.into()),
    ]);
    lines.extend(record.zone.as_deref().map(|zone| ("zone", Value::from(zone))));
    file(&Service::Gateway, record, lines)
}

pub(super) fn node(record: &Record, disk: &Disk, managers: &Managers) -> String {
    let service = Service::Node(disk.name.clone());
    let mut lines = member(&record.node(&disk.name), managers);
    lines.push(("data_dir", path(&service.data_dir())));
    lines.extend(disk.capacity_bytes.map(|bytes| ("capacity", size(bytes))));
    lines.extend(disk.is_trial.then(|| ("trial", Value::from(true))));
    lines.extend(disk.pool.as_deref().map(|pool| ("pool", Value::from(pool))));
    lines.extend(record.zone.as_deref().map(|zone| ("zone", Value::from(zone))));
    lines.extend(server(record, disk.port));
    lines.push(("local_sockets", LOCAL_SOCKETS.into()));
    let text = file(&service, record, lines);
    record.shared_by_nodes.iter().fold(text, |text, (key, value)| put(&text, key, &value.as_str().into()))
}

pub(super) fn mover(record: &Record, managers: &Managers) -> String {
    let mut lines = member(&record.name, managers);
    lines.push(("identity", path(&Service::Mover.identity())));
    lines.extend(server(record, MOVER_PORT));
    file(&Service::Mover, record, lines)
}

/// The role gets its identity before it starts. It only looks for the token if it has to join again.
fn member(name: &str, managers: &Managers) -> Lines {
    vec![("name", name.into()), ("managers", addresses(managers)), ("join", "/etc/quoin/join.token".into())]
}

/// With a unit, unless that would round it.
fn size(bytes: u64) -> Value {
    let short = Size(bytes).to_string();
    Value::from(if short.parse() == Ok(Size(bytes)) { short } else { bytes.to_string() })
}

fn server(record: &Record, port: u16) -> Lines {
    vec![
        ("listen", format!("{}:{port}", wildcard(record.data_host())).into()),
        ("advertise", format!("{}:{port}", record.data_host()).into()),
        ("admin_listen", listen(record, port + 1)),
    ]
}

fn file(service: &Service, record: &Record, mut lines: Lines) -> String {
    lines.extend(memory::settings(service, quoin_os::resources::memory_bytes()));
    lines.extend([("machine", Value::from(record.name.as_str())), ("log_format", Value::from("json"))]);
    let mut text = format!(
        "# You may edit this file. /usr/share/doc/quoin/deploy/config/{}.toml explains the settings.\n",
        service.role()
    );
    text.extend(lines.iter().map(|(key, value)| format!("{key} = {value}\n")));
    text
}

fn path(path: &Path) -> Value {
    path.display().to_string().into()
}

fn listen(record: &Record, port: u16) -> Value {
    format!("{}:{port}", wildcard(&record.address)).into()
}

pub(super) fn addresses(managers: &Managers) -> Value {
    managers.values().cloned().collect::<Vec<_>>().into()
}

pub(super) fn peers(managers: &Managers) -> Value {
    managers.iter().map(|(number, address)| format!("{number}={address}")).collect::<Vec<_>>().into()
}

/// The `managers` of a role's file.
pub(super) fn managers_in(text: &str) -> Vec<String> {
    get(text, "managers").iter().flat_map(|list| list.split(',')).map(|one| one.trim().to_owned()).collect()
}

/// The `peers` of a manager's file.
pub(super) fn peers_in(text: &str) -> Managers {
    let list = get(text, "peers").and_then(|list| List::<PeerAddress>::read(&list).ok());
    list.into_iter().flat_map(|list| list.0).map(|PeerAddress(peer)| (peer.id, peer.address)).collect()
}

/// The number and address that a manager's file gives it.
pub(super) fn own_peer(text: &str) -> Option<(u64, String)> {
    peers_in(text).remove_entry(&get(text, "id")?.parse::<u64>().ok()?)
}

/// A setting, as it would be written in a flag.
pub(super) fn get(text: &str, key: &str) -> Option<String> {
    let value = text.parse::<toml::Table>().ok()?.remove(key)?;
    value.try_into::<Text>().ok().map(|text| text.0)
}

/// Changes a setting if the file has it, and keeps everything else as it was written.
pub(super) fn set(text: &str, key: &str, value: &Value) -> String {
    let span = DeTable::parse(text).ok().and_then(|table| table.get_ref().get(key).map(toml::Spanned::span));
    let mut text = text.to_owned();
    if let Some(span) = span {
        text.replace_range(span, &value.to_string());
    }
    text
}

/// Like [`set`], but adds a setting that the file lacks: before its first one, which cannot be within a table.
pub(super) fn put(text: &str, key: &str, value: &Value) -> String {
    if get(text, key).is_some() {
        return set(text, key, value);
    }
    let comments =
        text.split_inclusive('\n').take_while(|line| line.starts_with('#') && line.ends_with('\n'));
    let (heading, rest) = text.split_at(comments.map(str::len).sum());
    format!("{heading}{key} = {value}\n{rest}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::Settings;
    use crate::options::gateway::GatewayOptions;
    use crate::options::manager::ManagerOptions;
    use crate::options::mover::MoverOptions;
    use crate::options::storage_node::StorageNodeOptions;
    use crate::options::tests::load;

    const EXAMPLE: &str = include_str!("../../../../../deploy/config/gateway.toml");

    fn managers() -> Managers {
        [(1, "192.0.2.11:7400".to_owned())].into()
    }

    #[test]
    fn the_roles_accept_their_files() {
        for address in ["192.0.2.12", "[2001:db8::12]"] {
            let record = Record { name: "host-2".into(), address: address.into(), ..Record::default() };
            let text = manager(&record, 2, &managers(), &[CA_FILE.into()]);
            let config = load::<ManagerOptions>(&text, &[]).unwrap().resolve().unwrap().0;
            assert!(config.join_only && config.peers.len() == 2);
            assert_eq!(config.listen.is_ipv6(), address.starts_with('['));
            assert_eq!(get(&text, "id").unwrap(), "2");
            assert_eq!(get(&text, "join_only").unwrap(), "true");

            let disk =
                Disk { name: "sdb".into(), port: 7412, capacity_bytes: Some(1 << 30), ..Disk::default() };
            let text = node(&record, &disk, &managers());
            let config = load::<StorageNodeOptions>(&text, &[]).unwrap().resolve().unwrap().0;
            assert_eq!(config.advertise, Some(format!("{address}:7412")));
            assert_eq!(config.capacity_bytes, Some(1 << 30));

            load::<MoverOptions>(&mover(&record, &managers()), &[]).unwrap().resolve().unwrap();
            let text = gateway(&record, &managers());
            load::<GatewayOptions>(&text, &[]).unwrap().resolve().unwrap();
            // The example is checked against the socket unit.
            assert_eq!(get(&text, "listen").unwrap(), get(EXAMPLE, "listen").unwrap());
        }
    }

    #[test]
    fn mounting_needs_no_flag_to_find_the_socket_that_the_rules_admit() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("gateway.toml"), gateway(&Record::default(), &managers())).unwrap();
        assert_eq!(crate::installed::gateway(dir.path()).as_deref(), Some("unix:///run/quoin/nbd.sock"));
    }

    #[test]
    fn a_new_list_of_managers_keeps_the_rest_of_the_file() {
        let text = "# managers = 1\nmanagers = [\n  'a:1',\n] # mine\n[repositories.x]\nmanagers = 2\n";
        assert_eq!(
            set(text, "managers", &addresses(&managers())),
            "# managers = 1\nmanagers = [\"192.0.2.11:7400\"] # mine\n[repositories.x]\nmanagers = 2\n"
        );
        assert_eq!(set("managers = [", "managers", &true.into()), "managers = [");
    }

    #[test]
    fn a_capacity_is_not_rounded() {
        assert_eq!(size(2 << 30).as_str(), Some("2 GiB"));
        assert_eq!(size(2_000_000_000).as_str(), Some("2000000000"));
    }

    #[test]
    fn no_node_takes_the_port_of_a_role_that_is_not_running() {
        let taken: Vec<u16> = node_ports().flat_map(|port| [port, port + 1]).collect();
        assert!([7400, 7401, 7421, 7470, 7471, 7480].iter().all(|port| !taken.contains(port)));
    }
}
