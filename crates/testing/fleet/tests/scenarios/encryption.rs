//! Encrypted volumes (rules K2 to K5): the managers get wrapped keys from gateways, and keep those without keys away.

use crate::lineage::*;
use crate::*;
use quoin_fleet::Life;
use quoin_types::{KeyId, WrappedKey};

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
fn a_reader_gets_the_wrapped_key_with_the_location() {
    let mut fleet = with_encrypted_monday();
    let locate = v1::LocateRequest::by_names("db", "monday");
    assert_eq!(fleet.call(locate).unwrap().wrapped_key, key_of(&fleet, "db").to_bytes());
}

#[test]
fn a_clone_shares_the_data_key_unless_it_names_a_key() {
    let mut fleet = with_encrypted_monday();
    for (name, from, key) in [("thin", "db@monday", ""), ("same", "db", "a")] {
        let request = v1::CloneVolumeRequest { may_share_data_key: true, ..cloning_with(name, from, key) };
        let clone = fleet.call(request).unwrap();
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

#[test]
fn a_clone_leaves_a_stolen_data_key_behind_even_if_its_source_was_rewrapped_first() {
    let mut fleet = with_encrypted_monday();
    let request = rewrapping(&fleet, "db", "b");
    fleet.call(request).unwrap();
    fleet.call(cloning_with("new", "db@monday", "b")).unwrap();
    assert_ne!(key_of(&fleet, "new").id(), key_of(&fleet, "db").id());
    fleet.until(MINUTE, |fleet| named(fleet, "new").source.is_none());
}

#[test]
fn k5_a_gateway_with_another_key_under_a_known_name_wraps_nothing() {
    let mut fleet = with_encrypted_monday();
    (fleet.gateways[0].keys.names, fleet.gateways[0].keys.id) = (["a", "b"].into(), KeyId([1; 16]));
    fleet.gateways[1].keys.is_slow = true;
    assert_eq!(refusal(&mut fleet, creating("new", "a")), "key_pending");
    fleet.gateways[1].keys.is_slow = false;
    fleet.call(creating("new", "a")).unwrap();
    assert_eq!(key_of(&fleet, "new").key_id(), key_of(&fleet, "db").key_id());

    fleet.gateways[1].keys.names.clear();
    let refused = fleet.call(creating("other", "a")).unwrap_err();
    assert!(refused.message.contains("gateway-1 says: its key of that name is not the one"), "{refused:?}");
}

#[test]
fn k5_of_two_keys_that_get_a_new_name_at_the_same_time_only_one_is_used() {
    let mut fleet = with_encrypted_monday();
    // Each request leaves its order behind, with an answer from another key.
    let (rewrap, create) = (rewrapping(&fleet, "db", "b"), creating("late", "b"));
    fleet.gateways[1].keys.is_slow = true;
    assert_eq!(refusal(&mut fleet, rewrap.clone()), "key_pending");
    assert_eq!(refusal(&mut fleet, create.clone()), "key_pending");
    fleet.gateways[1].keys.is_slow = false;
    fleet.run(3 * SECOND);
    fleet.gateways[1].keys.id = KeyId([1; 16]);
    fleet.call(creating("first", "b")).unwrap();
    assert_eq!(refusal(&mut fleet, rewrap), "key_name_taken");
    assert_eq!(refusal(&mut fleet, create), "key_name_taken");
}

#[test]
fn a_volume_is_only_handed_over_to_a_gateway_that_can_serve_it() {
    let mut fleet = with_encrypted_monday();
    let hand_over = |fleet: &mut Fleet, name| {
        fleet.run(2 * SECOND);
        let request = v1::HandOverRequest { volume: reference(fleet, name), gateway: "gateway-1".to_owned() };
        let result = fleet.call(request).map(drop).map_err(|refused| refused.code.to_string());
        assert_eq!(named(fleet, name).successor.is_some(), result.is_ok());
        result
    };
    fleet.gateways[0].serve_iscsi("portal-1:3260");
    assert_eq!(hand_over(&mut fleet, "db").unwrap_err(), "key_unavailable");
    (fleet.gateways[0].keys.names, fleet.gateways[0].keys.id) = (["a"].into(), KeyId([1; 16]));
    assert_eq!(hand_over(&mut fleet, "db").unwrap_err(), "key_unavailable");
    fleet.gateways[0].keys.id = KeyId::default();
    hand_over(&mut fleet, "db").unwrap();
}

#[test]
fn a_missing_key_does_not_restart_a_fence() {
    let mut fleet = with_encrypted_monday();
    let id = fleet.call(cloning_with("new", "db@monday", "b")).unwrap().id;
    for gateway in &mut fleet.gateways {
        gateway.keys.names.clear();
        gateway.awaits_leases = true;
    }
    publications::publish(&mut fleet, id, 1).unwrap();
    let Request::Attach(attach) = fleet.gateways[0].attach("new") else { unreachable!() };
    let data_keys = named(&fleet, "new").wrapped_keys().map(|key| key.id().0.into()).collect();
    fleet.call(v1::AttachRequest { data_keys, ..attach }).unwrap();
    let fence = v1::FenceRequest {
        volume: reference(&fleet, "new"),
        gateway: "gateway-1".into(),
        ..Default::default()
    };
    assert!(!fleet.call(fence).unwrap().done);
    fleet.run(2 * SECOND);
    let epoch = named(&fleet, "new").epoch;
    fleet.run(20 * SECOND);
    assert_eq!(named(&fleet, "new").epoch, epoch);
    fleet.gateways.iter_mut().for_each(|gateway| gateway.awaits_leases = false);
    fleet.until(10 * SECOND, |fleet| named(fleet, "new").access.fencing().is_none());
}

#[test]
fn the_data_is_not_called_safe_while_no_gateway_has_its_key() {
    let mut fleet = with_encrypted_monday();
    let verdict = |fleet: &Fleet| fleet.status(true).verdict.unwrap().text;
    fleet.run(MINUTE);
    assert!(verdict(&fleet).starts_with("Your data is safe"), "one gateway with the key is enough");

    fleet.gateways[1].keys.names.clear();
    fleet.until(6 * MINUTE, |fleet| !is_healthy(fleet));
    assert_eq!(verdict(&fleet), "No gateway has the key to open 1 volume.");
    assert_says(&fleet, "no gateway can use key a, so volume db cannot be opened");
    fleet.gateways[0].keys.names.insert("a");
    fleet.until(MINUTE, is_healthy);

    fleet.gateways[0].stop(&mut fleet.managers);
    fleet.until(MINUTE, |fleet| verdict(fleet).starts_with("No gateway has the key"));
    delete(&mut fleet, "db");
    assert!(!verdict(&fleet).contains("key"));
}
