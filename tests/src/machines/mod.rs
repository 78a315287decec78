//! Machines with Debian, systemd, udev and Quoin's package, in containers of systemd-nspawn.
//!
//! They share the host's kernel, so they cannot attach volumes, and a killed one keeps its page cache: an
//! emulated machine is for that. They see the host's settings and devices read-only, which prevents accidents, but
//! does not confine a program that wants to get out.

mod container;
mod disk;
mod emulated;
mod machine;
mod network;

pub use emulated::System;
pub use machine::Machine;

use crate::Turn;
use crate::files::package;
use network::Bridge;
use std::path::Path;
use std::thread;
use std::time::Duration;

/// How long a boot or a command may take. It is longer than systemd waits for a device.
const PATIENCE: Duration = Duration::from_secs(120);

/// Machines on one network, which the test can reach, too. If the test fails, they print their journals.
pub struct Machines {
    all: Vec<Machine>,
    _bridge: Bridge,
    _turn: Turn,
}

impl Machines {
    /// Boots `host-1`, `host-2` and so on, and installs the package on them.
    ///
    /// # Panics
    /// If that fails, as everything in this module does.
    pub fn start(count: usize) -> Self {
        Self::start_with(count, None, &package(".deb"))
    }

    /// The same with this package. If there is a `system`, the first machine is emulated, and boots that.
    ///
    /// # Panics
    /// Like [`Machines::start`].
    pub fn start_with(count: usize, system: Option<System>, package: &Path) -> Self {
        assert!(count <= usize::from(network::MACHINES_MAX), "too many machines");
        let this = Self {
            _turn: Turn::take(),
            _bridge: Bridge::create(),
            all: (1..)
                .take(count)
                .map(|number| Machine::new(number, system.filter(|_| number == 1)))
                .collect(),
        };
        thread::scope(|scope| {
            for machine in &this.all {
                scope.spawn(move || machine.install(package));
            }
        });
        this
    }

    /// All of them.
    pub fn all(&self) -> &[Machine] {
        &self.all
    }

    /// The one with this number, from 1.
    pub fn host(&self, number: usize) -> &Machine {
        &self.all[number - 1]
    }

    /// Lets root log in from each machine to each, without any question.
    pub fn allow_ssh(&self) {
        let mut keys = String::new();
        for machine in &self.all {
            machine.write(".ssh/config", "StrictHostKeyChecking accept-new\nLogLevel ERROR\n");
            machine.sh("test -f .ssh/id_ed25519 || ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519").ok();
            keys += &machine.read(".ssh/id_ed25519.pub");
        }
        for machine in &self.all {
            machine.write(".ssh/authorized_keys", &keys);
        }
    }
}
