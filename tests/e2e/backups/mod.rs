//! Backups, and the commands that read them without a cluster. The tests that use [`Site::back_up`] run the jobs
//! themselves, and so play the parts of a mover and of the managers that number and accept its jobs.

pub(crate) mod bucket;
mod directory;
mod drill;
mod encrypted;
mod key;
pub(crate) mod kubernetes;
mod limit;
mod mishaps;
mod mover;
pub(crate) mod policies;
mod read_back;
mod restore;
pub(crate) mod returning;
mod s3;
mod standby;

use crate::PATIENCE;
use crate::identity::managers;
use quoin_api::v1::LocateRequest;
use quoin_backup::{
    Accepted, Backup, Description, JobId, Order, Outcome, Progress, Repository, Series, Tuning, Volume,
};
use quoin_backup_shell::{Job, Settings, random};
use quoin_e2e::roles::free_address;
use quoin_e2e::{Background, Cluster, Dev, Nbd, Ran, pattern, quoin, run, until};
use quoin_reader_shell::Found;
use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use tempfile::TempDir;

const MIB: u64 = 1 << 20;
const EXTENT: u64 = 64 << 10;

/// A machine with the settings of a repository, and its key.
struct Site {
    dir: TempDir,
    last_job: u64,
    accepted: Option<Accepted>,
}

impl Site {
    fn new() -> Self {
        let site = Self { dir: quoin_e2e::files::private_dir(), last_job: 0, accepted: None };
        run(quoin(&["key", "generate", "--to"]).arg(site.path("key")), PATIENCE).ok();
        site
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn configure(&self, lines: &str) {
        fs::write(self.path("mover.toml"), format!("[repositories.main]\nkey_file = 'key'\n{lines}"))
            .unwrap();
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = quoin(&["backup"]);
        command.args(arguments).args(["--config", "mover.toml"]).current_dir(self.dir.path());
        command
    }

    fn backup(&self, arguments: &[&str]) -> Ran {
        run(&mut self.command(arguments), PATIENCE)
    }

    #[track_caller]
    fn assert_fails(&self, arguments: &[&str], code: i32, words: &str) {
        let Ran { stdout, stderr, .. } = self.backup(arguments).code(code);
        assert!(stderr.contains(words) && stderr.contains("hint: "), "{stderr}");
        assert!(!(stdout + &stderr).contains(quoin_e2e::s3::SECRET));
    }

    fn export(&self, name: &str) -> Vec<u8> {
        self.backup(&["export", name, "--to", "image", "--force"]).ok();
        fs::read(self.path("image")).unwrap()
    }

    fn serve(&self, name: &str, flags: &[&str]) -> (Background, SocketAddr) {
        let address = free_address();
        let server =
            Background::start(self.command(&["serve", name, "--listen", &address.to_string()]).args(flags));
        until("the backup to be served", PATIENCE, || {
            Nbd::open(address, "").map_err(|error| error.to_string())
        });
        (server, address)
    }

    /// Runs an operation with the number of a new job.
    fn operate<T>(&mut self, operation: impl AsyncFnOnce(&Repository, u64) -> T) -> T {
        self.last_job += 1;
        let settings = Settings::load(&self.path("mover.toml")).unwrap().remove("main").unwrap();
        block_on(async { operation(&settings.open(PATIENCE).await.unwrap(), self.last_job).await })
    }

    /// Takes a snapshot and backs it up. Also returns how much of it was read.
    fn back_up(&mut self, dev: &Dev, volume: &str, name: &str) -> (Series, Backup, u64) {
        dev.quoin(&["snapshot", "create", volume, name]).ok();
        let (accepted, progress) = (self.accepted, Progress::default());
        let (series, (head, outcome)) = self.operate(async |repository, number| {
            let managers = managers(dev);
            let snapshot = Found::ask(&managers, LocateRequest::by_names(volume, name)).await.unwrap();
            let series = Series { cluster: snapshot.cluster, volume: snapshot.of.volume };
            let volume = Volume { name: volume.to_owned(), ..Volume::default() };
            let about = Description {
                name: name.to_owned(),
                created_unix_ms: number * 1000,
                volume,
                ..Description::default()
            };
            let (history, tuning) = (String::new(), Tuning::default());
            let order = Order { series, job: JobId { number, random: random() }, accepted };
            let job = Job { order, snapshot, history, about, tuning, patience: PATIENCE };
            (series, (order.job, job.run(repository, managers, &progress).await.unwrap()))
        });
        self.accepted = Some(Accepted(head));
        let Outcome::Complete(backup) = outcome else { panic!("nobody has asked it to stop") };
        (series, *backup, progress.read_bytes())
    }
}

fn block_on<T>(work: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(work)
}

/// Writes these extents to the volume, and to a copy of its content.
pub(crate) fn write(nbd: &mut Nbd, content: &mut [u8], extents: std::ops::Range<u64>, version: u64) {
    let (start, end) = (extents.start * EXTENT, (extents.end * EXTENT).min(content.len() as u64));
    let data: Vec<u8> = (start / 4096..end / 4096).flat_map(|block| pattern::block(block, version)).collect();
    (start..)
        .step_by(MIB as usize)
        .zip(data.chunks(MIB as usize))
        .for_each(|(at, part)| nbd.write(at, part).unwrap());
    content[start as usize..end as usize].copy_from_slice(&data);
}
