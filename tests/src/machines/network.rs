//! The machines' names and addresses, and the bridge between them. It has no route to anywhere else.

use super::PATIENCE;
use crate::{program, run};
use std::net::Ipv4Addr;

pub(super) const BRIDGE: &str = "machines";
pub(super) const MACHINES_MAX: u8 = 9;

pub(super) fn name(number: u8) -> String {
    format!("host-{number}")
}

pub(super) fn address(number: u8) -> Ipv4Addr {
    Ipv4Addr::new(192, 0, 2, 10 + number)
}

/// It is fixed, so that what the neighbours have cached stays right after a reboot. The bridge has number 0.
pub(super) fn mac(number: u8) -> String {
    format!("02:00:00:00:01:{number:02x}")
}

/// The text of `/etc/hosts`.
pub(super) fn hosts() -> String {
    let machines = (1..=MACHINES_MAX).map(|number| format!("{} {}\n", address(number), name(number)));
    format!("127.0.0.1 localhost\n{}", machines.collect::<String>())
}

/// Creates the interface for an emulated machine.
pub(super) fn add_tap(name: &str) {
    run(&mut program("ip", &["tuntap", "add", name, "mode", "tap"]), PATIENCE).ok();
    run(&mut program("ip", &["link", "set", name, "up", "master", BRIDGE]), PATIENCE).ok();
}

/// The bridge, on which the test has the address 192.0.2.1.
pub(super) struct Bridge(());

impl Bridge {
    pub(super) fn create() -> Self {
        let ip = |arguments: &[&str]| run(&mut program("ip", arguments), PATIENCE).ok().stdout;
        assert!(
            ip(&["-oneline", "address", "show", "scope", "global"]).is_empty(),
            "this test needs a network namespace of its own: run it as root, with `cargo xtask test --group machines` \
             or through xtask/scripts/own-network.sh"
        );
        ip(&["link", "add", BRIDGE, "address", &mac(0), "up", "type", "bridge"]);
        ip(&["address", "add", "192.0.2.1/24", "dev", BRIDGE]);
        Self(())
    }
}

impl Drop for Bridge {
    fn drop(&mut self) {
        // Otherwise it goes with the namespace.
        let _ = program("ip", &["link", "delete", BRIDGE]).status();
    }
}
