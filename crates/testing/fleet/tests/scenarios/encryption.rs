//! Encrypted volumes (rules K2 to K4): the managers get wrapped keys from gateways, and keep those without keys away.

use crate::lineage::*;
use crate::*;
use quoin_fleet::Life;
use quoin_types::WrappedKey;

fn creating(name: &str, key: &str) -> v1::CreateVolumeRequest {
    let (name, encrypt) = (name.to_owned(), key.to_owned());
    v1::CreateVolumeRequest { name, size_bytes: 1 << 30, encrypt, ..Default::default() }
}

fn cloning_with(name: &str, from: &str, key: &str) -> v1::CloneVolumeRequest {
    v1::CloneVolumeRequest { volume: Some(creating(name, key)), ..cloning(name, from) }
}

fn rewrapping(fleet: &Fleet, name: &str, key: &str) -> v1::RewrapVolumeRequest {
    v1::RewrapVolumeRequest { volume: reference(fleet, name), key: key.to_owned() }
}

fn key_of(fleet: &Fleet, name: &str) -> WrappedKey {
    named(fleet, name).settings.wrapped_key.unwrap()
}

/// Only the last gateway has the keys `a`, `b` and `c`. The volume `db` needs the first, and has the snapshot `monday`.
fn with_encrypted_monday() -> Fleet {
    let mut fleet = start(SMALL);
    fleet.gateways[1].keys.names = ["a", "b", "c"].into();
    fleet.run(5 * SECOND);
    fleet.call(creating("db", "a")).unwrap();
    snapshot(&mut fleet, "db", "monday").unwrap();
    rest(&mut fleet);
    fleet
}

#[test]
fn every_volume_gets_its_own_data_key_from_whichever_gateway_has_the_key() {
    let mut fleet = with_encrypted_monday();
    let first = key_of(&fleet, "db");
    assert_eq!((first.name().as_str(), shown(&mut fleet, "db").key()), ("a", Some(first.clone())));
    delete(&mut fleet, "db");
    fleet.call(creating("db", "a")).unwrap();
    assert_ne!(key_of(&fleet, "db").id(), first.id());
    next_leader(&mut fleet);
    fleet.call(creating("other", "a")).unwrap();
    assert_ne!(key_of(&fleet, "other").id(), key_of(&fleet, "db").id());
}

#[test]
fn nothing_is_created_without_its_key_and_a_key_that_comes_late_is_used() {
    let mut fleet = with_encrypted_monday();
    let refused = fleet.call(creating("new", "z")).unwrap_err();
    assert!(refused.code == "key_unavailable" && refused.message.contains("z is missing"), "{refused:?}");
    assert_eq!(refusal(&mut fleet, creating("db", "z")), "volume_exists");
    assert_eq!(fleet.call(creating("new", "../a")).unwrap_err().code, "invalid");
    let damaged = v1::CreateVolumeRequest { wrapped_key: b"QKEY".into(), ..creating("new", "") };
    assert_eq!(fleet.call(damaged).unwrap_err().code, "invalid");

    fleet.gateways[0].keys.names.insert("z");
    fleet.gateways[0].keys.is_slow = true;
    assert_eq!(refusal(&mut fleet, creating("new", "z")), "key_pending");
    fleet.gateways[0].keys.is_slow = false;
    fleet.run(3 * SECOND);
    // Only the answer to the first request can help the second.
    fleet.gateways[0].keys.is_slow = true;
    fleet.call(creating("new", "z")).unwrap();

    fleet.gateways.iter_mut().for_each(|gateway| gateway.life = Life::Dead);
    fleet.run(10 * SECOND);
    assert_eq!(refusal(&mut fleet, creating("late", "a")), "no_gateway");
}

#[test]
fn a_gateway_gets_the_volume_only_once_it_has_unwrapped_the_key() {
    let mut fleet = with_encrypted_monday();
    let (Request::Attach(request), before) = (fleet.gateways[0].attach("db"), named(&fleet, "db")) else {
        unreachable!()
    };
    let key = key_of(&fleet, "db");
    for data_keys in [vec![], vec![vec![9; 16]]] {
        let reply = fleet.call(v1::AttachRequest { data_keys, ..request.clone() }).unwrap();
        assert_eq!((reply.volume, reply.wrapped_keys), (None, vec![key.to_bytes()]));
        assert_eq!(named(&fleet, "db"), before);
    }
    let reply = fleet.call(v1::AttachRequest { data_keys: vec![key.id().0.into()], ..request }).unwrap();
    assert_eq!(reply.volume.unwrap().key(), Some(key));
}

#[test]
fn older_gateways_readers_and_storage_nodes_are_refused() {
    let mut fleet = with_encrypted_monday();
    fleet.gateways[0].set_knows_encryption(false);
    fleet.nodes[2].knows_encryption = false;
    fleet.run(2 * SECOND);
    let (attach, volume) = (fleet.gateways[0].attach("db"), reference(&fleet, "db"));
    assert_eq!(refusal(&mut fleet, attach), "gateway_too_old");
    let publish = v1::PublishVolumeRequest { volume, gateway: "gateway-1".into(), ..Default::default() };
    assert_eq!(refusal(&mut fleet, publish), "gateway_too_old");

    let locate = v1::LocateRequest::by_names("db", "monday");
    assert_eq!(fleet.call(locate.clone()).unwrap().wrapped_key, key_of(&fleet, "db").to_bytes());
    assert_eq!(
        refusal(&mut fleet, v1::LocateRequest { knows_encryption: false, ..locate }),
        "reader_too_old"
    );

    assert_eq!(refusal(&mut fleet, creating("new", "a")), "nodes_too_old");
    assert_eq!(refusal(&mut fleet, cloning("new", "db@monday")), "nodes_too_old");
    let node = v1::RegisterNodeRequest { name: "new".into(), knows_readers: true, ..Default::default() };
    assert_eq!(refusal(&mut fleet, node.clone()), "nodes_too_old");

    // The first gateway would be chosen as the steward.
    fleet.call(v1::CreateSnapshotRequest { volume: "db".into(), name: "s".into(), no_wait: true }).unwrap();
    fleet.until(MINUTE, |fleet| named(fleet, "db").attachment.is_some());
    assert_eq!(named(&fleet, "db").attachment.unwrap().gateway.0, "gateway-2");
    delete(&mut fleet, "db");
    fleet.call(node).unwrap();
}

#[test]
fn a_clone_shares_the_data_key_unless_it_names_another_key() {
    let mut fleet = with_encrypted_monday();
    for (name, from, key) in [("thin", "db@monday", ""), ("same", "db", "a")] {
        let clone = fleet.call(cloning_with(name, from, key)).unwrap();
        assert_eq!((clone.key(), clone.rekeying, clone.fill), (Some(key_of(&fleet, "db")), None, None));
    }
    fleet.call(creating("plain", "")).unwrap();
    for (name, from, source_key) in [("new", "db", Some(key_of(&fleet, "db"))), ("secret", "plain", None)] {
        fleet.call(cloning_with(name, from, "b")).unwrap();
        let clone = named(&fleet, name);
        assert!(clone.is_filling() && key_of(&fleet, name).id() != key_of(&fleet, "db").id());
        assert_eq!(clone.rekeying.unwrap().source_key, source_key);
        assert_eq!(snapshot(&mut fleet, name, "early").unwrap_err().code, "rekeying_unfinished");
        assert_eq!(fleet.call(cloning("early", name)).unwrap_err().code, "rekeying_unfinished");
    }
    // The first steward lacks the keys, and makes way.
    fleet.until(MINUTE, |fleet| ["new", "secret"].iter().all(|name| named(fleet, name).source.is_none()));
    assert_eq!(named(&fleet, "new").rekeying, None);
    snapshot(&mut fleet, "new", "late").unwrap();
}

#[test]
fn rewrapping_keeps_the_data_key_and_frees_the_former_key_everywhere() {
    let mut fleet = with_encrypted_monday();
    let former = key_of(&fleet, "db");
    let id = fleet.call(cloning_with("new", "db@monday", "b")).unwrap().id;
    fleet.gateways.iter_mut().for_each(|gateway| gateway.stalled_fills.extend([id]));
    let missing = rewrapping(&fleet, "db", "z");
    assert_eq!(fleet.call(missing).unwrap_err().code, "key_unavailable");
    assert_eq!(key_of(&fleet, "db"), former);

    let request = rewrapping(&fleet, "db", "c");
    delete(&mut fleet, "db");
    let key = fleet.call(request).unwrap().key().unwrap();
    assert_eq!((key.id(), key.name().as_str()), (former.id(), "c"));
    assert_eq!(named(&fleet, "new").rekeying.unwrap().source_key, Some(key));
    assert!(last_event(&fleet, "volume_rewrapped").unwrap().ends_with("now needs key c instead of a"));

    fleet.call(creating("plain", "")).unwrap();
    let plain = rewrapping(&fleet, "plain", "a");
    assert_eq!(fleet.call(plain).unwrap_err().code, "not_encrypted");
}
