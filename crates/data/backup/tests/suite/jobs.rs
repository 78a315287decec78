//! What a backup job uploads, and what it refuses.

use crate::model::{DIRECTORY, EXTENT, Fill, GIB, MIB, Model, PAGE};
use crate::rig::{Rig, SERIES, logged};
use quoin_backup::*;
use quoin_types::block::{BlockRun, BlockState};
use quoin_types::random::Random;
use quoin_types::{DataKeyId, KeyId};

#[test]
fn every_backup_of_a_random_history_equals_its_snapshot_whichever_others_are_deleted() {
    let mut partial = 0;
    for seed in 0..40 {
        let (mut rig, mut random, mut kept) = (Rig::new(), Random::new(seed), Vec::new());
        let size = random.pick(&[4096, 5 * EXTENT + 4096, 40 * MIB, 4 * GIB, 9 * GIB - 4096]);
        let segment = random.pick(&[(size / 5).next_multiple_of(EXTENT), 4 * GIB, 16 * GIB]);
        let mut volume = Model::new(size, segment);
        rig.tuning = Tuning { pack_bytes: random.pick(&[1, 70_000, 16 << 20]), uploads: 2, reads: 3 };
        for _ in 0..12 {
            volume.scribble(&mut random);
            if random.one_in(6) {
                volume.grow(random.pick(&[4096, EXTENT, segment.min(4 * GIB)]));
            }
            volume.has_forgotten = random.one_in(5);
            let (snapshot, progress) = (volume.take_snapshot(), Progress::default());
            if random.one_in(3) {
                progress.wrap_up();
            }
            match rig.attempt(&snapshot, &snapshot.subject(), &progress).unwrap() {
                Outcome::Complete(backup) => kept.push((*backup, snapshot)),
                Outcome::Partial => partial += 1,
            }
            if random.one_in(3) {
                kept.retain(|_| !random.one_in(3));
                rig.keep_only(&kept.iter().map(|(backup, _)| backup).collect::<Vec<_>>()).unwrap();
            }
        }
        for (backup, snapshot) in &kept {
            rig.verify(backup, snapshot).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        }
    }
    assert!(partial > 20, "{partial}");
}

#[test]
fn changing_one_percent_uploads_one_percent_in_a_few_requests() {
    let (mut rig, mut volume) = (Rig::new(), Model::new(GIB, GIB));
    volume.write(0..1000, Fill::Noise);
    let full = rig.back_up(&volume.take_snapshot());
    assert_eq!(rig.count(Action::Write, "data/").0, 4);
    volume.write((0..1000).step_by(100), Fill::Noise);
    let (next, read_bytes) = rig.back_up_counting(&volume);
    assert_eq!(read_bytes, 10 * EXTENT);
    assert!(next.uploaded_bytes < full.uploaded_bytes * 11 / 1000, "{}", next.uploaded_bytes);
    assert_eq!((rig.count(Action::Write, "").0, rig.count(Action::Read, "index/").0), (5, 2));
    rig.verify(&next, &volume).unwrap();
}

#[test]
fn a_change_in_the_largest_volume_touches_one_page_and_one_directory() {
    let (mut rig, mut volume) = (Rig::new(), Model::new(64 << 40, 16 * GIB));
    volume.write([0, PAGE, DIRECTORY, 9000 * DIRECTORY, (1 << 30) - 1], Fill::Text);
    rig.back_up(&volume.take_snapshot());
    volume.write([(1 << 30) - 2], Fill::Text);
    let next = rig.back_up(&volume);
    assert_eq!(rig.count(Action::Read, "index/").0, 2);
    assert!(rig.count(Action::Write, "").1 < 10_000, "{:?}", rig.log);
    rig.verify(&next, &volume).unwrap();
}

#[test]
fn without_a_comparison_everything_is_read_but_only_differences_are_uploaded() {
    let (mut rig, mut volume) = (Rig::new(), Model::new(GIB, GIB));
    volume.write(0..20, Fill::Noise);
    rig.back_up(&volume.take_snapshot());
    // Data changes without its versions, as when a source is forgotten.
    volume.extents.insert(3, (Fill::Hole, 1));
    volume.extents.insert(4, (Fill::Text(9), 1));
    volume.lineage = "another".to_owned();
    let (next, read_bytes) = rig.back_up_counting(&volume);
    assert!(read_bytes >= 19 * EXTENT && next.uploaded_bytes < 4096, "{read_bytes}, {next:?}");
    rig.verify(&next, &volume).unwrap();
}

#[test]
fn an_older_and_smaller_snapshot_may_follow_a_newer_one() {
    let (mut rig, mut volume) = (Rig::new(), Model::new(MIB + 4096, 16 * GIB));
    volume.write(0..17, Fill::Text);
    let older = volume.take_snapshot();
    volume.grow(5 * GIB);
    volume.write([1, 17, DIRECTORY], Fill::Text);
    rig.back_up(&volume);
    let backup = rig.back_up(&older);
    rig.verify(&backup, &older).unwrap();
}

#[test]
fn jobs_that_are_cut_short_continue_each_other_and_offer_nothing_until_the_end() {
    let (mut rig, mut volume, progress) = (Rig::new(), Model::new(3 * MIB, MIB), Progress::default());
    volume.write(0..48, Fill::Text);
    progress.wrap_up();
    for _ in 0..2 {
        assert_eq!(rig.attempt(&volume, &volume.subject(), &progress), Ok(Outcome::Partial));
        let Accepted(job) = rig.accepted.unwrap();
        assert!(rig.run(async |repository| Image::open(repository, SERIES, job, 0).await).is_err());
        assert_eq!(rig.run(async |repository| repository.backups(SERIES).await).unwrap().backups, []);
        rig.keep_only(&[]).unwrap();
    }
    let Ok(Outcome::Complete(backup)) = rig.attempt(&volume, &volume.subject(), &progress) else { panic!() };
    assert_eq!(progress.read_bytes(), 3 * MIB);
    rig.verify(&backup, &volume).unwrap();
}

#[test]
fn a_sparse_pack_is_vacated_and_a_well_used_one_is_not() {
    let (mut rig, mut volume) = (Rig::new(), Model::new(GIB, GIB));
    rig.tuning.pack_bytes = 10 * (EXTENT as u32 + 100);
    volume.write(0..20, Fill::Noise);
    rig.back_up(&volume.take_snapshot());
    let first = rig.names("data/");
    volume.write((0..7).chain(10..15), Fill::Noise);
    rig.back_up(&volume.take_snapshot());
    let (last, read_bytes) = rig.back_up_counting(&volume);
    assert_eq!(read_bytes, 3 * EXTENT);
    rig.keep_only(&[&last]).unwrap();
    assert_eq!(
        first.iter().map(|name| rig.store.objects.contains_key(name)).collect::<Vec<_>>(),
        [false, true]
    );
    rig.verify(&last, &volume).unwrap();
}

#[test]
fn a_job_limits_its_reads_and_uploads_and_writes_no_manifest_before_its_packs() {
    let (mut rig, mut volume) = (Rig::new(), Model::new(GIB, GIB));
    volume.write((0..200).step_by(2), Fill::Text);
    let ((source, mut calls), order, subject, progress) =
        (Source::new(), rig.order(), volume.subject(), Progress::default());
    let tuning = Tuning { pack_bytes: 70_000, uploads: 3, reads: 5 };
    let mut job = Task::new(back_up(&rig.repository, order, &subject, &source, tuning, &progress));
    let (mut reads, mut puts, mut most) = (Vec::new(), Vec::new(), (0, 0));
    while job.poll().is_none() {
        reads.extend(std::iter::from_fn(|| calls.take()));
        puts.extend(std::iter::from_fn(|| rig.calls.take()));
        most = (most.0.max(reads.len()), most.1.max(puts.len()));
        let is_pack = |call| ["data/", "index/"].iter().any(|start| logged(call).name.starts_with(start));
        assert!(puts.len() <= 1 || puts.iter().all(is_pack));
        match reads.is_empty() {
            true => rig.store.carry_out(puts.remove(0)),
            false => volume.answer(reads.remove(0), &mut rig.random),
        }
    }
    assert_eq!(most, (5, 3));
}

#[test]
fn a_job_whose_write_fails_lists_nothing() {
    let mut volume = Model::new(MIB, MIB);
    volume.write(0..3, Fill::Text);
    for folder in ["data/", "index/", "usage/", "manifests/", "heads/"] {
        let mut rig = Rig::new();
        rig.refused = Some((Action::Write, folder));
        let error = rig.attempt(&volume, &volume.subject(), &Progress::default()).unwrap_err();
        assert!(error.to_string().starts_with(&format!("cannot write {folder}")), "{error}");
        assert_eq!(rig.names("heads/"), [""; 0]);
    }
}

#[test]
fn b1_a_job_stops_if_it_is_superseded_or_the_accepted_head_is_gone() {
    let (mut rig, volume) = (Rig::new(), Model::new(MIB, MIB));
    let late = rig.order();
    rig.back_up(&volume);
    rig.edit(|_| {});
    let Accepted(highest) = rig.accepted.unwrap();
    for number in [late.job.number, highest.number] {
        let order = Order { job: JobId { number, ..late.job }, ..late };
        let edited = rig.run(async |repository| edit(repository, order, |_| {}).await);
        assert_eq!(edited, Err(Error::Superseded { by: highest }));
    }
    rig.store.objects.remove(&format!("heads/{SERIES}/{highest}"));
    let attempt = rig.attempt(&volume, &volume.subject(), &Progress::default());
    assert_eq!(attempt, Err(Error::HeadLost { accepted: highest }));
}

#[test]
fn a_repeated_job_returns_the_same_backup_and_other_misuse_is_refused_before_any_upload() {
    let (mut rig, mut volume) = (Rig::new(), Model::new(MIB, MIB));
    volume.write(0..3, Fill::Text);
    let first = rig.back_up(&volume);
    assert_eq!(rig.back_up_counting(&volume.take_snapshot()), (first, 0));
    let misuses: [fn(&mut Subject); 9] = [
        |subject| subject.about.volume.data_key = serde_json::from_str("\"514b4559\"").unwrap(),
        |subject| subject.about.name = "s1".to_owned(),
        |subject| subject.about.name = "latest".to_owned(),
        |subject| subject.about.name = "a\x1b[2J".to_owned(),
        |subject| subject.about.volume.labels = [("a".to_owned(), "b".repeat(200_000))].into(),
        |subject| subject.lineage = "a".repeat(5000),
        |subject| subject.size_bytes = 65 << 40,
        |subject| subject.size_bytes = 100,
        |subject| subject.segment_bytes = 0,
    ];
    for misuse in misuses {
        let mut subject = volume.subject();
        misuse(&mut subject);
        assert!(matches!(rig.attempt(&volume, &subject, &Progress::default()), Err(Error::Refused(_))));
        assert_eq!(rig.count(Action::Write, "").0, 0);
    }
}

#[test]
fn a_list_of_changes_that_is_invalid_fails_the_job() {
    let run = |blocks, state| vec![BlockRun { blocks, state }];
    for runs in
        [vec![], run(0, BlockState::Hole), run(257, BlockState::Hole), run(256, BlockState::Unchanged)]
    {
        let (mut rig, (source, mut calls), subject) =
            (Rig::new(), Source::new(), Model::new(MIB, MIB).subject());
        let (order, progress) = (rig.order(), Progress::default());
        let mut job =
            Task::new(back_up(&rig.repository, order, &subject, &source, Tuning::default(), &progress));
        let result = loop {
            match (job.poll(), calls.take()) {
                (Some(result), _) => break result,
                (_, Some(SourceCall::Changes { reply, .. })) => {
                    reply.send(Ok(Changes { runs: runs.clone(), point: None }));
                }
                _ => rig.store.carry_out(rig.calls.take().unwrap()),
            }
        };
        assert!(matches!(result, Err(Error::Source(_))), "{runs:?}: {result:?}");
    }
}

#[test]
fn the_head_keeps_what_a_restore_needs_and_its_key_can_be_rewrapped() {
    let (mut rig, volume) = (Rig::new(), Model::new(MIB, MIB));
    let key = |id, name: &str| {
        quoin_types::WrappedKey::new(1, DataKeyId([id; 16]), KeyId([0; 16]), name.parse().unwrap(), vec![0])
    };
    let mut subject = volume.subject();
    subject.about.group = Some(Group { id: 4, volumes: vec![12, 13] });
    subject.about.volume.settings = [("copies".to_owned(), "2".to_owned())].into();
    subject.about.volume.labels = [("café".to_owned(), "\"\n".to_owned())].into();
    subject.about.volume.data_key = Some((&key(1, "old")).into());
    rig.attempt(&volume, &subject, &Progress::default()).unwrap();
    rig.edit(|draft| draft.rewrap(&key(1, "new")));
    rig.edit(|draft| draft.rewrap(&key(2, "unrelated")));
    subject.about.volume.data_key = Some((&key(1, "new")).into());
    let listing = rig.run(async |repository| repository.backups(SERIES).await).unwrap();
    assert_eq!(listing.backups[0].about, subject.about);
}
