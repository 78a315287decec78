//! A cluster with its disks and its network. Unlike those of `quoin dev`, its storage nodes have the default journal, and
//! are reached by TCP. They do not scrub, so that all requests to their disks belong to the workload.

use crate::clients::Target;
use crate::cloud_disk::{CloudDisk, Speed, Traffic};
use crate::link::Link;
use crate::usage::come_to_rest;
use crate::{page_cache, temporary_dir, write_cache};
use quoin_e2e::clock::think;
use quoin_e2e::dev::PATIENCE;
use quoin_e2e::roles::{Setup, free_address};
use quoin_e2e::{Cluster, Nbd, Roles, until};
use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::time::Duration;
use tempfile::TempDir;

/// Directories, either on this machine's disk or on a cloud disk each.
pub struct Disks {
    mounted: Vec<CloudDisk>,
    dir: TempDir,
    cloud: Option<(Speed, u64)>,
}

impl Disks {
    /// `cloud` has the speed and the size of cloud disks.
    pub fn new(cloud: Option<(Speed, u64)>) -> Self {
        Self { mounted: Vec::new(), dir: temporary_dir(), cloud }
    }

    /// Adds a directory.
    pub fn add(&mut self, name: &str) -> PathBuf {
        let dir = self.dir.path().join(name);
        fs::create_dir(&dir).expect("a directory");
        self.mounted.extend(self.cloud.map(|(speed, bytes)| CloudDisk::mount(&dir, bytes, speed)));
        dir
    }

    /// Whether they are cloud disks.
    pub fn are_cloud(&self) -> bool {
        self.cloud.is_some()
    }

    /// What the cloud disks have done.
    pub fn traffic(&self) -> Traffic {
        Traffic::of(&self.mounted)
    }

    /// Applies the cloud disks' limits meanwhile.
    pub fn with_limits<T>(&self, measure: impl FnOnce() -> T) -> T {
        self.mounted.iter().for_each(|disk| disk.limit(true));
        let measured = measure();
        self.mounted.iter().for_each(|disk| disk.limit(false));
        measured
    }
}

/// The fields are dropped in this order, so that nothing is removed while it is in use.
pub struct Rack {
    /// The processes: the managers, `gateway`, and the storage nodes.
    pub roles: Roles,
    /// The storage nodes' disks.
    pub disks: Disks,
    /// The storage nodes' names, which are also those of their machines.
    pub nodes: Vec<String>,
    /// The link to each of them, if there is a delay.
    pub links: Vec<Link>,
    /// Where the gateway serves NBD.
    pub gateway: SocketAddr,
    /// The files whose reads are to be cold.
    pub files: Vec<PathBuf>,
}

impl Rack {
    /// The setting of gateways behind links: Linux's usual default, whatever this machine's is.
    pub const CUBIC: &str = "tcp_congestion_control = 'cubic'";

    /// With a `delay`, the storage nodes are reached through links.
    pub fn start(setup: Setup, nodes: u32, mut disks: Disks, delay: Option<Duration>) -> Self {
        let mut roles = setup.start_managers();
        let nodes = Vec::from_iter((1..=nodes).map(|n| format!("node-{n}")));
        let mut files = Vec::new();
        let mut links = Vec::new();
        fs::create_dir_all(roles.beside("data")).expect("a directory");
        for node in &nodes {
            let dir = disks.add(node);
            files.push(dir.join("data"));
            symlink(dir, roles.beside("data").join(node)).expect("a link");
            let listen = free_address();
            links.extend(delay.map(|delay| Link::to(listen, delay)));
            let advertise = links.last().map_or(listen, |link| link.address);
            let config =
                format!("name = '{node}'\nlisten = '{listen}'\nadvertise = '{advertise}'\nscrub_rate = '0'");
            roles.start_process("storage-node", node, &config);
        }
        let cache = write_cache::setting(&roles, roles.version.quoin(&[]));
        let gateway = roles.start_gateway_with("gateway", &format!("{cache}\n{}", Self::CUBIC));
        Self { roles, disks, nodes, links, gateway, files }
    }

    /// Creates a volume with these further flags.
    pub fn volume(&self, name: &'static str, bytes: u64, flags: &[&str]) -> Target {
        self.roles.quoin(&[&["volume", "create", name, "--size", &bytes.to_string()], flags].concat()).ok();
        // Attaches the volume, so that the managers hear of its copies.
        Nbd::open(self.gateway, name).expect("the volume");
        Target::volume(self.gateway, name, bytes)
    }

    /// Lets the storage nodes finish earlier writes, and removes all data from the page cache.
    pub fn cool_down(&self) {
        self.roles.until_healthy();
        page_cache::write_back(&self.files);
        if self.disks.are_cloud() {
            until("the disks to come to rest", PATIENCE, || {
                let before = self.disks.traffic();
                think(Duration::from_millis(300));
                let writes = self.disks.traffic().since(before).writes;
                if writes < 10 { Ok(()) } else { Err(format!("{writes} writes")) }
            });
        } else {
            come_to_rest(self.roles.log_dir().parent().expect("the cluster's directory"));
        }
        page_cache::evict(&self.files);
    }
}
