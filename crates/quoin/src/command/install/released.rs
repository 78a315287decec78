//! Checks that the files which these commands wrote in 0.4.0 are still understood. `tests/e2e/machines` boots them.

use super::record::Record;
use crate::options::Settings;
use crate::options::gateway::GatewayOptions;
use crate::options::manager::ManagerOptions;
use crate::options::mover::MoverOptions;
use crate::options::storage_node::StorageNodeOptions;
use crate::options::tests::load;
use flate2::read::GzDecoder;
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use toml::Value;

const DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/data/released/81f4ca6e");

/// The text of the settings in a machine's `/etc/quoin`, by their names without `.toml`.
fn files(machine: &str) -> BTreeMap<String, String> {
    let mut archive =
        tar::Archive::new(GzDecoder::new(File::open(format!("{DIR}/{machine}.tar.gz")).unwrap()));
    let entries = archive.entries().unwrap().map(Result::unwrap);
    let settings = entries.filter_map(|entry| {
        let path = entry.path().unwrap().display().to_string();
        let name = path.strip_prefix("etc/quoin/")?.strip_suffix(".toml")?;
        Some((name.to_owned(), io::read_to_string(entry).unwrap()))
    });
    settings.collect()
}

/// Whether `new` says all that `old` does.
fn includes(new: &Value, old: &Value) -> bool {
    match (new, old) {
        (Value::Table(new), Value::Table(old)) => {
            old.iter().all(|(key, old)| new.get(key).is_some_and(|new| includes(new, old)))
        }
        (Value::Array(new), Value::Array(old)) => {
            new.len() == old.len() && new.iter().zip(old).all(|(new, old)| includes(new, old))
        }
        _ => new == old,
    }
}

#[test]
fn a_record_loses_nothing_when_it_is_read_and_saved() {
    for machine in ["host-1", "host-2", "host-3"] {
        let text = &files(machine)["machine"];
        let saved = Value::try_from(toml::from_str::<Record>(text).unwrap()).unwrap();
        assert!(includes(&saved, &Value::Table(text.parse().unwrap())), "{saved}\n{text}");
    }
}

#[test]
fn the_roles_accept_their_files() {
    let mut accepted = 0;
    for (name, text) in ["host-1", "host-2", "host-3"].into_iter().flat_map(files) {
        let resolved = match name.as_str() {
            "machine" | "nbd-access" => continue,
            "cluster-manager" => load::<ManagerOptions>(&text, &[]).and_then(|all| all.resolve().map(drop)),
            "gateway" => load::<GatewayOptions>(&text, &[]).and_then(|all| all.resolve().map(drop)),
            "mover" => load::<MoverOptions>(&text, &[]).and_then(|all| all.resolve().map(drop)),
            _ => load::<StorageNodeOptions>(&text, &[]).and_then(|all| all.resolve().map(drop)),
        };
        assert_eq!(resolved, Ok(()), "{name}");
        accepted += 1;
    }
    assert_eq!(accepted, 8, "three managers, two gateways, two storage nodes and a mover");
}
