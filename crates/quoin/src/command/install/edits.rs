//! Brings the record in line with the roles' files, which the operator may have edited. Nothing here reads or writes one.

use super::record::Record;
use super::service::Service;
use super::settings;
use quoin_cluster::machine::host_of;
use std::collections::BTreeSet;

/// `is_own` tells whether this machine has an address.
pub(super) fn adopt(record: &mut Record, files: &[(Service, String)], is_own: impl Fn(&str) -> bool) {
    let of_nodes = |key: &str| -> BTreeSet<String> {
        let nodes = files.iter().filter(|(service, _)| matches!(service, Service::Node(_)));
        nodes.filter_map(|(_, text)| settings::get(text, key)).collect()
    };
    for key in ["machine", "zone"] {
        if let [value] = Vec::from_iter(of_nodes(key)).as_slice() {
            record.shared_by_nodes.push((key.to_owned(), value.clone()));
        }
    }
    let manager = files.iter().find(|(service, _)| *service == Service::Manager);
    let manager = manager.and_then(|(_, text)| settings::own_peer(text)).map(|(_, address)| address);
    record.manager_port = manager.as_ref().and_then(|address| address.rsplit_once(':')?.1.parse().ok());
    // During a change, it is the files that lag behind.
    if record.change.is_some() {
        return;
    }
    let announced = of_nodes("advertise");
    let mut hosts = announced.iter().map(|address| host_of(address));
    // One node with an address of its own does not speak for the machine.
    let data_host = hosts.clone().find(|host| *host == record.data_host()).or_else(|| hosts.next());
    match (&manager, data_host) {
        (Some(address), _) => host_of(address).clone_into(&mut record.address),
        (None, Some(host)) if record.data_address.is_none() && !is_own(&record.address) => {
            host.clone_into(&mut record.address);
        }
        _ => {}
    }
    let data_address = data_host.map(str::to_owned).or_else(|| record.data_address.take());
    record.set_data_address(data_address);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::install::record::Disk;

    fn adopted(manager: Option<&str>, nodes: &[&str], has_old: bool) -> Record {
        let node =
            |host: &&str| (Service::Node("sdb".into()), format!("advertise = '{host}:7410'\nzone = 'b'"));
        let mut files: Vec<_> = nodes.iter().map(node).collect();
        files.extend(manager.map(|own| (Service::Manager, format!("id = 2\npeers = '1=x:1, 2 = {own}'"))));
        let mut record = Record { address: "old".into(), ..Record::default() };
        adopt(&mut record, &files, |_| has_old);
        record
    }

    #[test]
    fn the_files_say_where_the_machine_is() {
        for (manager, nodes, has_old, expected) in [
            (Some("new:7400"), &["new"][..], true, ("new", None)),
            (Some("new:7400"), &[], true, ("new", None)),
            (Some("old:7400"), &["cable"], true, ("old", Some("cable"))),
            (Some("old:7400"), &["cable", "old"], true, ("old", None)),
            (None, &["cable"], true, ("old", Some("cable"))),
            (None, &["new"], false, ("new", None)),
        ] {
            let record = adopted(manager, nodes, has_old);
            assert_eq!((record.address.as_str(), record.data_address.as_deref()), expected, "{nodes:?}");
        }
    }

    #[test]
    fn an_edited_port_stays_and_a_new_node_is_where_the_others_are() {
        let record = adopted(Some("192.0.2.1:9"), &["198.51.100.1"], true);
        assert_eq!(record.manager_address(), "192.0.2.1:9");
        let text = settings::node(&record, &Disk { port: 7412, ..Disk::default() }, &[].into());
        assert_eq!(
            ["zone", "advertise"].map(|key| settings::get(&text, key).unwrap()),
            ["b", "198.51.100.1:7412"]
        );
    }
}
