//! An empty S3 server with a repository, and a new mover for it.

use benches::usage::come_to_rest;
use quoin_e2e::clock::now;
use quoin_e2e::dev::PATIENCE;
use quoin_e2e::s3::{BUCKET, S3, SECRET};
use quoin_e2e::{Cluster, Dev, http, processes, quoin, run, target, until};
use std::ffi::OsStr;
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

pub(crate) const MOVER: &str = "mover-1";
/// How long a transfer may take.
pub(crate) const TRANSFER_MAX: Duration = Duration::from_secs(1800);

pub(crate) struct Site<'a> {
    dev: &'a Dev,
    server: S3,
}

/// What a backup has cost.
pub(crate) struct Backup {
    pub(crate) time: Duration,
    pub(crate) uploaded_bytes: u64,
    pub(crate) requests: u64,
}

impl<'a> Site<'a> {
    /// Restarts the cluster's mover with a new repository, so each volume's next backup is a full one.
    pub(crate) fn start(dev: &'a Dev) -> Self {
        let site = Self { dev, server: S3::start() };
        dev.control("stop", MOVER).ok();
        let credentials = format!("aws_access_key_id = writer\naws_secret_access_key = {SECRET}\n");
        let file = site.config().with_file_name("credentials");
        fs::write(&file, credentials).expect("a file");
        fs::set_permissions(&file, std::os::unix::fs::PermissionsExt::from_mode(0o600)).expect("a mode");
        let old = fs::read_to_string(site.config()).expect("the mover's file");
        let own = old.split("[repositories").next().unwrap_or_default();
        let key = old.lines().find(|line| line.starts_with("key_file")).expect("a key");
        let place = format!("url = 's3://{BUCKET}/quoin'\nendpoint = 'http://{}'", site.server.address);
        let new = format!("{own}[repositories.main]\n{place}\ncredentials_file = 'credentials'\n{key}\n");
        fs::write(site.config(), new).expect("a file");
        run(&mut site.without_cluster(&["init"]), PATIENCE).ok();
        site.start_mover();
        site
    }

    pub(crate) fn start_mover(&self) {
        self.dev.control("start", MOVER).ok();
        until("the repository to be open", PATIENCE, || {
            let movers = self.dev.status()["movers"].take();
            if movers[0]["repositories"][0]["state"] == "open" { Ok(()) } else { Err(movers.to_string()) }
        });
        come_to_rest(&self.dev.dir());
    }

    fn config(&self) -> PathBuf {
        self.dev.dir().join(format!("config/{MOVER}.toml"))
    }

    /// `quoin backup …` with the repository's settings.
    pub(crate) fn without_cluster(&self, arguments: &[&str]) -> Command {
        let mut command = quoin(&["backup"]);
        command.args(arguments).arg("--config").arg(self.config());
        command
    }

    /// `quoin backup …` through the managers.
    pub(crate) fn in_cluster(&self, arguments: &[&str]) -> Command {
        let mut command = quoin(&["backup"]);
        command.args(arguments).args(["--manager", &self.dev.managers()]);
        command
    }

    pub(crate) fn back_up(&self, volume: &str) -> Backup {
        let count = |name: &str| {
            let name = format!("quoin_mover_{name}_total");
            http::metric(self.dev.admin(MOVER), &name).expect("a metric") as u64
        };
        let (bytes, requests) = (count("uploaded_bytes"), count("requests"));
        let name = format!("backup-{}", count("attempts"));
        let time = time(&mut self.in_cluster(&["create", volume, &name]));
        assert_eq!(count("failed_attempts"), 0, "the figures would include a failure");
        Backup {
            time,
            uploaded_bytes: count("uploaded_bytes") - bytes,
            requests: count("requests") - requests,
        }
    }

    /// The most memory that the mover has had resident since it started.
    pub(crate) fn peak_memory(&self) -> u64 {
        processes::memory(self.dev.pid(MOVER).expect("a mover")).1
    }

    /// `rclone copy`, for which `:s3:` is this server. Like a job, it uploads four parts of 16 MiB at once. It does not read
    /// the file a second time for a checksum, which would make it slower.
    pub(crate) fn rclone(&self, from: impl AsRef<OsStr>, to: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new(target().join("quoin-tools/rclone-1.73.3/rclone"));
        command.env_clear().arg("copy").arg(from).arg(to);
        command.args(["--config=/dev/null", "--s3-provider=SeaweedFS", "--s3-no-check-bucket"]);
        command.arg(format!("--s3-endpoint=http://{}", self.server.address));
        command.arg("--s3-access-key-id=writer").env("RCLONE_S3_SECRET_ACCESS_KEY", SECRET);
        command.args(["--s3-upload-cutoff=16M", "--s3-chunk-size=16M", "--s3-upload-concurrency=4"]);
        command.args(["--s3-disable-checksum", "--ignore-checksum"]);
        command
    }
}

/// How long a command takes to succeed.
pub(crate) fn time(command: &mut Command) -> Duration {
    let begun = now();
    run(command, TRANSFER_MAX).ok();
    begun.elapsed()
}
