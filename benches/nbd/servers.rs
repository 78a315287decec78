//! What fio measures: Quoin's volumes, two servers that export a file, and a raw file.

use crate::workload::{Mode, Workload};
use crate::{SIZE, fio};
use benches::usage::{Usage, come_to_rest};
use benches::{Served, owned, page_cache, write_cache};
use memmap2::MmapRaw;
use quoin_e2e::{Cluster, Dev};
use std::fs::{self, File};
use std::path::{Path, PathBuf};

pub(crate) const GATEWAY: &str = "gateway-1";
pub(crate) const NODES: [&str; 3] = ["storage-node-1", "storage-node-2", "storage-node-3"];

/// How fio reaches it.
#[derive(Debug)]
pub(crate) enum Target {
    Nbd(String),
    /// A file on this machine, written with `O_DSYNC`.
    Raw(PathBuf),
    /// A file on this machine, with the page cache and its readahead.
    Plain(PathBuf),
}

/// Something that fio measures.
pub(crate) struct Server {
    pub(crate) name: &'static str,
    pub(crate) target: Target,
    /// The processes whose CPU time counts.
    pub(crate) pids: Vec<u32>,
    /// The files that contain its data.
    files: Vec<PathBuf>,
    /// The server's process, which ends when this is dropped.
    _served: Option<Served>,
}

impl Server {
    /// A volume of the cluster.
    pub(crate) fn quoin(dev: &Dev, mode: Mode) -> Self {
        Self::export(dev, mode.volume())
    }

    /// Any volume or snapshot of the cluster.
    pub(crate) fn export(dev: &Dev, name: &str) -> Self {
        let target = Target::Nbd(dev.uri_of(name));
        // The maps of snapshots count, too: otherwise whoever reads first after a thousand of them pays for all.
        let files =
            page_cache::data_files(dev).into_iter().flat_map(|data| [data.with_file_name("layers"), data]);
        let files = files.collect();
        Self { name: "quoin ×3", target, pids: Usage::pids(&dev.dir()), files, _served: None }
    }

    fn file(name: &'static str, dir: &Path, serve: impl FnOnce(&Path) -> Served) -> Self {
        let file = image(dir, name);
        let served = serve(&file);
        let target = Target::Nbd(format!("nbd://{}/", served.address));
        Self { name, target, pids: vec![served.pid()], files: vec![file], _served: Some(served) }
    }

    fn raw(dir: &Path) -> Self {
        let file = image(dir, "raw O_DSYNC");
        let target = Target::Raw(file.clone());
        Self { name: "raw O_DSYNC", target, pids: Vec::new(), files: vec![file], _served: None }
    }

    /// A new file that is full of data.
    pub(crate) fn plain(file: &Path) -> Self {
        let target = Target::Plain(file.to_owned());
        let plain = Self {
            name: "plain file",
            target,
            pids: Vec::new(),
            files: vec![file.to_owned()],
            _served: None,
        };
        fio::prefill(&plain);
        plain.write_back();
        plain
    }

    pub(crate) fn warm(&self) -> Vec<MmapRaw> {
        page_cache::warm(&self.files)
    }

    pub(crate) fn cool(&self) {
        page_cache::evict(&self.files);
    }

    pub(crate) fn write_back(&self) {
        page_cache::write_back(&self.files);
    }
}

/// What Quoin is compared with.
pub(crate) struct Against {
    nbdkit: Server,
    qemu_nbd: Server,
    raw: Server,
}

impl Against {
    /// Makes the files in a directory, and starts the servers.
    pub(crate) fn start(dir: &Path) -> Self {
        fs::create_dir(dir).unwrap_or_else(|error| panic!("{}: {error}", dir.display()));
        Self {
            nbdkit: Server::file("nbdkit", dir, Served::nbdkit),
            qemu_nbd: Server::file("qemu-nbd", dir, |file| {
                Served::start("qemu-nbd", |port| {
                    let file = file.display().to_string();
                    let share = ["--persistent", "--shared=0", "--format=raw", "--cache=writeback"];
                    owned(&[&share[..], &["-b", "127.0.0.1", "-p", port, &file]].concat())
                })
            }),
            raw: Server::raw(dir),
        }
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Server> {
        [&self.nbdkit, &self.qemu_nbd, &self.raw].into_iter()
    }

    /// What a line is compared with. Its ratio refers to the first one.
    pub(crate) fn beside(&self, mode: Mode, workload: &Workload) -> Vec<&Server> {
        match mode {
            Mode::Flush => vec![&self.nbdkit, &self.qemu_nbd],
            Mode::WriteThrough if workload.raw => vec![&self.raw],
            Mode::WriteThrough => vec![&self.nbdkit],
        }
    }
}

/// Makes the roles of a new cluster use TCP, as on separate machines, and writes all of its volume.
pub(crate) fn fill_over_tcp(cluster: &Dev) {
    write_cache::allow(cluster);
    for process in NODES.into_iter().chain([GATEWAY]) {
        cluster.restart_with(process, "local_sockets", None);
    }
    // The health of its copies is only known once a client has attached the volume again.
    fio::prefill(&Server::quoin(cluster, Mode::Flush));
    cluster.nbd().flush().expect("a flush");
    cluster.until_healthy();
    come_to_rest(&cluster.dir());
}

fn image(dir: &Path, name: &str) -> PathBuf {
    let path = dir.join(format!("{}.img", name.replace(' ', "-")));
    let file = File::create(&path).and_then(|file| file.set_len(bytes()));
    file.unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    path
}

/// [`SIZE`] in bytes.
pub(crate) fn bytes() -> u64 {
    let gib: u64 = SIZE.strip_suffix("GiB").and_then(|number| number.parse().ok()).expect("a size in GiB");
    gib << 30
}
