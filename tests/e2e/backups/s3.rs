//! A repository on a real S3 server.

use super::{EXTENT, MIB, Site, write};
use crate::PATIENCE;
use quoin_backup::{Accepted, Collected, JobId, Order, Pin, collect, edit, pin};
use quoin_backup_shell::random;
use quoin_e2e::s3::{BUCKET, S3, SECRET};
use quoin_e2e::{Cluster, Dev, Turn, program, quoin, run};
use std::fs;

pub(super) fn log_in(site: &Site, user: &str, secret: &str) {
    fs::write(
        site.path("credentials"),
        format!("aws_access_key_id = {user}\naws_secret_access_key = {secret}\n"),
    )
    .unwrap();
}

fn locate(site: &Site, server: &S3, place: &str) {
    let (url, address) = (format!("url = 's3://{place}'"), server.address);
    site.configure(&format!(
        "{url}\nendpoint = 'http://{address}'\ncredentials_file = 'credentials'\nupload_checksums = true"
    ));
}

#[test]
fn increments_upload_what_has_changed_and_a_collection_keeps_what_is_listed_or_pinned() {
    let (dev, server, mut site) = (Dev::start(&[]), S3::start(), Site::new());
    log_in(&site, "writer", SECRET);
    locate(&site, &server, &format!("{BUCKET}/a prefix/café"));
    site.backup(&["init"]).ok();
    dev.quoin(&["volume", "create", "db", "--size", "64MiB"]).ok();
    let (mut nbd, mut content) = (dev.try_nbd("db").unwrap(), vec![0; 64 << 20]);
    write(&mut nbd, &mut content, 0..400, 1);
    let (series, monday, _) = site.back_up(&dev, "db", "monday");
    let first = content.clone();

    (0..4).for_each(|at| write(&mut nbd, &mut content, at * 100..at * 100 + 1, 2));
    let (_, tuesday, read_bytes) = site.back_up(&dev, "db", "tuesday");
    assert_eq!(read_bytes, 4 * EXTENT);
    assert!(
        monday.uploaded_bytes > 16 * MIB && tuesday.uploaded_bytes < monday.uploaded_bytes / 80,
        "{tuesday:?}"
    );

    // The last snapshot is not needed to find the changes.
    dev.quoin(&["snapshot", "delete", "db", "tuesday"]).ok();
    (0..4).for_each(|at| write(&mut nbd, &mut content, at * 100..at * 100 + 1, 3));
    let (_, wednesday, read_bytes) = site.back_up(&dev, "db", "wednesday");
    assert_eq!(read_bytes, 4 * EXTENT);
    assert!(wednesday.uploaded_bytes < monday.uploaded_bytes / 80, "{wednesday:?}");
    drop((nbd, dev));

    let accepted = site.accepted;
    let Collected { objects, left, .. } = site.operate(async |repository, number| {
        let needed = Pin { owner: "a restore".to_owned(), created_unix_ms: 1000, backup: monday.clone() };
        pin(repository, series, &needed, random()).await.unwrap();
        let order = Order { series, job: JobId { number, random: random() }, accepted };
        edit(repository, order, |draft| draft.retain(|backup| *backup == wednesday)).await.unwrap();
        let collected = collect(repository, series, Accepted(order.job)).await.unwrap();
        let image = quoin_backup::Image::open(repository, series, monday.id, 0).await.unwrap();
        assert!(image.read(0..64 * MIB).await.unwrap().concat() == first);
        collected
    });
    // Three heads, and Tuesday's manifest, usage and two packs.
    assert_eq!((objects, left), (7, 0));

    log_in(&site, "reader", SECRET);
    let listed = site.backup(&["list"]).ok().stdout;
    assert!(listed.contains("db@monday  a restore") && !listed.contains("tuesday"), "{listed}");
    assert!(site.export("db@latest") == content);
    site.backup(&["check", "db@wednesday", "--sample", "20%"]).ok();
    let (_server, address) = site.serve("db@latest", &[]);
    run(program("nbdcopy", &[&format!("nbd://{address}")]).arg(site.path("copy")), PATIENCE).ok();
    assert!(fs::read(site.path("copy")).unwrap() == content);
}

#[test]
fn each_failure_names_its_cause() {
    let (_turn, server, site) = (Turn::take(), S3::start(), Site::new());
    log_in(&site, "writer", SECRET);
    locate(&site, &server, BUCKET);
    assert_eq!(site.backup(&["init", "--output", "json"]).ok().json()["created"], true);
    assert_eq!(site.backup(&["init", "--output", "json"]).ok().json()["created"], false);

    log_in(&site, "writer", &format!("{SECRET}-or-not"));
    site.assert_fails(&["list"], 1, "the credentials are not accepted");
    log_in(&site, "reader", SECRET);
    site.backup(&["list"]).ok();
    site.assert_fails(&["init"], 1, "cannot write probes/");
    site.assert_fails(&["init"], 1, "permission is denied");
    locate(&site, &server, &format!("{BUCKET}/elsewhere"));
    site.assert_fails(&["list"], 3, "there is no repository");
    locate(&site, &server, "mistyped");
    site.assert_fails(&["list"], 3, "the bucket or directory does not exist");

    locate(&site, &server, BUCKET);
    fs::remove_file(site.path("key")).unwrap();
    site.assert_fails(&["list"], 2, "cannot read key");
    run(quoin(&["key", "generate", "--to"]).arg(site.path("key")), PATIENCE).ok();
    site.assert_fails(&["list"], 1, "the key file does not belong to this repository");
    drop(server);
    site.assert_fails(&["list", "--wait", "1s"], 4, "the repository is unreachable");
}
