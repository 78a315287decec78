//! The slow groups, which `cargo xtask test` leaves out unless it is asked for them. Each should take at most 20 minutes,
//! because `--all` can only resume between them.

use crate::release::trial;
use crate::released;
use crate::tools::{self, machines};
use clap::ValueEnum;
use std::fmt;

/// A slow group. `--all` runs them in this order, and the later ones of a release reuse what the earlier ones build.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum Group {
    /// The end-to-end tests that are neither in the ordinary run nor in another group, and the last release's manual
    EndToEnd,
    /// The other two thirds of the simulator's fixed seeds, and a year in a cluster's life
    Seeds,
    /// Every run of the replication protocol within larger bounds
    Exhaustive,
    /// Deliberate bugs that the simulator must find
    Canaries,
    /// The last release in one cluster with this version
    Upgrades,
    /// More tests of the console in Chromium
    Browser,
    /// More tests of attached disks, in a guest
    Attach,
    /// Live migrations of a guest, while gateways fail
    Migration,
    /// The CSI node plugin, in a guest
    CsiNode,
    /// The plugin for Proxmox VE with devices, udev and LVM, in a guest
    Proxmox,
    /// Failovers of a share's NFS server, in a guest
    Shares,
    /// The commands that set up machines and disks, in containers with systemd
    Install,
    /// The package's units, alerts and networks, in containers with systemd
    Machines,
    /// Mounts that wait for their cluster at boot, on Debian 12 and 13
    LifecycleBoots,
    /// Mounted volumes through logouts, restarts and reboots, on Debian 12 and 13
    LifecycleMounts,
    /// PostgreSQL through an upgrade, reboots and a power cut, on Debian 12 and 13
    LifecycleDatabase,
    /// PostgreSQL on clones and restored volumes
    Postgres,
    /// The agent for Pacemaker, and failovers of PostgreSQL between two guests
    Pacemaker,
    /// Storage nodes on ext4 and XFS that are full, or whose device fails
    Filesystems,
    /// The build of a release's program for amd64
    ReleaseAmd64,
    /// The same for arm64
    ReleaseArm64,
    /// A release's packages and images
    ReleaseFiles,
    /// A release for arm64, in emulators
    ReleaseEmulated,
    /// A build of the packages on Debian 13
    #[value(name = "release-debian-13")]
    ReleaseDebian13,
}

impl Group {
    pub(super) fn all() -> impl Iterator<Item = Self> {
        Self::value_variants().iter().copied()
    }

    /// How the names of its end-to-end tests begin. A test belongs to the group with the longest such beginning.
    pub(super) const fn prefixes(self) -> &'static [&'static str] {
        match self {
            Self::Seeds | Self::Exhaustive | Self::Canaries => &[],
            Self::ReleaseAmd64 | Self::ReleaseArm64 | Self::ReleaseDebian13 => &[],
            Self::EndToEnd => &[""],
            Self::Upgrades => &["upgrade::"],
            Self::Browser => &[
                "console::actions::",
                "console::screens::",
                "console::shared::it_serves_https",
                "console::shared::in_a_browser",
            ],
            Self::Attach => &[
                "attach::",
                "guest::",
                "shutdown::",
                "backups::drill::the_manuals_check",
                "backups::read_back::a_machine",
            ],
            Self::Migration => &["migration::"],
            Self::CsiNode => &["csi_node::"],
            Self::Proxmox => &["proxmox::"],
            Self::Shares => &["shares::"],
            Self::Install => &["machines::install::", "machines::disks::", "machines::released::"],
            Self::Machines => &["machines::"],
            Self::LifecycleBoots => &["lifecycle::"],
            Self::LifecycleMounts => &["lifecycle::mounts::"],
            Self::LifecycleDatabase => &["lifecycle::database::"],
            Self::Postgres => &["postgres::"],
            Self::Pacemaker => &["pacemaker::"],
            Self::Filesystems => &["filesystems::"],
            Self::ReleaseFiles => &["release::"],
            Self::ReleaseEmulated => &["release::large_pages::", "release::mixed::"],
        }
    }

    /// Whether its guests boot a whole Debian system.
    pub(super) const fn needs_debian_guest(self) -> bool {
        matches!(self, Self::Attach | Self::Migration | Self::Pacemaker | Self::Proxmox | Self::Shares)
    }

    /// Why it cannot run on this machine.
    pub(super) fn obstacle(self) -> Option<&'static str> {
        match self {
            Self::Postgres | Self::Filesystems if !tools::may_mount() => {
                Some("needs root, /dev/fuse and loop devices")
            }
            Self::Install | Self::Machines | Self::Pacemaker => machines::obstacle(),
            Self::Upgrades | Self::LifecycleDatabase if !released::is_in_history() => {
                Some("needs git's history (`git fetch --unshallow`)")
            }
            Self::LifecycleBoots | Self::LifecycleMounts | Self::LifecycleDatabase => {
                machines::obstacle_to_emulating().or_else(machines::obstacle)
            }
            Self::ReleaseAmd64
            | Self::ReleaseArm64
            | Self::ReleaseFiles
            | Self::ReleaseEmulated
            | Self::ReleaseDebian13 => trial::obstacle(),
            _ if self.needs_debian_guest() => machines::obstacle_to_building(),
            _ => None,
        }
    }
}

impl fmt::Display for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.to_possible_value().expect("no group is hidden").get_name())
    }
}
