//! Reading backups back (rule B15). The simulator has the races with other jobs.

use crate::damage::{marks, scattered};
use crate::model::{EXTENT, Fill, GIB, MIB, Model};
use crate::rig::{Rig, SERIES};
use quoin_backup::*;
use std::collections::BTreeSet;

fn part(rig: &mut Rig, after: &str, is_thorough: bool) -> Result<Part, Error> {
    let accepted = rig.accepted;
    rig.run(async |repository| read_back(repository, SERIES, accepted, after, is_thorough).await)
}

fn note(rig: &mut Rig, damage: &Damage) {
    let order = rig.order();
    rig.run(async |repository| mark(repository, order, damage).await).unwrap();
    rig.accepted = Some(Accepted(order.job));
}

fn needed(rig: &Rig) -> Vec<String> {
    ["data/", "index/", "manifests/", "usage/"].map(|folder| rig.names(folder)).concat()
}

#[test]
fn it_reads_each_pack_once_however_many_backups_need_it_and_writes_nothing() {
    let (mut rig, mut volume, _) = scattered();
    for extent in 1..4 {
        volume.write([extent], Fill::Noise);
        rig.back_up(&volume.take_snapshot());
    }
    let done = part(&mut rig, "", false).unwrap();
    let packs = [rig.names("data/"), rig.names("index/")].concat();
    let stored: usize = packs.iter().map(|name| rig.store.objects[name].len()).sum();
    assert!((stored / 2..=stored).contains(&(done.total_bytes as usize)), "{done:?}");
    assert_eq!((done.last, done.damage, done.refused, done.read_bytes), (None, None, 0, done.total_bytes));
    let read = BTreeSet::from_iter(rig.log.iter().map(|call| &call.name));
    assert!(needed(&rig).iter().all(|name| read.contains(name)));
    assert_eq!(rig.count(Action::Read, "data/").0 + rig.count(Action::Read, "index/").0, packs.len());
    assert_eq!(rig.count(Action::Write, "").0 + rig.count(Action::Delete, "").0, 0);
}

#[test]
fn any_flipped_bit_is_found_and_the_next_backup_does_not_depend_on_it() {
    let (rig, ..) = scattered();
    for name in needed(&rig) {
        let length = rig.store.objects[&name].len();
        for at in (0..16).chain([length / 2]).chain(length - 48..length).step_by(3) {
            let (mut rig, volume, backup) = scattered();
            rig.alter(&name, |bytes| bytes[at] ^= 4);
            let is_readable = rig.verify(&backup, &volume).is_ok();
            let damage = part(&mut rig, "", true).unwrap().damage.unwrap_or_else(|| panic!("{name} at {at}"));
            assert!(damage.cause.contains(&name), "{damage:?}");
            note(&mut rig, &damage);
            assert_eq!(marks(&mut rig), [!is_readable], "{name} at {at}");
            assert_eq!(part(&mut rig, "", true).unwrap().damage, None, "it is only reported once");
            let next = rig.back_up(&volume);
            assert!(!rig.verify(&next, &volume).unwrap().contains(&name), "{name} at {at}");
        }
    }
}

#[test]
fn damage_that_also_raises_the_format_of_an_object_is_not_taken_for_a_later_version() {
    let (rig, ..) = scattered();
    for name in needed(&rig) {
        let (mut rig, volume, _) = scattered();
        rig.alter(&name, |bytes| bytes[10..30].fill(7));
        let damage = part(&mut rig, "", true).unwrap().damage.unwrap_or_else(|| panic!("{name}"));
        assert!(damage.cause.contains(&name), "{damage:?}");
        note(&mut rig, &damage);
        let next = rig.back_up(&volume);
        assert!(!rig.verify(&next, &volume).unwrap().contains(&name), "{name}");
    }
}

#[test]
fn the_next_backup_uses_no_pack_that_a_lost_usage_has_kept_from_being_read() {
    let (mut rig, volume, _) = scattered();
    for folder in ["usage/", "data/"] {
        rig.alter(&rig.names(folder)[0], |bytes| bytes[20] ^= 1);
    }
    let damage = part(&mut rig, "", true).unwrap().damage.unwrap();
    note(&mut rig, &damage);
    assert_eq!(part(&mut rig, "", true).unwrap().damage, None, "it is only reported once");
    let next = rig.back_up(&volume);
    rig.verify(&next, &volume).unwrap();
}

#[test]
fn it_ends_at_the_first_damage_unless_it_is_thorough() {
    let (mut rig, ..) = scattered();
    rig.names("data/").iter().for_each(|name| drop(rig.store.objects.remove(name)));
    let [quick, thorough] = [false, true].map(|is_thorough| part(&mut rig, "", is_thorough).unwrap());
    assert_eq!((quick.last.is_some(), quick.damage.unwrap().packs.len()), (true, 1));
    assert_eq!((thorough.last, thorough.damage.unwrap().packs.len()), (None, 4));
}

#[test]
fn a_backup_that_has_inherited_the_damage_meanwhile_is_marked_too() {
    let (mut rig, mut volume, _) = scattered();
    rig.alter(&rig.names("data/")[0], |bytes| bytes[20] ^= 1);
    let damage = part(&mut rig, "", false).unwrap().damage.unwrap();
    volume.write([7], Fill::Text);
    rig.back_up(&volume);
    note(&mut rig, &damage);
    assert_eq!(marks(&mut rig), [true, true]);
}

#[test]
fn an_object_that_the_store_does_not_give_out_is_no_damage() {
    let (mut rig, ..) = scattered();
    rig.refused = Some((Action::Read, "data/"));
    let done = part(&mut rig, "", false).unwrap();
    assert_eq!((done.last, done.damage, done.refused), (None, None, 4));
    rig.refused = Some((Action::Read, ""));
    assert!(part(&mut rig, "", false).is_err_and(|error| !error.is_damage()));
}

#[test]
fn a_large_series_is_read_in_parts_that_leave_nothing_out() {
    let (mut rig, mut volume) = (Rig::new(), Model::new(GIB, GIB));
    volume.write(0..300 * MIB / EXTENT, Fill::Noise);
    rig.back_up(&volume);
    let first = part(&mut rig, "", false).unwrap();
    let second = part(&mut rig, first.last.as_ref().unwrap(), false).unwrap();
    assert_eq!((second.last, first.read_bytes + second.read_bytes), (None, first.total_bytes));
}

#[test]
fn one_look_at_the_last_backup_finds_a_repository_that_was_overwritten() {
    let (mut rig, _, backup) = scattered();
    let look = |rig: &mut Rig| {
        let order = rig.order();
        rig.run(async |repository| spot_check(repository, order).await).map(|damage| damage.backups)
    };
    assert_eq!(look(&mut rig), None);
    assert!(rig.log.len() <= 5, "{:?}", rig.log);
    rig.names("data/").iter().for_each(|name| rig.alter(name, |bytes| bytes.fill(7)));
    assert_eq!(look(&mut rig), Some([backup.id.number].into()));
    rig.refused = Some((Action::Read, "data/"));
    assert_eq!(look(&mut rig), None);
}
