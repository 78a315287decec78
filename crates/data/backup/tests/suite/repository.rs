//! Creating and opening a repository, its keys and its names.

use crate::model::{Fill, MIB, Model};
use crate::rig::{Rig, SERIES, key_file};
use quoin_backup::*;

fn open(rig: &mut Rig, key: &Key) -> Result<[u8; 16], Error> {
    let bucket = rig.bucket.clone();
    rig.run(async |_| Repository::open(bucket, key).await.map(|repository| repository.id()))
}

fn init(rig: &mut Rig, key: &Key) -> Result<([u8; 16], bool), Error> {
    let (bucket, random) = (rig.bucket.clone(), rig.random.bytes_16());
    let created = rig.run(async |_| Repository::init(bucket, key, Key::new([9; 32]), random).await);
    created.map(|(repository, is_new)| (repository.id(), is_new))
}

#[test]
fn a_wrong_key_is_told_from_a_damaged_one_and_from_a_newer_format() {
    let mut rig = Rig::new();
    assert_eq!(open(&mut rig, &key_file()), Ok(rig.repository.id()));
    assert_eq!(open(&mut rig, &Key::new([5; 32])), Err(Error::WrongKey));
    // The second is a bit of the version.
    for at in [30, 11] {
        let mut rig = Rig::new();
        rig.names("keys/").iter().for_each(|name| rig.alter(name, |bytes| bytes[at] ^= 1));
        assert!(matches!(open(&mut rig, &key_file()), Err(Error::Damaged { .. })));
    }
    rig.alter("format", |bytes| bytes[10] = 2);
    let (newer, volume) = (Error::Newer { version: 2 }, Model::new(MIB, MIB));
    assert_eq!(open(&mut rig, &key_file()), Err(newer.clone()));
    assert_eq!(rig.attempt(&volume, &volume.subject(), &Progress::default()), Err(newer));
    rig.store.objects.clear();
    assert_eq!(open(&mut rig, &key_file()), Err(Error::NoRepository));
}

#[test]
fn init_never_replaces_a_repository_and_restores_a_lost_format() {
    let mut rig = Rig::new();
    rig.back_up(&Model::new(MIB, MIB));
    let (before, id) = (rig.store.objects.clone(), rig.repository.id());
    for _ in 0..2 {
        assert_eq!(init(&mut rig, &Key::new([5; 32])), Err(Error::WrongKey));
        assert_eq!(init(&mut rig, &key_file()), Ok((id, false)));
        assert_eq!(rig.store.objects, before);
        rig.store.objects.remove("format");
    }
    rig.store.objects.retain(|name, _| !name.starts_with("keys/"));
    assert!(matches!(init(&mut rig, &key_file()), Err(Error::Occupied(_))));
}

#[test]
fn init_tries_every_permission() {
    for action in [Action::Write, Action::Read, Action::List, Action::Delete] {
        let mut rig = Rig::new();
        rig.store.objects.clear();
        rig.refused = Some((action, "probes"));
        assert!(
            matches!(init(&mut rig, &key_file()), Err(Error::Bucket { action: failed, .. }) if failed == action)
        );
        assert_eq!(open(&mut rig, &key_file()), Err(Error::NoRepository));
    }
}

#[test]
fn no_object_shows_data_names_or_keys() {
    let (mut rig, mut volume) = (Rig::new(), Model::new(MIB, MIB));
    volume.write(0..1, Fill::Noise);
    rig.back_up(&volume);
    for secret in [&volume.read(0..16)[..], b"\"db\"", b"snapshot", &[1; 16], &[2; 16]] {
        assert!(
            !rig.store.objects.values().any(|object| object.windows(secret.len()).any(|part| part == secret))
        );
    }
    assert_eq!(format!("{:?}", key_file()), "Key(..)");
}

#[test]
fn either_copy_of_the_key_is_enough_and_a_job_writes_lost_ones_again() {
    let harms: [fn(&mut Rig, &str); 2] = [
        |rig, name| rig.alter(name, |bytes| bytes[30] ^= 1),
        |rig, name| drop(rig.store.objects.remove(name)),
    ];
    for (harm, lost) in harms.into_iter().flat_map(|harm| [0..1, 1..2, 0..2].map(|lost| (harm, lost))) {
        let mut rig = Rig::new();
        let (names, before) = (rig.names("keys/"), rig.store.objects.clone());
        names[lost.clone()].iter().for_each(|name| harm(&mut rig, name));
        if lost.len() == 1 {
            let bucket = rig.bucket.clone();
            rig.repository = rig.run(async |_| Repository::open(bucket, &key_file()).await).unwrap();
        }
        let volume = Model::new(MIB, MIB);
        rig.refused = Some((Action::Write, "keys/"));
        assert!(rig.attempt(&volume, &volume.subject(), &Progress::default()).is_err());
        rig.refused = None;
        rig.back_up(&volume);
        assert!(names.iter().all(|name| rig.store.objects.get(name) == before.get(name)));
    }
}

#[test]
fn each_name_has_one_spelling() {
    let job = JobId { number: 26, random: [0xab; 16] };
    assert_eq!(job.to_string().parse(), Ok(job));
    assert_eq!(SERIES.to_string().parse(), Ok(SERIES));
    for other in [job.to_string().to_uppercase(), job.to_string()[1..].to_owned(), format!("+{job}")] {
        assert!(other.parse::<JobId>().is_err(), "{other}");
    }
    assert!(SERIES.to_string().replace(".12", ".012").parse::<Series>().is_err());
}
