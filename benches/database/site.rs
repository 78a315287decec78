//! A cluster with one volume, and a plain file, on the same kind of disk.

use benches::clients::Target;
use benches::cloud_disk::{CloudDisk, Speed};
use benches::page_cache;
use benches::usage::come_to_rest;
use quoin_e2e::roles::free_address;
use quoin_e2e::{Cluster, Nbd, Roles};
use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use tempfile::TempDir;

const NODES: [&str; 3] = ["node-1", "node-2", "node-3"];
const PLAIN: &str = "plain";
const VOLUME: &str = "database";

/// The fields are dropped in this order, so that nothing is removed while it is in use.
pub(crate) struct Site {
    roles: Roles,
    _disks: Vec<CloudDisk>,
    /// Has a directory for each storage node, and one for the plain file.
    dir: TempDir,
    gateway: SocketAddr,
    bytes: u64,
}

impl Site {
    pub(crate) fn on_own_disk(bytes: u64) -> Self {
        Self::start(directories(), Vec::new(), bytes)
    }

    /// The plain file has a disk of its own, too, so that nothing takes from its limits.
    pub(crate) fn on_cloud_disks(bytes: u64, speed: Speed) -> Self {
        let dir = directories();
        // The journal, the node's reserve and the filesystem need room as well.
        let mount = |name| CloudDisk::mount(&dir.path().join(name), bytes * 2 + (4 << 30), speed);
        let disks = NODES.into_iter().chain([PLAIN]).map(mount).collect();
        Self::start(dir, disks, bytes)
    }

    /// Unlike those of `quoin dev`, these storage nodes have the default journal and are reached by TCP.
    fn start(dir: TempDir, disks: Vec<CloudDisk>, bytes: u64) -> Self {
        let mut roles = Roles::setup().for_benchmarks().start_managers();
        fs::create_dir_all(roles.beside("data")).expect("a directory");
        for node in NODES {
            symlink(dir.path().join(node), roles.beside("data").join(node)).expect("a link");
            roles.start_process(
                "storage-node",
                node,
                &format!("name = '{node}'\nlisten = '{}'", free_address()),
            );
        }
        let gateway = roles.start_gateway("gateway");
        roles.quoin(&["volume", "create", VOLUME, "--size", &bytes.to_string()]).ok();
        // Attaches the volume, so that the managers hear of its copies.
        Nbd::open(gateway, VOLUME).expect("the volume");
        disks.iter().for_each(|disk| disk.limit(true));
        let site = Self { roles, _disks: disks, dir, gateway, bytes };
        let file = fs::File::create(site.plain_file()).expect("a file");
        rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), 0, bytes).expect("room for a file");
        site
    }

    fn plain_file(&self) -> PathBuf {
        self.dir.path().join(PLAIN).join("file")
    }

    /// The volume, and the plain file.
    pub(crate) fn targets(&self) -> [Target; 2] {
        [Target::volume(self.gateway, VOLUME, self.bytes), Target::file(self.plain_file(), self.bytes)]
    }

    /// Lets the storage nodes finish earlier writes, and removes their data from the page cache.
    pub(crate) fn cool_down(&self) {
        let data = NODES.map(|node| self.dir.path().join(node).join("data"));
        self.roles.until_healthy();
        page_cache::write_back(&data);
        come_to_rest(self.roles.log_dir().parent().expect("the cluster's directory"));
        page_cache::evict(&data);
    }
}

fn directories() -> TempDir {
    let dir = tempfile::Builder::new().prefix("quoin-bench-").tempdir().expect("a temporary directory");
    for name in NODES.into_iter().chain([PLAIN]) {
        fs::create_dir(dir.path().join(name)).expect("a directory");
    }
    dir
}
