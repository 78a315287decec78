//! Chooses the shape of a cluster whose roles a test runs by itself.

use super::Roles;
use crate::command::{quoin, released_quoin, without_settings};
use std::path::Path;
use std::process::Command;

/// A version of the program.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Version {
    /// The last release.
    Released,
    /// The one under test.
    Current,
    /// Another program, whose cluster a benchmark runs beside that of the current one.
    Beside(&'static Path),
}

impl Version {
    /// A command for this version's `quoin`.
    pub fn quoin(self, arguments: &[&str]) -> Command {
        match self {
            Self::Released => released_quoin(arguments),
            Self::Current => quoin(arguments),
            Self::Beside(program) => without_settings(program.into(), arguments),
        }
    }
}

/// How a cluster differs from that of [`Roles::start`].
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct Setup {
    pub(super) managers: usize,
    pub(super) is_secure: bool,
    pub(super) is_light: bool,
    pub(super) has_network: bool,
    /// The storage node whose disk can be made slow.
    pub(super) traced: Option<&'static str>,
    pub(super) without_aio: Option<&'static str>,
    pub(super) version: Version,
}

impl Setup {
    pub(super) const USUAL: Self = Self {
        managers: 1,
        is_secure: true,
        is_light: true,
        has_network: false,
        traced: None,
        without_aio: None,
        version: Version::Current,
    };

    /// With this many cluster managers.
    pub const fn managers(self, managers: usize) -> Self {
        Self { managers, ..self }
    }

    /// Nobody needs a certificate.
    pub const fn open(self) -> Self {
        Self { is_secure: false, ..self }
    }

    /// Everybody needs one.
    pub const fn secure(self) -> Self {
        Self { is_secure: true, ..self }
    }

    /// Like the cluster of `quoin dev`: open, with three managers, polling, and its journals.
    pub const fn for_benchmarks(self) -> Self {
        Self { is_light: false, ..self.open().managers(3) }
    }

    /// With a network whose links can fail: those from gateways and storage nodes to managers and storage nodes. Links
    /// are named by their processes.
    pub const fn on_network(self) -> Self {
        Self { has_network: true, ..self }
    }

    /// [`Roles::slow_disk`] can make this storage node's disk slow.
    pub const fn slow_disk(self, node: &'static str) -> Self {
        Self { traced: Some(node), ..self }
    }

    /// This storage node is refused Linux AIO, as by a seccomp profile.
    pub const fn without_aio(self, node: &'static str) -> Self {
        Self { without_aio: Some(node), ..self }
    }

    /// With this version of the program.
    pub const fn version(self, version: Version) -> Self {
        Self { version, ..self }
    }

    /// Starts the managers and three storage nodes, and waits until they are ready.
    #[track_caller]
    pub fn start(self) -> Roles {
        let mut roles = self.start_managers();
        (1..=3).for_each(|n| roles.start_node(n));
        roles.until_ready();
        roles
    }

    /// Starts only the managers. Does not wait until they are ready.
    #[track_caller]
    pub fn start_managers(self) -> Roles {
        self.start_managers_after(|_| ())
    }

    /// The same, but calls `prepare` first, so that `log` and `data/PROCESS` can be made links to other places.
    #[track_caller]
    pub fn start_managers_after(self, prepare: impl FnOnce(&Roles)) -> Roles {
        let mut roles = Roles::prepare(self);
        prepare(&roles);
        roles.identity = self.is_secure.then(|| roles.new_ca("ca.pem"));
        roles.spawn_managers();
        roles
    }
}
