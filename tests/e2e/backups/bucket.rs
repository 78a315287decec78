//! The mover of a cluster with a real S3 server, behind a proxy that makes it fail.

use super::s3::log_in;
use super::{Site, write};
use crate::PATIENCE;
use quoin_e2e::s3::{BUCKET, S3, SECRET};
use quoin_e2e::s3_proxy::{Fate, S3Proxy};
use quoin_e2e::{Background, Cluster, Dev, files, http, quoin, run, until};
use std::cell::Cell;
use std::fs::{self, File};

/// A repository that outlives clusters.
pub(crate) struct Bucket {
    pub(crate) proxy: S3Proxy,
    site: Site,
    _server: S3,
}

impl Bucket {
    pub(crate) fn start() -> Self {
        let (server, site) = (S3::start(), Site::new());
        let bucket = Self { proxy: S3Proxy::start(server.address), site, _server: server };
        log_in(&bucket.site, "writer", SECRET);
        bucket.site.configure(&bucket.location());
        bucket.site.backup(&["init"]).ok();
        bucket
    }

    fn location(&self) -> String {
        let (address, credentials) = (self.proxy.address, self.site.path("credentials"));
        format!(
            "url = 's3://{BUCKET}'\nendpoint = 'http://{address}'\ncredentials_file = '{}'",
            credentials.display()
        )
    }

    /// Restarts a cluster's mover, with this as its only repository.
    fn restart_mover(&self, dev: &Dev) {
        dev.control("stop", "mover-1").ok();
        let (path, key) = (dev.dir().join("config/mover-1.toml"), self.site.path("key"));
        let former = fs::read_to_string(&path).unwrap();
        let (own, _) = former.split_once("[repositories").unwrap();
        let repository = format!("[repositories.main]\nkey_file = '{}'\n{}", key.display(), self.location());
        fs::write(path, own.to_owned() + &repository).unwrap();
        dev.control("start", "mover-1").ok();
    }

    /// The same, and waits until the mover has opened it.
    pub(crate) fn give_to(&self, dev: &Dev) {
        self.restart_mover(dev);
        until("the repository to open", PATIENCE, || {
            match dev.quoin(&["backup", "list", "--repository=main"]) {
                ran if ran.code == Some(0) => Ok(()),
                ran => Err(ran.stderr),
            }
        });
    }
}

const CREATE: [&str; 4] = ["backup", "create", "vol1", "next"];
const RESTORE: [&str; 5] = ["backup", "restore", "vol1@first", "--to", "restored"];

/// A cluster whose volume has the backup `first`.
struct Rig {
    dev: Dev,
    bucket: Bucket,
    /// All that the failing commands have printed.
    said: String,
}

impl Rig {
    fn start() -> Self {
        let (dev, bucket) = (Dev::start(&["--size", "16MiB"]), Bucket::start());
        bucket.give_to(&dev);
        write(&mut dev.nbd(), &mut vec![0; 16 << 20], 0..20, 1);
        dev.quoin(&["backup", "create", "vol1", "first"]).ok();
        Self { dev, bucket, said: String::new() }
    }

    /// A mover that has just started needs up to a minute to give up on its repository.
    #[track_caller]
    fn until_refused(&mut self, command: &[&str], words: &str) {
        let refusal = until(words, 2 * PATIENCE, || {
            let ran = self.dev.quoin(command);
            assert_ne!(ran.code, Some(0), "{ran:?}");
            self.said += &ran.stderr;
            if ran.stderr.contains(words) { Ok(ran.stderr) } else { Err(ran.stderr) }
        });
        assert!(refusal.contains("hint: "), "{refusal}");
    }

    /// The job would be tried again for minutes, so it is cancelled once the command has said why.
    #[track_caller]
    fn until_create_warns(&mut self, words: &str) {
        let (dev, path) = (&self.dev, self.dev.beside("stderr"));
        let mut command = dev.command(&CREATE);
        let create = Background::start_with_stderr(&mut command, File::create(&path).unwrap());
        self.said += &until(words, PATIENCE, || match fs::read_to_string(&path).unwrap() {
            text if text.contains(words) => Ok(text),
            text => Err(text),
        });
        self.said += &dev.status().to_string();
        dev.quoin(&["backup", "cancel", &dev.json(&["backup", "jobs"])["jobs"][0]["job"].to_string()]).ok();
        create.finish(PATIENCE).code(1);
    }

    fn answer(&self, request: &'static str, status: u16, body: impl Into<Vec<u8>>) {
        let answer = Fate::Answer(status, body.into());
        self.bucket
            .proxy
            .set(move |line| if line.starts_with(request) { answer.clone() } else { Fate::Pass });
    }

    /// Nothing was backed up or restored, and nothing shows the credentials or these keys.
    fn assert_no_traces(self, keys: &[&str]) {
        let Self { dev, bucket, mut said } = self;
        let metrics = ["mover-1", "gateway-1", "cluster-manager-1"];
        said.extend(metrics.map(|process| http::get(dev.admin(process), "/metrics").unwrap().1));
        bucket.proxy.set(|_| Fate::Pass);
        bucket.give_to(&dev);
        assert_eq!(dev.json(&["backup", "list"])["backups"].as_array().unwrap().len(), 1);
        dev.quoin(&["volume", "show", "restored"]).code(3);
        said.extend(files::entries(&dev.dir().join("log")).map(|log| fs::read_to_string(log).unwrap()));
        said.extend(
            [&["status"][..], &["events"], &["backup", "jobs", "--all"]].map(|one| dev.json(one).to_string()),
        );
        for secret in keys.iter().chain([&SECRET]) {
            assert!(!said.contains(secret.trim()), "{said}");
        }
    }
}

/// Servers may repeat the request in an error, with its secrets.
fn error(code: &str) -> String {
    format!("<Error><Code>{code}</Code><Message>{SECRET}</Message></Error>")
}

#[test]
fn each_failure_names_its_cause_through_the_cluster_and_shows_no_secret() {
    let mut rig = Rig::start();
    rig.answer("PUT /backups/", 403, error("QuotaExceeded"));
    rig.until_create_warns("is full");
    // An attempt outlives its cancelled job until the next heartbeat, so writes must fail until the mover has ended.
    log_in(&rig.bucket.site, "reader", SECRET);
    rig.bucket.proxy.set(|_| Fate::Pass);
    rig.until_refused(&CREATE, "permission is denied");
    log_in(&rig.bucket.site, "writer", SECRET);
    rig.bucket.give_to(&rig.dev);

    rig.answer("GET /backups/manifests/", 404, error("NoSuchKey"));
    rig.until_refused(&RESTORE, "is missing");
    rig.answer("GET /backups/manifests/", 206, [0; 100]);
    rig.until_refused(&RESTORE, "is damaged");

    rig.answer("GET /backups/format", 206, *b"QUOINBAK\x01\x00\x02\x00");
    rig.bucket.restart_mover(&rig.dev);
    rig.until_refused(&CREATE, "has format 2");
    rig.until_refused(&RESTORE, "has format 2");

    let path = rig.bucket.site.path("key");
    let right = fs::read_to_string(&path).unwrap();
    fs::remove_file(&path).unwrap();
    run(quoin(&["key", "generate", "--to"]).arg(&path), PATIENCE).ok();
    let wrong = fs::read_to_string(&path).unwrap();
    rig.bucket.proxy.set(|_| Fate::Pass);
    rig.bucket.restart_mover(&rig.dev);
    rig.until_refused(&CREATE, "the key file does not belong to this repository");
    rig.until_refused(&RESTORE, "the key file does not belong to this repository");
    fs::write(path, &right).unwrap();
    rig.assert_no_traces(&[&right, &wrong]);
}

#[test]
fn a_bucket_that_is_unreachable_is_named_as_the_cause() {
    let mut rig = Rig::start();
    rig.bucket.proxy.set(|_| Fate::Cut);
    rig.bucket.restart_mover(&rig.dev);
    rig.until_refused(&CREATE, "the repository is unreachable");
    rig.until_refused(&RESTORE, "the repository is unreachable");
    rig.assert_no_traces(&[]);
}

#[test]
fn a_backup_is_restored_with_credentials_that_only_read_although_its_head_is_archived() {
    let rig = Rig::start();
    let dev = &rig.dev;
    log_in(&rig.bucket.site, "reader", SECRET);
    rig.answer("GET /backups/heads/", 403, error("InvalidObjectState"));
    let listed = dev.json(&["backup", "list"]);
    assert!(listed["unreadable"][0]["error"].as_str().unwrap().contains("InvalidObjectState"), "{listed}");
    let refused = dev.quoin(&RESTORE).code(1).stderr;
    assert!(refused.contains("cannot write pins/") && refused.contains("--no-pin"), "{refused}");
    let said = dev.quoin(&[&RESTORE[..], &["--no-pin", "--wait"]].concat()).ok().stderr;
    assert!(said.contains("warning: cannot read heads/"), "{said}");
    let [original, restored] =
        ["vol1", "restored"].map(|name| dev.try_nbd(name).unwrap().read(0, 1 << 20).unwrap());
    assert!(original == restored);
}

#[test]
fn a_pack_that_vanishes_after_the_rehearsal_fails_the_restore_of_all_volumes() {
    let Rig { mut dev, bucket, .. } = Rig::start();
    super::restore::lose_cluster(&mut dev);
    dev.quoin(&["volume", "rename", "vol1", "other"]).ok();
    bucket.give_to(&dev);
    // The rehearsal ends with a listing of the packs, and the restore begins with a pin.
    let is_rehearsed = Cell::new(false);
    let is_gone = Cell::new(false);
    bucket.proxy.set(move |line| {
        let lists_packs = line.contains("prefix=data");
        is_rehearsed.set(is_rehearsed.get() || lists_packs);
        is_gone.set(is_gone.get() || (is_rehearsed.get() && line.starts_with("PUT /backups/pins/")));
        match is_gone.get() {
            true if lists_packs => Fate::Answer(
                200,
                "<ListBucketResult><IsTruncated>false</IsTruncated></ListBucketResult>".into(),
            ),
            true if line.starts_with("GET /backups/data/") => Fate::Answer(404, error("NoSuchKey").into()),
            _ => Fate::Pass,
        }
    });
    let said = dev.quoin(&["backup", "restore", "--all"]).code(5).stderr;
    assert!(said.contains("vol1@first is incomplete") && !said.contains("passed over"), "{said}");
    dev.quoin(&["volume", "show", "vol1"]).code(3);
}
