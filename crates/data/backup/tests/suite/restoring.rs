//! What a restore needs of a repository in which something else is wrong.

use crate::collection::{pin_it, two};
use crate::rig::{Rig, SERIES};
use quoin_backup::*;

fn listings(rig: &mut Rig) -> Result<Vec<(Series, Listing)>, Error> {
    rig.run(async |repository| repository.listings(None, None).await)
}

#[test]
fn listing_all_series_takes_no_listing_for_each() {
    let (mut rig, [(old, _), (new, _)]) = two();
    assert_eq!(listings(&mut rig).unwrap()[0].1.backups, [old, new]);
    let calls = rig.log.iter().filter(|call| call.action == Action::List);
    let folders = Vec::from_iter(calls.map(|call| call.name.as_str()));
    assert_eq!(folders, ["manifests", "manifests", "heads", "heads"]);
}

#[test]
fn b4_a_backup_is_pinned_although_its_head_is_damaged_unless_it_was_collected() {
    let (mut rig, [(old, _), (new, _)]) = two();
    rig.keep_only(&[&new]).unwrap();
    let head = rig.names("heads/").pop().unwrap();
    rig.alter(&head, Vec::clear);
    for _ in 0..2 {
        pin_it(&mut rig, &new).unwrap();
        assert_eq!(pin_it(&mut rig, &old), Err(Error::NotListed));
        rig.store.objects.remove(&head);
    }
}

#[test]
fn b4_a_backup_whose_head_is_gone_is_found_and_its_pin_outlasts_a_job_that_ignores_it() {
    let (mut rig, [(old, _), (new, model)]) = two();
    let head = rig.names("heads/").pop().unwrap();
    rig.store.objects.remove(&head);
    let expected = Listing { backups: vec![old.clone()], unconfirmed: vec![new.clone()], damage: None };
    assert_eq!(listings(&mut rig), Ok(vec![(SERIES, expected)]));
    pin_it(&mut rig, &new).unwrap();
    rig.accepted = Some(Accepted(old.id));
    rig.keep_only(&[]).unwrap();
    rig.verify(&new, &model).unwrap();
    assert!(listings(&mut rig).unwrap()[0].1.unconfirmed.is_empty());
}

#[test]
fn b4_behind_a_head_that_only_others_can_read_no_backup_but_its_own_is_pinned() {
    let (mut rig, [(old, _), (new, _)]) = two();
    rig.refused = Some((Action::Read, "heads/"));
    pin_it(&mut rig, &new).unwrap();
    assert!(matches!(pin_it(&mut rig, &old), Err(Error::Bucket { .. })));
}

#[test]
fn an_unreadable_series_is_reported_with_what_is_left_of_it_but_an_unreadable_store_fails() {
    let (mut rig, [(old, _), (new, _)]) = two();
    let both = [old, new];
    for refused in [(Action::Read, "heads/"), (Action::List, "heads")] {
        rig.refused = Some(refused);
        let (_, listing) = listings(&mut rig).unwrap().remove(0);
        assert_eq!(listing.backups, both, "{refused:?}");
        assert!(matches!(listing.damage, Some(Error::Bucket { .. })), "{refused:?}");
    }
    rig.refused = Some((Action::List, "manifests/"));
    let listing = rig.run(async |repository| repository.backups(SERIES).await).unwrap();
    assert!(listing.backups == both && matches!(listing.damage, Some(Error::Bucket { .. })));
    rig.refused = Some((Action::Read, ""));
    assert!(listings(&mut rig).is_err());

    rig.store.objects.retain(|name, _| !name.starts_with("heads/"));
    rig.refused = Some((Action::Read, "manifests/"));
    let found = rig.run(async |repository| repository.listings(None, Some("any")).await).unwrap();
    assert!(found[0].1.backups.is_empty() && matches!(found[0].1.damage, Some(Error::Bucket { .. })));
}

#[test]
fn a_damaged_manifest_that_is_newer_than_the_head_is_named() {
    let (mut rig, [(old, _), _]) = two();
    let [head, manifest] = ["heads/", "manifests/"].map(|folder| rig.names(folder).pop().unwrap());
    rig.store.objects.remove(&head);
    rig.alter(&manifest, |bytes| bytes.truncate(20));
    let (_, listing) = listings(&mut rig).unwrap().remove(0);
    assert_eq!(listing.backups, [old]);
    assert!(listing.damage.unwrap().to_string().contains(&manifest));
}

#[test]
fn every_object_that_a_restore_would_miss_is_found_with_or_without_the_usage() {
    let harms: [fn(&mut Rig, &str); 2] = [
        |rig, name| rig.alter(name, |bytes| bytes.truncate(20)),
        |rig, name| drop(rig.store.objects.remove(name)),
    ];
    for has_usage in [true, false] {
        for folder in ["data/", "index/", "manifests/"] {
            for harm in harms {
                let (mut rig, [(old, _), (new, _)]) = two();
                rig.store.objects.retain(|name, _| has_usage || !name.starts_with("usage/"));
                let name = rig.names(folder).pop().unwrap();
                harm(&mut rig, &name);
                let found = rig.run(async |repository| lacking(repository, SERIES, new.id).await).unwrap();
                assert!(found.unwrap().to_string().contains(&name), "{name}");
                assert_eq!(rig.run(async |repository| lacking(repository, SERIES, old.id).await), Ok(None));
                assert_eq!(rig.count(Action::Read, "data/").0, 0);
            }
        }
    }
}
