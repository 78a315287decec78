//! Objects that are damaged or missing.

use crate::model::{DIRECTORY, EXTENT, Fill, GIB, MIB, Model, PAGE};
use crate::reading::open;
use crate::rig::{Rig, SERIES};
use quoin_backup::*;

const NO_DATA: Sample = Sample { per_million: 0, seed: 0 };

/// A backup whose pieces each have their own pack.
pub(crate) fn scattered() -> (Rig, Model, Backup) {
    let (mut rig, mut volume) = (Rig::new(), Model::new(4 * GIB + MIB, 16 * GIB));
    rig.tuning.pack_bytes = 1;
    volume.write([0, 1, PAGE, DIRECTORY], Fill::Text);
    let backup = rig.back_up(&volume.take_snapshot());
    (rig, volume, backup)
}

/// Which of the listed backups are marked as damaged.
pub(crate) fn marks(rig: &mut Rig) -> Vec<bool> {
    let listing = rig.run(async |repository| repository.backups(SERIES).await).unwrap();
    listing.backups.iter().map(|backup| backup.is_damaged).collect()
}

#[test]
fn damage_to_any_pack_is_reported_and_the_next_backup_does_not_inherit_it() {
    let harms: [fn(&mut Rig, &str); 3] = [
        |rig, name| rig.alter(name, |bytes| bytes[20] ^= 1),
        |rig, name| rig.alter(name, |bytes| bytes.truncate(5)),
        |rig, name| drop(rig.store.objects.remove(name)),
    ];
    let (rig, ..) = scattered();
    let names = [rig.names("data/"), rig.names("index/"), rig.names("usage/")].concat();
    assert_eq!(names.len(), 4 + 5 + 1);
    for (name, harm) in names.iter().flat_map(|name| harms.map(|harm| (name, harm))) {
        let (mut rig, volume, backup) = scattered();
        harm(&mut rig, name);
        let findings = rig.check(&backup, Sample::ALL).unwrap();
        assert!(matches!(&findings.problems[..], [only] if only.to_string().contains(name)), "{findings:?}");
        assert!(rig.edit(|draft| draft.note(&findings)).backups[0].is_damaged);
        let next = rig.back_up(&volume);
        rig.verify(&next, &volume).unwrap();
        rig.keep_only(&[&next]).unwrap();
        rig.verify(&next, &volume).unwrap();
        assert_eq!(rig.edit(|_| {}).damaged.len(), 0);
    }
}

#[test]
fn a_damaged_extent_spoils_only_itself() {
    let (mut rig, mut volume) = (Rig::new(), Model::new(MIB, MIB));
    volume.write(0..3, Fill::Noise);
    let backup = rig.back_up(&volume);
    rig.alter(&rig.names("data/")[0], |bytes| bytes[100_000] ^= 0x10);
    let findings = rig.check(&backup, Sample::ALL).unwrap();
    assert_eq!((findings.lost.first(), findings.lost_bytes), (Some(&(EXTENT..2 * EXTENT)), EXTENT));
    assert_eq!(findings.verified_bytes, 2 * EXTENT);
    let image = open(&mut rig, &backup);
    let reads =
        [0, 1, 2].map(|extent| rig.run(async |_| image.read(extent * EXTENT..extent * EXTENT + 1).await));
    assert!(matches!(reads, [Ok(_), Err(Error::Damaged { .. }), Ok(_)]));
}

#[test]
fn packs_that_were_swapped_fail_verification() {
    let (mut rig, _, backup) = scattered();
    let names = rig.names("data/");
    rig.store.objects.insert(names[0].clone(), rig.store.objects[&names[1]].clone());
    assert_eq!(rig.check(&backup, Sample::ALL).unwrap().lost_bytes, EXTENT);
}

#[test]
fn a_sample_reads_its_share_but_notices_every_missing_or_short_pack() {
    let (mut rig, mut volume) = (Rig::new(), Model::new(GIB, GIB));
    volume.write(0..3200, Fill::Text);
    let backup = rig.back_up(&volume);
    let verified = rig.check(&backup, Sample { per_million: 100_000, seed: 5 }).unwrap().verified_bytes;
    assert!((160..=480).contains(&(verified / EXTENT)), "{verified}");

    let (mut rig, _, backup) = scattered();
    let names = rig.names("data/");
    rig.store.objects.remove(&names[0]);
    rig.alter(&names[2], |bytes| bytes.truncate(100));
    assert_eq!(rig.check(&backup, NO_DATA).unwrap().lost, [0..EXTENT, PAGE * EXTENT..(PAGE + 1) * EXTENT]);
    assert_eq!(rig.count(Action::Read, "data/").0, 0);
}

#[test]
fn a_job_that_meets_a_damaged_index_mends_all_of_it() {
    let (mut rig, mut volume, _) = scattered();
    // The job needs the first page, and has no reason to read the last directory.
    let index = rig.names("index/");
    rig.store.objects.remove(&index[0]);
    rig.store.objects.remove(&index[4]);
    volume.write([1], Fill::Text);
    let next = rig.back_up(&volume);
    rig.verify(&next, &volume).unwrap();
    assert_eq!(marks(&mut rig), [true, false]);
}

#[test]
fn a_later_part_that_meets_a_damaged_index_marks_the_last_backup() {
    let (mut rig, mut volume, _) = scattered();
    let last_directory = rig.names("index/").remove(4);
    rig.store.objects.remove(&last_directory);
    volume.write([1, 3, DIRECTORY], Fill::Text);
    let progress = Progress::default();
    progress.wrap_up();
    assert_eq!(rig.attempt(&volume, &volume.subject(), &progress), Ok(Outcome::Partial));
    assert_eq!(marks(&mut rig), [false]);
    let next = rig.back_up(&volume);
    rig.verify(&next, &volume).unwrap();
    assert_eq!(marks(&mut rig), [true, false]);
}

#[test]
fn a_job_without_its_manifest_makes_a_full_backup_but_a_refusal_is_not_taken_for_damage() {
    let (mut rig, mut volume, _) = scattered();
    volume.write([1], Fill::Text);
    for folder in ["manifests/", "usage/", "index/"] {
        rig.refused = Some((Action::Read, folder));
        assert!(matches!(
            rig.attempt(&volume, &volume.subject(), &Progress::default()),
            Err(Error::Bucket { .. })
        ));
    }
    rig.refused = None;
    rig.alter(&rig.names("manifests/")[0], |bytes| bytes[30] ^= 1);
    let next = rig.back_up(&volume.take_snapshot());
    rig.verify(&next, &volume).unwrap();
    assert_eq!(marks(&mut rig), [true, false]);
    rig.store.objects.remove(&format!("usage/{SERIES}/{}", next.id));
    rig.back_up(&volume);
    assert_eq!(marks(&mut rig), [true, true, false]);
}

#[test]
fn when_too_many_packs_are_damaged_none_is_trusted() {
    let (mut rig, volume, backup) = scattered();
    rig.edit(|draft| draft.note(&Findings { has_more_packs: true, ..Findings::new(backup.id) }));
    let old = [rig.names("data/"), rig.names("index/")].concat();
    let next = rig.back_up(&volume);
    let needed = rig.verify(&next, &volume).unwrap();
    assert!(old.iter().all(|name| !needed.contains(name)));
}

#[test]
fn without_a_head_backups_are_found_by_their_manifests_but_no_job_builds_on_a_guess() {
    let (mut rig, volume, first) = scattered();
    let second = rig.back_up(&volume);
    let heads = rig.names("heads/");
    rig.alter(&heads[1], |bytes| bytes[30] ^= 1);
    assert!(rig.attempt(&volume, &volume.subject(), &Progress::default()).unwrap_err().is_damage());
    for _ in 0..2 {
        assert_eq!(rig.run(async |repository| repository.series().await), Ok([SERIES].into()));
        let listing = rig.run(async |repository| repository.backups(SERIES).await).unwrap();
        assert_eq!(listing.backups, [first.clone(), second.clone()]);
        assert!(listing.damage.is_some());
        rig.store.objects.retain(|name, _| !heads.contains(name));
    }
}

#[test]
fn b1_a_job_that_knows_no_accepted_head_keeps_the_backups_of_lost_heads() {
    for heads_left in [0, 1] {
        let (mut rig, mut volume, mut made) = (Rig::new(), Model::new(MIB, MIB), Vec::new());
        for number in 0..3 {
            if number == 2 {
                rig.names("heads/")[heads_left..]
                    .iter()
                    .for_each(|head| drop(rig.store.objects.remove(head)));
                rig.accepted = None;
            }
            volume.write([0, number + 1], Fill::Text);
            let snapshot = volume.take_snapshot();
            made.push((rig.back_up(&snapshot), snapshot));
        }
        rig.keep_only(&made.iter().map(|(backup, _)| backup).collect::<Vec<_>>()).unwrap();
        assert_eq!(marks(&mut rig), [false; 3]);
        made.iter().for_each(|(backup, snapshot)| drop(rig.verify(backup, snapshot).unwrap()));
    }
}

#[test]
fn of_the_manifests_without_a_head_a_job_takes_the_newest_of_each_name_and_marks_what_was_collected() {
    let (mut rig, mut volume) = (Rig::new(), Model::new(MIB, MIB));
    volume.write(0..2, Fill::Text);
    let (late, first) = (rig.order(), volume.take_snapshot());
    rig.back_up(&first);
    volume.write(0..2, Fill::Text);
    let collected = rig.back_up(&volume);
    rig.refused = Some((Action::Delete, "manifests/"));
    rig.keep_only(&[]).unwrap();
    let again = rig.back_up(&first);
    rig.store.objects.retain(|name, _| !name.starts_with("heads/"));
    rig.accepted = None;
    let superseded = rig.run(async |repository| edit(repository, late, |_| {}).await);
    assert_eq!(superseded, Err(Error::Superseded { by: again.id }));
    assert_eq!(rig.edit(|_| {}).backups, [Backup { is_damaged: true, ..collected }, again]);
}

#[test]
fn a_damaged_backup_does_not_pass_for_a_new_one_of_its_snapshot() {
    let (mut rig, mut volume) = (Rig::new(), Model::new(MIB, MIB));
    volume.write([0], Fill::Text);
    let backup = rig.back_up(&volume);
    rig.store.objects.remove(&rig.names("data/")[0]);
    let findings = rig.check(&backup, NO_DATA).unwrap();
    rig.edit(|draft| draft.note(&findings));
    let again = rig.attempt(&volume, &volume.subject(), &Progress::default());
    assert!(matches!(&again, Err(Error::Refused(why)) if why.contains("is damaged")), "{again:?}");
}

/// Three backups. The first two share a pack, but only the first uses its first extent.
fn sharing() -> (Rig, [Backup; 3]) {
    let (mut rig, mut volume) = (Rig::new(), Model::new(MIB, MIB));
    let backups = [0..8, 0..1, 0..8].map(|extents| {
        volume.write(extents, Fill::Noise);
        rig.back_up(&volume.take_snapshot())
    });
    (rig, backups)
}

#[test]
fn the_backups_that_need_a_lost_object_are_found_without_reading_indexes() {
    let harms: [fn(&mut Rig, &str); 2] = [
        |rig, name| rig.alter(name, |bytes| bytes.truncate(5)),
        |rig, name| drop(rig.store.objects.remove(name)),
    ];
    let cases = [("data/", 0, 2), ("data/", 1, 2), ("index/", 1, 1), ("usage/", 1, 1), ("manifests/", 1, 1)];
    for (folder, harm, count) in cases {
        let (mut rig, backups) = sharing();
        let (ids, name) = (backups.map(|backup| backup.id), rig.names(folder).remove(0));
        harms[harm](&mut rig, &name);
        let found =
            rig.run(async |repository| check_objects(repository, SERIES, &ids, &[].into()).await).unwrap();
        assert_eq!(found.iter().map(|findings| findings.backup).collect::<Vec<_>>(), ids[..count], "{name}");
        assert!(found.iter().all(|findings| findings.problems[0].to_string().contains(&name)), "{found:?}");
        assert_eq!([rig.count(Action::Read, "index/").0, rig.count(Action::Read, "data/").0], [0, 0]);
    }
}

#[test]
fn all_backups_that_use_a_damaged_pack_are_marked_and_a_repair_clears_those_that_can_be_read() {
    let (mut rig, backups) = sharing();
    let (others, pack) = ([backups[1].id, backups[2].id], rig.names("data/").remove(0));
    rig.alter(&pack, |bytes| bytes[100] ^= 1);
    let first = rig.check(&backups[0], Sample::ALL).unwrap();
    let more =
        rig.run(async |repository| check_objects(repository, SERIES, &others, &first.packs).await).unwrap();
    rig.edit(|draft| more.iter().chain([&first]).for_each(|findings| draft.note(findings)));
    assert_eq!(marks(&mut rig), [true, true, false]);
    for expected in [[true, false, false], [false; 3]] {
        let order = rig.order();
        rig.run(async |repository| repair(repository, order).await).unwrap();
        assert_eq!(marks(&mut rig), expected);
        // It is restored.
        rig.alter(&pack, |bytes| bytes[100] ^= 1);
    }
}
