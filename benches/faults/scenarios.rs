//! The faults, and the clusters in which they occur.

use quoin_e2e::clock::think;
use quoin_e2e::iscsi::Disk;
use quoin_e2e::network::Link;
use quoin_e2e::processes::Signal;
use quoin_e2e::roles::{SlowDisk, free_address, two_machines};
use quoin_e2e::{Cluster, Qemu, Roles};
use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

const VOLUME: &str = "v";
const GATEWAY: &str = "gateway-a";
const OTHER_GATEWAY: &str = "gateway-b";
/// The round trip to a distant node, and the time that a slow disk takes for a sync.
const DELAY: Duration = Duration::from_millis(200);
/// After libiscsi has reconnected, it does not do so again for this time.
const LIBISCSI_REST: Duration = Duration::from_secs(3);

/// A cluster with one volume, and where the clients find it.
pub(crate) struct Rig {
    pub(crate) address: SocketAddr,
    pub(crate) export: &'static str,
    _qemu: Option<Qemu>,
    slow_disk: Option<SlowDisk>,
    pub(crate) roles: Roles,
}

/// One line of the table. The steps get the number of the round, from 0.
pub(crate) struct Scenario {
    pub(crate) name: &'static str,
    pub(crate) start: fn() -> Rig,
    /// Is not measured.
    pub(crate) prepare: fn(&mut Rig, u32),
    pub(crate) begin: fn(&mut Rig, u32),
    pub(crate) end: fn(&mut Rig, u32),
}

const NO_FAULT: Scenario = Scenario {
    name: "none",
    start: || Rig::direct(Roles::setup().for_benchmarks().start()),
    prepare: |_, _| {},
    begin: |_, _| {},
    end: |_, _| {},
};
const ON_NETWORK: Scenario = Scenario {
    start: || Rig::direct(Roles::setup().for_benchmarks().on_network().start()),
    end: |rig, _| rig.roles.network().heal(),
    ..NO_FAULT
};

/// Each round has its leader on another machine.
const TWO_MACHINES: Scenario = Scenario {
    start: || {
        let (roles, address) = two_machines::start(Roles::setup().for_benchmarks(), VOLUME);
        Rig { address, export: VOLUME, _qemu: None, slow_disk: None, roles }
    },
    prepare: |rig, round| two_machines::lead_from(&rig.roles, round % 3 + 1),
    ..ON_NETWORK
};

pub(crate) const SCENARIOS: [Scenario; 15] = [
    NO_FAULT,
    Scenario {
        name: "a storage node is killed",
        begin: |rig, round| rig.roles.kill(&node(round)),
        end: |rig, round| rig.roles.start_again("storage-node", &node(round)),
        ..NO_FAULT
    },
    Scenario {
        name: "a storage node hangs",
        begin: |rig, round| rig.roles.signal(&node(round), Signal::STOP),
        end: |rig, round| rig.roles.signal(&node(round), Signal::CONT),
        ..NO_FAULT
    },
    Scenario {
        name: "a storage node is cut off",
        begin: |rig, round| rig.roles.network().set(GATEWAY, &node(round), Link::PARTITION),
        ..ON_NETWORK
    },
    Scenario {
        name: "a storage node is 200 ms away",
        begin: |rig, round| rig.roles.network().set(GATEWAY, &node(round), Link::round_trip(DELAY)),
        ..ON_NETWORK
    },
    Scenario {
        name: "a disk takes 200 ms to sync",
        start: || Rig::direct(Roles::setup().for_benchmarks().slow_disk("node-2").start()),
        begin: |rig, _| rig.slow_disk = Some(rig.roles.slow_disk(DELAY)),
        end: |rig, _| rig.slow_disk = None,
        ..NO_FAULT
    },
    Scenario {
        name: "a copy moves to another node",
        start: with_spare_node,
        begin: |rig, round| {
            let from = format!("node-{}", round % 4 + 1);
            rig.roles.quoin(&["volume", "move", VOLUME, "--from", &from]).ok();
        },
        ..NO_FAULT
    },
    Scenario {
        name: "the leading manager is killed",
        prepare: |rig, _| drop(rig.roles.quoin(&["manager", "transfer-leader", "2"]).ok()),
        begin: |rig, _| rig.roles.kill("manager-2"),
        end: |rig, _| rig.roles.start_again("cluster-manager", "manager-2"),
        ..NO_FAULT
    },
    Scenario {
        name: "the gateway is killed and restarted",
        start: through_nbd,
        begin: |rig, _| rig.restart_gateway(Signal::KILL),
        ..NO_FAULT
    },
    Scenario {
        name: "the gateway is upgraded",
        start: through_nbd,
        begin: |rig, _| rig.restart_gateway(Signal::TERM),
        ..NO_FAULT
    },
    Scenario {
        name: "an iSCSI gateway dies, and another takes over",
        start: through_iscsi,
        prepare: |rig, round| {
            if round > 0 {
                think(LIBISCSI_REST);
            }
            rig.roles.quoin(&["volume", "hand-over", VOLUME, "--to", OTHER_GATEWAY]).ok();
            think(LIBISCSI_REST);
        },
        begin: |rig, _| rig.roles.kill(OTHER_GATEWAY),
        end: |rig, _| rig.roles.start_again("gateway", OTHER_GATEWAY),
    },
    Scenario {
        name: "two machines: the other one shuts down",
        begin: |rig, _| two_machines::OTHER.iter().for_each(|process| rig.roles.end(process, Signal::TERM)),
        end: |rig, _| {
            rig.roles.start_again("cluster-manager", "manager-2");
            rig.roles.start_again("storage-node", "node-2");
        },
        ..TWO_MACHINES
    },
    Scenario {
        name: "two machines: the other one vanishes",
        begin: |rig, _| {
            two_machines::OTHER.iter().for_each(|process| rig.roles.signal(process, Signal::STOP));
        },
        end: |rig, _| two_machines::OTHER.iter().for_each(|process| rig.roles.signal(process, Signal::CONT)),
        ..TWO_MACHINES
    },
    Scenario {
        name: "two machines: their link is cut",
        begin: |rig, _| two_machines::cut(&rig.roles, Link::PARTITION),
        ..TWO_MACHINES
    },
    Scenario {
        name: "two machines: their link is cut one way",
        begin: |rig, _| two_machines::cut(&rig.roles, Link::NO_REQUESTS),
        ..TWO_MACHINES
    },
];

/// Each round has another victim, because only one of them serves the reads.
fn node(round: u32) -> String {
    format!("node-{}", round % 3 + 1)
}

fn create_volume(roles: &Roles) {
    roles.quoin(&["volume", "create", VOLUME, "--size", "64MiB", "--durability", "write-through"]).ok();
}

impl Rig {
    /// The clients connect to the gateway themselves.
    fn direct(mut roles: Roles) -> Self {
        create_volume(&roles);
        let address = roles.start_gateway(GATEWAY);
        Self { address, export: VOLUME, _qemu: None, slow_disk: None, roles }
    }

    fn through(qemu: Qemu, roles: Roles) -> Self {
        Self { address: qemu.address, export: Qemu::EXPORT, _qemu: Some(qemu), slow_disk: None, roles }
    }

    fn restart_gateway(&mut self, signal: Signal) {
        self.roles.end(GATEWAY, signal);
        self.roles.start_again("gateway", GATEWAY);
    }
}

fn with_spare_node() -> Rig {
    let mut rig = Rig::direct(Roles::setup().for_benchmarks().start());
    rig.roles.start_node(4);
    rig.roles.until_ready();
    rig
}

/// The gateway's socket outlives it, as under systemd.
fn through_nbd() -> Rig {
    let (mut roles, address) = (Roles::setup().for_benchmarks().start(), free_address());
    create_volume(&roles);
    roles.keep_socket(GATEWAY, address);
    roles.start_gateway_at(GATEWAY, &format!("['tcp://{address}']"), "");
    Rig::through(Qemu::over_tcp(address, VOLUME), roles)
}

fn through_iscsi() -> Rig {
    let mut roles = Roles::setup().for_benchmarks().start();
    create_volume(&roles);
    let rules = roles.beside("access.toml");
    fs::write(&rules, "[[allow]]\nvolumes = ['*']\ninitiators = ['iqn.2026-01.org.example:*']\n")
        .expect("a file");
    fs::set_permissions(&rules, fs::Permissions::from_mode(0o600)).expect("a private file");
    let [portal, _] = [GATEWAY, OTHER_GATEWAY].map(|name| {
        let (portal, settings) = (free_address(), format!("iscsi_access_file = '{}'", rules.display()));
        roles.start_gateway_at(name, &format!("['iscsi://{portal}']"), &settings);
        portal
    });
    let shown = roles.json(&["volume", "show", VOLUME]);
    let target = shown["iscsi"]["target_name"].as_str().expect("a target").to_owned();
    Rig::through(Qemu::over_iscsi(&Disk { portal, target }, "iqn.2026-01.org.example:bench"), roles)
}
