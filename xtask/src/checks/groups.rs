//! The slow groups, which `cargo xtask test` leaves out unless it is asked for them.

use clap::ValueEnum;
use std::fmt;

/// The tests that would belong to a group, but stay in the ordinary run, so that it has one of each kind.
const KEPT: [&str; 4] = [
    "attach::a_mounted_volume_survives_the_loss_of_its_gateway_and_mistakes_are_explained",
    "console::screens::markup_stays_text_links_outlast_updates_and_a_login_can_be_ended",
    "lifecycle::a_reboot_keeps_what_was_written_to_a_mounted_volume",
    "proxmox::a_controller_manages_disks_snapshots_and_templates",
];

/// A slow group.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum Group {
    /// The other two thirds of the simulator's fixed seeds, and a year in a cluster's life
    Seeds,
    /// Deliberate bugs that the simulator must find
    Canaries,
    /// Released versions in one cluster with this one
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
    /// The package and its units, in containers with systemd
    Machines,
    /// Mounted volumes through reboots, upgrades and power cuts, on Debian 12 and 13 with systemd
    Lifecycle,
    /// PostgreSQL on clones and restored volumes
    Postgres,
    /// The agent for Pacemaker, and failovers of PostgreSQL between two guests
    Pacemaker,
    /// Storage nodes on ext4 and XFS that are full, or whose device fails
    Filesystems,
    /// A whole release: its RPM and images, arm64 in emulators, and a build on Debian 13
    Release,
}

impl Group {
    /// Whether its guests boot a whole Debian system.
    pub(super) const fn needs_debian_guest(self) -> bool {
        matches!(self, Self::Attach | Self::Migration | Self::Pacemaker | Self::Proxmox | Self::Shares)
    }

    /// A regular expression for how the names of its end-to-end tests begin.
    const fn tests(self) -> Option<&'static str> {
        match self {
            Self::Seeds | Self::Canaries => None,
            Self::Upgrades => Some("upgrade::"),
            Self::Browser => Some("console::(actions::|screens::|shared::it_serves_https)"),
            Self::Attach => Some("attach::|guest::|shutdown::|backups::drill::the_manuals_check"),
            Self::Migration => Some("migration::"),
            Self::CsiNode => Some("csi_node::"),
            Self::Proxmox => Some("proxmox::"),
            Self::Shares => Some("shares::"),
            Self::Machines => Some("machines::"),
            Self::Lifecycle => Some("lifecycle::"),
            Self::Postgres => Some("postgres::"),
            Self::Pacemaker => Some("pacemaker::"),
            Self::Filesystems => Some("filesystems::"),
            Self::Release => Some("release::"),
        }
    }
}

impl fmt::Display for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let value = self.to_possible_value().expect("no group is hidden");
        write!(f, "--group {:<11} {}", value.get_name(), value.get_help().expect("each group has a comment"))
    }
}

/// What a run consists of.
#[derive(Clone, Debug)]
pub(crate) struct Selection {
    /// Whether it has everything that belongs to no group.
    pub(super) has_ordinary: bool,
    pub(super) groups: Vec<Group>,
}

impl Selection {
    pub(crate) fn all() -> Self {
        Self { has_ordinary: true, groups: Group::value_variants().to_vec() }
    }

    /// These groups by themselves, or the ordinary run if there are none.
    pub(crate) fn only(groups: Vec<Group>) -> Self {
        Self { has_ordinary: groups.is_empty(), groups }
    }

    pub(super) fn has(&self, group: Group) -> bool {
        self.groups.contains(&group)
    }

    pub(super) fn left_out(&self) -> Vec<Group> {
        Group::value_variants().iter().copied().filter(|group| !self.has(*group)).collect()
    }

    /// Its end-to-end tests as a filter of nextest, if it has any.
    pub(super) fn end_to_end(&self) -> Option<String> {
        let tests = match self.has_ordinary {
            true => format!("not {}", filter(&self.left_out()).unwrap_or_else(|| "none()".to_owned())),
            false => filter(&self.groups)?,
        };
        Some(format!("package(quoin-e2e) and {tests}"))
    }
}

fn filter(groups: &[Group]) -> Option<String> {
    let patterns: Vec<&str> = groups.iter().filter_map(|group| group.tests()).collect();
    (!patterns.is_empty())
        .then(|| format!("(test(/^({})/) - test(/^({})$/))", patterns.join("|"), KEPT.join("|")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workspace;

    /// After a rename, such a test would leave the ordinary run unnoticed.
    #[test]
    fn the_kept_tests_exist() {
        for test in KEPT {
            let (module, name) = test.rsplit_once("::").unwrap();
            let path = workspace::root().join("tests/e2e").join(module.replace("::", "/"));
            let file = if path.is_dir() { path.join("mod.rs") } else { path.with_extension("rs") };
            assert!(workspace::read(&file).unwrap().contains(&format!("fn {name}()")), "{test}");
        }
    }

    #[test]
    fn the_ordinary_run_leaves_out_exactly_what_the_groups_have() {
        let groups = Selection::only(Selection::all().groups).end_to_end().unwrap();
        assert_eq!(
            Selection::only(Vec::new()).end_to_end().unwrap(),
            groups.replacen(" and ", " and not ", 1)
        );
        assert_eq!(Selection::all().end_to_end().unwrap(), "package(quoin-e2e) and not none()");
        assert_eq!(Selection::only(vec![Group::Canaries]).end_to_end(), None);
    }
}
