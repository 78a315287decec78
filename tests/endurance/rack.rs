//! The cluster's processes and disks. Only the main thread touches them.

use crate::Outcome;
use crate::timeline::PATIENCE;
use quoin_e2e::failing_disk::FailingDisk;
use quoin_e2e::processes::Signal;
use quoin_e2e::roles::free_address;
use quoin_e2e::{Cluster, Roles, keys, quoin, run};
use quoin_types::random::Random;
use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::net::SocketAddr;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};

pub(crate) const MANAGERS: [&str; 3] = ["manager-1", "manager-2", "manager-3"];
pub(crate) const NODES: [&str; 4] = ["node-1", "node-2", "node-3", "node-4"];
/// The nodes of a second pool, which volumes only visit.
pub(crate) const POOL: &str = "second";
pub(crate) const POOL_NODES: [&str; 3] = ["node-5", "node-6", "node-7"];
/// The first is never restarted, so that its memory shows what all faults together leave behind.
pub(crate) const GATEWAYS: [&str; 2] = ["gateway-1", "gateway-2"];
pub(crate) const MOVER: &str = "mover-1";
pub(crate) const KEYS: [&str; 2] = ["first", "second"];
pub(crate) const INITIATOR: &str = "iqn.2026-01.org.example:endurance";
pub(crate) const DISK_BYTES: u64 = 1 << 30;

pub(crate) fn processes() -> Vec<&'static str> {
    MANAGERS.into_iter().chain(NODES).chain(POOL_NODES).chain(GATEWAYS).chain([MOVER]).collect()
}

pub(crate) struct Rack {
    /// Before the disks, so that it is dropped first.
    pub(crate) roles: Roles,
    /// By process. The mover's has the repository.
    pub(crate) disks: BTreeMap<&'static str, FailingDisk>,
    pub(crate) gateways: [SocketAddr; 2],
    pub(crate) portal: SocketAddr,
}

impl Rack {
    pub(crate) fn start(logs: &Path, random: &mut Random) -> Self {
        let disks = make_disks(random);
        let mut roles = Roles::setup().managers(MANAGERS.len()).on_network().start_managers_after(|roles| {
            symlink(logs, roles.log_dir()).expect("a link");
            fs::create_dir(roles.beside("data")).expect("a directory");
            for (process, disk) in &disks {
                symlink(disk.path().join("data"), roles.beside("data").join(process)).expect("a link");
            }
        });
        (1..=NODES.len() as u32).for_each(|number| roles.start_node_with(number, "capacity = '384MiB'"));
        for number in (NODES.len() as u32 + 1..).take(POOL_NODES.len()) {
            roles.start_node_with(number, &format!("capacity = '384MiB'\npool = '{POOL}'"));
        }
        let [(first, portal), (second, _)] = GATEWAYS.map(|name| start_gateway(&mut roles, name));
        let mut rack = Self { roles, disks, gateways: [first, second], portal };
        rack.start_mover();
        rack
    }

    pub(crate) fn repository(&self) -> PathBuf {
        self.disks[MOVER].path().join("backups")
    }

    fn start_mover(&mut self) {
        let key = self.roles.beside("backups.key");
        let config = self.roles.beside("repository.toml");
        let table = format!(
            "[repositories.main]\nurl = 'file://{}'\nkey_file = '{}'",
            self.repository().display(),
            key.display()
        );
        fs::create_dir(self.repository()).expect("a directory");
        fs::write(&config, &table).expect("a file");
        self.disks[MOVER].remount();
        run(quoin(&["key", "generate", "--to"]).arg(key), PATIENCE).ok();
        run(quoin(&["backup", "init", "--config"]).arg(config), PATIENCE).ok();
        let settings = format!("name = '{MOVER}'\nlisten = '{}'\npoll_every = '1s'\n{table}", free_address());
        self.roles.start_process("mover", MOVER, &settings);
        self.roles.until_ready();
    }

    pub(crate) fn start_again(&mut self, process: &str) {
        let role = match process.split_once('-').expect("a role and a number").0 {
            "manager" => "cluster-manager",
            "node" => "storage-node",
            role => role,
        };
        self.roles.start_again(role, process);
    }

    pub(crate) fn restart(&mut self, process: &str) {
        self.roles.end(process, Signal::TERM);
        self.start_again(process);
        self.roles.until_process_ready(process);
    }

    pub(crate) fn stop_and_check_disks(&self) -> Outcome {
        NODES.into_iter().chain(POOL_NODES).try_for_each(|node| {
            self.roles.end(node, Signal::TERM);
            let ran = run(quoin(&["disk", "check"]).arg(self.roles.beside("data").join(node)), PATIENCE);
            if ran.code == Some(0) {
                Ok(())
            } else {
                Err(format!("the disk of {node}: {}{}", ran.stdout, ran.stderr))
            }
        })
    }
}

fn make_disks(random: &mut Random) -> BTreeMap<&'static str, FailingDisk> {
    let server =
        std::env::current_exe().expect("a path").with_file_name("failing-disk").display().to_string();
    let filesystems = ["ext4", "xfs"].into_iter().cycle().skip(random.index(2));
    let mut disks = BTreeMap::new();
    for (process, filesystem) in MANAGERS.into_iter().chain(NODES).chain([MOVER]).zip(filesystems) {
        let disk = FailingDisk::with_size(&server, filesystem, DISK_BYTES, random.next());
        fs::create_dir(disk.path().join("data")).expect("a directory");
        // The directory must survive a power cut.
        disk.remount();
        disks.insert(process, disk);
    }
    disks
}

/// Returns its addresses for NBD and iSCSI.
fn start_gateway(roles: &mut Roles, name: &str) -> (SocketAddr, SocketAddr) {
    let nbd = free_address();
    let portal = free_address();
    let rules = roles.beside(&format!("{name}-access.toml"));
    fs::write(&rules, format!("[[allow]]\nvolumes = ['*']\ninitiators = ['{INITIATOR}']\n")).expect("a file");
    fs::set_permissions(&rules, Permissions::from_mode(0o600)).expect("a file");
    let keys = keys::provide(&roles.beside("keys"), &KEYS);
    let settings = format!(
        "{keys}\nthreads_max = 2\nmetrics_per_volume = true\niscsi_access_file = '{}'",
        rules.display()
    );
    roles.start_gateway_at(name, &format!("['tcp://{nbd}', 'iscsi://{portal}']"), &settings);
    (nbd, portal)
}
