//! A repository in a directory.

use crate::{Home, PATIENCE};
use quoin_backup::{
    Accepted, Cause, Error as Failure, JobId, Order, Repository, Sample, Series, check, collect, edit, pins,
};
use quoin_backup_shell::{Error, Settings};
use quoin_types::{ClusterId, VolumeId};
use std::fs;
use std::path::PathBuf;

const SERIES: Series = Series { cluster: ClusterId([7; 16]), volume: VolumeId(1) };
const ORDER: Order = Order { series: SERIES, job: JobId { number: 1, random: [0; 16] }, accepted: None };

async fn created(home: &Home) -> (PathBuf, Settings, Repository) {
    let root = home.0.path().join("with #1 and 100%");
    let settings = home.settings(&format!("url = 'file://{}'", root.display())).unwrap();
    let Err(Error::Repository(refusal)) = settings.init(PATIENCE).await else { panic!() };
    assert_eq!(cause(refusal), Cause::NoBucket);
    fs::create_dir(&root).unwrap();
    let (repository, is_new) = settings.init(PATIENCE).await.unwrap();
    assert!(is_new);
    (root, settings, repository)
}

fn cause(error: Failure) -> Cause {
    let Failure::Bucket { trouble, .. } = error else { panic!("{error}") };
    trouble.cause
}

#[tokio::test]
async fn an_empty_file_is_damage_and_an_unfinished_one_is_not_listed() {
    let home = Home::new();
    let (root, settings, repository) = created(&home).await;
    assert_eq!(settings.open(PATIENCE).await.unwrap().id(), repository.id());
    edit(&repository, ORDER, |_| {}).await.unwrap();
    fs::write(root.join(format!("heads/{SERIES}/{}", ORDER.job)), "").unwrap();
    assert!(matches!(repository.head(SERIES).await, Err(Failure::Damaged { .. })));

    fs::create_dir_all(root.join(format!("pins/{SERIES}"))).unwrap();
    fs::write(root.join(format!("pins/{SERIES}/unfinished#1")), "").unwrap();
    assert_eq!(pins(&repository, SERIES).await, Ok(Vec::new()));
}

#[tokio::test]
async fn a_file_that_cannot_be_examined_fails_the_listing() {
    let home = Home::new();
    let (root, _, repository) = created(&home).await;
    fs::create_dir_all(root.join(format!("pins/{SERIES}"))).unwrap();
    std::os::unix::fs::symlink("loop", root.join(format!("pins/{SERIES}/loop"))).unwrap();
    assert_eq!(cause(pins(&repository, SERIES).await.unwrap_err()), Cause::Other);
}

#[tokio::test]
async fn a_disk_that_is_no_longer_mounted_takes_no_write_and_loses_no_object() {
    let home = Home::new();
    let (root, _, repository) = created(&home).await;
    let unmount = |_: &mut _| {
        fs::rename(&root, home.0.path().join("elsewhere")).unwrap();
        fs::create_dir(&root).unwrap();
    };
    assert_eq!(cause(edit(&repository, ORDER, unmount).await.unwrap_err()), Cause::NoBucket);
    // Nothing was written that would be hidden when the disk returns, and nothing counts as missing.
    assert_eq!(fs::read_dir(&root).unwrap().count(), 0);
    for _ in ["empty", "gone"] {
        assert_eq!(cause(pins(&repository, SERIES).await.unwrap_err()), Cause::NoBucket);
        let checked = check(&repository, SERIES, ORDER.job, Sample::ALL, drop).await;
        assert_eq!(cause(checked.unwrap_err()), Cause::NoBucket);
        let _ = fs::remove_dir(&root);
    }
    fs::rename(home.0.path().join("elsewhere"), &root).unwrap();
    edit(&repository, ORDER, |_| {}).await.unwrap();
}

#[tokio::test]
async fn a_collection_removes_what_earlier_jobs_have_left_unfinished() {
    let home = Home::new();
    let (root, _, repository) = created(&home).await;
    fs::create_dir_all(root.join(format!("data/{SERIES}"))).unwrap();
    let files =
        [0, 2].map(|number| root.join(format!("data/{SERIES}/{}-00000000#1", JobId { number, ..ORDER.job })));
    files.iter().for_each(|file| fs::write(file, "half").unwrap());
    edit(&repository, ORDER, |_| {}).await.unwrap();
    let collected = collect(&repository, SERIES, Accepted(ORDER.job)).await.unwrap();
    assert_eq!((collected.bytes, files.map(|file| file.exists())), (4, [false, true]));
}
