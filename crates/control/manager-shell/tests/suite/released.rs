//! The gRPC API and the stored messages of released versions keep their names, numbers and types.

use prost_reflect::{DescriptorPool, FieldDescriptor, Kind};
use std::collections::BTreeMap;
use std::fmt::Write;
use std::fs;

const RELEASED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../tests/data/released/proto.txt");

fn short(name: &str) -> &str {
    name.trim_start_matches("quoin.v1.")
}

fn type_of(field: &FieldDescriptor) -> String {
    let name = match field.kind() {
        Kind::Message(message) => short(message.full_name()).to_owned(),
        Kind::Enum(choices) => short(choices.full_name()).to_owned(),
        scalar => format!("{scalar:?}"),
    };
    if field.is_list() { format!("[{name}]") } else { name }
}

/// The words for the fields, values or methods of each message, enum and service.
fn definitions() -> BTreeMap<String, Vec<String>> {
    let pool = DescriptorPool::decode(quoin_api::DESCRIPTORS).unwrap();
    let mut all = BTreeMap::new();
    for message in pool.all_messages() {
        let fields =
            message.fields().map(|field| format!("{}={}:{}", field.name(), field.number(), type_of(&field)));
        all.insert(short(message.full_name()).to_owned(), fields.collect());
    }
    for choices in pool.all_enums() {
        let values = choices.values().map(|value| format!("{}={}", value.name(), value.number()));
        all.insert(short(choices.full_name()).to_owned(), values.collect());
    }
    let flow = |is_stream| if is_stream { "*" } else { "" };
    for service in pool.services() {
        for method in service.methods() {
            let request =
                format!("{}{}", short(method.input().full_name()), flow(method.is_client_streaming()));
            let reply =
                format!("{}{}", short(method.output().full_name()), flow(method.is_server_streaming()));
            all.insert(
                format!("/{}/{}", service.full_name(), method.name()),
                vec![format!("{request}->{reply}")],
            );
        }
    }
    all
}

#[test]
fn every_released_message_and_method_is_unchanged_but_for_additions() {
    let today = definitions();
    // The next release's list is a copy of this file.
    let mut text = String::new();
    for (name, words) in &today {
        writeln!(text, "{}", format!("{name} {}", words.join(" ")).trim_end()).unwrap();
    }
    fs::write(concat!(env!("CARGO_TARGET_TMPDIR"), "/proto.txt"), text).unwrap();

    let mut missing = Vec::new();
    for line in fs::read_to_string(RELEASED)
        .unwrap()
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
    {
        let mut words = line.split(' ');
        let name = words.next().expect("a name");
        match today.get(name) {
            Some(own) => missing.extend(
                words.filter(|word| !own.iter().any(|own| own == word)).map(|word| format!("{name} {word}")),
            ),
            None => missing.push(name.to_owned()),
        }
    }
    assert!(missing.is_empty(), "these are gone or have changed: {missing:#?}");
}
